"""The records of a streams group in __consumer_offsets, as values. Pure. `codec.py` has their bytes."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import IntEnum
from typing import Final, NamedTuple

from ..modern.membership import FIRST_EPOCH
from .topology import TaskId, Tasks, Topology

NOT_VALIDATED: Final = -1


class RecordType(IntEnum):
    """The version of a record's key, as in Kafka."""

    GROUP = 17  # GroupMetadata
    MEMBER = 19  # MemberMetadata
    TARGET_EPOCH = 20  # the epoch of the target assignment
    TARGET = 21  # a member's Tasks in the target assignment
    CURRENT = 22  # CurrentAssignment
    TOPOLOGY = 23  # Topology


class MemberState(IntEnum):
    """The values are those of the records. The transitions are in `current_assignment.py`."""

    STABLE = 1  # it has the tasks that the target assignment of its epoch gives it
    UNREVOKED_TASKS = 2  # it must give up tasks before it moves to the next epoch
    UNRELEASED_TASKS = 3  # it waits for tasks that others have yet to give up


class Endpoint(NamedTuple):
    """A member's `application.server`."""

    host: str
    port: int


class GroupMetadata(NamedTuple):
    """The group's epoch, and what its assignment depends on besides the members."""

    epoch: int = FIRST_EPOCH
    topics_hash: int = 0
    validated_topology_epoch: int = NOT_VALIDATED  # that of the topology while all its topics are right
    assignment_configs: tuple[tuple[str, str], ...] = ()
    shutdown_by: str | None = None  # the member that has asked the whole application to shut down


class MemberMetadata(NamedTuple):
    """What a member has said about itself. The threads of one process are members with the same `process_id`."""

    instance_id: str | None = None
    rack_id: str | None = None
    client_id: str = ""
    client_host: str = ""
    rebalance_timeout_ms: int = -1
    topology_epoch: int = 0
    process_id: str = ""
    endpoint: Endpoint | None = None
    client_tags: tuple[tuple[str, str], ...] = ()


@dataclass(frozen=True, slots=True)
class CurrentAssignment:
    """What a member holds. Each active task has the member epoch in which the member got it."""

    member_epoch: int = 0
    previous_member_epoch: int = 0  # a heartbeat has this one if the response with the current one was lost
    state: MemberState = MemberState.STABLE
    active: Mapping[TaskId, int] = field(default_factory=dict)
    standby: frozenset[TaskId] = frozenset()
    revoking_active: Mapping[TaskId, int] = field(default_factory=dict)
    revoking_standby: frozenset[TaskId] = frozenset()

    @property
    def assigned(self) -> Tasks:
        """The tasks that it is told to run."""
        return Tasks(frozenset(self.active), self.standby)

    @property
    def held(self) -> Tasks:
        """These, and the tasks that it has yet to give up."""
        return Tasks(frozenset((*self.active, *self.revoking_active)), self.standby | self.revoking_standby)

    def active_since(self, task: TaskId) -> int | None:
        """Returns the member epoch since which it has held the active task; None if it does not hold it."""
        return self.active.get(task, self.revoking_active.get(task))

    def is_reconciled_to(self, target_epoch: int) -> bool:
        return self.state is MemberState.STABLE and self.member_epoch == target_epoch


type Value = GroupMetadata | MemberMetadata | int | Tasks | CurrentAssignment | Topology


class StreamsRecord(NamedTuple):
    """One record of a group. A `value` of None is a tombstone."""

    type: RecordType
    member_id: str | None  # None: it is about the whole group
    value: Value | None
