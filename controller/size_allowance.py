"""Lengthens the default timeouts of broker sessions and of Raft in a cluster with many partitions. Pure.

One command can change every partition, and a controller does nothing else while it decides or applies it. In a large
cluster on slow machines, this takes longer than the timeouts that suit a small cluster. Healthy brokers would be
fenced, and fencing them would change every partition again.

The added time, the "allowance", delays only the replacement of a node that hangs or is isolated. A crash is noticed as
quickly as before, because it breaks the node's connections.
"""

from collections.abc import Callable
from typing import Final

from ..base.clock import Clock

SMALL_CLUSTER_PARTITIONS: Final = 1_000
"""A cluster with up to this many partitions gets no allowance. Each further partition adds one millisecond."""
ALLOWANCE_MS_MAX: Final = 5_000
PARTITIONS_PER_MS: Final = 10
"""A very large cluster gets more than `ALLOWANCE_MS_MAX`. While the active controller decides, it sends no heartbeats.
If the others replaced it for that, the next one would take just as long, and the command would never be committed.
"""
HOLD_MS: Final = 60_000
"""How long the allowance is kept after partitions were deleted, because the brokers are still busy removing them."""


class SizeAllowance:
    """Computes the allowance from the current number of partitions. Each controller has one."""

    def __init__(self, clock: Clock, partition_count: Callable[[], int]) -> None:
        self._clock = clock
        self._partition_count = partition_count
        self._allowance_ms = 0
        self._needed_at_ms = 0  # when the cluster was last large enough for `_allowance_ms`

    def current_ms(self) -> int:
        """Returns the milliseconds to add to a timeout now."""
        now_ms = self._clock.monotonic_ms()
        partitions = self._partition_count()
        further_partitions = max(0, partitions - SMALL_CLUSTER_PARTITIONS)
        needed_ms = min(further_partitions, max(ALLOWANCE_MS_MAX, partitions // PARTITIONS_PER_MS))
        if needed_ms >= self._allowance_ms or now_ms - self._needed_at_ms >= HOLD_MS:
            self._allowance_ms = needed_ms
            self._needed_at_ms = now_ms
        return self._allowance_ms


def no_allowance() -> int:
    """Returns 0. It replaces `SizeAllowance.current_ms` for a session timeout that the operator has set."""
    return 0
