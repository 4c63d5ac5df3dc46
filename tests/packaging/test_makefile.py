"""After a failed installation, `make` can be run again."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import pytest
from harness.repository import ROOT

MAKEFILE = ROOT / "Makefile"
PYTHON_WITHOUT_VENV = """#!/bin/sh
if [ "$1 $2" = "-m venv" ]; then
  mkdir -p "$3/bin" && touch "$3/bin/python"
  echo "ensurepip is not available; apt install python3-venv"
  exit 1
fi
"""

pytestmark = pytest.mark.skipif(shutil.which("make") is None, reason="there is no make")


def test_an_environment_that_could_not_be_made_is_not_taken_for_one_the_next_time(tmp_path: Path) -> None:
    python = tmp_path / "python"
    python.write_text(PYTHON_WITHOUT_VENV, encoding="utf-8")
    python.chmod(0o755)
    command = ["make", "-f", str(MAKEFILE), f"PYTHON={python}", "VENV=.venv", ".venv/bin/python"]
    for _ in range(2):
        done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
        assert done.returncode != 0
        assert "python3-venv" in done.stdout
        assert not (tmp_path / ".venv").exists()
