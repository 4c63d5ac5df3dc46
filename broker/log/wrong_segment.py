"""Notices a segment file whose batches are whole, but are not those that its summary describes (rule 40).

It has come from another partition, or it is an older version of a compacted segment: that has records which compaction
would not look at again, and would outlast their tombstones. No check of a batch can find either. The file is set
aside, and an empty one takes its place, which is a damaged range like any other (rule 39).
"""

from __future__ import annotations

import hashlib
import logging
from typing import Final

from ...proto.records.batch import HEADER_SIZE, MAGIC_V2, RecordBatchHeader, parse_header
from .checkpoints import write_topic_id
from .folder.names import stray_name
from .log_storage import LogStorage
from .segments.segment import LOG_SUFFIX, Segment, file_name
from .segments.segment_scan import SegmentScan
from .segments.segment_summary import SegmentSummary

logger = logging.getLogger(__name__)

NO_CRC: Final = 0


def first_header(segment: Segment) -> RecordBatchHeader | None:
    """Returns the unchecked header at the start of the file, if there is one. :raises OSError: the disk failed."""
    data = segment.pread_if_possible(0, HEADER_SIZE)
    header = parse_header(data) if len(data) == HEADER_SIZE else None
    return header if header is not None and header.magic == MAGIC_V2 else None


def other_first_batch(segment: Segment, summary: SegmentSummary, size: int) -> RecordBatchHeader | None:
    """Returns the first batch of a file of `size` bytes, if it is whole and not the one that the summary knows."""
    header = first_header(segment)
    # One bit may have been flipped when the summary was written, and repaired since.
    if header is None or summary.first_crc == NO_CRC or (header.crc ^ summary.first_crc).bit_count() <= 1:
        return None
    scan = SegmentScan(segment.pread, size, base_offset=segment.base_offset, end_offset=None, gaps=True)
    return header if scan.is_whole(0, segment.base_offset) else None


def is_older_version(segment: Segment, summary: SegmentSummary, size: int, cleaned_by: int) -> bool:
    """True if a file of `size` bytes may be from before the compaction that the summary describes. No compaction
    has looked past `cleaned_by`. A file that was cut between two batches looks the same.
    """
    if size in (0, summary.size) or cleaned_by <= segment.base_offset:
        return False
    position, end_offset = 0, segment.base_offset
    while len(data := segment.pread_if_possible(position, HEADER_SIZE)) == HEADER_SIZE:
        header = parse_header(data)
        if header.size_bytes < HEADER_SIZE:
            return False
        position, end_offset = position + header.size_bytes, header.next_offset
    # A smaller file that reaches the end is a newer version, and the summary is old.
    return position == size and (size > summary.size or end_offset < summary.end_offset)


def set_file_aside(storage: LogStorage, segment: Segment, summary: SegmentSummary) -> None:
    """Moves the file into a folder like those of `folder/set_aside.py`, and leaves an empty one.

    :raises OSError: the disk failed.
    """
    file_system, parent = storage.file_system, storage.directory.rpartition("/")[0]
    found = f"{summary} {first_header(segment)} {file_system.status(segment.path)}"
    folder = f"{parent}/{stray_name(storage.topic_partition, hashlib.sha256(found.encode()).hexdigest()[:32])}"
    if not file_system.is_folder(folder):
        file_system.make_folder(folder)
    write_topic_id(file_system, folder, summary.topic_id)
    segment.close_file()
    file_system.replace(segment.path, f"{folder}/{file_name(segment.base_offset, LOG_SUFFIX)}")
    file_system.close(file_system.open(segment.path, create=True))
    segment.remove_summary(even_if_unknown=True)
    for each in (folder, parent, storage.directory):
        file_system.sync_folder(each)
    logger.error(
        "wrong_segment_set_aside partition=%s path=%s folder=%s", storage.topic_partition, segment.path, folder
    )
