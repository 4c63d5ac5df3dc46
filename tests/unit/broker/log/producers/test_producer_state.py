"""Rule 17: each (producer id, epoch, sequence) is appended at most once."""

import struct
from collections import Counter
from dataclasses import replace
from random import Random

import pytest
from crc32c import crc32c
from harness.fake_file_system import FakeFileSystem
from harness.log_builder import append, expire, new_log, reopened
from harness.record_batches import record_batch
from harness.retention import apply_retention
from hypothesis import given
from hypothesis import strategies as st
from klamm.broker.log.errors import CorruptFileError
from klamm.broker.log.producers import producer_state
from klamm.broker.log.producers.producer_state import ANY_PRODUCER, NO_PRODUCER, ProducerStates
from klamm.proto.errors import InvalidProducerEpochError, InvalidRecordError, OutOfOrderSequenceNumberError
from klamm.proto.identifiers import Offset
from klamm.proto.records.batch import TRANSACTIONAL_FLAG, RecordBatchHeader, parse_header

LAST = 2**31 - 1


def header(
    sequence: int, count: int = 1, *, epoch: int = 0, producer_id: int = 7, attributes: int = 0
) -> RecordBatchHeader:
    plain = parse_header(record_batch([b"v"] * count, producer_id=producer_id, producer_epoch=epoch, base_sequence=0))
    return replace(plain, base_sequence=sequence, attributes=attributes)


class States:
    """Producer state with a minimal log, which only counts offsets."""

    def __init__(self) -> None:
        self.states = ProducerStates()
        self.end = 0

    def produce(
        self, sequence: int, count: int = 1, *, epoch: int = 0, producer_id: int = 7, leader_epoch: int = 1
    ) -> int:
        """Returns the base offset that the producer gets."""
        batch = header(sequence, count, epoch=epoch, producer_id=producer_id)
        duplicate = self.states.check(batch, leader_epoch == 0)
        if duplicate is not None:
            return duplicate.first_offset
        base, self.end = self.end, self.end + count
        self.states.record(batch, base, 1000)
        return base


@pytest.fixture
def states() -> States:
    return States()


@pytest.mark.rules("17")
def test_a_duplicate_of_the_last_five_gets_its_first_offset(states: States) -> None:
    given_offsets = [states.produce(number * 2, 2) for number in range(7)]
    assert given_offsets == [0, 2, 4, 6, 8, 10, 12]
    for number in range(2, 7):
        assert states.produce(number * 2, 2) == number * 2
    with pytest.raises(OutOfOrderSequenceNumberError):  # older than the last five: a duplicate looks like an error
        states.produce(2, 2)
    with pytest.raises(OutOfOrderSequenceNumberError):  # part of a batch is not a duplicate of it
        states.produce(13, 1)
    assert states.end == 14


@pytest.mark.rules("17")
def test_a_gap_is_an_error(states: States) -> None:
    states.produce(0)
    with pytest.raises(OutOfOrderSequenceNumberError):
        states.produce(2)
    assert states.produce(1) == 1


@pytest.mark.rules("17")
def test_an_older_epoch_is_fenced(states: States) -> None:
    states.produce(0, epoch=4)
    with pytest.raises(InvalidProducerEpochError):
        states.produce(1, epoch=3)
    with pytest.raises(InvalidProducerEpochError):
        states.produce(0, epoch=3)


@pytest.mark.rules("17")
def test_a_new_epoch_begins_at_zero(states: States) -> None:
    states.produce(0)
    states.produce(1)
    with pytest.raises(OutOfOrderSequenceNumberError):
        states.produce(2, epoch=1)
    assert states.produce(0, epoch=1) == 2
    assert states.produce(0, epoch=1) == 2


@pytest.mark.rules("17")
def test_sequences_wrap(states: States) -> None:
    states.produce(LAST - 1, 3, leader_epoch=0)  # LAST - 1, LAST, 0
    assert states.produce(1) == 3
    assert states.produce(LAST - 1, 3) == 0
    other = States()
    other.produce(LAST, leader_epoch=0)
    assert other.produce(0) == 1


@pytest.mark.mutant("unknown_producer_begins_anywhere")
@pytest.mark.rules("17")
def test_a_producer_that_was_never_here_begins_at_zero_under_a_later_leader(states: States) -> None:
    """Its earlier batches went to an earlier leader and are lost; an ack of this batch would suggest otherwise."""
    with pytest.raises(OutOfOrderSequenceNumberError, match=r"producer 7 .* sequence number 3, .* no earlier records"):
        states.produce(3)
    assert states.produce(0, epoch=2) == 0
    assert states.produce(1, epoch=2) == 1
    with pytest.raises(OutOfOrderSequenceNumberError):
        states.produce(1, producer_id=8)


