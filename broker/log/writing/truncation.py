"""Truncates a log, or empties it, in an order of writes that any crash leaves recoverable."""

import logging

from ....node.process.file_system import is_out_of_space
from ....proto.errors import KafkaStorageError
from ....proto.identifiers import Offset
from ..checkpoints.log_checkpoint import LogCheckpoint
from ..errors import CorruptFileError
from ..integrity.damage import LogDamage
from ..integrity.lost_files import LostFiles
from ..integrity.summaries import Summaries
from ..log_config import LogConfig
from ..log_start import LogStart
from ..reading.log_reader import LogReader
from ..segments.segment_list import SegmentList
from ..segments.segment_search import end_before
from ..storage.compaction_progress import CompactionProgress
from ..storage.log_state import LogState
from ..storage.log_storage import LogStorage
from ..unsynced import Unsynced
from .derived_state import DerivedState
from .inactive_segments import InactiveSegments
from .segment_roller import SegmentRoller

logger = logging.getLogger(__name__)


class Truncation:
    """One per log. Its methods block."""

    def __init__(
        self,
        *,
        storage: LogStorage,
        start: LogStart,
        segments: SegmentList,
        inactive_segments: InactiveSegments,
        roller: SegmentRoller,
        reader: LogReader,
        state: LogState,
        derived: DerivedState,
        summaries: Summaries,
        compaction: CompactionProgress,
        damage: LogDamage,
        lost_files: LostFiles,
        unsynced: Unsynced,
        checkpoint: LogCheckpoint,
    ) -> None:
        self._storage = storage
        self._start = start
        self._segments = segments
        self._inactive_segments = inactive_segments
        self._roller = roller
        self._reader = reader
        self._state = state
        self._derived = derived
        self._summaries = summaries
        self._compaction = compaction
        self._damage = damage
        self._lost_files = lost_files
        self._unsynced = unsynced
        self._checkpoint = checkpoint
        self._owes_removal = False  # all segments were removed, and the sync of the folder has failed

    def truncate_to(self, offset: Offset, config: LogConfig) -> None:
        """See `PartitionLog.truncate_to`."""
        self._storage.check_descriptors(self._segments.active.path)
        try:
            self._lost_files.restore_folder()
            self._inactive_segments.settle()
            if offset >= self._segments.end_offset:
                self._derived.epochs.truncate_from_end(self._segments.end_offset)
            elif offset < self._segments.base_offset:
                self._restart_at(offset, config)
            else:
                self._truncate_files(offset, config)
        except (OSError, CorruptFileError) as error:
            self._storage.fail(f"truncation to {offset} failed: {error}")
            raise KafkaStorageError(
                f"{self._storage.topic_partition}: truncation to {offset} failed: {error}"
            ) from error

    def _truncate_files(self, offset: int, config: LogConfig) -> None:
        self._reader.forget_positions()
        segment, position, base_offset = self._reader.locate_truncation(offset)
        end_offset = Offset(base_offset)
        if self._state.has_gaps and self._damage.at(base_offset - 1) is None:
            # End the log after the last remaining batch, as a restart would, but do not let a gap pull the end below
            # the log start.
            end_offset = Offset(max(end_before(segment, position, base_offset), min(self._start.offset, offset)))
        synced_to = self._unsynced.recovery_point
        take_back = self._unsynced.truncated_to(end_offset)
        if end_offset < max(synced_to, self._start.offset):
            # Lower the checkpoints before the files change. A power failure may interrupt the change, and recovery does
            # not examine anything below the recovery point.
            try:
                with self._start.lowered_to(end_offset):
                    self._checkpoint.lower()
            except OSError as error:
                take_back()  # nothing was truncated yet, and the next attempt must lower the checkpoints again
                raise self._lost_files.error("cannot lower the checkpoints", error) from error
        if not position or segment is not self._segments.active or self._state.has_gaps:
            # Invalidate the old summaries. That is unnecessary if the active segment only gets shorter, because its
            # summary then differs only in size or in the last batch. Recovery reads such a segment, and keeps it.
            self._summaries.next_generation(self._segments.from_offset(segment.base_offset))
        self._segments.discard_after(segment, self._inactive_segments.deleted_files)
        segment.truncate_at(position, base_offset)
        self._segments.count_truncation()
        self._segments.move_end(end_offset)
        self._start.move_to(min(self._start.offset, end_offset))
        self._derived.truncated(end_offset)
        self._unsynced.find_flush_offset()
        self._checkpoint.uncleaned_from(end_offset)
        self._state.limit_removal_marks(end_offset)
        if segment.damage and segment.damage[-1].end_offset == end_offset:
            # The log now ends in a damaged range. After a restart, only the next segment's name shows where that range
            # ends.
            self._roller.begin_segment(end_offset, config, 0)
        logger.info(
            "log_truncated partition=%s epoch=%s end=%d",
            self._storage.topic_partition,
            self._derived.epochs.latest,
            end_offset,
        )

    def restart_at(self, offset: Offset, config: LogConfig) -> None:
        """See `PartitionLog.truncate_fully_and_start_at`."""
        if self._storage.is_offline:
            raise self._storage.failed()
        self._storage.check_descriptors(self._segments.active.path)
        try:
            self._lost_files.restore_folder()
            self._inactive_segments.settle()
            self._restart_at(offset, config)
            self._compaction.try_again()
            self._storage.clear_failure()  # all files that may have been damaged are gone
        except OSError as error:
            self._storage.fail(f"restarting the log at offset {offset} failed: {error}")
            raise KafkaStorageError(
                f"{self._storage.topic_partition}: restarting the log at offset {offset} failed: {error}"
            ) from error

    def _restart_at(self, offset: Offset, config: LogConfig) -> None:
        self._reader.forget_positions()
        # An empty segment that begins after `offset` counts as data too. If it reappeared after a power failure, the
        # records below it would never be copied.
        holds_data = self._segments.size_bytes > 0 or self._segments.base_offset > offset
        self._owes_removal = self._owes_removal or holds_data or self._unsynced.truncation_pending
        # Store the new log start first, or recovery would think that a segment below it is missing.
        if offset > self._segments.base_offset:
            self._start.store_next(offset)
        self._unsynced.truncated_to(offset)
        self._segments.count_truncation()
        self._start.move_to(offset)
        self._segments.move_end(offset)
        try:
            self._checkpoint.lower()  # first, as in `_truncate_files`
        except OSError as error:
            if not is_out_of_space(error):
                raise
            logger.info("checkpoints_left_for_later partition=%s error=%s", self._storage.topic_partition, error)
        self._segments.replace_all(self._roller.new_segment(offset, config, 0), self._inactive_segments.deleted_files)
        self._derived.all_dropped()
        if self._owes_removal:  # otherwise a power failure could restore the removed segments beside the new ones
            self._storage.file_system.sync_folder(self._storage.directory)
            self._owes_removal = False
        self._start.store()
        self._checkpoint.lower()  # if the disk was full, it has space now; this must succeed before any append
        self._derived.restarted(offset)
        self._state.log_was_emptied()
        self._unsynced.find_flush_offset()
        self._checkpoint.uncleaned_from(Offset(0))
        logger.info("log_restarted partition=%s start_offset=%d", self._storage.topic_partition, offset)
