"""The state of a consumer group of KIP-848, exactly as its records say. Pure.

Only `replay` changes it: while a coordinator loads the group, and each time it has written a record itself. `replay`
cannot fail, and takes records in any order in which compaction may leave them.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping

from ....proto.identifiers import TopicId
from ..classic.members import size_of
from ..group_request import GroupState
from ..modern.topics_view import TopicMetadata
from .member import ConsumerGroupMember
from .records import (
    NO_PARTITIONS,
    Assignment,
    ConsumerGroupCurrentMemberAssignmentKey,
    ConsumerGroupCurrentMemberAssignmentValue,
    ConsumerGroupKey,
    ConsumerGroupMemberMetadataKey,
    ConsumerGroupMemberMetadataValue,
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
    ConsumerGroupValue,
    record,
)


class ConsumerGroupState:
    """The state of one group as of the last record replayed."""

    def __init__(self, group_id: str) -> None:
        self.group_id = group_id
        self._clear()

    def _clear(self) -> None:
        self.exists = False  # a record says so
        # assignment_epoch <= group_epoch. It is behind from a change of members until the next heartbeat, if any
        # member is left.
        self.group_epoch = 0
        self.assignment_epoch = 0
        self.members: dict[str, ConsumerGroupMember] = {}
        self.static_members: dict[str, str] = {}  # member id by instance id
        self.targets: dict[str, Assignment] = {}
        self.topics: Mapping[str, TopicMetadata] = {}  # the subscribed topics, as they were at group_epoch
        self.regexes: dict[str, ConsumerGroupRegularExpressionValue] = {}
        self.classic = ClassicCensus()
        # The member that holds each partition, assigned or still to be revoked; at most one does (rule 22).
        self._owners: dict[TopicId, dict[int, str]] = {}

    # --- reading ---

    def is_free(self, topic_id: TopicId, partition: int) -> bool:
        """Returns True if no member holds the partition."""
        return partition not in self._owners.get(topic_id, {})

    def static_member(self, instance_id: str) -> ConsumerGroupMember | None:
        member_id = self.static_members.get(instance_id)
        return None if member_id is None else self.members.get(member_id)

    def target(self, member_id: str) -> Assignment:
        return self.targets.get(member_id, NO_PARTITIONS)

    def awaits_others(self, member: ConsumerGroupMember) -> bool:
        """Returns True if a partition of the member's target still belongs to another member."""
        return any(
            partition not in member.assigned_partitions.get(topic_id, {}) and not self.is_free(topic_id, partition)
            for topic_id, partitions in self.target(member.member_id).items()
            for partition in partitions
        )

    @property
    def state(self) -> GroupState:
        if not self.members:
            return GroupState.EMPTY
        if self.group_epoch > self.assignment_epoch:
            return GroupState.ASSIGNING
        if all(member.is_reconciled_to(self.assignment_epoch) for member in self.members.values()):
            return GroupState.STABLE
        return GroupState.RECONCILING

    def tombstones(self) -> list[ConsumerGroupRecord]:
        """Returns the records that delete all of the group."""
        group_id = self.group_id
        return [
            *(record(ConsumerGroupCurrentMemberAssignmentKey(group_id, member_id)) for member_id in self.members),
            *(record(ConsumerGroupTargetAssignmentMemberKey(group_id, member_id)) for member_id in self.targets),
            record(ConsumerGroupTargetAssignmentMetadataKey(group_id)),
            *(record(ConsumerGroupMemberMetadataKey(group_id, member_id)) for member_id in self.members),
            *(record(ConsumerGroupRegularExpressionKey(group_id, pattern)) for pattern in self.regexes),
            record(ConsumerGroupPartitionMetadataKey(group_id)),
            record(ConsumerGroupMetadataKey(group_id)),
        ]

    # --- replay ---

    def replay_all(self, records: Iterable[ConsumerGroupRecord]) -> None:
        for group_record in records:
            self.replay(group_record.key, group_record.value)

    def replay(self, key: ConsumerGroupKey, value: ConsumerGroupValue | None) -> None:
        """Takes up one record. A `value` of None is a tombstone."""
        match key, value:
            case ConsumerGroupMetadataKey(), None:
                self._clear()
            case ConsumerGroupMetadataKey(), ConsumerGroupMetadataValue():
                self.exists = True
                self.group_epoch = value.epoch
            case ConsumerGroupPartitionMetadataKey(), None:
                self.topics = {}
            case ConsumerGroupPartitionMetadataKey(), ConsumerGroupPartitionMetadataValue():
                self.topics = {topic.name: topic for topic in value.topics}
            case ConsumerGroupMemberMetadataKey(), None:
                self._remove_member(key.member_id)
            case ConsumerGroupMemberMetadataKey(), ConsumerGroupMemberMetadataValue():
                self._put_member(self._member(key.member_id).with_metadata(value))
            case ConsumerGroupTargetAssignmentMetadataKey(), None:
                self.assignment_epoch = 0
            case ConsumerGroupTargetAssignmentMetadataKey(), ConsumerGroupTargetAssignmentMetadataValue():
                self.assignment_epoch = value.assignment_epoch
            case ConsumerGroupTargetAssignmentMemberKey(), None:
                self.targets.pop(key.member_id, None)
            case ConsumerGroupTargetAssignmentMemberKey(), ConsumerGroupTargetAssignmentMemberValue():
                self.targets[key.member_id] = value.partitions
            case ConsumerGroupCurrentMemberAssignmentKey(), None:
                self._release(key.member_id)
            case ConsumerGroupCurrentMemberAssignmentKey(), ConsumerGroupCurrentMemberAssignmentValue():
                self._put_member(self._member(key.member_id).with_assignment(value))
            case ConsumerGroupRegularExpressionKey(), None:
                self.regexes.pop(key.regular_expression, None)
            case ConsumerGroupRegularExpressionKey(), ConsumerGroupRegularExpressionValue():
                self.regexes[key.regular_expression] = value

    def _member(self, member_id: str) -> ConsumerGroupMember:
        return self.members.get(member_id) or ConsumerGroupMember(member_id)

    def _put_member(self, member: ConsumerGroupMember) -> None:
        self._disown(member.member_id)
        before = self.members.get(member.member_id)
        self.classic.replace(before, member)
        if before is not None and before.instance_id != member.instance_id:
            self._forget_instance(before)
        self.members[member.member_id] = member
        for assignment in (member.assigned_partitions, member.partitions_pending_revocation):
            for topic_id, partitions in assignment.items():
                self._owners.setdefault(topic_id, {}).update(dict.fromkeys(partitions, member.member_id))
        if member.instance_id is not None:
            self.static_members[member.instance_id] = member.member_id

    def _release(self, member_id: str) -> None:
        """Clears the member's current assignment, whose record was deleted; its own tombstone follows."""
        member = self.members.get(member_id)
        if member is not None:
            self._put_member(ConsumerGroupMember(member_id).with_metadata(member.metadata_value()))

    def _remove_member(self, member_id: str) -> None:
        self._disown(member_id)
        member = self.members.pop(member_id, None)
        self.classic.replace(member, None)
        if member is not None:
            self._forget_instance(member)

    def _forget_instance(self, member: ConsumerGroupMember) -> None:
        """Does nothing if the static member has come back, and its instance id belongs to another member id."""
        if member.instance_id is not None and self.static_members.get(member.instance_id) == member.member_id:
            del self.static_members[member.instance_id]

    def _disown(self, member_id: str) -> None:
        member = self.members.get(member_id)
        if member is None:
            return
        for assignment in (member.assigned_partitions, member.partitions_pending_revocation):
            for topic_id, partitions in assignment.items():
                owners = self._owners.get(topic_id, {})
                for partition in partitions:
                    if owners.get(partition) == member_id:
                        del owners[partition]
                if not owners:
                    self._owners.pop(topic_id, None)


