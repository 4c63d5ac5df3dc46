"""Measures the disk of the log folder, and logs when it becomes full or has space again.

A full disk concerns every partition and every client. So it is logged once, and then as a count now and then.
"""

import logging
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Final

from ....base.clock import Clock
from ....node.process.file_system import FileSystem
from ....proto.controller_pb2 import DISK_FULL, DISK_NEARLY_FULL, DISK_UNKNOWN, DiskState
from ..partition_log import PartitionLog
from ..segments.segment import Segment
from ..storage.disk_gauge import DiskGauge

logger = logging.getLogger(__name__)

_COUNT_MS: Final = 60_000


class DiskWatch:
    """Lives on one event loop. `measure` must be called about every half second."""

    def __init__(self, gauge: DiskGauge, file_system: FileSystem, folder: str, clock: Clock) -> None:
        self.gauge: Final = gauge
        self._listeners: list[Callable[[], None]] = []
        self._file_system = file_system
        self._folder = folder
        self._clock = clock
        self._reported_state: DiskState.ValueType = DISK_UNKNOWN
        self._count_ms = 0  # when the next count is due
        self._is_unknown = False
        self._released: dict[Segment, int] = {}  # with their sizes at that time

    def add_listener(self, on_change: Callable[[], None]) -> None:
        """Calls `on_change` whenever the state of the disk has changed."""
        self._listeners.append(on_change)

    def measure(self, logs: Iterable[PartitionLog] = ()) -> None:
        """Asks the system for the free space, and reports a change. `logs` first give back what they do not use."""
        gauge = self.gauge
        now_ms = self._clock.monotonic_ms()
        try:
            space = self._file_system.space(self._folder)
            if space is not None and gauge.would_alarm(space) and self._release_preallocations(logs):
                space = self._file_system.space(self._folder)
            self._is_unknown = False
        except OSError as error:
            space = None
            if not self._is_unknown:
                logger.warning("disk_space_unknown folder=%s error=%s", self._folder, error)
            self._is_unknown = True
        gauge.measured(space, now_ms)
        before, self._reported_state = self._reported_state, gauge.state
        if gauge.state != before:
            self._log_change(before)
            self._count_ms = now_ms + _COUNT_MS
            for listener in self._listeners:
                listener()
        elif gauge.state == DISK_FULL and now_ms >= self._count_ms:
            self._count_ms = now_ms + _COUNT_MS
            logger.warning(
                "disk_still_full folder=%s %s refused_batches=%d", self._folder, self._sizes(), gauge.refused
            )

    def _release_preallocations(self, logs: Iterable[PartitionLog]) -> bool:
        """Truncates each open segment that has grown to its own size. Returns True if there was one.

        XFS reserves up to the size of a growing file past its end, and counts that as used for minutes.
        """
        sizes = {segment: segment.size for log in logs for segment in log.segments if segment.is_open and segment.size}
        grown = [segment for segment, size in sizes.items() if self._released.get(segment) != size]
        for segment in grown:
            with suppress(OSError):  # the next append or sync reports a disk that fails
                segment.release_preallocation()
        if sizes:
            self._released = sizes
        return bool(grown)

    def _log_change(self, before: DiskState.ValueType) -> None:
        gauge = self.gauge
        if gauge.state == DISK_FULL:
            logger.error(
                "disk_full folder=%s %s action=%s",
                self._folder,
                self._sizes(),
                "clients cannot write until there is space: `klamm status` says how to make some",
            )
            return
        if before == DISK_FULL:
            refused = gauge.take_refused()
            logger.warning("disk_has_space folder=%s %s refused_batches=%d", self._folder, self._sizes(), refused)
        if gauge.state == DISK_NEARLY_FULL:
            logger.warning("disk_nearly_full folder=%s %s", self._folder, self._sizes())

    def _sizes(self) -> str:
        total, free = self.gauge.space or (-1, -1)
        return f"free_bytes={free} total_bytes={total} reserved_bytes={self.gauge.reserve_bytes}"
