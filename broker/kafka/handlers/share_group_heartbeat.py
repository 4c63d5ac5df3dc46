"""ShareGroupHeartbeat (key 76), version 1: a consumer joins, stays in or leaves a share group (KIP-932).

Version 0 belonged to the early access of Kafka 4.0, and Kafka no longer serves it. The rules are in `groups/share/`.
"""

from datetime import timedelta

from ...groups.group_request import Partitions
from ...groups.share_request import ShareHeartbeatRequest
from ..client_library import ClientLibrary
from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.share_group_heartbeat import (
    Assignment,
    ShareGroupHeartbeatRequest,
    ShareGroupHeartbeatResponse,
    TopicPartitions,
)
from .shared.member_ids import member_id_for_client


async def handle(request: ShareGroupHeartbeatRequest, context: RequestContext) -> ShareGroupHeartbeatResponse:
    """Responds with the member's state in its group. An error refuses the whole request."""
    names = request.subscribed_topic_names
    result = await context.groups.share_heartbeat(
        ShareHeartbeatRequest(
            group_id=request.group_id,
            member_id=request.member_id,
            member_epoch=request.member_epoch,
            subscribed_topic_names=None if names is None else tuple(names),
            rack_id=request.rack_id,
            client_id=context.client_id,
            client_host=context.client_host,
            # client case: aliases-before-partitions
            needs_aliases=context.library is ClientLibrary.LIBRDKAFKA,
        )
    )
    return ShareGroupHeartbeatResponse(
        throttle_time=NO_THROTTLE,
        error_code=result.error,
        error_message=result.message or None,
        member_id=member_id_for_client(result.member_id, result.member_epoch, context),
        member_epoch=result.member_epoch,
        heartbeat_interval=timedelta(milliseconds=result.heartbeat_interval_ms),
        assignment=None if result.assignment is None else _assignment(result.assignment),
    )


def _assignment(partitions: Partitions) -> Assignment:
    topics = (TopicPartitions(topic_id=topic_id, partitions=numbers) for topic_id, numbers in partitions.items())
    return Assignment(topic_partitions=tuple(topics))
