"""Compacts logs in the background: picks the log that needs it most, compacts it in a thread, and swaps the result in.

One log is compacted at a time. A round ranks all logs once and compacts each that is due. If it compacted any, the next
round begins at once, because the map of keys may have been full. So a log that grows faster than it can be compacted
does not keep the others waiting forever.

The active segment is never compacted, so a round ends one that was created more than max.compaction.lag.ms ago.
Every replica does that for its own log. On a full disk, a round also ends each one that is worth the files of a new
segment, and compacts every dirty log.

A compaction runs from the front of the log to the end of the dirty part, or until the map of keys is full. Each group
of segments that is merged into one is swapped in separately, so a crash repeats work but loses none. A group for
which the disk has no room is left out, and the status says how much it needs. A damaged log waits for its repair. One
whose intact batches cannot be decoded is left alone until the next start, and is still served.
"""

import asyncio
import logging
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from heapq import heappop, heappush
from importlib import import_module
from itertools import islice, pairwise
from typing import TYPE_CHECKING, Final

from .....base.background import keep_running, report_failure
from .....base.clock import Clock
from .....base.shielding import to_the_end
from .....node.clocks.confirmed_clock import confirmed_wall_ms
from .....node.process.file_system import FileSystem
from .....node.process.memory_scale import MEMORY_SCALE
from .....node.process.time_slice import TimeSlice
from .....proto.errors import KafkaError, KafkaStorageError
from .....proto.identifiers import Offset, TopicIdPartition
from ...errors import CorruptFileError
from ...formats.epoch_cache import EpochCache
from ...log_table import LogTable
from ...partition_log import PartitionLog
from ...segments.segment import Segment
from ...storage.compaction_progress import NO_LIMIT
from ...storage.log_events import LogCompacted
from ..scrub import check_identities, confirm_damage
from .cleanable import Cleanable, SegmentFacts, find_cleanable, group_segments, is_worth_ending
from .cleaner_config import DEDUPE_BUFFER_BYTES, LogCleanerConfig
from .offset_map import OffsetMap

if TYPE_CHECKING:
    from .cleaning import CleanedBytes, Cleaning

logger = logging.getLogger(__name__)

_TIME_ENTRY_BYTES: Final = 12
_FULL_DISK_BACKOFF_MS: Final = 2_000
"""The longest pause on a full disk, where busy coordinators could use up a small reserve between two rounds."""
_SPARE_PER_DIRTY: Final = 4
"""On a full disk, the active segments of all logs together may take this fraction of the room for compaction."""
_ABORT_CHECK_SECONDS: Final = 0.01
"""How often `leave_alone` checks whether an aborted compaction has ended."""

type _Rank = tuple[bool, float, TopicIdPartition]
"""The smallest is cleaned first: overdue logs before others, then by descending dirty ratio."""


@dataclass(frozen=True, slots=True)
class _Candidate:
    key: TopicIdPartition
    log: PartitionLog
    cleanable: Cleanable
    expired_below: int = 0  # see `CleaningRules`

    @property
    def rank(self) -> _Rank:
        return not self.cleanable.overdue, -self.cleanable.dirty_ratio, self.key


