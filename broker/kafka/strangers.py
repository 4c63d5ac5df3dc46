"""Limits for clients that have not logged in yet, so that they cannot take what those who have logged in need.

They get little time, and little memory: when it runs out, the ones that hold the most of it are disconnected. So those
whose requests are small, as they are in every honest login, do not notice.

They also take turns. If thousands log in at once, a request of a client that has logged in waits for a few of them, not
for all. And on a busy broker, they still get their share.

After each turn, the broker offers its processor to other programs. On a machine with few cores, a flood of logins would
otherwise keep the clients that run there waiting for the broker's whole time slice.
"""

from __future__ import annotations

import asyncio
import os
import time
from collections import Counter, deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final, Protocol

BYTES_MAX: Final = 32 * 1024 * 1024
"""For the requests of all strangers at a listener together."""
SECONDS_MAX: Final = 10.0
_SWEEP_SECONDS: Final = 1.0
_SHARE: Final = 0.25
"""A turn serves one stranger, and more for this share of the time that others have had: a fifth of a busy broker."""
_PAUSE: Final = 0.5
"""A stranger needs no turn if the broker has paused after the last one, for this share of the time which that took."""
_KEPT_SECONDS: Final = 0.0005
"""A program that keeps the processor for longer than this is busy with more than a request."""
_NO_OFFER_FACTOR: Final = 10
"""After that, there is no offer for this many times as long: strangers must not hand the broker's time to others."""


class Stranger(Protocol):
    """A connection without a login."""

    def abort(self, reason: str) -> None:
        """Closes the connection at once. It then reports to `Strangers.left`."""


@dataclass(slots=True)
class _Visit:
    host: str
    since: float
    held_bytes: int = 0


class Strangers:
    """The connections to one listener whose clients have not logged in."""

    def __init__(self, per_ip_max: int, seconds_max: float = SECONDS_MAX, bytes_max: int = BYTES_MAX) -> None:
        self._loop = asyncio.get_running_loop()
        self._per_ip_max = per_ip_max
        self._seconds_max = seconds_max
        self._bytes_max = bytes_max
        self._visits: dict[Stranger, _Visit] = {}
        self._per_ip: Counter[str] = Counter()
        self._held_bytes = 0
        self._waiting: deque[Callable[[], None]] = deque()
        self._waiting_first: deque[Callable[[], None]] = deque()
        # These are by perf_counter. uvloop's clock counts whole milliseconds, and a stranger takes a tenth of one.
        self._others_since: float | None = None  # since when others have had the event loop; None: no turn is due
        self._pause_ends = 0.0
        self._next_offer = 0.0
        self._sweep: asyncio.TimerHandle | None = None

    def __len__(self) -> int:
        return len(self._visits)

    def arrived(self, stranger: Stranger, host: str, served_from: float = 0.0) -> str | None:
        """Counts a new connection. Returns the reason to close it at once, or None if it may try to log in.

        :param served_from: when the broker begins to read from it, by the event loop's clock, if that is not now
        """
        self._visits[stranger] = _Visit(host, max(served_from, self._loop.time()))
        self._per_ip[host] += 1
        if self._sweep is None:
            self._sweep = self._loop.call_later(_SWEEP_SECONDS, self._close_late)
        if self._per_ip[host] > self._per_ip_max:
            return f"max.connections.per.ip.before.login is {self._per_ip_max}"
        return None

    def left(self, stranger: Stranger) -> None:
        """Forgets a connection that is closed, or whose client has logged in. May be called again."""
        visit = self._visits.pop(stranger, None)
        if visit is None:
            return
        self._held_bytes -= visit.held_bytes
        self._per_ip[visit.host] -= 1
        if not self._per_ip[visit.host]:
            del self._per_ip[visit.host]

    def served_at_once(self, serve: Callable[[int], None], byte_count: int) -> bool:
        """Calls `serve(byte_count)` if this stranger comes alone. False: it has to wait for a turn."""
        begun = time.perf_counter()
        if self._others_since is not None or begun < self._pause_ends:
            return False
        serve(byte_count)
        ended = time.perf_counter()
        self._pause_ends = ended + (ended - begun) * _PAUSE
        self._offer_processor()
        return True

    def wait_for_turn(self, serve: Callable[[], None], *, has_begun: bool) -> None:
        """Calls `serve` soon, but only a few strangers in each turn of the event loop.

        :param has_begun: the client is in the middle of its login. It goes first: if there are more logins than the
            broker can serve, some must succeed, instead of all running out of time.
        """
        (self._waiting_first if has_begun else self._waiting).append(serve)
        if self._others_since is None:
            self._others_since = time.perf_counter()
            self._loop.call_soon(self._take_turn)

    def _take_turn(self) -> None:
        assert self._others_since is not None
        begun = time.perf_counter()
        ends = begun + (begun - self._others_since) * _SHARE
        try:
            while waiting := self._waiting_first or self._waiting:
                waiting.popleft()()
                if time.perf_counter() >= ends:
                    break
        finally:
            self._offer_processor()
            self._others_since = None
            if self._waiting_first or self._waiting:
                self._others_since = time.perf_counter()
                self._loop.call_soon(self._take_turn)

    def _offer_processor(self) -> None:
        """Takes about a microsecond if nobody waits for it."""
        offered = time.perf_counter()
        if offered < self._next_offer:
            return
        os.sched_yield()
        away = time.perf_counter() - offered
        if away > _KEPT_SECONDS:
            self._next_offer = offered + away * _NO_OFFER_FACTOR

    def held(self, stranger: Stranger, size: int) -> None:
        """Records how much memory the requests of one connection take now."""
        visit = self._visits[stranger]
        self._held_bytes += size - visit.held_bytes
        visit.held_bytes = size
        if self._held_bytes > self._bytes_max:
            self._loop.call_soon(self._free_memory)  # not now: the caller is in the middle of reading

    def _free_memory(self) -> None:
        for stranger, _ in sorted(self._visits.items(), key=lambda each: -each[1].held_bytes):
            if self._held_bytes <= self._bytes_max:
                break
            self.left(stranger)
            stranger.abort("it has not logged in, and the memory for such clients is used up")

    def _close_late(self) -> None:
        self._sweep = None
        late = self._loop.time() - self._seconds_max
        for stranger, visit in tuple(self._visits.items()):
            if visit.since <= late:
                self.left(stranger)
                stranger.abort(f"it has not logged in within {self._seconds_max:g} s")
        if self._visits:
            self._sweep = self._loop.call_later(_SWEEP_SECONDS, self._close_late)

    def stop(self) -> None:
        """Ends the watch over late clients."""
        if self._sweep is not None:
            self._sweep.cancel()
