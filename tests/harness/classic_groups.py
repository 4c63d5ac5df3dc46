"""A classic group whose appends wait until the test commits them or makes them fail."""

from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass, field
from itertools import count
from typing import Any, Final

from harness.fake_clock import FakeClock
from klamm.broker.coordination.effects import Append, Effects, Reply, StateRecord, Ticket
from klamm.broker.groups.classic.group import ClassicGroup
from klamm.broker.groups.classic.join import check_join
from klamm.broker.groups.group_config import GroupConfig
from klamm.broker.groups.group_request import (
    HeartbeatRequest,
    JoinRequest,
    JoinResult,
    LeaveRequest,
    LeavingMember,
    OffsetCommitRequest,
    SyncRequest,
)
from klamm.proto.errors import ErrorCode

GROUP: Final = "g"
RANGE: Final = (("range", b"r"),)
SESSION_MS: Final = 10_000
REBALANCE_MS: Final = 60_000
LATER: Final = object()
"""Stands for an answer that has not come yet."""


@dataclass
class Call:
    """A request that has not been answered yet."""

    ticket: Ticket
    response: Any = LATER


def join(member_id: str = "", **changes: Any) -> JoinRequest:
    values: dict[str, Any] = {
        "group_id": GROUP,
        "member_id": member_id,
        "group_instance_id": None,
        "client_id": "client",
        "client_host": "/127.0.0.1",
        "protocol_type": "consumer",
        "protocols": RANGE,
        "session_timeout_ms": SESSION_MS,
        "rebalance_timeout_ms": REBALANCE_MS,
        "require_known_member_id": True,
        "supports_skipping_assignment": True,
    }
    return JoinRequest(**(values | changes))


def sync(joined: JoinResult, assignments: Mapping[str, bytes] | None = None, **changes: Any) -> SyncRequest:
    values: dict[str, Any] = {
        "group_id": GROUP,
        "generation_id": joined.generation_id,
        "member_id": joined.member_id,
        "group_instance_id": None,
        "protocol_type": joined.protocol_type,
        "protocol_name": joined.protocol_name,
        "assignments": assignments or {},
    }
    return SyncRequest(**(values | changes))


def heartbeat(joined: JoinResult, **changes: Any) -> HeartbeatRequest:
    values: dict[str, Any] = {
        "group_id": GROUP,
        "generation_id": joined.generation_id,
        "member_id": joined.member_id,
        "group_instance_id": None,
    }
    return HeartbeatRequest(**(values | changes))


def leave(*members: tuple[str, str | None]) -> LeaveRequest:
    return LeaveRequest(GROUP, tuple(LeavingMember(*member) for member in members))


def commit(generation_id: int, member_id: str, group_instance_id: str | None = None) -> OffsetCommitRequest:
    return OffsetCommitRequest(GROUP, generation_id, member_id, group_instance_id, ())


