"""`pytest --rule` runs the tests of one rule."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from harness.repository import ROOT


def run_pytest(folder: Path, rule: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "pytest", "-v", "--strict-markers", "-p", "harness.documented", "--rule", rule]
    environment = os.environ | {
        "PYTHONPATH": str(ROOT / "tests"),
        "PYTEST_ADDOPTS": "",
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
    }
    return subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)


def test_only_the_tests_of_the_chosen_rule_run(tmp_path: Path) -> None:
    (tmp_path / "test_unrelated.py").write_text("raise ImportError")
    (tmp_path / "test_sample.py").write_text(
        "import pytest\n"
        "@pytest.mark.rules(\n'3',\n'T1',\n)\n"
        "def test_chosen(): pass\n"
        "@pytest.mark.rules('1', 'T12')\n"
        "def test_similar_numbers(): pass\n"
        "def test_without_a_mark(): pass\n"
    )
    result = run_pytest(tmp_path, "t1")
    assert result.returncode == pytest.ExitCode.OK, result.stdout + result.stderr
    assert "test_chosen PASSED" in result.stdout
    assert "1 passed, 2 deselected" in result.stdout


def test_an_unknown_rule_is_an_error(tmp_path: Path) -> None:
    result = run_pytest(tmp_path, "T999")
    assert result.returncode == pytest.ExitCode.USAGE_ERROR
    assert "T999" in result.stderr
    assert "docs/contributing/rules.md" in result.stderr
