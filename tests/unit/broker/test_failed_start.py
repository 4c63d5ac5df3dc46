"""Wherever the start of a broker fails, `stop` leaves no port, file, lock, channel or task behind.

The one exception is the port of a gRPC server that was bound but never started; see `GrpcPorts.stop`.
"""

import asyncio
import gc
import os
import socket
import stat
from contextlib import suppress
from pathlib import Path
from typing import Any, NoReturn
from uuid import UUID

import pytest
from harness.fake_controllers import CLUSTER_ID, FakeQuorum, until
from harness.log_builder import append
from klamm.broker.log.folder.manager import LogManager
from klamm.broker.log.log_config import LogConfig
from klamm.broker.server import BrokerServer
from klamm.broker.settings.config import BrokerConfig
from klamm.node.process.system_clock import SystemClock
from klamm.proto.identifiers import BrokerEpoch, BrokerId

LAST_EPOCH = BrokerEpoch(42)
BEFORE_REGISTRATION = [
    "log.disks.claims.FolderClaims.check_purpose",
    "kafka.listener.KafkaListener.bind",
    "log.disks.claims.FolderClaims.check_cluster",
    "server.open_log_dirs",
    "server.BrokerComponents",
    "grpc_ports.GrpcPorts.bind",
    "membership.lifecycle.BrokerLifecycle.start",
]
AFTER_REGISTRATION = [
    "membership.metadata_follower.MetadataFollower.start",
    "kafka.listener.KafkaListener.serve",
]
WHILE_GRPC_IS_ONLY_BOUND = {
    "membership.lifecycle.BrokerLifecycle.start",
    "membership.metadata_follower.MetadataFollower.start",
}


class PlantedError(Exception):
    """The failure of one step of the start."""


def fail(*_: Any, **__: Any) -> NoReturn:
    raise PlantedError


def open_logs(folder: Path) -> LogManager:
    return LogManager.open(folder, node_id=BrokerId(1), clock=SystemClock())


async def leave_clean_logs(folder: Path) -> None:
    logs = open_logs(folder)
    logs.set_cluster_id(CLUSTER_ID)
    append(logs.create("orders", UUID(int=1), 0, LogConfig()), b"paid")
    await logs.shutdown(clean=True, broker_epoch=LAST_EPOCH)


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return probe.getsockname()[1]


def open_files_and_sockets() -> set[tuple[str, int]]:
    """Returns the descriptor and the inode of each."""
    descriptors = set()
    for entry in list(Path("/dev/fd").iterdir()):
        with suppress(OSError):  # it has been closed since
            status = os.fstat(int(entry.name))
            if stat.S_ISREG(status.st_mode) or stat.S_ISSOCK(status.st_mode):
                descriptors.add((entry.name, status.st_ino))
    return descriptors


@pytest.mark.parametrize("step", BEFORE_REGISTRATION + AFTER_REGISTRATION)
async def test_a_failed_start_leaves_nothing_open(step: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(f"klamm.broker.{step}", fail)

    await leave_clean_logs(tmp_path)
    async with FakeQuorum() as quorum:
        quorum.on_command = quorum.register
        properties = {
            "node.id": "1",
            "log.dirs": str(tmp_path),
            # The broker reserves a port for gRPC only if the settings name one.
            "listeners": f"GRPC://127.0.0.1:{free_port()},KAFKA://127.0.0.1:0",
            "controller.quorum.bootstrap.servers": f"127.0.0.1:{quorum.nodes[0].port}",
        }
        open_before = open_files_and_sockets()
        server = BrokerServer(BrokerConfig.from_properties(properties))
        with pytest.raises(PlantedError):
            await server.start()
        await server.stop()
        if step in AFTER_REGISTRATION:
            del server

        def count_left_open() -> int:
            if step in AFTER_REGISTRATION:
                # A cancelled stream keeps the connection of its closed channel until the call object is freed,
                # which is possible only once gRPC has completed the cancellation.
                gc.collect()
            return len(open_files_and_sockets() - open_before)

        kept_by_grpc = 1 if step in WHILE_GRPC_IS_ONLY_BOUND else 0
        await until(lambda: count_left_open() <= kept_by_grpc)
    await until(lambda: asyncio.all_tasks() == {asyncio.current_task()})

    logs = open_logs(tmp_path)  # this fails if the folder is still locked
    clean_epoch = logs.previous_broker_epoch
    await logs.shutdown(clean=False)
    assert clean_epoch == (LAST_EPOCH if step in BEFORE_REGISTRATION else None)
