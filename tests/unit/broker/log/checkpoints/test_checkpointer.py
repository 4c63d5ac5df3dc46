"""The checkpoints visit only logs that have changed, and the event loop does not wait for their syncs."""

import asyncio
import errno
import threading
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from uuid import UUID, uuid4

import pytest
from harness.fake_clock import FakeClock
from harness.fake_file_system import FakeFileSystem
from harness.log_builder import append
from klamm.broker.log.folder.manager import LogManager
from klamm.broker.log.log_config import LogConfig
from klamm.broker.log.partition_log import PartitionLog
from klamm.proto.identifiers import BrokerId, Offset, TopicIdPartition

TOPIC_ID = UUID(int=1)
CONFIG = LogConfig()


class Disk(FakeFileSystem):
    """Can hold a thread in the sync of the data folder, which ends each checkpoint."""

    def __init__(self) -> None:
        super().__init__()
        self.gate = threading.Event()
        self.gate.set()
        self.is_waiting = threading.Event()
        self.checkpoints = 0
        self.checkpoints_on_loop = 0

    def sync_folder(self, path: str) -> None:
        if path == "/data":
            self.checkpoints += 1
            if threading.current_thread() is threading.main_thread():
                self.checkpoints_on_loop += 1
            else:
                self.is_waiting.set()
                assert self.gate.wait(30)
        super().sync_folder(path)


class Folder:
    """Logs of ten flushed records each, of which four are committed."""

    def __init__(self, count: int = 1) -> None:
        self.disk = Disk()
        self.clock = FakeClock()
        self.manager = LogManager.open("/data", node_id=BrokerId(1), clock=self.clock, file_system=self.disk)
        self.logs = [self.manager.create("t", TOPIC_ID, number, CONFIG) for number in range(count)]
        self.high_watermarks = [4] * count
        self.visits: list[int] = []
        self.manager.logs.high_watermarks.attach_replicas(self._high_watermark_of)
        for log in self.logs:
            for _ in range(10):
                append(log)
            log.unsynced.flush_now(log.log_end_offset)
        self.checkpoint()
        self.disk.checkpoints = self.disk.checkpoints_on_loop = 0

    def _high_watermark_of(self, key: TopicIdPartition) -> Offset:
        self.visits.append(key.partition)
        return Offset(self.high_watermarks[key.partition])

    def checkpoint(self) -> None:
        self.visits.clear()
        asyncio.run(self.manager.checkpoint())

    def stored(self, log: PartitionLog) -> tuple[int, int]:
        """Returns the recovery point and the high watermark in the files."""
        offsets = self.manager.checkpointer.files.read(clean=False)
        return offsets.recovery_points[log.topic_partition], offsets.high_watermarks[log.topic_partition]

    @asynccontextmanager
    async def slow_checkpoint(self) -> AsyncIterator[None]:
        self.disk.gate.clear()
        self.disk.is_waiting.clear()
        task = asyncio.ensure_future(self.manager.checkpoint())
        try:
            assert await asyncio.to_thread(self.disk.is_waiting.wait, 30)
            yield
            assert not task.done()
        finally:
            self.disk.gate.set()
            await task


@pytest.mark.mutant("checkpoint_misses_commits")
def test_only_logs_that_have_changed_or_are_not_committed_are_visited() -> None:
    folder = Folder(3)
    folder.high_watermarks = [10, 10, 9]
    folder.checkpoint()
    assert [folder.stored(log) for log in folder.logs] == [(10, 10), (10, 10), (10, 9)]
    folder.checkpoint()
    assert (folder.visits, folder.disk.checkpoints) == ([2], 1)
    append(folder.logs[0])
    folder.high_watermarks = [11, 10, 10]
    folder.checkpoint()
    assert sorted(folder.visits) == [0, 2]
    assert [folder.stored(log) for log in folder.logs] == [(10, 11), (10, 10), (10, 10)]
    folder.checkpoint()
    assert not folder.visits


async def test_a_running_checkpoint_holds_up_neither_a_new_log_nor_the_truncation_of_unflushed_records() -> None:
    folder = await asyncio.to_thread(Folder)
    (log,) = folder.logs
    append(log)
    folder.high_watermarks = [5]

    async with folder.slow_checkpoint():
        folder.manager.create("other", uuid4(), 0, CONFIG).truncate_fully_and_start_at(Offset(7))
        assert not log.checkpoint.prepare_truncation(Offset(10))
        log.truncate_to(Offset(10))
    assert not folder.disk.checkpoints_on_loop


@pytest.mark.rules("18")
@pytest.mark.mutant("running_checkpoint_ignored")
async def test_a_checkpoint_that_is_being_written_counts_as_written() -> None:
    folder = await asyncio.to_thread(Folder)
    (log,) = folder.logs
    append(log)
    log.unsynced.flush_now(log.log_end_offset)
    new = folder.manager.create("new", uuid4(), 0, CONFIG)

    async with folder.slow_checkpoint():
        assert log.checkpoint.prepare_truncation(Offset(10))
        folder.manager.delete(TopicIdPartition(new.topic_id, 0))
        assert folder.manager.checkpointer.is_name_in_use(new.topic_partition)
    await folder.manager.checkpoint()
    assert not folder.manager.checkpointer.is_name_in_use(new.topic_partition)


@pytest.mark.rules("18")
@pytest.mark.parametrize(("offset", "stored"), [(7, (4, 4)), (2, (2, 2))])
async def test_prepared_truncations_share_one_checkpoint_in_a_thread(offset: int, stored: tuple[int, int]) -> None:
    folder = await asyncio.to_thread(Folder, 5)

    async def truncate(log: PartitionLog) -> None:
        assert log.checkpoint.prepare_truncation(Offset(offset))
        await folder.manager.checkpoint()
        assert folder.stored(log) == stored
        assert not log.checkpoint.prepare_truncation(Offset(offset))
        log.truncate_to(Offset(offset))
        log.checkpoint.write()

    await asyncio.gather(*map(truncate, folder.logs))
    assert folder.disk.checkpoints <= 2 and not folder.disk.checkpoints_on_loop
    await folder.manager.checkpoint()
    assert folder.stored(folder.logs[0]) == (offset, stored[1])


def test_the_checkpoints_rise_again_if_a_prepared_truncation_never_comes() -> None:
    folder = Folder()
    (log,) = folder.logs
    assert log.checkpoint.prepare_truncation(Offset(2))
    for _ in range(2):
        folder.checkpoint()
        assert folder.stored(log) == (2, 2)
    folder.clock.advance(60_000)
    folder.checkpoint()
    assert folder.stored(log) == (10, 4)


@pytest.mark.rules("18")
def test_a_truncation_whose_checkpoint_has_failed_writes_it_itself() -> None:
    folder = Folder()
    (log,) = folder.logs
    assert log.checkpoint.prepare_truncation(Offset(7))
    folder.disk.fail_next("pwrite", errno.EIO)
    folder.checkpoint()
    assert not log.checkpoint.prepare_truncation(Offset(7))
    log.truncate_to(Offset(7))
    assert folder.stored(log) == (4, 4)
