"""Opens a log from disk, whatever state a crash or a failing disk has left it in, and creates new logs.

A start has four steps. `start_table.py` makes the decisions in each of them.

1. `file_check.py` sets wrong segments aside, and finds those that need not be read.
2. The other segments are read batch by batch, and their small files are rebuilt (rule 40). If the front of a segment
   has a summary that can be trusted, only the batches after it are read.
3. Each damaged range is either left for a repair (rule 39), or the log is truncated there (rule 18). What is truncated
   is set aside, unless it is only a half-written batch.
4. The epochs, the producers and the state file are made to match the batches that are left.

If a sync may have failed, the batches beyond the recovery point are then written again (`unsynced_tail.py`).

A log that was truncated may be short, so the broker reports its last stop as unclean (rule 19). The exception is the
half-written end that a power failure leaves after a run that synced all it acknowledged.
"""

import logging
import struct
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple

from ....node.process.file_system import is_out_of_space, sync_file, write_all
from ....proto.identifiers import Offset, TopicId, TopicPartition
from ....proto.records.batch import HEADER_SIZE, parse_header
from ..checkpoints.last_run import LastRun
from ..errors import CorruptFileError
from ..formats.epoch_cache import EpochCache
from ..formats.file_names import DELETED_SUFFIX, LOG_SUFFIX, SUMMARY_SUFFIX, TRANSACTION_INDEX_SUFFIX, offset_named
from ..formats.state_file import NO_GENERATION, Doubt, StoredState
from ..formats.text_files import DAMAGE_FILE
from ..integrity.damage import DamagedRange, FoundDamage
from ..integrity.start_table import DamageFacts, State, Verdict, decide
from ..log_config import LogConfig
from ..log_parts import LogParts, Shortening
from ..log_start import LogStart
from ..producers.aborted_transactions import AbortedTransactions
from ..producers.producer_replay import ProducerReplay
from ..producers.producer_snapshots import SNAPSHOT_SUFFIX, ProducerSnapshots
from ..producers.producer_state import ProducerStates
from ..segments.bit_flip import BATCH_BYTES_MAX, has_flipped_bit
from ..segments.descriptor_pool import DescriptorPool
from ..segments.segment import Segment
from ..segments.segment_list import SegmentList
from ..segments.segment_swap import complete_swaps
from ..storage.log_state import LogState
from ..storage.log_storage import LogStorage
from .epoch_checkpoint import EpochCheckpoint, epochs_below
from .epoch_recovery import EpochRun, EpochVerdict, decide_epochs, runs_of
from .file_check import FileCheck
from .log_files import INDEX_SUFFIXES, LogFiles
from .segment_recovery import ScannedSegment, SegmentRecovery, TrustedFront
from .unsynced_tail import rewrite_segment, rewrite_small_files

logger = logging.getLogger(__name__)

_OPEN_WHILE_LOADING = 4
_EPOCH = struct.Struct(">i")
_EPOCH_AT = 12


@dataclass(frozen=True, slots=True)
class LogPlace:
    """The identity of a log, and its folder."""

    topic_partition: TopicPartition
    topic_id: TopicId
    directory: str


class Tail(NamedTuple):
    """What recovery is about to truncate: the first of these segments from `position` on, and the others."""

    segments: Sequence[Segment]
    position: int
    first_offset: int
    end_offset: int


