"""Finds the records of a log by their timestamps."""

from ....proto.identifiers import Offset
from ..partition_log import PartitionLog
from ..segments.batch_time import FindFirst, first_record_at


def offset_for_timestamp(
    log: PartitionLog, timestamp_ms: int, find_first: FindFirst = first_record_at, start: int = 0
) -> tuple[int, Offset] | None:
    """Returns (timestamp, offset) of the first record from `start` on that is not before `timestamp_ms`, or None.

    :raises LogCorruptError, KafkaStorageError: as `PartitionLog.view`.
    """
    try:
        return log.reader.offset_for_timestamp(
            timestamp_ms, max(Offset(start), log.start.offset), log.offsets.end, find_first
        )
    except OSError as error:
        raise log.lost_files.error("look-up by timestamp failed", error) from error


def max_timestamp(
    log: PartitionLog, find_first: FindFirst = first_record_at, start: int = 0
) -> tuple[int, Offset] | None:
    """Returns (timestamp, offset) of the newest record from `start` on, or None if none has one (KIP-734).

    :raises LogCorruptError, KafkaStorageError: as `PartitionLog.view`.
    """
    try:
        return log.reader.newest_record(max(Offset(start), log.start.offset), log.offsets.end, find_first)
    except OSError as error:
        raise log.lost_files.error("look-up by timestamp failed", error) from error
