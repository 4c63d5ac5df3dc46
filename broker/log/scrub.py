"""Reads a whole log to find damage before a reader does (rule 39)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from .damage import DamagedRange
from .partition_log import PartitionLog
from .segments.segment_scan import SegmentScan


async def scrub_log(
    log: PartitionLog, on_progress: Callable[[int, int], None] | None = None
) -> tuple[DamagedRange, ...]:
    """Checks every batch of the log now, without a limit on the rate, and lets other tasks run in between.

    Returns the damaged ranges that it has met, even if they are repaired by then. `on_progress` is called with the
    bytes that were checked and the bytes of the log. Ends early if the log is closed.

    :raises KafkaStorageError: the files cannot be read for another reason than damage.
    """
    found: list[DamagedRange] = []
    done, total = 0, log.size_bytes
    for segment, end in zip(tuple(log.segments), log.segments.ends(log.log_end_offset), strict=True):
        if log.closed or segment.removed:
            continue
        end_offset = log.log_end_offset if segment is log.segments.active else end
        scan = SegmentScan(
            segment.pread,
            segment.size,
            base_offset=segment.base_offset,
            end_offset=end_offset,
            gaps=log.offset_gaps.allowed,
            epochs=log.epoch_cache,
        )
        try:
            found += [each for each in scan.run() if isinstance(each, DamagedRange)]
        except OSError as error:
            raise log.storage.error("cannot check the log", error) from error
        done += segment.size
        if on_progress is not None:
            on_progress(min(done, total), total)
        await asyncio.sleep(0)
    return tuple(found)
