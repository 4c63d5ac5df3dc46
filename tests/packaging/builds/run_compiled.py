"""Runs Python with the package in build/compiled: `python run_compiled.py -m pytest ...`.

PYTHONPATH would not do: a test that sets its own for a process would get the source again, and still pass. So this
makes a virtual environment that sees the packages of the present one, but not its editable install of Klamm.
"""

from __future__ import annotations

import os
import shlex
import sys
import sysconfig
import venv
from pathlib import Path
from typing import Final

BUILD: Final = Path(__file__).resolve().parents[3] / "build"
PACKAGE: Final = BUILD / "compiled"
ENVIRONMENT: Final = BUILD / "compiled-environment"
COMMAND: Final = "import sys; sys.argv[0] = 'klamm'; from klamm.cli.app import main; sys.exit(main())"


def make_environment() -> Path:
    """Returns its Python. The command `klamm` is beside it."""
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
    if not (PACKAGE / "klamm").is_dir():
        sys.exit(f"There is no package in {PACKAGE}. Build it with: make compiled")
    python = make_environment()
    variables = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
    os.execve(python, [str(python), *sys.argv[1:]], variables | {"EXPECTED_BUILD": "compiled"})