@pytest.mark.rules("17")
def test_a_first_leader_takes_an_unknown_producer_anywhere(states: States) -> None:
    """As in Kafka. This happens when a topic is deleted and created again while a producer uses it."""
    assert states.produce(55, epoch=3, leader_epoch=0) == 0


@pytest.mark.rules("17")
def test_a_producer_that_may_have_been_forgotten_may_begin_anywhere(states: States) -> None:
    states.produce(0, producer_id=20)
    states.produce(0, producer_id=30)
    for now in (0, 1000):
        expire(states.states, now, 1000)
    states.produce(0, producer_id=10)
    for now in (2000, 3000):
        expire(states.states, now, 1000)
    assert states.states.forgotten_up_to == 30
    assert states.produce(5, producer_id=30) == 3
    assert states.produce(6, producer_id=29) == 4  # the log no longer knows whether this producer was here
    with pytest.raises(OutOfOrderSequenceNumberError):
        states.produce(1, producer_id=31)


@pytest.mark.rules("17")
def test_the_longest_idle_producer_is_forgotten_when_there_are_too_many(
    states: States, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(producer_state, "PRODUCERS_MAX", 3)
    for producer_id in (10, 11, 12):
        states.produce(0, producer_id=producer_id)
    states.produce(1, producer_id=10)
    assert (list(states.states), states.states.forgotten_up_to) == ([11, 12, 10], NO_PRODUCER)
    assert states.produce(0, producer_id=13) == 4
    assert (list(states.states), states.states.forgotten_up_to) == ([12, 10, 13], 11)
    assert states.produce(0, producer_id=12) == 2  # the others are still known
    assert states.produce(1, producer_id=11) == 5
    with pytest.raises(OutOfOrderSequenceNumberError):
        states.produce(1, producer_id=14)


def test_of_too_many_none_is_forgotten_that_has_a_transaction_open(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(producer_state, "PRODUCERS_MAX", 2)
    states = ProducerStates()
    for producer_id, attributes in enumerate([TRANSACTIONAL_FLAG, 0, 0, TRANSACTIONAL_FLAG, TRANSACTIONAL_FLAG]):
        states.record(header(0, producer_id=producer_id, attributes=attributes), producer_id, 1000)
    assert list(states) == [0, 3, 4]


@pytest.mark.rules("17")
@pytest.mark.parametrize("snapshots", [True, False])
def test_a_restart_and_a_follower_forget_the_same_producers(monkeypatch: pytest.MonkeyPatch, snapshots: bool) -> None:
    monkeypatch.setattr(producer_state, "PRODUCERS_MAX", 5)
    disk = FakeFileSystem()
    log, follower = new_log(disk), new_log(FakeFileSystem())
    sequences = Counter[int]()
    for producer_id in Random(1).choices(range(9), k=40):
        append(log, producer_id=producer_id, base_sequence=sequences[producer_id])
        sequences[producer_id] += 1
    while follower.log_end_offset < 40:
        follower.append_as_follower(log.read(follower.log_end_offset, max_bytes=1 << 20, end_offset=Offset(40)))
    if not snapshots:
        _remove_snapshots(disk)
    again = reopened(disk, recovery_point=30)
    assert len(again.derived.producers) == 5
    assert again.derived.producers.encode() == follower.derived.producers.encode() == log.derived.producers.encode()


def test_a_snapshot_of_too_many_in_another_order_keeps_who_wrote_last(
    states: States, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Kafka has no maximum, and writes producers in any order."""
    for producer_id in (10, 11, 12):
        states.produce(0, producer_id=producer_id)
    states.produce(1, producer_id=10)
    states.states._entries.move_to_end(10, last=False)
    data = states.states.encode()
    monkeypatch.setattr(producer_state, "PRODUCERS_MAX", 2)
    decoded = ProducerStates.decode(data, Offset(4))
    assert (list(decoded), decoded.forgotten_up_to) == ([12, 10], 11)


@pytest.mark.rules("17")
@pytest.mark.parametrize(("start", "mark"), [(0, NO_PRODUCER), (1, ANY_PRODUCER)])
def test_a_log_that_starts_over_past_zero_may_lack_any_producer(states: States, start: int, mark: int) -> None:
    assert ProducerStates(start).forgotten_up_to == mark
    states.produce(0)
    states.states.clear(Offset(start))
    assert (len(states.states), states.states.forgotten_up_to) == (0, mark)


def test_a_batch_without_a_sequence_is_refused(states: States) -> None:
    with pytest.raises(InvalidRecordError):
        states.produce(-1)


def test_what_a_follower_records_is_never_refused() -> None:
    states = ProducerStates()
    for offset, (sequence, epoch) in enumerate([(0, 5), (9, 5), (3, 2), (0, 6)]):
        states.record(header(sequence, epoch=epoch), offset, 1000)
    entry = states.get(7)
    assert entry is not None and entry.epoch == 6 and len(entry.batches) == 1


@pytest.mark.rules("28")
def test_idle_producers_expire_by_the_monotonic_clock(states: States) -> None:
    states.produce(0)
    assert expire(states.states, 0, 1000) == 0
    assert expire(states.states, 999, 1000) == 0
    states.produce(1)
    assert expire(states.states, 5000, 1000) == 0  # seen since the last check
    assert expire(states.states, 6000, 1000) == 1
    assert (len(states.states), states.states.forgotten_up_to) == (0, 7)


def test_an_open_transaction_keeps_its_producer() -> None:
    states = ProducerStates()
    states.record(header(0, attributes=TRANSACTIONAL_FLAG), 0, 1000)
    for now in (0, 10_000):
        assert expire(states, now, 1000) == 0
    entry = states.get(7)
    assert entry is not None and entry.transaction_start == 0


def test_the_snapshot_is_kafkas(states: States) -> None:
    states.produce(3, 2, leader_epoch=0)
    data = states.states.encode()
    body = struct.pack(">iqhiqiqiq", 1, 7, 0, 4, 1, 1, 1000, -1, -1)
    assert data[6:].startswith(body)
    assert data[:6] == struct.pack(">hI", 1, crc32c(data[6:]))
    states.produce(5, leader_epoch=0)
    # The earlier batch follows Kafka's entries, where Kafka's reader ignores it.
    assert states.states.encode()[6:].startswith(struct.pack(">iqhiqiqiq", 1, 7, 0, 5, 2, 0, 1000, -1, -1))


@pytest.mark.rules("17")
def test_a_snapshot_says_whom_it_may_lack_and_one_of_kafkas_may_lack_any(states: States) -> None:
    states.produce(0)
    states.produce(1)
    for mark in (NO_PRODUCER, 12, ANY_PRODUCER):
        states.states.forgotten_up_to = mark
        decoded = ProducerStates.decode(states.states.encode(), Offset(0))
        assert decoded.forgotten_up_to == mark
        assert list(decoded) == [7]
    body = struct.pack(">iqhiqiqiq", 1, 7, 0, 4, 1, 1, 1000, -1, -1)
    older = ProducerStates.decode(struct.pack(">hI", 1, crc32c(body)) + body, Offset(0))
    assert older.forgotten_up_to == ANY_PRODUCER
    assert older.check(header(9, producer_id=8), False) is None


@pytest.mark.job("slow")
@given(
    st.lists(st.tuples(st.integers(0, 3), st.integers(0, 2), st.integers(0, LAST), st.integers(1, 4), st.booleans())),
    st.data(),
)
def test_snapshots_come_back_and_damage_is_noticed(
    batches: list[tuple[int, int, int, int, bool]], data: st.DataObject
) -> None:
    states = ProducerStates()
    offset = 0
    for producer, epoch, sequence, count, transactional in batches:
        attributes = TRANSACTIONAL_FLAG if transactional else 0
        states.record(header(sequence, count, epoch=epoch, producer_id=producer, attributes=attributes), offset, offset)
        offset += count
    encoded = states.encode()
    decoded = ProducerStates.decode(encoded, Offset(offset))
    assert decoded.encode() == encoded and decoded.end_offset == offset
    assert [decoded.get(each).batches for each in decoded] == [states.get(each).batches for each in states]  # type: ignore[union-attr]
    position = data.draw(st.integers(0, len(encoded) - 1))
    with pytest.raises(CorruptFileError):
        ProducerStates.decode(encoded[:position], Offset(0))
    damaged = bytearray(encoded)
    damaged[position] ^= data.draw(st.integers(1, 255))
    with pytest.raises(CorruptFileError):
        ProducerStates.decode(bytes(damaged), Offset(0))


@pytest.mark.rules("17")
@pytest.mark.parametrize("clean", [True, False])
def test_the_last_five_batches_are_known_after_a_restart(clean: bool) -> None:
    disk = FakeFileSystem()
    log = new_log(disk)
    for number in range(30):
        append(log, b"%d" % number, producer_id=4, base_sequence=number)
    if clean:
        log.close()
    again = reopened(disk, clean=clean, recovery_point=log.log_end_offset if clean else 0)
    for number in range(25, 30):
        response = append(again, b"%d" % number, producer_id=4, base_sequence=number)
        assert (response.base_offset, response.duplicate) == (number, True)
    with pytest.raises(OutOfOrderSequenceNumberError):
        append(again, b"gap", producer_id=4, base_sequence=31)
    assert append(again, b"next", producer_id=4, base_sequence=30).base_offset == 30


@pytest.mark.rules("17")
def test_truncation_takes_the_state_back() -> None:
    log = new_log(FakeFileSystem())
    for number in range(30):
        append(log, b"%d" % number, producer_id=4, base_sequence=number)
    log.truncate_to(Offset(12))
    response = append(log, b"11", producer_id=4, base_sequence=11)
    assert (response.base_offset, response.duplicate) == (11, True)
    assert append(log, b"12", producer_id=4, base_sequence=12).base_offset == 12
    log.truncate_fully_and_start_at(Offset(100))
    assert append(log, b"any", epoch=1, producer_id=4, base_sequence=77).base_offset == 100


@pytest.mark.rules("17")
def test_retention_forgets_no_producer() -> None:
    log = new_log(FakeFileSystem())
    for number in range(30):
        append(log, b"%d" % number, producer_id=number // 10, base_sequence=number % 10, timestamp=number)
    assert apply_retention(log, 10**15, Offset(30)) > 3
    assert log.log_start_offset == 30
    with pytest.raises(OutOfOrderSequenceNumberError):
        append(log, b"gap", producer_id=0, base_sequence=11)
    log.close()


@pytest.mark.rules("17")
def test_a_producer_whose_batches_were_all_truncated_begins_at_zero() -> None:
    log = new_log(FakeFileSystem())
    for number in range(20):
        append(log, b"%d" % number, producer_id=number // 10, base_sequence=number % 10)
    for end in (10, 0):
        log.truncate_to(Offset(end))
        with pytest.raises(OutOfOrderSequenceNumberError):
            append(log, b"next", epoch=1, producer_id=end // 10, base_sequence=10)
    assert append(log, b"first", epoch=1, producer_id=1, base_sequence=0).base_offset == 0


@pytest.mark.rules("17")
@pytest.mark.parametrize("clean", [True, False])
@pytest.mark.parametrize("snapshots", [True, False])
def test_a_restart_knows_who_was_never_here(clean: bool, snapshots: bool) -> None:
    disk = FakeFileSystem()
    log = new_log(disk)
    for number in range(30):
        append(log, b"%d" % number, producer_id=4, base_sequence=number)
    if clean:
        log.close()
    if not snapshots:
        _remove_snapshots(disk)
    again = reopened(disk, clean=clean, recovery_point=30 if clean else 15)
    with pytest.raises(OutOfOrderSequenceNumberError):
        append(again, b"lost", epoch=1, producer_id=5, base_sequence=1)
    assert append(again, b"first", epoch=1, producer_id=5, base_sequence=0).base_offset == 30


@pytest.mark.rules("17")
@pytest.mark.parametrize("snapshots", [True, False])
def test_without_a_snapshot_what_retention_took_may_have_held_any_producer(snapshots: bool) -> None:
    disk = FakeFileSystem()
    log = new_log(disk)
    for number in range(30):
        append(log, b"%d" % number, producer_id=4, base_sequence=number)
    apply_retention(log, 10**15, Offset(20))
    assert log.segments.base_offset > 0
    log.close()
    if not snapshots:
        _remove_snapshots(disk)
    again = reopened(disk, clean=True)
    assert again.derived.producers.forgotten_up_to == (NO_PRODUCER if snapshots else ANY_PRODUCER)


def _remove_snapshots(disk: FakeFileSystem) -> None:
    found = [path for path in disk.files if path.endswith(".snapshot")]
    assert found
    for path in found:
        disk.remove(path)
