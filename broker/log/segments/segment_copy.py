"""Copies the file of a segment with other bytes in one place, in a thread beside the event loop."""

from typing import Final, NamedTuple

from ....node.process.file_system import FileSystem, append_sparse, write_all
from ..errors import DamagedBatchError
from .segment import Segment
from .segment_scan import DamagedRange, SegmentScan

COPY_SUFFIX: Final = ".tmp"
"""The next start removes such files."""
_COPY_BYTES: Final = 1 << 20


class Patch(NamedTuple):
    """Bytes that replace those from `position` up to `end_position`."""

    position: int
    end_position: int
    data: bytes


def copy_segment(
    file_system: FileSystem,
    source: int,
    old: Segment,
    new: Segment,
    patch: Patch,
    *,
    end_offset: int,
    gaps: bool,
    is_sparse: bool,
) -> list[DamagedRange]:
    """Writes and syncs the files of `new`, checks every batch in it, and returns the ranges that are damaged still.

    `source` is the descriptor of `old`, which does not grow any more. Damage is copied as it is, with zeros for what
    cannot be read. With `is_sparse`, zeros take no space in the copy.

    :raises OSError: the disk failed.
    :raises DamagedBatchError: more of `old` is unreadable than was known.
    """

    def scan_of(descriptor: int, size: int) -> SegmentScan:
        return SegmentScan(
            lambda position, count: file_system.pread(descriptor, count, position),
            size,
            base_offset=old.base_offset,
            end_offset=end_offset,
            gaps=gaps,
        )

    new.create()
    target = new.descriptor()
    size = 0
    write = append_sparse if is_sparse else write_all
    old_file = scan_of(source, old.size)
    for begin, end, after in ((0, patch.position, patch.data), (patch.end_position, old.size, b"")):
        for position in range(begin, end, _COPY_BYTES):
            count = min(_COPY_BYTES, end - position)
            write(file_system, target, old_file.read(position, count).ljust(count, b"\0"), size)
            size += count
        write_all(file_system, target, after, size)
        size += len(after)
    ranges: list[DamagedRange] = []
    for item in scan_of(target, size).run():
        if isinstance(item, DamagedRange):
            ranges.append(item)
        else:
            new.note(item.position, item.header.size_bytes, item.header.last_offset, item.header.newest_timestamp)
    new.first_batch_written(old.first_batch if patch.position else patch.data)
    new.file_ends_at(size)
    if ranges:
        new.indexed_with_damage()
    if old_file.has_read_errors_outside(old.damage):
        # The error may pass, and the old file may have the only copy.
        raise DamagedBatchError(f"{old.path} has more unreadable sectors than were known")
    new.write_indexes(final=True)
    new.sync_indexes()
    if (status := file_system.status(old.path)) is not None:  # retention uses it if records have no timestamps
        file_system.set_modified(new.path, status.modified_ms)
    file_system.sync(target)
    new.close_file()
    new.unload_indexes()
    return ranges
