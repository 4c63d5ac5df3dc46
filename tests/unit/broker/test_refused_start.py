"""A broker that cannot or must not start in its log folder changes nothing there, not even what it would repair."""

import asyncio
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from uuid import UUID

import pytest
from harness.fake_controllers import CLUSTER_ID, FakeQuorum, until
from harness.folder_state import folder_state
from harness.log_builder import append
from klamm.broker.log.errors import LogDirectoryError
from klamm.broker.log.folder.claim import FolderClaim
from klamm.broker.log.folder.manager import LogManager
from klamm.broker.log.folder.meta_properties import write_meta_properties
from klamm.broker.log.log_config import LogConfig
from klamm.broker.server import BrokerServer
from klamm.broker.settings.config import BrokerConfig
from klamm.node.process.file_system import RealFileSystem
from klamm.node.process.system_clock import SystemClock
from klamm.proto.errors import KafkaError
from klamm.proto.identifiers import BrokerId

NODE = BrokerId(1)
KAFKA = (
    "#\n#Sun Dec 20 22:10:25 UTC 2026\ncluster.id=2yzt6ZzrTWqJMcXHTbpsOg\ndirectory.id=Y4tgbJr3TkOAbAZxz3ECAQ\n"
    "node.id=1\nversion=1\n"
)


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """The folder of broker 1 after kill -9: recovery has to truncate its log."""
    folder = tmp_path / "data"
    manager = LogManager.open(folder, node_id=NODE, clock=SystemClock())
    manager.set_cluster_id(CLUSTER_ID)
    append(manager.create("orders", UUID(int=1), 0, LogConfig()), b"paid")
    asyncio.run(manager.shutdown(clean=False))
    with (folder / "orders-0" / f"{0:020d}.log").open("ab") as log:
        log.write(b"half a batch")
    return folder


