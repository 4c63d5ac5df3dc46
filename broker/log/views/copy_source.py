"""What an upload needs to know of a log, beside its batches."""

from typing import Final

from ....node.process.time_slice import next_turn
from ....proto.errors import KafkaError
from ....proto.identifiers import Offset
from ....proto.records.batch import Buffer
from ..errors import CorruptFileError, LogCorruptError
from ..partition_log import PartitionLog
from ..producers.open_transactions import AbortMarker
from ..producers.producer_state import ProducerStates
from ..segments.segment import Segment
from ..segments.segment_scan import DamagedRange

_STEP_BYTES: Final = 2 << 20
"""A replay lets other work run after this many bytes."""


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
        segment, position, _ = log.reader.locate(offset)
    except (OSError, CorruptFileError) as error:
        raise log.lost_files.error(f"cannot find offset {offset}", error) from error
    return segment, position


def read_also_hidden(log: PartitionLog, offset: int, end_offset: int, max_bytes: int) -> Buffer:
    """Reads like `PartitionLog.view`, but `offset` may be below the log start, as long as a segment has it."""
    try:
        return log.reader.read(offset, max_bytes, end_offset, True, log_end_offset=log.log_end_offset)
    except OSError as error:
        raise log.lost_files.error(f"read at offset {offset} failed", error) from error


def abort_markers(log: PartitionLog, start: int, end: int) -> list[AbortMarker]:
    """Returns the same as `PartitionLog.aborted_transactions`, with the offsets of their markers."""
    try:
        return log.derived.aborted.markers(Offset(start), Offset(end))
    except (OSError, CorruptFileError) as error:
        raise log.lost_files.error("cannot read the aborted transactions", error) from error


async def producers_at(log: PartitionLog, offset: int) -> ProducerStates:
    """Returns the state of the producers at an offset of the log, from a snapshot and the batches after it.

    :raises KafkaStorageError: the disk failed, or the batches are damaged.
    :raises LogChangedError: see there.
    """
    truncations = log.truncations
    snapshots = log.derived.snapshots
    replay = log.derived.replay()
    unknown_from = log.damage.producers_unknown_from  # later snapshots lack batches
    trusted = offset if unknown_from is None else min(offset, unknown_from)
    work_bytes = 0
    try:
        states = snapshots.read_latest(log.segments.base_offset, trusted)
        segments = [segment for segment in log.segments.from_offset(states.end_offset) if segment.base_offset < offset]
        for segment in segments:
            if states.end_offset >= offset:
                break
            for part in replay.run(states, segment, log.damage.end_of(segment)):
                if isinstance(part, DamagedRange):
                    if part.first_offset >= offset:
                        break
                    raise LogCorruptError(log.topic_partition, log.directory, Offset(part.first_offset), part.reason)
                if part.next_offset > offset:
                    break
                work_bytes += part.size_bytes + snapshots.batch_weight
                if work_bytes > _STEP_BYTES:
                    work_bytes = 0
                    await next_turn()
                    has_lost_segment = any(listed.removed for listed in segments)
                    if log.closed or log.truncations != truncations or has_lost_segment:
                        raise LogChangedError(f"{log.topic_partition} has changed while it was read")
    except (OSError, CorruptFileError) as error:
        raise log.lost_files.error("cannot read the state of the producers", error) from error
    states.advance_to(offset)
    return states
