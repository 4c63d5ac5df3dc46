"""Replaces segments of a log by the compacted one that was made from them, so that no crash leaves half of the change.

    step                                       on disk                          what a restart does
    the cleaner has written and synced it      .cleaned files                   removes them
    `prepare`, and the folder is synced        .log.swap: the point of no       finishes the swap: removes the old
                                               return                           segments, renames the new one
    `switch`, and the folder is synced         the originals are .deleted,      the same
                                               except the first, whose name
                                               the new one will get
    `finish`                                   the first is .deleted too, and   nothing
                                               the new one has its name

A compacted segment always keeps its last batch, if necessary without records. So its own content shows which segments
it replaces: those that begin within it. It holds no records of aborted transactions, and needs no index of them. Reads
use the originals before `switch` and the new one after it; both happen on the event loop, between two reads. Only
the syncs in between run in a thread (see `InactiveSegments`).
"""

import logging
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from ....node.process.file_system import FileSystem, remove_if_present
from ..formats.file_names import (
    DELETED_SUFFIX,
    INDEX_SUFFIX,
    LOG_SUFFIX,
    SUMMARY_SUFFIX,
    SWAP_SUFFIX,
    TIME_INDEX_SUFFIX,
    TRANSACTION_INDEX_SUFFIX,
    file_name,
    offset_named,
)
from ..log_config import LogConfig
from .descriptor_pool import DescriptorPool
from .segment import Segment
from .segment_list import SegmentList
from .segment_scan import RELATIVE_OFFSET_MAX, IntactBatch, SegmentScan

logger = logging.getLogger(__name__)

_LOG_SWAP: Final = LOG_SUFFIX + SWAP_SUFFIX


class SegmentSwap:
    """One swap. Every method may raise OSError."""

    def __init__(
        self, file_system: FileSystem, directory: str, segments: SegmentList, old: Sequence[Segment], new: Segment
    ) -> None:
        self._file_system = file_system
        self._directory = directory
        self._segments = segments
        self._old = old
        self.new = new
        self.switched = False

    def prepare(self) -> None:
        """Renames the new files to .swap, the log file last."""
        self.new.rename_files(SWAP_SUFFIX)

    def switch(self) -> list[str]:
        """Puts the new segment in place of the old ones. Returns the files to be removed later."""
        self.switched = True
        self._segments.replace(self._old, self.new)
        renamed = []
        for segment in self._old[1:]:
            renamed += segment.rename_or_remove()
        self._old[0].retire()
        return renamed

    def finish(self) -> list[str]:
        """Gives the new segment its name. Returns the files of the segment that had this name, to be removed later.

        They are not simply overwritten, because removing a large file takes longer than the event loop may wait.
        """
        renamed = self._old[0].rename_or_remove()
        self.new.rename_files("")
        return renamed

    def settle(self) -> list[str]:
        """Completes or cancels the swap at once, because the log is about to change. Returns the same as `finish`."""
        if self.switched:
            self._file_system.sync_folder(self._directory)
            return self.finish()
        self.new.remove()
        # From here on the new segment must not reappear, or a restart would undo the coming change.
        with suppress(FileNotFoundError):  # nor does it if somebody has deleted the folder
            self._file_system.sync_folder(self._directory)
        return []


def complete_swaps(
    file_system: FileSystem, directory: str, names: Sequence[str], config: LogConfig, now_ms: int
) -> bool:
    """Completes every swap that was past the point of no return. Returns True if there was one. For recovery."""
    swaps = _base_offsets(names, _LOG_SWAP)
    for base_offset in swaps:
        _complete(file_system, directory, base_offset, names, config, now_ms)
    return bool(swaps)


def _base_offsets(names: Sequence[str], suffix: str) -> list[int]:
    stems = (name.removesuffix(suffix) for name in names if name.endswith(suffix))
    return sorted(offset for offset in map(offset_named, stems) if offset is not None)


def _complete(
    file_system: FileSystem, directory: str, base_offset: int, names: Sequence[str], config: LogConfig, now_ms: int
) -> None:
    new = Segment(file_system, DescriptorPool(1), directory, base_offset, config, now_ms, suffix=SWAP_SUFFIX)
    new.measure()
    scan = SegmentScan(new.pread, new.size, base_offset=base_offset, end_offset=None, gaps=True)
    end = base_offset
    is_intact = True
    for scanned in scan.run():
        if isinstance(scanned, IntactBatch):
            end = scanned.header.next_offset
        else:
            is_intact = False
    new.close_file()
    following = [base for base in _base_offsets(names, LOG_SUFFIX) if base > base_offset]
    is_far = bool(following) and following[0] - end > RELATIVE_OFFSET_MAX // 2
    if not (end in following or is_far) or not is_intact:
        # The disk has damaged it, because it was synced before. So it does not show which segments it replaces.
        logger.error("segment_swap_damaged path=%s", new.path)
        deleted = _base_offsets(names, LOG_SUFFIX + DELETED_SUFFIX)
        has_switched = any(base_offset < base < min(following, default=0) for base in deleted)
        if file_name(base_offset, LOG_SUFFIX) in names and not has_switched:
            new.remove()
            return
        end = base_offset  # what it lacks becomes a damaged range
    logger.info("segment_swap_completed path=%s base_offset=%d end_offset=%d", new.path, base_offset, end)
    for base in following:
        if base < end:
            for suffix in (LOG_SUFFIX, INDEX_SUFFIX, TIME_INDEX_SUFFIX, TRANSACTION_INDEX_SUFFIX, SUMMARY_SUFFIX):
                remove_if_present(file_system, f"{directory}/{file_name(base, suffix)}")
    for suffix in (TRANSACTION_INDEX_SUFFIX, SUMMARY_SUFFIX):
        remove_if_present(file_system, f"{directory}/{file_name(base_offset, suffix)}")
    file_system.sync_folder(directory)
    for suffix in (INDEX_SUFFIX, TIME_INDEX_SUFFIX):
        path = f"{directory}/{file_name(base_offset, suffix)}"
        # A missing index is rebuilt. A file that has its name now belongs to the old segment.
        if file_system.status(path + SWAP_SUFFIX) is None:
            remove_if_present(file_system, path)
        else:
            file_system.replace(path + SWAP_SUFFIX, path)
    file_system.replace(new.path, f"{directory}/{file_name(base_offset, LOG_SUFFIX)}")
    file_system.sync_folder(directory)
