"""Compaction of logs with transactions: aborted records go at once, markers last."""

from dataclasses import replace
from random import Random

import pytest
from harness.committed_reader import CommittedRecord, fetch_committed, read_committed
from harness.fake_file_system import FakeFileSystem, Killed
from harness.keyed_logs import COMPACTED, CleanedDisk, append_keyed
from harness.log_builder import end, expire, is_complete_below
from klamm.broker.log.partition_log import PartitionLog
from klamm.broker.log.producers.open_transactions import AbortMarker
from klamm.broker.log.upkeep.compaction.offset_map import BYTES_PER_KEY
from klamm.broker.log.upkeep.compaction.transaction_filter import AbortedRecords
from klamm.proto.errors import InvalidProducerEpochError
from klamm.proto.identifiers import Offset
from klamm.proto.records.batch import DELETE_HORIZON_FLAG, RecordBatchHeader

DAY_MS = 86_400_000
SMALL = replace(COMPACTED, segment_bytes=300)


def fill_up(log: PartitionLog, count: int = 12) -> None:
    """Ends the segment that is being written, so that everything before can be compacted."""
    for number in range(count):
        append_keyed(log, (b"filler", b"%d" % number * 20))


def headers(log: PartitionLog) -> list[RecordBatchHeader]:
    return [header for segment in log.segments for _, header in segment.headers()]


def markers(log: PartitionLog) -> list[int]:
    """The offsets of the markers that still hold their record."""
    return [header.base_offset for header in headers(log) if header.is_control and header.record_count]


def write(log: PartitionLog, producer_id: int, epoch: int, *pairs: tuple[bytes, bytes], sequence: int = 0) -> None:
    append_keyed(log, *pairs, producer_id=producer_id, producer_epoch=epoch, sequence=sequence, transactional=True)


def test_an_aborted_record_goes_and_replaces_no_earlier_one() -> None:
    disk = CleanedDisk(config=SMALL)
    log = disk.log
    append_keyed(log, (b"key", b"old"))
    write(log, 7, 0, (b"key", b"aborted"), (b"other", b"aborted"))
    end(log, 7, epoch=1, version=2, commits=False)
    fill_up(log)
    assert disk.clean()
    values = {each.key: each.value for each in read_committed(log, 0)}
    assert (values[b"key"], b"other" in values) == (b"old", False)
    assert not [header for header in headers(log) if header.is_transactional and not header.is_control]
    assert not [path for path in disk.disk.files if path.endswith(".txnindex")]


def test_cleaning_stops_at_an_open_transaction() -> None:
    disk = CleanedDisk(config=SMALL)
    log = disk.log
    fill_up(log)
    write(log, 7, 0, (b"filler", b"open"))
    first_open = log.log_end_offset - 1
    fill_up(log)
    assert disk.clean()
    assert log.compaction.cleaned_to <= first_open
    assert not disk.clean()
    end(log, 7, epoch=1, version=2)
    fill_up(log)
    assert disk.clean()
    assert log.compaction.cleaned_to > first_open


def test_the_marker_may_lie_past_the_end_of_the_cleaning() -> None:
    """The aborted records stay for now. But they must not replace earlier ones."""
    disk = CleanedDisk(config=SMALL)
    log = disk.log
    append_keyed(log, (b"key", b"old"))
    write(log, 7, 0, (b"key", b"aborted"))
    fill_up(log, 4)
    end(log, 7, epoch=1, version=2, commits=False)
    assert disk.clean()
    assert {each.key: each.value for each in read_committed(log, 0)}[b"key"] == b"old"
    assert [header.base_offset for header in headers(log) if header.is_transactional][:1] == [1]
    fill_up(log)
    assert disk.clean()
    assert {each.key: each.value for each in read_committed(log, 0)}[b"key"] == b"old"
    assert not [header for header in headers(log) if header.is_transactional and not header.is_control]


def test_a_log_that_loses_the_marker_again_is_not_complete() -> None:
    """After an unclean election, the leader may have the records that went because of the marker. So the replica must
    copy the log again, even if the map of keys was full before the marker.
    """
    disk = CleanedDisk(config=SMALL, dedupe_buffer_size=2 * BYTES_PER_KEY)
    log = disk.log
    append_keyed(log, (b"a", b"1"))
    write(log, 7, 0, (b"b", b"1"))
    append_keyed(log, (b"c", b"1"), (b"d", b"1"))
    marker_offset = end(log, 7, epoch=1, version=2, commits=False).base_offset
    fill_up(log)
    assert disk.clean()
    assert log.compaction.cleaned_to <= marker_offset
    assert not [header for header in headers(log) if header.is_transactional and not header.is_control]
    assert not is_complete_below(log, Offset(marker_offset))


