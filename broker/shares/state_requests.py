"""Builds and sends the requests between leaders and coordinators of share groups (proto/share_state.proto)."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Any, Final

from ...cluster.image import MetadataImage, PartitionImage
from ...cluster.topic_names import OFFSETS_TOPIC
from ...proto.errors import KafkaError, NetworkError
from ...proto.forwarding_pb2 import ForwardedRequest
from ...proto.identifiers import BrokerId, TopicId, TopicIdPartition
from ...proto.share_offsets_pb2 import ShareProgress
from ...proto.share_state_pb2 import (
    SharePartitionRequest,
    SharePartitionResponse,
    ShareStateRequest,
    ShareStateResponse,
)
from ..peers.links import Links, ask
from .delivery import Progress

type AskBroker = Callable[[BrokerId, ShareStateRequest, int], Awaitable[ShareStateResponse]]
"""Asks a broker, which may be this one, and waits for up to this many ms.

:raises NetworkError: it is unknown whether the request has arrived.
"""

logger = logging.getLogger(__name__)

_ANSWER_MS: Final = 5_000
_REQUEST_BYTES: Final = 2 * 1024 * 1024
_PARTITION_BYTES: Final = 256
"""An upper bound on a partition's size without its snapshot. It also limits the partitions in one request."""


async def ask_over(
    links: Links, broker_id: BrokerId, request: ShareStateRequest, timeout_ms: int
) -> ShareStateResponse:
    """Sends a request to another broker. With its first argument given, this is the `AskBroker` of a real broker."""
    try:
        return (await ask(links.to(broker_id), ForwardedRequest(share_state=request), timeout_ms)).share_state
    except KafkaError as error:
        raise NetworkError(str(error)) from None


def partition_request(partition: TopicIdPartition, **fields: Any) -> SharePartitionRequest:
    return SharePartitionRequest(topic_id=partition.topic_id.bytes, partition=partition.partition, **fields)


def partition_of(message: SharePartitionRequest) -> TopicIdPartition:
    """Returns the partition that a request names.

    :raises ValueError: the topic id is not 16 bytes long.
    """
    return TopicIdPartition(TopicId(bytes=message.topic_id), message.partition)


def requests_for(
    kind: ShareStateRequest.Kind.ValueType, group_id: str, partitions: Iterable[SharePartitionRequest]
) -> list[ShareStateRequest]:
    """Returns the partitions in their order, in as many requests as their size needs."""
    requests: list[ShareStateRequest] = []
    size = _REQUEST_BYTES
    for partition in partitions:
        if size >= _REQUEST_BYTES:
            requests.append(ShareStateRequest(kind=kind, group_id=group_id))
            size = 0
        requests[-1].partitions.append(partition)
        size += _PARTITION_BYTES + len(partition.snapshot)
    return requests


async def answers_of(
    ask_broker: AskBroker, broker_id: BrokerId, request: ShareStateRequest, timeout_ms: int
) -> Sequence[SharePartitionResponse]:
    """Asks a broker, and returns one answer for each partition of the request.

    :raises NetworkError: there are none, or the request was refused.
    """
    response = await ask_broker(broker_id, request, timeout_ms)
    if len(response.partitions) != len(request.partitions):
        raise NetworkError(response.problem or "the response is about other partitions")
    return response.partitions


def coordinator_shards(image: MetadataImage) -> Sequence[PartitionImage]:
    """Returns the partitions of the coordinators' topic. Without that topic, there is no group."""
    topic = image.topics.get(OFFSETS_TOPIC)
    return () if topic is None else topic.partitions


async def ask_coordinators(
    ask_broker: AskBroker, image: MetadataImage, request: ShareStateRequest
) -> list[ShareStateResponse] | None:
    """Returns the responses of all group coordinators, or None unless they cover all groups."""

    async def response_of(broker_id: BrokerId) -> ShareStateResponse | None:
        try:
            response = await ask_broker(broker_id, request, _ANSWER_MS)
        except NetworkError:
            return None
        return response if len(response.partitions) == len(request.partitions) else None

    shards = coordinator_shards(image)
    coordinators = sorted({shard.leader for shard in shards if shard.leader is not None})
    responses = [answer for answer in await asyncio.gather(*map(response_of, coordinators)) if answer is not None]
    missing = {shard.partition for shard in shards}.difference(*(response.shards for response in responses))
    if missing:
        kind = ShareStateRequest.Kind.Name(request.kind)
        logger.info(
            "groups_not_known kind=%s: %d partitions of %s have not answered", kind, len(missing), OFFSETS_TOPIC
        )
        return None
    return responses


def progress_message(progress: Progress) -> ShareProgress:
    return ShareProgress(**progress._asdict())


def progress_of(message: ShareProgress) -> Progress:
    counts = message.lag, message.waiting, message.in_work, message.delayed, message.archiving
    rest = tuple(message.attempts), message.problem, message.deleted, message.is_expiring, message.first_offset_in_work
    return Progress(message.start_offset, message.end_offset, *counts, *rest)
