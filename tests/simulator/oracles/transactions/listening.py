"""Connects the oracles of logs and decisions to the code under test: every append of a leader is told to them."""

from collections.abc import Callable, Iterable
from dataclasses import replace
from typing import Any, Final

from klamm.broker.log.partition_log import PartitionLog
from klamm.broker.log.producers.producer_snapshots import ProducerSnapshots
from klamm.proto.identifiers import TopicPartition
from klamm.proto.records.batch import RecordBatchHeader, parse_header
from klamm.proto.records.codec import read_batch
from klamm.proto.records.transaction_marker import TransactionMarker
from simulator.oracles.hooks import Hooks
from simulator.oracles.transactions.decision_oracle import DecisionOracle
from simulator.oracles.transactions.log_oracle import TransactionLogOracle
from simulator.oracles.transactions.state_record import PREPARED, State, StateRecord

STATE_TOPIC: Final = "__transaction_state"


class TransactionEars:
    """Lives as long as its hooks."""

    def __init__(
        self,
        hooks: Hooks,
        logs: TransactionLogOracle,
        decisions: DecisionOracle,
        name: Callable[[PartitionLog], str],
        written: Callable[[PartitionLog], None] = lambda _: None,
        decided: Callable[[str, StateRecord | None, StateRecord], None] = lambda *_: None,
    ) -> None:
        """`name` describes a log for messages. `written` is called after each append, `decided` after each one that
        changes a transactional id, with its records before and now."""
        self._logs = logs
        self._decisions = decisions
        self._name = name
        self._written = written
        self._decided = decided
        self._states: dict[tuple[int, int], State] = {}  # by the coordinator's epoch and producer id
        self._newest: dict[TopicPartition, int] = {}  # the highest leader epoch that has written decisions or markers
        hooks.around(PartitionLog, "append_as_leader", self._append)
        hooks.around(PartitionLog, "append_marker", self._mark)
        hooks.after(ProducerSnapshots, "load_latest", self._snapshot_loaded)

    def _snapshot_loaded(self, states: Any, snapshots: ProducerSnapshots, *_: int) -> None:
        self._logs.snapshots_loaded[snapshots] = states.end_offset

    def _append(self, append: Callable[..., Any], log: PartitionLog, batch: Any, **named: Any) -> Any:
        header: RecordBatchHeader = named.get("header") or parse_header(batch)
        if header.is_control:
            return append(log, batch, **named)  # `_mark` has seen it
        view = self._logs.view(log, needed=header.is_transactional)
        is_state = log.topic_partition.topic == STATE_TOPIC
        key = (log, log.truncations, named["leader_epoch"])
        if is_state and not self._decisions.knows(key):
            self._decisions.found(key, _records(self._logs.read(log)))
        appended = append(log, batch, **named)
        if appended.duplicate:
            return appended
        if view is not None:
            self._logs.appended(self._name(log), view, replace(header, base_offset=int(appended.base_offset)))
        if is_state:
            is_deposed = self._note_writer(log, named["leader_epoch"])
            for record in read_batch(bytes(batch)):
                move = self._decisions.wrote(
                    self._name(log), key, record.key or b"", record.value, is_deposed=is_deposed
                )
                if move is not None:
                    self._states[named["leader_epoch"], move[2].producer_id] = move[2].state
                    if not is_deposed:  # what a replaced leader appends is never acknowledged, and decides nothing
                        self._decided(*move)
        self._written(log)
        return appended

    def _mark(
        self,
        mark: Callable[..., Any],
        log: PartitionLog,
        marker: TransactionMarker,
        transaction_version: int,
        **named: Any,
    ) -> Any:
        view = self._logs.view(log)
        assert view is not None
        is_open = marker.producer_id in view.open
        appended = mark(log, marker, transaction_version, **named)
        if not appended.duplicate:
            header = replace(
                _NO_HEADER,
                base_offset=int(appended.base_offset),
                producer_id=marker.producer_id,
                producer_epoch=marker.producer_epoch,
            )
            self._logs.marked(self._name(log), view, header, marker, transaction_version)
            # The epoch cannot tell this in version 1.
            state = self._states.get((marker.coordinator_epoch, marker.producer_id), State.PREPARE_COMMIT)
            # A deposed leader may get a marker that the coordinator has sent to the successor since. It is truncated.
            is_deposed = self._note_writer(log, named["leader_epoch"])
            if is_open and marker.decision and state not in PREPARED and not is_deposed:
                self._logs.marked_late(self._name(log), marker, state)
            self._written(log)
        return appended

    def _note_writer(self, log: PartitionLog, leader_epoch: int) -> bool:
        """True if the leader of this epoch is deposed, because a later one has written to the partition already."""
        newest = self._newest[log.topic_partition] = max(self._newest.get(log.topic_partition, 0), leader_epoch)
        return leader_epoch < newest


_NO_HEADER: Final = RecordBatchHeader(0, 0, 0, 2, 0, 0x30, 0, 0, 0, -1, -1, -1, 1)
"""Of a control batch with one record."""


def _records(batches: Iterable[tuple[RecordBatchHeader, bytes]]) -> list[tuple[bytes, bytes | None]]:
    return [
        (record.key or b"", record.value)
        for header, data in batches
        if header.record_count
        for record in read_batch(data)
    ]
