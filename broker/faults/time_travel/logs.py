"""Ages the replicas of one broker: retention, compaction, and the expiry of idle producers.

Retention is that of `replication/retention/loop.py`, which gets older ages from here. Each replica compacts by itself,
and removes tombstones and markers only once all are compacted past them (rule 41). Internal topics are left alone: no
client sees their logs.

In a tiered topic, the controllers commit the new start, and the disks drop only what the bucket has (rule B1).
"""

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, Final

from ....base.clock import Clock
from ....cluster.image import MetadataImage
from ....cluster.topic_names import OFFSETS_TOPIC, is_internal_topic
from ....proto.errors import KafkaStorageError
from ....proto.identifiers import Offset
from ...log.partition_log import PartitionLog
from ...log.segments.segment_age import SegmentAge
from ...replication.partition import Partition
from ...replication.replica_manager import ReplicaManager
from ...replication.retention.holds import holds_of_log
from ...replication.retention.loop import Ages
from ...replication.retention.rule import Limits, new_start
from ...settings.config import BrokerConfig
from ...shares.job_holds import JobHolds
from .advances import Advances, AgedPart, added_below, compacted_below, expired_below, older_segments, written_ms

if TYPE_CHECKING:
    from ..bucket import BucketCommands

_PASSES_MAX: Final = 3
"""Compaction removes the last records of a transaction in one pass, and its marker in the next."""