@pytest.mark.parametrize("is_marker_cleaned", [False, True])
def test_a_log_that_loses_the_commit_of_a_record_that_has_replaced_another_is_not_complete(
    is_marker_cleaned: bool,
) -> None:
    """After an unclean election, the transaction may be aborted. Other replicas then have the old record."""
    disk = CleanedDisk(config=SMALL)
    log = disk.log
    append_keyed(log, (b"key", b"old"))
    write(log, 7, 0, (b"key", b"new"))
    fill_up(log, 4)
    marker_offset = end(log, 7, epoch=1, version=2).base_offset
    fill_up(log, 12 if is_marker_cleaned else 0)
    assert disk.clean()
    assert (log.compaction.cleaned_to > marker_offset) is is_marker_cleaned
    assert [each.value for each in read_committed(log, 0) if each.key == b"key"] == [b"new"]
    assert not is_complete_below(log, Offset(marker_offset))
    assert is_complete_below(log, log.compaction.cleaned_to) is is_marker_cleaned


@pytest.mark.rules("T19")
@pytest.mark.parametrize("commits", [True, False])
def test_a_marker_goes_after_its_last_batch_and_the_delete_horizon(commits: bool) -> None:
    """KAFKA-8522, KIP-534."""
    disk = CleanedDisk(config=replace(SMALL, delete_retention_ms=1_000))
    log = disk.log
    write(log, 7, 0, (b"key", b"1"))
    end(log, 7, epoch=1, version=2, commits=commits)  # at offset 1
    fill_up(log)
    append_keyed(log, (b"key", b"2"))
    for _ in range(2):  # its batch goes with the first cleaning, and it is the last that is known of its producer
        fill_up(log)
        assert disk.clean()
        assert markers(log) == [1]
        disk.clock.advance(2_000)
    with pytest.raises(InvalidProducerEpochError):
        write(log, 7, 0, (b"key", b"late"))
    for now in (0, 1):
        expire(log.derived.producers, now, 0)
    fill_up(log)
    assert disk.clean()
    assert markers(log) == [1]
    assert next(header for header in headers(log) if header.is_control).attributes & DELETE_HORIZON_FLAG
    disk.clock.advance(999)
    fill_up(log)
    assert disk.clean()
    assert markers(log) == [1]
    disk.clock.advance(1)
    fill_up(log)
    assert disk.clean()
    assert markers(log) == []


@pytest.mark.rules("T19")
def test_a_marker_stays_as_long_as_an_empty_batch_of_its_transaction() -> None:
    """Without it, the transaction would be open again after a restart."""
    disk = CleanedDisk(config=replace(SMALL, delete_retention_ms=0))
    log = disk.log
    write(log, 7, 0, (b"key", b"1"))
    end(log, 7)  # version 1: the sequence goes on, so the last batches stay
    append_keyed(log, (b"key", b"2"))
    for _ in range(4):
        fill_up(log)
        assert disk.clean()
        disk.clock.advance(DAY_MS)
    assert [(each.base_offset, each.record_count) for each in headers(log) if each.is_transactional] == [(0, 0), (1, 1)]
    again = disk.restarted()
    assert again.log.last_stable_offset(again.log.log_end_offset) == again.log.log_end_offset


