"""Timeouts that grow, for calls that are repeated until they succeed.

A short timeout lets a caller leave a peer that hangs. But if the peer is only slow, every attempt fails, and nothing
gets done. So a timeout doubles while it keeps expiring, and then follows the time that the responses take, much like
TCP's retransmission timeout (RFC 6298). One quick response makes it short again.
"""

import asyncio
from collections.abc import Hashable
from typing import Final, NamedTuple, Self

FAILOVER_MS: Final = 5_000
"""A timeout grows only once it has kept expiring for this long. With default settings, a node that hangs has been
replaced by then, so its callers turn to the successor as soon as they would with a fixed timeout."""
TIMEOUT_MS_MAX: Final = 60_000
_EXPIRED: Final = 0.9
"""An attempt that takes this share of its time has expired: servers give up a little before their callers."""
_KEYS_MAX: Final = 1_000


class _Slow(NamedTuple):
    timeout_ms: int
    since_s: float  # when the first attempt began that was too slow


class GrowingTimeouts:
    """The timeouts of one caller. Lives on one event loop.

    with timeouts.attempt(broker_id, 1_000) as attempt:
        await ask(broker_id, attempt.timeout_ms)
    """

    def __init__(self) -> None:
        self._slow: dict[Hashable, _Slow] = {}

    def attempt(self, key: Hashable, initial_ms: float) -> Attempt:
        """Begins an attempt. `key` must tell apart calls whose times differ, such as those to different brokers."""
        slow = self._slow.get(key)
        return Attempt(self, key, int(initial_ms), 0 if slow is None else slow.timeout_ms)

    def _ended(self, attempt: Attempt, *, has_response: bool) -> None:
        took_ms = attempt.took_ms()
        is_expired = took_ms >= _EXPIRED * attempt.timeout_ms
        if not is_expired and not has_response:
            return  # it has failed for another reason, or was cancelled
        known = self._slow.pop(attempt.key, None) or _Slow(0, attempt.began_s)
        if is_expired:
            grows = 1000 * (attempt.began_s - known.since_s) + took_ms >= FAILOVER_MS
            timeout_ms = max(known.timeout_ms, 2 * attempt.timeout_ms if grows else 0)
        elif (timeout_ms := 2 * took_ms) <= attempt.initial_ms:
            return
        self._slow[attempt.key] = _Slow(min(timeout_ms, TIMEOUT_MS_MAX), known.since_s)
        if len(self._slow) > _KEYS_MAX:
            del self._slow[next(iter(self._slow))]


class Attempt:
    """One call, which may take `timeout_ms`. As a context, it has had a response unless an exception ends it."""

    def __init__(self, timeouts: GrowingTimeouts, key: Hashable, initial_ms: int, grown_ms: int) -> None:
        self._timeouts = timeouts
        self._now_s = asyncio.get_running_loop().time
        self.key: Final = key
        self.initial_ms: Final = initial_ms
        self.timeout_ms: Final = max(initial_ms, grown_ms)
        self.began_s: Final = self._now_s()

    def took_ms(self) -> int:
        return round(1000 * (self._now_s() - self.began_s))

    def end(self, *, has_response: bool) -> None:
        """Ends the attempt, for a caller that cannot use `with`, or that gets its failures as values."""
        self._timeouts._ended(self, has_response=has_response)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        self.end(has_response=error_type is None)
