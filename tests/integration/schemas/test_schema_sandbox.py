"""Hostile schemas and records harm only themselves, and no process of the sandbox is left behind."""

import os
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psutil
import pytest
from harness.waiting import PROMPT_S, wait_for
from klamm.base.install_advice import install_advice
from klamm.schemas import worker_process
from klamm.schemas.sandbox import ENDS_MAX, BlockingSandbox, Decoded, Encoded, Sandbox
from klamm.schemas.schema import Direction, Forms, InvalidSchemaError, Schema, SchemaType

STRING = Schema(SchemaType.AVRO, '"string"')
# Stands in for a library that a hostile input gets the better of. The input says how.
FAULTY_FORMAT = """
import os, re, subprocess, sys, tempfile, time, types

def obey(order):
    if order == "spin":  # in C, where no other thread runs
        child = subprocess.Popen(["sleep", "600"])
        with open(os.path.join(os.path.dirname(__file__), "spinning"), "w") as note:
            print(os.getppid(), os.getpid(), child.pid, tempfile.mkdtemp(), file=note)
        re.match("(a*)*b", "a" * 100)
    elif order == "eat":
        eaten = b"x" * (1100 << 20)
        time.sleep(600)  # on macOS, until the guard sees it
    elif order == "nap":  # like a worker that gets no processor
        time.sleep(1)
    elif order == "environment":
        return repr(os.environ)
    elif order == "crash":
        os.abort()
    elif order == "import":
        import absent_library
    elif order == "leak":
        raise KeyError("secret")
    elif order == "swell":
        return "x" * (2 << 20)
    print("noise")
    return order

module = sys.modules["klamm.schemas.json_schema"] = types.ModuleType("faulty")
module.render = lambda schema, form: obey(schema.text)
module.codec = lambda schema, _: obey(schema.text) and types.SimpleNamespace(decode=lambda data: obey(data.decode()))
"""


def faulty(order: str) -> Schema:
    return Schema(SchemaType.JSON, order)


@pytest.fixture
def spinning(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Gives workers the faulty format. One that spins names its processes and its folder in this file."""
    (tmp_path / "sitecustomize.py").write_text(FAULTY_FORMAT)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)
    (tmp_path / "spinning").touch()
    return tmp_path / "spinning"


@pytest.fixture
def sandbox(spinning: Path) -> Iterator[BlockingSandbox]:
    with BlockingSandbox(extra="console") as made:
        yield made


def is_running(pid: str) -> bool:
    try:
        return psutil.Process(int(pid)).status() != psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return False


def wait_until_nothing_is_left(spinning: Path) -> None:
    *pids, folder = spinning.read_text().split()
    wait_for(lambda: not any(map(is_running, pids)) and not Path(folder).exists(), timeout_s=PROMPT_S)


async def test_every_function_with_asyncio() -> None:
    async with Sandbox() as sandbox:
        sandbox.start()
        assert await sandbox.check(Schema(SchemaType.AVRO, '{"type": "int"}')) == Forms('"int"', '"int"')
        with pytest.raises(InvalidSchemaError, match="not JSON"):
            await sandbox.check(Schema(SchemaType.AVRO, "{"))
        assert await sandbox.render(STRING, "resolved") == '"string"'
        [hazard] = await sandbox.compare(Schema(SchemaType.AVRO, '"bytes"'), STRING, Direction.FORWARD)
        assert not hazard.is_incompatible
        assert await sandbox.decode([(STRING, b"\4\xc3\xa9")]) == [Decoded('"é"')]
        good, bad = await sandbox.encode([(STRING, b'"a"'), (STRING, b"a")])
        assert good == Encoded(b"\2a")
        assert bad.problem.startswith("it is not JSON")


def test_a_bad_record_costs_only_itself(sandbox: BlockingSandbox) -> None:
    jobs = [(faulty("fine"), order) for order in (b"eat", b"crash", b"import", b"leak", b"swell", b"fine")]
    assert sandbox.decode([*jobs, *[(faulty("crash"), b"")] * 5, (STRING, b"\0")]) == [
        *[Decoded(problem="it is too large or nested too deeply")] * 2,
        Decoded(problem=f"this needs the package absent_library: {install_advice('klamm[console]')}"),
        Decoded(problem="it cannot be read (KeyError)"),
        Decoded(problem="it is too large as JSON"),
        Decoded('"fine"'),
        *[Decoded(problem="its schema is too large or nested too deeply")] * 5,
        Decoded('""'),
    ]


def test_after_some_slow_records_the_rest_is_not_tried(
    sandbox: BlockingSandbox, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(worker_process, "RECORD_S_MAX", 0.05)
    *tried, last = sandbox.decode([(faulty("fine"), b"spin")] * (ENDS_MAX + 1))
    assert all(each.problem.endswith("needs more than 0.05 s of processor time") for each in tried)
    assert last.problem == "too many records before it cannot be decoded"


def test_a_busy_machine_makes_no_schema_invalid(sandbox: BlockingSandbox, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(worker_process, "SCHEMA_S_MAX", 0.2)
    assert sandbox.render(faulty("nap"), "") == "nap"
    monkeypatch.setattr(worker_process, "WAIT_S_MAX", 0.25)
    with pytest.raises(TimeoutError):
        sandbox.render(faulty("nap"), "")


@pytest.mark.hole("37-worker-environment")
def test_a_worker_does_not_get_the_passwords_in_the_environment(
    sandbox: BlockingSandbox, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SCHEMA_REGISTRY_KAFKASTORE_SASL_PLAIN_PASSWORD", "a-marker")
    variables = sandbox.render(faulty("environment"), "")
    assert ("PYTHONPATH" in variables, "a-marker" in variables) == (True, False)


def test_others_are_served_beside_a_slow_request_and_close_ends_it(sandbox: BlockingSandbox, spinning: Path) -> None:
    with ThreadPoolExecutor(1) as threads:
        slow = threads.submit(sandbox.render, faulty("spin"), "")
        wait_for(spinning.read_text)
        assert sandbox.render(faulty("fine"), "") == "fine"
        assert not slow.done()
        sandbox.close()
        assert str(slow.exception()) == "the sandbox for schemas is closed"
    wait_until_nothing_is_left(spinning)


def test_a_busy_worker_ends_when_its_parent_is_killed(spinning: Path) -> None:
    program = """
from klamm.schemas.sandbox import BlockingSandbox
from klamm.schemas.schema import Schema, SchemaType
BlockingSandbox().render(Schema(SchemaType.JSON, "spin"), "")
"""
    with subprocess.Popen([sys.executable, "-P", "-c", program]) as parent:
        try:
            wait_for(spinning.read_text)
        finally:
            parent.kill()
    wait_until_nothing_is_left(spinning)


def test_an_idle_worker_has_no_folder_that_a_kill_of_all_processes_would_leave(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    with BlockingSandbox() as sandbox:
        sandbox.check(STRING)
        wait_for(lambda: not list(tmp_path.glob("klamm-schemas-*")))