class LogTimeTravel:
    """Lives on the broker's event loop. Calls of `apply` must not overlap."""

    def __init__(
        self,
        replicas: ReplicaManager,
        advances: Advances,
        image: Callable[[], MetadataImage],
        clock: Clock,
        config: BrokerConfig,
        jobs: JobHolds,
        bucket: BucketCommands | None = None,
    ) -> None:
        self._bucket = bucket
        self._jobs = jobs
        self._replicas = replicas
        self._logs = replicas.log_dirs
        self._retention = replicas.retention
        self._advances = advances
        self._image = image
        self._clock = clock
        self._compacts = config.log_cleaner.enable
        self._purged: dict[str, tuple[int, int]] = {}  # by log: below which offset, and after how many advances

    def _partitions(self) -> list[Partition]:
        partitions = self._replicas.partitions.by_name.values()
        return [
            partition
            for partition in partitions
            if not is_internal_topic(partition.topic) and partition.log.failure is None
        ]

    def mark(self) -> dict[str, list[Any]]:
        """Begins new segments. Returns for each log with records: whether this broker leads it, and its `LogEnd`."""
        now_ms = self._clock.wall_ms()
        ends = {}
        for partition in self._partitions():
            log = partition.log
            leads = partition.leader is not None
            end_offset = log.log_end_offset if leads else partition.high_watermark
            if end_offset:
                times = [written_ms(segment, now_ms) for segment in log.segment_ages() if segment.size_bytes]
                ends[str(partition.topic_id_partition)] = [leads, end_offset, max(times, default=now_ms)]
            if leads and end_offset:
                log.roll(now_ms)
        return ends

    async def apply(self) -> list[str]:
        """Does what is due. Returns what it has yet to wait for."""
        waiting = []
        for partition in self._partitions():
            parts = self._advances.of_log(str(partition.topic_id_partition))
            if not parts or partition.closed is not None:
                continue
            try:
                reason = await self._apply_to(partition, parts)
            except KafkaStorageError as error:
                reason = None if partition.closed is not None else str(error)
            if reason is not None:
                waiting.append(f"{partition}: {reason}")
        if any(_has_deleted_segment(partition.log) for partition in self._partitions()):
            await self._logs.delete_segments()
        return waiting

    async def _apply_to(self, partition: Partition, parts: list[AgedPart]) -> str | None:
        log = partition.log
        end_offset = parts[0].end.offset
        if partition.leader is not None and (log.config.compacted or partition.high_watermark < end_offset):
            partition.leader.log_start_advanced()  # with that, idle followers also learn how far all are compacted
        if log.active_base_offset < end_offset <= log.log_end_offset:
            log.roll(self._clock.wall_ms())
        self._forget_idle_producers(log, parts)
        finished_below = Offset(0)
        if partition.config.klamm_keeps_jobs and self._may_expire(partition, parts) and self._can_coordinators_answer():
            answers = await self._jobs.finished_below([partition])
            if partition not in answers:
                return "it is not known which of its jobs are finished"
            finished_below = answers[partition]
        if partition.config.tiered and (reason := await self._age_tiers(partition, parts, finished_below)):
            return reason
        lagging = self._delete(partition, parts, finished_below)
        is_withheld = self._compacts and await self._compact(partition, parts)
        if partition.high_watermark < end_offset and self._is_replicating(partition):
            return "its newest records are not committed"
        if lagging:
            return f"the followers {lagging} have not deleted the old records"
        return "it waits until all replicas are compacted" if is_withheld else None

    def _may_expire(self, partition: Partition, parts: list[AgedPart]) -> bool:
        """Returns True if this broker leads, and retention may delete records unless a queue needs them."""
        if partition.leader is None or partition.config.tiered:  # the ages of objects may have to be downloaded
            return partition.leader is not None
        ages = self._older(parts, partition.log.segment_ages(), partition.high_watermark)
        start = self._retention.start_on_disk(partition, ages, partition.high_watermark)
        return start.offset > partition.log.log_start_offset

    def _older(self, parts: list[AgedPart], segments: Sequence[SegmentAge], *cuts: int) -> Ages:
        now_ms = self._clock.wall_ms()
        return Ages(older_segments(parts, segments, now_ms, cuts), now_ms)

    def _can_coordinators_answer(self) -> bool:
        """Returns False if too few brokers are running for the group coordinators to respond."""
        config = self._image().topic_config(OFFSETS_TOPIC)
        return all(
            shard.leader is not None and len(shard.isr) >= config.effective_min_insync_replicas(len(shard.replicas))
            for shard in self._jobs.shards()
        )

    def _in_sync(self, partition: Partition) -> tuple[int, ...]:
        state = self._image().partition(*partition.topic_id_partition)
        return () if state is None or state.leader is None else state.isr

    def _is_replicating(self, partition: Partition) -> bool:
        needed = partition.config.effective_min_insync_replicas(partition.replication_factor)
        return partition.in_isr and len(self._in_sync(partition)) >= needed

    def _forget_idle_producers(self, log: PartitionLog, parts: list[AgedPart]) -> None:
        limit_ms = self._logs.producer_id_expiration_ms
        for producer_id, entry in log.producer_entries():
            if entry.transaction_start is not None:
                continue
            idle_ms = self._advances.for_stored(entry.last_timestamp_ms)  # that of a marker, if one came last
            if entry.batches:
                idle_ms = min(idle_ms, added_below(parts, entry.batches[-1].last_offset + 1))
            if idle_ms >= limit_ms:
                log.forget_producer(producer_id)

    async def _age_tiers(self, partition: Partition, parts: list[AgedPart], finished_below: Offset) -> str | None:
        """Applies the whole retention if this broker leads, and uploads what the local retention lets the disks drop.

        Returns what is not finished. Nobody waits for a bucket that is down.
        """
        log = partition.log
        bucket = self._bucket
        leader = partition.leader
        if leader is None or log.is_damaged or bucket is None:
            return None
        if (objects := bucket.ages(partition)) is None:
            return "its objects are being listed"
        ages = self._older(parts, objects, partition.high_watermark, finished_below)
        start = self._retention.start_of_tiers(partition, ages, finished_below)
        if start > max(partition.start_offset, partition.bucket.record.start_offset):
            await self._retention.commit_start(partition, leader, start)
            if partition.bucket.record.start_offset < start:
                return "its new start is not committed"
        if bucket.is_down or partition.config.remote_log_copy_disable:
            return None
        stable_offset = partition.last_stable_offset
        ages = self._older(parts, log.segment_ages(), stable_offset)
        holds = holds_of_log(log, stable_offset)  # all but that of the bucket, which the upload is to end
        dropped = new_start(
            ages.segments, Limits.of_disk(partition.config), holds, start_offset=Offset(0), now_ms=ages.now_ms
        )
        return bucket.upload(partition, dropped.offset)

    def _delete(self, partition: Partition, parts: list[AgedPart], finished_below: Offset) -> list[int]:
        """Applies retention if this broker leads. Returns the followers in sync that have not done the same."""
        log = partition.log
        leader = partition.leader
        if leader is None or log.is_damaged:
            return []
        cuts = partition.high_watermark, finished_below, partition.bucket.uploaded_below
        self._retention.expire_on_disk(partition, self._older(parts, log.segment_ages(), *cuts), finished_below)
        if (start := min(partition.start_offset, partition.high_watermark)) > log.log_start_offset:
            leader.advance_log_start_to(start)  # a committed start, which the tiering would apply only at its next tick
        starts = leader.log_starts.reported
        in_sync = self._in_sync(partition)
        followers = [follower for follower in leader.state.followers if follower in in_sync]
        return [follower for follower in followers if starts.get(follower, 0) < log.log_start_offset]

    async def _compact(self, partition: Partition, parts: list[AgedPart]) -> bool:
        """Returns True if tombstones or markers wait for other replicas, all of which are in sync."""
        log = partition.log
        key = partition.topic_id_partition
        cleaner = self._logs.logs.manager_of(key).cleaner
        if not cleaner.may_clean(log):
            return False
        now_ms = self._clock.wall_ms()
        wanted = min(compacted_below(parts, log.config, now_ms), partition.last_stable_offset)
        if wanted <= log.log_start_offset:
            return False
        end = log.segment_end(wanted - 1)
        if end is None or end > partition.high_watermark:
            return self._is_replicating(partition)
        if wanted > log.compaction_marks.cleaned_to:
            await log.flush()
            await cleaner.clean_now(key, wanted, 0)
        expired = min(expired_below(parts, log.config, now_ms), wanted)
        if expired > partition.compaction.removable_below():
            return len(self._in_sync(partition)) >= partition.replication_factor
        if expired and self._purged.get(str(key)) != (expired, len(parts)):
            for _ in range(_PASSES_MAX):
                size_bytes = log.size_bytes
                await cleaner.clean_now(key, wanted, expired)
                if log.size_bytes == size_bytes:
                    break
            self._purged[str(key)] = (expired, len(parts))
        return False

    def forget(self) -> None:
        self._purged.clear()


def _has_deleted_segment(log: PartitionLog) -> bool:
    end = log.segment_end(log.first_stored_offset)
    return end is not None and end <= log.log_start_offset
