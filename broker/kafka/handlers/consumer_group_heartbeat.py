"""ConsumerGroupHeartbeat (key 68), versions 0 and 1: a consumer joins, stays in or leaves a group (KIP-848).

    0    a joining member may let the broker choose its member id
    1    the client chooses its member id (KIP-1082); subscription by regular expression

The rules are in `groups/consumer/`. Unknown topic ids and partition numbers are not an error: a partition that a member
reports counts only if it was assigned to that member.
"""

import base64
import uuid
from collections.abc import Sequence
from datetime import timedelta
from typing import Final

from ....proto.identifiers import TopicId
from ...groups import group_request
from ...groups.group_request import Partitions
from ...groups.modern.membership import JOIN_EPOCH
from ..client_library import ClientLibrary
from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.consumer_group_heartbeat import (
    Assignment,
    ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse,
    RequestTopicPartitions,
    TopicPartitions,
)
from .shared.member_ids import CLIENT_MAKES_MEMBER_ID, member_id_for_client

_UNCHANGED_MS: Final = -1


async def handle(request: ConsumerGroupHeartbeatRequest, context: RequestContext) -> ConsumerGroupHeartbeatResponse:
    """Responds with the member's state in its group. An error refuses the whole request."""
    result = await context.groups.consumer_group_heartbeat(_asked(request, context))
    return ConsumerGroupHeartbeatResponse(
        throttle_time=NO_THROTTLE,
        error_code=result.error,
        error_message=result.message or None,
        member_id=member_id_for_client(result.member_id, result.member_epoch, context),
        member_epoch=result.member_epoch,
        heartbeat_interval=timedelta(milliseconds=result.heartbeat_interval_ms),
        assignment=None if result.assignment is None else _assignment(result.assignment),
    )


def _asked(
    request: ConsumerGroupHeartbeatRequest, context: RequestContext
) -> group_request.ConsumerGroupHeartbeatRequest:
    names = request.subscribed_topic_names
    rebalance_timeout_ms = round(request.rebalance_timeout / timedelta(milliseconds=1))
    member_id = request.member_id
    if not member_id and request.member_epoch == JOIN_EPOCH and context.api_version < CLIENT_MAKES_MEMBER_ID:
        member_id = _new_member_id()
    return group_request.ConsumerGroupHeartbeatRequest(
        group_id=request.group_id,
        member_id=member_id,
        member_epoch=request.member_epoch,
        group_instance_id=request.instance_id,
        rack_id=request.rack_id,
        rebalance_timeout_ms=None if rebalance_timeout_ms == _UNCHANGED_MS else rebalance_timeout_ms,
        subscribed_topic_names=None if names is None else tuple(names),
        subscribed_topic_regex=request.subscribed_topic_regex,
        server_assignor=request.server_assignor,
        owned_partitions=_owned(request.topic_partitions),
        client_id=context.client_id,
        client_host=context.client_host,
        connection_id=context.connection_id,
        # client case: lost-heartbeat-response
        may_follow_a_loss=context.library is ClientLibrary.LIBRDKAFKA,
    )


def _new_member_id() -> str:
    """Returns a random id in the form of Kafka's Uuid: 22 characters of Base64."""
    return base64.urlsafe_b64encode(uuid.uuid4().bytes).rstrip(b"=").decode()


def _owned(topics: Sequence[RequestTopicPartitions] | None) -> Partitions | None:
    """Returns the partitions that the member reports, by topic.

    If a topic is named twice, the partitions of both entries count. The zero topic id belongs to no topic.
    """
    if topics is None:
        return None
    owned: dict[TopicId, set[int]] = {}
    for topic in topics:
        owned.setdefault(topic.topic_id or uuid.UUID(int=0), set()).update(topic.partitions)
    return {topic_id: tuple(sorted(partitions)) for topic_id, partitions in owned.items()}


def _assignment(partitions: Partitions) -> Assignment:
    topics = (TopicPartitions(topic_id=topic_id, partitions=numbers) for topic_id, numbers in partitions.items())
    return Assignment(topic_partitions=tuple(topics))
