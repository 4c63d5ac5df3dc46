"""Finds the first record of a batch at or after a time: one of the few places where a broker decodes records.

Clients rarely ask for offsets by timestamp, and each request needs one batch; almost everything else uses the batch
headers. Pure.
"""

from collections.abc import Callable, Iterator
from typing import Final

from ....proto.records.batch import DELETE_HORIZON_FLAG, LOG_APPEND_TIME_FLAG, RecordBatchHeader
from ....proto.records.compression import records_of
from ....proto.records.scan import scan_records, timestamp_delta_at

STEP_RECORDS: Final = 1_000

type TimedOffset = tuple[int, int]
"""The timestamp and the offset of a record."""
type FindFirst = Callable[[RecordBatchHeader, Callable[[], bytes], int, int], TimedOffset | None]
"""Takes the header of a batch, a function that reads the batch, a time and an offset. Returns the first record that is
before neither of them, or None."""


def first_record_at(
    header: RecordBatchHeader, read_batch: Callable[[], bytes], timestamp_ms: int, offset_min: int
) -> TimedOffset | None:
    """Finds the first record at or after a time. This `FindFirst` blocks until it is done.

    :raises CorruptRecordError, UnsupportedCompressionTypeError: the records cannot be read, though the batch passed its
        CRC.
    :raises InvalidRecordError: they would take too much memory.
    """
    from_header = search_header(header, timestamp_ms, offset_min)
    if from_header is not None:
        return from_header
    steps = search(header, records_of(read_batch(), header), timestamp_ms, offset_min)
    return next((timed_offset for timed_offset in steps if timed_offset is not None), None)


def search_header(header: RecordBatchHeader, timestamp_ms: int, offset_min: int) -> TimedOffset | None:
    """Returns the first record if the header alone determines it."""
    # A compacted batch may have lost its first record, and its base timestamp may be a delete horizon.
    if header.record_count != header.last_offset_delta + 1 or header.attributes & DELETE_HORIZON_FLAG:
        return None
    if header.attributes & LOG_APPEND_TIME_FLAG and header.max_timestamp >= timestamp_ms:
        return header.max_timestamp, max(header.base_offset, offset_min)
    if header.base_timestamp >= timestamp_ms and header.base_offset >= offset_min:
        return header.base_timestamp, header.base_offset  # the first record has the base timestamp
    return None


def search(
    header: RecordBatchHeader, records: bytes, timestamp_ms: int, offset_min: int
) -> Iterator[TimedOffset | None]:
    """Searches uncompressed records in steps of one or two milliseconds. Yields None after each step, and finally the
    record, if there is one.

    :raises CorruptRecordError: they are not what the header says, at the step that finds it.
    """
    is_append_time = bool(header.attributes & LOG_APPEND_TIME_FLAG)
    for number, (start, _, delta, _, _) in enumerate(scan_records(records, header.record_count), start=1):
        offset = header.base_offset + delta
        if offset >= offset_min:
            timestamp = (
                header.max_timestamp if is_append_time else header.base_timestamp + timestamp_delta_at(records, start)
            )
            if timestamp >= timestamp_ms:
                yield timestamp, offset
                return
        if number % STEP_RECORDS == 0:
            yield None
