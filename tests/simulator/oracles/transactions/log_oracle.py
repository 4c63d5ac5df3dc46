"""Checks the transactions in the log of each partition's leader, at every append: T10, T14, T15, T17 and T20.

T10  after a transaction's marker, no batch of its epoch is appended
T14  a marker ends only the transaction that it was made for
T15  a repeated marker changes nothing, and is not written again
T17  the last stable offset never falls within a leader epoch, never passes the high watermark, and is where the first
     undecided record above the log start is
T20  a producer with an open transaction is never forgotten
"""

from collections.abc import Callable, Iterator
from typing import Any

from klamm.broker.log.partition_log import PartitionLog
from klamm.broker.log.producers.producer_snapshots import ProducerSnapshots
from klamm.proto.records.batch import RecordBatchHeader, batches
from klamm.proto.records.transaction_marker import TransactionMarker, read_marker
from simulator.oracles.breach import Report
from simulator.oracles.transactions.log_view import LogView
from simulator.oracles.transactions.state_record import State


def batches_of(log: PartitionLog) -> Iterator[tuple[RecordBatchHeader, bytes]]:
    """Every batch of a log, from its start to its end."""
    offset: Any = log.log_start_offset
    while offset < log.log_end_offset:
        data = log.read(offset, max_bytes=1 << 24, end_offset=log.log_end_offset)
        if not data:
            return
        for position, header in batches(data):
            yield header, bytes(data[position : position + header.size_bytes])
            offset = header.next_offset


type ReadBatches = Callable[[PartitionLog], Iterator[tuple[RecordBatchHeader, bytes]]]


class _Known:
    """A log's view, and what makes it outdated."""

    def __init__(self, log: PartitionLog, read: ReadBatches) -> None:
        self.view = LogView()
        self.truncations = log.truncations
        self.is_complete = log.log_start_offset == 0  # otherwise a transaction may have begun in what was deleted
        for header, data in read(log):
            self.view.take(header, read_marker(data, header))
        self.view.end_offset = int(log.log_end_offset)

    def fits(self, log: PartitionLog) -> bool:
        return self.truncations == log.truncations and self.view.end_offset == log.log_end_offset


class TransactionLogOracle:
    """Ask it for a log's `view` before each append of a leader, and tell it of the batch once that is there."""

    def __init__(self, report: Report, read: ReadBatches = batches_of) -> None:
        self.read = read
        self.snapshots_loaded: dict[ProducerSnapshots, int] = {}  # the offset from which a log has rebuilt its state
        self._report = report
        self._known: dict[PartitionLog, _Known] = {}
        self._stable: dict[tuple[PartitionLog, int], int] = {}

    def view(self, log: PartitionLog, *, needed: bool = True) -> LogView | None:
        """The log as it is now. None if it has had no transactions, unless `needed`."""
        known = self._known.get(log)
        if known is None and not needed:
            return None
        if known is None or not known.fits(log):
            known = self._known[log] = _Known(log, self.read)
        return known.view

    def appended(self, where: str, view: LogView, header: RecordBatchHeader) -> None:
        """A leader has appended this batch of a client, or of a coordinator."""
        marked = view.marked.get(header.producer_id)
        if header.is_transactional and marked is not None and header.producer_epoch < marked.epoch:
            self._report(
                "T10",
                f"{where}: a batch of producer {header.producer_id} in epoch {header.producer_epoch} was appended "
                f"after the marker of epoch {marked.epoch} at offset {marked.offset}",
            )
        view.take(header, None)

    def marked(
        self, where: str, view: LogView, header: RecordBatchHeader, marker: TransactionMarker, transaction_version: int
    ) -> None:
        """A leader has written this marker."""
        opened, marked = view.open.get(marker.producer_id), view.marked.get(marker.producer_id)
        view.take(header, marker)
        what = f"{where}: the marker of producer {marker.producer_id} in epoch {marker.producer_epoch}"
        if transaction_version < 2:
            return  # all transactions of a producer have one epoch
        if opened is not None and opened.epoch >= marker.producer_epoch:
            self._report("T14", f"{what} ended the transaction of epoch {opened.epoch} from {opened.first_offset} on")
        if opened is None and marked is not None and marked.epoch == marker.producer_epoch:
            self._report("T15", f"{what} was written again; it is at offset {marked.offset} already")

    def marked_late(self, where: str, marker: TransactionMarker, state: State) -> None:
        """A leader has ended an open transaction, but its coordinator has not decided on it."""
        self._report(
            "T14",
            f"{where}: a marker has ended the transaction of producer {marker.producer_id}, which is {state.name}",
        )

    def stable(
        self, where: str, log: PartitionLog, leader_epoch: int, high_watermark: int, last_stable_offset: int
    ) -> None:
        """What a leader has as its last stable offset, between two steps of its broker."""
        before = self._stable.get((log, leader_epoch), -1)
        self._stable[log, leader_epoch] = last_stable_offset
        if last_stable_offset < before:
            self._report("T17", f"{where}: the last stable offset fell from {before} to {last_stable_offset}")
        if last_stable_offset > high_watermark:
            self._report("T17", f"{where}: the last stable offset {last_stable_offset} is past {high_watermark}")
        if log not in self._known:
            return
        view, start = self.view(log), int(log.log_start_offset)
        assert view is not None
        expected = view.last_stable_offset(high_watermark, start)
        # A snapshot has only the open transactions, as in Kafka. The outcome of the others cannot change any more.
        highest = view.last_stable_offset(high_watermark, start, self.snapshots_loaded.get(log.derived.snapshots, 0))
        if last_stable_offset > highest or (last_stable_offset < expected and self._known[log].is_complete):
            self._report(
                "T17",
                f"{where}: the last stable offset is {last_stable_offset}, and should be {expected}: the high "
                f"watermark is {high_watermark}, and open are {view.open}",
            )
        for producer_id, opened in view.open.items():
            entry = log.derived.producers.get(producer_id)
            if entry is None or entry.transaction_start is None:
                self._report(
                    "T20", f"{where}: producer {producer_id} with a transaction from {opened.first_offset} is forgotten"
                )
