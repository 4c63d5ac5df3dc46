"""What a thread of the workload writes to its journal, tested with a fake client."""

import itertools
import threading
import time
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from random import Random

import pytest

from campaigns.clients.client import ClientError, Ownership, PartitionKey, PolledRecord, PollResult, Sending, SendResult
from campaigns.clients.connection import Connection, write_connection
from campaigns.clients.journal import Journal, read_journal
from campaigns.clients.worker import PROCESSES_PER_WORKER, SENDS_MAX, VALUES_PER_PROCESS, Worker
from campaigns.history.checker import check
from campaigns.history.history import Operation, Polled, Rebalance

PARTITIONS: list[PartitionKey] = [("orders", 0), ("orders", 1), ("visits", 0)]


class FakeClient:
    """Keeps what it is sent, gives it back, and breaks after some operations."""

    keeps_subscription = False

    def __init__(self, log: dict[PartitionKey, list[bytes]], operations: int, stopping: threading.Event) -> None:
        self._log = log
        self._left = operations
        self._stopping = stopping
        self._positions: dict[PartitionKey, int] = {}
        self._ownerships: list[Ownership] = []
        self._late: list[tuple[Sending, int, SendResult]] = []
        self.ahead = 0  # offsets that were there before
        self.mute = False  # it never answers
        self.sends = 0
        self.fatal = False
        self.closed = False

    def _operation(self) -> bool:
        self._left -= 1
        if self._left <= 0 and not self.fatal:
            self._stopping.set()
        return self._left <= 0 and self.fatal

    def send(self, records: Sequence[tuple[PartitionKey, bytes]]) -> Sending:
        broken = self._operation()
        self.sends += 1
        sending = Sending(len(records))
        for index, (topic_partition, value) in enumerate(records):
            self._log[topic_partition].append(value)
            outcome = "unknown" if len(self._log[topic_partition]) % 5 == 0 else "ok"
            offset = self.ahead + len(self._log[topic_partition]) - 1 if outcome == "ok" else None
            result = SendResult(outcome, offset, 0, None, broken)  # type: ignore[arg-type]
            self._late.append((sending, index, result))
        if self._left <= 0:
            self._tell()  # nobody polls any more
        return sending

    def poll(self) -> PollResult:
        result = PollResult(fatal=self._operation())
        self._tell()  # answers come when the caller is at something else
        result.ownerships, self._ownerships = self._ownerships, []
        for topic_partition, offset in self._positions.items():
            found = self._log[topic_partition][offset - self.ahead :] if offset >= self.ahead else [b"1"]
            result.records += [
                PolledRecord(topic_partition, offset + index, value) for index, value in enumerate(found)
            ]
            self._positions[topic_partition] = offset + len(found)
        return result

    def _tell(self) -> None:
        if not self.mute:
            for sending, index, response in self._late:
                sending.respond(index, replace(response, ended_ns=time.monotonic_ns()))
            self._late = []

    def assign(self, positions: Mapping[PartitionKey, int]) -> None:
        self._positions = dict(positions)

    def subscribe(self, topics: Sequence[str]) -> None:
        assert topics == ["orders", "visits"]
        self._positions = {PARTITIONS[0]: 0}
        self._ownerships = [Ownership((), (PARTITIONS[0],), 0)]

    def commit(self, positions: Mapping[PartitionKey, int]) -> None:
        raise ClientError("failed", "the group rebalances")

    def committed(self, topic_partitions: Sequence[PartitionKey]) -> dict[PartitionKey, int | None]:
        return dict.fromkeys(topic_partitions)

    def close(self) -> None:
        self.closed = True


def work(
    tmp_path: Path,
    lives: Sequence[int],
    seed: int = 1,
    *,
    mute: bool = False,
    ahead: int = 0,
    is_outdated: Callable[[], bool] = lambda: False,
) -> tuple[list[Operation], list[FakeClient]]:
    """A worker whose clients end after these numbers of operations: each but the last one by a fatal error.

    `mute`: the first one never answers. `ahead`: the first offset of each partition.
    """
    log: dict[PartitionKey, list[bytes]] = {topic_partition: [] for topic_partition in PARTITIONS}
    stopping = threading.Event()
    clients: list[FakeClient] = []

    def connect(client_id: str) -> FakeClient:
        if len(clients) == 1 and client_id.endswith("01") and not refused:
            refused.append(client_id)
            raise ClientError("failed", "nobody is there yet")
        clients.append(FakeClient(log, lives[len(clients)], stopping))
        clients[-1].fatal = len(clients) < len(lives)
        clients[-1].mute = mute and len(clients) == 1
        clients[-1].ahead = ahead
        return clients[-1]

    refused: list[str] = []
    journal = Journal(tmp_path / "journal")
    Worker(
        first_process=300,
        library="klamm",
        group="readers",
        partitions=PARTITIONS,
        journal=journal,
        connect=connect,
        random=Random(seed),
        pace_s=0.0,
        stopping=stopping,
        is_outdated=is_outdated,
    ).run()
    journal.close()
    return list(read_journal(tmp_path / "journal", None)), clients


