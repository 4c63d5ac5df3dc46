"""A new log may wait for the checkpoints, whose files are synced one after another."""

import asyncio
from uuid import UUID

from harness.fake_clock import FakeClock
from harness.fake_file_system import FakeFileSystem
from klamm.broker.log.disks.log_dirs import LogDirs
from klamm.broker.log.folder.manager import LogManager
from klamm.broker.log.log_config import LogConfig
from klamm.broker.log.storage.disk_calls import DiskCalls
from klamm.proto.identifiers import BrokerId

SYNC_MS = 2_000


class SlowDisk(FakeFileSystem):
    """Notes for how long the disk seems to be stuck at the end of each sync of a file."""

    def __init__(self) -> None:
        super().__init__()
        self.calls = DiskCalls()
        self.stuck_ms: list[int] = []

    def sync(self, descriptor: int, /) -> None:
        self.calls.stuck_ms(self.now_ms)
        self.now_ms += SYNC_MS
        self.stuck_ms.append(self.calls.stuck_ms(self.now_ms))
        super().sync(descriptor)


def test_each_file_of_the_checkpoints_is_watched_by_itself() -> None:
    disk = SlowDisk()
    manager = LogManager.open("/data", node_id=BrokerId(1), clock=FakeClock(), file_system=disk)
    manager.create("t", UUID(int=1), 0, LogConfig())
    disk.calls = manager.disk_calls
    disk.stuck_ms.clear()
    asyncio.run(LogDirs([manager]).checkpoint())
    assert len(disk.stuck_ms) > 1
    assert set(disk.stuck_ms) == {SYNC_MS}
