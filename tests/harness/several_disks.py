"""The log directories of one broker on a fake disk, without the rest of the broker."""

from collections.abc import Mapping
from uuid import UUID

from harness.fake_clock import FakeClock
from harness.fake_file_system import FakeFileSystem
from harness.log_builder import SMALL, append
from harness.threads_in_line import threads_in_line
from klamm.broker.log.disks.claims import FolderClaims
from klamm.broker.log.disks.log_dirs import LogDirs
from klamm.broker.log.disks.opening import open_log_dirs
from klamm.broker.log.folder.config import LogManagerConfig
from klamm.broker.log.partition_log import PartitionLog
from klamm.proto.identifiers import BrokerEpoch, BrokerId, TopicIdPartition, TopicPartition

TOPIC_ID = UUID(int=7)
KEY, NAME = TopicIdPartition(TOPIC_ID, 0), TopicPartition("t", 0)


def opened(disk: FakeFileSystem, *folders: str, positions: Mapping[str, int] | None = None) -> LogDirs:
    """As a start leaves them before the broker registers; by default /a and /b."""
    claims = FolderClaims(disk, folders or ("/a", "/b"), BrokerId(1))
    with threads_in_line():
        return open_log_dirs(
            claims, disk, node_id=BrokerId(1), clock=FakeClock(), config=LogManagerConfig(), positions=positions or {}
        )


def registered(disk: FakeFileSystem, *folders: str, epoch: int = 1) -> LogDirs:
    """As after the broker has registered under this epoch."""
    dirs = opened(disk, *folders)
    for manager in dirs.managers:
        manager.run_marker.write(BrokerEpoch(epoch))
    dirs.set_cluster_id("cluster")
    return dirs


async def stop(dirs: LogDirs, epoch: int = 1) -> None:
    """A clean stop."""
    with threads_in_line():
        assert await dirs.shutdown(broker_epoch=BrokerEpoch(epoch))


def filled(dirs: LogDirs, count: int, partition: int = 0, *, epoch: int = 0) -> PartitionLog:
    """The log of a partition of the topic "t", with this many more batches, all committed."""
    log = dirs.create("t", TOPIC_ID, partition, SMALL)
    for _ in range(count):
        append(log, b"%d" % log.log_end_offset * 40, epoch=epoch)
    for manager in dirs.managers:
        manager.logs.high_watermarks.attach_replicas(lambda key: dirs.logs[key].log_end_offset)
    return log


def places(dirs: LogDirs) -> list[str]:
    """The folders of all logs."""
    return sorted(log.directory for log in dirs.logs.values())
