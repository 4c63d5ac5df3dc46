"""Checks each record that a coordinator writes to __transaction_state: T6, T16, T21, T22 and T30.

T6   a Prepare is followed by Complete with the same result
T16  Complete is written only when each partition has its marker on all replicas in sync, or is deleted
T21  producer id and epoch of a transactional id only ever move on
T22  the highest epoch never reaches a client
T30  an id is forgotten only when it has no transaction
"""

from collections.abc import Callable
from typing import Final

from klamm.broker.log.partition_log import PartitionLog
from simulator.oracles.breach import Report
from simulator.oracles.transactions.log_view import LogView
from simulator.oracles.transactions.state_record import AT_REST, PREPARED, State, StateRecord, read_key, read_value

_BEFORE: Final[dict[State, tuple[State | None, ...]]] = {
    State.EMPTY: (None, *AT_REST),
    State.ONGOING: (State.ONGOING, *AT_REST),
    State.PREPARE_COMMIT: (State.ONGOING,),
    State.PREPARE_ABORT: (State.ONGOING, *AT_REST),
    State.COMPLETE_COMMIT: (State.PREPARE_COMMIT,),
    State.COMPLETE_ABORT: (State.PREPARE_ABORT,),
}
"""From which states each one may be entered; None: the id is new."""

type Move = tuple[str, StateRecord | None, StateRecord]
"""A transactional id, with its record before (None: it is new) and its record now."""
type IsMarked = Callable[[str, int, StateRecord], bool]
"""True if a partition has the marker of this Prepare record on all its replicas in sync, or no longer exists."""


def is_marked(log: PartitionLog, prepared: StateRecord, leaders_view: LogView | None) -> bool:
    """True if a replica has the marker of this Prepare record, or its log begins after that, because retention has
    removed the marker before the replica came back. `leaders_view` tells where the marker was.
    """
    entry = log.derived.producers.get(prepared.producer_id)
    if entry is not None:
        return entry.epoch >= prepared.producer_epoch and entry.transaction_start is None
    marked = None if leaders_view is None else leaders_view.marked.get(prepared.producer_id)
    if marked is None:
        return log.log_start_offset > 0  # the leader has deleted it too; if it never had it, its own log shows that
    return marked.epoch >= prepared.producer_epoch and marked.offset < log.log_start_offset


class DecisionOracle:
    """Tell it of the records of each log in their order. `log` names a log under one leadership."""

    def __init__(self, report: Report, is_marked: IsMarked, epoch_max: int = 32_767) -> None:
        self._report = report
        self._is_marked = is_marked
        self._epoch_max = epoch_max
        self._last: dict[object, dict[str, StateRecord]] = {}

    def knows(self, log: object) -> bool:
        return log in self._last

    def found(self, log: object, records: list[tuple[bytes, bytes | None]]) -> None:
        """The records that are in a log when a leader begins to write to it."""
        last = self._last[log] = {}
        for key, value in records:
            if value is None:
                last.pop(read_key(key), None)
            else:
                last[read_key(key)] = read_value(value)

    def of(self, log: object) -> dict[str, StateRecord]:
        """The last record of each transactional id."""
        return self._last.get(log, {})

    def wrote(
        self, where: str, log: object, key: bytes, value: bytes | None, *, is_deposed: bool = False
    ) -> Move | None:
        """A coordinator has written one record. Returns what it changed, unless the id is forgotten now.

        `is_deposed`: its successor has written already, so this record will be truncated. The successor may have begun
        the next transaction, so the partitions no longer show whether they had the marker (T16).
        """
        transactional_id = read_key(key)
        last = self._last.setdefault(log, {})
        before = last.get(transactional_id)
        if value is None:
            if before is not None and before.state not in AT_REST:
                self._report("T30", f"{where}: {transactional_id} was forgotten in {before.state.name}")
            last.pop(transactional_id, None)
            return None
        record = last[transactional_id] = read_value(value)
        self._check_move(f"{where}: {transactional_id}", before, record, is_deposed)
        return transactional_id, before, record

    def _check_move(self, what: str, before: StateRecord | None, record: StateRecord, is_deposed: bool) -> None:
        if record == before:
            return  # written again, because nobody knew what had become of the first one
        if before is not None and before.state in AT_REST and record == before._replace(updated_ms=record.updated_ms):
            return  # the id of a connected producer is kept from expiring
        if (None if before is None else before.state) not in _BEFORE[record.state]:
            came = "nothing" if before is None else before.state.name
            self._report("T6", f"{what} has {record.state.name} after {came}")
        if record.state not in PREPARED and record.producer_epoch >= self._epoch_max:
            self._report("T22", f"{what} has epoch {record.producer_epoch} in {record.state.name}")
        if before is None:
            return
        same_id = record.producer_id == before.producer_id
        if same_id and record.producer_epoch < before.producer_epoch:
            self._report("T21", f"{what} went back from epoch {before.producer_epoch} to {record.producer_epoch}")
        if not same_id and record.producer_id in (before.previous_producer_id, -1):
            self._report("T21", f"{what} went back from producer id {before.producer_id} to {record.producer_id}")
        if before.state in PREPARED and record.state not in PREPARED and not is_deposed:
            for topic, partition in sorted(before.partitions):
                if not self._is_marked(topic, partition, before):
                    self._report("T16", f"{what} is {record.state.name}, and {topic}-{partition} lacks its marker")
