"""What log compaction does to the state topic of `replicated_state_log.py`."""

from collections.abc import Sequence

from harness.replicated_state_log import Batch, ReplicatedStateLog
from klamm.broker.coordination.effects import StateRecord
from klamm.proto.records.transaction_marker import TransactionMarker


def transaction_end(batches: Sequence[Batch], position: int) -> TransactionMarker | None:
    """The marker that ends the transaction of this batch; None if it has no transaction, or an open one."""
    producer = batches[position].producer
    if producer is None:
        return None
    markers = (batch.marker for batch in batches[position:] if batch.marker)
    return next((marker for marker in markers if marker.producer_id == producer.producer_id), None)


def compact(log: ReplicatedStateLog, *, after_the_delete_horizon: bool = False) -> None:
    """Of each key the last record stays that is not aborted. Nothing is cleaned from the first open transaction on.

    After the delete horizon, tombstones go too, and the markers of transactions that have no record left. All replicas
    are cleaned at once: they share the batches.
    """
    leader = log.replicas[log.leader]
    batches = leader.batches[: leader.high_watermark]
    ends = [transaction_end(batches, position) for position in range(len(batches))]
    undecided = [position for position, batch in enumerate(batches) if batch.producer and ends[position] is None]
    batches = batches[: min(undecided, default=len(batches))]
    last: dict[bytes, StateRecord] = {}
    for batch, end in zip(batches, ends, strict=False):
        if batch.producer is not None and (end is None or not end.commits):
            batch.records = ()
        last.update((record.key, record) for record in batch.records)
    for batch in batches:
        batch.records = tuple(
            record
            for record in batch.records
            if last[record.key] is record and not (after_the_delete_horizon and record.value is None)
        )
    if after_the_delete_horizon:
        needed = [end for batch, end in zip(batches, ends, strict=False) if batch.records]
        for batch in batches:
            if not any(end is batch.marker for end in needed):
                batch.marker_is_gone = True