class ClassicCensus:
    """The members of a KIP-848 group that still use the classic protocol, counted.

    Kept up to date by the group's state, so that a request takes the same time in a group of any size.
    """

    def __init__(self) -> None:
        self.count = 0
        self.metadata_bytes = 0  # of the protocols of all of them
        self._speakers: Counter[str] = Counter()  # protocol name to the number of members that support it

    def replace(self, before: ConsumerGroupMember | None, after: ConsumerGroupMember | None) -> None:
        """Accounts for a member that was added, changed or removed."""
        for member, by in ((before, -1), (after, 1)):
            if member is not None and member.classic is not None:
                protocols = member.classic.supported_protocols
                self.count += by
                self.metadata_bytes += by * size_of(protocols)
                for name in {name for name, _ in protocols}:
                    self._speakers[name] += by
                    if not self._speakers[name]:
                        del self._speakers[name]

    def all_speak_one_of(self, names: Collection[str], except_for: ConsumerGroupMember | None) -> bool:
        """Returns True if all of them, except this member, support at least one and the same of these protocols."""
        own = None if except_for is None else except_for.classic
        own_names = frozenset[str]() if own is None else frozenset(name for name, _ in own.supported_protocols)
        others = self.count - (own is not None)
        return any(self._speakers[name] - (name in own_names) == others for name in names)
