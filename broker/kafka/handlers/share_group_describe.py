"""ShareGroupDescribe (key 77), version 1: share groups and their members (KIP-932).

A missing group, or one of another type, gets GROUP_ID_NOT_FOUND, as in Apache Kafka.
"""

from ....cluster.security.acls import ResourceType
from ....proto.errors import ErrorCode
from ...groups.group_request import Partitions
from ...groups.share_request import DescribedShareGroup, DescribedShareMember
from ..context import RequestContext
from ..typed.share_group_describe import (
    Assignment,
    DescribedGroup,
    Member,
    ShareGroupDescribeRequest,
    TopicPartitions,
)
from .shared.authorized_operations import NOT_ASKED, operations_of
from .shared.group_partitions import with_names
from .shared.groups_response import encode_each


async def handle(request: ShareGroupDescribeRequest, context: RequestContext) -> bytes:
    """Describes the groups in the order of the request. A group that is named twice is described once."""
    groups = await context.groups.share_group_describe(tuple(dict.fromkeys(request.group_ids)))
    asked = request.include_authorized_operations
    return await encode_each(
        groups, lambda group: _group(group, asked, context), version=context.api_version, flexible=True
    )


def _group(group: DescribedShareGroup, asked: bool, context: RequestContext) -> DescribedGroup:
    exists = group.error is ErrorCode.NONE
    operations = (
        operations_of(context.permissions, ResourceType.GROUP, group.group_id) if asked and exists else NOT_ASKED
    )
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


def _member(member: DescribedShareMember, context: RequestContext) -> Member:
    return Member(
        member_id=member.member_id,
        rack_id=member.rack_id,
        member_epoch=member.member_epoch,
        client_id=member.client_id,
        client_host=member.client_host,
        subscribed_topic_names=member.subscribed_topic_names,
        assignment=_assignment(member.assignment, context),
    )


def _assignment(partitions: Partitions, context: RequestContext) -> Assignment:
    topics = (
        TopicPartitions(topic_id=topic_id, topic_name=name, partitions=numbers)
        for topic_id, name, numbers in with_names(partitions, context.broker.image())
    )
    return Assignment(topic_partitions=tuple(topics))
