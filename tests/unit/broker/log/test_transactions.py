"""Transactions in one log: their markers, and the last stable offset."""

from random import Random

import pytest
from harness.fake_file_system import FakeFileSystem
from harness.log_builder import append, content, end, expire, new_log, reopened, write
from harness.record_batches import record_batch
from klamm.broker.log.log_config import LogConfig
from klamm.broker.log.partition_log import PartitionLog
from klamm.broker.log.producers import open_transactions, producer_state
from klamm.broker.log.producers.open_transactions import OpenTransactions
from klamm.broker.log.producers.producer_state import ANY_PRODUCER, ProducerStates
from klamm.proto.errors import (
    InvalidProducerEpochError,
    InvalidTxnStateError,
    OutOfOrderSequenceNumberError,
    TransactionCoordinatorFencedError,
)
from klamm.proto.identifiers import LeaderEpoch, Offset, ProducerId
from klamm.proto.records.batch import batches, parse_header


@pytest.fixture
def log() -> PartitionLog:
    return new_log(FakeFileSystem())


def stable(log: PartitionLog, high_watermark: int | None = None) -> int:
    """The last stable offset; without a high watermark, all is replicated."""
    return log.last_stable_offset(log.log_end_offset if high_watermark is None else Offset(high_watermark))


def open_epoch(log: PartitionLog, producer_id: int = 7) -> int | None:
    return log.open_transaction(ProducerId(producer_id))


# -- markers


def test_a_marker_is_a_batch_of_its_own_and_ends_the_transaction(log: PartitionLog) -> None:
    assert open_epoch(log) is None
    write(log, 7, b"a", b"b", epoch=3)
    assert open_epoch(log) == 3
    appended = end(log, 7, epoch=3)
    assert (appended.base_offset, appended.last_offset, appended.duplicate) == (2, 2, False)
    assert open_epoch(log) is None
    *_, (_, header) = batches(content(log))
    assert (header.base_offset, header.is_control, header.is_transactional, header.base_sequence) == (2, True, True, -1)


@pytest.mark.rules("T6")
def test_a_marker_is_taken_however_small_the_segments_are() -> None:
    disk, config = FakeFileSystem(), LogConfig(segment_bytes=75)
    log = new_log(disk, config)
    write(log, 7, b"")
    assert end(log, 7).base_offset == 1
    assert write(log, 7, b"", sequence=1).base_offset == 2
    log.close()
    assert stable(reopened(disk, config)) == 2


def test_in_version_1_all_transactions_of_an_epoch_go_on_with_one_sequence(log: PartitionLog) -> None:
    write(log, 7, b"a", b"b")
    end(log, 7)
    assert write(log, 7, b"c", sequence=2).base_offset == 3
    end(log, 7, commits=False)
    assert write(log, 7, b"c", sequence=2).duplicate  # sent again, after its transaction was aborted
    assert end(log, 7).base_offset == 5  # a transaction without records here ends like any other
    end(log, 7, epoch=1)
    with pytest.raises(InvalidProducerEpochError):
        end(log, 7)


@pytest.mark.rules("T13")
@pytest.mark.parametrize("restarts", [False, True])
def test_the_same_sequence_in_the_next_transaction_is_a_new_batch(restarts: bool) -> None:
    """redpanda#5026: it was taken for a repeated one, and the record was lost."""
    disk = FakeFileSystem()
    log = new_log(disk)
    write(log, 7, b"a", epoch=1)
    assert write(log, 7, b"a", epoch=1).duplicate
    end(log, 7, epoch=2, version=2)
    if restarts:
        log = reopened(disk)
    appended = write(log, 7, b"b", epoch=2)
    assert (appended.base_offset, appended.duplicate) == (2, False)


