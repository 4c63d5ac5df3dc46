"""The actions that follow when a classic group's record is committed, or when its append fails. Pure."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, Protocol

from ....proto.errors import ErrorCode
from ...coordination.effects import Ticket, Token
from ..group_request import LeaveResult


class PendingAppend(Protocol):
    """Exactly one of these is called, once, when the outcome is known."""

    def committed(self, now_ms: int) -> None: ...

    def failed(self, error: ErrorCode, in_log: bool, now_ms: int) -> None:
        """Handles the failure of the append. With `in_log`, the record was appended and may or may not stay there."""


class PendingAppends:
    """All pending appends of one group by token, in the order in which they began."""

    def __init__(self) -> None:
        self._appends: dict[Token, PendingAppend] = {}
        self._in_log: set[Token] = set()
        self._next_token = 0

    def begin(self, pending: PendingAppend) -> Token:
        token = Token(self._next_token)
        self._next_token += 1
        self._appends[token] = pending
        return token

    def appended(self, token: Token) -> None:
        self._in_log.add(token)

    def is_in_log(self, token: Token) -> bool:
        return token in self._in_log

    def end(self, token: Token) -> PendingAppend:
        """Takes it out, as its outcome is known."""
        self._in_log.discard(token)
        return self._appends.pop(token)

    def last(self) -> PendingAppend | None:
        """Returns the append that began last."""
        return next(reversed(self._appends.values()), None)


class AwaitsAssignment(Protocol):
    """The part of `Rebalance` that waits for the assignment of a generation. It ignores an assignment that comes too
    late, after the next rebalance has begun."""

    def stabilize(self, generation_id: int, assignments: Mapping[str, bytes], now_ms: int) -> None: ...

    def assignment_failed(self, generation_id: int, error: ErrorCode, now_ms: int) -> None: ...


@dataclass(slots=True)
class AssignmentAppend:
    """The leader's assignment of one generation, by member id."""

    rebalance: AwaitsAssignment
    generation_id: int
    assignments: Mapping[str, bytes]

    def committed(self, now_ms: int) -> None:
        self.rebalance.stabilize(self.generation_id, self.assignments, now_ms)

    def failed(self, error: ErrorCode, in_log: bool, now_ms: int) -> None:
        """Handles the failure of the append.

        If the record stays in the log after all, the next generation's record comes after it.
        """
        self.rebalance.assignment_failed(self.generation_id, error, now_ms)


class EmptyAppend:
    """The last member has left. If the record is lost, the next coordinator finds the last members in the log, and
    their sessions end: no harm is done. But a client that asked to leave is answered only once this is certain."""

    def __init__(self, reply: Callable[[Ticket, Any], None]) -> None:
        self._reply = reply
        self._waiting: list[tuple[Ticket, LeaveResult]] = []

    def then_reply(self, ticket: Ticket, result: LeaveResult) -> None:
        self._waiting.append((ticket, result))

    def committed(self, now_ms: int) -> None:
        for ticket, result in self._waiting:
            self._reply(ticket, result)

    def failed(self, error: ErrorCode, in_log: bool, now_ms: int) -> None:
        for ticket, _ in self._waiting:
            self._reply(ticket, LeaveResult(error))
