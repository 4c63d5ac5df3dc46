"""Reads a file of a backup past its damage, and tells which offsets were in the damaged parts. Pure.

The checksum of a batch covers neither its length nor its base offset. After a wrong length, the next batch is found by
the fields that all batches of a backup share. A wrong base offset shows in the order of the batches. A batch of
another partition counts as damage.
"""

import re
from collections.abc import Iterator
from typing import Final, NamedTuple

from ...proto.errors import KafkaError
from ...proto.identifiers import NONE_ID
from ...proto.records.batch import HEADER_SIZE, RecordBatchHeader, check_batch, parse_header

_MAGIC_AT: Final = 16
_HEADER: Final = re.compile(rb"\x02.{34}\xff{6}", re.DOTALL)
"""From the magic byte to producer epoch and sequence, which are both -1."""


class IntactBatch(NamedTuple):
    """A batch whose checksum and offsets are right."""

    position: int
    header: RecordBatchHeader


class DamagedPart(NamedTuple):
    """Bytes that are not an intact batch, or that are missing at the end."""

    position: int
    first_offset: int
    end_offset: int | None  # None: at the end of the last file, if the backup was interrupted before it noted that


def belongs_to(header: RecordBatchHeader, owner_id: int) -> bool:
    """Returns False for a batch of another partition. An `owner_id` of -1 accepts every batch."""
    return owner_id in (NONE_ID, header.producer_id)


def scan_file(
    data: bytes, first_offset: int, end_offset: int | None, next_file_offset: int | None, owner_id: int
) -> list[IntactBatch | DamagedPart]:
    """Returns the parts of a file, in order. `end_offset` follows its last record, if the backup has noted that."""
    limit = next_file_offset if end_offset is None else end_offset
    batches = [
        batch
        for batch in _checked_batches(data)
        if first_offset <= batch.header.base_offset and (limit is None or batch.header.next_offset <= limit)
        if belongs_to(batch.header, owner_id)
    ]
    parts: list[IntactBatch | DamagedPart] = []
    position = 0
    offset = first_offset
    for index, batch in enumerate(batches):
        header = batch.header
        following = batches[index + 1].header.base_offset if index + 1 < len(batches) else header.next_offset
        is_too_high = offset < header.base_offset and offset <= following < header.next_offset
        if header.base_offset < offset or is_too_high:
            continue
        if batch.position > position:
            parts.append(DamagedPart(position, offset, header.base_offset))
        parts.append(batch)
        position = batch.position + header.size_bytes
        offset = header.next_offset
    if position < len(data) or not parts or (end_offset is not None and offset < end_offset):
        parts.append(DamagedPart(position, offset, limit))
    return parts


def _checked_batches(data: bytes) -> Iterator[IntactBatch]:
    position: int | None = 0
    while position is not None and position < len(data):
        header = _header_at(data, position)
        if header is None:
            position = _next_batch(data, position)
        else:
            yield IntactBatch(position, header)
            position += header.size_bytes


def _next_batch(data: bytes, damaged_at: int) -> int | None:
    """Finds the next intact batch. It tries the damaged batch's own length first, because the value of a record may
    look like a batch.
    """
    if damaged_at + HEADER_SIZE <= len(data):
        end = damaged_at + parse_header(data, damaged_at).size_bytes
        if end > damaged_at and _header_at(data, end) is not None:
            return end
    start = damaged_at + 1 + _MAGIC_AT
    while (match := _HEADER.search(data, start)) is not None:
        if _header_at(data, match.start() - _MAGIC_AT) is not None:
            return match.start() - _MAGIC_AT
        start = match.start() + 1
    return None


def _header_at(data: bytes, position: int) -> RecordBatchHeader | None:
    try:
        return check_batch(data, position) if position + HEADER_SIZE <= len(data) else None
    except KafkaError:
        return None
