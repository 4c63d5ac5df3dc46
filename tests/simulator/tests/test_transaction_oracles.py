"""The oracles of transactions: each reports what it should, and nothing else."""

import struct
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest
from harness.record_batches import record_batch
from klamm.proto.identifiers import LeaderEpoch, ProducerEpoch, ProducerId
from klamm.proto.records.batch import RecordBatchHeader, parse_header, set_offset_and_epoch
from klamm.proto.records.transaction_marker import TransactionMarker, encode_marker, read_marker
from simulator.ledger import Place, Poll, Send, Transaction
from simulator.oracles.transactions.committed_reader import committed_records
from simulator.oracles.transactions.decision_oracle import DecisionOracle, is_marked
from simulator.oracles.transactions.log_view import Fate, FatedRecord, LogView, Marked, read_fates
from simulator.oracles.transactions.outcome_oracle import Evidence, Found, OutcomeOracle
from simulator.oracles.transactions.state_record import State, read_key, read_value

PRODUCER, OTHER = ProducerId(7), ProducerId(8)


class Reports(list[str]):
    """The rules that were reported."""

    def __call__(self, rule: int | str, text: str) -> None:
        assert text
        self.append(str(rule))


def data(offset: int, value: bytes, producer_id: int = PRODUCER, epoch: int = 0) -> bytearray:
    return record_batch(
        [value], base_offset=offset, producer_id=producer_id, producer_epoch=epoch, base_sequence=0, transactional=True
    )


def marker(offset: int, *, commits: bool, producer_id: ProducerId = PRODUCER, epoch: int = 1) -> bytearray:
    batch = encode_marker(TransactionMarker(producer_id, ProducerEpoch(epoch), LeaderEpoch(0), commits), 0)
    set_offset_and_epoch(batch, offset, 0)
    return batch


def log(*batches: bytearray) -> list[tuple[RecordBatchHeader, bytes]]:
    return [(parse_header(batch), bytes(batch)) for batch in batches]


# --- logs -------------------------------------------------------------------------------------------------------


def test_a_record_has_the_fate_of_the_next_marker_of_its_producer() -> None:
    batches = log(
        data(0, b"a"), data(1, b"b", OTHER), marker(2, commits=False), data(3, b"c", epoch=1),
        marker(4, commits=True, producer_id=OTHER), record_batch([b"plain"], base_offset=5),
    )  # fmt: skip
    fates = {record.value: record.fate for record in read_fates(batches)}
    assert fates == {b"a": Fate.ABORTED, b"b": Fate.COMMITTED, b"c": Fate.OPEN, b"plain": Fate.COMMITTED}


def test_the_last_stable_offset_is_before_the_first_undecided_record() -> None:
    view = LogView()
    for header, batch in log(data(0, b"a"), data(1, b"b", OTHER), marker(2, commits=True), data(3, b"c", epoch=1)):
        view.take(header, read_marker(batch, header))
    assert view.last_stable_offset(high_watermark=2, log_start_offset=0) == 0  # the marker may still be lost
    assert view.last_stable_offset(high_watermark=4, log_start_offset=0) == 1
    assert view.last_stable_offset(high_watermark=4, log_start_offset=2) == 2


def test_a_reader_drops_an_aborted_transaction_up_to_its_marker() -> None:
    records = bytes(
        data(0, b"a") + marker(1, commits=False) + data(2, b"b", epoch=1) + marker(3, commits=True, epoch=2)
    )
    assert committed_records(records, [(PRODUCER, 0)], 0) == ([(2, b"b")], 4)
    assert committed_records(records, None, 0) == ([(0, b"a"), (2, b"b")], 4)


# --- decisions --------------------------------------------------------------------------------------------------


def key(transactional_id: str) -> bytes:
    return struct.pack(f">hh{len(transactional_id)}s", 0, len(transactional_id), transactional_id.encode())


def value(
    state: State, epoch: int, partitions: bytes = b"\xff\xff\xff\xff", producer_id: int = PRODUCER, updated_ms: int = 1
) -> bytes:
    return struct.pack(">hqhib", 0, producer_id, epoch, 60_000, state) + partitions + struct.pack(">qq", updated_ms, 2)


ONE_PARTITION = struct.pack(">ih1sii", 1, 1, b"t", 1, 3)


