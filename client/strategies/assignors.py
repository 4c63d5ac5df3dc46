"""The assignors with which a group leader assigns partitions to members. They have Kafka's names and results. Pure.

"range" and "roundrobin" only look at the subscriptions. "sticky" and "cooperative-sticky" also keep partitions with
their members (`sticky_assignor.py`). The first three are eager: all members revoke all partitions before a new
assignment. "cooperative-sticky" is cooperative (KIP-429): members continue to read the partitions that they keep, and a
partition that moves is revoked in one generation and assigned in the next. It also supports the eager way, so that a
group can change from one to the other while it is running.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import ClassVar, override

from ...proto.consumer_protocol import ConsumerProtocolSubscription
from ...proto.identifiers import TopicPartition

type PartitionCounts = Mapping[str, int]
"""The number of partitions of each topic. Unknown topics are missing."""


@dataclass(frozen=True, slots=True)
class AssignableMember:
    """A member, as the group leader sees it."""

    member_id: str
    group_instance_id: str | None
    subscription: ConsumerProtocolSubscription

    @property
    def order(self) -> tuple[bool, str, str]:
        """Static members come first, by their instance ids, which stay the same after a restart. The others follow
        (KIP-345).
        """
        instance_id = self.group_instance_id
        return (instance_id is None, instance_id or "", self.member_id)


class Assignor:
    """Assigns partitions to members. Derive from it for your own strategy; all members of a group must support it.

    Example:

        from klamm.client import Consumer, CooperativeStickyAssignor

        with Consumer(
            "orders",
            group_id="shipping",
            partition_assignment_strategy=[CooperativeStickyAssignor],
        ) as consumer:
            print(next(consumer).value, consumer.assignment())
    """

    name: ClassVar[str]
    supports_cooperative: ClassVar[bool] = False

    def user_data(self, topics: Sequence[str]) -> bytes | None:
        """Returns additional data that this member sends to the assignor of the group leader.

        :param topics: the names of the topics that this member subscribes to, sorted
        :return: the bytes that `assign` finds in the member's `subscription.user_data`, or None
        """
        return None

    def assign(
        self, partition_counts: PartitionCounts, members: Sequence[AssignableMember]
    ) -> dict[str, list[TopicPartition]]:
        """Divides the partitions among the members. It is called only in the member that leads the group.

        :param partition_counts: the number of partitions of each topic, by its name. Unknown topics are missing.
        :param members: all members of the group, each with its subscription
        :return: the partitions for each member id. There must be an entry for every member.
        """
        raise NotImplementedError

    def on_assignment(self, partitions: Sequence[TopicPartition], generation_id: int) -> None:
        """Receives the result of a rebalance, so that `user_data` can report it in the next one.

        :param partitions: all partitions that this member has now
        :param generation_id: the generation of the group, which grows with each rebalance
        """


class RangePartitionAssignor(Assignor):
    """Assigns each member a range of partitions of each topic, so that the same partitions of several topics stay
    together.

    With two members and the topics t0 and t1 with three partitions each, the first member gets t0-0, t0-1, t1-0 and
    t1-1, and the second one gets t0-2 and t1-2.
    """

    name = "range"

    @override
    def assign(
        self, partition_counts: PartitionCounts, members: Sequence[AssignableMember]
    ) -> dict[str, list[TopicPartition]]:
        """Returns the partitions by member id. Each member gets a consecutive range of each of its topics."""
        assignment: dict[str, list[TopicPartition]] = {member.member_id: [] for member in members}
        ordered = sorted(members, key=lambda member: member.order)
        for topic in sorted({topic for member in members for topic in member.subscription.topics}):
            readers = [member.member_id for member in ordered if topic in member.subscription.topics]
            share, left_over = divmod(partition_counts.get(topic, 0), len(readers))
            start = 0
            for index, member_id in enumerate(readers):
                end = start + share + (index < left_over)
                assignment[member_id] += [TopicPartition(topic, partition) for partition in range(start, end)]
                start = end
        return assignment


class RoundRobinPartitionAssignor(Assignor):
    """Assigns the partitions of all topics to the members in turn, and skips members that have not subscribed to the
    topic.

    With two members and the topics t0 and t1 with three partitions each, the first member gets t0-0, t0-2 and t1-1, and
    the second one gets t0-1, t1-0 and t1-2.
    """

    name = "roundrobin"

    @override
    def assign(
        self, partition_counts: PartitionCounts, members: Sequence[AssignableMember]
    ) -> dict[str, list[TopicPartition]]:
        """Returns the partitions by member id, after dealing them out to the members in turn."""
        assignment: dict[str, list[TopicPartition]] = {member.member_id: [] for member in members}
        ordered = sorted(members, key=lambda member: member.order)
        turn = 0
        for topic in sorted({topic for member in members for topic in member.subscription.topics}):
            for partition in range(partition_counts.get(topic, 0)):
                while topic not in ordered[turn % len(ordered)].subscription.topics:
                    turn += 1
                assignment[ordered[turn % len(ordered)].member_id].append(TopicPartition(topic, partition))
                turn += 1
        return assignment