@pytest.mark.rules("T14")
def test_in_version_2_a_marker_ends_only_its_own_transaction(log: PartitionLog) -> None:
    """KIP-1228: the marker has the epoch after that of the transaction."""
    write(log, 7, b"a", epoch=1)
    with pytest.raises(InvalidProducerEpochError):
        end(log, 7, epoch=1, version=2)  # the late marker of the transaction before
    assert open_epoch(log) == 1
    assert end(log, 7, epoch=2, version=2).base_offset == 1
    write(log, 7, b"b", epoch=2)
    with pytest.raises(InvalidProducerEpochError):
        end(log, 7, epoch=2, version=2)
    with pytest.raises(InvalidProducerEpochError):
        end(log, 7, epoch=1, version=2)
    assert open_epoch(log) == 2


@pytest.mark.rules("T14")
def test_in_version_1_a_marker_with_the_number_of_an_earlier_decision_ends_nothing(log: PartitionLog) -> None:
    write(log, 7, b"a")
    assert not end(log, 7, coordinator_epoch=3, decision=10).duplicate
    write(log, 7, b"b", sequence=1)
    before = content(log)
    for late in (1, 9, 10):
        assert end(log, 7, coordinator_epoch=3, decision=late, commits=False).duplicate
    with pytest.raises(TransactionCoordinatorFencedError):
        end(log, 7, coordinator_epoch=2, decision=99)
    assert (content(log), open_epoch(log)) == (before, 0)
    assert not end(log, 7, coordinator_epoch=3, decision=11).duplicate


@pytest.mark.rules("T14")
def test_the_decisions_of_a_new_coordinator_are_later_whatever_their_numbers(log: PartitionLog) -> None:
    end(log, 7, coordinator_epoch=3, decision=10)
    assert not end(log, 7, coordinator_epoch=4, decision=1).duplicate
    assert end(log, 7, coordinator_epoch=4, decision=1).duplicate
    assert not end(log, 7, coordinator_epoch=4, decision=2).duplicate


def test_markers_without_a_number_end_any_transaction_and_leave_the_numbers_alone(log: PartitionLog) -> None:
    """Such as those of operators."""
    end(log, 7, coordinator_epoch=3, decision=10)
    for sequence in range(2):
        write(log, 7, b"a", sequence=sequence)
        assert not end(log, 7, coordinator_epoch=3).duplicate
        assert open_epoch(log) is None
    assert end(log, 7, coordinator_epoch=3, decision=10).duplicate
    assert not end(log, 7, coordinator_epoch=3, decision=11).duplicate


def test_a_marker_that_was_truncated_is_not_taken_for_a_repeated_one(log: PartitionLog) -> None:
    write(log, 7, b"a")
    end(log, 7, decision=10)
    log.truncate_to(Offset(1))
    assert open_epoch(log) == 0
    assert not end(log, 7, decision=10).duplicate


@pytest.mark.rules("T15")
def test_a_repeated_marker_changes_nothing_and_is_not_refused(log: PartitionLog) -> None:
    """KAFKA-19999."""
    write(log, 7, b"a", epoch=1)
    end(log, 7, epoch=2, version=2)
    append(log, b"later")
    before, states = content(log), log.derived.producers.encode()
    repeated = end(log, 7, epoch=2, version=2)
    assert (repeated.last_offset, repeated.duplicate) == (2, True)
    assert (content(log), log.derived.producers.encode()) == (before, states)


@pytest.mark.rules("T10")
def test_after_the_marker_of_version_2_no_batch_of_the_earlier_epoch_is_appended(log: PartitionLog) -> None:
    write(log, 7, b"a", epoch=1)
    end(log, 7, epoch=2, version=2, commits=False)
    with pytest.raises(InvalidProducerEpochError):
        write(log, 7, b"b", sequence=1, epoch=1)
    with pytest.raises(OutOfOrderSequenceNumberError):
        write(log, 7, b"b", sequence=1, epoch=2)
    assert write(log, 7, b"a", epoch=2).duplicate is False  # the same sequence in another transaction


@pytest.mark.parametrize("version", [1, 2])
def test_a_marker_fences_a_producer_that_has_written_nothing_yet(log: PartitionLog, version: int) -> None:
    assert end(log, 7, epoch=5, version=version, commits=False).base_offset == 0
    with pytest.raises(InvalidProducerEpochError):
        write(log, 7, b"late", epoch=4)


