"""The servers start tasks only through `base/background.py`, and the architecture page lists a broker's tasks.

Ruff's list of banned names cannot do this: it does not see `loop.create_task`, and holds for the whole repository.
"""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from harness.repository import ROOT

pytestmark = pytest.mark.job("lint")

SERVERS = (
    "base",
    "broker",
    "cluster",
    "console",
    "controller",
    "deploy/node",
    "faults",
    "node",
    "registry",
    "transport",
)
BANNED = {"create_task", "ensure_future"}


def modules_in(*folders: str) -> list[Path]:
    return [path for folder in folders for path in (ROOT / folder).rglob("*.py") if "_pb2" not in path.name]


def bare_starts(source: str) -> Iterator[int]:
    """Yields the number of each line that starts a task by itself. A `TaskGroup` may, because it raises the errors."""
    nodes = list(ast.walk(ast.parse(source)))
    groups = {
        ast.unparse(node.optional_vars)
        for node in nodes
        if isinstance(node, ast.withitem) and node.optional_vars and "TaskGroup(" in ast.unparse(node.context_expr)
    }
    for node in nodes:
        match node:
            case ast.Attribute(value=owner, attr=name) if name in BANNED and ast.unparse(owner) not in groups:
                yield node.lineno
            case ast.alias(name=name) if name in BANNED:
                yield node.lineno
            case ast.Call(func=ast.Attribute(attr="Task")):
                yield node.lineno


@pytest.mark.parametrize(
    ("source", "is_allowed"),
    [
        ("asyncio.create_task(work())", False),
        ("self._loop.create_task(work())", False),
        ("asyncio.get_running_loop().create_task(work())", False),
        ("map(asyncio.ensure_future, work)", False),
        ("from asyncio import create_task", False),
        ("asyncio.Task(work())", False),
        ("async with asyncio.TaskGroup() as group: group.create_task(work())", True),
        ("task: asyncio.Task[None] = start_task(work(), name='work')", True),
    ],
)
def test_what_the_rule_allows(source: str, is_allowed: bool) -> None:
    assert (not list(bare_starts(source))) == is_allowed


def test_the_servers_start_no_task_by_themselves() -> None:
    places = [
        f"{path.relative_to(ROOT)}:{line}"
        for path in modules_in(*SERVERS)
        if path != ROOT / "base" / "background.py"
        for line in bare_starts(path.read_text(encoding="utf-8"))
    ]
    assert not places, f"use a function of base/background.py in {places}"


def named_tasks(source: str) -> Iterator[tuple[str, str]]:
    """Yields the name of each background task that is started here, and what follows an error, in the page's words."""
    for call in ast.walk(ast.parse(source)):
        if not isinstance(call, ast.Call):
            continue
        keywords = {keyword.arg: keyword.value for keyword in call.keywords}
        outcome = {
            "start_task": "stops the broker" if "on_fatal" in keywords else "ends",
            "keep_running": "starts again †" if "on_fatal" in keywords else "starts again",
            "self._run_in_background": "starts again †",
            "start_log_task": "fails that log",
            "Check": "starts again",
        }.get(ast.unparse(call.func))
        name = call.args[0] if ast.unparse(call.func) == "Check" else keywords.get("name")
        if outcome is not None and isinstance(name, ast.Constant):
            yield str(name.value), outcome


def test_the_architecture_page_says_what_becomes_of_each_task_of_a_broker() -> None:
    page = (ROOT / "docs" / "contributing" / "architecture.md").read_text(encoding="utf-8")
    table = page.partition("| task | what it does |")[2].partition("\n\n")[0]
    listed = {
        (name, outcome)
        for names, outcome in re.findall(r"^\| (`.*`) \| .* \| (.*) \|$", table, re.MULTILINE)
        for name in re.findall(r"`(.+?)`", names)
    }
    paths = [
        path for path in modules_in("broker", "cluster", "node") if not path.is_relative_to(ROOT / "broker" / "faults")
    ]
    assert listed == {task for path in paths for task in named_tasks(path.read_text(encoding="utf-8"))}


def test_the_sdk_uses_no_executor_of_an_event_loop() -> None:
    """Ruff bans the other ways to an executor in `client/ruff.toml`, but it does not see methods."""
    users = [
        path.name
        for path in modules_in("client")
        if re.search(r"run_in_executor|loop\.getaddrinfo", path.read_text("utf-8"))
    ]
    assert users == []
