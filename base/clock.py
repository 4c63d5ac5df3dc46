"""The clock as an argument: code that needs the time gets one of these, so that a test can control it. Pure."""

from typing import Protocol


class Clock(Protocol):
    """Two readings of time; neither sleeps."""

    def monotonic_ms(self) -> int:
        """Returns the milliseconds since some fixed point.

        They never go back. For time-outs, lag and every order of events.
        """

    def wall_ms(self) -> int:
        """Returns the milliseconds since 1970 in UTC. They may jump. For timestamps and retention only (rule 28)."""
