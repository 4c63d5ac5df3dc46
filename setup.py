"""Adds what pyproject.toml cannot declare: the version, the links, the list of packages, and the compiled build.

By default, Klamm is pure Python. With a C compiler and a few minutes, mypyc can make its busiest modules faster:

    KLAMM_COMPILE=1 pip install .          # for production
    KLAMM_COMPILE=quickly pip install .    # for tests; skips the C optimizations, which take most of the time
"""

import os
import runpy
import shlex
import sys
import tomllib
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from setuptools import setup
from setuptools.command.build_ext import build_ext
from setuptools_scm import get_version

COMPILE_MODE = os.environ.get("KLAMM_COMPILE")
COMPILED_MODULES_FILE = Path("deploy/release/compiled_modules.toml")
MYPYC_FOLDER = Path("build/mypyc")
BUILD_REQUIREMENTS = ("mypy~=2.5.0", "types-grpcio>=1.0", "types-protobuf>=7.35")
"""mypyc is a part of mypy. It checks types first, and needs those of gRPC and protobuf for that."""


def main() -> None:
    """Runs the build that pip or uv has asked for."""
    setup(
        script_name="setup.py",  # setuptools leaves the script with this name out of the package
        packages=packages(),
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
    """Returns the arguments of `setup` for the compiled build, or none for pure Python."""
    if COMPILE_MODE not in ("1", "quickly"):
        return {}
    return {
        "setup_requires": list(BUILD_REQUIREMENTS),
        # pip first runs this file to ask for the build requirements, and mypyc is not installed then.
        "ext_modules": extensions() if "bdist_wheel" in sys.argv else [],
        "cmdclass": {"build_ext": ParallelBuild},
    }


def extensions() -> list[Any]:
    """Translates the listed modules to C, and returns the extensions that setuptools must compile."""
    try:
        from mypyc.build import mypycify
    except ImportError:
        command = shlex.join(("pip", "install", *BUILD_REQUIREMENTS))
        raise SystemExit(f"KLAMM_COMPILE=1 needs mypyc; install it with: {command}") from None

    package = link_package_for_mypy()
    modules = tomllib.loads(COMPILED_MODULES_FILE.read_text(encoding="utf-8"))["modules"]
    files = [str(package / f"{module}.py") for module in modules]
    # What mypy says about a module that is not compiled depends on the installed packages, and must not stop the build.
    options = ["--config-file=", "--explicit-package-bases", "--ignore-missing-imports", "--follow-imports=silent"]
    c_extensions = mypycify(
        [*options, *files],
        target_dir=str(MYPYC_FOLDER / "c"),
        group_name="klamm",
        opt_level="0" if COMPILE_MODE == "quickly" else "2",
        debug_level="0",
        multi_file=True,
    )

    if os.name == "posix":
        for extension in c_extensions:
            extension.extra_compile_args = [
                *extension.extra_compile_args,
                "-fvisibility=hidden",  # lets the modules call each other directly
                "-Wno-error",  # a warning of a newer compiler must not stop an installation
            ]
    return list(c_extensions)


def link_package_for_mypy() -> Path:
    """Lets mypy find the source code as `klamm`, whatever its folder is called. Returns the link."""
    MYPYC_FOLDER.mkdir(parents=True, exist_ok=True)
    package = MYPYC_FOLDER / "klamm"
    package.unlink(missing_ok=True)
    package.symlink_to(Path().resolve())
    os.environ["MYPYPATH"] = str(MYPYC_FOLDER)
    return package


class ParallelBuild(build_ext):
    """Compiles the C files of an extension on all cores. setuptools does that only for several extensions."""

    def build_extensions(self) -> None:
        compile_all = self.compiler.compile

        def compile_each(sources: list[str], **options: Any) -> list[str]:
            with ThreadPoolExecutor(os.cpu_count()) as pool:
                return list(pool.map(lambda source: compile_all([source], **options)[0], sources))

        self.compiler.compile = compile_each
        super().build_extensions()


if __name__ == "__main__":
    main()
