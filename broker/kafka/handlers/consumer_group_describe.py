"""ConsumerGroupDescribe (key 69), versions 0 and 1: groups of the consumer protocol and their members (KIP-848).

    1    the protocol that each member uses (KIP-1099)

A missing group, or one of another type, gets GROUP_ID_NOT_FOUND, as in Apache Kafka. The response needs the names of
topics, so it leaves out assigned partitions whose topic was deleted.
"""

from typing import Final

from ....cluster.security.acls import ResourceType
from ....proto.errors import ErrorCode
from ...groups.group_request import DescribedConsumer, DescribedConsumerGroup, Partitions
from ..context import RequestContext
from ..typed.consumer_group_describe import (
    Assignment,
    ConsumerGroupDescribeRequest,
    DescribedGroup,
    Member,
    TopicPartitions,
)
from .shared.authorized_operations import NOT_ASKED, operations_of
from .shared.group_partitions import with_names
from .shared.groups_response import encode_each

_CLASSIC_MEMBER: Final = 0
_CONSUMER_MEMBER: Final = 1


async def handle(request: ConsumerGroupDescribeRequest, context: RequestContext) -> bytes:
    """Describes the groups in the order of the request. A group that is named twice is described once."""
    groups = await context.groups.consumer_group_describe(tuple(dict.fromkeys(request.group_ids)))
    asked = request.include_authorized_operations
    return await encode_each(
        groups, lambda group: _group(group, asked, context), version=context.api_version, flexible=True
    )


def _group(group: DescribedConsumerGroup, asked: bool, context: RequestContext) -> DescribedGroup:
    exists = group.error is ErrorCode.NONE
    operations = NOT_ASKED
    if asked and exists:
        operations = operations_of(context.permissions, ResourceType.GROUP, group.group_id)
    return DescribedGroup(
        error_code=group.error,
        error_message=group.message or None,
        group_id=group.group_id,
        group_state=group.state.value if exists else "",
        group_epoch=group.group_epoch,
        assignment_epoch=group.assignment_epoch,
        assignor_name=group.assignor_name,
        members=tuple(_member(member, context) for member in group.members),
        authorized_operations=operations,
    )


def _member(member: DescribedConsumer, context: RequestContext) -> Member:
    return Member(
        member_id=member.member_id,
        instance_id=member.group_instance_id,
        rack_id=member.rack_id,
        member_epoch=member.member_epoch,
        client_id=member.client_id,
        client_host=member.client_host,
        subscribed_topic_names=member.subscribed_topic_names,
        subscribed_topic_regex=member.subscribed_topic_regex or "",  # Kafka never sends null
        assignment=_assignment(member.assignment, context),
        target_assignment=_assignment(member.target_assignment, context),
        member_type=_CLASSIC_MEMBER if member.is_classic else _CONSUMER_MEMBER,
    )


def _assignment(partitions: Partitions, context: RequestContext) -> Assignment:
    topics = (
        TopicPartitions(topic_id=topic_id, topic_name=name, partitions=numbers)
        for topic_id, name, numbers in with_names(partitions, context.broker.image())
    )
    return Assignment(topic_partitions=tuple(topics))
