"""The subscribed topics of a group member. For the group leader, also the topics of all members and their assignment.

Only the group leader watches the topics of the whole group. If one is created, deleted or gets new partitions, it
starts a rebalance.
"""

import logging
import re
from collections.abc import Iterable
from contextlib import suppress

from ....proto import broker_pb2 as pb
from ....proto.consumer_protocol import ConsumerProtocolAssignment, ConsumerProtocolError, ConsumerProtocolSubscription
from ....proto.errors import KafkaError
from ...network.cluster_client import ClusterClient
from ...strategies.assignors import AssignableMember, Assignor
from ..config import ConsumerConfig

logger = logging.getLogger(__name__)

_ASSIGNMENT_VERSION = 0  # the same in all versions; this one can be read by the oldest members


class GroupTopics:
    """Runs on the consumer's event loop. `names` and `fits` can also be used by the user's thread."""

    def __init__(self, config: ConsumerConfig, cluster: ClusterClient, group_id: str) -> None:
        self._config = config
        self._cluster = cluster
        self._group_id = group_id
        self.names: frozenset[str] | None = None  # the subscribed topics, or None without a subscription
        self.pattern: re.Pattern[str] | None = None
        self._of_group: frozenset[str] = frozenset()  # for the group leader: the topics of all members
        self._seen: dict[str, int] = {}  # for the group leader: the number of partitions at the last assignment

    def subscribe(self, names: frozenset[str], pattern: re.Pattern[str] | None) -> bool:
        """Changes the subscription. Returns True if the topics are different."""
        self.pattern = pattern
        return self._set(names if pattern is None else self._matching())

    def unsubscribe(self) -> None:
        """Ends the subscription."""
        self.names = self.pattern = None

    def follow_pattern(self) -> bool:
        """Updates the topics that match the pattern. Returns True if they have changed."""
        return self.pattern is not None and self._set(self._matching())

    def fits(self, topic: str) -> bool:
        """Returns True if the consumer has subscribed to the topic."""
        return topic in (self.names or ()) or (self.pattern is not None and self.pattern.match(topic) is not None)

    def follow(self) -> None:
        """Stops watching the topics of the other members, because another member is the group leader."""
        if self._of_group:
            self._of_group = frozenset()
            self._watch()

    def have_changed(self) -> bool:
        """Returns True if the group's topics or their partitions have changed since the group leader last asked."""
        counts = self._partition_counts()
        changed = counts != self._seen
        self._seen = counts
        return changed

    async def refresh(self) -> None:
        """Requests metadata. If there is no response, the known metadata is used."""
        with suppress(KafkaError):
            await self._cluster.refresh()

    async def compute_assignment(self, joined: Iterable[object], assignor: Assignor, *, skip: bool) -> dict[str, bytes]:
        """Returns the encoded assignment of each member, or nothing with `skip`, if this member only needs to know that
        it leads.

        :raises ConsumerProtocolError: a subscription is not readable; exceptions of the assignor are raised, too
        """
        members = [_assignable(member) for member in joined if isinstance(member, pb.JoinedMember)]
        self._of_group = frozenset(topic for member in members for topic in member.subscription.topics)
        self._watch()
        await self.refresh()
        self._seen = self._partition_counts()
        # Even if the metadata is the same, so that the consumer continues to look for missing topics.
        self._cluster.notify()
        if skip:
            return {}
        assigned = assignor.assign(self._seen, members)
        logger.info("group_shared_out group=%s assignor=%s members=%d", self._group_id, assignor.name, len(members))
        return {
            member_id: ConsumerProtocolAssignment(tuple(partitions), version=_ASSIGNMENT_VERSION).encode()
            for member_id, partitions in assigned.items()
        }

    def assignor(self, name: str) -> Assignor:
        """Returns the assignor with this name.

        :raises ConsumerProtocolError: the consumer does not have it
        """
        for assignor in self._config.partition_assignment_strategy:
            if assignor.name == name:
                return assignor
        raise ConsumerProtocolError(
            f"group {self._group_id!r} uses the assignor {name!r}; add it to partition_assignment_strategy of this "
            "consumer"
        )

    def _set(self, names: frozenset[str]) -> bool:
        changed = names != self.names
        self.names = names
        self._watch()  # even if nothing has changed, because subscribe() made the consumer watch only its own topics
        return changed

    def _watch(self) -> None:
        """Tells the metadata cache which topics to keep up to date."""
        self._cluster.topics = None if self.pattern is not None else {*(self.names or ()), *self._of_group}

    def _matching(self) -> frozenset[str]:
        assert self.pattern is not None
        return self._cluster.cache.matching_topics(self.pattern, internal=not self._config.exclude_internal_topics)

    def _partition_counts(self) -> dict[str, int]:
        topics = {name: self._cluster.cache.topic(name) for name in self._of_group}
        return {name: len(topic.partitions) for name, topic in topics.items() if topic is not None}


def _assignable(member: pb.JoinedMember) -> AssignableMember:
    subscription = ConsumerProtocolSubscription.decode(member.metadata)
    return AssignableMember(member.member_id, member.group_instance_id or None, subscription)
