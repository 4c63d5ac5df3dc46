"""A clock that only moves when a test moves it."""


class FakeClock:
    """See `klamm.base.clock.Clock`."""

    def __init__(self, wall_ms: int = 1_700_000_000_000, *, now_ms: int = 0) -> None:
        self.now_ms = now_ms  # monotonic
        self._wall_offset_ms = wall_ms - now_ms

    def monotonic_ms(self) -> int:
        return self.now_ms

    def wall_ms(self) -> int:
        return self.now_ms + self._wall_offset_ms

    def advance(self, milliseconds: int) -> None:
        """Lets time pass."""
        self.now_ms += milliseconds

    def jump(self, milliseconds: int) -> None:
        """Sets the wall clock forward or back."""
        self._wall_offset_ms += milliseconds