class LogCleaner:
    """Started and stopped by the log manager, on its event loop."""

    def __init__(
        self,
        logs: LogTable,
        config: LogCleanerConfig,
        clock: Clock,
        file_system: FileSystem,
        remove_later: Callable[[str, int], None],
        one_at_a_time: asyncio.Lock,
    ) -> None:
        self._logs = logs
        self._config = config
        self._clock = clock
        self._file_system = file_system
        self._remove_later = remove_later
        self._task: asyncio.Task[None] | None = None
        self._running: tuple[PartitionLog, Cleaning] | None = None
        self._is_resting = False
        self._chosen: PartitionLog | None = None
        self._one_at_a_time = one_at_a_time
        self._compacting: PartitionLog | None = None

    @property
    def backoff_ms(self) -> int:
        """How long an idle cleaner may take to notice that a log is due."""
        return self._config.backoff_ms

    def start(self) -> None:
        """Starts the work on the running loop."""
        if self._config.enable:
            self._task = keep_running(self._run, name="log-cleaner")

    def reconfigure(self, config: LogCleanerConfig) -> None:
        """Applies new settings.

        A pause begins again if its length has changed. The memory for keys changes with the next compaction.
        """
        backoff_ms = self._config.backoff_ms
        self._config = config
        if self._running is not None:
            self._running[1].pace.set_rate(config.io_max_bytes_per_second)
        if self._task is not None and self._is_resting and config.backoff_ms != backoff_ms:
            self._task.cancel()
            self.start()

    async def stop(self) -> None:
        """Ends the work. Returns when no thread reads or writes any more."""
        task, self._task = self._task, None
        if task is not None:
            if self._running is not None:
                self._running[1].abort()
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)

    def forget(self, log: PartitionLog) -> None:
        """Aborts the compaction of a log that was removed."""
        if self._running is not None and self._running[0] is log:
            self._running[1].abort()

    async def leave_alone(self, log: PartitionLog) -> None:
        """Returns when a log that `is_moving` is no longer being compacted."""
        while self._compacting is log:
            self.forget(log)
            await asyncio.sleep(_ABORT_CHECK_SECONDS)

    async def _run(self) -> None:
        cleaned = False
        while True:
            if not cleaned:
                self._is_resting = True
                await self._rest()
                self._is_resting = False
            cleaned = False
            try:
                ranking = await self._ranking()
                while ranking:
                    cleaned |= await self._clean_first(ranking)
            except Exception as error:  # noqa: BLE001 - the other logs are still cleaned
                report_failure(error, name="log-cleaner")
                self._blame(error)

    async def _rest(self) -> None:
        """Waits for log.cleaner.backoff.ms, or less if the disk is full."""
        for rested_ms in range(0, max(self._config.backoff_ms, 1), _FULL_DISK_BACKOFF_MS):
            await asyncio.sleep(min(self._config.backoff_ms - rested_ms, _FULL_DISK_BACKOFF_MS) / 1000)
            if any(log.disk.is_full for log in islice(self._logs.values(), 1)):  # all logs have the same disk
                return

    def _blame(self, error: Exception) -> None:
        """Excludes the chosen log from now on, because nobody knows what is wrong with it."""
        log, self._chosen = self._chosen, None
        if log is not None:
            log.compaction.give_up(repr(error))

    # -- choosing

    async def clean_filthiest(self) -> bool:
        """Compacts the log that needs it most. Returns False if none is due, or it failed."""
        return await self._clean_first(await self._ranking())

    async def _ranking(self) -> list[_Rank]:
        """Returns a heap of all logs that are due."""
        ranking: list[_Rank] = []
        time_slice = TimeSlice()
        for key in tuple(self._logs):
            if (log := self._logs.get(key)) is not None and self._has_overdue_segment(log):
                await self._end_overdue_segment(log)
            if (candidate := self._due(key)) is not None:
                heappush(ranking, candidate.rank)
            await time_slice.pause()
        return ranking

    def _has_overdue_segment(self, log: PartitionLog) -> bool:
        lag_ms = log.config.max_compaction_lag_ms
        active = log.segments.active
        if not self.may_clean(log) or log.closed or not active.size or self._logs.limits(log).is_being_repaired:
            return False
        if log.disk.is_full:
            ended_ms = log.compaction.segment_ended_ms
            was_ended = ended_ms is not None and ended_ms > log.disk.had_space_ms
            share_bytes = log.disk.spare_bytes // (_SPARE_PER_DIRTY * len(self._logs))
            if is_worth_ending(active.size, log.size_bytes, was_ended=was_ended, share_bytes=share_bytes):
                return True
        return lag_ms is not None and active.age_ms(self._clock.wall_ms()) > lag_ms

    async def _end_overdue_segment(self, log: PartitionLog) -> None:
        """Rolls the log. The old segment is compacted in a later round, once it is flushed."""
        await log.roller.prepare()
        if self._has_overdue_segment(log):
            try:
                log.roll(self._clock.wall_ms())
                log.compaction.segment_ended(self._clock.monotonic_ms())
            except KafkaStorageError as error:
                logger.error("log_cleaning_failed partition=%s error=%s", log.topic_partition, error)

    async def _clean_first(self, ranking: list[_Rank]) -> bool:
        """Returns True if the log was compacted, at least in part."""
        if not ranking:
            return False
        async with self._one_at_a_time:
            candidate = self._due(heappop(ranking)[-1])  # by now it may be removed, or clean
            return candidate is not None and await self._clean_or_say_why_not(candidate)

    async def clean_now(self, key: TopicIdPartition, end_offset: int, expired_below: int) -> None:
        """Compacts a log from its start, whether or not that is due. Only test clusters do this. See `CleaningRules`.

        `end_offset` is the end of a batch in a segment that is rolled, flushed and committed, and no open transaction
        begins before it.
        """
        async with self._one_at_a_time:
            log = self._logs.get(key)
            if log is not None and self.may_clean(log) and log.log_start_offset < end_offset:
                cleanable = Cleanable(log.log_start_offset, max(end_offset, log.compaction.cleaned_to), 0, 0, True)
                await self._clean_or_say_why_not(_Candidate(key, log, cleanable, expired_below))

    def may_clean(self, log: PartitionLog) -> bool:
        """Returns True if the log may be compacted.

        A damaged log may not, because a missing record would pass for one that was replaced (rule 39).
        """
        is_fit = log.failure is None and log.compaction.uncleanable is None and not log.damage
        return log.config.compacted and is_fit and not log.storage.is_moving

    def _due(self, key: TopicIdPartition) -> _Candidate | None:
        log = self._logs.get(key)
        if log is None or not self.may_clean(log):
            return None
        if log.unsynced.is_due:  # after a restart, no append may have done that
            log.sync()
        self._chosen = log
        try:
            cleanable = self.cleanable(key, log)
        except (OSError, CorruptFileError) as error:
            logger.error("log_cleaning_failed partition=%s error=%s", log.topic_partition, error)
            cleanable = None
        self._chosen = None
        if cleanable is None or not cleanable.is_due(log.config):
            return None
        if log.compaction.lacks_room(range(log.log_start_offset, cleanable.end_offset), log.disk.spare_bytes):
            return None
        return _Candidate(key, log, cleanable)

    def due_up_to(self, key: TopicIdPartition) -> int | None:
        """Returns the offset up to which a log should be compacted now, or None if it need not be.

        :raises OSError, CorruptFileError: the times of its segments cannot be read.
        """
        log = self._logs.get(key)
        if not self._config.enable or log is None or not self.may_clean(log):
            return None
        cleanable = self.cleanable(key, log)
        return cleanable.end_offset if cleanable is not None and cleanable.is_due(log.config) else None

    def cleanable(self, key: TopicIdPartition, log: PartitionLog) -> Cleanable | None:
        """Returns the part of this log that can be compacted now, if any."""
        if log.config.min_compaction_lag_ms and confirmed_wall_ms(self._clock) is None:
            return None  # nobody knows which records are old enough (rule 42)
        now_ms = self._clock.wall_ms()
        # An open transaction may still be aborted. A power failure must not take away the newer records for which older
        # ones were removed.
        limit = min(log.last_stable_offset(self._logs.high_watermark(key)), log.recovery_point)
        cleanable = find_cleanable(
            [facts for facts, _ in _facts(log, now_ms)],
            first_dirty_offset=_first_dirty_offset(log),
            limit_offset=limit,
            config=log.config,
            now_ms=now_ms,
            # Full disks can hold the high watermark for ever. A compacted segment has no index of aborted transactions,
            # so it must have none past the limit.
            may_end_within=log.disk.is_full and not log.derived.aborted.markers(limit, log.log_end_offset),
        )
        is_urgent = log.disk.is_full or bool(log.compaction.needed_bytes)
        return cleanable._replace(overdue=True) if cleanable is not None and is_urgent else cleanable

    # -- cleaning

    async def _clean_or_say_why_not(self, candidate: _Candidate) -> bool:
        log = self._chosen = self._compacting = candidate.log
        try:
            cleaned = await self._clean(log, candidate.cleanable, candidate.expired_below)
            self._chosen = None
            return cleaned
        except KafkaStorageError as error:
            logger.error("log_cleaning_failed partition=%s error=%s", log.topic_partition, error)
        except KafkaError as error:
            log.compaction.give_up(str(error))
            logger.error(
                "log_uncleanable partition=%s error_type=%s error=%s", log.topic_partition, type(error).__name__, error
            )
        except OSError as error:
            logger.error("log_cleaning_failed partition=%s error=%s", log.topic_partition, error)
        finally:
            self._compacting = None
        self._chosen = None
        return False

    async def _clean(self, log: PartitionLog, cleanable: Cleanable, expired_below: int) -> bool:
        """Returns True if the log was compacted, at least in part.

        :raises KafkaError, OSError: see `Cleaning`.
        """
        # Imported when first needed, and in a thread: loading the record codec would block the event loop too long.
        await asyncio.to_thread(import_module, ".cleaning", __package__)
        from .batch_filter import RetriesMet, TombstonesDue
        from .cleaning import Cleaning, CleaningAborted, DamageMet, OutOfRoom, Pace, ProducerNeeds, SourceFile
        from .transaction_filter import TransactionFilter

        if log.closed:
            return False
        began_ms = self._clock.monotonic_ms()
        truncations = log.truncations
        high_watermark = self._logs.high_watermark(TopicIdPartition(log.topic_id, log.topic_partition.partition))
        parts = [part for part in _facts(log, self._clock.wall_ms()) if part[0].base_offset < cleanable.end_offset]
        gaps = log.state.has_gaps
        epochs = EpochCache(log.derived.epoch_cache.entries)
        sources = [
            SourceFile(
                segment.path, segment.size, segment.base_offset, facts.end_offset, gaps, epochs, log.log_start_offset
            )
            for facts, segment in parts
        ]
        dirty = [
            source
            for source, (facts, _) in zip(sources, parts, strict=True)
            if facts.end_offset > cleanable.first_dirty_offset
        ]
        aborted = log.derived.aborted.sources()
        cleaning = Cleaning(
            self._file_system,
            log.directory,
            log.config,
            Pace(self._config.io_max_bytes_per_second),
            self._clock.wall_ms(),
            lambda: log.config.compacted,
            aborted,
            is_time_confirmed=confirmed_wall_ms(self._clock) is not None,
            removable_below=self._logs.limits(log).removable_below,
            expired_below=expired_below,
        )
        self._running = (log, cleaning)
        needed = [segment for _, segment in parts]
        try:
            buffer_bytes = MEMORY_SCALE.of_setting(self._config.dedupe_buffer_size, default=DEDUPE_BUFFER_BYTES)
            offsets = await to_the_end(
                asyncio.to_thread(
                    cleaning.map_offsets, dirty, cleanable.first_dirty_offset, cleanable.end_offset, buffer_bytes
                )
            )
            check_identities(log, needed)  # the keys of a foreign file would remove records of the other segments
            if not log.config.compacted or log.closed or log.truncations != truncations or log.damage:
                return False
            of_segment = {segment: source for (_, segment), source in zip(parts, sources, strict=True)}
            ends = {segment: facts.end_offset for facts, segment in parts}
            wanted = [part for part in parts if part[0].base_offset < offsets.end_offset]
            totals: list[CleanedBytes] = []
            # Once per compaction, because it takes time. Later batches are not part of this compaction anyway.
            needs = ProducerNeeds(log.derived.producers.last_offsets(), log.derived.producers.marker_epochs())
            # Aborted records are removed because of their marker, which may lie after the last key in the map.
            end_offset = min(wanted[-1][0].end_offset, high_watermark) if aborted and wanted else offsets.end_offset
            transactions = TransactionFilter(end_offset)
            # A record of a transaction only replaces others because of its marker, which is below the high watermark.
            log.compaction.will_be_cleaned_by(Offset(max(end_offset, high_watermark if offsets.unmarked else 0)))
            needed_bytes: list[int] = []
            finished_below: int | None = None
            passed_below = None if self._config.tombstone_hold_ms else NO_LIMIT
            for group in group_segments(wanted, log.config, self._room_bytes(log)):
                needed = group
                run = [of_segment[segment] for segment in group]
                room = self._room_bytes(log)
                clean = partial(cleaning.clean, run, offsets, needs)
                before = transactions.copy()
                try:
                    while True:  # the groups are asked only if their answer is needed, and at most once
                        try:
                            cleaning_group = asyncio.to_thread(clean, transactions, room, passed_below, finished_below)
                            written = await to_the_end(cleaning_group)
                            break
                        except TombstonesDue:
                            passed_below = await self._logs.passed_below(log, self._config.tombstone_hold_ms)
                        except RetriesMet:
                            finished_below = await self._logs.finished_below(log)
                        transactions = before.copy()
                except OutOfRoom as lack:
                    needed_bytes.append(lack.needed_bytes)
                    if _needs_later_index(log, ends[group[-1]]):
                        break
                    cleaning.keep_tombstones()  # the later segments may make room for this one
                    continue
                cleaned = await self._replace(log, group, written, truncations)
                if cleaned is None:
                    return False
                totals.append(cleaned)
        except CleaningAborted:
            return False
        except DamageMet as met:
            if not log.closed and log.truncations == truncations and log.segments.holds(needed):
                confirm_damage(log, log.segments.containing(met.damaged.segment), [met.damaged])
            return False
        except KafkaError, OSError:
            if log.closed or log.truncations != truncations or not log.segments.holds(needed):
                return False  # files were truncated or removed while they were read
            raise
        finally:
            self._running = None
            if not log.closed and log.failure is None:
                log.summaries.write_missing()  # each swap has made all summaries old ones
        if needed_bytes and not log.compaction.needed_bytes:
            logger.warning("log_cleaning_lacks_space partition=%s bytes=%d", log.topic_partition, max(needed_bytes))
        log.compaction.attempted(range(log.log_start_offset, cleanable.end_offset), needed_bytes)
        if log.truncations != truncations or needed_bytes:
            return False
        log.compaction.advance_to(Offset(offsets.end_offset))
        _log_cleaned(log, cleanable, offsets, totals, self._clock.monotonic_ms() - began_ms)
        self._logs.report(log, LogCompacted(max((total.withheld_below for total in totals), default=0)))
        return offsets.end_offset > cleanable.first_dirty_offset

    def _room_bytes(self, log: PartitionLog) -> int:
        """Returns how large a new segment may be. The gauge may not have seen the last one yet.

        :raises OSError: the disk failed.
        """
        space = self._file_system.space(log.directory) if log.disk.space is not None else None
        return log.disk.spare_bytes if space is None else space.free_bytes - log.disk.kept_bytes

    async def _replace(
        self, log: PartitionLog, group: list[Segment], cleaned: CleanedBytes, truncations: int
    ) -> CleanedBytes | None:
        """Returns None if the log has changed since the compaction began."""
        new = cleaned.segment
        if new is not None:
            check_identities(log, group)  # a damaged log refuses the new segment
            removable_below = self._logs.limits(log).removable_below
            is_allowed = log.truncations == truncations and cleaned.removed_below <= removable_below
            if cleaned.removed_below and not await _note_removal(log, new, cleaned.removed_below, is_allowed):
                return None
            if not await to_the_end(_swap_in(log, group, new, truncations)):
                await asyncio.to_thread(_remove_unwanted, new)
                return None
            for path in log.inactive_segments.take_deleted_files():
                self._remove_later(path, log.config.file_delete_delay_ms)
        return cleaned


