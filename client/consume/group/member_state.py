"""The membership of a consumer in a group with the classic protocol, as a state machine. Pure.

Its methods take events and return instructions.

    state       meaning                                                   next state, and why
    UNJOINED    not a member, perhaps after an error for poll() to raise  PREPARING  `join`
    PREPARING   a rebalance is needed; first, poll() must revoke          JOINING    `prepared`
                partitions in the user's thread; heartbeats continue
    JOINING     JoinGroup was sent, or will be sent again                 SYNCING    response to JoinGroup
    SYNCING     SyncGroup was sent; the group leader computes the         COMPLETING response to SyncGroup
                assignment before it does so                              JOINING    the group rebalances again, or the
                                                                                     coordinator was lost
    COMPLETING  the assignment has arrived; poll() must take over the     STABLE     `completed`
                partitions in the user's thread
    STABLE      an active member                                          PREPARING  the group rebalances, or `rejoin`
    FENCED      another member has this group.instance.id (permanent)

In all states except FENCED, the errors UNKNOWN_MEMBER_ID and ILLEGAL_GENERATION lead to PREPARING, and so does a user
who does not call poll(). `lost` is then set, because other members may already own the partitions. `leave` and
permanent errors lead to UNJOINED.

Each JoinGroup and SyncGroup has the number of its attempt, so that late responses are recognized.
"""

from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum

from ....proto.errors import ErrorCode, FencedInstanceIdError, KafkaError, error_for


class MemberState(Enum):
    """The states are described in the module docstring."""

    UNJOINED = "UNJOINED"
    PREPARING = "PREPARING"
    JOINING = "JOINING"
    SYNCING = "SYNCING"
    COMPLETING = "COMPLETING"
    STABLE = "STABLE"
    FENCED = "FENCED"


@dataclass(frozen=True, slots=True)
class JoinResult:
    """The response to JoinGroup. `members` is only for the group leader, and is not interpreted here."""

    error: ErrorCode
    message: str = ""
    member_id: str = ""
    generation_id: int = -1
    protocol_name: str = ""
    leader: str = ""
    skip_assignment: bool = False
    members: tuple[object, ...] = ()


@dataclass(frozen=True, slots=True)
class SendJoin:
    attempt: int
    member_id: str
    reason: str


@dataclass(frozen=True, slots=True)
class ComputeAssignment:
    """For the group leader: compute the assignment and call `assignment_computed`. With `skip`, only remember who leads
    (KIP-814).
    """

    attempt: int
    protocol_name: str
    members: tuple[object, ...]
    skip: bool


@dataclass(frozen=True, slots=True)
class SendSync:
    attempt: int
    generation_id: int
    member_id: str
    protocol_name: str
    assignments: dict[str, bytes]


@dataclass(frozen=True, slots=True)
class SendHeartbeat:
    generation_id: int
    member_id: str


@dataclass(frozen=True, slots=True)
class SendLeave:
    member_id: str
    reason: str


@dataclass(frozen=True, slots=True)
class WakeUser:
    """poll() has something to do: revoke partitions, take over an assignment, or raise an error."""


type Instruction = SendJoin | ComputeAssignment | SendSync | SendHeartbeat | SendLeave | WakeUser
type Instructions = list[Instruction]

_RETRIED = frozenset({ErrorCode.REBALANCE_IN_PROGRESS})
_MEMBERSHIP_LOST = frozenset({ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.ILLEGAL_GENERATION})
_WITH_HEARTBEAT = frozenset({MemberState.PREPARING, MemberState.SYNCING, MemberState.COMPLETING, MemberState.STABLE})


