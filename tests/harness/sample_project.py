"""Samples of the documentation as the files of a user's project, whose tests pytest runs."""

import os
import re
import subprocess
import sys
from pathlib import Path

from harness.waiting import COMMAND_TIMEOUT_S


def write_files(folder: Path, *samples: str) -> None:
    """Writes each sample into the file that its first line names, as in `# billing.py`."""
    for text in samples:
        (folder / text.split("\n")[0].removeprefix("# ")).write_text(text, encoding="utf-8")


def run_pytest(folder: Path, outcome: str, *arguments: str) -> str:
    """Runs pytest with Klamm's plugin alone, and returns its output. `outcome` is such as "1 failed, 2 passed"."""
    command = [sys.executable, "-m", "pytest", "-p", "klamm.testing.pytest_plugin", *arguments]
    variables = {**os.environ, "PYTEST_ADDOPTS": "", "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    done = subprocess.run(
        command, cwd=folder, env=variables, capture_output=True, text=True, timeout=COMMAND_TIMEOUT_S, check=False
    )
    assert f"= {outcome} in " in done.stdout, done.stdout + done.stderr
    return done.stdout


def assert_shows(output: str, shown: str) -> None:
    """Asserts that the output has what a page shows, where "..." stands for any text.

    Times and brokers of a timeline, and the lengths of rules and spaces, may differ.
    """
    pattern = ".*".join(re.escape(part.strip()) for part in _steady(shown).split("..."))
    assert re.search(pattern, _steady(output), re.DOTALL), f"the page shows:\n{shown}\nbut the output is:\n{output}"


def _steady(text: str) -> str:
    text = re.sub(r"(?m)^ *\d+\.\d{3} +\d+ ", "", text)
    return re.sub(r"(?m)^ +| +$", "", re.sub(r"([-= ])\1+", r"\1", text))