def lacking_space(log: PartitionLog) -> int:
    """Returns the free space with which the compaction of this log would succeed, or 0 if it does not wait for any."""
    size_bytes = max(log.compaction.needed_bytes, default=0)
    if not size_bytes or not log.config.compacted or size_bytes <= log.disk.spare_bytes:
        return 0
    # The margin is for the indexes, and for the reserve, which grows with the disk. Two digits keep the text steady.
    size_bytes = (size_bytes + log.disk.kept_bytes) * 21 // 20
    step: int = 10 ** max(len(str(size_bytes)) - 2, 0)
    return -(-size_bytes // step) * step


async def _swap_in(log: PartitionLog, old: list[Segment], new: Segment, truncations: int) -> bool:
    """Replaces the segments `old` by `new`, which was made from them when `log.truncations` had this value. Returns
    False if the log has changed so that `new` no longer fits, or is no longer compacted.

    :raises KafkaStorageError, OSError: the disk failed; see `InactiveSegments.replace`.
    """
    if (
        log.closed
        or log.failure is not None
        or truncations != log.truncations
        or not log.config.compacted
        or log.damage
    ):
        return False
    new.adopt(log.storage.pool)
    is_replaced = await log.inactive_segments.replace(old, new)
    if is_replaced and not log.closed and not new.removed and new is not log.segments.active:
        log.summaries.write(new)
    return is_replaced


async def _note_removal(log: PartitionLog, new: Segment, removed_below: int, is_allowed: bool) -> bool:
    """Stores that tombstones or markers will be removed. Returns False, and removes `new`, if they must stay now:
    a replica was added or has lost its log since the compaction began.

    :raises OSError: the disk failed.
    """
    is_noted = False
    try:
        if is_allowed and not log.closed:
            log.state.note_removed(removed_below)
            is_noted = True
    finally:
        if not is_noted:
            await asyncio.to_thread(_remove_unwanted, new)
    return is_noted


def _remove_unwanted(segment: Segment) -> None:
    try:
        segment.remove()
    except OSError as error:  # the next start removes files with such names
        logger.warning("removal_failed path=%s error=%s", segment.path, error)


def _needs_later_index(log: PartitionLog, end_offset: int) -> bool:
    """Returns True if only the index of a later segment shows that records below this offset were aborted.

    Compacting that segment would remove its index.
    """
    return end_offset > log.compaction.cleaned_to and bool(
        log.derived.aborted.markers(Offset(end_offset), Offset(end_offset))
    )


def _first_dirty_offset(log: PartitionLog) -> int:
    return max(log.compaction.cleaned_to, log.log_start_offset)


def _facts(log: PartitionLog, now_ms: int) -> list[tuple[SegmentFacts, Segment]]:
    """Describes the segments below the active one. Facts that need the disk are read only if the config uses them."""
    config = log.config
    segments = list(log.segments)
    wants_first = config.max_compaction_lag_ms is not None
    first_dirty_offset = _first_dirty_offset(log)
    wants_modified = bool(config.min_compaction_lag_ms)
    return [
        (
            SegmentFacts(
                base_offset=segment.base_offset,
                end_offset=following.base_offset,
                size_bytes=segment.size,
                # An upper bound that does not need the indexes: one entry per interval.
                index_bytes=(segment.size // max(config.index_interval_bytes, 1) + 1) * _TIME_ENTRY_BYTES,
                max_timestamp_ms=segment.largest[0],
                first_timestamp_ms=segment.first_timestamp
                if wants_first and following.base_offset > first_dirty_offset
                else -1,
                modified_ms=segment.modified_ms if wants_modified else 0,
                age_ms=segment.age_ms(now_ms),
            ),
            segment,
        )
        for segment, following in pairwise(segments)
    ]


def _log_cleaned(
    log: PartitionLog, cleanable: Cleanable, offsets: OffsetMap, totals: Sequence[CleanedBytes], took_ms: int
) -> None:
    logger.info(
        "log_cleaned partition=%s epoch=%s from=%d to=%d keys=%d segments=%d bytes_read=%d bytes_written=%d "
        "records_read=%d records_kept=%d took_ms=%d",
        log.topic_partition,
        log.derived.epoch_cache.latest_epoch,
        cleanable.first_dirty_offset,
        offsets.end_offset,
        len(offsets),
        len(totals),
        sum(total.bytes_read for total in totals),
        sum(total.bytes_written for total in totals),
        sum(total.records_read for total in totals),
        sum(total.records_kept for total in totals),
        took_ms,
    )
    invalid = sum(total.records_invalid for total in totals)
    if invalid:
        logger.warning("log_cleaned_of_records_without_key partition=%s records=%d", log.topic_partition, invalid)