def test_an_older_coordinator_is_fenced(log: PartitionLog) -> None:
    write(log, 7, b"a")
    end(log, 7, coordinator_epoch=5)
    write(log, 7, b"b", sequence=1)
    with pytest.raises(TransactionCoordinatorFencedError, match="coordinator epoch 4"):
        end(log, 7, coordinator_epoch=4)
    assert end(log, 7, coordinator_epoch=5).duplicate is False


def test_a_batch_outside_of_the_open_transaction_is_refused(log: PartitionLog) -> None:
    write(log, 7, b"a")
    with pytest.raises(InvalidTxnStateError, match="producer 7 epoch 0"):
        append(log, b"b", producer_id=7, base_sequence=1)
    with pytest.raises(InvalidTxnStateError):
        append(log, b"b", producer_id=7, producer_epoch=1, base_sequence=0)
    end(log, 7)
    assert append(log, b"b", producer_id=7, base_sequence=1).base_offset == 2


@pytest.mark.rules("T12")
def test_in_version_2_an_unknown_producer_begins_at_zero_under_every_leader(log: PartitionLog) -> None:
    states = log.derived.producers
    states.forgotten_up_to = ANY_PRODUCER
    states.take_any_sequence_of(7)
    header = parse_header(record_batch(producer_id=7, base_sequence=1, transactional=True))
    for is_first_leader in (True, False):
        assert states.check(header, is_first_leader, transaction_version=1) is None
        with pytest.raises(OutOfOrderSequenceNumberError):
            states.check(header, is_first_leader, transaction_version=2)


def test_a_coordinators_batches_are_neither_checked_for_sequence_nor_taken_for_duplicates(log: PartitionLog) -> None:
    def commit_offsets(epoch: int) -> int:
        batch = record_batch(producer_id=7, producer_epoch=epoch, base_sequence=0, transactional=True)
        return log.append_as_leader(batch, leader_epoch=LeaderEpoch(0), now_ms=0, is_own_state=True).base_offset

    assert [commit_offsets(1) for _ in range(3)] == [0, 1, 2]
    assert open_epoch(log) == 1
    end(log, 7, epoch=2, version=2)
    with pytest.raises(InvalidProducerEpochError):
        commit_offsets(1)
    assert commit_offsets(2) == 4


# -- the last stable offset


@pytest.mark.rules("T17")
def test_an_open_transaction_hides_everything_after_its_first_record(log: PartitionLog) -> None:
    assert stable(log) == 0
    append(log, b"a", b"b")
    assert stable(log) == 2
    write(log, 7, b"c", b"d")
    write(log, 8, b"e")
    append(log, b"f")
    assert (stable(log), stable(log, 1)) == (2, 1)
    end(log, 7)
    assert stable(log) == 4
    end(log, 8, commits=False)
    assert stable(log) == log.log_end_offset == 8


@pytest.mark.rules("T17")
def test_an_ended_transaction_counts_once_the_high_watermark_has_passed_its_marker(log: PartitionLog) -> None:
    write(log, 7, b"a")  # 0 to 3
    write(log, 8, b"b")  # 1 to 2
    end(log, 8)
    end(log, 7)
    write(log, 9, b"c")  # 4 to 5
    end(log, 9)
    assert [stable(log, high_watermark) for high_watermark in range(7)] == [0, 0, 0, 0, 4, 4, 6]


def test_the_last_stable_offset_is_never_below_the_log_start(log: PartitionLog) -> None:
    """DeleteRecords goes by the high watermark, and the transaction stays open."""
    write(log, 7, b"a", b"b")
    append(log, b"c", b"d")
    log.advance_log_start_to(Offset(3))
    assert (stable(log), open_epoch(log)) == (3, 0)
    end(log, 7, commits=False)
    assert stable(log) == 5


