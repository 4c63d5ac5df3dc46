"""Which reads go to a thread, and what becomes of its bytes if the log changes meanwhile."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

import pytest
from harness.fake_file_system import FakeFileSystem
from harness.held_threads import HeldThreads
from harness.log_builder import DIRECTORY, append, new_log, offsets
from harness.virtual_loop import run_virtual
from klamm.broker.log.errors import LogCorruptError
from klamm.broker.log.folder.log_folders import relocate
from klamm.broker.log.log_config import LogConfig
from klamm.broker.log.partition_log import PartitionLog
from klamm.broker.log.reading import read_threads
from klamm.broker.log.reading.deferred_reads import LOOP_BYTES_MAX, DeferredReads, ReadDeferred
from klamm.broker.log.reading.read_threads import ReadThreads
from klamm.broker.log.segments.descriptor_pool import DescriptorPool
from klamm.broker.log.upkeep.log_repair import LogRepair
from klamm.proto.identifiers import Offset

OLD = b"o" * 50_000
NEW = b"n" * 50_000


def backlog(disk: FakeFileSystem) -> PartitionLog:
    log = new_log(disk, LogConfig())
    for _ in range(6):
        append(log, OLD)
    return log


def read(log: PartitionLog, reads: DeferredReads, offset: int = 0, max_bytes: int = 1 << 20) -> bytes | None:
    """Makes one pass. Returns None if the read was deferred."""
    reads.begin_pass()
    try:
        return bytes(log.view(Offset(offset), max_bytes=max_bytes, end_offset=log.log_end_offset, reads=reads))
    except ReadDeferred:
        return None
    finally:
        reads.end_pass()


def deferred(log: PartitionLog) -> DeferredReads:
    reads = DeferredReads()
    assert read(log, reads) is None
    return reads


def run(test: Callable[[FakeFileSystem, PartitionLog], Coroutine[Any, Any, None]]) -> None:
    disk = FakeFileSystem()
    run_virtual(lambda _: test(disk, backlog(disk)))


def test_only_small_reads_and_the_cached_end_of_the_log_stay_on_the_event_loop() -> None:
    disk = FakeFileSystem()
    log = backlog(disk)
    assert read(log, DeferredReads(), max_bytes=60_000)
    assert read(log, DeferredReads(), offset=1)
    assert read(log, DeferredReads(), offset=1, max_bytes=200_000) is None
    disk.has_cache = False
    assert read(log, DeferredReads(), offset=1) is None


def test_small_reads_of_one_pass_add_up() -> None:
    log = backlog(FakeFileSystem())
    reads = DeferredReads()
    for _ in range(2):
        assert log.view(Offset(0), max_bytes=60_000, end_offset=log.log_end_offset, reads=reads)
    with pytest.raises(ReadDeferred):
        log.view(Offset(0), max_bytes=60_000, end_offset=log.log_end_offset, reads=reads)


def test_a_batch_beyond_the_limit_of_the_fetch_needs_only_one_thread() -> None:
    async def test(_: FakeFileSystem, log: PartitionLog) -> None:
        append(log, OLD * 4)
        append(log)
        reads = DeferredReads()
        assert read(log, reads, offset=6, max_bytes=100) is None
        await ReadThreads().read(reads)
        assert offsets(read(log, reads, offset=6, max_bytes=100) or b"") == [(6, 7)]

    run(test)


def test_records_that_were_truncated_after_the_read_are_not_served() -> None:
    async def test(_: FakeFileSystem, log: PartitionLog) -> None:
        reads = deferred(log)
        await ReadThreads().read(reads)
        log.truncate_to(Offset(1))
        for _offset in range(5):
            append(log, NEW)
        assert read(log, reads) is None
        await ReadThreads().read(reads)
        assert (read(log, reads) or b"").count(NEW) == 5

    run(test)


def _move(disk: FakeFileSystem, log: PartitionLog) -> None:
    disk.move_folder(DIRECTORY, "/other/topic-0")
    relocate(log, "/other/topic-0")


def _delete_segment(_: FakeFileSystem, log: PartitionLog) -> None:
    log.roll(0)
    log.inactive_segments.drop(1)


@pytest.mark.parametrize(
    "change",
    [
        _move,
        _delete_segment,
        lambda _, log: log.truncate_fully_and_start_at(Offset(0)),
        lambda _, log: LogRepair(log)._invalidate_reads(),
        lambda _, log: log.close_files(),
    ],
    ids=["move", "retention", "restart", "repair", "deletion"],
)
def test_a_change_during_the_read_voids_its_bytes_and_leaks_no_file(change: Any) -> None:
    async def test(disk: FakeFileSystem, log: PartitionLog) -> None:
        threads = HeldThreads()
        threads.is_holding = True
        segment = log.segments.active
        reads = deferred(log)
        reading = ReadThreads().read(reads)
        change(disk, log)
        threads.release()  # the fake disk would fail if the descriptor had been closed
        await reading
        assert reads.find(segment, 0) is None
        log.close_files()
        assert disk.open_count == 0

    run(test)


def test_the_bytes_of_a_thread_are_checked_like_any_others() -> None:
    async def test(disk: FakeFileSystem, log: PartitionLog) -> None:
        reads = deferred(log)
        disk.flip_bit(log.segments.active.path, 8_000)
        await ReadThreads().read(reads)
        with pytest.raises(LogCorruptError):
            read(log, reads)

    run(test)


def test_the_next_pass_meets_an_error_of_the_thread_itself() -> None:
    async def test(disk: FakeFileSystem, log: PartitionLog) -> None:
        reads = deferred(log)
        disk.fail_sector(log.segments.active.path, 1_024, 1_536)
        await ReadThreads().read(reads)
        with pytest.raises(LogCorruptError):
            read(log, reads)

    run(test)


def test_the_memory_of_reads_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(read_threads, "BYTES_MAX", 700_000)

    async def test(_: FakeFileSystem, log: PartitionLog) -> None:
        threads = HeldThreads()
        threads.is_holding = True
        shared = ReadThreads()
        fetches = [deferred(log) for _fetch in range(5)]
        ranges = [reads.wanted[0] for reads in fetches]
        readings = [shared.read(reads) for reads in fetches]
        assert len(threads.held) == 2
        threads.release()
        for reading in readings:
            await reading
        assert [file_range.data is not None for file_range in ranges] == [False, False, False, True, True]
        assert [len(offsets(read(log, reads) or b"")) for reads in fetches] == [6] * 5

    run(test)


@pytest.mark.parametrize("is_cancelled", [False, True], ids=["finished", "cancelled"])
def test_a_fetch_of_many_partitions_keeps_few_files_open(is_cancelled: bool) -> None:
    async def test() -> None:
        pool = DescriptorPool(40)
        logs = [new_log(FakeFileSystem(), LogConfig(), pool=pool) for _ in range(100)]
        reads = DeferredReads()
        assert reads.admits(LOOP_BYTES_MAX)
        for log in logs:
            append(log)
            with pytest.raises(ReadDeferred):
                log.view(Offset(0), max_bytes=1_000, end_offset=log.log_end_offset, reads=reads)
        ranges = reads.wanted
        threads = HeldThreads()
        threads.is_holding = True
        reading = ReadThreads().read(reads)
        if is_cancelled:
            reading.cancel()
        while threads.held:
            assert pool.open_count <= 40
            threads.held.pop()()
            await asyncio.sleep(0)
        assert reading.done()
        assert {file_range.data is None for file_range in ranges} == {is_cancelled}
        for log in logs:
            log.close_files()
        assert pool.open_count == 0

    run_virtual(lambda _: test())
