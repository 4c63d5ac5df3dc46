"""Compiles the package into build/compiled, and runs tests against it. Needs a C compiler."""

from __future__ import annotations

import argparse
import os
import shlex
import shutil
import subprocess
import sys
import sysconfig
import venv
from pathlib import Path
from typing import Final

BUILD: Final = Path(__file__).resolve().parents[3] / "build"
PACKAGE: Final = BUILD / "compiled"
ENVIRONMENT: Final = BUILD / "compiled-environment"
COMMAND: Final = "import sys; sys.argv[0] = 'klamm'; from klamm.cli.app import main; sys.exit(main())"
TESTS: Final = ("tests/unit", "tests/smoke", "tests/integration", "tests/contract", "tests/simulator")
SHORT_TESTS: Final = (
    "tests/smoke/test_build.py",
    "tests/integration/sdk/test_client.py",
    "tests/unit/client",
    "tests/unit/proto",
    "tests/unit/tables/formats/test_avro.py",
    "tests/unit/transport",
    "tests/unit/broker/kafka",
    "tests/unit/broker/log",
    "tests/unit/broker/replication",
    "tests/unit/broker/shares",
    "tests/unit/broker/coordination",
    "tests/unit/broker/groups/share/test_stored_state.py",
)
_WORKERS: Final = "-n 3 --dist loadfile --no-loadscope-reorder --max-worker-restart 0"


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, epilog="Other arguments are passed to pytest, or to the module.", allow_abbrev=False
    )
    parser.add_argument("--short", action="store_true", help="run only the tests of the compiled modules")
    parser.add_argument("--no-build", action="store_true", help="use the package that is already in build/compiled")
    parser.add_argument("--module", help="run this module of tests/ instead of pytest, for example campaigns.fuzz")
    given, others = parser.parse_known_args()
    os.chdir(BUILD.parent)
    if not given.no_build:
        build()
    elif not (PACKAGE / "klamm").is_dir():
        parser.error(f"there is no package in {PACKAGE}; leave out --no-build")
    tests = others or [*_WORKERS.split(), *(SHORT_TESTS if given.short else TESTS)]
    python = make_environment()
    left_out = ("PYTHONPATH", "PYTHONDONTWRITEBYTECODE")
    variables = {name: value for name, value in os.environ.items() if name not in left_out}
    if given.module:
        os.execve(
            python,
            [str(python), "-Pm", given.module, *others],
            variables | {"PYTHONPATH": str(Path("tests").resolve())},
        )
    # mypyc cancels a coroutine with a form of `throw` that Python has deprecated.
    pytest = [str(python), "-m", "pytest", "-W", "ignore:the (type, exc, tb) signature of throw():DeprecationWarning"]
    os.execve(python, [*pytest, *tests], variables | {"EXPECTED_BUILD": "compiled"})


def build() -> None:
    """Compiles without the C compiler's optimizations, which take most of the time."""
    for folder in (PACKAGE, *BUILD.glob("lib.*")):
        shutil.rmtree(folder, ignore_errors=True)
    install = [sys.executable, "-m", "pip", "install", "--quiet", "--no-deps", "--target", str(PACKAGE), "."]
    subprocess.run(install, env=os.environ | {"KLAMM_COMPILE": "quickly"}, check=True)


def make_environment() -> Path:
    """Creates an environment with the packages of this one, but without its editable Klamm, and returns its Python.

    PYTHONPATH is not enough: a test that sets its own for a process would get the source again, and still pass.
    """
    venv.create(ENVIRONMENT, clear=True, symlinks=True)
    [packages] = ENVIRONMENT.glob("lib/python*/site-packages")
    # The editable install is a .pth file, and Python reads none in folders that a .pth file names.
    (packages / "compiled.pth").write_text(f"{PACKAGE}\n{sysconfig.get_path('purelib')}\n", encoding="utf-8")
    python = ENVIRONMENT / "bin" / "python"
    command = python.with_name("klamm")
    command.write_text(f'#!/bin/sh\nexec {shlex.join((str(python), "-Pc", COMMAND))} "$@"\n', encoding="utf-8")
    command.chmod(0o755)
    return python


if __name__ == "__main__":
    main()
