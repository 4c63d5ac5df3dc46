"""Writes checked batches at the end of a log, and passes them on to `derived_state.py`."""

import logging
from typing import NamedTuple, NoReturn

from ....proto.identifiers import LeaderEpoch, Offset
from ....proto.records.batch import (
    CONTROL_FLAG,
    RecordBatchHeader,
    set_log_append_time,
    set_offset_and_epoch,
)
from ..errors import CorruptFileError
from ..integrity.lost_files import LostFiles
from ..log_config import LogConfig
from ..reading.log_reader import LogReader
from ..segments.segment import RELATIVE_OFFSET_MAX
from ..segments.segment_list import SegmentList
from ..storage.compaction_progress import CompactionProgress
from ..storage.log_state import LogState
from ..storage.log_storage import LogStorage
from ..storage.rolling import Rolling
from ..unsynced import Unsynced
from .derived_state import DerivedState
from .segment_roller import SegmentRoller

logger = logging.getLogger(__name__)


class Gap(NamedTuple):
    """Compaction has removed records from a run, because of later ones below `cleaned_by`."""

    cleaned_by: Offset
    cleaned_by_epoch: LeaderEpoch  # of the last of those


class BatchWriter:
    """One per log. Both methods return True if a new segment was needed, so that a sync may be due.

    For their errors, see the appends of `PartitionLog`.
    """

    def __init__(
        self,
        *,
        storage: LogStorage,
        segments: SegmentList,
        roller: SegmentRoller,
        reader: LogReader,
        state: LogState,
        derived: DerivedState,
        compaction: CompactionProgress,
        lost_files: LostFiles,
        unsynced: Unsynced,
    ) -> None:
        self._storage = storage
        self._segments = segments
        self._roller = roller
        self._reader = reader
        self._state = state
        self._derived = derived
        self._compaction = compaction
        self._lost_files = lost_files
        self._unsynced = unsynced

    def write_batch(
        self,
        batch: bytearray | memoryview,
        header: RecordBatchHeader,
        leader_epoch: LeaderEpoch,
        config: LogConfig,
        now_ms: int,
        log_append_time: bool,
        rolling: Rolling,
    ) -> bool:
        """Gives a leader's batch its offsets and its epoch, in place, and writes it."""
        size = len(batch)
        has_producer = header.producer_id >= 0
        is_marker = has_producer and header.attributes & CONTROL_FLAG != 0
        max_timestamp = now_ms if log_append_time else header.max_timestamp
        base_offset = self._segments.end_offset
        last_offset = base_offset + header.last_offset_delta
        if self._storage.failure is not None:
            raise self._storage.failed()
        segment = self._segments.active
        try:
            if segment.indexes_unloaded:  # each append comes here, so it saves the call
                self._reader.load_index_tails(segment)
            if leader_epoch != self._derived.epochs.latest:
                self._derived.epochs.assign(leader_epoch, base_offset)
            if must_roll := segment.must_roll(size, max_timestamp, last_offset, now_ms, config):
                if rolling is Rolling.WHEN_PREPARED and not is_marker:
                    self._roller.require_prepared()
                if self._roller.may_roll(rolling, last_offset, is_marker=is_marker):
                    segment = self._roller.begin_segment(base_offset, config, now_ms)
            if log_append_time:
                set_log_append_time(batch, now_ms)
            set_offset_and_epoch(batch, base_offset, leader_epoch)
            segment.append(batch, size)
            segment.note(segment.size, size, last_offset, max_timestamp)
        except (OSError, CorruptFileError) as error:
            self._append_failed(error)
        if has_producer:
            self._derived.appended(header, base_offset, max_timestamp, batch, 0)
        self._advance_to(last_offset + 1, size)
        return must_roll

    def write_run(
        self,
        records: bytes | memoryview,
        headers: list[RecordBatchHeader],
        gap: Gap | None,
        config: LogConfig,
        now_ms: int,
        rolling: Rolling,
        *,
        may_wait: bool,
    ) -> bool:
        """Writes batches that already have their offsets, with one call for each segment and leader epoch."""
        view = memoryview(records)
        begin = end = 0
        was_roll_due = False
        run: list[RecordBatchHeader] = []
        try:
            if self._segments.active.indexes_unloaded:
                self._reader.load_index_tails(self._segments.active)
            if may_wait and self._would_roll(headers, len(records), config, now_ms):
                self._roller.require_prepared()
            if gap is not None:
                self._compaction.will_be_cleaned_by(gap.cleaned_by, gap.cleaned_by_epoch, is_deferred=may_wait)
            self._state.require_synced(may_wait=may_wait)
            if gap is not None:
                self._derived.producers.batch_missing()
            for header in headers:
                size = header.size_bytes
                pending = end - begin
                segment = self._segments.active
                new_epoch = header.partition_leader_epoch != self._derived.epochs.latest
                if new_epoch or segment.must_roll(
                    size, header.max_timestamp, header.last_offset, now_ms, config, pending=pending
                ):
                    self._append_run(view[begin:end], run)
                    begin = end
                    run = []
                    if new_epoch:
                        self._derived.epochs.assign(
                            LeaderEpoch(header.partition_leader_epoch), self._segments.end_offset
                        )
                    must_roll = segment.must_roll(size, header.max_timestamp, header.last_offset, now_ms, config)
                    if must_roll and self._roller.may_roll(rolling, header.last_offset, is_marker=False):
                        # A segment normally begins where the previous one ends. After a very large gap it begins at the
                        # batch instead, because its relative offsets would overflow.
                        far = header.last_offset - self._segments.end_offset > RELATIVE_OFFSET_MAX
                        self._roller.begin_segment(
                            header.base_offset if far else self._segments.end_offset, config, now_ms
                        )
                    was_roll_due = was_roll_due or must_roll
                run.append(header)
                end += size
            self._append_run(view[begin:end], run)
        except (OSError, CorruptFileError) as error:
            self._append_failed(error)
        return was_roll_due

    def _would_roll(self, headers: list[RecordBatchHeader], size: int, config: LogConfig, now_ms: int) -> bool:
        """Returns True if one of these batches, which have `size` bytes together, is likely to need a new segment."""
        segment = self._segments.active
        first = headers[0]
        last = headers[-1]
        newest = first.max_timestamp if last is first else max([header.max_timestamp for header in headers])
        if not segment.size and 0 <= first.max_timestamp < newest - config.segment_ms:
            return True
        pending = size - last.size_bytes
        return segment.must_roll(last.size_bytes, newest, last.last_offset, now_ms, config, pending=pending)

    def _append_run(self, data: memoryview, run: list[RecordBatchHeader]) -> None:
        if not run:
            return
        segment = self._segments.active
        segment.append(data, len(data))
        begin = segment.size
        for header in run:
            if header.producer_id >= 0:
                self._derived.appended(header, header.base_offset, header.max_timestamp, data, segment.size - begin)
            segment.note(segment.size, header.size_bytes, header.last_offset, header.newest_timestamp)
        self._advance_to(run[-1].next_offset, len(data), len(run))

    def _advance_to(self, log_end_offset: int, size: int, batches: int = 1) -> None:
        """Updates the end of the log after an append of `size` bytes."""
        self._segments.move_end(Offset(log_end_offset))
        self._storage.note_change()
        self._derived.end_advanced(size, batches)

    def _append_failed(self, error: OSError | CorruptFileError) -> NoReturn:
        """Removes a half-written batch (rule 27). The caller resigns as leader."""
        segment = self._segments.active
        logger.error(
            "log_append_failed partition=%s path=%s error=%s", self._storage.topic_partition, segment.path, error
        )
        if isinstance(error, CorruptFileError):
            self._storage.fail(f"an index was damaged after it had been checked: {error}")  # recovery rebuilds it
        try:
            if segment.is_open:  # if it is closed, nothing was written, and there may be no file descriptor to open it
                self._unsynced.truncated_to(self._segments.end_offset)
                segment.discard_partial_write()
        except OSError as second:
            self._storage.fail(f"a failed append could not be truncated: {second}")
        raise self._lost_files.error(f"append to {segment.path} failed", error) from error
