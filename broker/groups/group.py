"""What the coordinator asks of a group, whether it speaks the classic protocol or that of KIP-848. Pure.

A group is a state machine of its shard (`coordination/effects.py`): it decides and returns effects, `shard.py` acts.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol

from ...proto.errors import ErrorCode
from ..coordination.effects import Effects, StateMachine, StateRecord, Ticket
from .group_request import (
    DescribedGroup,
    GroupState,
    GroupType,
    HeartbeatRequest,
    JoinRequest,
    LeaveRequest,
    ListedGroup,
    OffsetCommitRequest,
    SyncRequest,
)


class Group(StateMachine, Protocol):
    """The part of a group that is the same for both types. Times are the clock's monotonic time in ms."""

    @property
    def group_id(self) -> str: ...

    @property
    def type(self) -> GroupType: ...

    @property
    def state(self) -> GroupState: ...

    @property
    def member_count(self) -> int: ...

    @property
    def is_gone(self) -> bool:
        """The group has no members, nobody is about to join, and no record of its own is left or was ever written."""

    @property
    def metadata_bytes(self) -> int:
        """The memory that the protocols of all members take, about. Members of KIP-848 have none."""

    def metadata_bytes_of(self, member_id: str, group_instance_id: str | None) -> int:
        """The part of one member, named by its id or its instance id; 0 if there is no such member."""

    def join(self, request: JoinRequest, ticket: Ticket, now_ms: int) -> Effects:
        """Replies with a JoinResult. The request must have passed `classic.join.check_join`."""

    def sync(self, request: SyncRequest, ticket: Ticket, now_ms: int) -> Effects:
        """Replies with a SyncResult."""

    def classic_heartbeat(self, request: HeartbeatRequest, now_ms: int) -> ErrorCode:
        """Heartbeat: NONE, or REBALANCE_IN_PROGRESS if the member must join again."""

    def die(self) -> Effects:
        """Another group has taken the place of this one. Clients that wait here are told to ask again."""

    # --- offsets ---

    def check_offset_commit(self, request: OffsetCommitRequest, now_ms: int) -> ErrorCode:
        """May this member commit now? As in Kafka, a commit also counts as a sign of life."""

    def check_offset_fetch(self, member_id: str | None, member_epoch: int) -> ErrorCode: ...

    def is_subscribed_to(self, topic: str) -> bool:
        """OffsetDelete refuses such a topic, and its offsets do not expire (KIP-496, KIP-211)."""

    @property
    def offsets_expire_since_ms(self) -> int | None:
        """When an empty group of a protocol type became empty (wall clock); None for every other group (KIP-211).

        Its offsets expire together, counted from then. An offset committed later counts from its own commit.
        """

    # --- lists, deletion ---

    def listed(self) -> ListedGroup: ...

    def described(self) -> DescribedGroup:
        """For DescribeGroups."""

    def check_delete(self) -> ErrorCode:
        """NON_EMPTY_GROUP unless it is empty or dead."""

    def tombstones(self) -> Sequence[StateRecord]:
        """The records that delete the group's own state. Its offsets are the shard's matter."""

    def leave(self, request: LeaveRequest, ticket: Ticket, now_ms: int) -> Effects:
        """LeaveGroup; administrators also remove members with it."""