def test_kafkas_records_are_read() -> None:
    assert read_key(key("id")) == "id"
    classic = read_value(value(State.ONGOING, 4, ONE_PARTITION))
    assert (classic.state, classic.producer_epoch, classic.partitions) == (State.ONGOING, 4, {("t", 3)})
    tags = bytes((2, 2, 2, 0, 2, 1, 8)) + struct.pack(">q", 99)  # client version 2, next producer id 99
    flexible = (
        struct.pack(">hqhib", 1, PRODUCER, 4, 60_000, State.ONGOING)
        + bytes((2, 2)) + b"t" + bytes((2,)) + struct.pack(">i", 3) + b"\0" + struct.pack(">qq", 1, 2) + tags
    )  # fmt: skip
    found = read_value(flexible)
    assert (found.partitions, found.client_version, found.next_producer_id) == ({("t", 3)}, 2, 99)


def decisions(reports: Reports, *, marked: bool = True) -> Callable[[bytes | None], None]:
    oracle = DecisionOracle(reports, lambda *_: marked, epoch_max=10)
    return lambda written: oracle.wrote("log", "log", key("id"), written) and None


def test_a_transaction_takes_its_course() -> None:
    reports = Reports()
    write = decisions(reports)
    for state, epoch in (
        (State.EMPTY, 0), (State.ONGOING, 0), (State.PREPARE_COMMIT, 1), (State.COMPLETE_COMMIT, 1),
        (State.ONGOING, 1), (State.PREPARE_ABORT, 10),
    ):  # fmt: skip
        write(value(state, epoch))
    write(value(State.COMPLETE_ABORT, 0, producer_id=9))
    write(None)
    assert reports == []


def test_an_id_at_rest_may_be_written_again_with_nothing_but_a_new_time() -> None:
    reports = Reports()
    write = decisions(reports)
    for state in (State.EMPTY, State.PREPARE_ABORT, State.COMPLETE_ABORT):
        write(value(state, 1))
    write(value(State.COMPLETE_ABORT, 1, updated_ms=5))
    assert reports == []
    write(value(State.COMPLETE_ABORT, 2, updated_ms=6))
    assert reports == ["T6"]


@pytest.mark.parametrize(
    ("first", "then", "rule"),
    [
        ((State.EMPTY, 0), (State.PREPARE_COMMIT, 1), "T6"),
        ((State.PREPARE_COMMIT, 1), (State.COMPLETE_ABORT, 1), "T6"),
        ((State.EMPTY, 3), (State.ONGOING, 2), "T21"),
        ((State.EMPTY, 3), (State.EMPTY, 10), "T22"),
    ],
)
def test_a_wrong_step_is_reported(first: tuple[State, int], then: tuple[State, int], rule: str) -> None:
    reports = Reports()
    write = decisions(reports)
    if first[0] is State.PREPARE_COMMIT:
        write(value(State.EMPTY, 0))
        write(value(State.ONGOING, 0))
    write(value(*first))
    write(value(*then))
    assert reports == [rule]


@pytest.mark.rules("T16", "T30")
def test_a_completion_without_all_markers_and_an_id_forgotten_too_early_are_noticed() -> None:
    reports = Reports()
    write = decisions(reports, marked=False)
    for state in (State.EMPTY, State.ONGOING, State.PREPARE_COMMIT, State.COMPLETE_COMMIT):
        write(value(state, 0, ONE_PARTITION))
    write(value(State.ONGOING, 0))
    write(None)
    assert reports == ["T16", "T30"]


# --- outcomes ---------------------------------------------------------------------------------------------------


def judged(*places: tuple[bytes, Fate], asked: bool | None, confirmed: bool | None, acked: int = 2) -> list[str]:
    """The rules that a transaction with the values a and b breaks."""
    transaction = Transaction("id#0", "id", began_s=0.0, asked=asked, confirmed=confirmed)
    for index, name in enumerate((b"a", b"b")):
        send = Send("id", Place("t", 0), name, None, True, 0.0, acked_s=1.0 if index < acked else None)
        transaction.sends.append(send)
    evidence: dict[bytes, list[Found]] = {}
    for name, fate in places:
        evidence.setdefault(name, []).append(Found("t-0", len(evidence), fate))
    known: Evidence = evidence
    reports = Reports()
    OutcomeOracle(reports).judge(transaction, known)
    return reports


