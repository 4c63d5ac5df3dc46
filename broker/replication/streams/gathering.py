"""Decides whether a message to a follower waits for more batches, like a database's group commit.

Most producers have five requests of 16 KB batches in flight, and send the next ones when these are acknowledged. If the
first of those went out at once, the rest would follow in a second message, forever. A message and its answer cost the
brokers more than all of these batches do. So after a message with several batches of one partition, the next one waits
for about as many.

The wait is measured in round trips to the follower, so it is short or none where brokers have time to spare. Small
loads never wait. Neither do markers, other partitions, or a lone producer with one request in flight.
"""

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from ..leader_replica import LeaderReplica, PartitionKey

BYTES_MIN: Final = 32 * 1024
BATCHES_MIN: Final = 3
"""A message with fewer bytes, or fewer batches of each partition, makes none wait."""
ROUND_TRIPS_MAX: Final = 3
WAIT_MS_MAX: Final = 20
PAUSE_MS_MAX: Final = 200
"""After a longer pause, the load has ended."""


class Gathering:
    """One for each follower's stream."""

    def __init__(self) -> None:
        self._last: dict[PartitionKey, tuple[LeaderReplica, int]] = {}  # with its `produced_batches` at that time
        self._awaited = 0  # batches
        self._sent_ms = 0
        self._wait_ms = 0
        self._due_ms: int | None = None  # None until the wait begins

    def sent(self, leaders: Iterable[LeaderReplica], size_bytes: int, now_ms: int) -> None:
        """Notes that a message has gone out, with records of these partitions."""
        before = self._last
        total = 0
        most = 0
        self._last = {}
        if size_bytes >= BYTES_MIN:
            for leader in leaders:
                produced = leader.produced_batches
                earlier = before.get(leader.key)
                self._last[leader.key] = (leader, produced)
                count = produced - earlier[1] if earlier is not None and earlier[0] is leader else 1
                total = total + count
                most = max(most, count)
        self._awaited = total - total // 8 if most >= BATCHES_MIN else 0
        self._sent_ms = now_ms
        self._wait_ms = 0
        self._due_ms = None

    def answered(self, now_ms: int) -> None:
        """Notes that the follower has answered for all partitions of the message."""
        self._wait_ms = min(ROUND_TRIPS_MAX * (now_ms - self._sent_ms), WAIT_MS_MAX)

    def left_ms(self, ready: Iterable[PartitionKey], now_ms: int) -> int:
        """Returns how long the next message should still wait, if these partitions have something to send; 0: not at
        all.
        """
        if not self._awaited or not self._wait_ms or any(key not in self._last for key in ready):
            return 0
        arrived = sum(leader.produced_batches - produced for leader, produced in self._last.values())
        if not 0 < arrived < self._awaited:
            return 0
        if self._due_ms is None:
            self._due_ms = now_ms + (self._wait_ms if now_ms - self._sent_ms < PAUSE_MS_MAX else 0)
        return max(0, self._due_ms - now_ms)
