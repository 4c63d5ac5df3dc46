"""The cut for a backup in a directory. It needs no bucket, because the client copies the records afterwards."""

import asyncio
import logging
from typing import Final, override

from ...base.backoff import Backoff
from ...cluster.image import MetadataImage
from ...cluster.topic_names import OFFSETS_TOPIC, is_internal_topic
from ...node.process.time_slice import TimeSlice
from ...proto.cuts_pb2 import TakeCutResponse
from ...proto.errors import KafkaError
from ...proto.forwarding_pb2 import ForwardedRequest, ForwardedResponse
from ...proto.identifiers import NONE_ID
from ...proto.rounds_pb2 import RoundRequest, RoundResponse
from ..coordination.metadata_refresh import MetadataRefresh
from ..coordination.state_topic import Submit
from ..groups.committed_offsets import OffsetsOfGroup
from ..groups.coordinator import GroupCoordinator
from ..membership.metadata_follower import MetadataFollower
from ..peers.links import Links
from ..replication.leader_replica import PartitionKey
from ..replication.partitions import Partitions
from ..transactions.coordinator import TransactionCoordinator
from .leader import Cut, LeaderCuts, RestorePointError
from .maker import HOLD_MS, CutMaker, changed, leaders_of

logger = logging.getLogger(__name__)

_RETRY_MS_MAX: Final = 2_000


class BackupCuts(LeaderCuts):
    """Takes cuts for the clients of this broker, and does this broker's part in the cuts of all brokers."""

    def __init__(
        self,
        *,
        partitions: Partitions,
        metadata: MetadataFollower,
        transactions: TransactionCoordinator,
        groups: GroupCoordinator,
        links: Links,
        submit: Submit,
    ) -> None:
        super().__init__(partitions, metadata, transactions)
        self._groups = groups
        self._maker = CutMaker(links, metadata, lambda step: ForwardedRequest(backup_cut=step))
        self._refresh = MetadataRefresh(lambda: metadata.image, submit)
        self._lock = asyncio.Lock()
        self._next_ms = 0  # no cut begins before this monotonic time
        # What this broker has noted for the last cut, besides the starts and the ends:
        self._stable_offsets: dict[PartitionKey, int] = {}
        self._offsets: dict[str, OffsetsOfGroup] = {}

    async def take(self, timeout_ms: int) -> TakeCutResponse:
        """Returns a cut of all topics, except the internal ones, and of all groups.

        :raises RestorePointError: no attempt has succeeded in this time.
        """
        clock = self._partitions.clock
        deadline_ms = clock.monotonic_ms() + timeout_ms
        backoff = Backoff(HOLD_MS, _RETRY_MS_MAX)
        while True:
            try:
                async with self._lock:
                    # The pause keeps a client that asks again and again from holding commits all the time.
                    await asyncio.sleep(min(max(0, self._next_ms - clock.monotonic_ms()), HOLD_MS) / 1000)
                    try:
                        return await self._attempt()
                    finally:
                        self._next_ms = clock.monotonic_ms() + HOLD_MS
            except KafkaError as error:
                pause_ms = backoff.next_ms()
                if clock.monotonic_ms() + pause_ms >= deadline_ms:
                    logger.info("backup_cut_failed error=%s", error)
                    raise RestorePointError(f"the brokers cannot take a consistent cut: {error}") from error
            await asyncio.sleep(pause_ms / 1000)

    async def _attempt(self) -> TakeCutResponse:
        image = self._metadata.image
        for topic, partition in image.partitions():
            if partition.leader is None and is_internal_topic(topic.name):  # its offsets or commits are unknown
                raise RestorePointError(f"no broker serves {topic.name}-{partition.partition}")
        leaders = leaders_of(image)
        request = self._maker.new_request(image)
        await self._maker.ask_all(leaders, request, RoundRequest.PREPARE)
        await self._maker.take(leaders, request, self._partitions.clock)
        responses = await self._maker.ask_all(leaders, request, RoundRequest.LIST_CUT)
        if not await self._refresh.wait():
            raise RestorePointError("no controller confirms the leaders")
        if obstacles := changed(image, self._metadata.image, with_deleted=False):  # the client leaves those out
            raise RestorePointError(obstacles[0].reason)
        cut = await _joined(image, responses)
        cut.broker_id = self._partitions.broker_id
        return cut

    # --- this broker as a leader -----------------------------------------------------------------------------

    async def handle(self, request: ForwardedRequest, _: object) -> ForwardedResponse:
        return ForwardedResponse(round=await self.take_step(request.backup_cut))

    @override
    def _take_starts(self, cut: Cut) -> None:
        super()._take_starts(cut)
        shards = self._groups.shards()
        if any(shard.check() for shard in shards):
            raise RestorePointError(f"its partitions of {OFFSETS_TOPIC} are not loaded yet")
        self._offsets = {}
        for shard in shards:
            shard.settle_offsets()
            for group_id in (*shard.offsets.group_ids(), *shard.share_groups):
                self._offsets[group_id] = dict(shard.offsets.committed(group_id))

    @override
    def _take_ends(self, cut: Cut) -> None:
        super()._take_ends(cut)
        self._stable_offsets = {partition.key: partition.last_stable_offset for partition in self._led()}

    @override
    async def _use_cut(self, cut: Cut, request: RoundRequest) -> RoundResponse:
        stable_offsets = self._stable_offsets
        groups = self._offsets
        self._stable_offsets = {}
        self._offsets = {}
        response = RoundResponse()
        time_slice = TimeSlice()
        for key, start_offset in cut.starts.items():
            if key in stable_offsets:
                response.logs.add(
                    topic_id=key[0],
                    partition=key[1],
                    start_offset=start_offset,
                    stable_offset=stable_offsets[key],
                    end_offset=cut.ends[key],
                )
            await time_slice.pause()
        for group_id, offsets in groups.items():
            group = response.groups.add(group_id=group_id)
            for name, value in offsets.items():
                if value.topic_id is not None:
                    group.offsets.add(
                        topic_id=value.topic_id.bytes,
                        partition=name.partition,
                        offset=value.offset,
                        metadata=value.metadata,
                    )
            await time_slice.pause()
        return response


async def _joined(image: MetadataImage, responses: list[RoundResponse]) -> TakeCutResponse:
    """Joins what the leaders have noted.

    :raises RestorePointError: a partition of an internal topic is missing.
    """
    logs = {(log.topic_id, log.partition): log for response in responses for log in response.logs}
    cut = TakeCutResponse(groups=[group for response in responses for group in response.groups])
    time_slice = TimeSlice()
    for topic, partition in image.partitions():
        topic_id = partition.topic_id.bytes
        log = logs.get((topic_id, partition.partition))
        if is_internal_topic(topic.name):
            if log is None:
                raise RestorePointError(f"no broker serves {topic.name}-{partition.partition}")
        elif log is None:
            cut.partitions.add(topic_id=topic_id, partition=partition.partition, end_offset=NONE_ID)
        else:
            cut.partitions.append(log)
        await time_slice.pause()
    return cut
