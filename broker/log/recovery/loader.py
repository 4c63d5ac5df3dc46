"""Opens a log from disk, whatever state a crash or a failing disk has left it in, and creates new logs.

A segment is taken on trust if it was synced, and its summary fits its files (`segments/segment_summary.py`). Every
other one is read batch by batch, and its small files are rebuilt (rule 40). What is wrong in it is one of two things:

    where                                                           what it is            what happens
    intact batches or segments follow, and no power cut explains it  a damaged range       it is repaired (rule 39)
    a power cut explains it, but committed batches follow           a damaged range       it is repaired (rule 39)
    nothing intact follows, or it was not synced before a power cut  the end of the log    the log is cut (rule 18)

A log that was cut may be short, so the broker does not vouch for its logs (rule 19). What is cut off is set aside,
unless it is only a half-written batch.
"""

from __future__ import annotations

import logging
import struct
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import lru_cache, partial
from typing import NamedTuple

from ....cluster.process.file_system import FileSystem, is_out_of_space, remove_if_present, sync_file, write_all
from ....proto.identifiers import Offset, TopicId, TopicPartition
from ....proto.records.batch import HEADER_SIZE, parse_header
from ..checkpoints import DAMAGE_FILE, LEADER_EPOCH_CHECKPOINT, read_epochs, write_epochs, write_topic_id
from ..damage import DamagedRange, FoundDamage
from ..epoch_cache import EpochCache, EpochEntry
from ..errors import CorruptFileError, DamagedBatchError
from ..folder.topic_ids import is_damaged_id, placeholder_id
from ..log_config import LogConfig
from ..log_parts import LogParts, Shortening
from ..log_storage import LogStorage
from ..offset_gaps import OFFSET_GAPS, OffsetGaps
from ..partition_log import PartitionLog
from ..presumed_id import PresumedId
from ..producers.aborted_transactions import AbortedTransactions
from ..producers.producer_snapshots import SNAPSHOT_SUFFIX, ProducerSnapshots
from ..producers.producer_state import ProducerStates
from ..rebuilt_files import RebuiltFiles
from ..removal_marks import REMOVAL_MARKS
from ..segments.bit_flip import BATCH_BYTES_MAX, has_flipped_bit
from ..segments.descriptor_pool import DescriptorPool
from ..segments.segment import (
    CLEANED_SUFFIX,
    DELETED_SUFFIX,
    INDEX_SUFFIX,
    LOG_SUFFIX,
    SUMMARY_SUFFIX,
    SWAP_SUFFIX,
    TIME_INDEX_SUFFIX,
    TRANSACTION_INDEX_SUFFIX,
    Segment,
    offset_named,
)
from ..segments.segment_list import SegmentList
from ..segments.segment_scan import IntactBatch
from ..segments.segment_summary import SegmentSummary, read_summary
from ..segments.segment_swap import complete_swaps
from ..start_mark import StartMark
from ..truncation_mark import TruncationMark
from .epoch_recovery import EpochRun, EpochVerdict, decide_epochs, epochs_of, runs_of
from .foreign_end import ForeignEnd
from .revived_segments import has_joined_segment, has_uncompacted_front, lost_segments
from .segment_recovery import ScannedSegment, SegmentRecovery, restore_gaps
from .wrong_segment import LogKnowledge, begins_as, believable_bytes, is_outdated, learn_first_batch, set_file_aside

logger = logging.getLogger(__name__)

_OPEN_WHILE_LOADING = 4
_INDEX_SUFFIXES = (INDEX_SUFFIX, TIME_INDEX_SUFFIX, TRANSACTION_INDEX_SUFFIX)
_COMPANION_SUFFIXES = frozenset((*_INDEX_SUFFIXES, SUMMARY_SUFFIX))
LEFTOVER_SUFFIXES = (DELETED_SUFFIX, ".tmp", CLEANED_SUFFIX, SWAP_SUFFIX)
_EPOCH = struct.Struct(">i")
_EPOCH_AT = 12


@dataclass(frozen=True, slots=True)
class LogPlace:
    """The identity of a log, and its folder."""

    topic_partition: TopicPartition
    topic_id: TopicId
    directory: str


class Tail(NamedTuple):
    """What recovery is about to cut off: the first of these segments from `position` on, and the others."""

    segments: Sequence[Segment]
    position: int
    first_offset: int
    end_offset: int


