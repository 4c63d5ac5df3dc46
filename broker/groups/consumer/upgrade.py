"""Turns a classic group that has members into one of KIP-848, when the first member with that protocol joins. Pure.

The members stay, and continue with the classic protocol (`classic_join.py`). Each keeps its partitions until it joins
again: the group's generation becomes their member epoch, and the new member begins the next one. If the classic group
was about to rebalance, so is its successor.

Kafka takes only the last assignment for what a member owns. With a cooperative assignor this leaves out partitions that
a member is just giving up, and the new member could get them too early. Here a partition also belongs to the member
that reported it when it last joined, unless it is assigned to another one (rule 22).
"""

from collections.abc import Sequence
from typing import Final

from ....proto.consumer_protocol import (
    ConsumerProtocolAssignment,
    ConsumerProtocolError,
    ConsumerProtocolSubscription,
)
from ....proto.identifiers import TopicPartition
from ..classic.group import ClassicGroup
from ..classic.members import Member
from ..group_request import CONSUMER_PROTOCOL_TYPE, NO_GENERATION, GroupState
from ..modern.topics_view import TopicsView
from .classic_join import partitions_by_id
from .member import ConsumerGroupMember
from .records import (
    NO_PARTITIONS,
    Assignment,
    ClassicMemberMetadata,
    ConsumerGroupCurrentMemberAssignmentKey,
    ConsumerGroupMemberMetadataKey,
    ConsumerGroupMetadataKey,
    ConsumerGroupMetadataValue,
    ConsumerGroupPartitionMetadataKey,
    ConsumerGroupPartitionMetadataValue,
    ConsumerGroupRecord,
    ConsumerGroupTargetAssignmentMemberKey,
    ConsumerGroupTargetAssignmentMemberValue,
    ConsumerGroupTargetAssignmentMetadataKey,
    ConsumerGroupTargetAssignmentMetadataValue,
    record,
)

_ASSIGNORS: Final = ("range", "roundrobin", "sticky", "cooperative-sticky")
"""The ones that clients bring along. Their members need no user data from the leader, so none can get lost."""


class NotUpgradableError(Exception):
    """Says why the group must stay a classic one."""


def upgrade(classic: ClassicGroup, topics: TopicsView, max_size: int) -> list[ConsumerGroupRecord]:
    """Returns the records of the new group.

    :raises NotUpgradableError: its members are no ordinary consumers, or too many.
    """
    if classic.protocol_type != CONSUMER_PROTOCOL_TYPE:
        raise NotUpgradableError("the group does not use the consumer embedded protocol")
    # A client that does not know its member id yet cannot come back as this member.
    members = [member for member in classic.members if not (member.is_new and member.anonymous)]
    if len(members) > max_size:
        raise NotUpgradableError("the group size exceeds the consumer group maximum size")
    try:
        converted = _Conversion(classic, members, topics)
    except ConsumerProtocolError as error:
        raise NotUpgradableError(f"the embedded consumer protocol is malformed: {error}") from None
    return converted.records()


