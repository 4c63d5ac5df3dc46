"""The time that a large cluster adds to the default timeouts of sessions and of Raft. Pure.

One command can change every partition, and each controller applies it without a pause. On a slow machine, that takes
longer than the timeouts that suit a small cluster. A needless fence would then change every partition again.

A process that has ended is noticed by its connections, so the allowance delays only the replacement of a node that
hangs or is cut off.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from ..cluster.clock import Clock

SMALL_CLUSTER_PARTITIONS: Final = 1_000
"""Up to this size, nothing is added. Each further partition adds a millisecond."""
ALLOWANCE_MS_MAX: Final = 5_000
HOLD_MS: Final = 60_000
"""How long the allowance stays after partitions were deleted, because the brokers are busy removing them."""


class SizeAllowance:
    """One per controller."""

    def __init__(self, clock: Clock, partition_count: Callable[[], int]) -> None:
        self._clock = clock
        self._partition_count = partition_count
        self._allowance_ms = 0
        self._needed_at_ms = 0  # when the cluster was last large enough for `_allowance_ms`

    def current_ms(self) -> int:
        """Returns the milliseconds to add to a timeout now."""
        now_ms = self._clock.monotonic_ms()
        further_partitions = max(0, self._partition_count() - SMALL_CLUSTER_PARTITIONS)
        needed_ms = min(further_partitions, ALLOWANCE_MS_MAX)
        if needed_ms >= self._allowance_ms or now_ms - self._needed_at_ms >= HOLD_MS:
            self._allowance_ms = needed_ms
            self._needed_at_ms = now_ms
        return self._allowance_ms


def no_allowance() -> int:
    """Stands in for `SizeAllowance.current_ms` where the operator has set the timeout."""
    return 0