@pytest.mark.rules("T16")
@pytest.mark.parametrize(
    ("epoch", "is_open", "log_start", "marked", "expected"),
    [
        (4, False, 0, None, True),
        (4, True, 0, None, False),  # the marker has not arrived
        (3, False, 0, None, False),  # it has that of the transaction before
        (None, False, 0, Marked(4, False, 7), False),
        (None, False, 7, Marked(4, False, 7), False),  # the marker is in its log, so it should know the producer
        (None, False, 8, Marked(4, False, 7), True),  # retention had removed the marker when the replica came back
        (None, False, 8, Marked(3, False, 7), False),
        (None, False, 8, None, True),
        (None, False, 0, None, False),
    ],
)
def test_the_oracle_knows_which_replicas_have_a_marker(
    epoch: int | None, is_open: bool, log_start: int, marked: Marked | None, expected: bool
) -> None:
    entry = None if epoch is None else SimpleNamespace(epoch=epoch, transaction_start=5 if is_open else None)
    log: Any = SimpleNamespace(
        log_start_offset=log_start, derived=SimpleNamespace(producers={} if entry is None else {9: entry})
    )
    view = LogView()
    if marked is not None:
        view.marked[9] = marked
    prepared: Any = SimpleNamespace(producer_id=9, producer_epoch=4)
    assert is_marked(log, prepared, view) is expected


def test_transactions_that_went_well() -> None:
    both = (b"a", Fate.COMMITTED), (b"b", Fate.COMMITTED)
    neither = (b"a", Fate.ABORTED), (b"b", Fate.ABORTED)
    assert judged(*both, asked=True, confirmed=True) == []
    assert judged(*both, asked=True, confirmed=None) == []
    assert judged(*neither, asked=True, confirmed=None) == []
    assert judged(*neither, asked=False, confirmed=False) == []
    assert judged(asked=None, confirmed=None, acked=0) == []
    assert judged((b"a", Fate.ABORTED), asked=None, confirmed=None, acked=1) == []


def test_what_is_wrong_with_a_transaction() -> None:
    yes, no = Fate.COMMITTED, Fate.ABORTED
    assert judged((b"a", yes), (b"b", no), asked=True, confirmed=None) == ["T1"]
    assert judged((b"a", yes), asked=True, confirmed=None) == ["T1"]
    assert judged((b"a", yes), (b"b", yes), asked=False, confirmed=None) == ["T2"]
    assert judged((b"a", yes), (b"b", yes), asked=None, confirmed=None) == ["T2"]
    assert judged((b"a", no), (b"b", no), asked=True, confirmed=True) == ["T4"]
    assert judged((b"a", yes), (b"b", yes), asked=True, confirmed=False) == ["T5"]
    assert judged((b"a", Fate.OPEN), (b"b", no), asked=False, confirmed=False) == ["T9"]
    assert judged((b"a", yes), (b"b", yes), (b"b", yes), asked=True, confirmed=True) == ["T13"]


def poll(offset: int, name: bytes, at_s: float = 5.0) -> Poll:
    return Poll("reader", Place("t", 0), 0, offset, name, None, at_s, read_committed=True)


def test_readers_of_committed_records_get_all_of_them_and_no_others() -> None:
    transaction = Transaction("id#0", "id", 0.0, asked=True, asked_s=2.0)
    records = [
        FatedRecord(offset, None, name, fate, (7, 0))
        for offset, name, fate in (
            (0, b"a", Fate.COMMITTED), (1, b"x", Fate.ABORTED), (3, b"b", Fate.COMMITTED), (4, b"c", Fate.COMMITTED)
        )
    ]  # fmt: skip
    sent = dict.fromkeys((b"a", b"b", b"c"), transaction)

    def read(*polls: Poll, deleted_below: int = 0) -> list[str]:
        reports = Reports()
        OutcomeOracle(reports).reads("t-0", records, polls, sent, deleted_below)
        return reports

    assert read(poll(0, b"a"), poll(3, b"b"), poll(4, b"c")) == []
    assert read(poll(1, b"x")) == ["T3"]
    assert read(poll(0, b"a"), poll(4, b"c"), deleted_below=3) == ["T18"]
    assert read(poll(0, b"a"), poll(4, b"c"), deleted_below=4) == []
    assert read(poll(0, b"a", at_s=1.0)) == ["T3"]
    assert read(poll(0, b"a"), poll(4, b"c")) == ["T18"]
