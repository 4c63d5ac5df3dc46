"""Limits the replication of throttled partitions, with one quota for a broker's leaders and one for its followers.

The rate is that of KIP-73. All that is copied of a throttled partition counts, but only replicas that are not in sync
wait. Pure.
"""

from typing import Final

from ....base.clock import Clock
from ....cluster.config_key import LONG_MAX

BURST_MS: Final = 500
"""So much may be sent ahead of the rate, so that copying does not stop after each message."""
REMEMBERED_MS: Final = 10_000
"""What in-sync replicas have used delays others for no longer than this."""


class ReplicationQuota:
    """Bytes that were copied ahead of the rate are owed, and time pays for them."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._bytes_per_second = LONG_MAX
        self._owed_bytes = 0.0
        self._paid_at_ms = clock.monotonic_ms()

    @property
    def bytes_per_second(self) -> int:
        """At least 1, so that a rate of 0 still ends; LONG_MAX: no limit."""
        return self._bytes_per_second

    def set_rate(self, bytes_per_second: int) -> None:
        self._pay()
        self._bytes_per_second = max(1, bytes_per_second)

    def record(self, size_bytes: int, *, in_sync: bool) -> None:
        """Counts bytes of a throttled partition that were copied."""
        self._pay()
        owed_bytes = self._owed_bytes + size_bytes
        if in_sync:
            owed_bytes = max(self._owed_bytes, min(owed_bytes, self._bytes_per_second * REMEMBERED_MS / 1000))
        self._owed_bytes = owed_bytes

    def pause_ms(self) -> int:
        """Returns how long a replica that is not in sync has to wait; 0: not at all."""
        self._pay()
        owed_ms = self._owed_bytes * 1000 / self._bytes_per_second
        return 0 if owed_ms <= BURST_MS else round(owed_ms)

    def _pay(self) -> None:
        now_ms = self._clock.monotonic_ms()
        self._owed_bytes = max(0.0, self._owed_bytes - self._bytes_per_second * (now_ms - self._paid_at_ms) / 1000)
        self._paid_at_ms = now_ms
