"""Writes the end of a log again, after a run in which a sync may have failed (rule 27).

Linux marks the pages of a failed sync as clean, but keeps them in its cache. Recovery then reads batches that are not
on the disk, and no later sync writes them. Raft's journal is written again for the same reason.
"""

from typing import Final

from ....node.process.file_system import FileSystem, read_file, write_all
from ..formats.state_file import STATE_FILE
from ..formats.text_files import LEADER_EPOCH_CHECKPOINT, PARTITION_METADATA
from ..segments.segment import Segment
from .segment_recovery import ScannedSegment

_PIECE_BYTES: Final = 1024 * 1024


def rewrite_segment(file_system: FileSystem, segment: Segment, scanned: ScannedSegment, offset: int) -> None:
    """Writes the intact batches from about `offset` on again. The caller must sync the file.

    :raises OSError: the disk failed.
    """
    position = max(segment.offset_index.lookup(offset)[1], scanned.read_part.position)
    skipped = [(damaged.position, damaged.end_position) for damaged in scanned.ranges]  # they may be unreadable
    for end, next_position in (*skipped, (segment.size, segment.size)):
        for first in range(position, min(end, segment.size), _PIECE_BYTES):
            piece = segment.pread(first, min(end - first, _PIECE_BYTES))
            write_all(file_system, segment.descriptor(), piece, first)
        position = max(position, next_position)


def rewrite_small_files(file_system: FileSystem, directory: str) -> None:
    """Writes and syncs the files that a flush syncs with the batches, and that recovery does not write in any case.

    :raises OSError: the disk failed.
    """
    for name in (LEADER_EPOCH_CHECKPOINT, STATE_FILE, PARTITION_METADATA):
        path = f"{directory}/{name}"
        try:
            content = read_file(file_system, path)
        except OSError:  # a missing or unreadable one is rebuilt
            continue
        descriptor = file_system.open(path)
        try:
            write_all(file_system, descriptor, content, 0)
            file_system.sync(descriptor)
        finally:
            file_system.close(descriptor)
