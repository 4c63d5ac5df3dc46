"""Answers the requests that share group coordinators send to a partition leader."""

from collections.abc import Callable
from typing import TYPE_CHECKING

from ...cluster.image import MetadataImage
from ...proto.errors import ErrorCode
from ...proto.identifiers import TopicIdPartition, TopicPartition
from ...proto.share_state_pb2 import SharePartitionRequest, SharePartitionResponse
from ..replication.partition_request import LATEST_TIMESTAMP
from ..replication.retention.rule import Limits
from .authors import requester_for
from .snapshot_codec import decode_snapshot
from .state_requests import partition_of, progress_message

if TYPE_CHECKING:
    from ..replication.partition import Partition
    from ..replication.replica_manager import ReplicaManager
    from .partition_manager import SharePartitionManager


class LeaderAnswers:
    """One per broker. Each method answers for one partition of a request."""

    def __init__(
        self, replicas: ReplicaManager, manager: SharePartitionManager, image: Callable[[], MetadataImage]
    ) -> None:
        self._replicas = replicas
        self._manager = manager
        self._image = image

    async def start(self, group_id: str, request: SharePartitionRequest) -> SharePartitionResponse:
        """Returns the offset of the first record that belongs to the group; the end of the log if there is none yet."""
        start_offset = await self._start(group_id, partition_of(request), request)
        return SharePartitionResponse(error_code=start_offset) if isinstance(start_offset, ErrorCode) else start_offset

    async def _start(
        self, group_id: str, partition: TopicIdPartition, request: SharePartitionRequest
    ) -> SharePartitionResponse | ErrorCode:
        name = self._image().topic_names.get(partition.topic_id)
        if name is None:
            return ErrorCode.UNKNOWN_TOPIC_ID
        named = TopicPartition(name, partition.partition)
        replicas = self._replicas
        requester = requester_for(self._manager.context.settings(group_id).share_auto_offset_reset_author)
        offsets: list[int | None] = []
        # Read the end first, so that a record appended during the timestamp search comes after it.
        for timestamp in dict.fromkeys((min(request.timestamp, LATEST_TIMESTAMP), request.timestamp)):
            outcome = await replicas.list_offset(named, timestamp, None, request.read_committed, requester=requester)
            if outcome.error is not ErrorCode.NONE:
                return outcome.error
            offsets.append(outcome.offset)
        led = replicas.partitions.leading(name, partition.topic_id, partition.partition, None)
        if isinstance(led, ErrorCode):
            return led
        if request.leader_epoch >= 0:  # the group has begun earlier, at this timestamp
            offsets.append(led[1].append_times.first_offset_since(request.timestamp))
        if 0 <= request.leader_epoch < led[1].leader_epoch:
            offsets.append((await replicas.epoch_end_offset(named, request.leader_epoch, None)).end_offset)
        start_offset = min(offset for offset in offsets if offset is not None)
        return SharePartitionResponse(
            start_offset=start_offset, end_offset=led[0].high_watermark, leader_epoch=led[1].leader_epoch
        )

    async def progress(self, group_id: str, request: SharePartitionRequest) -> SharePartitionResponse:
        stored = decode_snapshot(request.snapshot)
        progress = self._manager.progress(group_id, partition_of(request), stored)
        if isinstance(progress, ErrorCode):
            return SharePartitionResponse(error_code=progress)
        is_expiring = progress.lag > 0 and await self._is_expiring(partition_of(request), progress.start_offset)
        return SharePartitionResponse(progress=progress_message(progress._replace(is_expiring=is_expiring)))

    async def _is_expiring(self, partition: TopicIdPartition, offset: int) -> bool:
        """Returns True if the record at this offset has reached half of the topic's retention, by size or by time."""
        named = TopicPartition(self._image().topic_names.get(partition.topic_id, ""), partition.partition)
        replica = self._replicas.partitions.get(*named)
        if replica is None or replica.leader is None:
            return False
        log = replica.log
        limits = Limits.of_partition(replica.config)
        if limits.retention_bytes is not None and _has_bytes_from(replica, offset, limits.retention_bytes // 2):
            return True
        retention_ms = limits.retention_ms
        if retention_ms is None or replica.config.klamm_keeps_jobs:
            return False
        since_ms = self._manager.context.clock.wall_ms() - retention_ms // 2
        if replica.bucket.history is not None and replica.start_offset < log.log_start_offset:
            # A search by time would download a block each time, and wait for the bucket.
            if offset >= log.log_start_offset:
                return 0 <= log.newest_timestamp_near(offset) < since_ms
            listed = replica.bucket.history.known_list
            block = None if listed is None else next(listed.blocks_from(offset), None)
            return block is not None and 0 <= block.max_timestamp < since_ms
        newer = await self._replicas.list_offset(named, max(since_ms, 0), None)
        return not newer.error and (newer.offset is None or newer.offset > offset)

    async def fence(self, group_id: str, request: SharePartitionRequest) -> SharePartitionResponse:
        self._manager.fence(group_id, partition_of(request), request.state_epoch)
        return SharePartitionResponse()


def _has_bytes_from(replica: Partition, offset: int, size_bytes: int) -> bool:
    """Returns True if the partition has at least this many bytes from the batch with this offset to its end."""
    log = replica.log
    found_bytes = log.estimated_bytes_from(offset)
    history = replica.bucket.history
    if offset < log.first_stored_offset and history is not None and (listed := history.known_list) is not None:
        for block in listed.blocks_from(offset):
            if block.base_offset >= log.first_stored_offset or found_bytes >= size_bytes:
                break
            found_bytes += block.records_bytes
    return found_bytes >= size_bytes
