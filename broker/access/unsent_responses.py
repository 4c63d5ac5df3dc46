"""The memory for responses that wait for clients to read them, over the Kafka listeners and gRPC together.

The more a user leaves unread, the fewer records its fetches return, down to one batch. If even these batches exceed
its share, its connections that have read nothing for longest are closed.
"""

from __future__ import annotations

import asyncio
from typing import Final, Protocol

from ...transport.budget import Budget

UNSENT_BYTES_MAX: Final = 512 * 1024 * 1024
_PARTS: Final = 8


class Receiver(Protocol):
    """A connection with unread responses."""

    def idle_since(self) -> float:
        """Returns when its client last read something, by the event loop's clock."""

    def abort(self, reason: str) -> None: ...


class UnsentResponses(Budget[Receiver]):
    """One per broker."""

    def __init__(self, limit: int = UNSENT_BYTES_MAX) -> None:
        super().__init__(
            "responses",
            limit,
            factor=3,
            close=lambda connection, why: connection.abort(why),
            order=lambda connection: connection.idle_since(),
        )

    def bytes_for_one(self, user: str) -> int:
        """Returns how many bytes of records the user's next response may carry.

        This is a part of what is left, so that its clients that read are served well while about twenty others do not.
        It is 0 long before the share is used up, so that slow clients are not closed.
        """
        return max(0, min(self.available(user), self.limit // 4 - self.held_by(user))) // _PARTS

    def shed_soon(self) -> None:
        """Schedules `shed` if the limit is exceeded.

        Call it after a response was counted. The caller may be in the middle of writing.
        """
        if self.is_exceeded:
            asyncio.get_running_loop().call_soon(self.shed)
