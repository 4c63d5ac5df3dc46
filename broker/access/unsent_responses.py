"""The memory for responses that wait for clients to read them, over the Kafka listeners and gRPC together.

The more a user leaves unread, the fewer records its fetches return, down to one batch. Once it holds as much as is
still free, its gRPC calls take turns. A connection that has stopped reading is closed if it keeps others waiting.

What happens next depends on the size of the budget. At full size, Kafka fetches do not wait, and a user who exceeds
its share loses the connections that have read nothing for longest. Under a small memory limit, Kafka fetches take turns
too, and the user keeps its connections unless other responses than fetches overfill the budget.
"""

import asyncio
from collections.abc import Iterable
from typing import Final, Protocol, override

from ...base.budget import Budget
from ...node.process.memory_scale import MEMORY_SCALE
from ..replication.large_responses import UNREAD_MS_MAX

UNSENT_BYTES_MAX: Final = 512 * 1024 * 1024
_PARTS: Final = 8
_TURN_WAIT_MS_MAX: Final = 500
"""After this time, a Kafka fetch stops waiting, so that it can report errors and does not delay a shutdown."""
_STALL_CHECK_SECONDS: Final = 0.5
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
        self._is_reduced = MEMORY_SCALE.is_reduced
        self._waiting: dict[str, dict[asyncio.Future[None], None]] = {}  # by user; both are in the order of their turns
        self._is_checking_stalls = False
        self._is_turn_running = False

    def bytes_for_one(self, user: str) -> int:
        """Returns how many bytes of records the user's next response may carry.

        This is a part of what is left, so that its clients that read are served well while about twenty others do not.
        It is 0 long before the share is used up, so that slow clients are not closed.
        """
        return max(0, min(self.available(user), self.limit // 4 - self.held_by(user))) // _PARTS

    def is_full(self, user: str) -> bool:
        """Returns True if the user holds as much as is still free."""
        return self.held_by(user) >= self.limit - self.total

    def must_wait(self, user: str) -> bool:
        """Returns True if a Kafka fetch of the user may not read even one batch now.

        Only a reduced budget makes them wait, because a few ordinary consumers fill it with one batch each. At full
        size, a user's fast consumers would stand still behind its slow ones, although there is memory for a batch.
        """
        return self._is_reduced and self.is_full(user)

    def wait_for_turn(self, user: str, wait_ms: int | None = None) -> asyncio.Future[None]:
        """Returns a future that is done when the user may read, or the time is up. Check the budget again after it.

        :param wait_ms: how long a Kafka fetch may wait. Without it, the future has no time limit.
        """
        self.report("paused", user)
        loop = asyncio.get_running_loop()
        turn: asyncio.Future[None] = loop.create_future()
        self._waiting.setdefault(user, {})[turn] = None

        def forget(_: object) -> None:
            del self._waiting[user][turn]
            if not self._waiting[user]:
                del self._waiting[user]

        def time_out() -> None:
            if not turn.done():
                turn.set_result(None)

        turn.add_done_callback(forget)
        if not self._is_checking_stalls:
            self._is_checking_stalls = True
            loop.call_soon(self._check_stalls)
        if wait_ms is not None:
            timer = loop.call_later(min(wait_ms, _TURN_WAIT_MS_MAX) / 1000, time_out)
            turn.add_done_callback(lambda _: timer.cancel())
        return turn

    @property
    @override
    def is_exceeded(self) -> bool:
        """True if connections must be closed.

        Only a reduced budget may be overfilled, because a single batch can exceed a user's share of it. At full size,
        that would let a few users fill the budget with responses that they read slowly, and stop all other consumers.
        """
        if not super().is_exceeded:
            return False
        if not self._is_reduced:
            return True
        # The batch that was read last may have any size, so the largest amount is left out.
        largest_bytes = max(map(self.amount_of, self._user_of), default=0)
        user_bytes = self.held_by(self.largest_user()) - largest_bytes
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
        for user, turns in self._waiting.items():
            if self.is_full(user):
                continue
            turn = next((turn for turn in turns if not turn.done()), None)
            if turn is not None:
                turn.set_result(None)
                self._waiting[user] = self._waiting.pop(user)  # the other users go first next time
                self._is_turn_running = True
                asyncio.get_running_loop().call_soon(self._give_next_turn)
                return

    def _check_stalls(self) -> None:
        """Closes stalled connections at intervals while fetches wait. One timer serves all, as thousands may wait."""
        self._is_checking_stalls = bool(self._waiting)
        if self._is_checking_stalls:
            asyncio.get_running_loop().call_later(_STALL_CHECK_SECONDS, self._check_stalls)
            self._close_stalled(self._user_of, tolerated_bytes=self.limit // 4)
            # When other users leave little free, even a small stalled connection stops all others of its own user.
            for user in tuple(self._waiting):  # closing a connection may give a turn, which changes the order
                self._close_stalled(self.holders_of(user), tolerated_bytes=self.limit - self.total - 1)
            self.settle()

    def _close_stalled(self, connections: Iterable[Receiver], *, tolerated_bytes: int) -> None:
        """Closes those that have stopped reading, the largest first, until the rest holds no more than is tolerated."""
        stalled_since = asyncio.get_running_loop().time() - UNREAD_MS_MAX / 1000
        stalled = [connection for connection in connections if connection.idle_since() < stalled_since]
        stalled.sort(key=self.amount_of)
        stalled_bytes = sum(map(self.amount_of, stalled))
        while stalled and stalled_bytes > tolerated_bytes:
            stalled_bytes -= self.amount_of(stalled[-1])
            self.close(stalled.pop())
