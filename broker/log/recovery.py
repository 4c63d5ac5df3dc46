"""Opens a log from disk, whatever state a crash has left it in, and creates new logs.

After a clean stop the files are trusted, and only files that are plainly wrong are rebuilt. After any other stop,
everything from the recovery point on is in doubt (rule 18). Recovery reads it batch by batch: each must pass its CRC,
begin where the previous one ended (or later, see `offset_gaps.py`) and carry the leader epoch that the epoch cache has
for its offset. The log is cut before the first batch that does not. Then the indexes, the producer state and the epoch
cache are rebuilt from the rest.

Everything below the recovery point was synced, and recovery does not cut it. An error there means that the disk damaged
it. `PartitionLog.read` detects that when it reads the batch, and it is fetched from another replica (rule 39).
"""

from __future__ import annotations

import logging
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial

from ...cluster.process.file_system import FileSystem, is_out_of_space, remove_if_present, sync_file
from ...proto.errors import CorruptRecordError, KafkaError
from ...proto.identifiers import LeaderEpoch, Offset, TopicId, TopicPartition
from ...proto.records.batch import HEADER_SIZE, RecordBatchHeader, check_batch, parse_header
from .aborted_transactions import AbortedTransactions
from .checkpoints import LEADER_EPOCH_CHECKPOINT, read_epochs, write_epochs, write_topic_id
from .epoch_cache import EpochCache, EpochEntry
from .errors import CorruptFileError
from .log_config import LogConfig
from .log_parts import LogParts
from .log_storage import LogStorage
from .offset_gaps import OFFSET_GAPS, OffsetGaps
from .partition_log import PartitionLog
from .producer_snapshots import SNAPSHOT_SUFFIX, ProducerSnapshots
from .producer_state import ProducerStates
from .segments.descriptor_pool import DescriptorPool
from .segments.segment import (
    CLEANED_SUFFIX,
    DELETED_SUFFIX,
    INDEX_SUFFIX,
    LOG_SUFFIX,
    RELATIVE_OFFSET_MAX,
    SWAP_SUFFIX,
    TIME_INDEX_SUFFIX,
    TRANSACTION_INDEX_SUFFIX,
    Segment,
)
from .segments.segment_list import SegmentList
from .segments.segment_swap import complete_swaps
from .start_mark import StartMark
from .truncation_mark import TruncationMark

logger = logging.getLogger(__name__)

_OPEN_WHILE_LOADING = 4
_INDEX_SUFFIXES = (INDEX_SUFFIX, TIME_INDEX_SUFFIX, TRANSACTION_INDEX_SUFFIX)
_LEFTOVER_SUFFIXES = (DELETED_SUFFIX, ".tmp", CLEANED_SUFFIX, SWAP_SUFFIX)


@dataclass(frozen=True, slots=True)
class LogPlace:
    """The identity of a log, and its folder."""

    topic_partition: TopicPartition
    topic_id: TopicId
    directory: str


def create_log(
    file_system: FileSystem, pool: DescriptorPool, place: LogPlace, config: LogConfig, now_ms: int
) -> PartitionLog:
    """Creates an empty log. The topic id is written first, because a folder without one is not a log (rule 24).

    :raises OSError: the disk failed.
    """
    file_system.make_folder(place.directory)
    write_topic_id(file_system, place.directory, place.topic_id)
    segment = Segment(file_system, pool, place.directory, 0, config, now_ms)
    segment.create()
    start = Offset(0)
    rows = SegmentList([segment])
    snapshots = ProducerSnapshots(file_system, place.directory, [])
    aborted = AbortedTransactions(file_system, place.directory, partial(snapshots.aborts_in, rows))
    gaps = OffsetGaps(file_system, place.directory)
    parts = LogParts(rows, EpochCache(), ProducerStates(), snapshots, aborted, start, start, start, gaps)
    storage = LogStorage(place.topic_partition, place.directory, file_system, pool)
    return PartitionLog(storage, place.topic_id, config, parts)


