"""Which files a flush syncs, and when a call to the disk counts as stuck."""

import asyncio
import errno

import pytest
from harness.fake_file_system import FakeFileSystem
from harness.keyed_logs import run_in_line
from harness.log_builder import DIRECTORY, append, end, new_log, write
from klamm.broker.log.directory_parts import DirectoryParts
from klamm.broker.log.log_config import LogConfig
from klamm.broker.log.partition_log import PartitionLog
from klamm.broker.log.storage.disk_calls import DiskCalls, DiskThreads
from klamm.broker.log.syncer import Syncer
from klamm.broker.log.unsynced import SEGMENTS_MAX
from klamm.proto.errors import KafkaStorageError
from klamm.proto.identifiers import Offset

SYNCED = LogConfig(flush_messages=1)


class NotingDisk(FakeFileSystem):
    def __init__(self) -> None:
        super().__init__()
        self.synced: list[str] = []

    def sync(self, descriptor: int, /) -> None:
        self.synced.append(self._open[descriptor][1].removeprefix(f"{DIRECTORY}/").lstrip("0"))
        super().sync(descriptor)

    def sync_folder(self, path: str) -> None:
        self.synced.append("folder")
        super().sync_folder(path)

    def flush(self, log: PartitionLog) -> list[str]:
        self.synced = []
        run_in_line(log.flush())
        assert log.recovery_point == log.log_end_offset
        return self.synced


def test_a_log_that_has_only_grown_needs_one_sync() -> None:
    disk = NotingDisk()
    log = new_log(disk, SYNCED)
    append(log)
    assert disk.flush(log).count("folder") == 2
    append(log)
    append(log)
    assert disk.flush(log) == [".log"]


@pytest.mark.rules("3")
@pytest.mark.parametrize("change", ["epoch", "synced epoch", "roll", "abort", "truncation"])
def test_any_other_change_also_syncs_the_folder_once(change: str) -> None:
    disk = NotingDisk()
    log = new_log(disk, SYNCED)
    write(log, 1)
    append(log)
    disk.flush(log)
    if change == "roll":
        log.roll(0)
    elif change == "abort":
        end(log, 1, commits=False)
    elif change == "truncation":
        log.truncate_to(Offset(1))
    epoch = int("epoch" in change)
    append(log, epoch=epoch)
    if change == "synced epoch":  # by the housekeeping, which leaves its name to the flush
        log.unsynced.sync_epochs()
    synced = disk.flush(log)
    assert synced[-1] == "folder"
    assert (".txnindex" in synced, "leader-epoch-checkpoint" in synced) == (change == "abort", change == "epoch")
    append(log, epoch=epoch)
    assert len(disk.flush(log)) == 1


@pytest.mark.parametrize("truncated_at", [None, 2, 2 * SEGMENTS_MAX])
def test_many_segments_are_synced_a_few_at_a_time(truncated_at: int | None) -> None:
    disk = NotingDisk()
    log = new_log(disk)
    for _ in range(2):
        while log.segment_count < 3 * SEGMENTS_MAX:
            append(log, bytes(250))
        if truncated_at is not None and not log.truncations:
            log.truncate_to(Offset(truncated_at))
    disk.flush(log)
    assert not log.unsynced.truncation_pending
    assert all(disk.files[segment.path].durable == disk.files[segment.path].data for segment in log.segments)


@pytest.mark.rules("27")
@pytest.mark.parametrize(
    ("config", "error", "fails"),
    [(SYNCED, errno.EIO, True), (SYNCED, errno.ENOSPC, False), (LogConfig(), errno.EIO, False)],
)
def test_a_log_fails_if_its_writes_wait_for_an_index_that_the_disk_refuses(
    config: LogConfig, error: int, fails: bool
) -> None:
    disk = FakeFileSystem()
    log = new_log(disk, config)
    write(log, 1)
    for _ in range(2):
        disk.fail_next("pwrite", error, path_end=".txnindex")
    end(log, 1, commits=False)
    with pytest.raises(KafkaStorageError):
        run_in_line(log.flush())
    assert (log.recovery_point, log.failure is not None) == (0, fails)


def test_a_queue_of_calls_that_finish_is_not_stuck() -> None:
    calls = DiskCalls()
    numbers = [calls.begin() for _ in range(20)]
    for second, number in enumerate(numbers):
        assert (calls.stuck_ms(second * 1000), calls.stuck_ms(second * 1000 + 900)) == (0, 900)
        calls.end(number)
    assert (calls.stuck_ms(30_000), calls.stuck_ms(40_000)) == (0, 0)


def test_one_call_is_stuck_although_later_ones_finish() -> None:
    calls = DiskCalls()
    calls.begin()
    for second in range(10):
        calls.run(lambda: None)
        assert calls.stuck_ms(second * 1000) == second * 1000


@pytest.mark.parametrize(("config", "stuck_ms"), [(SYNCED, 9_000), (LogConfig(), 0)])
async def test_only_a_sync_that_clients_wait_for_is_watched(config: LogConfig, stuck_ms: int) -> None:
    disk = FakeFileSystem()
    calls = DiskCalls()
    log = new_log(disk, config)
    log.join_directory(DirectoryParts(log.disk, Syncer(DiskThreads(disk, calls)), log.storage.events))
    append(log)
    disk.sync_gate.clear()
    flush = asyncio.ensure_future(log.flush())
    assert await asyncio.to_thread(disk.sync_began.wait, 30)
    seen = (calls.stuck_ms(0), calls.stuck_ms(9_000))
    disk.sync_gate.set()
    await flush
    assert (*seen, calls.stuck_ms(10_000)) == (0, stuck_ms, 0)
