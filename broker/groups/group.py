"""The interfaces between the coordinator and the kinds of groups, as Kafka's `Group`. Pure.

A group is a state machine of its shard (`coordination/effects.py`): it decides and returns effects, `shard.py` acts.
`Group` holds only what every kind has. The requests of a kind's own protocol are methods of its class, which
`GroupShard.find` looks up. docs/contributing/recipes.md says how to add a kind.
"""

from collections.abc import Collection, Iterator, Sequence
from typing import NamedTuple, Protocol, runtime_checkable

from ...proto.errors import ErrorCode
from ..coordination.effects import Effects, StateMachine, StateRecord, Ticket
from ..coordination.replay import LogRecord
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
from .modern.topics_view import TopicKey


class Group(StateMachine, Protocol):
    """What every kind of group implements. Times are the clock's monotonic time in ms."""

    @property
    def group_id(self) -> str: ...

    @property
    def type(self) -> GroupType: ...

    @property
    def state(self) -> GroupState: ...

    @property
    def member_count(self) -> int: ...

    @property
    def member_ids(self) -> Collection[str]: ...

    @property
    def metadata_bytes(self) -> int:
        """The approximate memory of what members have sent and the group's records may lack."""

    @property
    def mirrors_log(self) -> bool:
        """True if the group's state is exactly what its records say, including those that are not committed yet.

        The shard then delays each successful response until those records are committed (rule 21).
        """

    @property
    def is_gone(self) -> bool:
        """True if the group has no members, nobody is about to join, and it needs no record in the log."""

    @property
    def is_replaceable(self) -> bool:
        """True if a group of another kind may take over the id and the offsets now, after this one's tombstones."""

    @property
    def classic_protocol(self) -> ClassicProtocolGroup | None:
        """The group itself if it serves members of the classic protocol, otherwise None."""

    @property
    def watched_topics(self) -> frozenset[TopicKey]:
        """The topics for which `metadata_changed` must be called, whether or not they exist.

        The shard reads it after every decision, so return the same object for as long as it does not change.
        """

    def metadata_changed(self, now_ms: int) -> Effects:
        """Handles a watched topic that may have been created, been deleted or got more partitions."""

    def die(self) -> Effects:
        """Ends this group, because another one has replaced it.

        Clients that wait here must get a response that makes them retry.
        """

    # --- offsets ---

    def check_offset_commit(self, request: OffsetCommitRequest, now_ms: int) -> ErrorCode:
        """Returns NONE if the client may commit now. A kind without committed offsets returns GROUP_ID_NOT_FOUND."""

    def check_offset_fetch(self, member_id: str | None, member_epoch: int) -> ErrorCode:
        """Returns NONE if the client may read the offsets. With GROUP_ID_NOT_FOUND it sees none, and gets no error."""

    def check_offset_delete(self) -> ErrorCode:
        """Returns NONE if OffsetDelete may remove offsets of topics that the group does not read (KIP-496)."""

    def is_subscribed_to(self, topic: str) -> bool:
        """Returns True if the group reads the topic.

        OffsetDelete refuses such a topic, and its offsets do not expire (KIP-496, KIP-211).
        """

    @property
    def committing_topics(self) -> Collection[str]:
        """The topics for which the members are expected to commit offsets, as far as they are known."""

    @property
    def may_expire(self) -> bool:
        """True if old offsets may expire now, and the group itself once it has neither members nor offsets."""

    @property
    def offsets_expire_since_ms(self) -> int | None:
        """When an empty group of a protocol type became empty (wall clock); None for every other group (KIP-211).

        Its offsets expire together, counted from then. An offset committed later counts from its own commit.
        """

    # --- lists, deletion ---

    def listed(self) -> ListedGroup:
        """Returns the group's entry for ListGroups."""

    def described(self) -> DescribedGroup:
        """Describes the group for DescribeGroups.

        Every kind but the classic one returns `DescribedGroup.not_classic`.
        """

    def check_delete(self) -> ErrorCode:
        """Returns NONE if DeleteGroups may remove the group; NON_EMPTY_GROUP if it has members."""

    def tombstones(self) -> Sequence[StateRecord]:
        """Returns the records that delete the group's own state. The shard deletes its offsets."""


@runtime_checkable
class RemovesMembers(Group, Protocol):
    """A group whose members administrators and tests can remove."""

    def leave(self, request: LeaveRequest, ticket: Ticket, now_ms: int) -> Effects:
        """Replies with a LeaveResult."""

    def member_timeouts(self, now_ms: int) -> list[MemberTimeouts]:
        """Returns the time left for each member and each client that was given a member id."""


@runtime_checkable
class Rebalances(RemovesMembers, Protocol):
    """A group whose members own partitions or tasks, and give them up in a rebalance."""

    def force_rebalance(self, now_ms: int) -> Effects:
        """Begins a rebalance although nothing has changed, for test clusters. The group must have members."""


class ClassicProtocolGroup(Rebalances, Protocol):
    """A group that serves JoinGroup, SyncGroup, Heartbeat and LeaveGroup.

    Classic groups do, and so do consumer groups, because their members may migrate one by one (KIP-848).
    """

    def metadata_bytes_of(self, member_id: str, group_instance_id: str | None) -> int:
        """Returns the size of one member's protocols, by its id or its instance id; 0 if there is no such member."""

    def replacement_for(self, request: JoinRequest, max_batch_bytes: int, now_ms: int) -> Replacement | None:
        """Returns the group that the member must join instead of this one, or None."""

    def join(self, request: JoinRequest, ticket: Ticket, now_ms: int) -> Effects:
        """Replies with a JoinResult. The request must have passed `classic.join.check_join`."""

    def sync(self, request: SyncRequest, ticket: Ticket, now_ms: int) -> Effects:
        """Replies with a SyncResult."""

    def classic_heartbeat(self, request: HeartbeatRequest, now_ms: int) -> ErrorCode:
        """Returns NONE, REBALANCE_IN_PROGRESS if the member must join again, or the reason why it is no member."""


class MemberTimeouts(NamedTuple):
    """What happens to a member if it sends nothing more. Durations are in ms."""

    member_id: str
    client_id: str | None  # None: it was given its member id, and has not joined with it yet
    session_left_ms: int
    quiet_ms: int = 0  # since its session last began again
    is_connected: bool | None = None  # known only while the group owes it a response
    rebalance_left_ms: int | None = None  # None: no rebalance waits for it
    rebalance_waited_ms: int = 0
    keeps_place: bool = False  # when the rebalance goes on without it


class Replacement(NamedTuple):
    """A group that takes the place of another one as soon as the records are in the log, as one batch."""

    group: ClassicProtocolGroup
    records: Sequence[StateRecord]


class GroupLoader(Protocol):
    """Rebuilds the groups of one kind from one partition of __consumer_offsets."""

    def replay(self, record: LogRecord) -> bool:
        """Applies a record. False if it belongs to another kind, or has an unknown version.

        :raises WireError: the record is of this kind, but malformed.
        """

    def groups(self) -> Iterator[Group]:
        """Yields the groups that exist after the last record."""
