"""One decision about a consumer group of KIP-848, as the records that it needs. Pure; it does not change the group.

A change begins with members that join, leave or change their subscription. The rest follows from that, in this order:

    1. the topics that regular expressions match, and the subscribed topics as they are now
    2. a new group epoch, if a subscription, a topic, the set of members or the preferred assignor has changed
    3. a new target assignment, if its epoch is behind that of the group
    4. one step of one member towards its target
"""

from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace

from ....proto.identifiers import TopicId
from ..group_request import Partitions
from ..modern.membership import FIRST_EPOCH
from ..modern.topics_view import TopicMetadata, TopicsView
from .current_assignment import reconcile
from .member import ConsumerGroupMember, MemberState
from .records import (
    NO_PARTITIONS,
    Assignment,
    ConsumerGroupCurrentMemberAssignmentKey,
    ConsumerGroupMemberMetadataKey,
    ConsumerGroupMetadataKey,
    ConsumerGroupMetadataValue,
    ConsumerGroupPartitionMetadataKey,
    ConsumerGroupPartitionMetadataValue,
    ConsumerGroupRecord,
    ConsumerGroupRegularExpressionKey,
    ConsumerGroupRegularExpressionValue,
    ConsumerGroupTargetAssignmentMemberKey,
    ConsumerGroupTargetAssignmentMemberValue,
    ConsumerGroupTargetAssignmentMetadataKey,
    ConsumerGroupTargetAssignmentMetadataValue,
    record,
)
from .server_assignors import AssignorMember, ServerAssignor
from .state import ConsumerGroupState

type Resolve = Callable[[str], ConsumerGroupRegularExpressionValue]
"""Looks up the topics that an expression matches now."""
type _AskedFor = tuple[frozenset[str], str]
"""The topic names and the expression that a member subscribes to."""


