"""A broker's data folder on a fake disk, in which tests set records aside."""

from harness.fake_clock import FakeClock
from harness.fake_file_system import FakeFileSystem
from harness.keyed_logs import run_in_line
from harness.log_builder import SMALL, TOPIC_ID, append
from harness.threads_in_line import threads_in_line
from klamm.broker.log.folder.config import LogManagerConfig
from klamm.broker.log.folder.manager import LogManager
from klamm.broker.log.folder.set_aside import SetAside, SetAsideReason
from klamm.proto.identifiers import BrokerId, Offset

UNCLEAN, PRECAUTION = SetAsideReason.UNCLEAN_ELECTION, SetAsideReason.PRECAUTION
BATCH_BYTES = 88


class Folder:
    """A data folder with a log of twenty batches, four in each segment."""

    def __init__(self, bytes_max: int = 1 << 20, disk: FakeFileSystem | None = None) -> None:
        self.disk, self.clock = disk or FakeFileSystem(), FakeClock()
        config = LogManagerConfig(set_aside_bytes_max=bytes_max, reserved_bytes=1_000)
        with threads_in_line():
            self.manager = LogManager.open(
                "/data", node_id=BrokerId(1), clock=self.clock, config=config, file_system=self.disk
            )
        self.folders = self.manager.set_aside_folders
        self.log = self.manager.create("topic", TOPIC_ID, 0, SMALL)
        while disk is None and self.log.log_end_offset < 20:
            append(self.log, b"%020d" % self.log.log_end_offset)

    def copy(self, first: int, reason: SetAsideReason = UNCLEAN) -> SetAside:
        self.clock.advance(1)
        return run_in_line(self.folders.copy(self.log, Offset(first), self.log.log_end_offset, reason))

    def entries(self) -> list[SetAside]:
        return run_in_line(self.folders.entries())

    def bytes_of(self, entry: SetAside) -> bytes:
        paths = sorted(path for path in self.disk.files if entry.name in path and path.endswith(".log"))
        return b"".join(self.disk.files[path].data for path in paths)
