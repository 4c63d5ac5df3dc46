"""Limits for connections that have not logged in yet, so that they cannot starve those that have.

They get little time and little memory. When an address exceeds its share, its largest connections are closed. The
requests of an honest login are small, so honest clients do not notice.

An address has a limited number of places. Its further connections wait for one, in the order of their arrival: behind a
load balancer, all clients have one address, and after a restart they all come at once.

Their time on the event loop is limited by the run queue for logins (`node/process/scheduler.py`).
"""

import asyncio
import math
from collections import Counter, OrderedDict
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final, Protocol

from ...base.budget import Budget
from ...node.process.open_files import waiting_logins_max

BYTES_MAX: Final = 32 * 1024 * 1024
"""For the requests of all unauthenticated connections of a listener together."""
SECONDS_MAX: Final = 10.0
_SWEEP_SECONDS: Final = 1.0


class UnauthenticatedConnection(Protocol):
    """A connection without a login."""

    def abort(self, reason: str) -> None:
        """Closes the connection at once. It then reports to `UnauthenticatedLimits.left`."""


@dataclass(slots=True)
class _Entry:
    host: str
    since: float  # when its time for the login begins, at the earliest
    on_place: Callable[[], None] | None = None  # None: it has a place


class UnauthenticatedLimits:
    """The connections to one listener whose clients have not logged in."""

    def __init__(self, per_ip_max: int, seconds_max: float = SECONDS_MAX, bytes_max: int = BYTES_MAX) -> None:
        self._loop = asyncio.get_running_loop()
        self._per_ip_max = per_ip_max
        self._seconds_max = seconds_max
        self.memory: Final = Budget("kafka_logins", bytes_max, factor=3, close=self._close)
        self._entries: dict[UnauthenticatedConnection, _Entry] = {}
        self._per_ip: Counter[str] = Counter()  # those that have a place
        self._queues: dict[str, OrderedDict[UnauthenticatedConnection, _Entry]] = {}  # the others, by address
        self._queued = 0
        self._queued_max = waiting_logins_max() or math.inf
        self._sweep: asyncio.TimerHandle | None = None

    def __len__(self) -> int:
        return len(self._entries)

    def arrived(
        self, connection: UnauthenticatedConnection, host: str, on_place: Callable[[], None], served_from: float = 0.0
    ) -> str | None:
        """Counts a new connection. Returns the reason to close it at once, or None if it may stay.

        :param on_place: called when the connection gets its place, if `is_queued` is true now
        :param served_from: when the broker begins to read from it, by the event loop's clock, if that is not now
        """
        entry = self._entries[connection] = _Entry(host, max(served_from, self._loop.time()))
        if self._sweep is None:
            self._sweep = self._loop.call_later(_SWEEP_SECONDS, self._close_late)
        if self._per_ip[host] < self._per_ip_max:
            self._per_ip[host] += 1
            return None
        entry.on_place = on_place
        self._queues.setdefault(host, OrderedDict())[connection] = entry
        self._queued += 1
        if self._queued > self._queued_max:
            return f"{self._queued_max} connections wait for a login already; raise the limit of open files"
        return None

    def is_queued(self, connection: UnauthenticatedConnection) -> bool:
        """Returns True if its address has no place for it yet. Until then it must not be served."""
        entry = self._entries.get(connection)
        return entry is not None and entry.on_place is not None

    def left(self, connection: UnauthenticatedConnection) -> None:
        """Forgets a connection that is closed, or whose client has logged in. May be called again."""
        entry = self._entries.pop(connection, None)
        if entry is None:
            return
        self.memory.release(connection)
        if entry.on_place is not None:
            self._dequeue(entry.host, connection)
        elif entry.host in self._queues:
            self._give_place(self._dequeue(entry.host, next(iter(self._queues[entry.host]))))
        else:
            self._per_ip[entry.host] -= 1
            if not self._per_ip[entry.host]:
                del self._per_ip[entry.host]

    def _dequeue(self, host: str, connection: UnauthenticatedConnection) -> _Entry:
        entry = self._queues[host].pop(connection)
        self._queued -= 1
        if not self._queues[host]:
            del self._queues[host]
        return entry

    def _give_place(self, entry: _Entry) -> None:
        assert entry.on_place is not None
        self._loop.call_soon(entry.on_place)
        entry.on_place = None
        entry.since = max(entry.since, self._loop.time())

    def held(self, connection: UnauthenticatedConnection, size: int) -> None:
        """Records how much memory the requests of one connection take now."""
        self.memory.set(connection, self._entries[connection].host, size)
        if self.memory.is_exceeded:
            self._loop.call_soon(self.memory.shed)  # not now: the caller is in the middle of reading

    def _close(self, connection: UnauthenticatedConnection, reason: str) -> None:
        self.left(connection)
        connection.abort(reason)

    def _close_late(self) -> None:
        self._sweep = None
        late = self._loop.time() - self._seconds_max
        for connection, entry in tuple(self._entries.items()):
            if entry.since <= late and entry.on_place is None:
                self.left(connection)
                connection.abort(f"it has not logged in within {self._seconds_max:g} s")
        if self._entries:
            self._sweep = self._loop.call_later(_SWEEP_SECONDS, self._close_late)

    def stop(self) -> None:
        """Stops closing connections whose time for a login has run out."""
        if self._sweep is not None:
            self._sweep.cancel()
