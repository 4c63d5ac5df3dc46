"""The machine's clocks."""

import time


class SystemClock:
    """The `Clock` of every server process (base/clock.py says what its two readings are for)."""

    __slots__ = ()

    def monotonic_ms(self) -> int:
        return time.monotonic_ns() // 1_000_000

    def wall_ms(self) -> int:
        return time.time_ns() // 1_000_000
