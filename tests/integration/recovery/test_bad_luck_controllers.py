"""Torn or damaged files of a controller: it names the file and the remedy, and never starts as if it were new. The
other two controllers continue.
"""

import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from itertools import count
from pathlib import Path

import pytest
from harness.raw_client import node_log
from harness.waiting import WAIT_S
from integration.acked_records import AckedRecords
from integration.refused_node import run_node
from klamm.client import Admin, NewTopic
from klamm.cluster.features import METADATA_VERSION
from klamm.controller.config import ControllerConfig
from klamm.controller.raft.contract import REGULAR, DataFolderError
from klamm.controller.raft.durable_files import DiskFiles
from klamm.controller.raft.journal import Journal
from klamm.controller.raft.journal_format import HEADER_SIZE, MAGIC, scan_journal
from klamm.controller.raft.quorum_folder import MARKER
from klamm.controller.raft.snapshot_store import SnapshotStore
from klamm.controller.raft.vote_store import VoteStore
from klamm.controller.server import ControllerServer
from klamm.deploy.local import LocalCluster
from klamm.node.process.system_clock import SystemClock
from klamm.node.settings.node_config import Address
from klamm.proto.command_pb2 import Command

JOURNAL, VOTES, SNAPSHOT = Journal.FILE_NAME, VoteStore.FILE_NAME, SnapshotStore.FILE_NAME
SNAPSHOT_ENTRIES = 20
_numbers = count()

type Damage = Callable[[bytearray], bytes]


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    config = {"metadata.snapshot.entries.max": str(SNAPSHOT_ENTRIES)}
    with LocalCluster(brokers=1, controllers=3, controller_config=config) as started:
        _change_metadata(started, 2 * SNAPSHOT_ENTRIES + 5)
        for spec in started.layout.controllers:
            started.wait_until((spec.data_folder / SNAPSHOT).exists, what=f"a snapshot of {spec.name}")
        yield started


@pytest.fixture(scope="module")
def records(cluster: LocalCluster) -> AckedRecords:
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_topics([NewTopic("kept", 1, 1)])
    records = AckedRecords(cluster, "kept")
    records.produce(10)
    return records


def _change_metadata(cluster: LocalCluster, times: int) -> None:
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        for _ in range(times):
            admin.create_topics([NewTopic(f"topic-{next(_numbers)}", 1, 1)])


@pytest.fixture
def victim(cluster: LocalCluster, tmp_path: Path) -> Iterator[str]:
    """A controller that is down and does not lead; whatever a test does to its folder is undone after it."""
    active = cluster.wait_until(cluster.active_controller, what="an active controller")
    name = next(f"controller-{number}" for number in (1, 2, 3) if f"controller-{number}" != active)
    if not cluster.is_running(name):
        cluster.start_node(name)
    cluster.stop_node(name)
    folder = cluster.layout.node(name).data_folder
    shutil.copytree(folder, tmp_path / "sound")
    yield name
    if not cluster.is_running(name):
        shutil.rmtree(folder)
        shutil.copytree(tmp_path / "sound", folder)
        cluster.start_node(name)
    _assert_follows(cluster, name)
    assert "Traceback" not in node_log(cluster, name)


def _assert_follows(cluster: LocalCluster, name: str) -> None:
    """It has all that the active controller has committed."""
    spec = cluster.layout.node(name)

    def is_current() -> bool:
        quorum, own = cluster.observer.quorum(), cluster.observer.ask_controller(spec)
        return quorum is not None and own is not None and own.voter and own.commit_index >= quorum.commit_index > 0

    cluster.wait_until(is_current, what=f"{name} to catch up")


def _start_and_fail(cluster: LocalCluster, name: str) -> str:
    """Starts it; it must exit, before the deadline, and say why in one line."""
    spec = cluster.layout.node(name)
    program = "klamm.deploy.node" if spec.is_combined else "klamm.controller"
    done = run_node(program, spec.config_path)
    assert done.returncode == 2, done.stderr
    assert "READY" not in done.stdout
    assert "Traceback" not in done.stderr, done.stderr
    return done.stderr.splitlines()[-1]


async def _refusal(cluster: LocalCluster, name: str) -> str:
    """As `_start_and_fail`, but starts it in this process: a new one for each damage takes most of a second."""
    config = ControllerConfig.load(cluster.layout.node(name).config_path)
    on_any_port = replace(config, listen=Address(config.listen.host, 0))

    server = ControllerServer(on_any_port, SystemClock(), lambda error: pytest.fail(str(error)))
    with pytest.raises(DataFolderError) as caught:
        await server.start()
    await server.stop()
    return str(caught.value)


