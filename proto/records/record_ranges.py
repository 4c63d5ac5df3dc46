"""Finds the offsets that still have records in a batch from which compaction has removed some. Pure."""

from typing import Final

from ..errors import KafkaError
from .batch import Buffer, RecordBatchHeader
from .compression import records_of
from .scan import scan_records

RECORDS_BYTES_MAX: Final = 8 * 1024 * 1024
"""A batch whose uncompressed size exceeds this is not looked into, because that would block the event loop."""


def record_ranges(batch: Buffer, header: RecordBatchHeader) -> tuple[list[tuple[int, int]], int]:
    """Returns the first and last offset of each run of records in a batch, and how many bytes it had to scan for that.

    There are several runs only if compaction has removed records. A batch that is too large to scan, or whose records
    cannot be read, counts as one run, so its readers meet the gaps themselves.
    """
    whole: list[tuple[int, int]] = [(header.base_offset, header.last_offset)]
    if header.record_count > header.last_offset_delta:
        return whole, 0
    ranges: list[tuple[int, int]] = []
    try:
        records = records_of(bytes(batch), header, RECORDS_BYTES_MAX)
        for _, _, delta, _, _ in scan_records(records, header.record_count):
            offset = header.base_offset + delta
            if ranges and ranges[-1][1] == offset - 1:
                ranges[-1] = (ranges[-1][0], offset)
            else:
                ranges.append((offset, offset))
    except KafkaError:
        return whole, RECORDS_BYTES_MAX
    return ranges, len(records)