class _Conversion:
    """Converts a classic group into a consumer group.

    :raises ConsumerProtocolError: a subscription or an assignment cannot be read.
    :raises NotUpgradableError: the assignment is not one that a coordinator could make.
    """

    def __init__(self, classic: ClassicGroup, members: Sequence[Member], topics: TopicsView) -> None:
        self._group_id = classic.group_id
        self._epoch = classic.generation_id
        self._is_stable = classic.state is GroupState.STABLE
        self._topics = topics
        protocol = classic.members.select_protocol()
        self._subscriptions = {
            member.member_id: ConsumerProtocolSubscription.decode(member.metadata(protocol)) for member in members
        }
        self._owners: dict[TopicPartition, str] = {}
        for member in members:
            for partition in _assignment(member, classic.protocol_name):
                if self._owners.setdefault(partition, member.member_id) != member.member_id:
                    raise NotUpgradableError(f"{partition.topic}-{partition.partition} is assigned to several members")
        self._targets = self._partitions_of_members()
        self._take_reported_partitions()
        held = self._partitions_of_members()
        self._members = [self._converted(member, held.get(member.member_id, {})) for member in members]

    def _partitions_of_members(self) -> dict[str, Assignment]:
        of_members: dict[str, list[TopicPartition]] = {}
        for partition, member_id in self._owners.items():
            of_members.setdefault(member_id, []).append(partition)
        return {
            member_id: {
                topic_id: frozenset(numbers) for topic_id, numbers in partitions_by_id(partitions, self._topics).items()
            }
            for member_id, partitions in of_members.items()
        }

    def _take_reported_partitions(self) -> None:
        """Gives the members the partitions that they report.

        If two members report the same partition, the later generation counts (KIP-792).
        """

        def generation(member_id: str) -> int:
            reported = self._subscriptions[member_id].generation_id
            return NO_GENERATION if reported is None else reported

        for member_id in sorted(self._subscriptions, key=generation, reverse=True):
            for partition in self._subscriptions[member_id].owned_partitions:
                self._owners.setdefault(partition, member_id)

    def _converted(self, member: Member, held: Assignment) -> ConsumerGroupMember:
        subscription = self._subscriptions[member.member_id]
        return ConsumerGroupMember(
            member_id=member.member_id,
            member_epoch=self._epoch,
            previous_member_epoch=self._epoch,
            instance_id=member.group_instance_id,
            rack_id=subscription.rack_id,
            rebalance_timeout_ms=member.rebalance_timeout_ms,
            client_id=member.client_id,
            client_host=member.client_host,
            subscribed_topic_names=frozenset(subscription.topics),
            assigned_partitions={topic_id: dict.fromkeys(numbers, self._epoch) for topic_id, numbers in held.items()},
            classic=ClassicMemberMetadata(member.session_timeout_ms, member.protocols),
        )

    def records(self) -> list[ConsumerGroupRecord]:
        group_id = self._group_id
        members = self._members
        names = sorted(frozenset[str]().union(*(member.subscribed_topic_names for member in members)))
        topics = tuple(topic for name in names if (topic := self._topics.topic(name)) is not None)
        # A group epoch without a target assignment makes the next join or heartbeat assign all partitions again.
        group_epoch = self._epoch if self._is_stable else self._epoch + 1
        return [
            *(
                record(ConsumerGroupMemberMetadataKey(group_id, member.member_id), member.metadata_value())
                for member in members
            ),
            record(ConsumerGroupPartitionMetadataKey(group_id), ConsumerGroupPartitionMetadataValue(topics)),
            record(ConsumerGroupMetadataKey(group_id), ConsumerGroupMetadataValue(group_epoch)),
            *(
                record(
                    ConsumerGroupTargetAssignmentMemberKey(group_id, member.member_id),
                    ConsumerGroupTargetAssignmentMemberValue(self._targets.get(member.member_id, NO_PARTITIONS)),
                )
                for member in members
            ),
            record(
                ConsumerGroupTargetAssignmentMetadataKey(group_id),
                ConsumerGroupTargetAssignmentMetadataValue(self._epoch),
            ),
            *(
                record(ConsumerGroupCurrentMemberAssignmentKey(group_id, member.member_id), member.assignment_value())
                for member in members
            ),
        ]


def _assignment(member: Member, protocol_name: str | None) -> tuple[TopicPartition, ...]:
    """Returns what the group's leader has assigned to the member in the last complete rebalance."""
    if not member.assignment:
        return ()
    assignment = ConsumerProtocolAssignment.decode(member.assignment)
    if assignment.user_data and protocol_name not in _ASSIGNORS:
        raise NotUpgradableError(
            "an unsupported custom assignor is in use. Please switch to a default assignor before re-attempting the "
            "upgrade"
        )
    return assignment.partitions
