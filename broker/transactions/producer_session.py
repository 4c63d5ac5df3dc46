"""Tracks whether a transactional producer is alive, so that the transaction of a dead one is aborted soon. Pure.

Klamm's producers keep a stream to their coordinator open, and send heartbeats on it. When a process ends, its system
closes the connection, and the coordinator notices at once. But a connection can also break while the process lives.
So the producer has some time to come back (`transaction.disconnect.grace.ms`) before its transaction is aborted.

Only a connection that was alive until it broke says anything. A process that is paused (SIGSTOP), or whose host cannot
be reached, sends no heartbeats either, and gRPC gives up its connection after a while. The process may go on later. So
only the time-out of its transaction counts. The same is true for clients without such a stream, and for all producers
after a move of the coordinator, until they have connected to the new one.
"""

from dataclasses import dataclass
from typing import Final

from .metadata import ProducerIdAndEpoch

SILENCE_MS: Final = 10_000
"""A connection without a heartbeat for this long was dead before it broke. Clients send one every 3 s, and gRPC needs
15 s to give up a silent connection (`transport/channels.py`)."""


@dataclass(slots=True, eq=False)
class ProducerSession:
    """One stream of a producer. Times are monotonic."""

    transactional_id: str
    producer: ProducerIdAndEpoch  # when the stream began
    last_heartbeat_ms: int  # the last heartbeat

    def forget_heartbeats(self) -> None:
        """Makes the producer count as silent.

        Call it when the broker ends a stream. That says nothing about the process, so it aborts nothing.
        """
        self.last_heartbeat_ms -= SILENCE_MS


class Liveness:
    """What the coordinator knows of the process that uses a transactional id now."""

    __slots__ = ("_broken_ms", "_session")

    def __init__(self) -> None:
        self._session: ProducerSession | None = None
        self._broken_ms: int | None = None  # when it broke; None: it has not, or that says nothing

    @property
    def is_connected(self) -> bool:
        return self._session is not None

    def connected(self, session: ProducerSession) -> None:
        """Notes a new stream. The latest stream counts, even if an earlier one is still open."""
        self._session = session
        self._broken_ms = None

    def disconnected(self, session: ProducerSession, now_ms: int) -> None:
        if session is self._session:
            self._session = None
            self._broken_ms = now_ms if now_ms - session.last_heartbeat_ms < SILENCE_MS else None

    def ends_ms(self, opened_ms: int, grace_ms: int) -> int | None:
        """Returns when to abort a transaction that was opened at this time; None if the process is not known to be
        gone.
        """
        return None if self._broken_ms is None else max(self._broken_ms, opened_ms) + grace_ms
