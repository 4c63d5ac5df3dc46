"""One decision about a streams group, as the records that it needs. Pure; it does not change the group.

A change begins with members that join, leave or change their metadata. The rest follows from that, in this order:

    1. a new group epoch, if the members, the topology, its topics or the settings of the assignment have changed
    2. a new target assignment, if its epoch is behind that of the group
    3. one step of one member towards its target
"""

import logging
from collections.abc import Iterable, Mapping
from dataclasses import replace

from ....cluster.group_settings import GroupSettings
from ..modern.membership import JOIN_EPOCH, LEAVE_FOR_A_WHILE_EPOCH
from .current_assignment import reconcile
from .layout import Layout
from .records import NOT_VALIDATED, MemberMetadata, MemberState, RecordType, StreamsRecord, Value
from .request import TaskOffsets
from .state import StreamsGroupState
from .sticky_assignor import AssignorMember, assign
from .topology import NO_TASKS, Tasks, Topology

logger = logging.getLogger(__name__)


class GroupChange:
    """The records so far, and the `state` of the group after them."""

    def __init__(self, state: StreamsGroupState, epoch_floor: int) -> None:
        self._epoch_floor = epoch_floor
        self.state = state  # copied before it is changed
        self.records: list[StreamsRecord] = []
        self._must_bump = False
        self._has_other_tasks = False  # the target assignment may name tasks that do not exist

    def _add(self, record_type: RecordType, member_id: str | None, value: Value | None) -> None:
        if not self.records:
            self.state = self.state.copy()
        self.records.append(StreamsRecord(record_type, member_id, value))
        self.state.replay(self.records[-1])

    # --- members ---

    def put_topology(self, topology: Topology) -> None:
        self._add(RecordType.TOPOLOGY, None, topology)
        self._must_bump = self._has_other_tasks = True

    def put(self, member_id: str, member: MemberMetadata) -> None:
        """Adds a member, or changes its metadata."""
        before = self.state.members.get(member_id)
        if before != member:
            self._add(RecordType.MEMBER, member_id, member)
        if before is None or (before.process_id, before.client_tags) != (member.process_id, member.client_tags):
            self._must_bump = True
        if before is not None and before.process_id != member.process_id:
            self._start_again(member_id)

    def _start_again(self, member_id: str) -> None:
        """Clears a member's current assignment.

        The member has joined from another process, whose other threads may have its tasks as standby tasks.
        """
        self._add(RecordType.CURRENT, member_id, None)
        self._has_other_tasks = True

    def take_over(self, holder_id: str, member_id: str) -> None:
        """Hands a static member's place to its successor, which may have another member id.

        It has the place and the tasks of the holder.
        """
        state = self.state
        member = state.members[holder_id]
        target = state.target(holder_id)
        held = state.current(holder_id)
        self._forget(holder_id)
        self._add(RecordType.MEMBER, member_id, member)
        self._add(RecordType.TARGET, member_id, target)
        self._add(RecordType.CURRENT, member_id, replace(held, member_epoch=JOIN_EPOCH))

    def leave_for_a_while(self, member_id: str) -> None:
        """Lets a static member leave, and keep its tasks until it comes back or its session ends."""
        held = replace(self.state.current(member_id), revoking_active={}, revoking_standby=frozenset())
        self._add(RecordType.CURRENT, member_id, replace(held, member_epoch=LEAVE_FOR_A_WHILE_EPOCH))
        self._end_shutdown()

    def fence(self, member_ids: Iterable[str]) -> None:
        """Removes members, with a new epoch of the group."""
        for member_id in sorted(member_ids):
            self._forget(member_id)
        self._end_shutdown()
        self.bump()
        if not self.state.members:  # no heartbeat will come that makes a new target (KAFKA-20442)
            self._add(RecordType.TARGET_EPOCH, None, self.state.metadata.epoch)

    def _forget(self, member_id: str) -> None:
        """Adds the member's tombstones. The order matters to Kafka: the member's own tombstone comes last."""
        for record_type in (RecordType.CURRENT, RecordType.TARGET, RecordType.MEMBER):
            self._add(record_type, member_id, None)

    def ask_for_shutdown(self, member_id: str) -> None:
        """Tells all members to shut down, until none is left."""
        if self.state.metadata.shutdown_by is None:
            logger.info("group_shutdown_requested group=%s member=%s", self.state.group_id, member_id)
            self._add(RecordType.GROUP, None, self.state.metadata._replace(shutdown_by=member_id))

    def _end_shutdown(self) -> None:
        state = self.state
        epochs = (state.current(member_id).member_epoch for member_id in state.members)
        if state.metadata.shutdown_by is not None and all(epoch == LEAVE_FOR_A_WHILE_EPOCH for epoch in epochs):
            self._add(RecordType.GROUP, None, state.metadata._replace(shutdown_by=None))

    # --- 1. epoch ---

    def bump(self) -> None:
        """Gives the group a new epoch."""
        self._add(RecordType.GROUP, None, self.state.metadata._replace(epoch=self._next_epoch()))

    def _next_epoch(self) -> int:
        return max(self.state.metadata.epoch, self._epoch_floor) + 1

    def follow(self, layout: Layout, settings: GroupSettings) -> None:
        """Gives the group a new epoch if anything has changed that its assignment depends on."""
        before = self.state.metadata
        configs = [("num.standby.replicas", str(settings.streams_num_standby_replicas))]
        if settings.streams_rack_aware_assignment_tags:
            configs.append(("rack.aware.assignment.tags", settings.streams_rack_aware_assignment_tags))
        metadata = before._replace(
            topics_hash=layout.topics_hash,
            validated_topology_epoch=layout.topology.epoch if layout.problem is None else NOT_VALIDATED,
            assignment_configs=tuple(configs),
        )
        self._has_other_tasks = self._has_other_tasks or metadata.topics_hash != before.topics_hash
        if self._must_bump or metadata != before:
            self._must_bump = False
            self._add(RecordType.GROUP, None, metadata._replace(epoch=self._next_epoch()))
            logger.info("group_epoch_bumped group=%s epoch=%d", self.state.group_id, self.state.metadata.epoch)

    # --- 2. target ---

    @property
    def must_retarget(self) -> bool:
        """True if the new target assignment cannot wait, because the last one has become wrong."""
        return self._has_other_tasks and any(target != NO_TASKS for target in self.state.targets.values())

    def retarget(self, layout: Layout, settings: GroupSettings, offsets: Mapping[str, TaskOffsets]) -> None:
        """Computes a new target assignment, if the last one is behind the group's epoch. `offsets` are by member id."""
        state = self.state
        if state.assignment_epoch == state.metadata.epoch:
            return
        named = tag_names(settings)
        members = {
            member_id: AssignorMember(
                member.process_id,
                state.target(member_id),
                offsets.get(member_id, {}),
                frozenset(tag for tag in member.client_tags if tag[0] in named),
            )
            for member_id, member in state.members.items()
        }
        stateful = layout.tasks(stateful=True)
        stateless = layout.tasks(stateful=False)
        for member_id, target in assign(members, stateful, stateless, settings.streams_num_standby_replicas).items():
            if target != state.targets.get(member_id):
                self._add(RecordType.TARGET, member_id, target)
        self._add(RecordType.TARGET_EPOCH, None, state.metadata.epoch)

    # --- 3. the member's step ---

    def reconcile(self, member_id: str, known_epoch: int, owned: Tasks | None) -> None:
        """Moves a member one step towards its target.

        `known_epoch` and `owned` are what the member's heartbeat says.
        """
        if owned == NO_TASKS and self.state.current(member_id).previous_member_epoch == JOIN_EPOCH != known_epoch:
            owned = None  # it has got the response to its join, and may still be starting those tasks
        after = reconcile(self.state, member_id, owned)
        if after != self.state.current(member_id) or (known_epoch == JOIN_EPOCH and after.previous_member_epoch):
            self._add(RecordType.CURRENT, member_id, replace(after, previous_member_epoch=known_epoch))

    def revoke_all(self, member_id: str, known_epoch: int) -> None:
        """Makes the member give up its active tasks in place of its step, for test clusters."""
        held = replace(self.state.current(member_id), previous_member_epoch=known_epoch)
        revoking = replace(held, active={}, revoking_active={**held.revoking_active, **held.active})
        self._add(RecordType.CURRENT, member_id, replace(revoking, state=MemberState.UNREVOKED_TASKS))


def tag_names(settings: GroupSettings) -> set[str]:
    """Returns the client tags over whose values the group spreads the copies of a task."""
    return set(settings.streams_rack_aware_assignment_tags.split(",")) - {""}
