"""The files and functions that the pages about the source code name exist."""

import ast
import re
import threading
from pathlib import Path
from types import FrameType

import pytest
from harness.kafka_listener import one_broker, run_as_a_broker_does
from harness.kafka_produce import NEWEST, batch, produce
from harness.repository import PACKAGES, ROOT

PAGES = [
    ROOT / "docs" / "contributing" / "architecture.md",
    ROOT / "CONTRIBUTING.md",
    ROOT / "SOURCE_MAP.md",
    ROOT / "docs" / "contributing" / "rules.md",
    *(
        ROOT / "docs" / "contributing" / f"{name}.md"
        for name in ("recipes", "tests", "compatibility", "dependencies", "manual", "releases")
    ),
]
TOP = (*PACKAGES, "docs", "tests")

_PATH = re.compile(r"`([\w./-]+/[\w./-]*)`")
_FUNCTIONS = re.compile(r"`([\w/]+\.py)`((?:,? (?:and )?`[\w.]+`)+)")
"""A file, followed by the functions that it must contain."""


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.name)
def test_the_files_are_there(page: Path) -> None:
    paths = {path for path in _PATH.findall(page.read_text()) if path.startswith(tuple(f"{top}/" for top in TOP))}
    assert paths
    assert {path for path in paths if not (ROOT / path).exists()} == set()


def _named_functions(text: str) -> list[tuple[str, str]]:
    """Returns each function that the text names, with the path of its file."""
    text = " ".join(text.split())
    full = {Path(path).name: path for path in _PATH.findall(text)}  # later mentions leave out the folder
    return [
        (full.get(file, file), name)
        for file, names in _FUNCTIONS.findall(text)
        for name in re.findall(r"`([\w.]+)`", names)
        if not name.endswith(".py")
    ]


def _defines(file: str, name: str) -> bool:
    """Returns True if the file has this function. A name like `Class.method` must be in that class."""
    class_name, _, function = name.rpartition(".")
    scopes: list[ast.AST] = [ast.parse((ROOT / file).read_text())]
    if class_name:
        scopes = [node for node in ast.walk(scopes[0]) if isinstance(node, ast.ClassDef) and node.name == class_name]
    return any(
        isinstance(node, (ast.FunctionDef, ast.AsyncFunctionDef)) and node.name == function
        for scope in scopes
        for node in ast.walk(scope)
    )


def test_the_functions_are_there() -> None:
    named = _named_functions(PAGES[0].read_text())
    assert len(named) > 20
    assert [(file, name) for file, name in named if not _defines(file, name)] == []


def test_each_step_of_the_failover_names_a_function_that_is_checked() -> None:
    section = PAGES[0].read_text().split("### A leader fails\n")[1].split("\n#")[0]
    steps = re.findall(r"^\d+\. .*(?:\n   .*)*", section, re.MULTILINE)
    assert steps
    assert [step for step in steps if not _named_functions(step)] == []


def test_a_real_request_takes_the_steps_of_a_write_in_their_order(tmp_path: Path) -> None:
    calls: list[tuple[str, str]] = []

    def note(frame: FrameType, event: str, _: object) -> None:
        if event == "call":
            calls.append((frame.f_code.co_filename, frame.f_code.co_qualname))

    async def write() -> None:
        async with one_broker(tmp_path) as (broker, served), served.client() as client:
            broker.log_manager.syncer.start()
            await broker.create_topic("orders", [1], flush_messages="1")
            threading.setprofile_all_threads(note)
            try:
                [outcome] = await produce(broker, client, {"orders": {0: batch()}}, NEWEST, -1)
            finally:
                threading.setprofile_all_threads(None)
            assert not outcome.error_code

    run_as_a_broker_does(write())
    section = PAGES[0].read_text().split("### A producer writes a record\n")[1].split("In the SDK")[0]
    steps = _named_functions(section)
    assert len(steps) > 12
    later = iter(calls)
    for file, name in steps:
        is_called = any(path.endswith(file) and f".{called}".endswith(f".{name}") for path, called in later)
        assert is_called, f"{file}, {name}, is not called after the step before it"


def test_the_source_map_has_a_row_for_each_folder_and_names_files_in_it() -> None:
    rows = dict(re.findall(r"^\| `(\S+)/` \|.*\|(.*)\|$", PAGES[2].read_text(), re.MULTILINE))
    inner = (init.parent for package in PACKAGES for init in (ROOT / package).glob("*/__init__.py"))
    assert set(rows) == {*PACKAGES, *(folder.relative_to(ROOT).as_posix() for folder in inner)}
    named = [ROOT / folder / name for folder, cell in rows.items() for name in re.findall(r"`(\S+)`", cell)]
    assert [path for path in named if not path.exists()] == []
