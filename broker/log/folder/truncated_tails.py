"""Sets aside what recovery removes from a log, because it may be the last copy of committed records (rule 40).

The copy is a folder like those of `set_aside.py`, which lists it and drops it if newer ones need the space.
"""

import hashlib
import logging
from contextlib import suppress

from ....node.process.file_system import FileSystem, sync_file, write_all
from ..formats.file_names import LOG_SUFFIX, file_name
from ..formats.folder_names import deleted_name
from ..formats.text_files import PARTITION_METADATA, write_topic_id
from ..recovery.loader import LogPlace, Tail
from ..segments.segment import Segment
from ..segments.segment_scan import SegmentScan
from .set_aside import CHUNK_BYTES, SetAside, SetAsideReason, describe

logger = logging.getLogger(__name__)


def set_aside_tail(
    file_system: FileSystem, folder: str, now_ms: int, bytes_max: int, place: LogPlace, tail: Tail
) -> None:
    """Returns when the copy is on disk. Without room for it, that is only logged: the broker must start.

    The same tail is copied only once, even if a start is killed before it can truncate the log.
    """
    name = place.topic_partition
    size_bytes = sum(segment.size for segment in tail.segments) - tail.position
    unique = hashlib.sha256(f"{place.topic_id} {tail[1:]} {size_bytes}".encode()).hexdigest()[:32]
    entry = SetAside(name, unique, SetAsideReason.PRECAUTION, tail.first_offset, tail.end_offset, size_bytes, now_ms)
    if file_system.is_folder(f"{folder}/{entry.name}"):
        return
    space = file_system.space(folder)
    if size_bytes > bytes_max or (space is not None and size_bytes > space.free_bytes // 2):
        logger.error("log_tail_not_set_aside partition=%s bytes=%d error=there is no room", name, size_bytes)
        return
    path = f"{folder}/{deleted_name(name, unique)}"  # a start removes it, if it is left half done
    try:
        file_system.make_folder(path)
        write_topic_id(file_system, path, place.topic_id)
        sync_file(file_system, f"{path}/{PARTITION_METADATA}")
        first, *others = tail.segments
        _copy(file_system, first, tail.position, f"{path}/{file_name(tail.first_offset, LOG_SUFFIX)}")
        for segment in others:
            _copy(file_system, segment, 0, f"{path}/{file_name(segment.base_offset, LOG_SUFFIX)}")
        describe(file_system, path, entry, sync=True)
        file_system.replace(path, f"{folder}/{entry.name}")
        file_system.sync_folder(f"{folder}/{entry.name}")
        file_system.sync_folder(folder)
    except OSError as error:
        logger.error("log_tail_not_set_aside partition=%s bytes=%d error=%s", name, size_bytes, error)
        with suppress(OSError):
            file_system.remove_tree(path)
    else:
        logger.warning("log_tail_set_aside partition=%s folder=%s bytes=%d", name, entry.name, size_bytes)


def _copy(file_system: FileSystem, segment: Segment, begin: int, target: str) -> None:
    """Copies a segment from a position on. Sectors that cannot be read become zeros."""
    if begin >= segment.size:
        return
    scan = SegmentScan(segment.pread, segment.size, base_offset=segment.base_offset, end_offset=None, gaps=True)
    descriptor = file_system.open(target, create=True)
    try:
        for position in range(begin, segment.size, CHUNK_BYTES):
            write_all(file_system, descriptor, scan.read(position, CHUNK_BYTES), position - begin)
        file_system.sync(descriptor)
    finally:
        file_system.close(descriptor)
