"""Rules 19 and 27: what a start trusts after a power failure or a failed sync."""

import errno
from random import Random
from uuid import UUID

import pytest
from harness.fake_clock import FakeClock
from harness.fake_file_system import FakeFileSystem
from harness.keyed_logs import run_in_line
from harness.log_builder import append
from klamm.broker.log.folder.manager import LogManager
from klamm.broker.log.log_config import LogConfig
from klamm.broker.log.partition_log import PartitionLog
from klamm.broker.log.storage.run_marker import RUN_MARKER
from klamm.proto.errors import KafkaStorageError
from klamm.proto.identifiers import BrokerEpoch, BrokerId
from klamm.proto.records.batch import Buffer

TOPIC_ID = UUID(int=1)
LOG = "/data/t-0/00000000000000000000.log"
SYNCED = LogConfig(flush_messages=1, index_interval_bytes=100)
UNSYNCED = LogConfig()
SEEDS = range(8)


class ForgetfulDisk(FakeFileSystem):
    """As in Linux, the bytes of a failed sync stay in the cache, and no later sync writes them."""

    def __init__(self) -> None:
        super().__init__()
        self.lost: set[int] = set()  # positions in LOG
        self.rewritten_bytes = 0

    def sync(self, descriptor: int, /) -> None:
        file, path = self._open[descriptor]
        try:
            super().sync(descriptor)
        except OSError:
            if path == LOG:
                self.lost |= set(range(len(file.durable), len(file.data)))
            raise
        if path == LOG:
            file.durable = bytes(0 if at in self.lost else byte for at, byte in enumerate(file.data))

    def pwrite(self, descriptor: int, data: Buffer, position: int, /) -> int:
        file, path = self._open[descriptor]
        is_rewrite = path == LOG and position < len(file.data)
        count = super().pwrite(descriptor, data, position)
        if is_rewrite:
            self.lost -= set(range(position, position + count))
            self.rewritten_bytes += count
        return count

    def drop_cache(self, descriptor: int, position: int, size: int, /) -> None:
        file, path = self._open[descriptor]
        if path == LOG:
            file.data[:] = file.durable


def opened(disk: FakeFileSystem) -> LogManager:
    return LogManager.open(
        "/data", node_id=BrokerId(1), clock=FakeClock(), file_system=disk, log_config_of=lambda _: SYNCED
    )


def running(disk: FakeFileSystem, epoch: int = 7, config: LogConfig = SYNCED) -> tuple[LogManager, PartitionLog]:
    """A broker that has registered, and has acknowledged ten more batches."""
    manager = opened(disk)
    run_in_line(manager.note_registered(BrokerEpoch(epoch)))
    log = manager.create("t", TOPIC_ID, 0, config)
    for number in range(10):
        append(log, b"%d" % number)
    if log.owes_flush:
        run_in_line(log.flush())
    return manager, log


def epoch_after_power_failure(disk: FakeFileSystem, seed: int) -> int | None:
    disk.power_failure(Random(seed))
    return opened(disk).killed_broker_epoch


@pytest.mark.rules("19")
@pytest.mark.parametrize("seed", SEEDS)
def test_a_run_that_synced_all_is_trusted_after_power_failures(seed: int) -> None:
    disk = FakeFileSystem()
    running(disk)
    assert epoch_after_power_failure(disk, seed) == 7
    assert epoch_after_power_failure(disk, seed) == 7  # before it has registered again


@pytest.mark.rules("19")
@pytest.mark.parametrize("seed", SEEDS)
def test_a_batch_that_the_power_failure_has_torn_before_its_sync_does_not_end_the_trust(seed: int) -> None:
    disk = FakeFileSystem()
    _, log = running(disk)
    append(log, b"not acknowledged")
    disk.overwrite(LOG, disk.contents()[LOG][:-5])
    disk.power_failure(Random(seed))
    manager = opened(disk)
    assert (manager.killed_broker_epoch, manager.may_have_lost_power) == (7, True)


