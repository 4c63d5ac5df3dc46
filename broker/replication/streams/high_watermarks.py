"""Asks other brokers for the high watermarks of the partitions that they lead."""

import asyncio
import logging
from collections import defaultdict
from collections.abc import Iterable
from typing import Any, Final

import grpc.aio

from ....cluster.image import MetadataImage
from ....proto.identifiers import BrokerId, Offset, TopicPartition
from ....proto.replication_pb2 import HighWatermarksRequest
from ....proto.replication_pb2_grpc import ReplicationStub
from ....transport.channels import replica_channel
from ....transport.node_network import NodeNetwork

logger = logging.getLogger(__name__)

RESPONSE_SECONDS_MAX: Final = 5.0


async def ask_leaders(
    image: MetadataImage, wanted: Iterable[TopicPartition], network: NodeNetwork
) -> dict[TopicPartition, Offset]:
    """Asks the leaders for their high watermarks.

    A partition is left out if its leader does not answer, or does not know that it leads.
    """
    by_leader: dict[BrokerId, list[TopicPartition]] = defaultdict(list)
    for name in wanted:
        topic = image.topics.get(name.topic)
        if topic is not None and name.partition < len(topic.partitions):
            leader = topic.partitions[name.partition].leader
            if leader is not None:
                by_leader[leader].append(name)
    responses = await asyncio.gather(*(_ask(image, leader, names, network) for leader, names in by_leader.items()))
    return {name: offset for offsets in responses for name, offset in offsets.items()}


async def _ask(
    image: MetadataImage, leader: BrokerId, names: list[TopicPartition], network: NodeNetwork
) -> dict[TopicPartition, Offset]:
    """Asks one leader for its high watermarks. The result is empty if it does not answer."""
    broker = image.brokers.get(leader)
    endpoint = None if broker is None else broker.endpoint_for_brokers
    if endpoint is None:
        return {}
    request = HighWatermarksRequest(
        topics=[name.topic for name in names], partitions=[name.partition for name in names]
    )
    async with replica_channel(str(endpoint), network) as channel:
        stub: Any = ReplicationStub(channel)  # the channel decides whether calls are awaited
        try:
            response = await stub.HighWatermarks(request, timeout=RESPONSE_SECONDS_MAX * network.timeout_factor)
        except grpc.aio.AioRpcError as error:
            logger.debug("high_watermarks_unknown leader=%d error=%s", leader, error.code().name)
            return {}
    high_watermarks = zip(names, response.high_watermarks, strict=False)
    return {name: Offset(offset) for name, offset in high_watermarks if offset >= 0}
