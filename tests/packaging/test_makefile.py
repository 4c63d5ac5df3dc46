"""After a failed installation, `make` can be run again."""

import hashlib
import os
import re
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


def test_mermaid_is_taken_only_with_its_digest(tmp_path: Path) -> None:
    npm = tmp_path / ".venv" / "bin" / "npm"
    npm.parent.mkdir(parents=True)
    npm.write_text(
        "#!/bin/sh\nmkdir -p package/dist; : > package/dist/mermaid.min.js; tar -czf m.tgz package; echo m.tgz"
    )
    npm.chmod(0o755)
    script = ".venv/mermaid-1.min.js"
    command = ["make", "-f", str(MAKEFILE), "-o", ".venv/bin/python", "MERMAID_VERSION=1", script]
    variables = {"PATH": f"{npm.parent}:{os.environ['PATH']}"}

    assert subprocess.run(command, cwd=tmp_path, env=variables, check=False).returncode != 0
    assert not (tmp_path / script).exists()

    command.append(f"MERMAID_SHA256={hashlib.sha256().hexdigest()}")
    subprocess.run(command, cwd=tmp_path, env=variables, check=True)
    assert (tmp_path / script).exists()


def test_uv_has_one_exact_version() -> None:
    (version,) = re.findall(r"uv_version=(\S+)", (ROOT / "scripts" / "install").read_text(encoding="utf-8"))
    assert f'"uv=={version}"' in (ROOT / "pyproject.toml").read_text(encoding="utf-8")
