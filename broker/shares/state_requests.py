"""Builds and sends the requests between leaders and coordinators of share groups (proto/share_state.proto)."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Any, Final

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

AskBroker = Callable[[BrokerId, ShareStateRequest, int], Awaitable[ShareStateResponse]]
"""Asks a broker, which may be this one, and waits for up to this many ms.

:raises NetworkError: it is unknown whether the request has arrived.
"""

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


def progress_message(progress: Progress) -> ShareProgress:
    return ShareProgress(**progress._asdict())


def progress_of(message: ShareProgress) -> Progress:
    counts = message.lag, message.waiting, message.in_work, message.delayed, message.archiving
    rest = tuple(message.attempts), message.problem, message.deleted, message.is_expiring, message.first_offset_in_work
    return Progress(message.start_offset, message.end_offset, *counts, *rest)
