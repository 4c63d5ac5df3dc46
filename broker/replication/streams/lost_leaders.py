"""Leaders that have just stopped talking to this broker, and will probably have successors in a moment.

When a broker crashes, its clients ask another one at once who leads or coordinates now. But the controllers need a
moment to elect a successor, and sometimes a grace (controller/liveness.py). A client that hears the old leader's
name again loses time: librdkafka then asks the next time after up to a second, and may wait without end for an old
coordinator (its issues 5456 and 5511). So such requests wait here for the election.

Requests for metadata that name no topic do not wait: an admin client has sent them. The answer would no longer have the
broker that has crashed, and librdkafka (2.16) then sometimes never answers a request that it was about to send there.
"""

import asyncio
from typing import Final

from ....base.clock import Clock
from ....proto.identifiers import BrokerId

ELECTION_MS_MAX: Final = 1_000
"""A leader that has no successor after this time may have none for long. Clients are then told what the metadata says.
"""
DETECTION_MS_MAX: Final = 20
"""Clients notice a crash at the same time as this broker, so a request may arrive a moment before it has noticed."""


class LostLeaders:
    """The leaders whose streams have just broken. Lives on one event loop."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._lost_ms: dict[BrokerId, int] = {}
        self._changed = asyncio.Event()

    def lost(self, broker_id: BrokerId) -> None:
        """Notes that the stream to this leader has broken."""
        self._lost_ms[broker_id] = self._clock.monotonic_ms()
        self.look_again()

    def reached(self, broker_id: BrokerId) -> None:
        """Notes that there is a stream to this leader, so it is alive."""
        if self._lost_ms.pop(broker_id, None) is not None:
            self.look_again()

    def look_again(self) -> None:
        """Wakes the waiters, so that they can check whether a change, such as new metadata, concerns them."""
        self._changed.set()
        self._changed = asyncio.Event()

    async def wait_for_detection(self) -> None:
        """Gives this broker time to detect a crash that a client may have noticed already."""
        if not self.recent():
            await self._wait_ms(DETECTION_MS_MAX)

    async def wait_for_successor(self, leader_id: BrokerId) -> bool:
        """Waits for the next change if this leader was just lost. False: it was not, so there is no need to wait."""
        left_ms = self.recent().get(leader_id)
        if left_ms is None:
            return False
        await self._wait_ms(left_ms)
        return True

    def recent(self) -> dict[BrokerId, int]:
        """Returns the leaders that are worth waiting for, and for how many ms."""
        if not self._lost_ms:
            return {}
        now_ms = self._clock.monotonic_ms()
        left_ms = {broker_id: lost_ms + ELECTION_MS_MAX - now_ms for broker_id, lost_ms in self._lost_ms.items()}
        return {broker_id: left for broker_id, left in left_ms.items() if left > 0}

    async def _wait_ms(self, wait_ms: int) -> None:
        """Waits for the next change, but at most this long."""
        try:
            async with asyncio.timeout(wait_ms / 1000):
                await self._changed.wait()
        except TimeoutError:
            pass
