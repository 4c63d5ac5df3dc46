"""Finds batches in a segment by its offset index, and checks that index against the file."""

from ....proto.records.batch import HEADER_SIZE, batches, parse_header
from ..errors import CorruptFileError, DamagedBatchError
from .segment import Segment
from .segment_scan import SegmentScan


def locate(segment: Segment, offset: int, has_gaps: bool) -> tuple[int, int] | None:
    """Returns (position, base offset) of the batch that holds `offset` or, in a gap, of the next one; None if the
    segment ends before it.

    :raises CorruptFileError: the index is wrong.
    :raises DamagedBatchError: a batch on the way is damaged.
    """
    indexed_last, position = segment.offset_index.lookup(offset)
    expected = segment.base_offset
    for damaged in segment.damage:
        if damaged.end_offset <= offset and damaged.end_position >= position:
            indexed_last = None
            position = damaged.end_position
            expected = damaged.end_offset
    for at, header in segment.headers(position):
        if indexed_last is not None:
            if header.last_offset != indexed_last or header.magic != 2:
                raise CorruptFileError(f"{segment.offset_index.path} does not fit the log at position {at}")
            indexed_last = None
        elif header.base_offset != expected and not (has_gaps and header.base_offset > expected):
            raise DamagedBatchError(f"base offset {header.base_offset}, not {expected}, at position {at}")
        if header.last_offset >= offset:
            return at, header.base_offset
        expected = header.next_offset
        position = at + header.size_bytes
    if indexed_last is not None:
        raise CorruptFileError(f"{segment.offset_index.path} points to position {position}, where no record batch is")
    if position < segment.size:
        raise DamagedBatchError(f"there is no record batch at position {position}")
    return None


def anchor(segment: Segment, offset: int) -> tuple[int, int]:
    """Returns (position, base offset) of an intact batch before the one with `offset`, on which index and file
    agree; or the start of the segment. A check of the batches can begin there, whatever is damaged.
    """
    step = 1
    while offset - step >= segment.base_offset:
        try:
            indexed_last, position = segment.offset_index.lookup(offset - step)
        except CorruptFileError, OSError:
            break
        if indexed_last is None:
            break
        data = segment.pread_if_possible(position, HEADER_SIZE)
        if len(data) == HEADER_SIZE and (header := parse_header(data)).last_offset == indexed_last:
            scan = SegmentScan(
                segment.pread, segment.size, base_offset=segment.base_offset, end_offset=None, gaps=False
            )
            is_known = any(damaged.position <= position < damaged.end_position for damaged in segment.damage)
            if not is_known and scan.is_intact(position, header.base_offset):
                return position, header.base_offset
        step = max(2 * step, offset - indexed_last + 1)
    return 0, segment.base_offset


def position_before(segment: Segment, offset: int) -> int:
    """Returns a position such that all batches which begin at or after `offset` follow it."""
    if offset <= segment.base_offset:
        return 0
    try:
        indexed_last, position = segment.offset_index.lookup(offset - 1)
    except CorruptFileError:
        return 0
    data = segment.pread_if_possible(position, HEADER_SIZE) if position + HEADER_SIZE <= segment.size else b""
    return position if len(data) == HEADER_SIZE and parse_header(data).last_offset == indexed_last else 0


def is_indexed(segment: Segment, records: bytes, position: int) -> bool:
    """Returns True if both indexes are right for these batches, which lie at `position`."""
    try:
        indexed = segment.offset_index.between(position, position + len(records))
        for at, header in batches(records):
            newest = header.newest_timestamp
            if indexed.pop(position + at, header.last_offset) != header.last_offset or newest > segment.largest[0]:
                return False
            if segment.time_index.lookup(newest) > header.last_offset:
                return False
    except CorruptFileError, OSError:
        return False
    return not indexed


def end_before(segment: Segment, position: int, base_offset: int) -> int:
    """Returns the end offset of the batch before the one at `position`, which begins with `base_offset`. If there
    is none, that is the segment's own base offset.
    """
    end = segment.base_offset
    for at, header in segment.headers(segment.offset_index.lookup(base_offset - 1)[1]):
        if at >= position:
            break
        end = header.next_offset
    return end