def _used(data: bytes) -> int:
    """Returns how many bytes of a file are in use. A journal ends with preallocated space."""
    return scan_journal(bytes(data), Path(JOURNAL)).end if data.startswith(MAGIC) else len(data)


def _flip(share: float) -> Damage:
    def flip(data: bytearray) -> bytes:
        used = _used(data)
        data[min(int(used * share), used - 1)] ^= 0x08
        return bytes(data)

    return flip


def _truncated(share: float) -> Damage:
    def truncate(data: bytearray) -> bytes:
        used = _used(data)
        return bytes(data[: min(int(used * share), used - 1)])

    return truncate


def _zero(share: float) -> Damage:
    """Fills a part with zeros, as a file system may do with a page that it lost."""

    def zero(data: bytearray) -> bytes:
        used = _used(data)
        first = int(used * share)
        return bytes(data[:first]) + bytes(used - first) + bytes(data[used:])

    return zero


def _flip_first_entry(data: bytearray) -> bytes:
    data[HEADER_SIZE + 10] ^= 0x01
    return bytes(data)


_DAMAGES: dict[str, list[Damage]] = {
    JOURNAL: [
        _flip(0.0),
        _flip_first_entry,
        _flip(0.6),
        _flip(1.0),
        _truncated(0.0),
        _truncated(0.1),
        _truncated(1.0),
        _zero(0.5),
    ],
    SNAPSHOT: [_flip(0.0), _flip(0.5), _flip(1.0), _truncated(0.0), _truncated(0.5), _truncated(1.0)],
    VOTES: [_flip(0.3), _flip(1.0), _truncated(0.0), _truncated(0.5), _truncated(1.0)],
    MARKER: [_flip(0.5), _truncated(0.0), _truncated(1.0)],
}


@pytest.mark.rules("25")
@pytest.mark.parametrize("file_name", _DAMAGES)
async def test_a_damaged_file_stops_the_controller_with_its_name(
    cluster: LocalCluster, records: AckedRecords, victim: str, file_name: str
) -> None:
    path = cluster.layout.node(victim).data_folder / file_name
    sound = path.read_bytes()
    for number, damage in enumerate(_DAMAGES[file_name]):
        damaged = damage(bytearray(sound))
        path.write_bytes(damaged)
        message = await _refusal(cluster, victim) if number else _start_and_fail(cluster, victim)
        assert str(path) in message, f"damage {number}"
        assert "readmit" in message
        assert path.read_bytes() == damaged, "it is left for its owner to look at"
    _change_metadata(cluster, 1)
    records.assert_all_there()


@pytest.mark.rules("25")
async def test_a_missing_file_stops_the_controller_with_its_name(cluster: LocalCluster, victim: str) -> None:
    for file_name in (JOURNAL, SNAPSHOT, VOTES, MARKER):
        path = cluster.layout.node(victim).data_folder / file_name
        sound = path.read_bytes()
        path.unlink()
        message = _start_and_fail(cluster, victim) if file_name == JOURNAL else await _refusal(cluster, victim)
        assert str(path) in message
        assert "readmit" in message
        path.write_bytes(sound)
    _change_metadata(cluster, 1)


@pytest.mark.rules("18")
@pytest.mark.parametrize("tail", [b"\xff" * 20, b"\x10\0\0\0" + bytes(30) + b"\1" * 5_000])
def test_a_torn_tail_that_was_never_synced_is_truncated(cluster: LocalCluster, victim: str, tail: bytes) -> None:
    path = cluster.layout.node(victim).data_folder / JOURNAL
    logged_before = len(node_log(cluster, victim))
    data = path.read_bytes()
    end = _used(data)
    path.write_bytes(data[:end] + tail + data[end + len(tail) :])
    cluster.start_node(victim)
    _change_metadata(cluster, 1)
    _assert_follows(cluster, victim)
    assert f"journal_tail_truncated file={path}" in node_log(cluster, victim)[logged_before:]


