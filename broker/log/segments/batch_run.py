"""Runs of record batches as they lie in a segment: walking, checking and trimming them. Pure.

In a log that was never compacted, each batch must begin where the previous one ended. That rule, the CRC and the epoch
cache together cover every bit of a batch: the CRC covers itself and everything from the attributes on, and indirectly
the length; continuity covers the base offset; the cache covers the epoch. In a compacted log a batch may also begin
later, but never earlier, nor past the log end.
"""

import struct
from dataclasses import dataclass
from typing import Final

from crc32c import crc32c

from ....proto.records.batch import HEADER_SIZE, LENGTH_OVERHEAD, MAGIC_V2, RecordBatchHeader
from ..formats.epoch_cache import EpochCache

# The fields that a read checks: base offset, batch length, leader epoch, magic, CRC, attributes, last offset delta.
_READ_FIELDS: Final = struct.Struct(">qiibIhi")
_CRC_START: Final = 21
_BATCH_LENGTH_MIN: Final = HEADER_SIZE - LENGTH_OVERHEAD


@dataclass(slots=True)
class Trimmed:
    """The part of a run that can be served."""

    start: Final[int]  # position of the first batch that holds the wanted offset
    end: Final[int]  # position after the last complete batch
    next_offset: Final[int]  # offset after that batch
    bytes_missing: Final[int]  # to complete the batch or the header in which the run ended
    flaw: Final[str]  # the error that ended the walk at `end`, or ""


def trim_run(
    data: bytes,
    *,
    wanted_offset: int,
    expected_offset: int,
    end_offset: int,
    log_end_offset: int,
    size_left: int,
    epochs: EpochCache | None,
    gaps: bool = False,
) -> Trimmed:
    """Walks through the batches in `data`, and finds those from `wanted_offset` to `end_offset`, completely checked.

    The first batch must begin at `expected_offset`, or with `gaps` at or after it. `size_left` is the number of bytes
    from the start of `data` to the end of the segment, which limits the size of a batch.
    """
    position = start = 0
    length = len(data)
    expected = expected_offset
    next_offset = wanted_offset
    epoch: int | None = None
    epoch_end: int | None = -1
    view = memoryview(data)
    while length - position >= HEADER_SIZE:
        base, batch_length, batch_epoch, magic, crc, _, delta = _READ_FIELDS.unpack_from(data, position)
        batch_end = position + LENGTH_OVERHEAD + batch_length
        if magic != MAGIC_V2 or batch_length < _BATCH_LENGTH_MIN or batch_end > size_left or delta < 0:
            return Trimmed(start, position, next_offset, 0, "it is not a record batch")
        if base >= log_end_offset:
            flaw = f"its base offset is {base}, and the log ends at {log_end_offset}"
            return Trimmed(start, position, next_offset, 0, flaw)
        if base >= end_offset and (base == expected or gaps):
            break
        if batch_end > length:
            return Trimmed(start, position, next_offset, batch_end - length, "")
        if crc32c(view[position + _CRC_START : batch_end]) != crc:
            return Trimmed(start, position, next_offset, 0, "its CRC is wrong")
        if base != expected and not (gaps and base > expected):
            return Trimmed(start, position, next_offset, 0, f"its base offset is {base}, not {expected}")
        if epochs is not None:
            if epoch_end is not None and base >= epoch_end:
                epoch, epoch_end = epochs.span_at(base)
            if epoch is not None and batch_epoch != epoch:
                return Trimmed(start, position, next_offset, 0, f"its leader epoch is {batch_epoch}, not {epoch}")
        expected = base + delta + 1
        if expected > end_offset:
            if expected > log_end_offset:
                return Trimmed(
                    start, position, next_offset, 0, f"it ends at {expected}, and the log at {log_end_offset}"
                )
            break
        if expected <= wanted_offset:
            start = batch_end
        else:
            next_offset = expected
        position = batch_end
    else:
        if size_left - position >= HEADER_SIZE:
            return Trimmed(start, position, next_offset, HEADER_SIZE - (length - position), "")
        if size_left > position:
            return Trimmed(start, position, next_offset, 0, "it ends inside its header")
    return Trimmed(start, position, next_offset, 0, "")


def lacks_records(header: RecordBatchHeader) -> bool:
    """Returns True if compaction removed records of this batch."""
    return header.record_count <= header.last_offset_delta
