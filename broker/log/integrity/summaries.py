"""Keeps the summaries of an open log's segments up to date (rule 40). `segments/segment_summary.py` has their format.

When a segment and its summary disagree, a start must know which of them is the old one. So the log counts in its
*generation* how often batches were replaced, and every summary repeats that number. A summary of the current generation
is right, and a segment that contradicts it is wrong. An older summary proves nothing against its segment.

Compaction begins a generation with each swap, but renews the other summaries only when it ends. Meanwhile the open log
checks its files against the summaries in memory, whatever their generation. A start after a kill finds old summaries.
It still trusts the segments that match them, and reads the others.

The active segment is summarized too, with its indexes and a producer snapshot, whenever it has grown enough. After a
kill, a start then reads only the batches that follow (`FrontFacts` in `recovery/start_table.py`). A truncation removes
that summary before it changes the file.
"""

import logging
from collections.abc import Iterable

from ....node.process.file_system import write_all
from ....proto.records.batch import HEADER_SIZE
from ..errors import CorruptFileError
from ..formats.epoch_cache import EpochCache
from ..producers.aborted_transactions import AbortedTransactions
from ..producers.producer_snapshots import ProducerSnapshots
from ..producers.producer_state import ProducerStates
from ..segments.segment import Segment
from ..segments.segment_list import SegmentList
from ..segments.segment_summary import SegmentSummary, read_summary
from ..storage.log_state import LogState
from ..storage.log_storage import LogStorage
from .damage import LogDamage

logger = logging.getLogger(__name__)


class Summaries:
    """The summaries of one log. A failure to write one is only logged: the next start then reads the segment."""

    def __init__(
        self,
        storage: LogStorage,
        segments: SegmentList,
        epoch_cache: EpochCache,
        aborted: AbortedTransactions,
        snapshots: ProducerSnapshots,
        state: LogState,
        damage: LogDamage,
    ) -> None:
        self._storage = storage
        self._segments = segments
        self._epoch_cache = epoch_cache
        self._aborted = aborted
        self._snapshots = snapshots
        self._state = state
        self._damage = damage

    def write(self, segment: Segment) -> None:
        """Writes the summary of a segment whose indexes are written, unless it is there. A damaged one gets none."""
        damage = self._damage
        end_offset = self._damage.end_of(segment)
        first, end = damage.aborts_unknown or (0, 0)
        lacks_aborts = first < end_offset and segment.base_offset < end
        lacks_producers = damage.producers_unknown_from is not None and damage.producers_unknown_from < end_offset
        if not segment.size or segment.damage or lacks_aborts or lacks_producers:
            return
        try:
            summary = SegmentSummary(
                self._state.topic_id,
                self._storage.topic_partition.partition,
                *self._state.durable_version,
                segment.base_offset,
                end_offset,
                segment.size,
                *_outer_headers(segment),
                *segment.largest,
                *segment.offset_index.fingerprint(),
                *segment.time_index.fingerprint(),
                self._aborted.checksum(segment.base_offset),
                self._epoch_cache.between(segment.base_offset, end_offset),
            )
        except (OSError, CorruptFileError) as error:
            logger.info("segment_summary_not_written path=%s error=%s", segment.path, error)
        else:
            self._write(segment, summary)

    def write_active(self, states: ProducerStates) -> None:
        """Summarizes the active segment as it is now, and frees the index entries that this has written.

        `states` is the state of the producers at the log end.
        """
        segment = self._segments.active
        self._snapshots.set_unsummarized(0, 0)  # also after a failure, so that not every round tries again
        if not segment.size:
            return
        try:
            segment.maybe_write_indexes(final=False)
        except OSError as error:
            logger.info("segment_summary_not_written path=%s error=%s", segment.path, error)
            for index in (segment.offset_index, segment.time_index):
                if index.is_loaded:
                    index.disown_file()
            return
        segment.unload_index_fronts()
        if self._damage:
            return
        replaced = self._snapshots.write_interim(states, segment.base_offset)
        self.write(segment)
        if replaced is not None:
            self._snapshots.discard_interim(replaced)

    def write_active_if_due(self, states: ProducerStates) -> None:
        """Summarizes the active segment if it has grown enough, so that a start after a kill need not read it."""
        if self._snapshots.is_summary_due and self._storage.failure is None and not self._storage.closed:
            self.write_active(states)

    def count_unsummarized(self) -> None:
        """Finds out how much of the active segment has no summary: at a start, and after the summary was removed."""
        segment = self._segments.active
        summary = segment.summary
        size, offset = (0, segment.base_offset) if summary is None else (summary.size, summary.end_offset)
        batches_max = self._damage.end_of(segment) - offset
        self._snapshots.set_unsummarized(segment.size - size, batches_max)
        self._storage.note_change()

    def write_missing(self) -> None:
        """Gives each rolled segment a summary, and brings all summaries to the current generation."""
        for segment in self._segments:
            if segment.summary is None and segment is not self._segments.active:
                self.write(segment)
        self._renew()

    def next_generation(self, changing: Iterable[Segment] = ()) -> None:
        """Begins a new generation of summaries.

        Call this when batches are replaced in a way that could make a segment contradict its earlier summary. The
        segments in `changing` lose theirs. Blocks.

        :raises OSError: the disk failed.
        """
        for segment in changing:
            segment.remove_summary()
        stored = self._state.stored
        self._state.store_if_space(stored._replace(generation=stored.generation + 1))
        self._renew()

    def _renew(self) -> None:
        generation, cleaned_by = self._state.durable_version
        for segment in self._segments:
            if segment.summary is not None and segment.summary.generation != generation:
                self._write(segment, segment.summary._replace(generation=generation, cleaned_by=cleaned_by))

    def _write(self, segment: Segment, summary: SegmentSummary) -> None:
        if summary == segment.summary:
            return
        file_system = self._storage.file_system
        data = summary.encode()
        try:
            descriptor = file_system.open(segment.summary_path, create=True)
            segment.summary_written(summary)  # even if a later step fails: a truncation must remove the file
            try:
                write_all(file_system, descriptor, data, 0)
                file_system.truncate(descriptor, len(data))
            finally:
                file_system.close(descriptor)
        except OSError as error:
            logger.info("segment_summary_not_written path=%s error=%s", segment.path, error)

    def verify(self, segment: Segment) -> None:
        """Reads a summary again, and replaces it if it is damaged or old.

        :raises OSError: the disk failed.
        """
        if segment.summary is not None:
            try:
                if read_summary(self._storage.file_system, segment.summary_path) != segment.summary:
                    raise CorruptFileError(f"{segment.summary_path} is an older one")
            except CorruptFileError as error:
                self._storage.note_rebuilt(error, "memory")
                segment.remove_summary()
        if segment is self._segments.active:
            if segment.summary is None:
                self.count_unsummarized()
        else:
            self.write(segment)


def _outer_headers(segment: Segment) -> tuple[bytes, bytes]:
    """Returns the headers of the first and the last batch. Those that are known are not read again, because the file
    may have been replaced since.

    :raises OSError, CorruptFileError: the file or its index cannot be read.
    """
    old = segment.summary
    if old is not None and old.size == segment.size:
        return old.first_batch, old.last_batch
    was_loaded = segment.offset_index.has_tail
    indexed = segment.offset_index.last()
    if not was_loaded:
        segment.unload_indexes()
    position = max((at for at, _ in segment.headers(0 if indexed is None else indexed[1])), default=segment.size)
    first, last = (segment.pread_if_possible(at, HEADER_SIZE).ljust(HEADER_SIZE, b"\0") for at in (0, position))
    return segment.first_batch or first, last