@pytest.mark.rules("25")
async def test_an_entry_damaged_under_a_killed_controller(cluster: LocalCluster, victim: str) -> None:
    """Killed, it could not note how far it had synced; but a later sync's entry follows, so this one was durable."""
    path = cluster.layout.node(victim).data_folder / JOURNAL
    cluster.start_node(victim)
    _change_metadata(cluster, 5)
    _assert_follows(cluster, victim)
    cluster.kill(victim)
    sound = path.read_bytes()
    offsets = scan_journal(sound, path).offsets
    begins_group = [offset for offset in offsets if sound[offset + 24 : offset + 28] == bytes(4)]
    assert len(begins_group) > 1, "one sync for all that it holds"
    for offset in (offsets[0], max(offset for offset in offsets if offset < begins_group[-1])):
        damaged = bytearray(sound)
        damaged[offset + 9] ^= 0x40
        path.write_bytes(damaged)
        assert str(path) in await _refusal(cluster, victim)
        assert path.read_bytes() == damaged
    path.write_bytes(sound)
    cluster.start_node(victim)


@pytest.mark.rules("25")
def test_a_damaged_controller_is_readmitted_as_its_error_advises(
    cluster: LocalCluster, records: AckedRecords, victim: str
) -> None:
    """What the error tells to do: set aside and re-admitted, it learns all and counts again."""
    node = cluster.layout.node(victim)
    path = node.data_folder / JOURNAL
    path.write_bytes(_flip_first_entry(bytearray(path.read_bytes())))
    assert "--set-aside" in _start_and_fail(cluster, victim)
    command = [sys.executable, "-m", "klamm.controller.format", "readmit", "--set-aside", "--config"]
    done = subprocess.run([*command, str(node.config_path)], capture_output=True, text=True, timeout=WAIT_S)
    assert done.returncode == 0, done.stderr
    assert list(node.data_folder.glob(f"set-aside-*/{JOURNAL}")), "the damaged files are kept"
    cluster.start_node(victim)
    deadline = time.monotonic() + WAIT_S
    while not (response := cluster.observer.ask_controller(node)) or not response.voter:
        assert time.monotonic() < deadline, "it was not admitted"
        _change_metadata(cluster, 1)
    # It is needed now: the active one is gone.
    active = cluster.wait_until(cluster.active_controller, what="an active controller")
    cluster.kill(active)
    _change_metadata(cluster, 1)
    cluster.start_node(active)
    records.assert_all_there()


@pytest.mark.rules("25")
def test_a_quorum_of_damaged_controllers_forgets_nothing(cluster: LocalCluster, records: AckedRecords) -> None:
    """Two of three damaged: no majority, so nothing is decided; with the files back, all is there."""
    active = cluster.wait_until(cluster.active_controller, what="an active controller")
    names = [f"controller-{number}" for number in (1, 2, 3) if f"controller-{number}" != active]
    sound: dict[Path, bytes] = {}
    for name in names:
        cluster.kill(name)
        path = cluster.layout.node(name).data_folder / VOTES
        sound[path] = path.read_bytes()
        path.write_bytes(b"")
        assert str(path) in _start_and_fail(cluster, name)
    records.produce(3)  # data needs no controller
    for path, content in sound.items():
        path.write_bytes(content)
    for name in names:
        cluster.start_node(name)
    _change_metadata(cluster, 1)
    records.assert_all_there()
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        assert {f"topic-{number}" for number in range(2 * SNAPSHOT_ENTRIES)} <= set(admin.list_topics())


@pytest.mark.rules("25")
@pytest.mark.parametrize("combined", [False, True])
def test_the_only_controller_waits_for_a_human(tmp_path: Path, combined: bool) -> None:
    """With another exit code systemd would start it again and again, be it a process of its own or a combined node."""
    with LocalCluster(brokers=1, controllers=1, combined=combined, data_folder=tmp_path) as cluster:
        cluster.stop()
        folder = cluster.layout.node("controller-1").data_folder
        sound = (folder / JOURNAL).read_bytes()
        (folder / JOURNAL).write_bytes(_flip_first_entry(bytearray(sound)))
        assert str(folder / JOURNAL) in _start_and_fail(cluster, "controller-1")
        (folder / JOURNAL).write_bytes(sound)
        _add_command_of_a_newer_version(folder)
        assert "newer version of Klamm" in _start_and_fail(cluster, "controller-1")


def _add_command_of_a_newer_version(folder: Path) -> None:
    disk = DiskFiles()
    journal = Journal.open(disk, folder, VoteStore.open(disk, folder))
    command = Command(decision_version=METADATA_VERSION + 1, become_controller={})
    journal.add(REGULAR + command.SerializeToString(), journal.last_index + 1, journal.last_term)
    journal.sync()
    journal.close()
