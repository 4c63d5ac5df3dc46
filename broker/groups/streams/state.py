"""The state of a streams group, exactly as its records say. Pure.

It is the last value of each key and nothing else, so it is the same in whatever order compaction leaves the records.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from typing import Any, Final

from ..group_request import GroupState
from ..modern.membership import FIRST_EPOCH
from .records import CurrentAssignment, GroupMetadata, MemberMetadata, RecordType, StreamsRecord
from .topology import NO_TASKS, Tasks, Topology

_NEW_GROUP: Final = GroupMetadata()
_NO_TOPOLOGY: Final = Topology()
_NOTHING_HELD: Final = CurrentAssignment()


@dataclass(slots=True)
class StreamsGroupState:
    """Invariant: a member's epoch <= `assignment_epoch` <= `metadata.epoch`; without members the last two are equal."""

    group_id: str
    metadata: GroupMetadata = _NEW_GROUP
    topology: Topology = _NO_TOPOLOGY
    assignment_epoch: int = FIRST_EPOCH
    members: dict[str, MemberMetadata] = field(default_factory=dict)
    targets: dict[str, Tasks] = field(default_factory=dict)
    assignments: dict[str, CurrentAssignment] = field(default_factory=dict)

    @property
    def exists(self) -> bool:
        """True if the log has a record of the group."""
        return self.metadata is not _NEW_GROUP

    @property
    def state(self) -> GroupState:
        if not self.members:
            return GroupState.EMPTY
        if self.metadata.validated_topology_epoch != self.topology.epoch:
            return GroupState.NOT_READY
        if self.metadata.epoch > self.assignment_epoch:
            return GroupState.ASSIGNING
        if all(self.current(member_id).is_reconciled_to(self.assignment_epoch) for member_id in self.members):
            return GroupState.STABLE
        return GroupState.RECONCILING

    def target(self, member_id: str) -> Tasks:
        return self.targets.get(member_id, NO_TASKS)

    def current(self, member_id: str) -> CurrentAssignment:
        return self.assignments.get(member_id, _NOTHING_HELD)

    def holder_of(self, instance_id: str, likely_id: str = "") -> str | None:
        """Returns the id of the static member with this instance id. It is found at once if it is `likely_id`."""
        if likely_id in self.members and self.members[likely_id].instance_id == instance_id:
            return likely_id
        return next(
            (member_id for member_id, member in self.members.items() if member.instance_id == instance_id), None
        )

    def copy(self) -> StreamsGroupState:
        return replace(self, members=dict(self.members), targets=dict(self.targets), assignments=dict(self.assignments))

    def replay(self, record: StreamsRecord) -> None:
        """Applies one record."""
        value: Any = record.value
        match record.type:
            case RecordType.GROUP:
                self.metadata = _NEW_GROUP if value is None else value
            case RecordType.TOPOLOGY:
                self.topology = _NO_TOPOLOGY if value is None else value
            case RecordType.TARGET_EPOCH:
                self.assignment_epoch = FIRST_EPOCH if value is None else value
            case _ if value is None:
                self._by_member()[record.type].pop(record.member_id, None)
            case _:
                self._by_member()[record.type][record.member_id] = value

    def _by_member(self) -> dict[RecordType, dict[Any, Any]]:
        return {RecordType.CURRENT: self.assignments, RecordType.TARGET: self.targets, RecordType.MEMBER: self.members}

    def tombstones(self) -> Iterator[StreamsRecord]:
        """Yields the records that delete all of the group, in the order that Kafka's loader expects."""
        for record_type, values in self._by_member().items():
            yield from (StreamsRecord(record_type, member_id, None) for member_id in values)
        for record_type in (RecordType.TARGET_EPOCH, RecordType.TOPOLOGY, RecordType.GROUP):
            yield StreamsRecord(record_type, None, None)
