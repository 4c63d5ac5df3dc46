"""Applies retention to the partitions that this broker leads. No other code does.

    ages, limits and holds  ->  `rule.py`  ->  a new start of the log, or in a tiered topic also of the partition

It only moves starts. The housekeeping then deletes the files below a log's start, and the sweep deletes the objects.

A round waits for no other node, because a full disk may depend on it. The two steps that do wait run beside it: the
commit of a tiered partition's start, and the question to the group coordinators. Their answers are used at once and
never kept, so a reset or a new queue needs no notice.
"""

import asyncio
import logging
from collections.abc import Callable, Coroutine, Hashable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Any, Final, NamedTuple

from ....base.background import keep_running, report_failure
from ....base.invariant import InvariantError
from ....node.clocks.confirmed_clock import confirmed_wall_ms
from ....node.process.time_slice import TimeSlice
from ....proto.errors import KafkaStorageError
from ....proto.identifiers import Offset
from ....transport.cancellation import end_tasks
from ...log.disks.log_dirs import LogDirs
from ...log.segments.segment_age import SegmentAge
from ..leader_replica import LeaderReplica
from ..partition import Partition
from ..partitions import Partitions
from .holds import Queues, holds_of_partition, holds_on_disk
from .rule import Limits, NewStart, new_start

logger = logging.getLogger(__name__)

_FIRST_ROUND_MS: Final = 30_000
"""Kafka's log.initial.task.delay.ms. Without it, a broker that restarts every night might never delete anything."""
_FULL_DISK_PAUSE_MS: Final = 2_000
"""The time between rounds while a disk of any broker is full. Its followers can delete only what leaders have."""
_NOTHING_FINISHED: Final = Offset(0)


class Ages(NamedTuple):
    """Segments or objects, and the time that their ages count up to. The test kit's time travel passes older ones."""

    segments: Sequence[SegmentAge]
    now_ms: int | None  # None while the clock is in doubt (rule 42)


