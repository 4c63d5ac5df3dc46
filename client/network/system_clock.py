"""The real clock. All code that needs the time gets it from such an object."""

import time

from ...base.real_time import monotonic_ns


class SystemClock:
    """Like `cluster.clock.Clock`. It is repeated here because the client does not import `cluster`."""

    def monotonic_ms(self) -> int:
        """Returns milliseconds since a fixed point. It never goes back."""
        return monotonic_ns() // 1_000_000

    def wall_ms(self) -> int:
        """Returns milliseconds since 1970 (UTC). It can jump."""
        return time.time_ns() // 1_000_000
