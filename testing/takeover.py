"""Follows the programs that take over a dead one's work, to tell when a wait of the test can get no further. Pure.

All times are seconds of the monotonic clock that the kit shares with the brokers.
"""

import math
from collections.abc import Collection, Mapping
from typing import Final

from ..faults.seen_request import SeenRequest

_RECORD_APIS: Final = ("Produce", "Fetch", "ShareFetch")
_STARTED_APIS: Final = (*_RECORD_APIS, "OffsetFetch")  # offsets in an open transaction stop a consumer at OffsetFetch
_SETTLE_SECONDS: Final = 1.0
_STALL_SECONDS: Final = 2.0
_POLL_GAP_SECONDS_MAX: Final = 1.0


class Takeover:
    """The time since a program's death. Its successors are the processes that were not running then."""

    def __init__(self, survivor_pids: Collection[int], now_s: float) -> None:
        self._survivor_pids = survivor_pids
        self._observed_s = now_s
        self._unfinished_s = now_s  # when a successor was last seen starting, or a group rebalancing
        self._last_record_s = now_s
        self._wait_began_s = now_s
        self._polled_s = -math.inf

    @property
    def is_complete(self) -> bool:
        """True if the successors have had a moment to work with their partitions."""
        return self._observed_s - self._unfinished_s >= _SETTLE_SECONDS

    @property
    def has_stalled_wait(self) -> bool:
        """True if the test has been waiting for a while after the takeover, and no record was written or read."""
        since_s = max(self._unfinished_s, self._last_record_s, self._wait_began_s)
        return min(self._polled_s, self._observed_s) - since_s >= _STALL_SECONDS

    def note_poll(self, now_s: float) -> None:
        """Notes that the test is in one of the kit's waits."""
        if now_s - self._polled_s > _POLL_GAP_SECONDS_MAX:
            self._wait_began_s = now_s
        self._polled_s = now_s

    def observe(
        self,
        requests: Collection[SeenRequest],
        ports_by_pid: Mapping[int, set[int]],
        now_s: float,
        *,
        is_rebalancing: bool,
    ) -> None:
        """Notes how far the running programs have got."""
        started_ports = {request.port for request in requests if request.api in _STARTED_APIS}
        successors = (ports for pid, ports in ports_by_pid.items() if pid not in self._survivor_pids)
        if is_rebalancing or any(started_ports.isdisjoint(ports) for ports in successors):
            self._unfinished_s = now_s
        for request in requests:
            if request.api in _RECORD_APIS and not request.is_routine:
                self._last_record_s = max(self._last_record_s, request.answered or request.began)
        self._observed_s = now_s