@pytest.mark.rules("19")
def test_a_torn_batch_ends_the_trust_if_the_checkpoint_knows_it_as_synced() -> None:
    disk = FakeFileSystem()
    manager, _ = running(disk)
    run_in_line(manager.checkpoint())
    disk.overwrite(LOG, disk.contents()[LOG][:-5])
    assert epoch_after_power_failure(disk, 0) is None


@pytest.mark.rules("19")
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("flush_messages", [None, 2])
def test_one_log_without_syncs_clears_the_flag_for_the_rest_of_the_run(seed: int, flush_messages: int | None) -> None:
    disk = FakeFileSystem()
    manager, log = running(disk)
    log.update_config(LogConfig(flush_messages=flush_messages))
    log.update_config(SYNCED)
    if seed % 2:
        run_in_line(manager.note_registered(BrokerEpoch(8)))
    assert epoch_after_power_failure(disk, seed) is None


@pytest.mark.rules("19")
def test_a_run_has_no_flag_if_it_inherits_unsynced_records() -> None:
    disk = FakeFileSystem()
    running(disk, config=UNSYNCED)
    disk.crash()
    run_in_line(opened(disk).note_registered(BrokerEpoch(8)))
    disk.write_back()
    assert epoch_after_power_failure(disk, 0) is None
    disk.crash()
    running(disk, 9)
    assert epoch_after_power_failure(disk, 0) == 9


@pytest.mark.rules("19")
def test_a_log_goes_on_syncing_if_the_flag_cannot_be_cleared() -> None:
    disk = FakeFileSystem()
    _, log = running(disk)
    disk.dead_folders.add("/data")
    log.update_config(UNSYNCED)
    disk.dead_folders.clear()
    append(log)
    assert log.owes_flush


@pytest.mark.rules("19")
@pytest.mark.parametrize("seed", SEEDS)
def test_a_power_failure_does_not_bring_back_the_marker_that_a_failed_log_has_removed(seed: int) -> None:
    disk = FakeFileSystem()
    _, log = running(disk)
    log.storage.fail("a test")
    assert epoch_after_power_failure(disk, seed) is None


@pytest.mark.rules("19", "40")
def test_a_copy_of_a_synced_folder_is_not_trusted() -> None:
    disk = FakeFileSystem()
    running(disk)
    copy = disk.copy()
    assert f"/data/{RUN_MARKER}" in copy.files
    assert epoch_after_power_failure(copy, 0) is None


def failed_sync(disk: ForgetfulDisk) -> int:
    """Fails the sync of an eleventh batch, and kills the broker. Returns the size of the log."""
    manager, log = running(disk)
    manager.checkpointer.write()
    append(log, b"the retry of this one is a duplicate")
    disk.fail_next("sync", path_end=".log")
    with pytest.raises(KafkaStorageError):
        run_in_line(log.flush())
    disk.crash()
    return log.size_bytes


@pytest.mark.rules("27")
def test_after_a_failed_sync_a_start_writes_the_tail_again() -> None:
    disk = ForgetfulDisk()
    size_bytes = failed_sync(disk)
    log = opened(disk).create("t", TOPIC_ID, 0, SYNCED)
    run_in_line(log.flush())
    assert log.recovery_point == 11
    assert disk.files[LOG].durable == disk.files[LOG].data
    assert disk.rewritten_bytes < size_bytes / 2


@pytest.mark.rules("27")
def test_a_tail_that_a_full_disk_does_not_take_again_is_read_from_the_disk() -> None:
    disk = ForgetfulDisk()
    failed_sync(disk)
    disk.fail_next("pwrite", errno.ENOSPC, path_end=".log")
    log = opened(disk).create("t", TOPIC_ID, 0, SYNCED)
    assert log.log_end_offset == 10
    assert disk.files[LOG].durable == disk.files[LOG].data


def test_after_a_kill_nothing_is_written_again() -> None:
    disk = ForgetfulDisk()
    running(disk, config=UNSYNCED)
    disk.crash()
    opened(disk)
    assert disk.rewritten_bytes == 0
