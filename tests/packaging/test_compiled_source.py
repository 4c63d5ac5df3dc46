"""What the source of a compiled module must not do."""

from __future__ import annotations

import ast

from harness.repository import ROOT, compiled_modules

SUSPENDING = (ast.Await, ast.AsyncFor, ast.AsyncWith, ast.Yield, ast.YieldFrom)


def test_no_compiled_function_is_suspended_while_it_handles_an_exception() -> None:
    """With mypyc 2.5, the exception is never freed if another task does the same. Failed logins leaked that way."""
    found = [
        f"{module}.py:{node.lineno}"
        for module in compiled_modules()
        for statement in ast.walk(ast.parse((ROOT / f"{module}.py").read_text()))
        if isinstance(statement, ast.Try)
        for block in (*statement.handlers, *statement.finalbody)
        for node in ast.walk(block)
        if isinstance(node, SUSPENDING)
    ]
    assert not found
