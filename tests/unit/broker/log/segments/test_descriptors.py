"""A process that runs out of file descriptors, as when many clients connect at once: its logs do not
count as failed.
"""

import errno
import threading

import pytest
from harness.fake_clock import FakeClock
from harness.fake_file_system import FakeFileSystem
from harness.keyed_logs import CleanedDisk, append_keyed, run_in_line, table
from harness.log_builder import SMALL, TOPIC_ID, append, content, new_log, reopened
from harness.record_batches import record_batch
from klamm.broker.log.errors import DescriptorsExhaustedError
from klamm.broker.log.folder.config import LogManagerConfig
from klamm.broker.log.folder.manager import LogManager
from klamm.broker.log.log_config import LogConfig
from klamm.broker.log.partition_log import PartitionLog
from klamm.broker.log.segments.descriptor_pool import DescriptorPool
from klamm.proto.identifiers import BrokerId, LeaderEpoch, Offset


class CrowdedDisk(FakeFileSystem):
    """A disk on which at most `descriptors` files can be open."""

    descriptors = 1 << 30

    def open(self, path: str, *, create: bool = False, read_only: bool = False) -> int:
        self._check()
        return super().open(path, create=create, read_only=read_only)

    def sync_folder(self, path: str) -> None:
        self._check()  # this opens the file, too
        super().sync_folder(path)

    def _check(self) -> None:
        if self.open_count >= self.descriptors:
            raise OSError(errno.EMFILE, "Too many open files")


@pytest.fixture
def disk() -> CrowdedDisk:
    return CrowdedDisk()


@pytest.fixture
def log(disk: CrowdedDisk) -> PartitionLog:
    log = new_log(disk)
    for number in range(10):
        append(log, b"%d" % number)
    return log


def test_who_needs_a_file_takes_the_descriptor_of_another_log(disk: CrowdedDisk) -> None:
    manager = LogManager.open(
        "/data", node_id=BrokerId(1), clock=FakeClock(), file_system=disk, log_config_of=lambda _: SMALL
    )
    logs = [manager.create("t", TOPIC_ID, number, SMALL) for number in range(40)]
    for log in logs[:20]:
        append(log, b"first")
    disk.descriptors = disk.open_count + 1  # one is reserved for files that are closed at once
    for log in (*logs, *logs):
        append(log, b"value")
    assert [log.log_end_offset for log in logs] == [3] * 20 + [2] * 20


@pytest.mark.parametrize("role", ["leader", "follower"])
def test_an_append_without_a_descriptor_is_refused_and_can_be_tried_again(
    disk: CrowdedDisk, log: PartitionLog, role: str
) -> None:
    before = content(log)
    log.segments.active.close_file()
    disk.descriptors = 0

    def write() -> None:
        if role == "leader":
            append(log, b"new")
        else:
            log.append_as_follower(bytes(record_batch([b"new"], base_offset=10)))

    for _ in range(3):
        with pytest.raises(DescriptorsExhaustedError, match="no file descriptor is left") as caught:
            write()
        assert caught.value.retriable
        assert log.failure is None
    disk.descriptors = 100
    write()
    assert log.log_end_offset == 11
    assert content(log).startswith(before)
    assert content(reopened(disk)) == content(log)


def test_a_new_epoch_or_segment_without_a_descriptor_is_no_failure_of_the_log(
    disk: CrowdedDisk, log: PartitionLog
) -> None:
    disk.descriptors = disk.open_count
    with pytest.raises(DescriptorsExhaustedError):
        append(log, b"new", epoch=1)
    with pytest.raises(DescriptorsExhaustedError):
        for _ in range(100):
            append(log, b"x" * 50)
    assert log.failure is None
    disk.descriptors = 100
    end = log.log_end_offset
    assert append(log, b"new", epoch=1).base_offset == end
    assert content(reopened(disk)) == content(log)


async def test_a_flush_without_a_descriptor_leaves_the_log_as_it_is(disk: CrowdedDisk, log: PartitionLog) -> None:
    log.truncate_to(Offset(8))
    log.segments.active.close_file()
    for free in range(3):
        disk.descriptors = disk.open_count + free
        if free == 2:
            break
        with pytest.raises(DescriptorsExhaustedError):
            await log.flush()
        log.segments.active.close_file()
        assert (log.failure, log.recovery_point) == (None, 0)
        assert log.unsynced.truncation_pending
    disk.descriptors = 100
    await log.flush()
    assert log.recovery_point == 8


async def test_a_sync_that_fails_fails_the_log_all_the_same(disk: CrowdedDisk, log: PartitionLog) -> None:
    disk.fail_next("sync", path_end=".log")
    with pytest.raises(Exception, match="flush failed"):
        await log.flush()
    assert log.failure is not None


