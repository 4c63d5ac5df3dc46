"""Compiles the listed modules with mypyc, unless that is done already. setup.py and `make cluster-up` run this file.

Whatever is missing, the source runs interpreted, and this says why in one line. KLAMM_COMPILE=1 makes that an error,
and KLAMM_COMPILE=0 compiles nothing.

mypyc is no requirement of the build, because an installer gives up if it cannot fetch one. If it is not installed, pip
fetches it into a temporary environment, and takes only the files that the lock names by their hashes.
"""

import os
import runpy
import shlex
import shutil
import subprocess
import sys
import sysconfig
import tempfile
from importlib import metadata
from pathlib import Path
from typing import Any, Final

ROOT: Final = Path(__file__).resolve().parent.parent
LOCK: Final = ROOT / "deploy/image/compile-requirements.txt"
MYPY_SERIES: Final = "2.5"
"""mypyc is a part of mypy. The libraries of another series may need another librt."""
_FINDER: Final = runpy.run_path(str(ROOT / "compiled/__init__.py"))  # Klamm itself is not installed yet
_FETCH_SECONDS_MAX: Final = 120


class CannotCompile(Exception):
    """The message is the reason."""

    output = ""  # of the program that has failed


def build(*, tries_again: bool = True) -> Path | None:
    """Returns the folder with the libraries, or None if the source must run interpreted.

    :param tries_again: False: do not repeat a slow attempt that has failed for this source, unless KLAMM_COMPILE is 1
    """
    mode = os.environ.get("KLAMM_COMPILE", "")
    if mode not in ("", "0", "1"):
        raise SystemExit(f"KLAMM_COMPILE is {mode!r}; set it to 1 to insist on compiling, or to 0 to skip that")
    if mode == "0":
        return None
    folder = Path(_FINDER["library_folder"]())
    if not _FINDER["has_libraries"](folder):
        try:
            _compile(folder, tries_again or mode == "1")
        except CannotCompile as error:
            if mode == "1":
                raise SystemExit(f"{error.output}KLAMM_COMPILE is 1, but {error}") from None
            print(
                f"Klamm runs as pure Python, because {error}; KLAMM_COMPILE=1 tries again, and shows more",
                file=sys.stderr,
            )
            return None
    return folder


def _compile(folder: Path, tries_again: bool) -> None:
    compiler = shlex.split(os.environ.get("CC") or sysconfig.get_config_var("CC") or "cc")[0]
    if not shutil.which(compiler):
        raise CannotCompile(f"there is no C compiler ({compiler})")
    if not Path(sysconfig.get_path("include"), "Python.h").exists():
        raise CannotCompile("Python's headers are not installed")
    failure = folder / f"failure.{sys.implementation.cache_tag}"
    if failure.exists() and not tries_again:
        raise CannotCompile(failure.read_text(encoding="utf-8"))
    print("Compiling the loops over records, once; KLAMM_COMPILE=0 skips that", flush=True)
    try:
        folder.mkdir(exist_ok=True)
        with tempfile.TemporaryDirectory() as work:
            try:
                python = [sys.executable, "-P"] if _has_mypyc() else [_python_with_mypyc(Path(work, "tools")), "-I"]
                _run("mypyc has failed", [*python, str(ROOT / "compiled/build.py"), folder.name], cwd=work)
            except CannotCompile as error:
                failure.write_text(str(error), encoding="utf-8")
                raise
            # The shared library comes last, because it tells that all are there.
            for library in sorted(Path(work, "libraries").rglob("*.so"), key=lambda path: "__mypyc" in path.name):
                Path(shutil.copy(library, folder / f"{os.getpid()}.part")).replace(folder / library.name)
    except OSError as error:
        raise CannotCompile(f"the libraries cannot be written ({error})") from error


def _has_mypyc() -> bool:
    try:
        return metadata.version("mypy").startswith(f"{MYPY_SERIES}.") and bool(metadata.version("setuptools"))
    except metadata.PackageNotFoundError:
        return False


def _python_with_mypyc(environment: Path) -> str:
    failure = "mypyc cannot be fetched"
    python = str(environment / "bin/python")
    has_pip = not subprocess.run([sys.executable, "-Ic", "import pip"], capture_output=True, check=False).returncode
    # An environment with a pip of its own takes seconds longer to create.
    _run(failure, [sys.executable, "-Im", "venv", *["--without-pip"] * has_pip, str(environment)])
    pip = [sys.executable if has_pip else python, "-Im", "pip", "--python", python, "--disable-pip-version-check"]
    options = "install --no-input --no-compile --only-binary :all: --require-hashes --retries 1 --requirement"
    # An installer's PYTHONPATH has its own setuptools, which pip would take for installed.
    variables = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
    _run(failure, [*pip, *options.split(), str(LOCK)], env=variables, timeout=_FETCH_SECONDS_MAX)
    return python


def _run(failure: str, command: list[str], **options: Any) -> None:
    try:
        ended = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=False, **options)
    except subprocess.TimeoutExpired as expired:
        raise CannotCompile(f"{failure} within {expired.timeout:.0f} s") from None
    if ended.returncode:
        error = CannotCompile(failure)
        error.output = ended.stdout.decode(errors="replace")
        raise error


def _run_mypyc(folder_name: str) -> None:
    """Writes the libraries below `libraries` in the working directory."""
    from mypyc.build import mypycify
    from setuptools import setup  # type: ignore[import-untyped, unused-ignore]

    # mypyc sees nothing but the listed modules. It would copy the constants of others, and so hide edits of them.
    sources = [Path("klamm", Path(path).relative_to(ROOT)) for path in _FINDER["source_paths"]()]
    for source in sources:
        source.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT.joinpath(*source.parts[1:]), source)
        for package in source.parents[:-1]:
            (package / "__init__.py").touch()
    extensions = mypycify(
        ["--config-file=", "--ignore-missing-imports", "--no-site-packages", *map(str, sources)],
        group_name=f"klamm.compiled.{folder_name}.{_FINDER['SHARED_LIBRARY']}",
        opt_level="1",
        debug_level="0",
    )
    for extension in extensions:
        extension.extra_compile_args = [
            *extension.extra_compile_args,
            "-fvisibility=hidden",  # lets the modules call each other directly
            "-Wno-error",  # a warning of a newer compiler must not stop the build
        ]
    arguments = ["--quiet", "build_ext", "--parallel", "2", "--build-lib", "libraries"]
    setup(name="klamm", packages=[], ext_modules=extensions, script_args=arguments)


if __name__ == "__main__":
    if len(sys.argv) > 1:
        _run_mypyc(sys.argv[1])
    else:
        try:
            build(tries_again=False)  # each start of a local cluster comes here
        except KeyboardInterrupt:
            sys.exit(130)
