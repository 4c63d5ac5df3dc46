"""Keeps the small files of an open log right: writes the summaries, and checks everything for the scrub (rule 40).

The process knows what each file should hold, or its checksum. So a check reads only the small files. The batches are
read only to rebuild an index that is no longer in memory.
"""

from __future__ import annotations

import logging
from collections.abc import Sequence

from ...cluster.process.file_system import remove_if_present, write_all
from ...proto.identifiers import TopicId
from .checkpoints import PARTITION_METADATA, read_topic_id, restore_topic_id
from .damage import LogDamage
from .errors import CorruptFileError, LogCorruptError
from .leader_epochs import LeaderEpochs
from .log_parts import LogParts
from .log_reader import LogReader
from .log_storage import LogStorage
from .recovery.wrong_segment import outer_headers
from .removal_marks import RemovalMarks
from .segments.segment import Segment
from .segments.segment_summary import NOT_COUNTED, SegmentSummary, read_summary

logger = logging.getLogger(__name__)


class SmallFiles:
    """One per log."""

    def __init__(
        self,
        storage: LogStorage,
        topic_id: TopicId,
        parts: LogParts,
        damage: LogDamage,
        reader: LogReader,
        epochs: LeaderEpochs,
        removal_marks: RemovalMarks,
    ) -> None:
        self._storage = storage
        self._topic_id = topic_id
        self._segments = parts.segments
        self._epoch_cache = parts.epoch_cache
        self._aborted = parts.aborted
        self._snapshots = parts.snapshots
        self._gaps = parts.gaps
        self._damage = damage
        self._reader = reader
        self._epochs = epochs
        self._removal_marks = removal_marks
        parts.aborted.check_rebuilt = self._check_rebuilt_aborts

    def summarize_all(self, end_offsets: Sequence[int]) -> None:
        """Calls `summarize` for the segments with these end offsets, beginning with the first."""
        for segment, end_offset in zip(self._segments, end_offsets, strict=False):
            self._summarize(segment, end_offset)

    def summarize(self, segment: Segment) -> None:
        """Writes the summary of a segment that no longer grows, unless it is on disk. A segment with damage gets none,
        and a failure is only logged: then the next start reads the segment.
        """
        self._summarize(segment, self._damage.end_of(segment))

    def _summarize(self, segment: Segment, end_offset: int) -> None:
        damage = self._damage
        first, end = damage.aborts_unknown or (0, 0)
        lacks_aborts = first < end_offset and segment.base_offset < end
        lacks_producers = damage.producers_unknown_from is not None and damage.producers_unknown_from < end_offset
        if not segment.size or segment.damage or lacks_aborts or lacks_producers:
            return
        try:
            size, record_count = segment.counted or (0, NOT_COUNTED)
            summary = SegmentSummary(
                self._topic_id,
                self._storage.topic_partition.partition,
                segment.base_offset,
                end_offset,
                segment.size,
                *outer_headers(segment),
                record_count if size == segment.size else NOT_COUNTED,
                *segment.largest,
                *segment.offset_index.fingerprint(),
                *segment.time_index.fingerprint(),
                self._aborted.checksum(segment.base_offset),
                self._epoch_cache.between(segment.base_offset, end_offset),
            )
            if summary != segment.summary:
                self._write(segment, summary)
        except (OSError, CorruptFileError) as error:
            logger.info("segment_summary_not_written path=%s error=%s", segment.path, error)

    def _write(self, segment: Segment, summary: SegmentSummary) -> None:
        file_system, data = self._storage.file_system, summary.encode()
        descriptor = file_system.open(segment.summary_path, create=True)
        segment.summary = summary  # even if a later step fails: a truncation must remove the file
        segment.first_batch = summary.first_batch
        try:
            write_all(file_system, descriptor, data, 0)
            file_system.truncate(descriptor, len(data))
        finally:
            file_system.close(descriptor)

    def _check_rebuilt_aborts(self, base_offset: int) -> LogCorruptError | None:
        """Such an index is made from headers alone. Returns an error if the batches there are damaged."""
        damage, first = self._damage, self._snapshots.latest_up_to(base_offset)
        for segment in self._segments.from_offset(first):
            if segment.base_offset <= base_offset:
                damage.examine(segment.base_offset, segment.size)
        end = damage.end_of(self._segments.containing(base_offset))
        if not any(first < each.end_offset and each.first_offset < end for each in damage.ranges):
            return None
        damage.lose_state(aborts=(base_offset, end))
        damage.save_if_possible()
        return damage.state_error(is_read=True)

    def check(self, segment: Segment) -> None:
        """Reads the small files of a segment, and rebuilds damaged ones. With the last segment that has records, those
        of the whole log are checked too.

        :raises OSError: the disk failed.
        """
        active = self._segments.active
        self._check_segment(segment)
        if segment is not active:
            self.summarize(segment)
        if segment is active or (not active.size and self._segments.end_of(segment) == active.base_offset):
            self._check_log()

    def _check_segment(self, segment: Segment) -> None:
        for index in (segment.offset_index, segment.time_index):
            try:
                index.verify()
            except CorruptFileError as error:
                if not index.is_loaded:
                    self._reader.rebuild_indexes(segment, str(error))
                    break
                self._storage.note_rebuilt(error, "memory")
                index.disown_file()
        if segment is not self._segments.active:
            segment.maybe_write_indexes(final=False)
        self._aborted.verify(segment.base_offset)
        self._snapshots.verify(segment.base_offset)
        if segment.summary is not None:
            try:
                if read_summary(self._storage.file_system, segment.summary_path) != segment.summary:
                    raise CorruptFileError(f"{segment.summary_path} is an older one")
            except CorruptFileError as error:
                self._storage.note_rebuilt(error, "memory")
                remove_if_present(self._storage.file_system, segment.summary_path)
                segment.summary = None

    def restore_topic_id(self, topic_id: TopicId) -> None:
        """Replaces the topic id by that of the cluster's metadata. :raises OSError: the disk failed."""
        storage = self._storage
        restore_topic_id(storage.file_system, storage.directory, topic_id)
        self._topic_id = topic_id
        storage.note_rebuilt(f"{storage.directory}/{PARTITION_METADATA} is damaged", "the cluster's metadata")

    def _check_log(self) -> None:
        self._epochs.verify()
        storage = self._storage
        try:
            if read_topic_id(storage.file_system, storage.directory) != self._topic_id:
                raise CorruptFileError(f"{storage.directory}/{PARTITION_METADATA} is missing or has another topic id")
        except CorruptFileError as error:
            restore_topic_id(storage.file_system, storage.directory, self._topic_id)
            storage.note_rebuilt(error, "memory")
        self.check_compaction_files()

    def check_compaction_files(self) -> None:
        """Writes the files about compaction again if they are damaged or missing. Without them, the next start takes
        the gaps for damage. Reads nothing if the log was never compacted.

        :raises OSError: the disk failed.
        """
        for damage in (self._gaps.verify(), self._removal_marks.verify()):
            if damage is not None:
                self._storage.note_rebuilt(damage, "memory")
