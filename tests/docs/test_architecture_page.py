"""The files and functions that the pages about the source code name exist."""

import ast
import asyncio
import re
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from types import FrameType

import pytest
from harness import three_replicas
from harness.kafka_client import part
from harness.kafka_listener import one_broker, run_as_a_broker_does
from harness.kafka_produce import NEWEST, batch, produce
from harness.repository import PACKAGES, ROOT
from klamm.cluster.topic_names import OFFSETS_TOPIC
from klamm.proto.errors import ErrorCode
from simulator.worlds.replicas import ReplicaWorld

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


@contextmanager
def _tracing(calls: list[tuple[str, str]]) -> Iterator[None]:
    def note(frame: FrameType, event: str, _: object) -> None:
        if event == "call":
            calls.append((frame.f_code.co_filename, frame.f_code.co_qualname))

    threading.setprofile_all_threads(note)
    try:
        yield
    finally:
        threading.setprofile_all_threads(None)


def _check_order(calls: list[tuple[str, str]], begin: str, end: str, *, steps_min: int) -> None:
    """Checks that the functions which the page names between these two texts were called in that order."""
    steps = _named_functions(PAGES[0].read_text().split(begin)[1].split(end)[0])
    assert len(steps) >= steps_min
    later = iter(calls)
    for file, name in steps:
        is_called = any(path.endswith(file) and f".{called}".endswith(f".{name}") for path, called in later)
        assert is_called, f"{file}, {name}, is not called after the step before it"


def test_a_real_request_takes_the_steps_of_a_write_in_their_order(tmp_path: Path) -> None:
    calls: list[tuple[str, str]] = []

    async def write() -> None:
        async with one_broker(tmp_path) as (broker, served), served.client() as client:
            broker.log_manager.syncer.start()
            await broker.create_topic("orders", [1], flush_messages="1")
            records = batch(producer_id=1, producer_epoch=0, base_sequence=0)
            with _tracing(calls):
                [outcome] = await produce(broker, client, {"orders": {0: records}}, NEWEST, -1)
            assert not outcome.error_code

    run_as_a_broker_does(write())
    _check_order(calls, "### A producer writes a record\n", "In the SDK", steps_min=13)


def test_a_real_request_takes_the_steps_of_a_commit_in_their_order(tmp_path: Path) -> None:
    calls: list[tuple[str, str]] = []
    offset = part(
        "offset_commit", 8, "OffsetCommitRequestPartition", partition_index=0, committed_offset=1, committed_metadata=""
    )
    topic = part("offset_commit", 8, "OffsetCommitRequestTopic", name="orders", partitions=(offset,))

    async def commit() -> None:
        async with one_broker(tmp_path) as (broker, served), served.client() as client:
            broker.log_manager.syncer.start()
            await broker.create_topic("orders")
            await broker.create_topic(OFFSETS_TOPIC, flush_messages="1", cleanup_policy="compact")
            error_code = ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
            while error_code == ErrorCode.COORDINATOR_LOAD_IN_PROGRESS:
                calls.clear()
                with _tracing(calls):
                    response = await client.call("offset_commit", 8, group_id="g", member_id="", topics=(topic,))
                error_code = response.topics[0].partitions[0].error_code
            assert not error_code

    run_as_a_broker_does(commit())
    _check_order(calls, "### A consumer commits an offset\n", "###", steps_min=10)


def test_retention_takes_the_steps_of_a_deletion_in_their_order() -> None:
    calls: list[tuple[str, str]] = []

    async def delete(cluster: ReplicaWorld) -> None:
        await three_replicas.topic(cluster, retention_bytes="0")
        await three_replicas.produce(cluster, 1)
        leader, follower = three_replicas.manager(cluster, 1), three_replicas.partition(cluster, 2)
        await cluster.until(lambda: follower.high_watermark == 1)
        with _tracing(calls):
            await leader.retention.apply()
            await cluster.until(lambda: follower.log.log_start_offset == 1)
            await cluster.until(lambda: three_replicas.partition(cluster, 1).log.size_bytes == 0)
            await asyncio.sleep(6)  # of virtual time, until the housekeeping's next round

    three_replicas.simulated(delete)
    _check_order(calls, "The start moves:\n", "The files follow", steps_min=8)
    _check_order(calls, "The files follow", "The log knows nothing", steps_min=4)


def test_the_source_map_has_a_row_for_each_folder_and_names_files_in_it() -> None:
    rows = dict(re.findall(r"^\| `(\S+)/` \|.*\|(.*)\|$", PAGES[2].read_text(), re.MULTILINE))
    inner = (init.parent for package in PACKAGES for init in (ROOT / package).glob("*/__init__.py"))
    assert set(rows) == {*PACKAGES, *(folder.relative_to(ROOT).as_posix() for folder in inner)}
    named = [ROOT / folder / name for folder, cell in rows.items() for name in re.findall(r"`(\S+)`", cell)]
    assert [path for path in named if not path.exists()] == []