class Retention:
    """One per broker."""

    def __init__(self, partitions: Partitions, log_dirs: LogDirs, on_fatal: Callable[[Exception], None]) -> None:
        self._partitions = partitions
        self._log_dirs = log_dirs
        self._clock = partitions.clock
        self._on_fatal = on_fatal
        self._queues: Queues | None = None
        self._tasks: dict[Hashable, asyncio.Task[None]] = {}

    def start(self, queues: Queues | None) -> None:
        """Starts the rounds. Without `queues`, no job counts as finished."""
        self._queues = queues
        self._start_once("rounds", self._run)

    async def stop(self) -> None:
        """Ends the rounds, and what they have started."""
        while self._tasks:
            tasks, self._tasks = self._tasks, {}
            await end_tasks(*tasks.values())

    def _start_once(self, key: Hashable, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Runs `work` in the background, unless a task with this key is still running."""
        if key not in self._tasks:
            self._tasks[key] = keep_running(work, name="retention", on_fatal=self._on_fatal)
            self._tasks[key].add_done_callback(lambda _: self._tasks.pop(key, None))

    # --- the rounds ------------------------------------------------------------------------------------------

    async def _run(self) -> None:
        interval_ms = self._partitions.config.retention_check_interval_ms
        await self._pause(min(interval_ms, _FIRST_ROUND_MS))
        while True:
            await self.apply()
            await self._pause(interval_ms)

    async def _pause(self, pause_ms: int) -> None:
        due_ms = self._clock.monotonic_ms() + pause_ms
        while (left_ms := due_ms - self._clock.monotonic_ms()) > 0:
            await asyncio.sleep(min(left_ms, _FULL_DISK_PAUSE_MS) / 1000)
            if self._partitions.is_any_disk_full:
                return

    async def apply(self) -> None:
        """Does one round, and starts the steps that wait for other nodes."""
        time_slice = TimeSlice()
        with_old_jobs = []
        for partition in tuple(self._partitions.by_key.values()):
            with _sparing_others(partition):
                self._expire(partition, _NOTHING_FINISHED)
                if self._has_old_jobs(partition):
                    with_old_jobs.append(partition)
            await time_slice.pause()
        if with_old_jobs and self._queues is not None:
            self._start_once("queues", partial(self._expire_jobs, self._queues, with_old_jobs))

    async def _expire_jobs(self, queues: Queues, partitions: list[Partition]) -> None:
        time_slice = TimeSlice()
        for partition, finished_below in (await queues.finished_below(partitions)).items():
            with _sparing_others(partition):
                self._expire(partition, finished_below)
            await time_slice.pause()

    def _expire(self, partition: Partition, finished_below: Offset) -> None:
        if not partition.is_led:
            return
        if self.expire_on_disk(partition, self._ages_on_disk(partition), finished_below):
            self._log_dirs.delete_segments_soon()
        start = self.start_of_tiers(partition, self._ages_of_tiers(partition), finished_below)
        if start > partition.start_offset:
            self._start_once(partition, partial(self.commit_start, partition, partition.leader, start))

    def _has_old_jobs(self, partition: Partition) -> bool:
        """Returns True if records would be deleted, provided that all queues have finished them."""
        if not (partition.config.klamm_keeps_jobs and partition.is_led):
            return False
        if partition.config.tiered:
            start = self.start_of_tiers(partition, self._ages_of_tiers(partition), partition.high_watermark)
        else:
            start = self.start_on_disk(partition, self._ages_on_disk(partition), partition.high_watermark).offset
        return start > partition.start_offset

    def _ages_on_disk(self, partition: Partition) -> Ages:
        return Ages(partition.log.segment_ages(), confirmed_wall_ms(self._clock))

    def _ages_of_tiers(self, partition: Partition) -> Ages:
        bucket = self._partitions.bucket_listener
        return Ages(() if bucket is None else bucket.ages(partition), confirmed_wall_ms(self._clock))

    # --- the log of one leader -------------------------------------------------------------------------------

    def start_on_disk(self, partition: Partition, ages: Ages, finished_below: Offset) -> NewStart:
        """Returns where a leader's log should start, if all jobs below `finished_below` are finished."""
        holds = holds_on_disk(partition, finished_below, is_urgent=self._partitions.is_any_disk_full)
        limits = Limits.of_disk(partition.config)
        return new_start(ages.segments, limits, holds, start_offset=partition.log.log_start_offset, now_ms=ages.now_ms)

    def expire_on_disk(self, partition: Partition, ages: Ages, finished_below: Offset) -> bool:
        """Moves the start of a leader's log to `start_on_disk`, and returns True if it has moved."""
        log = partition.log
        old_offset = log.log_start_offset
        start = self.start_on_disk(partition, ages, finished_below)
        if partition.leader is None or start.offset <= old_offset:
            return False
        try:
            log.delete_below(start.offset, due_ms=start.due_ms)
        except KafkaStorageError as error:  # the housekeeping writes the start again before it deletes a segment
            logger.error("retention_failed partition=%s error=%s", partition, error)
        partition.leader.log_start_advanced()
        return True

    # --- both tiers of one partition -------------------------------------------------------------------------

    def start_of_tiers(self, partition: Partition, ages: Ages, finished_below: Offset) -> Offset:
        """Returns where a tiered partition should start. `ages` are its objects, and then the rest of its log."""
        holds = holds_of_partition(partition, finished_below)
        limits = Limits.of_partition(partition.config)
        return new_start(ages.segments, limits, holds, start_offset=partition.start_offset, now_ms=ages.now_ms).offset

    async def commit_start(self, partition: Partition, leader: LeaderReplica | None, start: Offset) -> None:
        """Asks the controllers for a new start, unless the leadership has ended. The next round repeats a failure."""
        bucket = self._partitions.bucket_listener
        try:
            # Without this, a power failure could leave a log that ends before the partition starts. Such a log starts
            # again there, and forgets its producers.
            if partition.log.recovery_point < max(start, partition.bucket.record.end_offset):
                await partition.log.flush()
        except KafkaStorageError as error:
            logger.error("retention_failed partition=%s error=%s", partition, error)
            return
        if bucket is not None and partition.leader is leader:
            await bucket.commit_start(partition, start)


@contextmanager
def _sparing_others(partition: Partition) -> Iterator[None]:
    """Reports a bug in the retention of one partition. If it ended every round, the others would fill the disk."""
    try:
        yield
    except InvariantError:
        raise
    except Exception as error:  # noqa: BLE001 - see above
        report_failure(error, name="retention", subject=partition)
