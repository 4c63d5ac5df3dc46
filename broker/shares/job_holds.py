"""Finds out how far the queues of a partition are, so that retention and compaction spare their unfinished jobs.

It asks all group coordinators, because a replica does not know the groups whose workers are not running. If one answer
is missing, nothing counts as finished.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import TYPE_CHECKING

from ...proto.identifiers import Offset, TopicIdPartition
from ...proto.share_state_pb2 import SharePartitionResponse, ShareStateRequest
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
    from ...cluster.image import MetadataImage, PartitionImage
    from ..replication.partition import Partition
    from ..replication.partitions import Partitions


class JobHolds:
    """One per broker."""

    def __init__(self, partitions: Partitions, ask: AskBroker, image: Callable[[], MetadataImage]) -> None:
        self._partitions = partitions
        self._ask = ask
        self._image = image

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
                if partition.leader is leader and partition.is_led:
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


def _finished_below(partition: Partition, end: Offset, answers: Iterable[SharePartitionResponse]) -> Offset:
    return Offset(min([end, *(_first_unfinished(partition, start) for answer in answers for start in answer.starts)]))


def _first_unfinished(partition: Partition, start: bytes) -> int:
    """Returns a group's start offset. After an unclean election, new jobs can have the offsets of finished ones."""
    from .leased_state import end_of_known_records, may_know_lost_records

    snapshot = decode_snapshot(start)
    if partition.leader_epoch is None or may_know_lost_records(snapshot, partition.leader_epoch):
        return min(snapshot.start_offset, end_of_known_records(partition, snapshot))
    return snapshot.start_offset
