"""Ages the locks of share groups, and the pauses between attempts."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from ...shares.lender import LocalLender


class ShareAgeing:
    """Locks and pauses end with the leadership. So, unlike other things, each is aged once, and only where it is."""

    def __init__(self, lender: LocalLender) -> None:
        self._lender = lender
        self._last_began_ms = 0

    def apply(self, began_ms: int, duration_ms: int) -> None:
        """The kit repeats an advance until all its effects are there."""
        if began_ms <= self._last_began_ms:
            return
        self._last_began_ms = began_ms
        for led in tuple(self._lender.partitions):
            if led.state.core is not None:
                led.state.core.age(duration_ms, self._lender.clock.monotonic_ms())
                led.changed()