@pytest.mark.parametrize("clean", [True, False])
@pytest.mark.parametrize("snapshots", [True, False])
def test_transactions_are_open_after_a_restart_too(clean: bool, snapshots: bool) -> None:
    disk = FakeFileSystem()
    log = new_log(disk)
    for number in range(30):
        write(log, number % 3, b"v" * 20, sequence=number // 3)
    end(log, 1, coordinator_epoch=4)
    assert log.segment_count > 3
    if clean:
        log.close()
    for path in [path for path in disk.files if path.endswith(".snapshot") and not snapshots]:
        disk.remove(path)
    again = reopened(disk, clean=clean, recovery_point=31 if clean else 20)
    assert [open_epoch(again, producer_id) for producer_id in range(3)] == [0, None, 0]
    assert stable(again) == 0
    end(again, 0)
    assert stable(again) == 2
    with pytest.raises(TransactionCoordinatorFencedError):
        end(again, 1, coordinator_epoch=3)


def test_a_truncation_opens_a_transaction_again_or_forgets_it(log: PartitionLog) -> None:
    append(log, b"a")
    write(log, 7, b"b")
    append(log, b"c")
    end(log, 7)
    write(log, 8, b"d")
    log.truncate_to(Offset(4))
    assert (stable(log), open_epoch(log, 8)) == (4, None)
    log.truncate_to(Offset(3))
    assert (stable(log), open_epoch(log)) == (1, 0)
    log.truncate_to(Offset(1))
    assert (stable(log), open_epoch(log)) == (1, None)


def test_a_follower_knows_the_same_transactions(log: PartitionLog) -> None:
    random = Random(3)
    sequences = dict.fromkeys(range(6), 0)
    for _ in range(200):
        producer_id = random.randrange(6)
        if random.random() < 0.3:
            end(log, producer_id, commits=random.random() < 0.5)
        else:
            write(log, producer_id, b"v", sequence=sequences[producer_id])
            sequences[producer_id] += 1
    follower = new_log(FakeFileSystem())
    while follower.log_end_offset < log.log_end_offset:
        follower.append_as_follower(log.read(follower.log_end_offset, max_bytes=700, end_offset=log.log_end_offset))
    assert follower.derived.producers.encode() == log.derived.producers.encode()
    for high_watermark in range(100, log.log_end_offset + 1):
        assert stable(follower, high_watermark) == stable(log, high_watermark)


def test_thousands_of_markers_above_the_high_watermark_take_little_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(open_transactions, "_ENDED_MAX", 10)
    transactions = OpenTransactions()
    for number in range(100):
        transactions.begin(2 * number)
        transactions.end(2 * number, 2 * number + 1)
    assert len(transactions._ended) == 10
    assert transactions.last_stable_offset(Offset(199)) == 198


# -- producers that are forgotten


@pytest.mark.rules("T20")
def test_a_producer_with_an_open_transaction_is_never_forgotten(
    log: PartitionLog, monkeypatch: pytest.MonkeyPatch
) -> None:
    """KAFKA-9144."""
    monkeypatch.setattr(producer_state, "PRODUCERS_MAX", 4)
    for producer_id in range(6):
        write(log, producer_id, b"v")
    assert list(log.derived.producers) == [*range(6)]
    for now in (0, 10_000):
        assert expire(log.derived.producers, now, 1_000) == 0
    for producer_id in range(6):
        end(log, producer_id)
    for producer_id in (10, 11, 12):  # two go for each new one, until there are no more than the maximum
        append(log, producer_id=producer_id, base_sequence=0)
    assert list(log.derived.producers) == [5, 10, 11, 12]


def test_the_search_for_an_idle_producer_ends_after_a_thousand_open_transactions(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(producer_state, "_SPARED_MAX", 3)
    monkeypatch.setattr(producer_state, "PRODUCERS_MAX", 5)
    log = new_log(FakeFileSystem())
    for producer_id in range(4):
        write(log, producer_id, b"v")
    for producer_id in range(10, 13):
        append(log, producer_id=producer_id, base_sequence=0)
    assert len(log.derived.producers) == 7


def test_a_marker_counts_as_activity(log: PartitionLog) -> None:
    states: ProducerStates = log.derived.producers
    write(log, 7, b"a")
    end(log, 7)
    expire(states, 0, 1_000)
    end(log, 7)
    assert expire(states, 5_000, 1_000) == 0
    assert expire(states, 6_000, 1_000) == 1