class Keyed:
    """Random transactions on a few keys, and what a consumer must see of them."""

    def __init__(self, disk: CleanedDisk, random: Random) -> None:
        self.disk = disk
        self.random = random
        self.epochs = dict.fromkeys(range(4), 0)
        self.sequences = dict.fromkeys(range(4), 0)
        self.open: dict[int, list[CommittedRecord]] = {}
        self.committed: list[CommittedRecord] = []
        self.count = 0

    def step(self) -> None:
        random, log = self.random, self.disk.log
        producer_id = random.randrange(5)
        pairs = [
            (b"key-%d" % random.randrange(8), b"%d" % (self.count + index)) for index in range(random.randint(1, 3))
        ]
        self.count += len(pairs)
        written = [CommittedRecord(log.log_end_offset + index, *pair) for index, pair in enumerate(pairs)]
        if producer_id == 4:
            append_keyed(log, *pairs)
            self.committed += written
        elif random.random() < 0.6:
            write(log, producer_id, self.epochs[producer_id], *pairs, sequence=self.sequences[producer_id])
            self.sequences[producer_id] += len(pairs)
            self.open.setdefault(producer_id, []).extend(written)
        else:
            self.end(producer_id, random.random() < 0.5)

    def end(self, producer_id: int, commits: bool) -> None:
        self.epochs[producer_id] += 1
        self.sequences[producer_id] = 0
        end(self.disk.log, producer_id, epoch=self.epochs[producer_id], version=2, commits=commits)
        records = self.open.pop(producer_id, [])
        self.committed += records if commits else []

    def check(self, log: PartitionLog, max_bytes: int) -> None:
        stable = log.last_stable_offset(log.log_end_offset)
        assert stable == min((each[0].offset for each in self.open.values()), default=log.log_end_offset)
        visible = sorted(each for each in self.committed if each.offset < stable)
        latest = {each.key: each for each in visible}
        for offset in range(log.log_start_offset, stable, 17):
            found: list[CommittedRecord] = []
            position = offset
            while position < stable:
                records, position = fetch_committed(log, position, max_bytes)
                found += records
            assert found == sorted(found) and set(found) <= set(visible)
            assert {each for each in latest.values() if each.offset >= offset} <= set(found)


@pytest.mark.job("long", keep=2)
@pytest.mark.rules("T18")
@pytest.mark.job("slow")
@pytest.mark.parametrize("seed", range(10))
def test_whoever_reads_a_compacted_log_sees_committed_records_alone_and_the_last_of_each_key(seed: int) -> None:
    random = Random(seed)
    disk = CleanedDisk(config=replace(SMALL, delete_retention_ms=500))
    model = Keyed(disk, random)
    for _ in range(6):
        for _ in range(40):
            model.step()
        if random.random() < 0.7:
            for producer_id in list(model.open):
                model.end(producer_id, random.random() < 0.5)
        disk.clean()
        disk.clock.advance(random.randrange(1_000))
        model.check(disk.log, random.randrange(100, 2_000))
        if random.random() < 0.4:
            disk = model.disk = disk.restarted(clean=random.random() < 0.5)
            model.check(disk.log, 1 << 20)
    for producer_id in list(model.open):
        model.end(producer_id, True)
    for _ in range(3):
        fill_up(disk.log)
        disk.clean()
        disk.clock.advance(1_000)
    assert disk.log.last_stable_offset(disk.log.log_end_offset) == disk.log.log_end_offset
    disk.log.close()
    for path in [path for path in disk.disk.files if path.endswith((".snapshot", ".txnindex"))]:
        disk.disk.remove(path)
    again = disk.restarted()  # from the batches alone, no transaction is open
    assert again.log.last_stable_offset(again.log.log_end_offset) == again.log.log_end_offset


@pytest.mark.rules("18")
@pytest.mark.job("recovery")
@pytest.mark.parametrize("power", [False, True])
def test_a_crash_at_any_step_of_a_cleaning_shows_no_aborted_record(power: bool) -> None:
    original = CleanedDisk(config=SMALL)
    model = Keyed(original, Random(5))
    for _ in range(14):
        model.step()
    for producer_id in list(model.open):
        model.end(producer_id, producer_id % 2 == 0)
    fill_up(original.log, 3)
    model.committed = read_committed(original.log, 0)
    assert [path for path in original.disk.files if path.endswith(".txnindex")]
    original = original.restarted(clean=True)
    original.disk.crash()
    steps, is_done = 0, False
    while not is_done:
        copy: FakeFileSystem = original.disk.copy()
        disk = CleanedDisk(copy, config=SMALL, clock=original.clock)
        disk.flush()
        copy.changes_until_kill = steps
        try:
            disk.clean()
            is_done = True
        except Killed:
            pass
        if power:
            copy.power_failure(Random(steps))
        model.check((CleanedDisk(copy, config=SMALL, clock=original.clock) if power else disk.restarted()).log, 300)
        steps += 1
    assert steps > 30


@pytest.mark.job("slow")
def test_the_records_of_a_million_aborted_transactions_are_known_a_few_at_a_time() -> None:
    count = 100_000
    transactions = ((AbortMarker(number % 50, 2 * number, 2 * number + 1, 2 * number + 2)) for number in range(count))
    aborted = AbortedRecords(transactions)
    for number in range(0, count, 7):
        assert aborted.marker_offset(number % 50, 2 * number) == 2 * number + 1
        assert aborted.marker_offset((number + 1) % 50, 2 * number) is None
        assert len(aborted._ahead) <= 50
        assert sum(len(each.offsets) for each in aborted._ahead.values()) <= 2_000
