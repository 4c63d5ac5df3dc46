"""Reads a log: finds an offset or a timestamp, and returns complete, checked batches.

The usual way trusts the index and the headers on the way, and checks the batches that it returns. Whenever something
does not fit, and before a gap is passed, `LogDamage.examine` decides whether there is damage (rule 39).
"""

import logging
from functools import partial
from typing import Final

from ....proto.errors import KafkaStorageError
from ....proto.identifiers import RECORD_BATCH_BYTES_MAX, USUAL_BATCH_BYTES_MAX, Offset
from ....proto.records.batch import HEADER_SIZE, MAGIC_V2, Buffer, parse_header
from ..errors import CorruptFileError, DamagedBatchError, LargeBatchError, is_damage
from ..formats.epoch_cache import EpochCache
from ..integrity.damage import DamagedRange, LogDamage
from ..segments.batch_run import Trimmed, trim_run
from ..segments.batch_time import FindFirst
from ..segments.segment import Segment
from ..segments.segment_list import SegmentList
from ..segments.segment_search import anchor, locate, position_before
from ..storage.log_state import LogState
from ..storage.log_storage import LogStorage
from .deferred_reads import DeferredReads, FileRange

logger = logging.getLogger(__name__)

_EXAMINED_BYTES: Final = 1 << 20
"""A search for an offset may read this far ahead, so an error of the disk may come from there."""
_PEEK_ABOVE_BYTES: Final = 64 << 10
"""Before a larger read, the first header is read alone. If its batch does not fit, the rest would be read in vain."""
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
        self,
        storage: LogStorage,
        segments: SegmentList,
        epoch_cache: EpochCache,
        state: LogState,
        damage: LogDamage,
    ) -> None:
        self._damage = damage
        self._storage = storage
        self._topic_partition = storage.topic_partition
        self._segments = segments
        self._epoch_cache = epoch_cache
        self._state = state
        self._hints: dict[int, tuple[Segment, int]] = {}
        self._last_read: tuple[int, tuple[Segment, int] | None] = (-1, None)  # the offset, and its hint
        self._changes = 0  # counts the calls of `forget_positions`
        # Segments with recently used indexes, the latest last. True: used since the last `release_indexes`.
        self._indexed: dict[Segment, bool] = {}

    def forget_positions(self) -> None:
        """Forgets where earlier reads have ended. Call this when segments are truncated or removed.

        The bytes that threads have read until now are not used either.
        """
        self._changes += 1
        self._hints.clear()
        self._last_read = (-1, None)

    def read(
        self,
        offset: int,
        max_bytes: int,
        end_offset: int,
        min_one_batch: bool,
        *,
        log_end_offset: int,
        large_bytes_max: int | None = None,
        reads: DeferredReads | None = None,
    ) -> Buffer:
        """Reads batches for `PartitionLog.view`; `offset` is in the log and below `end_offset`.

        :raises OSError: the disk failed.
        """
        if self._damage.any:
            self._refuse_if_damaged(offset)
        try:
            return self._read(
                offset, max_bytes, end_offset, min_one_batch, log_end_offset, large_bytes_max, False, reads
            )
        except DamagedBatchError:
            self._damage.examine(offset, max_bytes)
        except OSError as error:
            if not is_damage(error):
                raise
            self._damage.examine(offset, max_bytes)
        self.forget_positions()
        self._refuse_if_damaged(offset)
        try:
            return self._read(offset, max_bytes, end_offset, min_one_batch, log_end_offset, large_bytes_max, True, None)
        except DamagedBatchError as error:
            raise KafkaStorageError(f"{self._topic_partition}: reads at offset {offset} disagree: {error}") from error

    def _refuse_if_damaged(self, offset: int) -> None:
        damaged = self._damage.at(offset)
        if damaged is not None:
            raise self._damage.error(damaged, offset)

    def _read(
        self,
        offset: int,
        max_bytes: int,
        end_offset: int,
        min_one_batch: bool,
        log_end_offset: int,
        large_bytes_max: int | None,
        is_examined: bool,
        reads: DeferredReads | None,
    ) -> Buffer:
        """Makes one attempt to read batches.

        :raises DamagedBatchError: something does not fit.
        """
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
        size_left = (segment.intact_until(position) if segment.damage else segment.size) - position
        size = min(max(max_bytes, 0), size_left)
        data = segment.pread(position, HEADER_SIZE) if _PEEK_ABOVE_BYTES < size < size_left else b""
        if len(data) < HEADER_SIZE or parse_header(data).size_bytes <= size:
            data = self._pread(segment, position, size, 0, base_offset, reads)

        def trim() -> Trimmed:
            return trim_run(
                data,
                wanted_offset=offset,
                expected_offset=base_offset,
                end_offset=end_offset,
                log_end_offset=log_end_offset,
                size_left=size_left,
                epochs=self._epoch_cache,
                gaps=self._state.has_gaps,
            )

        trimmed = trim()
        while not trimmed.end and trimmed.bytes_missing and min_one_batch:
            size = len(data) + trimmed.bytes_missing
            size_before = len(data)
            if size > USUAL_BATCH_BYTES_MAX:
                if not is_examined and not self._has_plausible_length(segment, position, data):
                    raise DamagedBatchError("its length is unusual")
                if large_bytes_max is not None and size > large_bytes_max:
                    raise LargeBatchError
            data = self._pread(segment, position, size, size, base_offset, reads)  # to add the rest would copy it
            if len(data) <= size_before:
                raise DamagedBatchError("the file was truncated")
            trimmed = trim()
        if trimmed.flaw and trimmed.end == trimmed.start:
            raise DamagedBatchError(trimmed.flaw)
        if self._state.has_gaps and not is_examined and self._has_doubtful_offsets(segment, position, data, trimmed):
            raise DamagedBatchError("a base offset is in doubt")
        if trimmed.end > trimmed.start:
            # A reader that keeps up with the end of the log must not pay for another system call.
            is_tail = position > 0 and len(data) == size_left and segment is self._segments.active
            if not is_tail and not is_examined and self._damage.is_in_doubt(segment):
                raise DamagedBatchError("it may be another file")
            self._remember(trimmed.next_offset, segment, position + trimmed.end)
        elif base_offset == offset:
            self._remember(offset, segment, position)
        return _part(data, trimmed.start, trimmed.end)

    def _pread(
        self, segment: Segment, position: int, size: int, size_min: int, base_offset: int, reads: DeferredReads | None
    ) -> bytes:
        """Returns `size` bytes from the batch with `base_offset` on, or at least `size_min` that a thread has read.

        :raises ReadDeferred: a thread must read them first.
        """
        if reads is None:
            return segment.pread(position, size)
        file_range = reads.find(segment, position)
        if file_range is not None and file_range.size >= size_min:
            data = file_range.data
            return segment.pread(position, size) if data is None else data[:size]
        if reads.admits(size) or self._is_cached_tail(segment, position, size):
            return segment.pread(position, size)
        if not self._state.has_gaps:  # after a gap, the next pass asks for a lower offset
            self._remember(base_offset, segment, position)
        is_current = partial(self._is_unchanged, segment, self._changes)
        raise reads.defer(FileRange(segment, position, size, self._storage.file_system.pread, is_current))

    def _is_cached_tail(self, segment: Segment, position: int, size: int) -> bool:
        """Returns True for a reader that keeps up with the log. A thread would only delay its records."""
        is_tail = position > 0 and position + size == segment.size and segment is self._segments.active
        return is_tail and self._storage.file_system.is_cached(segment.descriptor(), position)

    def _is_unchanged(self, segment: Segment, changes: int) -> bool:
        return changes == self._changes and not segment.removed and not self._storage.closed

    def _has_plausible_length(self, segment: Segment, position: int, beginning: bytes) -> bool:
        """Returns True if the segment ends, or the next batch begins, where the header at `position` says."""
        header = parse_header(beginning)
        end = position + header.size_bytes
        if header.size_bytes > RECORD_BATCH_BYTES_MAX:
            return False
        data = segment.pread(end, HEADER_SIZE)
        if end == segment.size or len(data) < HEADER_SIZE:
            return end == segment.size
        following = parse_header(data)
        gap = following.base_offset - header.next_offset
        return following.magic == MAGIC_V2 and (gap == 0 or (gap > 0 and self._state.has_gaps))

    def _has_doubtful_offsets(self, segment: Segment, position: int, data: bytes, trimmed: Trimmed) -> bool:
        """Returns True if a base offset may be wrong.

        In a compacted log, only the index and the next batch show that a base offset is too high.
        """
        end = position + trimmed.end
        if trimmed.end == trimmed.start:
            return False
        if trimmed.flaw:
            return True
        if end == segment.size:
            if trimmed.next_offset != self._damage.end_of(segment):
                return True
        elif end != segment.intact_until(position):
            following = data[trimmed.end : trimmed.end + 8]
            if len(following) < 8:
                following = segment.pread(end, 8)
            if int.from_bytes(following, "big", signed=True) < trimmed.next_offset:
                return True
        self._use_indexes(segment)
        for at, last_offset in segment.indexed(position, trimmed.end).items():
            if position <= at <= end - HEADER_SIZE and parse_header(data, at - position).last_offset != last_offset:
                return True
        return False

    def _remember(self, next_offset: int, segment: Segment, position: int) -> None:
        hints = self._hints
        if len(hints) >= _HINTS_MAX and next_offset not in hints:
            del hints[next(iter(hints))]
        hints[next_offset] = (segment, position)

    def locate(self, offset: int) -> tuple[Segment, int, int]:
        """Returns (segment, position, base offset) of the batch that holds `offset`, or of the next one after a gap.
        Rebuilds the index if it is wrong.

        :raises LogCorruptError: `offset` is in a damaged range.
        :raises OSError: the disk failed.
        """
        for segment in self._segments.from_offset(offset):
            offset = max(offset, segment.base_offset)
            location = self._locate_in(segment, offset)
            self._refuse_if_damaged(offset)
            if location is not None:
                return segment, *location
        raise KafkaStorageError(f"{self._topic_partition}: there is no batch at offset {offset}")

    def locate_truncation(self, offset: int) -> tuple[Segment, int, int]:
        """Returns (segment, position, base offset) of the first batch that a truncation to `offset` removes from the
        last remaining segment. If it removes none there, the position is the end of the segment. Within a damaged
        range, that is where the range ends, and `offset` itself.

        :raises OSError: the disk failed.
        """
        segment = self._segments.containing(offset)
        self.load_indexes(segment)  # both are truncated with the file, and that must not fail half-way
        self._locate_in(segment, offset)  # rebuilds an index that is wrong there
        intact = self._damage.examine(offset)
        damaged = self._damage.at(offset)
        if damaged is not None:
            return segment, damaged.position if offset == damaged.first_offset else damaged.end_position, offset
        if intact is None:
            return segment, segment.size, offset
        return segment, intact.position, intact.header.base_offset

    def _locate_in(self, segment: Segment, offset: int) -> tuple[int, int] | None:
        """Finds the batch for an offset in one segment.

        The result means nothing if `offset` is in a damaged range afterwards.
        """
        self._use_indexes(segment)
        span_bytes = 0
        index_error = ""
        try:
            location = locate(segment, offset, self._state.has_gaps)
            if location is not None and location[1] <= offset:
                return location
        except CorruptFileError as error:
            index_error = "" if isinstance(error, DamagedBatchError) else str(error)
        except OSError as error:
            if not is_damage(error):
                raise
            span_bytes = _EXAMINED_BYTES
        known = segment.damage
        intact = self._damage.examine(offset, span_bytes)
        if span_bytes:
            self.load_indexes(segment)
        elif index_error and segment.damage == known:
            self.rebuild_indexes(segment, index_error)
        return None if intact is None else (intact.position, intact.header.base_offset)

    def load_indexes(self, segment: Segment) -> None:
        """Loads both indexes, and rebuilds them if a file was damaged after the last check.

        :raises OSError: the disk failed.
        """
        self._use_indexes(segment)
        try:
            segment.load_indexes()
        except (CorruptFileError, OSError) as error:
            if isinstance(error, OSError) and not is_damage(error):
                raise
            self.rebuild_indexes(segment, str(error))

    def load_index_tails(self, segment: Segment) -> None:
        """Loads what an append or a roll needs of the indexes. The files are checked as in `load_indexes`.

        :raises OSError: the disk failed.
        """
        if segment.indexes_unloaded:
            self.load_indexes(segment)
            segment.unload_index_fronts()

    def rebuild_indexes(self, segment: Segment, reason: str, *, was_damaged: bool = True) -> None:
        """Makes both indexes again from the batches.

        :raises OSError: the disk failed.
        """
        logger.warning("log_index_rebuilt partition=%s path=%s error=%s", self._topic_partition, segment.path, reason)
        segment.rebuild_indexes(self._state.has_gaps)
        if was_damaged:
            self._storage.note_rebuilt(reason)

    def is_reading(self, segment: Segment) -> bool:
        """Returns True if a reader has used this segment lately."""
        return segment in self._indexed or any(hinted is segment for hinted, _ in self._hints.values())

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
        """Frees the indexes that were not used since the last call, and all but the tails of the active segment's."""
        active = self._segments.active
        active.unload_index_fronts()
        for segment, is_used in tuple(self._indexed.items()):
            if is_used and not segment.removed:
                self._indexed[segment] = False
            else:
                del self._indexed[segment]
                if segment is not active:
                    segment.unload_indexes()

    def newest_batch_from(self, start: Offset) -> int:
        """Returns the newest timestamp of all batches that begin at or after `start`; -1 if none has one."""
        first, *others = self._segments.from_offset(start)
        self.load_indexes(first)
        headers = first.headers(position_before(first, start))
        newest = [header.newest_timestamp for _, header in headers if header.base_offset >= start]
        return max([-1, *newest, *(segment.largest[0] for segment in others)])

    def offset_for_timestamp(
        self, timestamp_ms: int, start: Offset, end: Offset, find_first: FindFirst
    ) -> tuple[int, Offset] | None:
        """Returns (timestamp, offset) of the first record from `start` on that is at least as new as `timestamp_ms`.

        `find_first` searches batches that may hold it. Its errors are passed on.
        """
        timed_offset = self._search(timestamp_ms, start, end, find_first)
        self._refuse_if_hidden_below(end if timed_offset is None else timed_offset[1], start)
        return timed_offset

    def _refuse_if_hidden_below(self, offset: int, start: int) -> None:
        """Refuses a search by time if damage hides timestamps below this offset.

        A range with unknown timestamps may hold a better answer.
        """
        for damaged in self._damage.ranges:
            if damaged.first_offset < offset and self._damage.hides_timestamps(damaged):
                raise self._damage.error(damaged, max(damaged.first_offset, start))

    def _search(
        self, timestamp_ms: int, start: Offset, end: Offset, find_first: FindFirst
    ) -> tuple[int, Offset] | None:
        for segment in self._segments:
            if segment.largest[0] < timestamp_ms:
                continue
            self._damage.check_identity(segment)
            self._use_indexes(segment)
            if not segment.time_index.can_look_up(timestamp_ms):
                self.load_indexes(segment)
            lowest = max(segment.time_index.lookup(timestamp_ms), start)
            for item in self._damage.scan(segment).run(*anchor(segment, lowest)):
                if isinstance(item, DamagedRange):
                    if item.end_offset > lowest:
                        self._damage.examine(max(item.first_offset, lowest))
                        self._refuse_if_damaged(max(item.first_offset, lowest))
                    continue
                header = item.header
                if header.newest_timestamp >= timestamp_ms and header.last_offset >= start:
                    offset = max(header.base_offset, start)
                    timed_offset = find_first(header, partial(self._read_one, offset, end), timestamp_ms, start)
                    if timed_offset is not None:
                        return timed_offset[0], Offset(timed_offset[1])
        return None

    def newest_record(self, start: Offset, end: Offset, find_first: FindFirst) -> tuple[int, Offset] | None:
        """Returns (timestamp, offset) of the newest record from `start` on; None if no record has a timestamp."""
        newest = max(segment.largest[0] for segment in self._segments)
        timed_offset = None if newest < 0 else self.offset_for_timestamp(newest, start, end, find_first)
        if timed_offset is None and newest >= 0:  # it lies below the log start
            newest = self.newest_batch_from(start)
            timed_offset = self.offset_for_timestamp(max(newest, 0), start, end, find_first)
            # If the log starts within a batch, the remaining records of that batch may be newer still.
            while timed_offset is not None:
                newer = self.offset_for_timestamp(timed_offset[0] + 1, start, end, find_first)
                if newer is None:
                    break
                timed_offset = newer
        self._refuse_if_hidden_below(end, start)
        return timed_offset

    def _read_one(self, offset: int, end_offset: int) -> bytes:
        return bytes(self.read(offset, 0, end_offset, True, log_end_offset=end_offset))
