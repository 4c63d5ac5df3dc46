"""Reads a log: finds an offset or a timestamp, and returns whole, checked batches."""

from __future__ import annotations

import logging
from functools import partial
from typing import Final

from ...proto.identifiers import Offset, TopicPartition
from ...proto.records.batch import Buffer
from .epoch_cache import EpochCache
from .errors import CorruptFileError, DamagedBatchError, LogCorruptError
from .offset_gaps import OffsetGaps
from .segments.batch_run import Trimmed, trim_run
from .segments.batch_time import FindFirst
from .segments.segment import Segment
from .segments.segment_list import SegmentList

logger = logging.getLogger(__name__)

_HINTS_MAX: Final = 32
_INDEXED_MAX: Final = 4
"""A continuous reader needs an index only at the start of a segment, so few indexes are used twice."""


def _part(data: bytes, start: int, end: int) -> Buffer:
    """Returns a slice without copying, unless a small slice would keep a large buffer in memory."""
    if start == 0 and end == len(data):
        return data
    return memoryview(data)[start:end] if end - start > len(data) // 2 else data[start:end]


class LogReader:
    """Remembers where recent reads ended, so that the next one of a consumer or follower needs no index.

    Several may wait at the end of the log for the same records. The first of them uses up what its last read has left,
    so the position of the last read is kept for the others.
    """

    def __init__(
        self, topic_partition: TopicPartition, segments: SegmentList, epoch_cache: EpochCache, gaps: OffsetGaps
    ) -> None:
        self._topic_partition = topic_partition
        self._segments = segments
        self._epoch_cache = epoch_cache
        self._gaps = gaps
        self._hints: dict[int, tuple[Segment, int]] = {}
        self._last_read: tuple[int, tuple[Segment, int] | None] = (-1, None)  # the offset, and its hint
        # Segments with recently used indexes, the latest last. True: used since the last `release_indexes`.
        self._indexed: dict[Segment, bool] = {}
        self._damaged: set[Segment] = set()  # segments where rebuilding the indexes did not help

    def forget_positions(self) -> None:
        """Call this when segments are truncated or removed."""
        self._hints.clear()
        self._last_read = (-1, None)
        self._damaged.clear()

    def read(self, offset: int, max_bytes: int, end_offset: int, min_one_batch: bool, *, log_end_offset: int) -> Buffer:
        """See `PartitionLog.view`; `offset` is in the log and below `end_offset`. :raises OSError: the disk failed."""
        hint = self._hints.pop(offset, None)
        if hint is not None:
            self._last_read = (offset, hint)
        elif self._last_read[0] == offset:
            hint = self._last_read[1]
        if hint is not None and hint[1] < hint[0].size:
            segment, position = hint
            base_offset = offset
        else:
            segment, position, base_offset = self.locate(offset)
        size_left = segment.size - position
        data = segment.pread(position, min(max(max_bytes, 0), size_left))

        def trim() -> Trimmed:
            return trim_run(
                data,
                wanted_offset=offset,
                expected_offset=base_offset,
                end_offset=end_offset,
                log_end_offset=log_end_offset,
                size_left=size_left,
                epochs=self._epoch_cache,
                gaps=self._gaps.allowed,
            )

        trimmed = trim()
        while not trimmed.end and trimmed.bytes_missing and min_one_batch:
            more = segment.pread(position + len(data), trimmed.bytes_missing)
            if not more:
                raise LogCorruptError(self._topic_partition, segment.path, Offset(offset), "the file was cut short")
            data += more
            trimmed = trim()
        if trimmed.flaw and trimmed.end == trimmed.start:
            raise LogCorruptError(self._topic_partition, segment.path, Offset(offset), trimmed.flaw)
        if trimmed.end > trimmed.start:
            self._remember(trimmed.next_offset, segment, position + trimmed.end)
        elif base_offset == offset:
            self._remember(offset, segment, position)
        return _part(data, trimmed.start, trimmed.end)

    def _remember(self, next_offset: int, segment: Segment, position: int) -> None:
        hints = self._hints
        if len(hints) >= _HINTS_MAX and next_offset not in hints:
            del hints[next(iter(hints))]
        hints[next_offset] = (segment, position)

    def locate(self, offset: int) -> tuple[Segment, int, int]:
        """Returns (segment, position, base offset) of the batch that holds `offset`, or of the next one after a gap.
        Rebuilds the index if it is wrong.

        :raises LogCorruptError: the way there is damaged. :raises OSError: the disk failed.
        """
        for segment in self._segments.from_offset(offset):
            found = self._locate_in(segment, offset)
            if found is not None:
                return segment, *found
            if not self._gaps.allowed:
                break
        raise LogCorruptError(self._topic_partition, segment.path, Offset(offset), "the segment ends before it")

    def locate_cut(self, offset: int) -> tuple[Segment, int, int]:
        """Returns (segment, position, base offset) of the first batch that a truncation to `offset` removes from the
        last remaining segment. If it removes none there, the position is the end of the segment.

        :raises LogCorruptError: the way there is damaged. :raises OSError: the disk failed.
        """
        segment = self._segments.containing(offset)
        self._load_indexes(segment)  # both are truncated with the file, and that must not fail half-way
        found = self._locate_in(segment, offset)
        if found is None:
            if not self._gaps.allowed:
                raise LogCorruptError(self._topic_partition, segment.path, Offset(offset), "the segment ends before it")
            found = segment.size, offset
        return segment, *found

    def _locate_in(self, segment: Segment, offset: int) -> tuple[int, int] | None:
        self._use_indexes(segment)
        try:
            return segment.locate(offset, self._gaps)
        except CorruptFileError as error:
            # Reading everything once more would not help.
            if isinstance(error, DamagedBatchError) or segment in self._damaged:
                raise LogCorruptError(self._topic_partition, segment.path, Offset(offset), str(error)) from error
            self._rebuild_indexes(segment, error)
            try:
                return segment.locate(offset, self._gaps)
            except CorruptFileError as second:
                self._damaged.add(segment)
                raise LogCorruptError(self._topic_partition, segment.path, Offset(offset), str(second)) from second

    def _load_indexes(self, segment: Segment) -> None:
        """Loads both indexes, and rebuilds them if a file was damaged after the last check.

        :raises OSError: the disk failed.
        """
        self._use_indexes(segment)
        try:
            segment.load_indexes()
        except CorruptFileError as error:
            self._rebuild_indexes(segment, error)

    def _rebuild_indexes(self, segment: Segment, error: CorruptFileError) -> None:
        logger.warning("log_index_rebuilt partition=%s path=%s error=%s", self._topic_partition, segment.path, error)
        segment.rebuild_indexes(self._gaps)

    def _use_indexes(self, segment: Segment) -> None:
        """Frees the indexes of another segment in return, but never the active one: the next append needs them."""
        indexed = self._indexed
        indexed.pop(segment, None)
        indexed[segment] = True
        if len(indexed) > _INDEXED_MAX:
            oldest = next(iter(indexed))
            del indexed[oldest]
            if oldest is not self._segments.active:
                oldest.unload_indexes()

    def release_indexes(self) -> None:
        """Frees the indexes that were not used since the last call."""
        for segment, is_used in tuple(self._indexed.items()):
            if is_used and not segment.removed:
                self._indexed[segment] = False
            else:
                del self._indexed[segment]
                segment.unload_indexes()

    def newest_batch_from(self, start: Offset) -> int:
        """Returns the newest timestamp of all batches that begin at or after `start`; -1 if none has one."""
        first, *others = self._segments.from_offset(start)
        self._load_indexes(first)
        headers = first.headers(first.position_before(start))
        newest = [header.newest_timestamp for _, header in headers if header.base_offset >= start]
        return max([-1, *newest, *(segment.largest[0] for segment in others)])

    def offset_for_timestamp(
        self, timestamp_ms: int, start: Offset, end: Offset, find_first: FindFirst
    ) -> tuple[int, Offset] | None:
        """Returns (timestamp, offset) of the first record from `start` on that is at least as new as `timestamp_ms`.

        `find_first` searches batches that may hold it. Its errors are passed on.
        """
        for segment in self._segments:
            if segment.largest[0] < timestamp_ms:
                continue
            self._load_indexes(segment)
            position = segment.position_before(max(segment.time_index.lookup(timestamp_ms), start))
            for _, header in segment.headers(position):
                if header.newest_timestamp >= timestamp_ms and header.last_offset >= start:
                    offset = max(header.base_offset, start)
                    found = find_first(header, partial(self._read_one, offset, end), timestamp_ms, start)
                    if found is not None:
                        return found[0], Offset(found[1])
        return None

    def newest_record(self, start: Offset, end: Offset, find_first: FindFirst) -> tuple[int, Offset] | None:
        """Returns (timestamp, offset) of the newest record from `start` on; None if no record has a timestamp."""
        newest = max(segment.largest[0] for segment in self._segments)
        found = None if newest < 0 else self.offset_for_timestamp(newest, start, end, find_first)
        if found is None and newest >= 0:  # it lies below the log start
            newest = self.newest_batch_from(start)
            found = self.offset_for_timestamp(max(newest, 0), start, end, find_first)
            # If the log starts within a batch, the remaining records of that batch may be newer still.
            while found is not None:
                newer = self.offset_for_timestamp(found[0] + 1, start, end, find_first)
                if newer is None:
                    break
                found = newer
        return found

    def _read_one(self, offset: int, end_offset: int) -> bytes:
        return bytes(self.read(offset, 0, end_offset, True, log_end_offset=end_offset))