class LastRun(NamedTuple):
    """What the data folder tells about a log, and about the process that had it open."""

    clean: bool = False  # it stopped cleanly
    recovery_point: Offset = Offset(0)
    log_start_offset: Offset | None = None
    kept_power: bool = False  # the machine has run since, so the files have everything that was written
    had_no_summaries: bool = False  # it was an older version of Klamm
    deleted_below: int = 0  # a log start that is not certain: it only explains why segments are gone
    latest_epoch: EpochEntry | None = None
    committed: Offset | None = Offset(0)  # the end of the committed records; None: the checkpoints are lost


class Listing(NamedTuple):
    """What the start has read of a log's folder already."""

    names: list[str]
    summaries: Mapping[str, SegmentSummary]  # by path; only some


def create_log(
    file_system: FileSystem,
    pool: DescriptorPool,
    place: LogPlace,
    config: LogConfig,
    now_ms: int,
    rebuilt: RebuiltFiles | None = None,
) -> PartitionLog:
    """Creates an empty log. The topic id is written first, because a folder without one is not a log (rule 24).

    :raises OSError: the disk failed.
    """
    file_system.make_folder(place.directory)
    write_topic_id(file_system, place.directory, place.topic_id)
    storage = LogStorage(place.topic_partition, place.directory, file_system, pool, rebuilt)
    segment = Segment(file_system, pool, place.directory, 0, config, now_ms)
    segment.create()
    start = Offset(0)
    rows = SegmentList([segment])
    snapshots = ProducerSnapshots(file_system, place.directory, [], storage.note_rebuilt)
    find_markers = partial(snapshots.aborts_in, rows)
    aborted = AbortedTransactions(file_system, place.directory, find_markers, storage.note_rebuilt)
    gaps = OffsetGaps(file_system, place.directory)
    parts = LogParts(rows, EpochCache(), ProducerStates(), snapshots, aborted, start, start, start, gaps)
    return PartitionLog(storage, place.topic_id, config, parts)


def load_log(
    file_system: FileSystem,
    pool: DescriptorPool,
    place: LogPlace,
    config: LogConfig,
    last_run: LastRun,
    *,
    now_ms: int,
    rebuilt: RebuiltFiles | None = None,
    set_aside: Callable[[LogPlace, Tail], None] | None = None,
    listing: Listing | None = None,
) -> PartitionLog:
    """Opens the log in `place.directory`. `set_aside` is called before records are cut off.

    :raises OSError: the disk failed.
    """
    storage = LogStorage(place.topic_partition, place.directory, file_system, pool, rebuilt)
    listing = listing or Listing(file_system.list_folder(place.directory), {})
    if complete_swaps(file_system, place.directory, listing.names, config, now_ms):
        listing = Listing(file_system.list_folder(place.directory), {})
    loader = _Loader(storage, place, config, last_run, now_ms, set_aside, listing)
    parts = loader.load()
    log = PartitionLog(storage, place.topic_id, config, parts)
    if loader.has_old_segments:
        log.presumed_id.note_old_segments()
    log.damage.load(parts.damage)
    for segment in parts.segments:
        learn_first_batch(segment)
        if segment.summary is None and segment is not parts.segments.active:
            log.small_files.summarize(segment)
        segment.unload_indexes()  # there may be thousands of unused logs
        segment.adopt(pool)
    return log


@lru_cache(maxsize=256)  # thousands of small logs have the same names
def _parse_name(name: str) -> tuple[int | None, str, str, bool]:
    """Returns the offset in a file's name, its suffix, the name of its segment, and whether it is a leftover."""
    stem, dot, rest = name.partition(".")
    return offset_named(stem), dot + rest, stem + LOG_SUFFIX, name.endswith(LEFTOVER_SUFFIXES)


