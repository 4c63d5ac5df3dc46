"""What some processes use: processor time and memory."""

from __future__ import annotations

import time
from collections.abc import Iterable
from pathlib import Path
from typing import Final

import psutil
from klamm.deploy.local import LocalCluster

WINDOW_S: Final = 1.5


class Usage:
    """Of all these processes together."""

    def __init__(self, pids: Iterable[int]) -> None:
        self._processes = [psutil.Process(pid) for pid in pids]

    @classmethod
    def of(cls, cluster: LocalCluster) -> Usage:
        return cls({node.pid for node in cluster.nodes() if node.pid is not None})

    def processor_s(self) -> float:
        """From Linux's scheduler, which counts nanoseconds. Its other counters have steps of 10 ms."""
        total_ns = 0
        for process in self._processes:
            for task in Path(f"/proc/{process.pid}/task").iterdir():
                try:
                    total_ns += int((task / "schedstat").read_text().split()[0])
                except OSError:
                    continue  # the thread has ended
        return total_ns / 1e9

    def memory_mb(self) -> float:
        """Shared pages count once."""
        return sum(process.memory_full_info().pss for process in self._processes) / 1e6

    def idle_percent(self) -> float:
        """Of one core, while this program does nothing."""
        before_s, began_s = self.processor_s(), time.monotonic()
        time.sleep(WINDOW_S)
        return 100 * (self.processor_s() - before_s) / (time.monotonic() - began_s)
