"""What an upload needs to know of a log, beside its batches."""

from __future__ import annotations

from ...cluster.process.time_slice import next_turn
from ...proto.errors import KafkaError
from ...proto.identifiers import Offset
from ...proto.records.batch import Buffer
from .errors import CorruptFileError, LogCorruptError
from .partition_log import PartitionLog
from .producers.open_transactions import AbortMarker
from .producers.producer_snapshots import replay_up_to
from .producers.producer_state import ProducerStates
from .segments.segment import Segment


class LogChangedError(KafkaError):
    """The log was truncated or compacted, or has another leader, while it was read. Begin again."""


def position_of(log: PartitionLog, offset: int) -> int:
    """Returns where the batch with `offset` begins in its segment.

    :raises KafkaStorageError: the disk failed.
    """
    segment, position = _locate(log, offset)
    return position if segment is log.segments.containing(offset) else 0


def bytes_from(log: PartitionLog, offset: int) -> int:
    """Returns the size of the batch with `offset` and of all later ones.

    :raises KafkaStorageError: the disk failed.
    """
    if offset >= log.log_end_offset:
        return 0
    first, position = _locate(log, offset)
    return sum(segment.size for segment in log.segments.from_offset(first.base_offset)) - position


def _locate(log: PartitionLog, offset: int) -> tuple[Segment, int]:
    try:
        segment, position, _ = log.internals.reader.locate(offset)
    except (OSError, CorruptFileError) as error:
        raise log.storage.error(f"cannot find offset {offset}", error) from error
    return segment, position


def read_also_hidden(log: PartitionLog, offset: int, end_offset: int, max_bytes: int) -> Buffer:
    """Reads like `PartitionLog.view`, but `offset` may be below the log start, as long as a segment has it."""
    try:
        return log.internals.reader.read(offset, max_bytes, end_offset, True, log_end_offset=log.log_end_offset)
    except OSError as error:
        raise log.storage.error(f"read at offset {offset} failed", error) from error


def abort_markers(log: PartitionLog, start: int, end: int) -> list[AbortMarker]:
    """Returns the same as `PartitionLog.aborted_transactions`, with the offsets of their markers."""
    try:
        return log.aborted.markers(Offset(start), Offset(end))
    except (OSError, CorruptFileError) as error:
        raise log.storage.error("cannot read the aborted transactions", error) from error


async def producers_at(log: PartitionLog, offset: int) -> ProducerStates:
    """Returns the state of the producers at an offset of the log, from a snapshot and the batches after it.

    :raises KafkaStorageError: the disk failed, or the batches are damaged.
    :raises LogChangedError: see there.
    """
    truncations = log.truncations
    try:
        states = log.internals.snapshots.read_latest(log.segments.base_offset, offset)
        segments = log.segments.from_offset(states.end_offset)
        for damaged in replay_up_to(states, segments, offset):
            if damaged is not None and damaged.end_offset > log.log_start_offset:
                raise LogCorruptError(log.topic_partition, log.directory, Offset(damaged.first_offset), damaged.reason)
            await next_turn()
            if log.closed or log.truncations != truncations or any(segment.removed for segment in segments):
                raise LogChangedError(f"{log.topic_partition} has changed while it was read")
    except (OSError, CorruptFileError) as error:
        raise log.storage.error("cannot read the state of the producers", error) from error
    return states
