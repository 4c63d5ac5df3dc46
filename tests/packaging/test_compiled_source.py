"""What the source of a compiled module must not do."""

from __future__ import annotations

import ast
from pathlib import Path

ROOT = Path(__file__).parents[2]
SUSPENDING = (ast.Await, ast.AsyncFor, ast.AsyncWith, ast.Yield, ast.YieldFrom)


def test_no_compiled_function_is_suspended_while_it_handles_an_exception() -> None:
    """With mypyc 2.5, the exception is never freed if another task does the same. Failed logins leaked that way."""
    assignments = (each for each in ast.parse((ROOT / "setup.py").read_text()).body if isinstance(each, ast.Assign))
    [modules] = [ast.literal_eval(each.value) for each in assignments if ast.unparse(each.targets[0]) == "MODULES"]
    found = [
        f"{module}.py:{node.lineno}"
        for module in modules
        for statement in ast.walk(ast.parse((ROOT / f"{module}.py").read_text()))
        if isinstance(statement, ast.Try)
        for block in (*statement.handlers, *statement.finalbody)
        for node in ast.walk(block)
        if isinstance(node, SUSPENDING)
    ]
    assert not found
