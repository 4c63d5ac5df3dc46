"""The memory for responses with large batches, which both listeners share.

A fetch returns at least one batch, so a hundred consumers of a topic with records of 100 MiB would take 10 GiB. Instead
a large batch is read only if it fits into its user's share. Otherwise its fetch waits as if there were no records
yet. A client that leaves its response unread must not keep the others waiting forever, so it is then disconnected.
Pure.
"""

from collections.abc import Callable, Hashable
from typing import Final, NamedTuple

from ...base.budget import Budget
from ...base.clock import Clock
from ...proto.identifiers import RECORD_BATCH_BYTES_MAX
from .purgatory import WaitingFetch

BYTES_MAX: Final = 2 * RECORD_BATCH_BYTES_MAX
UNREAD_MS_MAX: Final = 30_000
"""Most clients give a request up after this time themselves."""


class _Response(NamedTuple):
    since_ms: int
    disconnect: Callable[[], None]


class LargeResponses:
    """The limit holds only if nothing is awaited between a read and `hold`."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._unread: dict[Hashable, _Response] = {}
        self.budget: Final = Budget[Hashable]("large_responses", BYTES_MAX)
        # For responses that a leader is being asked for. It stops no read of a log: that leader may be this broker.
        self.reserved_bytes = 0
        self.waiting: Final[dict[WaitingFetch, None]] = {}  # for memory, the oldest first

    @property
    def free_bytes(self) -> int:
        return self.budget.limit - self.budget.total

    def free_for(self, user: str) -> int:
        """Returns the size of the largest batch that the user may read now.

        "": the broker itself, which has no share.
        """
        return self.budget.available(user) if user and self.budget.held_by(user) else self.free_bytes

    def hold(self, key: Hashable, size_bytes: int, disconnect: Callable[[], None], user: str = "") -> None:
        """Counts the memory of a response until `release`. Another call with this key changes its size."""
        self._unread.setdefault(key, _Response(self._clock.monotonic_ms(), disconnect))
        self.budget.set(key, user, size_bytes)

    def release(self, key: Hashable) -> None:
        """Releases the memory of a response, because the client has read it or is gone.

        The waiting fetches read again, in order.
        """
        response = self._unread.pop(key, None)
        if response is not None:
            self.budget.release(key)
            for fetch in tuple(self.waiting):
                fetch.finish()

    def make_room(self, user: str = "") -> None:
        """Disconnects clients that have left a response unread for too long, because a batch of the user did not fit.

        Disconnects the clients whose responses have been unread for too long.
        """
        self.budget.report("paused", user)
        now_ms = self._clock.monotonic_ms()
        for response in tuple(self._unread.values()):
            if now_ms - response.since_ms > UNREAD_MS_MAX:
                self.budget.actions["closed"] += 1  # the connection logs it
                response.disconnect()