class MemberStateMachine:
    """The state machine. Times are monotonic, in ms. `backoff_ms` returns the delay before the next attempt."""

    def __init__(
        self,
        *,
        heartbeat_interval_ms: int,
        max_poll_interval_ms: int,
        is_static: bool,
        backoff_ms: Callable[[], float],
        backoff_reset: Callable[[], None],
    ) -> None:
        self._heartbeat_interval_ms = heartbeat_interval_ms
        self._max_poll_interval_ms = max_poll_interval_ms
        self._is_static = is_static
        self._backoff_ms = backoff_ms
        self._backoff_reset = backoff_reset
        self.state = MemberState.UNJOINED
        self.member_id = ""
        self.generation_id: int | None = None  # None if it is not a member of any generation
        self.owned_generation_id: int | None = None  # the generation in which the owned partitions were assigned
        self.protocol_name = ""
        self.is_leader = False
        self.lost = False  # while PREPARING: other members may already own the partitions
        self.assignment = b""  # while COMPLETING
        self.error: KafkaError | None = None  # to be raised by poll()
        self._attempt = 0
        self._rejoin_reason = ""  # if it is not empty, another rebalance starts after COMPLETING
        self._join_reason = ""
        self._retry_at_ms: int | None = None  # while JOINING: when to send JoinGroup again
        self._next_heartbeat_ms = 0
        self._heartbeat_sent_ms: int | None = None  # None if no heartbeat is waiting for a response
        self._last_poll_ms = 0

    # --- what the user does ---------------------------------------------------------------------------------------

    def join(self, now_ms: int) -> Instructions:
        """Begins to join, when the user has subscribed or polls again after an error that ended the membership."""
        if self.state is not MemberState.UNJOINED:
            return []
        self._last_poll_ms = now_ms
        self.error = None
        return self._prepare("the consumer has subscribed")

    def rejoin(self, reason: str) -> Instructions:
        """Starts a rebalance: the subscription has changed, partitions were revoked (KIP-429), or a group leader has
        noticed that topics have changed.
        """
        if self.state is MemberState.STABLE:
            return self._prepare(reason)
        if self.state in (MemberState.JOINING, MemberState.SYNCING, MemberState.COMPLETING):
            self._rejoin_reason = reason
        return []

    def polled(self, now_ms: int) -> None:
        """Notes that the user has called poll(), so the program is alive."""
        self._last_poll_ms = max(self._last_poll_ms, now_ms)

    def prepared(self, *, lost: bool) -> Instructions:
        """Continues the rebalance after the user's thread has revoked its partitions. `lost` is what it saw."""
        if self.state is not MemberState.PREPARING:
            return []
        if self.lost and not lost:
            return [WakeUser()]  # the partitions were lost in the meantime, so all of them must go
        if self.lost:
            self.owned_generation_id = None
        self.lost = False
        self.is_leader = False
        return self._send_join()

    def completed(self, now_ms: int) -> Instructions:
        """Ends the rebalance after the user's thread has taken over the assignment."""
        if self.state is not MemberState.COMPLETING:
            return []
        self.owned_generation_id = self.generation_id
        self.assignment = b""
        self.state = MemberState.STABLE
        reason, self._rejoin_reason = self._rejoin_reason, ""
        return self._prepare(reason) if reason else []

    def leave(self, reason: str) -> Instructions:
        """Leaves the group, because the user unsubscribes or closes the consumer.

        A static member keeps its place for `session_timeout_ms` (KIP-345).
        """
        if self.state in (MemberState.UNJOINED, MemberState.FENCED):
            return []
        member_id = self.member_id
        self._forget(keep_member_id=False)
        self.owned_generation_id = None
        self.lost = False
        self.error = None
        self.state = MemberState.UNJOINED
        return [SendLeave(member_id, reason)] if member_id and not self._is_static else []

    # --- answers --------------------------------------------------------------------------------------------------

    def join_answered(self, attempt: int, response: JoinResult, now_ms: int) -> Instructions:
        """Handles the response to JoinGroup."""
        if attempt != self._attempt or self.state is not MemberState.JOINING:
            return []
        error = response.error
        if error is ErrorCode.MEMBER_ID_REQUIRED:
            self.member_id = response.member_id
            return self._send_join()
        if error is ErrorCode.NONE:
            return self._joined(response, now_ms)
        if error.retriable or error in _RETRIED:
            return self._retry_join(now_ms)
        return self._refused(error, response.message)

    def assignment_computed(self, attempt: int, assignments: dict[str, bytes]) -> Instructions:
        """Sends the assignments that this member has computed as the group leader."""
        if attempt != self._attempt or self.state is not MemberState.SYNCING:
            return []
        return self._send_sync(assignments)

    def assignment_failed(self, attempt: int, error: KafkaError) -> Instructions:
        """Handles the group leader's failure to assign: a subscription is not readable, or an assignor failed."""
        if attempt != self._attempt or self.state is not MemberState.SYNCING:
            return []
        return self._fail(error)

    def instruction_failed(self, error: KafkaError) -> Instructions:
        """Handles an unexpected error, after which the answer to some instruction will never come."""
        if self.state in (MemberState.UNJOINED, MemberState.FENCED):
            return []
        return self._fail(error)

    def sync_answered(
        self, attempt: int, error: ErrorCode, message: str, assignment: bytes, now_ms: int
    ) -> Instructions:
        """Handles the response to SyncGroup, or a retriable error."""
        if attempt != self._attempt or self.state is not MemberState.SYNCING:
            return []
        if error is ErrorCode.NONE:
            self._backoff_reset()
            self.state = MemberState.COMPLETING
            self.assignment = assignment
            return [WakeUser()]
        if error is ErrorCode.REBALANCE_IN_PROGRESS:
            return self._send_join()
        if error.retriable:
            # The coordinator may have moved. Joining again shows whether the group has the assignment.
            self.state = MemberState.JOINING
            return self._retry_join(now_ms)
        return self._refused(error, message)

    def heartbeat_answered(self, generation_id: int, error: ErrorCode, now_ms: int, message: str = "") -> Instructions:
        """Handles the response to a heartbeat, or a retriable error."""
        sent_ms, self._heartbeat_sent_ms = self._heartbeat_sent_ms, None
        if generation_id != self.generation_id:
            return []
        if error.retriable:
            self._next_heartbeat_ms = now_ms + int(self._backoff_ms())
            return []
        self._backoff_reset()
        self._next_heartbeat_ms = (now_ms if sent_ms is None else sent_ms) + self._heartbeat_interval_ms
        if error is ErrorCode.NONE:
            return []
        if error is ErrorCode.REBALANCE_IN_PROGRESS:
            return self._prepare("the group rebalances") if self.state is MemberState.STABLE else []
        return self._refused(error, message)

    def commit_refused(self, generation_id: int, error: ErrorCode) -> Instructions:
        """Handles a response to OffsetCommit which shows that the membership has changed.

        `error` is the error in it.
        """
        if generation_id != self.generation_id or self.state not in _WITH_HEARTBEAT:
            return []
        if error is ErrorCode.REBALANCE_IN_PROGRESS:
            return self.rejoin("the group rebalances")
        if error in _MEMBERSHIP_LOST or error is ErrorCode.FENCED_INSTANCE_ID:
            return self._refused(error, "")
        return []

    # --- time -----------------------------------------------------------------------------------------------------

    def next_deadline_ms(self) -> int | None:
        """Returns the earliest time at which `tick` may have something to do: perhaps too early, never too late."""
        if self.state in (MemberState.UNJOINED, MemberState.FENCED):
            return None
        deadlines = []
        if self.member_id:
            deadlines.append(self._last_poll_ms + self._max_poll_interval_ms)
        if self._retry_at_ms is not None:
            deadlines.append(self._retry_at_ms)
        if self._has_heartbeat:
            deadlines.append(self._next_heartbeat_ms)
        return min(deadlines, default=None)

    def tick(self, now_ms: int) -> Instructions:
        """Does what is due: heartbeats, another attempt to join, or leaving because the user does not call poll()."""
        if self.member_id and now_ms - self._last_poll_ms >= self._max_poll_interval_ms:
            self._last_poll_ms = now_ms
            reason = f"poll() was not called within max_poll_interval_ms={self._max_poll_interval_ms}"
            return self.leave_until_poll(reason)
        if self._retry_at_ms is not None and now_ms >= self._retry_at_ms:
            return self._send_join()
        if self._has_heartbeat and now_ms >= self._next_heartbeat_ms:
            assert self.generation_id is not None
            self._heartbeat_sent_ms = now_ms
            return [SendHeartbeat(self.generation_id, self.member_id)]
        return []

    @property
    def _has_heartbeat(self) -> bool:
        return self.generation_id is not None and self.state in _WITH_HEARTBEAT and self._heartbeat_sent_ms is None

    def leave_until_poll(self, reason: str) -> Instructions:
        """Gives up the partitions, because the user does not call poll(). The next poll() joins again.

        A static member only stops sending heartbeats, and is removed after its session timeout (KIP-345).
        """
        if self.state in (MemberState.UNJOINED, MemberState.FENCED):
            return []
        member_id = self.member_id
        instructions = self._lose(keep_member_id=False)
        if member_id and not self._is_static:
            instructions.append(SendLeave(member_id, reason))
        return instructions

    # --- moves ----------------------------------------------------------------------------------------------------

    def _prepare(self, reason: str) -> Instructions:
        self.state = MemberState.PREPARING
        self._join_reason = reason
        return [WakeUser()]

    def _send_join(self) -> Instructions:
        self.state = MemberState.JOINING
        self._rejoin_reason = ""  # this join includes all changes so far
        self._retry_at_ms = None
        self._attempt += 1
        return [SendJoin(self._attempt, self.member_id, self._join_reason)]

    def _retry_join(self, now_ms: int) -> Instructions:
        self._attempt += 1
        self._retry_at_ms = now_ms + int(self._backoff_ms())
        return []

    def _joined(self, response: JoinResult, now_ms: int) -> Instructions:
        self.member_id = response.member_id
        self.generation_id = response.generation_id
        self.protocol_name = response.protocol_name
        self.is_leader = response.leader == response.member_id
        self.state = MemberState.SYNCING
        self._next_heartbeat_ms = now_ms + self._heartbeat_interval_ms
        self._heartbeat_sent_ms = None
        if self.is_leader:
            return [
                ComputeAssignment(self._attempt, response.protocol_name, response.members, response.skip_assignment)
            ]
        return self._send_sync({})

    def _send_sync(self, assignments: dict[str, bytes]) -> Instructions:
        assert self.generation_id is not None
        return [SendSync(self._attempt, self.generation_id, self.member_id, self.protocol_name, assignments)]

    def _refused(self, error: ErrorCode, message: str) -> Instructions:
        if error is ErrorCode.FENCED_INSTANCE_ID:
            self._forget(keep_member_id=True)
            self.lost = True
            self.state = MemberState.FENCED
            self.error = FencedInstanceIdError(message or error.message)
            return [WakeUser()]
        if error in _MEMBERSHIP_LOST:
            return self._lose(keep_member_id=error is ErrorCode.ILLEGAL_GENERATION)
        return self._fail(error_for(error, message))

    def _lose(self, *, keep_member_id: bool) -> Instructions:
        self._forget(keep_member_id=keep_member_id)
        self.lost = True
        return self._prepare("the membership was lost")

    def _fail(self, error: KafkaError) -> Instructions:
        self._forget(keep_member_id=True)
        self.lost = True
        self.state = MemberState.UNJOINED
        self.error = error
        return [WakeUser()]

    def _forget(self, *, keep_member_id: bool) -> None:
        if not keep_member_id:
            self.member_id = ""
        self.generation_id = None
        self.is_leader = False
        self.assignment = b""
        self._attempt += 1
        self._rejoin_reason = ""
        self._retry_at_ms = None
        self._heartbeat_sent_ms = None
