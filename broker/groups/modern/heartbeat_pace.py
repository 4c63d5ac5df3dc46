"""How often the members of KIP-848 groups send heartbeats. Pure.

A partition moves with two heartbeats: one tells its owner to give it up, a later one tells the next owner that it has
it. At the configured interval a new member would wait for many seconds. So the coordinator asks for short intervals
when a group has just changed. They grow with the time since then, up to the configured one: members that are started
one after another soon have their partitions, and a group that no longer changes costs no more than before.

Many groups change at the same time when their applications are deployed. Then the intervals grow so far that a broker
gets no more than `SHORT_PER_SECOND` of these additional heartbeats.
"""

from typing import Final

SHORTEST_MS: Final = 250
SHORT_PER_SECOND: Final = 500
_QUIET_PER_INTERVAL: Final = 30
"""A group that has not changed for 30 s is asked for heartbeats every second."""


class HeartbeatPace:
    """One for all groups of a broker. Times are the clock's monotonic time in ms."""

    def __init__(self) -> None:
        self._booked_until_ms = 0.0  # short heartbeats are expected up to this time, as many as are allowed

    def interval_ms(self, changed_ms: int | None, configured_ms: int, now_ms: int) -> int:
        """Returns when to send the next heartbeat. `changed_ms` is when the group changed; None: long ago."""
        if changed_ms is None:
            return configured_ms
        wanted_ms = max(SHORTEST_MS, (now_ms - changed_ms) // _QUIET_PER_INTERVAL)
        booked_until_ms = max(self._booked_until_ms, now_ms) + 1000 / SHORT_PER_SECOND
        interval_ms = max(wanted_ms, int(booked_until_ms) - now_ms)
        if interval_ms >= configured_ms:
            return configured_ms
        self._booked_until_ms = booked_until_ms
        return interval_ms
