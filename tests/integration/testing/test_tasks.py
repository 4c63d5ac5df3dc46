"""The tasks of tests/campaigns/kit_tasks/ are short and work. Some run here, once and each with another library."""

import ast
import subprocess
import sys
from pathlib import Path

from harness.waiting import COMMAND_TIMEOUT_S

TESTS = Path(__file__).parents[2]
TASKS = TESTS / "campaigns" / "kit_tasks" / "tasks.py"
CHOSEN = "seed_run or poison or second_member or commit_fails or is_refused or made_at_import"


def test_each_task_takes_less_than_ten_lines() -> None:
    body = ast.parse(TASKS.read_text()).body
    functions = [node for node in body if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)]
    tests = [function for function in functions if function.name.startswith("test_")]
    assert len(tests) > 10
    assert [each.name for each in tests if each.end_lineno - each.lineno + 1 >= 10] == []


def test_some_tasks_work() -> None:
    command = [sys.executable, "-m", "pytest", "-p", "campaigns.kit_tasks.rounds", "-k", CHOSEN, str(TASKS)]
    done = subprocess.run(command, cwd=TESTS, capture_output=True, text=True, timeout=COMMAND_TIMEOUT_S)
    assert done.returncode == 0, done.stdout + done.stderr
