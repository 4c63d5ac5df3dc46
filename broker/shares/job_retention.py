"""Applies retention.ms to the topics with `klamm.keeps.jobs`, up to the oldest unfinished job of any share group.

The ordinary retention deletes nothing by age in these topics. When records have expired, their leader asks all group
coordinators, because it does not know the groups whose workers are not running. It acts on the answers at once and
keeps none, so a reset or a new queue needs no notice. If one answer is missing, nothing is deleted.

This only moves the start of a partition. The segments and objects below it are then deleted as usual.
"""

import asyncio
import logging
from collections.abc import Callable, Iterable, Sequence
from typing import TYPE_CHECKING, Final

from ...base.background import keep_running
from ...node.clocks.confirmed_clock import confirmed_wall_ms
from ...node.process.time_slice import TimeSlice
from ...proto.errors import KafkaStorageError
from ...proto.identifiers import Offset, TopicIdPartition
from ...proto.share_state_pb2 import SharePartitionResponse, ShareStateRequest
from ..log.errors import CorruptFileError
from ..log.upkeep import log_retention
from .snapshot_codec import decode_snapshot
from .state_requests import (
    AskBroker,
    ask_coordinators,
    coordinator_shards,
    partition_of,
    partition_request,
    requests_for,
)

if TYPE_CHECKING:
    from ...base.clock import Clock
    from ...cluster.image import MetadataImage, PartitionImage
    from ..replication.partition import Partition
    from ..replication.replica_manager import ReplicaManager

logger = logging.getLogger(__name__)

_FULL_DISK_PAUSE_MS: Final = 5_000
_FIRST_LOOK_MS: Final = 30_000
"""The first round comes soon, as that of the ordinary retention does."""


class JobRetention:
    """One per broker."""

    def __init__(
        self, replicas: ReplicaManager, ask: AskBroker, image: Callable[[], MetadataImage], clock: Clock
    ) -> None:
        self._partitions = replicas.partitions
        self._ask = ask
        self._image = image
        self._clock = clock

    def start(self, interval_ms: int, on_fatal: Callable[[Exception], None]) -> asyncio.Task[None]:
        """Calls `apply` at this interval, until the returned task is cancelled."""

        async def repeat() -> None:
            await asyncio.sleep(min(interval_ms, _FIRST_LOOK_MS) / 1000)
            while True:
                await self.apply()
                due_ms = self._clock.monotonic_ms() + interval_ms
                while (left_ms := due_ms - self._clock.monotonic_ms()) > 0:
                    await asyncio.sleep(min(left_ms, _FULL_DISK_PAUSE_MS) / 1000)
                    if self._partitions.is_any_disk_full:
                        break

        return keep_running(repeat, name="job-retention", on_fatal=on_fatal)

    async def apply(self) -> None:
        """Moves the start of each partition that this broker leads past the expired records that no queue needs."""
        time_slice = TimeSlice()
        due = []
        for partition in tuple(self._partitions.by_key.values()):
            if partition.config.klamm_keeps_jobs and self._has_expired_records(partition):
                due.append(partition)
            await time_slice.pause()
        tiered = []
        for partition, offset in (await self.finished_below(due)).items():
            if partition.config.tiered:
                tiered.append(self._expire_in_bucket(partition, offset))
            else:
                self._expire_on_disk(partition, offset)
                await time_slice.pause()
        await asyncio.gather(*tiered)

    def _has_expired_records(self, partition: Partition) -> bool:
        if not _is_led(partition):
            return False
        end = partition.high_watermark
        if not partition.config.tiered:
            end = partition.log.log_end_offset if self._partitions.is_any_disk_full else end
            return log_retention.has_expired_segments(
                partition.log, confirmed_wall_ms(self._clock), end, partition.limits()
            )
        bucket = self._partitions.bucket_listener
        return bucket is not None and bucket.expired_below(partition, end) > partition.start_offset

    def _expire_on_disk(self, partition: Partition, finished_below: Offset) -> None:
        if not _is_led(partition):
            return
        log = partition.log
        end = partition.high_watermark
        is_urgent = self._partitions.is_any_disk_full
        if is_urgent and finished_below >= end:  # the start stops at the high watermark anyway
            finished_below = log.log_end_offset
        start = log.log_start_offset
        try:
            now_ms = confirmed_wall_ms(self._clock)
            log_retention.pass_expired_segments(
                log, now_ms, end, partition.limits(), finished_below, is_urgent=is_urgent
            )
        except (OSError, KafkaStorageError, CorruptFileError) as error:
            logger.error("retention_failed partition=%s error=%s", partition, error)
        if log.log_start_offset > start and partition.leader is not None:
            partition.leader.log_start_advanced()

    async def _expire_in_bucket(self, partition: Partition, finished_below: Offset) -> None:
        bucket = self._partitions.bucket_listener
        if bucket is None or not _is_led(partition):
            return
        if (start := bucket.expired_below(partition, finished_below)) > partition.start_offset:
            await bucket.commit_start(partition, start)  # after an error, the next round tries again

    # --- the coordinators ------------------------------------------------------------------------------------

    def shards(self) -> Sequence[PartitionImage]:
        """Returns the partitions of the coordinators' topic. Without that topic, there is no queue."""
        return coordinator_shards(self._image())

    async def finished_below(self, partitions: Sequence[Partition]) -> dict[Partition, Offset]:
        """Returns the offset below which all queues have finished their jobs, for each partition where it is known."""
        led = {
            partition.topic_id_partition: (partition, partition.leader, partition.high_watermark)
            for partition in partitions
        }
        finished = {}
        for request in requests_for(ShareStateRequest.UNFINISHED, "", map(partition_request, led)):
            if (responses := await ask_coordinators(self._ask, self._image(), request)) is None:
                return {}
            for index, asked in enumerate(request.partitions):
                partition, leader, end = led[partition_of(asked)]
                if partition.leader is leader and _is_led(partition):
                    answers = (response.partitions[index] for response in responses)
                    finished[partition] = _finished_below(partition, end, answers)
        return finished

    async def finished_in_replica(self, key: TopicIdPartition) -> int:
        """See `FinishedBelow`. Each replica compacts by itself, so followers ask too."""
        partition = self._partitions.by_id(key)
        if partition is None or partition.config.klamm_copy_of:  # the queues of a copy may not be there yet
            return 0
        history = partition.leader_epoch, partition.log.truncations
        end = partition.high_watermark
        request = ShareStateRequest(kind=ShareStateRequest.UNFINISHED, partitions=[partition_request(key)])
        responses = await ask_coordinators(self._ask, self._image(), request)
        if responses is None or partition.closed or history != (partition.leader_epoch, partition.log.truncations):
            return 0
        return _finished_below(partition, end, (response.partitions[0] for response in responses))


def _is_led(partition: Partition) -> bool:
    return partition.leader is not None and partition.log.failure is None and not partition.log.closed


def _finished_below(partition: Partition, end: Offset, answers: Iterable[SharePartitionResponse]) -> Offset:
    return Offset(min([end, *(_first_unfinished(partition, start) for answer in answers for start in answer.starts)]))


def _first_unfinished(partition: Partition, start: bytes) -> int:
    """Returns a group's start offset. After an unclean election, new jobs can have the offsets of finished ones."""
    from .leased_state import end_of_known_records, may_know_lost_records

    snapshot = decode_snapshot(start)
    if partition.leader_epoch is None or may_know_lost_records(snapshot, partition.leader_epoch):
        return min(snapshot.start_offset, end_of_known_records(partition, snapshot))
    return snapshot.start_offset