@pytest.fixture
def taken() -> Iterator[int]:
    """A port on which another program listens."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield server.getsockname()[1]


async def refused(folder: Path, error: type[Exception], message: str, **changed: str) -> None:
    """Starts the broker, expects the error, and compares the folder."""
    before = folder_state(folder)
    async with FakeQuorum() as quorum:
        properties = {
            "node.id": "1",
            "log.dirs": str(folder),
            "listeners": "GRPC://127.0.0.1:0,KAFKA://127.0.0.1:0",
            "controller.quorum.bootstrap.servers": f"127.0.0.1:{quorum.nodes[0].port}",
        }
        changed = {key.replace("_", "."): value for key, value in changed.items()}
        server = BrokerServer(BrokerConfig.from_properties(properties | changed))
        with pytest.raises(error, match=message):
            await server.start()
        await server.stop()
    assert folder_state(folder) == before


def test_a_start_that_is_not_refused_repairs_the_log(folder: Path) -> None:
    """Otherwise the other tests would prove nothing."""
    before = folder_state(folder)
    asyncio.run(LogManager.open(folder, node_id=NODE, clock=SystemClock()).shutdown(clean=False))
    after = folder_state(folder)
    assert after[f"orders-0/{0:020d}.log"] != before[f"orders-0/{0:020d}.log"]


def test_the_folder_of_an_apache_kafka(folder: Path) -> None:
    (folder / "meta.properties").write_text(KAFKA)
    message = "has the data of node 1 of the Apache Kafka cluster 2yzt6ZzrTWqJMcXHTbpsOg.*set log.dirs to a new"
    asyncio.run(refused(folder, LogDirectoryError, message))


def test_a_link_to_the_folder_of_an_apache_kafka(folder: Path, tmp_path: Path) -> None:
    (folder / "meta.properties").write_text(KAFKA)
    link = tmp_path / "link"
    link.symlink_to(folder)
    asyncio.run(refused(folder, LogDirectoryError, "Apache Kafka", log_dirs=str(link)))


def test_the_folder_of_an_apache_kafka_that_lost_its_meta_properties(folder: Path) -> None:
    for path in folder.glob("meta.properties*"):
        path.unlink()
    asyncio.run(refused(folder, LogDirectoryError, r"has partitions \(orders-0.*\) but no meta.properties"))


def test_a_folder_with_somebodys_files(tmp_path: Path) -> None:
    (tmp_path / "site-2").mkdir()
    (tmp_path / "site-2" / "index.html").write_text("mine")
    asyncio.run(refused(tmp_path, LogDirectoryError, r"has partitions \(site-2\)"))
    (tmp_path / "site-2").rename(tmp_path / "site")
    asyncio.run(refused(tmp_path, LogDirectoryError, r"has files that are not Klamm's \(site\)"))


def test_the_folder_of_another_broker(folder: Path) -> None:
    asyncio.run(refused(folder, LogDirectoryError, "has the data of broker 1, not of broker 7", node_id="7"))


def test_the_folder_of_another_cluster(folder: Path) -> None:
    content = (folder / "meta.properties").read_text().replace(CLUSTER_ID, "x" * 22)
    write_meta_properties(RealFileSystem(), str(folder), content.encode())
    asyncio.run(refused(folder, LogDirectoryError, f"has data of another cluster .{'x' * 22}, not {CLUSTER_ID}"))


async def test_no_controller_answers(
    folder: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr("klamm.broker.membership.controller_client.WAIT_WARNING_MS", 0)
    properties = {
        "node.id": "1",
        "log.dirs": str(folder),
        "listeners": "GRPC://127.0.0.1:0,KAFKA://127.0.0.1:0",
        "controller.quorum.bootstrap.servers": "127.0.0.1:1",
    }

    before = folder_state(folder)
    server = BrokerServer(BrokerConfig.from_properties(properties))
    starting = asyncio.create_task(server.start_or_stop())
    await until(lambda: "correct controller.quorum.bootstrap.servers" in caplog.text)
    server.request_stop()
    assert await starting is None
    await server.stop()
    assert folder_state(folder) == before


@pytest.mark.parametrize("listeners", ["GRPC://127.0.0.1:{}", "GRPC://127.0.0.1:0,KAFKA://127.0.0.1:{}"])
def test_a_port_is_in_use(folder: Path, taken: int, listeners: str) -> None:
    asyncio.run(refused(folder, KafkaError, f"cannot listen on 127.0.0.1:{taken}", listeners=listeners.format(taken)))


@pytest.mark.job("slow")
@pytest.mark.parametrize("kind", ["lockf", "flock"])
def test_another_process_has_the_folder(folder: Path, kind: str) -> None:
    code = "import fcntl, sys; f = open(sys.argv[1], 'r+'); fcntl.{}(f, fcntl.LOCK_EX); print(flush=True); input()"
    command = [sys.executable, "-c", code.format(kind), str(folder / ".lock")]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout is not None and holder.stdout.readline()
        asyncio.run(refused(folder, LogDirectoryError, f"is in use by process {holder.pid} .*; stop that process"))
        holder.communicate(b"\n")


def test_a_new_folder_is_created_once_the_ports_are_known_to_be_free(tmp_path: Path, taken: int) -> None:
    listeners = f"GRPC://127.0.0.1:{taken}"
    asyncio.run(refused(tmp_path, KafkaError, "cannot listen", listeners=listeners, log_dirs=str(tmp_path / "new")))
    (tmp_path / "lost+found").mkdir()  # as on a new disk
    asyncio.run(refused(tmp_path, KafkaError, "cannot listen", listeners=listeners))


def test_a_new_folder_gets_its_mark_with_the_registration(tmp_path: Path) -> None:
    claim = FolderClaim(RealFileSystem(), str(tmp_path), NODE)
    manager = LogManager.open(tmp_path, node_id=NODE, clock=SystemClock(), claim=claim)
    assert [path.name for path in tmp_path.iterdir()] == [".lock"]
    manager.set_cluster_id(CLUSTER_ID)
    written = (tmp_path / "meta.properties").read_text()
    assert written.startswith("# Klamm\n") and f"cluster.id={CLUSTER_ID}\n" in written
    asyncio.run(manager.shutdown())


def test_two_brokers_that_start_in_one_new_folder(tmp_path: Path) -> None:
    """Both have looked before either takes it."""
    disk = RealFileSystem()
    first, second, third = (FolderClaim(disk, str(tmp_path), BrokerId(number)) for number in (1, 2, 3))
    with ExitStack() as stack:
        stack.callback(first.release)
        first.take()
        first.mark(CLUSTER_ID)
        with pytest.raises(LogDirectoryError, match="is in use by"):
            second.take()
    with pytest.raises(LogDirectoryError, match="has the data of broker 1, not of broker 3"):
        third.take()


@pytest.mark.parametrize("line", ["klamm.format=1\n", "klamm.format=3\n", ""], ids=["older", "newer", "none"])
def test_a_folder_in_another_format_is_refused_and_left_as_it_is(folder: Path, line: str) -> None:
    content = (folder / "meta.properties").read_text().replace("klamm.format=2\n", line)
    write_meta_properties(RealFileSystem(), str(folder), content.encode())
    before = {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}
    with pytest.raises(LogDirectoryError, match=r"another version of Klamm.*klamm migrate"):
        LogManager.open(folder, node_id=NODE, clock=SystemClock())
    assert {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()} == before


def test_folders_of_others_inside_the_log_folder_stay_as_they_are(folder: Path) -> None:
    """An operator has put them there. Their names are those of partitions."""
    (folder / "notes-1").mkdir()
    (folder / "notes-1" / "todo.txt").write_text("mine")
    (folder / "site-2").mkdir()
    (folder / "site-2" / "access.log").write_text("mine")
    before = folder_state(folder / "notes-1"), folder_state(folder / "site-2")
    manager = LogManager.open(folder, node_id=NODE, clock=SystemClock())
    with pytest.raises(KafkaError, match="it has files that are not Klamm's; move it away"):
        manager.create("notes", UUID(int=2), 1, LogConfig())
    asyncio.run(manager.shutdown())
    assert (folder_state(folder / "notes-1"), folder_state(folder / "site-2")) == before
    FolderClaim(RealFileSystem(), str(folder), NODE).release()
