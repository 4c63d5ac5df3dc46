"""A broker's data folder on a fake disk, for tests that damage or replace its files."""

from collections.abc import Callable, Sequence
from uuid import UUID

from harness.fake_clock import FakeClock
from harness.fake_file_system import FakeFileSystem
from harness.keyed_logs import append_keyed, run_in_line
from klamm.broker.log.folder.manager import LogManager
from klamm.broker.log.log_config import LogConfig
from klamm.broker.log.partition_log import PartitionLog
from klamm.proto.identifiers import BrokerEpoch, BrokerId, TopicIdPartition
from klamm.proto.records.batch import batches

KEY = TopicIdPartition(UUID("5f1c9a7e-3b42-4d86-9e07-c1a2b3d4e5f6"), 0)
FIRST, SUMMARY = (f"/data/t-0/{0:020}{suffix}" for suffix in (".log", ".summary"))


def segments_of(disk: FakeFileSystem, name: str) -> list[str]:
    return sorted(path for path in disk.files if path.startswith(f"/data/{name}-0/") and path.endswith(".log"))


def base_of(path: str) -> int:
    """Returns the base offset in the name of a segment's file."""
    return int(path[-24:-4])


def ranges(log: PartitionLog) -> list[tuple[int, int]]:
    """Returns the first offset and the end offset of each damaged range."""
    return [(each.first_offset, each.end_offset) for each in log.damage.ranges]


def set_aside(disk: FakeFileSystem) -> list[bytes]:
    """Returns the contents of the segments that were set aside."""
    return [data for path, data in sorted(disk.contents().items()) if "-stray/" in path and path.endswith(".log")]


class Folder:
    """Two partitions of a compacted topic. Each batch has one record, and a time of its own."""

    def __init__(self, index_interval_bytes: int = 1) -> None:
        self.disk = FakeFileSystem()
        self.config = LogConfig(
            index_interval_bytes=index_interval_bytes, compacted=True, min_cleanable_dirty_ratio=0.0
        )
        self.time_ms = 1_000
        self.start()
        for partition in (0, 1):
            self.manager.create("t", KEY.topic_id, partition, self.config)

    def start(self) -> None:
        manager = self.manager = LogManager.open(
            "/data", node_id=BrokerId(1), clock=FakeClock(), file_system=self.disk, log_config_of=lambda _: self.config
        )
        manager.logs.high_watermarks.attach_replicas(lambda key: manager.logs[key].log_end_offset)
        run_in_line(manager.note_registered(BrokerEpoch(7)))

    def log(self, partition: int = 0) -> PartitionLog:
        return self.manager.logs[TopicIdPartition(KEY.topic_id, partition)]

    def write(self, keys: str, partition: int = 0, *, epoch: int = 1, value: bytes | None = b"value") -> None:
        for key in keys:
            self.time_ms += 1
            append_keyed(self.log(partition), (key.encode(), value), epoch=epoch, timestamp=self.time_ms)

    def roll(self, partition: int = 0) -> None:
        log = self.log(partition)
        log.roller.begin_segment(log.log_end_offset, log.config, 0)
        run_in_line(log.flush())

    def compact(self, partition: int = 0) -> None:
        self.roll(partition)
        assert run_in_line(self.manager.cleaner.clean_filthiest())

    def restart(self, changes: Callable[[dict[str, bytes]], dict[str, bytes]], stop: str = "clean") -> None:
        """Changes files after such a stop, or while the broker is `running`."""
        if stop == "clean":
            assert run_in_line(self.manager.shutdown(broker_epoch=BrokerEpoch(7)))
        elif stop == "killed":
            self.manager.checkpointer.write()
            self.disk.crash()
        for path, data in changes(self.disk.contents()).items():
            self.disk.overwrite(path, data)
        if stop == "running":
            self.log().lost_files.check()
        else:
            self.start()

    def copy_over(self, path: str, source: str | None = None, stop: str = "clean") -> bytes:
        foreign = self.disk.contents()[source or path.replace("/t-0/", "/t-1/")]
        self.restart(lambda _: {path: foreign}, stop)
        return foreign


def ends_of(data: bytes) -> Sequence[int]:
    """Returns the position at which each batch ends."""
    return [position + header.size_bytes for position, header in batches(data)]
