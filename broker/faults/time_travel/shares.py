"""Ages the locks of share groups, and the pauses between attempts."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from ...shares.partition_manager import SharePartitionManager


class ShareTimeTravel:
    """Locks and pauses end with the leadership. So, unlike other things, each is aged once, and only where it is."""

    def __init__(self, share_manager: SharePartitionManager) -> None:
        self._share_manager = share_manager
        self._last_began_ms = 0

    def apply(self, began_ms: int, duration_ms: int) -> None:
        """The kit repeats an advance until all its effects are there."""
        if began_ms <= self._last_began_ms:
            return
        self._last_began_ms = began_ms
        for led in tuple(self._share_manager.partitions):
            if led.state.core is not None:
                led.state.core.age(duration_ms, self._share_manager.context.clock.monotonic_ms())
                led.changed()