def test_values_are_unique_and_name_their_process(tmp_path: Path) -> None:
    operations, _ = work(tmp_path, [300])
    values = [sent.value for operation in operations for sent in operation.sends]
    assert values and values == [300 * VALUES_PER_PROCESS + n for n in range(1, len(values) + 1)]


def test_sends_are_in_flight_beside_one_another(tmp_path: Path) -> None:
    operations, _ = work(tmp_path, [600])
    sends = [operation for operation in operations if operation.kind == "send"]
    in_flight = [
        sum(other.began_ns <= one.began_ns <= other.ended_ns for other in sends[max(0, index - 50) : index + 1])
        for index, one in enumerate(sends)
    ]
    assert 3 <= max(in_flight) <= SENDS_MAX
    assert check(operations).counts.total() == 0, "and keep to the rules of a history"


def test_sends_that_are_never_answered_keep_it_from_sending_more(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("campaigns.clients.worker._SETTLE_SECONDS", 0.0)
    operations, clients = work(tmp_path, [40, 60], mute=True)
    assert clients[0].sends == SENDS_MAX
    first = [operation for operation in operations if operation.process == 300 and operation.kind == "send"]
    assert len(first) == SENDS_MAX
    assert {sent.outcome for operation in first for sent in operation.sends} == {"unknown"}


def test_an_assignment_far_behind_is_abandoned(tmp_path: Path) -> None:
    operations, _ = work(tmp_path, [60], ahead=1_000_000, seed=5)
    assigned = [operation for operation in operations if operation.kind == "assign"]
    began_at = [position.offset for operation in assigned for position in operation.positions]
    assert 0 in began_at, "where nothing is known of a partition, it begins at the beginning"
    assert any(offset is not None and offset > 900_000 for offset in began_at)


def test_every_outcome_is_written(tmp_path: Path) -> None:
    operations, clients = work(tmp_path, [600])
    kinds = Counter(operation.kind for operation in operations)
    assert set(kinds) == {"send", "poll", "assign", "subscribe", "commit", "committed"}
    assert {sent.outcome for operation in operations for sent in operation.sends} == {"ok", "unknown"}
    assert {operation.outcome for operation in operations if operation.kind == "commit"} == {"failed"}
    assert all(operation.group == "readers" for operation in operations if operation.kind == "commit")
    assert any(Rebalance((), operation.rebalances[0].assigned, 0) for operation in operations if operation.rebalances)
    polled = {record for operation in operations for record in operation.polls}
    acked = {
        Polled(sent.partition, sent.offset, sent.value)
        for operation in operations
        for sent in operation.sends
        if sent.offset is not None
    }
    assert {record for record in polled if record in acked}, "what was sent is what was polled"
    assert clients[0].closed


def test_a_client_that_fails_for_good_ends_its_process(tmp_path: Path) -> None:
    operations, clients = work(tmp_path, [40, 60])
    processes = [operation.process for operation in operations]
    assert set(processes) == {300, 301} and processes == sorted(processes)
    last_of_first = max(index for index, process in enumerate(processes) if process == 300)
    assert operations[last_of_first].kind == "crash"
    assert len(clients) == 2
    assert PROCESSES_PER_WORKER > 1


def test_a_client_with_an_old_password_makes_way_for_another(tmp_path: Path) -> None:
    looks = itertools.count()
    operations, clients = work(tmp_path, [10_000, 60], is_outdated=lambda: next(looks) == 20)
    assert len(clients) == 2 and {operation.process for operation in operations} == {300, 301}
    assert check(operations).counts.total() == 0


def test_each_thread_sees_for_itself_that_the_connection_has_changed(tmp_path: Path) -> None:
    path = tmp_path / "connection.json"
    write_connection(path, {"password": "old"})
    one, other = Connection(path), Connection(path)
    assert one.read() == other.read() == {"password": "old"}
    assert not one.has_changed()
    write_connection(path, {"password": "new"})
    assert one.has_changed() and one.read() == {"password": "new"}
    assert not one.has_changed() and other.has_changed()
