"""Sends a share group coordinator's requests to partition leaders, in parallel and with a timeout."""

import logging
from collections import defaultdict
from collections.abc import Callable, Collection, Mapping
from typing import Final, NamedTuple

from ....base.background import run_together
from ....base.timeouts import GrowingTimeouts
from ....cluster.image import MetadataImage, PartitionImage
from ....proto.errors import NetworkError
from ....proto.identifiers import NONE_ID, BrokerId, TopicIdPartition
from ....proto.share_state_pb2 import SharePartitionRequest, SharePartitionResponse, ShareStateRequest
from ...replication.partition_request import EARLIEST_TIMESTAMP
from ...shares.delivery import Progress
from ...shares.state_requests import AskBroker, answers_of, partition_of, partition_request, progress_of, requests_for
from ...shares.stored_state import Snapshot
from .stored_records import OpenStart

logger = logging.getLogger(__name__)

LEADER_WAIT_MS: Final = 1_000
"""It grows for a leader that keeps missing it."""
_ANY_START: Final = OpenStart(EARLIEST_TIMESTAMP, NONE_ID, read_committed=False)


class Start(NamedTuple):
    """Where a group begins in a partition."""

    snapshot: Snapshot  # of which nothing was delivered yet
    end_offset: int  # of the partition at that time


class PartitionLeaders:
    """Results leave out the partitions whose leaders gave no answer, or an error."""

    def __init__(self, image: Callable[[], MetadataImage], ask: AskBroker | None) -> None:
        """Prepares to ask leaders. Without `ask`, no partition has a leader."""
        self._image = image
        self._ask = ask
        self._timeouts = GrowingTimeouts()

    def state_of(self, partition: TopicIdPartition) -> PartitionImage | None:
        """Returns the partition in the metadata, if it exists."""
        image = self._image()
        topic = image.topics.get(image.topic_names.get(partition.topic_id, ""))
        if topic is None or not 0 <= partition.partition < len(topic.partitions):
            return None
        return topic.partitions[partition.partition]

    def leader_epoch_of(self, partition: TopicIdPartition) -> int:
        state = self.state_of(partition)
        return NONE_ID if state is None else state.leader_epoch

    def leader_of(self, partition: TopicIdPartition) -> BrokerId | None:
        state = self.state_of(partition)
        return None if state is None or self._ask is None else state.leader

    async def start_offsets(
        self, group_id: str, wanted: Mapping[TopicIdPartition, OpenStart], timeout_ms: int | None = None
    ) -> dict[TopicIdPartition, Start]:
        """Looks up these starts."""
        requests = {
            partition: partition_request(partition, timestamp=timestamp, leader_epoch=epoch, read_committed=committed)
            for partition, (timestamp, epoch, committed) in wanted.items()
        }
        answers = await self._ask_all(ShareStateRequest.START, group_id, requests, timeout_ms)
        return {
            partition: Start(Snapshot(answer.start_offset, log_epoch=answer.leader_epoch), answer.end_offset)
            for partition, answer in answers.items()
        }

    async def leader_epochs(
        self, group_id: str, partitions: Collection[TopicIdPartition]
    ) -> dict[TopicIdPartition, int]:
        """Returns the leader epoch of each partition.

        The metadata may lag, so it counts only if the leader does not answer.
        """
        starts = await self.start_offsets(group_id, dict.fromkeys(partitions, _ANY_START))
        return {
            partition: starts[partition].snapshot.log_epoch if partition in starts else self.leader_epoch_of(partition)
            for partition in partitions
        }

    async def progress(
        self, group_id: str, snapshots: Mapping[TopicIdPartition, bytes]
    ) -> dict[TopicIdPartition, Progress]:
        requests = {partition: partition_request(partition, snapshot=data) for partition, data in snapshots.items()}
        answers = await self._ask_all(ShareStateRequest.PROGRESS, group_id, requests)
        return {partition: progress_of(answer.progress) for partition, answer in answers.items()}

    async def fence(self, group_id: str, state_epochs: Mapping[TopicIdPartition, int]) -> None:
        """Tells leaders to drop the state that they hold under these state epochs.

        One that does not hear of it finds out when it next writes, or when a member arrives.
        """
        requests = {
            partition: partition_request(partition, state_epoch=epoch) for partition, epoch in state_epochs.items()
        }
        await self._ask_all(ShareStateRequest.FENCE, group_id, requests)

    async def _ask_all(
        self,
        kind: ShareStateRequest.Kind.ValueType,
        group_id: str,
        wanted: Mapping[TopicIdPartition, SharePartitionRequest],
        timeout_ms: int | None = None,
    ) -> dict[TopicIdPartition, SharePartitionResponse]:
        ask_broker = self._ask
        if ask_broker is None:
            return {}
        by_leader: dict[BrokerId, list[SharePartitionRequest]] = defaultdict(list)
        for partition, question in wanted.items():
            if (leader := self.leader_of(partition)) is not None:
                by_leader[leader].append(question)
        responses: dict[TopicIdPartition, SharePartitionResponse] = {}

        async def ask(leader: BrokerId, request: ShareStateRequest) -> None:
            try:
                with self._timeouts.attempt((leader, kind), LEADER_WAIT_MS) as attempt:
                    answers = await answers_of(ask_broker, leader, request, timeout_ms or attempt.timeout_ms)
            except NetworkError as error:
                logger.debug("share_leader_not_reached group=%s broker=%d error=%s", group_id, leader, error)
                return
            for asked, answer in zip(request.partitions, answers, strict=True):
                if not answer.error_code:
                    responses[partition_of(asked)] = answer

        await run_together(
            *(
                ask(leader, request)
                for leader, some in by_leader.items()
                for request in requests_for(kind, group_id, some)
            )
        )
        return responses