class GroupChange:
    """The records so far, and the state of the group after them."""

    def __init__(self, state: ConsumerGroupState, topics: TopicsView) -> None:
        self._state = state
        self.group_id = state.group_id
        self._topics_view = topics
        self.records: list[ConsumerGroupRecord] = []
        self.members: dict[str, ConsumerGroupMember] = state.members  # copied before it is changed
        self.regexes: Mapping[str, ConsumerGroupRegularExpressionValue] = state.regexes
        self.topics = state.topics
        self.group_epoch = state.group_epoch
        self.assignment_epoch = state.assignment_epoch
        self._targets: dict[str, Assignment] = {}  # those that have changed
        self._must_bump = False

    # --- members ---

    def put(self, member: ConsumerGroupMember) -> None:
        """Adds a member, or changes its metadata."""
        before = self.members.get(member.member_id)
        if before == member:
            return
        self.members = {**self.members, member.member_id: member}
        self._add(ConsumerGroupMemberMetadataKey(self.group_id, member.member_id), member.metadata_value())
        if before is None or _asked_for(before) != _asked_for(member):
            self._must_bump = True

    def replace(self, before: ConsumerGroupMember, member: ConsumerGroupMember) -> None:
        """Lets a static member that comes back under another member id take over everything from the old one."""
        target = self._target(before.member_id)
        self._forget([before.member_id])
        self.members = {**self.members, member.member_id: member}
        self._targets[member.member_id] = target
        self._add(ConsumerGroupMemberMetadataKey(self.group_id, member.member_id), member.metadata_value())
        self._add(
            ConsumerGroupTargetAssignmentMemberKey(self.group_id, member.member_id),
            ConsumerGroupTargetAssignmentMemberValue(target),
        )
        self.put_assignment(member)

    def put_assignment(self, member: ConsumerGroupMember) -> None:
        self.members = {**self.members, member.member_id: member}
        self._add(ConsumerGroupCurrentMemberAssignmentKey(self.group_id, member.member_id), member.assignment_value())

    def remove(self, member_ids: Collection[str]) -> None:
        self._forget(member_ids)
        self._must_bump = self._must_bump or bool(member_ids)

    def fence(self, member_ids: Collection[str]) -> None:
        """Removes members, with all that follows: a new epoch of the group."""
        self.remove(sorted(member_ids))
        self.refresh_regexes(None, False)
        self.refresh_topics()
        self.bump()

    def _forget(self, member_ids: Collection[str]) -> None:
        """Adds the tombstones of the members. The order matters to Kafka: the member's own tombstone comes last."""
        for member_id in member_ids:
            self._add(ConsumerGroupCurrentMemberAssignmentKey(self.group_id, member_id))
            self._add(ConsumerGroupTargetAssignmentMemberKey(self.group_id, member_id))
            self._add(ConsumerGroupMemberMetadataKey(self.group_id, member_id))
            self._targets[member_id] = NO_PARTITIONS
        gone = frozenset(member_ids)
        self.members = {member_id: member for member_id, member in self.members.items() if member_id not in gone}

    # --- 1. topics ---

    def refresh_regexes(self, resolve: Resolve | None, resolve_again: bool) -> None:
        """Resolves new expressions, with `resolve_again` all of them, and forgets those that no member uses any more.

        :raises InvalidTopicRegexError: a new expression is invalid.
        """
        wanted = {member.subscribed_topic_regex for member in self.members.values()} - {""}
        regexes: dict[str, ConsumerGroupRegularExpressionValue] = {}
        for pattern in sorted(wanted):
            before = self.regexes.get(pattern)
            if resolve is None or (before is not None and not resolve_again):
                if before is not None:
                    regexes[pattern] = before
                continue
            regexes[pattern] = resolve(pattern)
            if before is None or before.topics != regexes[pattern].topics:
                self._add(ConsumerGroupRegularExpressionKey(self.group_id, pattern), regexes[pattern])
                self._must_bump = True
        for pattern in sorted(self.regexes.keys() - wanted):
            self._add(ConsumerGroupRegularExpressionKey(self.group_id, pattern))
        self.regexes = regexes

    def refresh_topics(self) -> None:
        """Takes up the subscribed topics as they are now."""
        topics: dict[str, TopicMetadata] = {}
        for name in sorted(self.subscribed_topics()):
            topic = self._topics_view.topic(name)
            if topic is not None:
                topics[name] = topic
        if topics != self.topics:
            self.topics = topics
            self._must_bump = True
            value = ConsumerGroupPartitionMetadataValue(tuple(topics.values()))
            self._add(ConsumerGroupPartitionMetadataKey(self.group_id), value)

    def subscribed_topics(self) -> frozenset[str]:
        """Returns the topics that any member subscribes to."""
        return frozenset().union(*self._subscriptions().values())

    def _subscriptions(self) -> dict[_AskedFor, frozenset[str]]:
        """Returns the topics of each distinct subscription. Most groups have only one."""
        examples = {_asked_for(member): member for member in self.members.values()}
        return {asked_for: self.subscription(member) for asked_for, member in examples.items()}

    def subscription(self, member: ConsumerGroupMember) -> frozenset[str]:
        """Returns the names in the subscription, even of missing topics, and those that its expression matches."""
        regex = self.regexes.get(member.subscribed_topic_regex)
        return member.subscribed_topic_names if regex is None else member.subscribed_topic_names | regex.topics

    # --- 2. epoch ---

    @property
    def must_bump(self) -> bool:
        return self._must_bump

    def changes_assignor(self, known: Sequence[str]) -> bool:
        """Returns True if the members now prefer another assignor, as after a rolling restart of static members."""
        before = self._state.members
        return self.members is not before and _preferred_assignor(before, known) != self.preferred_assignor(known)

    def bump(self) -> None:
        self._must_bump = False
        self.group_epoch = max(self.group_epoch, FIRST_EPOCH, self._topics_view.epoch_floor()) + 1
        self._add(ConsumerGroupMetadataKey(self.group_id), ConsumerGroupMetadataValue(self.group_epoch))
        if not self.members:  # no heartbeat will come that makes a new target (KAFKA-20442)
            self._advance_assignment_epoch()

    def revoke_all(self, member_id: str) -> None:
        """Makes the member give up all its partitions. Then it gets those of its target, as after any revocation."""
        member = self.members[member_id]
        if member.state is not MemberState.UNREVOKED_PARTITIONS:
            held = member.assigned_partitions
            state = MemberState.UNREVOKED_PARTITIONS
            revoking = replace(member, state=state, assigned_partitions={}, partitions_pending_revocation=held)
            self.put_assignment(revoking if held else member)

    # --- 3. target ---

    def preferred_assignor(self, known: Sequence[str]) -> str:
        """Returns the assignor that most members ask for.

        In a draw, or if none asks for any, the first in `known` wins.
        """
        return _preferred_assignor(self.members, known)

    def retarget(self, assign: ServerAssignor) -> None:
        """Computes a new target assignment for the group's epoch."""
        topic_ids_of: dict[_AskedFor, frozenset[TopicId]] = {
            asked_for: frozenset(self.topics[name].topic_id for name in names if name in self.topics)
            for asked_for, names in self._subscriptions().items()
        }
        counts = {topic.topic_id: topic.partition_count for topic in self.topics.values()}
        assigned = assign(
            {
                member_id: AssignorMember(topic_ids_of[_asked_for(member)], member.instance_id, self._target(member_id))
                for member_id, member in self.members.items()
            },
            counts,
        )
        for member_id, target in assigned.items():
            if target != self._target(member_id) or not self._has_target(member_id):
                self._targets[member_id] = target
                self._add(
                    ConsumerGroupTargetAssignmentMemberKey(self.group_id, member_id),
                    ConsumerGroupTargetAssignmentMemberValue(target),
                )
        self._advance_assignment_epoch()

    def _advance_assignment_epoch(self) -> None:
        self.assignment_epoch = self.group_epoch
        self._add(
            ConsumerGroupTargetAssignmentMetadataKey(self.group_id),
            ConsumerGroupTargetAssignmentMetadataValue(self.assignment_epoch),
        )

    def _target(self, member_id: str) -> Assignment:
        changed = self._targets.get(member_id)
        return self._state.target(member_id) if changed is None else changed

    def _has_target(self, member_id: str) -> bool:
        return member_id in self._targets or member_id in self._state.targets

    # --- 4. the member's step ---

    def reconcile(self, member_id: str, owned: Partitions | None) -> ConsumerGroupMember | None:
        """Takes the member one step towards its target.

        :return: the member after the step; None if it must join again (`current_assignment.py`).
        """
        member = self.members[member_id]
        if member.is_reconciled_to(self.assignment_epoch):
            return member
        target = self._target(member_id)
        after = reconcile(member, self.assignment_epoch, target, self._state.is_free, owned)
        if after is not None and after != member:
            self.put_assignment(after)
        return after

    def _add(self, key: object, value: object = None) -> None:
        self.records.append(record(key, value))  # type: ignore[arg-type]


def _preferred_assignor(members: Mapping[str, ConsumerGroupMember], known: Sequence[str]) -> str:
    votes = Counter(member.server_assignor for member in members.values())
    return max(known, key=lambda name: votes[name])


def _asked_for(member: ConsumerGroupMember) -> _AskedFor:
    return member.subscribed_topic_names, member.subscribed_topic_regex