class _Loader:
    def __init__(
        self,
        storage: LogStorage,
        place: LogPlace,
        config: LogConfig,
        last_run: LastRun,
        now_ms: int,
        set_aside: Callable[[LogPlace, Tail], None] | None,
        listing: Listing,
    ) -> None:
        self._storage = storage
        self._file_system = file_system = storage.file_system
        # Several threads load logs, but only the event loop's thread may close files that belong to the broker's pool.
        self._pool = DescriptorPool(_OPEN_WHILE_LOADING)
        self._place = place
        self._config = config
        self._last_run = last_run
        self._now_ms = now_ms
        self._set_aside = set_aside
        self._unsynced_from = None if last_run.clean or last_run.kept_power else last_run.recovery_point
        self._mark = TruncationMark(file_system, place.directory)
        self._was_marked = self._mark.is_left()
        self._names = set(listing.names)
        self._summaries = dict(listing.summaries)
        self._offsets = self._tidy(listing.names)
        self._gaps = OffsetGaps(file_system, place.directory)
        if (damage := self._gaps.load(self._names, prefers_copy=not last_run.had_no_summaries)) is not None:
            storage.note_rebuilt(damage, "its copy")
        self._checkpoint_damage: CorruptFileError | None = None
        self._checkpoint = self._read_epochs()
        self._epochs_on_disk = () if self._checkpoint is None else self._checkpoint.entries
        self._epochs_owed = False  # the checkpoint differs from the cache, and the next append must write it
        self._segments = [self._segment(base) for base in self._offsets[LOG_SUFFIX]]
        foreign_end = self._take_foreign_end()
        if not self._gaps.allowed:
            self._restore_gaps()
        self._start_mark = StartMark(file_system, place.directory)
        self._start = self._find_start()
        self._end_offset = self._segments[0].base_offset
        snapshots = self._offsets[SNAPSHOT_SUFFIX]
        self._was_at = max(snapshots[-1:] + self._offsets[SUMMARY_SUFFIX][-1:], default=0)
        self._snapshots = ProducerSnapshots(file_system, place.directory, snapshots, storage.note_rebuilt)
        self._aborted = AbortedTransactions(file_system, place.directory, lambda _: (), storage.note_rebuilt)
        self._recovery = SegmentRecovery(
            self._segments,
            self._snapshots,
            self._checkpoint,
            gaps_end=self._gaps.cleaned_by if self._gaps.allowed else None,
            log_start_offset=self._start,
            unsynced_from=self._unsynced_from,
        )
        self._runs: list[EpochRun] = []
        self._scanned: dict[int, ScannedSegment] = {}  # by base offset
        self._aborts_loaded: set[int] = set()
        self._shortening: Shortening | None = None
        self._reached: int = last_run.recovery_point  # a checksum says that the log once went this far
        self._replaced: set[int] = set()  # base offsets of segments whose file was not even an old version of them
        self.has_old_segments = False
        self._set_foreign_end_aside(foreign_end)

    def load(self) -> LogParts:
        epochs = self._recover_and_look_for_old_segments()
        segments, start, last_run = self._segments, self._start, self._last_run
        if start > self._end_offset:
            # Everything that is left lies below the log start, and must stay hidden.
            logger.warning("log_below_start partition=%s end=%d start=%d", self._name, self._end_offset, start)
            self._remove(segments)
            segments[:] = [self._new_segment(start)]
            self._shorten(f"it ended at offset {self._end_offset}, below its start")
            self._end_offset = start
        self._start_mark.loaded(start)
        end = Offset(self._end_offset)
        if self._was_at > end:
            self._shorten(f"there are files for offset {self._was_at}")
        rows = SegmentList(segments)
        self._aborted.find_markers = partial(self._snapshots.aborts_in, rows)
        is_synced = last_run.clean and (rows.active.base_offset not in self._scanned or end == last_run.recovery_point)
        cache = self._settle_epochs(epochs, start, end, clean=is_synced)
        found = tuple(each for scanned in self._scanned.values() for each in scanned.ranges)
        ranges = [each for each in found if each.end_offset > max(each.first_offset, start)]
        aborts_unknown = self._settle_aborts(rows, end)
        producers, unknown_from = self._producers(rows, end, found)
        self._snapshots.keep_only({segment.base_offset for segment in segments})
        recovery_point = end if is_synced else min(last_run.recovery_point, end)
        if self._was_marked or ranges:
            self._sync_from(rows.containing(recovery_point - 1).base_offset)
        self._mark.clear(self._now_ms if self._was_marked else None)
        return LogParts(
            rows,
            cache,
            producers,
            self._snapshots,
            self._aborted,
            start,
            end,
            end if ranges else recovery_point,  # or a later start might take the damage for that of a power cut
            self._gaps,
            self._shortening,
            self._epochs_owed,
            epochs_unsynced=not is_synced and bool(self._epochs_on_disk),
            start_mark=self._start_mark,
            damage=FoundDamage(found, unknown_from, aborts_unknown, DAMAGE_FILE in self._names),
        )

    @property
    def _name(self) -> TopicPartition:
        return self._place.topic_partition

    # -- the files

    def _tidy(self, names: Sequence[str]) -> defaultdict[str, list[int]]:
        """Removes files that were being deleted or were half written, and those of a segment that is gone. Returns the
        offsets in the names of all files, also of these, in order and by suffix.
        """
        offsets = defaultdict[str, list[int]](list)
        for name in sorted(names):
            offset, suffix, segment_name, is_leftover = _parse_name(name)
            if offset is not None:
                offsets[suffix].append(offset)
            elif suffix == LOG_SUFFIX:
                logger.warning("log_file_ignored partition=%s name=%r", self._name, name)
            if is_leftover or (suffix in _COMPANION_SUFFIXES and segment_name not in self._names):
                remove_if_present(self._file_system, f"{self._place.directory}/{name}")
                self._names.remove(name)
        return offsets

    def _segment(self, base_offset: int) -> Segment:
        segment = Segment(self._file_system, self._pool, self._place.directory, base_offset, self._config, self._now_ms)
        status = self._file_system.status(segment.path)
        segment.size = status.size if status is not None else 0
        return segment

    def _new_segment(self, base_offset: int) -> Segment:
        segment = self._segment(base_offset)
        segment.create()
        segment.size = 0
        return segment

    def _summary(self, segment: Segment) -> SegmentSummary | CorruptFileError:
        """Returns the summary under this segment's name, or what is wrong with it."""
        path = segment.summary_path
        if not self._has(path):
            return CorruptFileError(f"{path} is missing")
        try:
            if path not in self._summaries:
                self._summaries[path] = read_summary(self._file_system, path)
        except CorruptFileError as error:
            return error
        return self._summaries[path]

    def _take_foreign_end(self) -> list[Segment]:
        """Takes the last segments out of the list if they are another log's."""
        last_run, segments = self._last_run, self._segments
        accompanied = {*self._offsets[INDEX_SUFFIX], *self._offsets[SNAPSHOT_SUFFIX]}
        end = ForeignEnd(
            self._summary, self._is_foreign, accompanied, last_run.recovery_point, last_run.clean, self._gaps.allowed
        )
        foreign = segments[end.own_count(segments) :]
        del segments[len(segments) - len(foreign) :]
        return foreign

    def _set_foreign_end_aside(self, foreign: Sequence[Segment]) -> None:
        for segment in foreign:
            self._snapshots.remove_between(segment.base_offset, segment.base_offset + 1)
            if segment.size:
                summary = self._summary(segment)
                topic_id = summary.topic_id if isinstance(summary, SegmentSummary) else self._place.topic_id
                set_file_aside(self._storage, segment, topic_id, 0)
        if foreign:
            self._remove(foreign)
            self._shorten(f"{foreign[0].path} was not its own segment")

    def _restore_gaps(self) -> None:
        """The marker of the gaps may be lost with its copy. Batches are read only if another file hints at compaction,
        or none is left that could.
        """
        directory, has_marks = self._place.directory, REMOVAL_MARKS in self._names
        reads_all = has_marks or not (self._offsets[SUMMARY_SUFFIX] or LEADER_EPOCH_CHECKPOINT in self._names)
        suspects, end_offset = set[int](), None
        for segment in self._segments:
            summary, end_offset = self._summary(segment), None
            if isinstance(summary, SegmentSummary) and summary.size == segment.size:
                if summary.base_offset != segment.base_offset or self._is_foreign(summary):
                    continue
                end_offset = summary.end_offset
                if summary.lacks_records:
                    suspects.add(segment.base_offset)
            if reads_all:
                suspects.add(segment.base_offset)
        if suspects:
            restore_gaps(self._gaps, self._segments, suspects, end_offset)
        if self._gaps.allowed:
            self._storage.note_rebuilt(f"{directory}/{OFFSET_GAPS} and its copy are missing")
        elif has_marks:  # they mean nothing without gaps, and each start would read the log again
            remove_if_present(self._file_system, f"{directory}/{REMOVAL_MARKS}")

    def _find_start(self) -> Offset:
        """Returns the log start. If the first segments are missing, an empty one takes their place."""
        segments, last_run = self._segments, self._last_run
        known = self._start_mark.load(
            self._names, last_run.log_start_offset, segments[0].base_offset if segments else None
        )
        if not segments:
            segments.append(self._new_segment(known or 0))
        first = segments[0].base_offset
        # The epoch checkpoint is cut whenever the log start moves, so it may be ahead of the folder's checkpoint.
        starts = [entry.start_offset for entry in self._epochs_on_disk[:1]] + ([] if known is None else [known])
        start = max(*starts, last_run.deleted_below) if starts else first
        if start < first:
            # A full disk may have its segments deleted before even a mark can be written.
            is_deleted = any(start <= base < first for base in self._offsets[LOG_SUFFIX + DELETED_SUFFIX])
            if not is_deleted or last_run.clean or self._gaps.allowed:
                segments.insert(0, self._new_segment(start))
                return Offset(start)
        return Offset(max(known or 0, first))

    # -- the segments

    def _recover_and_look_for_old_segments(self) -> EpochVerdict:
        if not self._gaps.allowed:
            return self._recover()
        summaries = {
            segment.base_offset: summary
            for segment in self._segments
            if isinstance(summary := self._summary(segment), SegmentSummary)
            and summary.base_offset == segment.base_offset
            and not self._is_foreign(summary)
        }
        if has_joined_segment(self._segments, summaries):
            self.has_old_segments = True
            # At once, because recovery removes the summary that shows it.
            PresumedId(self._file_system, self._place.directory).note_old_segments()
        named = {*self._offsets[INDEX_SUFFIX], *self._offsets[SUMMARY_SUFFIX]}
        lost = lost_segments(self._segments, summaries, named, self._offsets[SNAPSHOT_SUFFIX])
        epochs = self._recover()
        # With known damage, the files that told of a loss are gone by now. A copy over a folder removes no summary.
        if summaries and DAMAGE_FILE not in self._names:
            cleaned_by = self._gaps.cleaned_by
            lost |= self._replaced
            self.has_old_segments |= has_uncompacted_front(self._segments, summaries, self._scanned, lost, cleaned_by)
        return epochs

    def _recover(self) -> EpochVerdict:
        """Goes through the segments, cuts the log where it ends, and returns what its epochs are."""
        segments, tail = self._segments, None
        for index, segment in enumerate(segments):
            following = segments[index + 1].base_offset if segment is not segments[-1] else None
            summary = self._own_summary(segment, following)
            if self._trust(segment, following, summary):
                continue
            if following is None and segment.summary is not None and segment.summary.size == segment.size:
                following = segment.summary.end_offset
            elif following is None and self._last_run.clean and DAMAGE_FILE in self._names and segment.size:
                following = self._end_of_damaged(segment)
            found = self._recovery.recover(segment, following)
            segment.remove_summary(even_if_unknown=self._has(segment.summary_path))
            segment.counted = None if found.ranges else (segment.size, found.record_count)
            self._scanned[segment.base_offset] = found
            self._end_offset = max([found.end_offset, *(each.end_offset for each in found.ranges)])
            tail = next((each for each in found.ranges if self._ends_log(segment, each)), None)
            self._runs += [run for run in found.runs if tail is None or run.position < tail.position]
            if tail is not None:
                break
        tail = self._hole_at_end(tail) or tail
        latest, committed = self._last_run.latest_epoch, self._last_run.committed or 0
        damaged = [run for found in self._scanned.values() for run in found.damaged_runs]
        epochs = decide_epochs(self._runs, self._checkpoint, latest, self._unsynced_from, committed, damaged)
        if (run := epochs.cut) is not None:
            intact_to = max([self._start, *(each.end_offset for each in self._runs[: self._runs.index(run)])])
            tail = next((each for each in self._damage_after(intact_to) if each.end_offset <= run.base_offset), None)
        if run is not None and tail is None:
            self._cut(run.segment, run.position, run.after, f"a batch has the leader epoch {run.epoch}")
        elif tail is not None:
            self._cut(tail.segment, tail.position, tail.first_offset, tail.reason)
        for run in epochs.restamped:
            self._restamp(run)
        if epochs.doubt_from is not None:
            self._shorten("the leader epoch of its last batch is in doubt", uncertain_from=epochs.doubt_from)
        for segment in segments:
            if segment.base_offset in self._scanned:
                segment.maybe_write_indexes(final=True)
        return epochs

    def _end_of_damaged(self, segment: Segment) -> int | None:
        """A last segment with known damage has no summary. If that damage is at its end, the clean stop tells where."""
        *_, last = self._recovery.scan_of(segment, None).run()
        end_offset = self._last_run.recovery_point
        return end_offset if isinstance(last, DamagedRange) and last.first_offset < end_offset else None

    def _own_summary(self, segment: Segment, following: int | None) -> SegmentSummary | CorruptFileError:
        """Returns the summary of a segment, or what is wrong with it. A file that is not this segment is set aside."""
        path, summary = segment.summary_path, self._summary(segment)
        if isinstance(summary, CorruptFileError) or summary.base_offset != segment.base_offset:
            return summary
        if self._is_foreign(summary):
            if begins_as(segment, summary):
                self._set_file_aside(segment, summary, following)
            return CorruptFileError(f"{path} is that of another partition")
        self._reached = max(self._reached, summary.end_offset)
        end_offset = self._last_run.recovery_point if following is None and self._last_run.clean else following
        known = LogKnowledge(end_offset, self._checkpoint, self._gaps.cleaned_by, is_last=following is None)
        kept = believable_bytes(self._file_system, segment, segment.size, summary, known)
        if kept < segment.size:
            self._set_file_aside(segment, summary, following, kept)
        return summary

    def _is_foreign(self, summary: SegmentSummary) -> bool:
        place = self._place
        is_id_certain = self._last_run.latest_epoch is not None  # the folder's checkpoint has it too
        is_other_topic = summary.topic_id != place.topic_id and not (
            is_damaged_id(summary.topic_id, place.topic_id)
            or summary.topic_id == placeholder_id(place.topic_partition.topic)
        )
        return summary.partition != place.topic_partition.partition or (is_id_certain and is_other_topic)

    def _set_file_aside(self, segment: Segment, summary: SegmentSummary, following: int | None, kept: int = 0) -> None:
        """The snapshot of the same name may have come with it."""
        self._snapshots.remove_between(segment.base_offset, segment.base_offset + 1)
        set_file_aside(self._storage, segment, summary.topic_id, kept)
        segment.size = kept
        if not kept and (self._is_foreign(summary) or not summary.lacks_records):
            self._replaced.add(segment.base_offset)
        if following is None:
            self._shorten(f"{segment.path} was not its own segment")

    def _hole_at_end(self, tail: DamagedRange | None) -> DamagedRange | None:
        """Returns damage that no intact batch follows, unless it is known how far the log went, and in which epochs.
        The name of an empty file proves neither, and a log that only seems long must not win an election (rule 37).
        """
        intact_to = max([self._start, *(run.end_offset for run in self._runs[-1:])])
        end_offset = self._end_offset if tail is None else tail.first_offset
        if end_offset <= intact_to:
            return None
        latest, last = self._last_run.latest_epoch, None if self._checkpoint is None else self._checkpoint.latest_epoch
        has_epochs = last is not None and (latest is None or latest.start_offset >= end_offset or latest.epoch <= last)
        if has_epochs and end_offset <= self._reached:
            return next((each for each in self._damage_after(intact_to) if self._is_from_power_cut(each)), None)
        return next(self._damage_after(intact_to), None)

    def _damage_after(self, offset: int) -> Iterator[DamagedRange]:
        return (each for found in self._scanned.values() for each in found.ranges if each.end_offset > offset)

    def _has(self, path: str) -> bool:
        return path.rpartition("/")[2] in self._names

    def _trust(self, segment: Segment, following: int | None, summary: SegmentSummary | CorruptFileError) -> bool:
        """Returns True if a segment need not be read. `following` is the base offset of the next one."""
        last_run = self._last_run
        if not last_run.clean and (following is None or following > last_run.recovery_point):
            return False
        try:
            path = segment.summary_path
            if not self._has(path) and not segment.size:
                return following is None and self._trust_empty(segment)
            if isinstance(summary, CorruptFileError):
                raise summary
            if summary.base_offset != segment.base_offset or following not in (None, summary.end_offset):
                return False
            if following is None and summary.size < segment.size:  # it is from an earlier stop
                return False
            if summary.size == segment.size and is_outdated(segment, summary, self._checkpoint, self._gaps):
                return False
            segment.summary = summary
            self._aborted.load(segment.base_offset, summary.end_offset, summary.aborts_checksum)
            self._aborts_loaded.add(segment.base_offset)
            if summary.size != segment.size:
                return False
            segment.offset_index.expect(summary.index_size, summary.index_checksum)
            segment.time_index.expect(summary.time_index_size, summary.time_index_checksum)
        except CorruptFileError as error:
            self._storage.note_rebuilt(error)
            return False
        segment.counted = (summary.size, summary.record_count)
        segment.set_largest(summary.largest_timestamp, summary.largest_offset)
        self._runs += runs_of(summary.epochs, summary.end_offset)
        self._end_offset = summary.end_offset
        return True

    def _trust_empty(self, segment: Segment) -> bool:
        segment.start_indexes()
        self._end_offset = segment.base_offset
        return True

    def _ends_log(self, segment: Segment, damage: DamagedRange) -> bool:
        """True if the log must be cut here, and False for damage inside it."""
        if damage.first_offset == damage.end_offset:  # nothing intact follows, or these bytes stand for no offset
            return segment is self._segments[-1] or self._is_unsynced(damage)
        committed = self._last_run.committed
        return committed is not None and damage.end_offset >= committed and self._is_from_power_cut(damage)

    def _is_from_power_cut(self, damage: DamagedRange) -> bool:
        if damage.end_offset <= self._start or not self._is_unsynced(damage):
            return False  # a power cut may bring back some of the segments that retention has deleted
        segment = next(each for each in self._segments if each.base_offset == damage.segment)
        offsets = None if self._gaps.allowed else range(damage.first_offset, damage.end_offset)
        return not self._is_bit_flip(segment, damage.position, damage.end_position, offsets)

    def _is_unsynced(self, damage: DamagedRange) -> bool:
        return self._unsynced_from is not None and damage.first_offset >= self._unsynced_from

    def _is_bit_flip(self, segment: Segment, position: int, end_position: int, offsets: range | None = None) -> bool:
        size = end_position - position
        return size <= BATCH_BYTES_MAX and has_flipped_bit(
            self._recovery.scan_of(segment, None).read(position, size), offsets
        )

    def _restamp(self, run: EpochRun) -> None:
        """Corrects the leader epoch of one batch. Its CRC has shown that the rest is right."""
        segment = next(each for each in self._segments if each.base_offset == run.segment)
        write_all(self._file_system, segment.descriptor(), _EPOCH.pack(run.epoch), run.position + _EPOCH_AT)
        self._file_system.sync(segment.descriptor())
        damage = f"{segment.path} had a wrong leader epoch in the batch at offset {run.base_offset}"
        self._storage.note_rebuilt(damage, "the other batches and the checkpoint")

    # What is cut off must not return after a power cut: old batches might follow new ones then, or lie below the
    # recovery point, where nobody checks them.

    def _cut(self, base_offset: int, position: int, end_offset: int, reason: str) -> None:
        """Ends the log at this position of the segment with this base offset."""
        index = next(index for index, each in enumerate(self._segments) if each.base_offset == base_offset)
        segment, *dropped = self._segments[index:]
        found = self._scanned[base_offset]
        logger.warning(
            "log_cut_by_recovery partition=%s path=%s size=%d segments_dropped=%d reason=%s",
            *(self._name, segment.path, position, len(dropped), reason),
        )
        is_torn = found.end_offset <= end_offset and not any(each.size for each in dropped)
        is_torn = is_torn and self._is_torn(segment, position)
        if not is_torn and self._set_aside is not None:
            reached = max(self._end_offset, self._segments[-1].base_offset)
            self._set_aside(self._place, Tail(self._segments[index:], position, end_offset, reached))
        self._shorten(f"it was cut at offset {end_offset} ({reason})", drops_records=not is_torn)
        self._remove(dropped)
        del self._segments[index + 1 :]
        if position < segment.size:
            self._cut_back(segment, position, end_offset)
        found.ranges = [each for each in found.ranges if each.first_offset < end_offset]
        found.aborts = [each for each in found.aborts if each.offset < end_offset]
        self._end_offset = end_offset

    def _is_torn(self, segment: Segment, position: int) -> bool:
        """True if the rest is the beginning of a half-written batch, or one that never reached the disk."""
        rest = self._recovery.scan_of(segment, None).read(position, HEADER_SIZE)
        if len(rest) < HEADER_SIZE or (not any(rest) and self._unsynced_from is not None):
            return True
        is_longer = parse_header(rest).size_bytes > segment.size - position
        return is_longer and not self._is_bit_flip(segment, position, segment.size)

    def _shorten(self, reason: str, *, drops_records: bool = False, uncertain_from: int | None = None) -> None:
        if self._shortening is None:
            self._shortening = Shortening(reason, drops_records)
        if uncertain_from is not None:
            self._shortening = self._shortening._replace(uncertain_from=uncertain_from)

    def _remove(self, segments: Sequence[Segment]) -> None:
        if segments:
            self._mark.set()
            for segment in reversed(segments):
                segment.remove_summary(even_if_unknown=True)
                segment.remove()
                self._scanned.pop(segment.base_offset, None)
            self._aborted.remove_between(segments[0].base_offset, segments[-1].base_offset + 1)
            self._file_system.sync_folder(self._place.directory)

    def _cut_back(self, segment: Segment, position: int, end_offset: int) -> None:
        self._mark.set()
        segment.cut_at(position, end_offset)
        self._file_system.sync(segment.descriptor())

    def _sync_from(self, first_offset: int) -> None:
        """Syncs all files of the segments from this one on."""
        directory = self._place.directory
        for name in self._file_system.list_folder(directory):
            offset = offset_named(name.partition(".")[0])
            if name.endswith((LOG_SUFFIX, *_INDEX_SUFFIXES)) and offset is not None and offset >= first_offset:
                sync_file(self._file_system, f"{directory}/{name}")
        self._file_system.sync_folder(directory)

    # -- what goes with the batches

    def _settle_aborts(self, rows: SegmentList, end: Offset) -> tuple[int, int] | None:
        """Replaces the indexes that were not loaded. Returns the offsets where damage may hide abort markers."""
        unknown: list[int] = []
        ends = dict(zip((segment.base_offset for segment in rows), rows.ends(end), strict=True))
        self._aborted.discard_unloaded(self._offsets[TRANSACTION_INDEX_SUFFIX])
        for base_offset, found in self._scanned.items():
            if base_offset in self._aborts_loaded:
                continue
            self._aborted.add_all(base_offset, found.aborts)
            if found.aborts_unknown_from is not None and found.aborts_unknown_from < ends[base_offset]:
                unknown += (found.aborts_unknown_from, ends[base_offset])
        self._aborted.truncate_to(end)
        return (min(unknown), max(unknown)) if unknown else None

    def _producers(
        self, rows: SegmentList, end: Offset, ranges: Sequence[DamagedRange]
    ) -> tuple[ProducerStates, int | None]:
        """Returns the state of the producers, and the offset from which damage has kept batches from it."""
        trusted = end if self._unsynced_from is None else self._unsynced_from
        if not ranges:
            self._snapshots.on_damage = self._stop_replay
            with suppress(DamagedBatchError):  # in a segment that was taken on trust, and whose snapshot is gone
                return self._snapshots.state_at(rows, end, trusted, self._aborted.add, self._scanned), None
        states = self._snapshots.load_latest(rows.base_offset, min(max(trusted, rows.base_offset), end))
        return states, self._recovery.replay_to_end(states, self._segments, end)

    def _stop_replay(self, damage: DamagedRange, _: int) -> None:
        if damage.end_offset > self._start:
            raise DamagedBatchError(damage.reason)

    def _read_epochs(self) -> EpochCache | None:
        try:
            entries = read_epochs(self._file_system, f"{self._place.directory}/{LEADER_EPOCH_CHECKPOINT}")
        except CorruptFileError as error:
            self._checkpoint_damage = error
            return None
        return EpochCache(entries) if entries else None  # an empty one says nothing: batches may be left

    def _settle_epochs(self, verdict: EpochVerdict, start: Offset, end: Offset, *, clean: bool) -> EpochCache:
        """Makes the epoch cache match the content of the log. If all records were deleted, the last epoch stays, as it
        does while the log is open. It tells a new leader whether this replica ends with the leader's history (rule 12).
        """
        cache, path = verdict.cache, f"{self._place.directory}/{LEADER_EPOCH_CHECKPOINT}"
        known = cache.entries
        if not known or start < known[0].start_offset:  # the log start was not in a checkpoint yet
            cache = self._epochs_below(known[0].start_offset if known else end)
            for entry in known:
                cache.assign(*entry)
        last = cache.latest_epoch
        noted = self._last_run.latest_epoch
        if start == end and noted is not None and noted.start_offset == end and (last is None or clean):
            last = noted.epoch  # no batch shows it
        cache.truncate_from_end(end)
        cache.truncate_from_start(start)
        if start == end > 0 and cache.latest_epoch is None and last is not None:
            cache.assign(last, end)
        entries = cache.entries
        if self._checkpoint_damage is not None or (verdict.is_rebuilt and entries and self._unsynced_from is None):
            self._storage.note_rebuilt(self._checkpoint_damage or f"{path} is missing or does not fit the batches")
        if clean and entries and entries == self._epochs_on_disk[:-1]:
            # A leader had not appended in its last epoch. The last broker to stop leads everything in that way, and a
            # sync for each log would take most of its start. Another start would remove that epoch again.
            self._epochs_owed = True
        elif entries != self._epochs_on_disk or self._checkpoint_damage is not None:
            try:
                write_epochs(self._file_system, path, entries)
            except OSError as error:
                if not is_out_of_space(error):
                    raise
                logger.warning("epoch_checkpoint_left_for_later path=%s error=%s", path, error)
                self._epochs_owed = True
        return cache

    def _epochs_below(self, limit: int) -> EpochCache:
        """Returns the epochs of the batches that begin below `limit`. A summary lacks those below the log start of its
        time, so their headers are read.
        """
        runs = [run for run in self._runs if run.base_offset < limit]
        known_from = min(runs[0].after if runs else limit, limit)
        earlier: list[EpochRun] = []
        for segment in self._segments:
            if segment.base_offset < known_from and segment.base_offset not in self._scanned:
                after = segment.base_offset
                items = self._recovery.scan_of(segment, None).run()
                for header in (each.header for each in items if isinstance(each, IntactBatch)):
                    if header.base_offset >= known_from:
                        break
                    epoch = header.partition_leader_epoch
                    if epoch >= 0 and (not earlier or epoch != earlier[-1].epoch):
                        earlier.append(EpochRun(epoch, after, header.base_offset, header.next_offset))
                    after = header.next_offset
                    if earlier:
                        earlier[-1].end_offset = after
        return epochs_of(earlier + runs)
