"""Adds what pyproject.toml cannot declare: the version, the links, the list of packages, and the compiled modules."""

import runpy
import shutil
import sys
import sysconfig
import tempfile
from pathlib import Path
from typing import Any

from setuptools import Extension, setup
from setuptools.command.build_ext import build_ext
from setuptools_scm import get_version


def main() -> None:
    """Runs the build that pip or uv has asked for."""
    # A wheel gets all that is in the build folder. Files of an earlier build there could hide today's modules.
    with tempfile.TemporaryDirectory() as build_folder:
        setup(
            script_name="setup.py",  # setuptools leaves the script with this name out of the package
            packages=packages(),
            options={"build": {"build_base": build_folder}},
            **metadata(),
            **compile_options(),
        )


def stamp_version() -> str:
    """Returns the version of the git tag or of the sdist, and writes it to the file that `klamm.__version__` reads."""
    try:
        version = get_version()
    except LookupError:  # a copy without .git
        version = "0+unknown"
    Path("_version.py").write_text(f'"""Written by setup.py."""\n\n__version__ = "{version}"\n', encoding="utf-8")
    return version


def metadata() -> dict[str, Any]:
    """Returns the fields that pyproject.toml calls dynamic."""
    publication = runpy.run_path("deploy/release/publication.py")
    addresses = publication["read_addresses"]()
    version = stamp_version()
    readme = Path("README.md").read_text(encoding="utf-8")
    return {
        "version": version,
        "project_urls": publication["project_urls"](addresses),
        "long_description": publication["with_absolute_links"](readme, addresses["repository"], version),
        "long_description_content_type": "text/markdown",
    }


def packages() -> list[str]:
    """Returns all packages. The root of the repository is `klamm`, and each folder with an `__init__.py` is in it."""
    names = ["klamm"]
    for top_init in Path().glob("*/__init__.py"):
        folders = [init.parent for init in top_init.parent.rglob("__init__.py")]
        names += [".".join(("klamm", *folder.parts)) for folder in folders]
    return sorted(names)


def compile_options() -> dict[str, Any]:
    """Compiles what can be compiled, and returns the arguments of `setup` that put the libraries into the wheel."""
    if {"bdist_wheel", "editable_wheel"}.isdisjoint(sys.argv):  # an installer only asks for metadata
        return {}
    folder = runpy.run_path("compiled/build.py")["build"]()
    if folder is None or "editable_wheel" in sys.argv:  # a clone loads them from where they are
        return {}
    suffix = sysconfig.get_config_var("EXT_SUFFIX")
    libraries = [
        Extension(f"klamm.compiled.{folder.name}.{path.name.removesuffix(suffix)}", [], extra_objects=[str(path)])
        for path in sorted(folder.glob(f"*{suffix}"))
    ]
    return {"ext_modules": libraries, "cmdclass": {"build_ext": CopyLibraries}}


class CopyLibraries(build_ext):
    """Takes each library as `compiled/build.py` has left it."""

    def build_extension(self, ext: Extension) -> None:
        target = Path(self.get_ext_fullpath(ext.name))
        target.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ext.extra_objects[0], target)


if __name__ == "__main__":
    main()