def test_no_truncation_is_begun_that_could_not_be_ended(disk: CrowdedDisk, log: PartitionLog) -> None:
    before = content(log)
    for free in range(4):
        disk.descriptors = disk.open_count + free
        with pytest.raises(DescriptorsExhaustedError):
            log.truncate_to(Offset(3))
        with pytest.raises(DescriptorsExhaustedError):
            log.truncate_fully_and_start_at(Offset(30))
        assert (log.failure, content(log)) == (None, before)
    disk.descriptors = 100
    log.truncate_to(Offset(3))
    assert append(log, b"new").base_offset == 3


def test_compaction_waits_for_a_descriptor_before_it_puts_a_segment_in_place() -> None:
    disk = CrowdedDisk()
    cleaned = CleanedDisk(disk)
    for number in range(60):
        append_keyed(cleaned.log, (b"key-%d" % (number % 3), b"%d" % number))
    cleaned.flush()
    expected = table(cleaned.log)

    async def main() -> None:
        sync_folder = disk.sync_folder
        refused: list[str] = []

        def refuse(path: str) -> None:
            if any(name.endswith(".swap") for name in disk.files) and len(refused) % 3 != 2:
                refused.append(path)
                raise OSError(errno.ENFILE, "Too many open files in system")
            refused.append("")
            sync_folder(path)

        disk.sync_folder = refuse  # type: ignore[method-assign]
        assert await cleaned.manager.cleaner.clean_filthiest()
        assert refused

    run_in_line(main())
    assert cleaned.log.failure is None
    assert cleaned.log.compaction.cleaned_to > 0
    assert table(cleaned.log) == expected


@pytest.mark.rules("18")
def test_no_log_loses_its_file_to_another_while_it_is_recovered() -> None:
    """Several threads recover more logs than there are file descriptors."""

    class SlowFirst(FakeFileSystem):
        """Lets other logs be read before the first one."""

        others: set[str] | None = None
        enough = threading.Event()

        def pread(self, descriptor: int, size: int, position: int) -> bytes:
            path = self._open[descriptor][1]
            if self.others is not None and path.endswith(".log"):
                if "/t-0/" in path:
                    assert self.enough.wait(30)
                else:
                    self.others.add(path)
                    if len(self.others) == 10:
                        self.enough.set()
            return super().pread(descriptor, size, position)

    disk = SlowFirst()
    config = LogManagerConfig(open_segments_max=2, recovery_threads=3)

    def opened() -> LogManager:
        return LogManager.open("/data", node_id=BrokerId(1), clock=FakeClock(), file_system=disk, config=config)

    manager = opened()
    for number in range(16):
        log = manager.create("t", TOPIC_ID, number, SMALL)
        for value in (b"a", b"b", b"c"):
            append(log, value)
    disk.crash()
    disk.others = set()
    assert [log.log_end_offset for log in opened().logs.values()] == [3] * 16


def test_a_follower_writes_nothing_that_it_could_not_book() -> None:
    disk = FakeFileSystem()
    config = LogConfig(segment_bytes=100_000, index_interval_bytes=100)
    first, *others = (bytes(record_batch([b"v" * 60], base_offset=offset)) for offset in range(5))
    log, run = new_log(disk, config), b"".join(others)
    log.append_as_follower(first)
    log.close()
    log = reopened(disk, config, clean=True)  # an index is loaded only when it is needed
    disk.fail_next("open", errno.EMFILE, path_end=".timeindex")
    with pytest.raises(DescriptorsExhaustedError):
        log.append_as_follower(run)
    log.append_as_follower(run)
    assert content(log) == first + run
    assert content(reopened(disk, config)) == first + run


def test_a_pool_keeps_what_was_opened_last() -> None:
    pool = DescriptorPool(100)

    class Holder:
        recently_used = True
        is_open = True

        def mark_unused(self) -> None:
            self.recently_used = False

        def release_descriptor(self) -> bool:
            self.is_open = False
            return True

    holders = [Holder() for _ in range(20)]
    for holder in holders:
        pool.opened(holder)
    assert pool.free_descriptors()
    assert [holder.is_open for holder in holders] == [False] * 10 + [True] * 10
    assert pool.free_descriptors()
    assert not pool.free_descriptors()
    assert pool.open_count == 8


def test_the_epoch_of_a_leader_is_not_taken_for_written_down_where_it_is_not(
    disk: CrowdedDisk, log: PartitionLog
) -> None:
    disk.descriptors = disk.open_count
    with pytest.raises(DescriptorsExhaustedError):
        log.assign_epoch(LeaderEpoch(3), log.log_end_offset)
    assert log.derived.epoch_cache.latest_epoch == 0