class LogLoader:
    """One start of one log. All methods raise OSError if the disk fails."""

    def __init__(
        self,
        storage: LogStorage,
        place: LogPlace,
        config: LogConfig,
        last_run: LastRun,
        now_ms: int,
        set_aside: Callable[[LogPlace, Tail], None] | None,
        files: LogFiles,
    ) -> None:
        self._storage = storage
        self._file_system = file_system = storage.file_system
        # Several threads load logs, but only the event loop's thread may close files that belong to the broker's pool.
        self._pool = DescriptorPool(_OPEN_WHILE_LOADING)
        self._place = place
        self._name = place.topic_partition
        self._config = config
        self._last_run = last_run
        self._now_ms = now_ms
        self._set_aside = set_aside
        self._unsynced_from = None if last_run.clean or last_run.kept_power else last_run.recovery_point
        self._is_id_presumed = files.is_id_presumed
        self._has_swapped = complete_swaps(file_system, place.directory, files.names, config, now_ms)
        self._files = files = LogFiles(file_system, place.directory, self._name) if self._has_swapped else files
        files.remove_leftovers()
        self._epochs = EpochCheckpoint(storage, last_run)
        self._segments = [self._segment(base) for base in files.offsets[LOG_SUFFIX]]
        self._check = FileCheck(storage, place.topic_id, files, self._segments, last_run)
        self._check.sort_out(self._epochs.cache)
        self._state = self._open_state()
        self._start = LogStart(self._state)
        self._start.move_to(self._find_start())
        self._end_offset = self._segments[0].base_offset
        snapshots = files.offsets[SNAPSHOT_SUFFIX]
        self._snapshots = ProducerSnapshots(file_system, place.directory, snapshots, storage.note_rebuilt)
        self._aborted = AbortedTransactions(file_system, place.directory, lambda _: (), storage.note_rebuilt)
        self._replay = ProducerReplay(self._start.offset, has_gaps=self._check.gaps_end is not None)
        self._recovery = SegmentRecovery(
            self._segments,
            self._snapshots,
            self._epochs.cache,
            self._replay,
            gaps_end=self._check.gaps_end,
            unsynced_from=self._unsynced_from,
        )
        self._runs: list[EpochRun] = []
        self._scanned: dict[int, ScannedSegment] = {}  # by base offset
        self._aborts_loaded: set[int] = set()
        self._shortening: Shortening | None = None
        self._may_lack_acked_records = False

    def load(self) -> LogParts:
        """Recovers the log, and returns its parts."""
        segments = self._segments
        start = self._start.offset
        last_run = self._last_run
        offsets = self._files.offsets
        was_truncated = self._state.stored.truncation_pending
        if self._check.lost_end is not None:
            self._shorten(f"{self._check.lost_end} was not its own segment")
        epochs = self._recover()
        if start > self._end_offset:
            # Everything that is left lies below the log start, and must stay hidden.
            logger.warning("log_below_start partition=%s end=%d start=%d", self._name, self._end_offset, start)
            self._remove(segments)
            segments[:] = [self._new_segment(start)]
            self._shorten(f"it ended at offset {self._end_offset}, below its start")
            self._end_offset = start
        end = Offset(self._end_offset)
        if (was_at := max(offsets[SNAPSHOT_SUFFIX][-1:] + offsets[SUMMARY_SUFFIX][-1:], default=0)) > end:
            self._shorten(f"there are files for offset {was_at}", may_be_unsynced=True)
        rows = SegmentList(segments, end)
        self._aborted.segments_recovered(partial(self._snapshots.aborts_in, self._replay, rows))
        is_synced = last_run.clean and (rows.active.base_offset not in self._scanned or end == last_run.recovery_point)
        unread = (segment for segment in segments if not self._was_read_from_start(segment))
        below = partial(epochs_below, self._runs, unread, self._check.gaps_end is not None)
        cache = self._epochs.settle(epochs, start, end, below, is_synced=is_synced)
        self._settle_state(end, cache)
        scanned_ranges = tuple(damaged for scanned in self._scanned.values() for damaged in scanned.ranges)
        ranges = [damaged for damaged in scanned_ranges if damaged.end_offset > max(damaged.first_offset, start)]
        aborts_unknown = self._settle_aborts(rows, end)
        producers, unknown_from = self._producers(rows, end)
        self._snapshots.keep_only({segment.base_offset for segment in segments})
        recovery_point = end if is_synced else min(last_run.recovery_point, end)
        if was_truncated or ranges:
            self._sync_from(rows.containing(recovery_point - 1).base_offset)
        self._state.set_truncation_pending(False)
        return LogParts(
            rows,
            cache,
            producers,
            self._snapshots,
            self._aborted,
            self._start,
            end if ranges else recovery_point,  # or a later start might take the damage for that of a power failure
            self._state,
            self._shortening if self._may_lack_acked_records else None,
            self._epochs.is_owed,
            epochs_unsynced=not is_synced and bool(self._epochs.on_disk),
            damage=FoundDamage(scanned_ranges, unknown_from, aborts_unknown, DAMAGE_FILE in self._files.names),
        )

    def rewrite_tail(self, parts: LogParts) -> bool:
        """Writes and syncs the batches of the loaded log that are not known to be on the disk.

        Returns False if the disk is too full for that, as with Btrfs or ZFS. They are then dropped from the page cache
        and synced, so that a second load finds what the disk has.
        """
        synced_to = self._last_run.recovery_point
        if parts.segments.end_offset <= synced_to:
            return True
        tail = parts.segments.from_offset(synced_to)
        is_written = True
        try:
            for segment in tail:
                if (scanned := self._scanned.get(segment.base_offset)) is not None:
                    rewrite_segment(self._file_system, segment, scanned, synced_to)
            rewrite_small_files(self._file_system, self._place.directory)
        except OSError as error:
            if not is_out_of_space(error):
                raise
            logger.warning("log_tail_not_rewritten partition=%s error=%s", self._name, error)
            is_written = False
        self._sync_from(tail[0].base_offset)
        if not is_written:
            for segment in tail:
                self._file_system.drop_cache(segment.descriptor(), 0, segment.size)
            for segment in parts.segments:
                segment.close_file()
        return is_written

    def _was_read_from_start(self, segment: Segment) -> bool:
        scanned = self._scanned.get(segment.base_offset)
        return scanned is not None and not scanned.has_trusted_front

    # -- the state file

    def _open_state(self) -> LogState:
        """Opens the log's state.

        A file that is lost or old counts as such until `_settle_state`, so a killed start finds the same again.
        """
        check = self._check
        stored = check.stored or StoredState(self._place.topic_id, self._name.partition, generation=self._now_ms)
        if check.state is not State.CURRENT:
            stored = stored._replace(truncation_pending=True)  # nobody knows
        state = LogState(self._storage, stored)
        if decide(check.log_facts()) is Verdict.SET_ASIDE:
            # Recovery will remove the summaries that show this. `_settle_state` decides again when the end is known.
            if check.stored is None:
                stored = stored._replace(generation=NO_GENERATION, cleaned_by=0)
            state.store_if_space(stored._replace(doubt=Doubt.STALE_SEGMENTS))
        return state

    def _settle_state(self, end: Offset, epochs: EpochCache) -> None:
        check = self._check
        state = self._state
        verdict = decide(check.log_facts(end))
        stored = state.stored._replace(topic_id=self._place.topic_id, doubt=check.doubt)
        if verdict is not Verdict.TRUST and check.state is not State.CURRENT and check.gaps_end is not None:
            # Assume the worst: compaction has reached the log end, and removed every committed tombstone and marker.
            known = 0 if check.newest is None else check.newest.cleaned_by  # past the end while a follower copies
            if end >= stored.cleaned_by or known > stored.cleaned_by:
                epoch = epochs.epoch_for_offset(end - 1) or 0
                stored = stored._replace(cleaned_by=max(end, known), cleaned_by_epoch=epoch)
            committed = self._last_run.committed or 0
            removed_below = min(end, committed) if committed > self._start.offset else end
            stored = stored._replace(removed_below=removed_below, copied_clean_below=0)
        if verdict is Verdict.SET_ASIDE:
            logger.error("stale_segments_found folder=%s", self._place.directory)
            stored = stored._replace(doubt=Doubt.STALE_SEGMENTS)
        elif self._is_id_presumed:
            stored = stored._replace(doubt=max(stored.doubt, Doubt.PRESUMED_ID))
        sizes = {segment.base_offset: segment.size for segment in self._segments}
        has_shrunk = self._shortening is not None or any(
            summary.size > sizes.get(base_offset, 0) for base_offset, summary in check.summaries.items()
        )
        has_changed = has_shrunk or self._has_swapped or check.state is not State.CURRENT
        if has_changed and check.newest is not None:
            stored = stored._replace(generation=check.newest.generation + 1)
        if has_changed or stored != state.stored or not self._files.state.is_intact:
            state.store_if_space(stored)
        if check.state is not State.CURRENT:  # if the disk is full, the other files must go on showing that
            state.assume_durable(stored)
        if not self._files.state.is_intact or verdict is Verdict.REBUILD:
            self._storage.note_rebuilt(f"{state.path} is damaged, old or missing", "the other files")
        if self._start.is_lost:  # otherwise the next checkpoint would pass for an explanation
            logger.warning("log_start_unexplained folder=%s start=%d", self._place.directory, self._start.offset)
            self._start.store()

    def _find_start(self) -> Offset:
        """Returns the log start. If the first segments are missing, an empty one takes their place."""
        segments = self._segments
        last_run = self._last_run
        state = self._state
        marked = state.stored.log_start_offset
        # The epoch checkpoint is truncated whenever the log start moves, so it may be ahead of the directory's
        # checkpoint.
        by_epochs = max((entry.start_offset for entry in self._epochs.on_disk[:1]), default=0)
        known: int | None = last_run.log_start_offset
        has_witness = known is not None or self._check.stored is not None or bool(self._epochs.on_disk)
        if known is None:
            # A log start that is too high would delete records on every replica, so two files must confirm it.
            known = sorted((last_run.deleted_below, marked, by_epochs))[1]
        self._start.checkpointed_at(known)
        # `marked` alone hides no record: the deletion that it announces may not have begun.
        known = max(known, min(marked, segments[0].base_offset) if segments else marked, state.stored.hidden_below)
        if not segments:
            segments.append(self._new_segment(known))
        first = segments[0].base_offset
        start = max(known, by_epochs, last_run.deleted_below)
        if start < first and has_witness:
            # A full disk may have its segments deleted although the state file could not be written.
            is_deleted = any(start <= base < first for base in self._files.offsets[LOG_SUFFIX + DELETED_SUFFIX])
            if not is_deleted or last_run.clean or self._check.gaps_end is not None:
                segments.insert(0, self._new_segment(start))
                return Offset(start)
        return Offset(max(known, first))

    # -- the segments

    def _segment(self, base_offset: int) -> Segment:
        segment = Segment(self._file_system, self._pool, self._place.directory, base_offset, self._config, self._now_ms)
        segment.measure()
        return segment

    def _new_segment(self, base_offset: int) -> Segment:
        segment = self._segment(base_offset)
        segment.create()
        segment.file_ends_at(0)
        return segment

    def _recover(self) -> EpochVerdict:
        """Goes through the segments, truncates the log where it ends, and returns what its epochs are."""
        segments = self._segments
        tail = None
        for index, segment in enumerate(segments):
            following = segments[index + 1].base_offset if segment is not segments[-1] else None
            if self._use_summary(segment, following):
                continue
            front = self._load_front(segment, following)
            if following is None and segment.summary is not None and segment.summary.size == segment.size:
                following = segment.summary.end_offset
            elif following is None and self._last_run.clean and DAMAGE_FILE in self._files.names and segment.size:
                following = self._end_of_damaged(segment)
            scanned = self._recovery.recover(segment, following, front)
            if front is not None and segment is segments[-1]:
                segment.summary_read(front.summary)
            else:
                segment.remove_summary(even_if_unknown=segment.base_offset in self._files.offsets[SUMMARY_SUFFIX])
            self._scanned[segment.base_offset] = scanned
            self._end_offset = max([scanned.end_offset, *(damaged.end_offset for damaged in scanned.ranges)])
            tail = next((damaged for damaged in scanned.ranges if self._ends_log(damaged)), None)
            self._runs += [run for run in scanned.runs if tail is None or run.position < tail.position]
            if tail is not None:
                break
        tail = self._hole_at_end(tail) or tail
        latest = self._last_run.latest_epoch
        committed = self._last_run.committed or 0
        damaged = [run for scanned in self._scanned.values() for run in scanned.damaged_runs]
        epochs = decide_epochs(self._runs, self._epochs.cache, latest, self._unsynced_from, committed, damaged)
        if (run := epochs.truncate_at) is not None:
            intact_to = max(
                [self._start.offset, *(earlier.end_offset for earlier in self._runs[: self._runs.index(run)])]
            )
            tail = next(
                (damaged for damaged in self._damage_after(intact_to) if damaged.end_offset <= run.base_offset), None
            )
        if run is not None and tail is None:
            self._truncate_files(run.segment, run.position, run.after, f"a batch has the leader epoch {run.epoch}")
        elif tail is not None:
            self._truncate_files(tail.segment, tail.position, tail.first_offset, tail.reason)
        for run in epochs.restamped:
            self._restamp(run)
        if epochs.doubt_from is not None:
            self._shorten("the leader epoch of its last batch is in doubt", uncertain_from=epochs.doubt_from)
        for segment in segments:
            if segment.base_offset in self._scanned:
                segment.maybe_write_indexes(final=True)
        return epochs

    def _end_of_damaged(self, segment: Segment) -> int | None:
        """Returns where the last segment ends if its end is damaged.

        A last segment with known damage has no summary. If that damage is at its end, the clean stop tells where.
        """
        *_, last = self._recovery.scan_of(segment, None).run()
        end_offset = self._last_run.recovery_point
        return end_offset if isinstance(last, DamagedRange) and last.first_offset < end_offset else None

    def _use_summary(self, segment: Segment, following: int | None) -> bool:
        """Returns True if a segment need not be read. `following` is the base offset of the next one."""
        last_run = self._last_run
        if not last_run.clean and (following is None or following > last_run.recovery_point):
            return False
        if not segment.size and segment.base_offset not in self._files.offsets[SUMMARY_SUFFIX]:
            if following is None:
                segment.start_indexes()
                self._end_offset = segment.base_offset
            return following is None
        try:
            summary = self._check.usable_summary(segment)
            if summary is None or following not in (None, summary.end_offset):
                return False
            if following is None and summary.size < segment.size:  # it is from an earlier stop
                return False
            segment.summary_read(summary)
            self._aborted.load(segment.base_offset, summary.end_offset, summary.aborts_checksum)
            self._aborts_loaded.add(segment.base_offset)
            if summary.size != segment.size or not summary.has_epochs_from(self._start.offset):
                return False
            segment.offset_index.expect(summary.index_size, summary.index_checksum)
            segment.time_index.expect(summary.time_index_size, summary.time_index_checksum)
        except CorruptFileError as error:
            self._storage.note_rebuilt(error)
            return False
        segment.set_largest(summary.largest_timestamp, summary.largest_offset)
        self._runs += runs_of(summary.epochs, summary.end_offset)
        self._end_offset = summary.end_offset
        return True

    def _load_front(self, segment: Segment, following: int | None) -> TrustedFront | None:
        """Loads the small files of a segment as they were at its summary. Returns None if all of it must be read."""
        if segment.summary is not None:  # `_use_summary` has found that the files do not fit it
            return None
        summary = self._check.trusted_front(segment, following)
        if summary is None or not summary.has_epochs_from(self._start.offset):
            return None
        states = self._snapshots.read_at(summary.end_offset)
        if states is None:
            return None
        try:
            segment.resume_indexes(summary)
            self._aborted.load_front(segment.base_offset, summary.end_offset, summary.aborts_checksum)
        except CorruptFileError as error:  # no damage: these files are not synced while the segment grows
            logger.info("segment_summary_not_used path=%s error=%s", segment.path, error)
            return None
        return TrustedFront(summary, states)

    # -- damage

    def _hole_at_end(self, tail: DamagedRange | None) -> DamagedRange | None:
        """Returns the range at which the log must be truncated, among those that no intact batch follows."""
        intact_to = max([self._start.offset, *(run.end_offset for run in self._runs[-1:])])
        end_offset = self._end_offset if tail is None else tail.first_offset
        if end_offset <= intact_to:
            return None
        latest = self._last_run.latest_epoch
        last = max((entry.epoch for entry in self._epochs.on_disk), default=None)
        has_epochs = last is not None and (latest is None or latest.start_offset >= end_offset or latest.epoch <= last)
        summarized = (summary.end_offset for summary in self._check.summaries.values())
        is_known = has_epochs and end_offset <= max([self._last_run.recovery_point, *summarized])
        holes = self._damage_after(intact_to)
        return next((hole for hole in holes if self._ends_log(hole, is_last=True, is_end_known=is_known)), None)

    def _damage_after(self, offset: int) -> Iterator[DamagedRange]:
        return (
            damaged for scanned in self._scanned.values() for damaged in scanned.ranges if damaged.end_offset > offset
        )

    def _ends_log(self, damage: DamagedRange, *, is_last: bool = False, is_end_known: bool = True) -> bool:
        """Returns True if the log must be truncated at this damage."""
        segment = next(segment for segment in self._segments if segment.base_offset == damage.segment)
        offsets = range(damage.first_offset, damage.end_offset)
        committed = self._last_run.committed
        is_unsynced = self._unsynced_from is not None and damage.first_offset >= self._unsynced_from
        if offsets and damage.end_offset <= self._start.offset:
            is_unsynced = False  # a power failure may bring back some of the segments that retention has deleted
        expected = offsets if self._check.gaps_end is None else None
        facts = DamageFacts(
            has_offsets=bool(offsets),
            is_in_last_segment=segment is self._segments[-1],
            is_unsynced=is_unsynced,
            is_bit_flip=bool(is_unsynced and offsets)
            and self._is_bit_flip(segment, damage.position, damage.end_position, expected),
            is_last=is_last,
            is_end_known=is_end_known,
            committed_may_follow=committed is None or damage.end_offset < committed,
        )
        return decide(facts) is Verdict.TRUNCATE

    def _is_bit_flip(self, segment: Segment, position: int, end_position: int, offsets: range | None = None) -> bool:
        size = end_position - position
        return size <= BATCH_BYTES_MAX and has_flipped_bit(
            self._recovery.scan_of(segment, None).read(position, size), offsets
        )

    def _restamp(self, run: EpochRun) -> None:
        """Corrects the leader epoch of one batch. Its CRC has shown that the rest is right."""
        segment = next(segment for segment in self._segments if segment.base_offset == run.segment)
        write_all(self._file_system, segment.descriptor(), _EPOCH.pack(run.epoch), run.position + _EPOCH_AT)
        self._file_system.sync(segment.descriptor())
        damage = f"{segment.path} had a wrong leader epoch in the batch at offset {run.base_offset}"
        self._storage.note_rebuilt(damage, "the other batches and the checkpoint")

    # What is truncated must not return after a power failure: old batches might follow new ones then, or lie below the
    # recovery point, where nobody checks them.

    def _truncate_files(self, base_offset: int, position: int, end_offset: int, reason: str) -> None:
        """Ends the log at this position of the segment with this base offset."""
        index = next(index for index, segment in enumerate(self._segments) if segment.base_offset == base_offset)
        segment, *dropped = self._segments[index:]
        scanned = self._scanned[base_offset]
        logger.warning(
            "log_truncated_by_recovery partition=%s path=%s size=%d segments_dropped=%d reason=%s",
            *(self._name, segment.path, position, len(dropped), reason),
        )
        is_torn = scanned.end_offset <= end_offset and not any(later.size for later in dropped)
        is_torn = is_torn and self._is_torn(segment, position)
        reached = max(self._end_offset, self._segments[-1].base_offset)
        if not is_torn and self._set_aside is not None:
            self._set_aside(self._place, Tail(self._segments[index:], position, end_offset, reached))
        self._shorten(
            f"it was truncated at offset {end_offset} ({reason})", drops_records=not is_torn, may_be_unsynced=is_torn
        )
        committed = self._last_run.committed or 0
        if self._shortening is not None and (not is_torn or committed > end_offset):
            counted_to, is_complete = self._recovery.scan_of(segment, None).count_offsets(position, end_offset)
            dropped_to = max(reached, counted_to, 0 if is_complete else committed)
            self._shortening = self._shortening._replace(dropped=range(end_offset, dropped_to))
        self._remove(dropped)
        del self._segments[index + 1 :]
        if position < segment.size:
            self._truncate_segment(segment, position, end_offset)
        scanned.truncate_at(end_offset)
        self._end_offset = end_offset

    def _is_torn(self, segment: Segment, position: int) -> bool:
        """Returns True if the rest is the beginning of a half-written batch, or one that never reached the disk."""
        rest = self._recovery.scan_of(segment, None).read(position, HEADER_SIZE)
        if len(rest) < HEADER_SIZE or (not any(rest) and self._unsynced_from is not None):
            return True
        is_longer = parse_header(rest).size_bytes > segment.size - position
        return is_longer and not self._is_bit_flip(segment, position, segment.size)

    def _shorten(
        self,
        reason: str,
        *,
        drops_records: bool = False,
        uncertain_from: int | None = None,
        may_be_unsynced: bool = False,
    ) -> None:
        """Notes that the log was longer. `may_be_unsynced` is True if a power failure in an append explains that."""
        if not (may_be_unsynced and self._last_run.synced_acks and self._unsynced_from is not None):
            self._may_lack_acked_records = True
        if self._shortening is None:
            self._shortening = Shortening(reason, drops_records)
        if uncertain_from is not None:
            self._shortening = self._shortening._replace(uncertain_from=uncertain_from)

    def _remove(self, segments: Sequence[Segment]) -> None:
        if segments:
            self._state.set_truncation_pending(True)
            for segment in reversed(segments):
                segment.remove_summary(even_if_unknown=True)
                segment.remove()
                self._scanned.pop(segment.base_offset, None)
            self._aborted.remove_between(segments[0].base_offset, segments[-1].base_offset + 1)
            self._file_system.sync_folder(self._place.directory)

    def _truncate_segment(self, segment: Segment, position: int, end_offset: int) -> None:
        self._state.set_truncation_pending(True)
        segment.truncate_at(position, end_offset)
        self._file_system.sync(segment.descriptor())

    def _sync_from(self, first_offset: int) -> None:
        """Syncs all files of the segments from this one on."""
        directory = self._place.directory
        for name in self._file_system.list_folder(directory):
            offset = offset_named(name.partition(".")[0])
            if name.endswith((LOG_SUFFIX, *INDEX_SUFFIXES)) and offset is not None and offset >= first_offset:
                sync_file(self._file_system, f"{directory}/{name}")
        self._file_system.sync_folder(directory)

    # -- what is derived from the batches

    def _settle_aborts(self, rows: SegmentList, end: Offset) -> tuple[int, int] | None:
        """Replaces the indexes that were not loaded. Returns the offsets where damage may hide abort markers."""
        unknown: list[int] = []
        ends = dict(zip((segment.base_offset for segment in rows), rows.ends(end), strict=True))
        self._aborted.discard_unloaded(self._files.offsets[TRANSACTION_INDEX_SUFFIX])
        for base_offset, scanned in self._scanned.items():
            if base_offset in self._aborts_loaded:
                continue
            self._aborted.add_all(base_offset, scanned.aborts)
            if scanned.aborts_unknown_from is not None and scanned.aborts_unknown_from < ends[base_offset]:
                unknown += (scanned.aborts_unknown_from, ends[base_offset])
        self._aborted.truncate_to(end)
        return (min(unknown), max(unknown)) if unknown else None

    def _producers(self, rows: SegmentList, end: Offset) -> tuple[ProducerStates, int | None]:
        """Returns the state of the producers, and the offset from which damage has kept batches from it."""
        trusted = end if self._unsynced_from is None else self._unsynced_from
        intact = {base for base, scanned in self._scanned.items() if not scanned.ranges}
        checked = {base: self._scanned[base].read_part for base in intact}
        unconcerned = {base for base in intact if not self._scanned[base].concerns_producers}
        missed: list[int] = []

        def on_damage(damaged: DamagedRange, begin: int) -> None:
            missed.append(max(damaged.first_offset, begin))

        states = self._snapshots.state_at(
            self._replay, rows, end, trusted, self._aborted.add, on_damage, checked, unconcerned
        )
        return states, min(missed, default=None)