def load_log(
    file_system: FileSystem,
    pool: DescriptorPool,
    place: LogPlace,
    config: LogConfig,
    *,
    now_ms: int,
    clean: bool,
    recovery_point: Offset,
    log_start_offset: Offset | None,
) -> PartitionLog:
    """Opens the log in `place.directory`. `clean`: the last stop was a clean one.

    :raises OSError: the disk failed.
    """
    # Several threads load logs, but only the event loop's thread may close files that belong to `pool`.
    loader = _Loader(file_system, DescriptorPool(_OPEN_WHILE_LOADING), place, config, now_ms)
    parts = loader.load(clean, recovery_point, log_start_offset)
    storage = LogStorage(place.topic_partition, place.directory, file_system, pool)
    log = PartitionLog(storage, place.topic_id, config, parts)
    log.damage.load(parts.damage)
    for segment in parts.segments:
        segment.unload_indexes()  # there may be thousands of unused logs
        segment.adopt(pool)
    return log


class _Loader:
    def __init__(
        self, file_system: FileSystem, pool: DescriptorPool, place: LogPlace, config: LogConfig, now_ms: int
    ) -> None:
        self._file_system = file_system
        self._pool = pool
        self._place = place
        self._config = config
        self._now_ms = now_ms
        self._epochs = EpochCache()
        self._epochs_known = False  # the checkpoint could be read, so it has the epoch of every batch
        self._epochs_on_disk: Sequence[EpochEntry] = ()  # its content, without what recovery adds to the cache
        self._epochs_owed = False  # the checkpoint differs from the cache, and the next append must write it
        self._end_offset = 0
        self._is_cut = False
        self._mark = TruncationMark(file_system, place.directory)
        self._gaps = OffsetGaps(file_system, place.directory)

    def load(self, clean: bool, recovery_point: Offset, log_start_offset: Offset | None) -> LogParts:
        directory = self._place.directory
        was_marked = self._mark.is_left()
        found = self._file_system.list_folder(directory)
        if complete_swaps(self._file_system, directory, found, self._config, self._now_ms):
            found = self._file_system.list_folder(directory)
        names = self._tidy(found)
        if OFFSET_GAPS in names:
            self._gaps.load()
        segments = [self._segment(base) for base in _offsets(names, LOG_SUFFIX)]
        snapshots = ProducerSnapshots(self._file_system, directory, _offsets(names, SNAPSHOT_SUFFIX))
        start_mark = StartMark(self._file_system, directory)
        log_start_offset = start_mark.load(names, log_start_offset, segments[0].base_offset if segments else None)
        self._read_epochs()
        if not segments:
            segments = [self._new_segment(log_start_offset or Offset(0))]
        if not clean:
            self._recover(segments, recovery_point, log_start_offset or 0)
        elif not self._trust(segments):
            clean = False
            self._recover(segments, Offset(segments[-1].base_offset), log_start_offset or 0)
        start = Offset(max(log_start_offset or 0, segments[0].base_offset))
        if start > self._end_offset:
            # Everything that is left lies below the log start, and must stay hidden.
            logger.warning("log_below_start partition=%s end=%d start=%d", self._name, self._end_offset, start)
            self._remove(segments)
            segments = [self._new_segment(start)]
            self._end_offset = start
            self._is_cut = True
        start_mark.loaded(start)
        end = Offset(self._end_offset)
        self._settle_epochs(segments, start, end, clean=clean)
        rows = SegmentList(segments)
        trusted = end if clean else recovery_point
        aborted = AbortedTransactions(self._file_system, directory, partial(snapshots.aborts_in, rows))
        if indexes := _offsets(names, TRANSACTION_INDEX_SUFFIX):
            aborted.load(indexes, dict(zip((each.base_offset for each in rows), rows.ends(end), strict=True)), trusted)
        producers = snapshots.state_at(rows, end, trusted, aborted.add)
        snapshots.keep_only({segment.base_offset for segment in segments})
        if was_marked:
            self._sync_from(rows.containing(min(recovery_point, end) - 1).base_offset)
        self._mark.clear(self._now_ms if was_marked else None)
        return LogParts(
            rows,
            self._epochs,
            producers,
            snapshots,
            aborted,
            start,
            end,
            end if clean else min(recovery_point, end),
            self._gaps,
            self._is_cut,
            self._epochs_owed,
            epochs_unsynced=not clean and bool(self._epochs_on_disk),
            start_mark=start_mark,
        )

    @property
    def _name(self) -> TopicPartition:
        return self._place.topic_partition

    def _segment(self, base_offset: int) -> Segment:
        segment = Segment(self._file_system, self._pool, self._place.directory, base_offset, self._config, self._now_ms)
        status = self._file_system.status(segment.path)
        segment.size = status.size if status is not None else 0
        return segment

    def _new_segment(self, base_offset: Offset) -> Segment:
        segment = self._segment(base_offset)
        segment.create()
        segment.size = 0
        self._end_offset = base_offset
        return segment

    def _tidy(self, names: Sequence[str]) -> list[str]:
        """Removes files that were being deleted or were half written, and indexes without a log file."""
        kept = []
        for name in names:
            stem, _, _ = name.rpartition(".")
            is_orphan = name.endswith(_INDEX_SUFFIXES) and stem + LOG_SUFFIX not in names
            if name.endswith(_LEFTOVER_SUFFIXES) or is_orphan:
                remove_if_present(self._file_system, f"{self._place.directory}/{name}")
            else:
                kept.append(name)
        return kept

    # -- after a clean stop

    def _trust(self, segments: list[Segment]) -> bool:
        """Accepts the segments as they are, and rebuilds indexes that do not fit. Returns False if the end of the log
        is torn.
        """
        for segment in segments:
            self._check_indexes(segment)
        last = segments[-1]
        indexed = last.offset_index.last()
        expected, position = last.base_offset, 0
        try:
            for data, at in last.scan(0 if indexed is None else indexed[1]):
                header = check_batch(data, at)
                if indexed is not None:
                    expected, position = header.base_offset, indexed[1]
                    if header.last_offset != indexed[0]:
                        raise CorruptRecordError(f"it ends with {header.last_offset}, the index says {indexed[0]}")
                    indexed = None
                if not self._gaps.fit(header.base_offset, expected):
                    raise CorruptRecordError(f"its base offset is {header.base_offset}, not {expected}")
                expected = header.next_offset
                position += header.size_bytes
        except KafkaError as error:
            logger.warning("log_tail_corrupt partition=%s path=%s error=%s", self._name, last.path, error)
            return False
        if position != last.size:
            logger.warning("log_tail_torn partition=%s path=%s position=%d", self._name, last.path, position)
            return False
        self._end_offset = expected
        return True

    def _check_indexes(self, segment: Segment, *, newest: bool = False) -> None:
        try:
            segment.check_index_ends()
            segment.load_largest()
            if newest:
                segment.check_index_has_newest()
        except CorruptFileError as error:
            logger.warning("log_index_rebuilt partition=%s path=%s error=%s", self._name, segment.path, error)
            segment.rebuild_indexes(self._gaps)
            segment.maybe_write_indexes(final=True)

    # -- after any other stop

    def _recover(self, segments: list[Segment], recovery_point: Offset, log_start_offset: int) -> None:
        """Scans the log from the segment with the recovery point on, and cuts it at the first error."""
        first = max((i for i, segment in enumerate(segments) if segment.base_offset <= recovery_point), default=0)
        for segment in segments[:first]:
            # If the last of them was rolled right at the recovery point, its indexes were never synced.
            self._check_indexes(segment, newest=segment is segments[first - 1])
        expected = segments[first].base_offset
        for index in range(first, len(segments)):
            segment = segments[index]
            flaw = "" if self._may_begin(segment, expected, log_start_offset) else f"base offset is not {expected}"
            if not flaw:
                expected, flaw = self._recover_segment(segment)
            elif index:
                index -= 1
            if flaw:
                self._drop_after(segments, index, flaw)
                break
        self._end_offset = expected
        self._is_cut = self._is_cut or expected < recovery_point

    def _may_begin(self, segment: Segment, expected: int, log_start_offset: int) -> bool:
        """Segments follow one another without gaps, even if batches do not. After a power cut, a segment may exist
        while the ones before it are gone. There are two exceptions: nothing is missing below the log start, where
        retention has deleted segments, and a batch that is too far away for the relative offsets of one segment begins
        the next.
        """
        base_offset = segment.base_offset
        if base_offset <= expected or base_offset <= log_start_offset:
            return base_offset >= expected
        if not self._gaps.allowed:
            return False
        first = next((header for _, header in segment.headers()), None)
        return (
            first is not None
            and first.base_offset == base_offset
            and first.last_offset - expected > RELATIVE_OFFSET_MAX
        )

    def _drop_after(self, segments: list[Segment], index: int, flaw: str) -> None:
        dropped = segments[index + 1 :]
        self._is_cut = self._is_cut or bool(dropped)
        logger.warning(
            "log_cut_by_recovery partition=%s path=%s size=%d segments_dropped=%d reason=%s",
            self._name,
            segments[index].path,
            segments[index].size,
            len(dropped),
            flaw,
        )
        self._remove(dropped)
        del segments[index + 1 :]

    # What is cut off must not return after a power cut: old batches might follow new ones then, or lie below the
    # recovery point, where nobody checks them.

    def _remove(self, segments: Sequence[Segment]) -> None:
        if segments:
            self._mark.set()
            for segment in reversed(segments):
                segment.remove()
            self._file_system.sync_folder(self._place.directory)

    def _cut_back(self, segment: Segment) -> None:
        self._mark.set()
        segment.cut_back()
        self._file_system.sync(segment.descriptor())

    def _sync_from(self, first_offset: int) -> None:
        """Syncs all files of the segments from this one on, because a process was killed after it had cut them."""
        directory = self._place.directory
        for name in self._file_system.list_folder(directory):
            if name.endswith((LOG_SUFFIX, *_INDEX_SUFFIXES)) and int(name.partition(".")[0]) >= first_offset:
                sync_file(self._file_system, f"{directory}/{name}")
        self._file_system.sync_folder(directory)

    def _recover_segment(self, segment: Segment) -> tuple[int, str]:
        """Cuts the file at the first error. Returns the end offset, and a description of the error or ""."""
        segment.start_indexes()
        size, expected, flaw = segment.size, segment.base_offset, ""
        position = 0
        for data, at in segment.scan():
            try:
                header = check_batch(data, at)
            except KafkaError as error:
                flaw = str(error)
                break
            flaw = self._flaw(header, expected)
            if flaw:
                break
            if header.last_offset - segment.base_offset > RELATIVE_OFFSET_MAX:
                flaw = "its offset is too far from the segment's"
                break
            segment.note(position, header.size_bytes, header.last_offset, header.newest_timestamp)
            position += header.size_bytes
            expected = header.next_offset
        segment.size = position
        if position < size:
            flaw = flaw or "it ends early"
            self._is_cut = self._is_cut or not _is_torn(segment, position, size)
            self._cut_back(segment)
        segment.maybe_write_indexes(final=True)
        return expected, flaw

    def _flaw(self, header: RecordBatchHeader, expected: int) -> str:
        if not self._gaps.fit(header.base_offset, expected):
            return f"its base offset is {header.base_offset}, not {expected}"
        epoch = header.partition_leader_epoch
        if epoch < 0:
            return f"its leader epoch is {epoch}"
        if self._epochs_known:
            known = self._epochs.epoch_for_offset(header.base_offset)
            earliest = self._epochs.earliest_epoch
            if known is None and (earliest is None or epoch > earliest):
                # Before a checkpoint's first entry only older epochs can be. So this checkpoint is older than the log,
                # which was emptied since and begins earlier now.
                self._epochs.clear()
                self._epochs_known = earliest is None
                self._epochs.assign(LeaderEpoch(epoch), Offset(expected))
            elif known is not None and epoch != known:
                # The checkpoint is written before the first batch of an epoch, so this is damage, or the rest of a
                # truncation that the crash interrupted.
                return f"its leader epoch is {epoch}, not {known}"
            return ""
        latest = self._epochs.latest_epoch
        if latest is not None and epoch < latest:
            return f"its leader epoch is {epoch}, after {latest}"
        self._epochs.assign(LeaderEpoch(epoch), Offset(expected))
        return ""

    # -- what goes with the batches

    def _read_epochs(self) -> None:
        try:
            entries = read_epochs(self._file_system, f"{self._place.directory}/{LEADER_EPOCH_CHECKPOINT}")
        except CorruptFileError as error:
            logger.warning("epoch_checkpoint_rebuilt partition=%s error=%s", self._name, error)
            return
        if entries:  # an empty one says nothing: batches below the log start may be left
            self._epochs = EpochCache(entries)
            self._epochs_on_disk = self._epochs.entries
            self._epochs_known = True

    def _settle_epochs(self, segments: Sequence[Segment], start: Offset, end: Offset, *, clean: bool) -> None:
        """Makes the epoch cache match the content of the log. If all records were deleted, the last epoch stays, as it
        does while the log is open. It tells a new leader whether this replica ends with the leader's history (rule 12).
        """
        known = self._epochs.entries if self._epochs_known else ()
        if not known or start < known[0].start_offset:  # the log start was not in a checkpoint yet
            self._epochs = self._epochs_below(known[0].start_offset if known else end, segments)
            for entry in known:
                self._epochs.assign(*entry)
        last = self._epochs.latest_epoch
        self._epochs.truncate_from_end(end)
        self._epochs.truncate_from_start(start)
        if start == end > 0 and self._epochs.latest_epoch is None and last is not None:
            self._epochs.assign(last, end)
        entries = self._epochs.entries
        if clean and entries and entries == self._epochs_on_disk[:-1]:
            # A leader had not appended in its last epoch. The last broker to stop leads everything in that way, and a
            # sync for each log would take most of its start. Another start would remove that epoch again.
            self._epochs_owed = True
        elif entries != self._epochs_on_disk:
            path = f"{self._place.directory}/{LEADER_EPOCH_CHECKPOINT}"
            try:
                write_epochs(self._file_system, path, entries)
            except OSError as error:
                if not is_out_of_space(error):
                    raise
                logger.warning("epoch_checkpoint_left_for_later path=%s error=%s", path, error)
                self._epochs_owed = True

    def _epochs_below(self, limit: int, segments: Sequence[Segment]) -> EpochCache:
        """Reads the epochs of the batches that begin below `limit` from their headers."""
        found = EpochCache()
        for segment in segments:
            before_end = segment.base_offset
            for _, header in segment.headers():
                if header.base_offset >= limit:
                    return found
                epoch = header.partition_leader_epoch
                if epoch != found.latest_epoch and epoch >= 0:
                    # The epoch of the offsets in a gap is unknown: see `PartitionLog.append_as_follower`.
                    found.assign(LeaderEpoch(epoch), Offset(before_end))
                before_end = header.next_offset
        return found


def _is_torn(segment: Segment, position: int, size: int) -> bool:
    """True if the rest is the beginning of a half-written batch, as kill -9 leaves it."""
    rest = segment.pread(position, min(HEADER_SIZE, size - position))
    return len(rest) < HEADER_SIZE or parse_header(rest).size_bytes > size - position


def _offsets(names: Sequence[str], suffix: str) -> list[int]:
    return sorted(
        int(stem) for stem in (name.removesuffix(suffix) for name in names if name.endswith(suffix)) if stem.isdecimal()
    )
