"""Describes groups in the messages of proto/broker.proto, which are the same for all types of group.

Only classic members have a subscription in bytes. The subscriptions and assignments of all others are encoded like
theirs, so that clients need not know the difference.
"""

from typing import TYPE_CHECKING

from ...cluster.image import MetadataImage
from ...proto import broker_pb2
from ...proto.consumer_protocol import CONSUMER_PROTOCOL_TYPE, ConsumerProtocolAssignment, ConsumerProtocolSubscription
from ...proto.identifiers import TopicPartition
from ..groups.group_request import DescribedConsumer, DescribedConsumerGroup, DescribedGroup, GroupType, Partitions
from ..groups.share_request import DescribedShareGroup

if TYPE_CHECKING:
    from ..groups.streams.request import DescribedStreamsGroup


def classic_group(group: DescribedGroup) -> broker_pb2.DescribedGroup:
    """Describes a group of the classic protocol."""
    return broker_pb2.DescribedGroup(
        group_id=group.group_id,
        error_code=group.error,
        error_message=group.message,
        state=group.state.value,
        type=group.type.value,
        protocol_type=group.protocol_type,
        protocol_name=group.protocol_name,
        members=[
            broker_pb2.DescribedMember(
                member_id=member.member_id,
                group_instance_id=member.group_instance_id or "",
                client_id=member.client_id,
                client_host=member.client_host,
                metadata=member.metadata,
                assignment=member.assignment,
                protocol=GroupType.CLASSIC.value,
            )
            for member in group.members
        ],
    )


def consumer_group(group: DescribedConsumerGroup, image: MetadataImage) -> broker_pb2.DescribedGroup:
    """Describes a consumer group (KIP-848). Its assignor is given as the protocol."""
    return broker_pb2.DescribedGroup(
        group_id=group.group_id,
        error_code=group.error,
        error_message=group.message,
        state=group.state.value,
        type=GroupType.CONSUMER.value,
        protocol_type=CONSUMER_PROTOCOL_TYPE,
        protocol_name=group.assignor_name,
        members=[_consumer(member, image) for member in group.members],
    )


def share_group(group: DescribedShareGroup, image: MetadataImage) -> broker_pb2.DescribedGroup:
    """Describes a share group (KIP-932). Its assignor is given as the protocol."""
    return broker_pb2.DescribedGroup(
        group_id=group.group_id,
        error_code=group.error,
        error_message=group.message,
        state=group.state.value,
        type=GroupType.SHARE.value,
        protocol_type=GroupType.SHARE.value,
        protocol_name=group.assignor_name,
        members=[
            broker_pb2.DescribedMember(
                member_id=member.member_id,
                client_id=member.client_id,
                client_host=member.client_host,
                metadata=ConsumerProtocolSubscription(member.subscribed_topic_names, rack_id=member.rack_id).encode(),
                assignment=_assignment(member.assignment, image),
                protocol=GroupType.SHARE.value,
            )
            for member in group.members
        ],
    )


def _assignment(partitions: Partitions, image: MetadataImage) -> bytes:
    names = image.topic_names
    assigned = tuple(
        TopicPartition(names[topic_id], number)
        for topic_id, numbers in partitions.items()
        if topic_id in names
        for number in numbers
    )
    return ConsumerProtocolAssignment(assigned).encode()


def _consumer(member: DescribedConsumer, image: MetadataImage) -> broker_pb2.DescribedMember:
    return broker_pb2.DescribedMember(
        member_id=member.member_id,
        group_instance_id=member.group_instance_id or "",
        client_id=member.client_id,
        client_host=member.client_host,
        metadata=ConsumerProtocolSubscription(member.subscribed_topic_names, rack_id=member.rack_id).encode(),
        assignment=_assignment(member.assignment, image),
        protocol=(GroupType.CLASSIC if member.is_classic else GroupType.CONSUMER).value,
    )


def streams_group(group: DescribedStreamsGroup) -> broker_pb2.DescribedGroup:
    """Describes a streams group (KIP-1071). A member's assignment is the partitions that its active tasks read."""
    topics = () if group.topology is None else tuple(sorted(group.topology.readers))
    return broker_pb2.DescribedGroup(
        group_id=group.group_id,
        error_code=group.error,
        error_message=group.message,
        state=group.state.value,
        type=GroupType.STREAMS.value,
        protocol_type=GroupType.STREAMS.value,
        protocol_name=group.assignor_name,
        members=[
            broker_pb2.DescribedMember(
                member_id=member.member_id,
                group_instance_id=member.metadata.instance_id or "",
                client_id=member.metadata.client_id,
                client_host=member.metadata.client_host,
                metadata=ConsumerProtocolSubscription(topics, rack_id=member.metadata.rack_id).encode(),
                assignment=ConsumerProtocolAssignment(member.partitions).encode(),
                protocol=GroupType.STREAMS.value,
            )
            for member in group.members
        ],
    )
