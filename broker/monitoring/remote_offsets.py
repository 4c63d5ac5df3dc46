"""High watermarks of partitions of which this broker has no replica in sync, for the lag of its groups.

Whoever scrapes must not wait for other brokers. So each scrape gets what was known before it, and has it renewed for
the next one.
"""

from __future__ import annotations

import asyncio
import logging
from collections import defaultdict
from collections.abc import Callable
from typing import Any, Final

import grpc.aio

from ...cluster.image import MetadataImage
from ...proto.identifiers import BrokerId, Offset, TopicPartition
from ...proto.replication_pb2 import HighWatermarksRequest
from ...proto.replication_pb2_grpc import ReplicationStub
from ...proto.transport.cancellation import end_tasks
from ...proto.transport.channels import replica_channel
from ...proto.transport.node_network import NodeNetwork

logger = logging.getLogger(__name__)

RESPONSE_SECONDS_MAX: Final = 5.0


class RemoteOffsets:
    """Lives on the broker's event loop."""

    def __init__(self, image: Callable[[], MetadataImage], network: NodeNetwork) -> None:
        self._image = image
        self._network = network
        self._known: dict[TopicPartition, Offset] = {}
        self._wanted: set[TopicPartition] = set()  # since the last refresh
        self._refreshing: asyncio.Task[None] | None = None

    def get(self, partition: TopicPartition) -> Offset | None:
        """What the leader has told, or None if it was not asked yet. The next refresh asks it."""
        self._wanted.add(partition)
        return self._known.get(partition)

    def refresh(self) -> None:
        """Begins to ask the leaders, unless that is under way."""
        if self._wanted and (self._refreshing is None or self._refreshing.done()):
            wanted, self._wanted = self._wanted, set()
            self._refreshing = asyncio.create_task(self._ask(wanted), name="remote-offsets")

    async def close(self) -> None:
        await end_tasks(self._refreshing)

    async def _ask(self, wanted: set[TopicPartition]) -> None:
        topics = self._image().topics
        by_leader: dict[BrokerId, list[TopicPartition]] = defaultdict(list)
        for name in wanted:
            topic = topics.get(name.topic)
            if topic is not None and name.partition < len(topic.partitions):
                leader = topic.partitions[name.partition].leader
                if leader is not None:
                    by_leader[leader].append(name)
        high_watermarks = await asyncio.gather(
            *(self._ask_leader(leader, names) for leader, names in by_leader.items())
        )
        self._known = {name: offset for offsets in high_watermarks for name, offset in offsets.items()}

    async def _ask_leader(self, leader: BrokerId, names: list[TopicPartition]) -> dict[TopicPartition, Offset]:
        """Empty if it does not answer, or is of a version that cannot."""
        broker = self._image().brokers.get(leader)
        endpoint = None if broker is None else broker.endpoint_for_brokers
        if endpoint is None:
            return {}
        request = HighWatermarksRequest(
            topics=[name.topic for name in names], partitions=[name.partition for name in names]
        )
        async with replica_channel(str(endpoint), self._network) as channel:
            stub: Any = ReplicationStub(channel)  # the channel decides whether calls are awaited
            try:
                response = await stub.HighWatermarks(request, timeout=RESPONSE_SECONDS_MAX)
            except grpc.aio.AioRpcError as error:
                logger.debug("high_watermarks_unknown leader=%d error=%s", leader, error.code().name)
                return {}
        high_watermarks = zip(names, response.high_watermarks, strict=False)
        return {name: Offset(offset) for name, offset in high_watermarks if offset >= 0}