@dataclass
class Shell:
    """Carries out the group's effects: its clock, its log and its replies. Appends wait for `commit` or `fail`."""

    config: GroupConfig = field(default_factory=GroupConfig)

    def __post_init__(self) -> None:
        self.clock = FakeClock()
        self.log: list[StateRecord] = []
        self.waiting: deque[Append] = deque()
        self.calls: dict[Ticket, Call] = {}
        self._ids = 0
        self._tickets = count(1)
        self._refusal: ErrorCode | None = None
        self.group = ClassicGroup(
            GROUP, config=self.config, new_member_id=self._new_member_id, wall_ms=self.clock.wall_ms
        )

    def _new_member_id(self, prefix: str) -> str:
        self._ids += 1
        return f"{prefix}-{self._ids}"

    # --- requests ---

    def join(self, request: JoinRequest) -> Call:
        """Joins the group. The request is checked first, as the coordinator does."""
        call = self._call()
        error = check_join(request, self.config)
        if error is not ErrorCode.NONE:
            call.response = JoinResult(error, request.member_id)
            return call
        self._run(self.group.join(request, call.ticket, self.now))
        return call

    def sync(self, request: SyncRequest) -> Call:
        call = self._call()
        self._run(self.group.sync(request, call.ticket, self.now))
        return call

    def leave(self, request: LeaveRequest) -> Call:
        call = self._call()
        self._run(self.group.leave(request, call.ticket, self.now))
        return call

    def heartbeat(self, joined: JoinResult, **changes: Any) -> ErrorCode:
        return self.group.classic_heartbeat(heartbeat(joined, **changes), self.now)

    def lose_connection(self, call: Call) -> None:
        del self.calls[call.ticket]
        self.group.forget_ticket(call.ticket)

    # --- time and the log ---

    @property
    def now(self) -> int:
        return self.clock.monotonic_ms()

    def advance(self, milliseconds: int) -> None:
        """Lets time pass, and wakes the group whenever it asked for that."""
        end = self.now + milliseconds
        while (deadline := self.group.next_deadline_ms()) is not None and deadline <= end:
            self.clock.advance(max(deadline - self.now, 0))
            self._run(self.group.tick(self.now))
        self.clock.advance(end - self.now)

    def commit(self) -> None:
        """Commits all waiting appends, and those that follow from them."""
        while self.waiting:
            self._run(self.group.committed(self.waiting.popleft().token, self.now))

    def fail(self, error: ErrorCode) -> None:
        """Makes the oldest waiting append fail after it was written: nobody knows whether it stays."""
        self._run(self.group.failed(self.waiting.popleft().token, error, self.now))

    def refuse_next(self, error: ErrorCode) -> None:
        """Makes the next append fail before anything is written."""
        self._refusal = error

    def reload(self) -> None:
        """Another coordinator takes over with the records in the log. Requests at the old one are never answered."""
        self.waiting.clear()
        self.calls.clear()
        value = self.log[-1].value
        assert value is not None
        self.group = ClassicGroup.from_record(
            GROUP,
            value,
            config=self.config,
            new_member_id=self._new_member_id,
            wall_ms=self.clock.wall_ms,
            now_ms=self.now,
        )

    def _call(self) -> Call:
        call = Call(Ticket(next(self._tickets)))
        self.calls[call.ticket] = call
        return call

    def _run(self, effects: Effects) -> None:
        for effect in effects:
            if isinstance(effect, Reply):
                call = self.calls.get(effect.ticket)
                if call is not None:
                    assert call.response is LATER, f"answered twice: {call.response}, {effect.response}"
                    call.response = effect.response
            elif self._refusal is not None:
                error, self._refusal = self._refusal, None
                self._run(self.group.failed(effect.token, error, self.now))
            else:
                self.log += effect.records
                self.group.appended(effect.token)
                self.waiting.append(effect)


def new_member(shell: Shell, **changes: Any) -> Call:
    """Joins with the member id that the group assigns; the answer may be LATER."""
    if changes.get("group_instance_id") is not None:
        return shell.join(join(**changes))
    return shell.join(join(shell.join(join(**changes)).response.member_id, **changes))


def assign(responses: list[JoinResult]) -> dict[str, bytes]:
    """Assigns each member its own id, with the generation."""
    return {response.member_id: f"{response.member_id}@{response.generation_id}".encode() for response in responses}


def stable(shell: Shell, count: int, *, static: int = 0, **changes: Any) -> list[JoinResult]:
    """Makes a stable group of this many dynamic and static members. Returns their join answers, the leader's first."""
    calls = [new_member(shell, **changes)]
    for number in range(1, count + static):
        instance_id = f"i-{number}" if number >= count else None
        latest = new_member(shell, **changes, group_instance_id=instance_id)
        again = [
            shell.join(join(call.response.member_id, **changes, group_instance_id=instance_of(call.response.member_id)))
            for call in calls
        ]
        calls = [*again, latest]
    responses = [call.response for call in calls]
    settle(shell, responses)
    return responses


def instance_of(member_id: str) -> str | None:
    """The instance id of a static member, whose member id begins with it ("i-1"); None for a dynamic member."""
    return "-".join(member_id.split("-")[:2]) if member_id.startswith("i-") else None


def settle(shell: Shell, responses: list[JoinResult]) -> list[bytes]:
    """All members sync, the leader with an assignment, and the log commits it. Returns each member's assignment."""
    calls = []
    for response in responses:
        assert response.error is ErrorCode.NONE, response
        mine = assign(responses) if response.leader == response.member_id else {}
        calls.append(shell.sync(sync(response, mine, group_instance_id=instance_of(response.member_id))))
    shell.commit()
    return [call.response.assignment for call in calls]
