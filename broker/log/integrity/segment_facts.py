"""Compares a segment's file with what the log knows about it, and sets a wrong file aside (rule 40).

A file can consist of intact batches and still be wrong: it may come from another partition, or be an older version of a
compacted segment, whose records would outlast their tombstones. No check of a single batch finds that. A start and an
open log both use these functions, which raise OSError if the disk fails.
"""

import hashlib
import logging
from contextlib import suppress
from typing import Final

from ....node.process.file_system import write_all
from ....proto.identifiers import TopicId
from ....proto.records.batch import HEADER_SIZE, MAGIC_V2, parse_header
from ..errors import CorruptFileError
from ..formats.file_names import LOG_SUFFIX, file_name
from ..formats.folder_names import stray_name
from ..formats.text_files import write_topic_id
from ..segments.bit_flip import is_same_crc
from ..segments.offset_index import OffsetIndex
from ..segments.segment import Segment
from ..segments.segment_scan import IntactBatch, SegmentScan
from ..segments.segment_summary import SegmentSummary
from ..storage.log_storage import LogStorage
from .start_table import Content

logger = logging.getLogger(__name__)

_COPY_BYTES: Final = 1 << 20
_SIZE_MAX: Final = 2**31


def has_other_first_batch(segment: Segment, known: bytes) -> bool:
    """Returns True if the file begins with an intact batch, and `known` is the header of another one."""
    data = segment.pread_if_possible(0, HEADER_SIZE) if len(known) == HEADER_SIZE else known
    if data == known or len(data) < HEADER_SIZE:
        return False
    header = parse_header(data)
    crc = parse_header(known).crc
    if header.magic != MAGIC_V2 or not crc or is_same_crc(header.crc, crc):  # `known` may have had a flipped bit
        return False
    scan = SegmentScan(segment.pread, _SIZE_MAX, base_offset=header.base_offset, end_offset=None, gaps=False)
    return scan.is_intact(0, header.base_offset)


def has_other_last_batch(segment: Segment, summary: SegmentSummary) -> bool:
    """Returns True if the file does not have the summary's last batch where the summary says."""
    position = max(summary.size - parse_header(summary.last_batch).size_bytes, 0)
    return segment.pread_if_possible(position, HEADER_SIZE) != summary.last_batch


def compare(segment: Segment, size: int, summary: SegmentSummary, *, is_compacted: bool) -> Content:
    """Compares a file of `size` bytes with a summary. It reads one header, unless a compacted one has another size."""
    if has_other_first_batch(segment, summary.first_batch):
        return Content.OTHER
    if size == summary.size:
        return Content.SAME
    if not size or not is_compacted:
        return Content.CHANGED
    end_offset = segment.base_offset
    for item in SegmentScan(segment.pread, size, base_offset=end_offset, end_offset=None, gaps=True).run():
        if not isinstance(item, IntactBatch):
            return Content.CHANGED
        end_offset = item.header.next_offset
    if end_offset > summary.end_offset or segment.pread_if_possible(size, 1):  # or somebody is still writing the file
        return Content.CHANGED
    return Content.OTHER if end_offset == summary.end_offset else Content.ENDS_EARLY


def confirmed_bytes(storage: LogStorage, segment: Segment, size: int, summary: SegmentSummary) -> int:
    """Returns how much of a file that ends early has its batches where the summary's index has them. In a version from
    before a compaction, they would lie elsewhere.
    """
    index = OffsetIndex(storage.file_system, segment.offset_index.path, segment.base_offset, summary.index_size)
    indexed: dict[int, int] = {}
    with suppress(CorruptFileError):
        index.expect(summary.index_size, summary.index_checksum)
        indexed = index.between(0, size + 1)
    confirmed = 0
    for position, header in segment.headers():
        end = position + header.size_bytes
        if indexed.get(position, header.last_offset) != header.last_offset:
            break
        if position in indexed or not position:
            # The batch itself may have lost records since, unless its end or its CRC is known too.
            is_same = end in indexed or header.crc == summary.first_crc
            confirmed = end if is_same else position
    return confirmed


def set_file_aside(storage: LogStorage, segment: Segment, topic_id: TopicId, kept: int = 0) -> None:
    """Moves the file into a folder like those of `folder/set_aside.py`, and leaves one with its first `kept` bytes."""
    file_system = storage.file_system
    parent = storage.directory.rpartition("/")[0]
    file_identity = f"{segment.path} {file_system.file_id(segment.path)} {file_system.status(segment.path)}"
    folder = f"{parent}/{stray_name(storage.topic_partition, hashlib.sha256(file_identity.encode()).hexdigest()[:32])}"
    if not file_system.is_folder(folder):
        file_system.make_folder(folder)
    write_topic_id(file_system, folder, topic_id)
    target = f"{folder}/{file_name(_lowest_offset(storage, segment), LOG_SUFFIX)}"
    if kept:
        _move_tail(storage, segment, kept, target)
    else:
        if not segment.has_lost_name():  # otherwise the open file is not the one that is moved
            segment.drop_file()
        file_system.replace(segment.path, target)
        file_system.close(file_system.open(segment.path, create=True))
    segment.remove_summary(even_if_unknown=True)
    for changed_folder in (folder, parent, storage.directory):
        file_system.sync_folder(changed_folder)
    logger.error(
        "wrong_segment_set_aside partition=%s path=%s folder=%s", storage.topic_partition, segment.path, folder
    )


def _lowest_offset(storage: LogStorage, segment: Segment) -> int:
    """Returns the offset by which a file that is set aside must be named.

    The file under the segment's name may begin earlier, and an export leaves out batches below a file's name.
    """
    descriptor = storage.file_system.open(segment.path, read_only=True)
    try:
        data = b""
        with suppress(OSError):  # it must be moved even if it cannot be read
            data = storage.file_system.pread(descriptor, HEADER_SIZE, 0)
    finally:
        storage.file_system.close(descriptor)
    offset = parse_header(data).base_offset if len(data) == HEADER_SIZE else -1
    return offset if 0 <= offset < segment.base_offset else segment.base_offset


def _move_tail(storage: LogStorage, segment: Segment, position: int, target: str) -> None:
    file_system = storage.file_system
    descriptor = file_system.open(target, create=True)
    try:
        copied = 0
        while data := segment.pread(position + copied, _COPY_BYTES):
            write_all(file_system, descriptor, data, copied)
            copied += len(data)
        file_system.sync(descriptor)
    finally:
        file_system.close(descriptor)
    folder = target.rpartition("/")[0]
    for changed_folder in (folder, folder.rpartition("/")[0]):
        file_system.sync_folder(changed_folder)
    file_system.truncate(segment.descriptor(), position)
    file_system.sync(segment.descriptor())
