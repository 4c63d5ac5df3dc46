"""The memory for responses that wait for clients to read them, over the Kafka listeners and gRPC together.

The more a user leaves unread, the fewer records its fetches return, down to one batch. If even these batches exceed
its share, its connections that have read nothing for longest are closed.

A small memory limit reduces the budget so far that ordinary consumers fill it with one batch each. Their fetches then
take turns, and a connection is closed only if it has stopped reading, or if other requests than fetches overfill it.
"""

from __future__ import annotations

import asyncio
from typing import Final, Protocol

from ...cluster.memory_scale import MEMORY_SCALE
from ...transport.budget import Budget
from ..replication.large_responses import UNREAD_MS_MAX

UNSENT_BYTES_MAX: Final = 512 * 1024 * 1024
_PARTS: Final = 8
_TURN_WAIT_MS_MAX: Final = 500
"""After this time, a fetch stops waiting for its turn, so that it can report errors and does not delay a shutdown."""
_OVERFILL_FACTOR: Final = 1.5
"""How far a reduced budget may be filled beyond the point at which fetches wait. Other responses cannot wait."""


class Receiver(Protocol):
    """A connection with unread responses."""

    def idle_since(self) -> float:
        """Returns when its client last read something, by the event loop's clock."""

    def abort(self, reason: str) -> None: ...


class UnsentResponses(Budget[Receiver]):
    """One per broker."""

    def __init__(self) -> None:
        super().__init__(
            "responses",
            MEMORY_SCALE.of(UNSENT_BYTES_MAX),
            factor=3,
            close=lambda connection, why: connection.abort(why),
            order=lambda connection: connection.idle_since(),
        )
        self.is_reduced: Final = MEMORY_SCALE.is_reduced
        self._waiting: dict[asyncio.Future[None], str] = {}  # fetches with their users, the oldest first
        self._is_turn_running = False

    def bytes_for_one(self, user: str) -> int:
        """Returns how many bytes of records the user's next response may carry.

        This is a part of what is left, so that its clients that read are served well while about twenty others do not.
        It is 0 long before the share is used up, so that slow clients are not closed.
        """
        return max(0, min(self.available(user), self.limit // 4 - self.held_by(user))) // _PARTS

    def must_wait(self, user: str) -> bool:
        """Returns True if the user may not read even one batch now, because it holds as much as is still free."""
        return self.is_reduced and self.held_by(user) >= self.limit - self.total

    def wait_for_turn(self, user: str, wait_ms: int = _TURN_WAIT_MS_MAX) -> asyncio.Future[None]:
        """Returns a future that is done when the user may read, or the time is up. Ask `must_wait` again after it."""
        self.report("paused", user)
        loop = asyncio.get_running_loop()
        turn: asyncio.Future[None] = loop.create_future()
        self._waiting[turn] = user

        def time_out() -> None:
            self._close_stalled()
            if not turn.done():
                turn.set_result(None)

        def forget(_: object) -> None:
            timer.cancel()
            del self._waiting[turn]

        timer = loop.call_later(min(wait_ms, _TURN_WAIT_MS_MAX) / 1000, time_out)
        turn.add_done_callback(forget)
        return turn

    @property
    def is_exceeded(self) -> bool:
        """True if connections must be closed."""
        if not super().is_exceeded:
            return False
        if not self.is_reduced:
            return True
        # The batch that was read last may have any size, so the largest amount is left out.
        largest_bytes = max(map(self.amount_of, self._user_of), default=0)
        user_bytes = self.held_by(self._largest_user()) - largest_bytes
        total_bytes = self.total - largest_bytes
        return max(2 * user_bytes, total_bytes) > _OVERFILL_FACTOR * self.limit

    def settle(self) -> None:
        """Schedules `shed` if the limit is exceeded, and gives memory that has become free to the waiting fetches.

        Call it after each change of an amount. The caller may be in the middle of writing.
        """
        if self.is_exceeded:
            asyncio.get_running_loop().call_soon(self.shed)
        if self._waiting and not self._is_turn_running:
            self._give_next_turn()

    def _give_next_turn(self) -> None:
        """Wakes one fetch at a time, because only its response shows how much memory is left for the next one."""
        self._is_turn_running = False
        for turn, user in self._waiting.items():
            if not turn.done() and not self.must_wait(user):
                turn.set_result(None)
                self._is_turn_running = True
                asyncio.get_running_loop().call_soon(self._give_next_turn)
                return

    def _close_stalled(self) -> None:
        """Closes connections that have stopped reading, the largest first, until the rest is in nobody's way."""
        stalled_since = asyncio.get_running_loop().time() - UNREAD_MS_MAX / 1000
        stalled = [connection for connection in self._user_of if connection.idle_since() < stalled_since]
        stalled.sort(key=self.amount_of)
        while sum(map(self.amount_of, stalled)) > self.limit // 4:
            self.close(stalled.pop())
