"""The requests that wait for an answer of one shard. When its leadership ends, all are refused at once."""

import asyncio
from collections.abc import Callable
from typing import Any

from ...proto.errors import ErrorCode
from .effects import Ticket

type Refuse = Callable[[ErrorCode], Any]
"""Makes the answer to a request that says nothing but this error."""


class Waiters:
    """Lives on one event loop."""

    def __init__(self) -> None:
        self._waiting: dict[Ticket, tuple[asyncio.Future[Any], Refuse]] = {}
        self._next = 0

    def __len__(self) -> int:
        return len(self._waiting)

    def begin(self, refuse: Refuse) -> tuple[Ticket, asyncio.Future[Any]]:
        """Returns a ticket and the future of its answer. `end` must be called for each ticket."""
        self._next += 1
        ticket = Ticket(self._next)
        future: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        self._waiting[ticket] = future, refuse
        return ticket, future

    def respond(self, ticket: Ticket, result: Any) -> None:
        """Hands over the answer, if anybody still waits for it."""
        waiting = self._waiting.get(ticket)
        if waiting is not None and not waiting[0].done():
            waiting[0].set_result(result)

    def end(self, ticket: Ticket) -> None:
        """Forgets the ticket of a request that no longer waits."""
        self._waiting.pop(ticket, None)

    def refuse_all(self, error: ErrorCode) -> None:
        """Answers every waiting request with this error."""
        for future, refuse in self._waiting.values():
            if not future.done():
                future.set_result(refuse(error))
