"""After a failed installation, `make` can be run again."""

from __future__ import annotations

import os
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


@pytest.mark.parametrize(
    ("pip_config", "uv_exit_code", "calls"),
    [
        ("", 0, ["uv "]),
        ("", 1, ["uv ", "pip"]),
        ("global.index-url='https://example.org/simple'", 0, ["uv https://example.org/simple"]),
        ("global.index-url='https://example.org/a'\n:env:.index-url='https://example.org/b'", 0, ["pip"]),
        ("global.extra-index-url='https://example.org/simple'", 0, ["pip"]),
        (":env:.constraint='pins.txt'", 0, ["pip"]),
        ("install.no-index='true'", 0, ["pip"]),
    ],
)
def test_uv_installs_from_the_index_of_pip_or_else_pip_installs(
    tmp_path: Path, pip_config: str, uv_exit_code: int, calls: list[str]
) -> None:
    programs = {
        ".venv/bin/python": 'case "$*" in *"config list") cat pip-config;; *) echo pip >> calls;; esac',
        "tools/uv": f'echo "uv $UV_INDEX_URL" >> calls; exit {uv_exit_code}',
    }
    for name, script in programs.items():
        (tmp_path / name).parent.mkdir(parents=True)
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n", encoding="utf-8")
        (tmp_path / name).chmod(0o755)
    (tmp_path / "pip-config").write_text(pip_config, encoding="utf-8")
    (tmp_path / "pyproject.toml").touch()
    (tmp_path / "scripts").symlink_to(ROOT / "scripts")
    variables = {"PATH": f"{tmp_path / 'tools'}:{os.environ['PATH']}"}
    subprocess.run(["make", "-f", str(MAKEFILE), ".venv/.run"], cwd=tmp_path, env=variables, check=True)
    assert (tmp_path / "calls").read_text(encoding="utf-8").splitlines() == calls
