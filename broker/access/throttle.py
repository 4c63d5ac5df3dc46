"""The quotas of one client for producing, fetching and request time (KIP-13, KIP-124).

The listeners slow a client down in different ways. Kafka's protocol responds at once and then stops reading from the
connection (KIP-219), so that listener uses the `pause_for_` methods. gRPC has no throttle time, so that listener waits
in the `before_` methods before it serves the next request.
"""

import asyncio
from collections.abc import Hashable, Sequence
from typing import Final

from ..replication.partition_request import FetchOutcome
from ..security.client_quotas import LOOK_MS, ClientQuotas

FETCH_PAUSE_SECONDS_MAX: Final = 15.0
"""Then a fetch is answered without records: clients give up a request that has no response after 30 s."""


class ClientThrottle:
    """Counts what one client uses. A `connection` is any key that tells the client's connections apart."""

    __slots__ = ("_quotas", "_who")

    def __init__(self, quotas: ClientQuotas, user: str, client_id: str) -> None:
        self._quotas = quotas
        self._who = user, client_id

    def pause_for_time(self, seconds: float) -> int:
        """Counts the time that a request took. Returns for how many milliseconds the client must pause."""
        return self._quotas.pause_for_time(*self._who, seconds)

    def pause_for_produced(self, size_bytes: int) -> int:
        """Counts a produce request that was served, and returns the client's pause in milliseconds."""
        return self._quotas.pause_for_produced(*self._who, size_bytes)

    def pause_for_fetched(self, size_bytes: int) -> int:
        """Counts the response to a fetch, and returns the client's pause in milliseconds."""
        return self._quotas.pause_for_fetched(*self._who, size_bytes)

    async def before_produce(self, connection: Hashable, size_bytes: int) -> None:
        """Waits until the client may send a produce request, and counts it. A cancelled request does not count."""
        await self._quotas.admit_produce(*self._who, connection, size_bytes)

    async def before_fetch(self, connection: Hashable, max_bytes: int) -> int:
        """Waits until the client may have more, but not for too long. Returns how much of `max_bytes` to read."""
        left_ms = round(FETCH_PAUSE_SECONDS_MAX * 1000)
        while wait_ms := min(self._quotas.fetch_wait_ms(*self._who, connection), LOOK_MS, left_ms):
            left_ms -= wait_ms
            await asyncio.sleep(wait_ms / 1000)
        return self.limit_fetch(max_bytes)

    def limit_fetch(self, max_bytes: int) -> int:
        """Returns how much of `max_bytes` one response may have."""
        allowed = self._quotas.fetch_bytes_max(*self._who)
        return max_bytes if allowed is None else min(max_bytes, allowed)

    def first_partition(self, count: int) -> int:
        """Chooses the partition with which a fetch begins; see `ClientQuotas.first_partition`."""
        return self._quotas.first_partition(*self._who, count)

    def take_turn(self, connection: Hashable) -> bool:
        """Returns whether this connection may be sent records now. For more it must wait for its turn again."""
        return self._quotas.take_fetch_turn(*self._who, connection)

    def sendable(self, connection: Hashable, outcomes: Sequence[FetchOutcome]) -> Sequence[FetchOutcome]:
        """Returns the outcomes of a fetch, without their records unless it is this connection's turn.

        A pause holds back only the connection that has used up the quota, and its client may have others.
        """
        if any(outcome.records for outcome in outcomes) and not self.take_turn(connection):
            return [outcome.without_records() for outcome in outcomes]
        return outcomes
