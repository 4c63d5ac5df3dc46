"""Samples what each process holds: memory, file descriptors, threads, tasks and objects. It needs Linux's /proc.

SIGUSR1 makes a node or a client program log its numbers of tasks, objects and entries. Each start of a process begins
a new life, with series of its own.
"""

import asyncio
import os
import re
import signal
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from campaigns.soak.trend import Point

_CENSUS: Final = re.compile(rb" census tasks=(\d+) blocks=(\d+) kinds=(\S*)(?: tables=(\S*))?")
_TABLE: Final = re.compile(r"(\w+\.\w+):(\d+)")
_MEMORY: Final = re.compile(rb"^(Rss|Anonymous): +(\d+) kB", re.MULTILINE)
_CENSUS_WAIT_S_MAX: Final = 30.0

MEMORY: Final = "resident memory"
ANONYMOUS: Final = "anonymous memory"
DESCRIPTORS: Final = "file descriptors"
THREADS: Final = "threads"
TASKS: Final = "tasks"
BLOCKS: Final = "allocated blocks"
METRICS: Final = (MEMORY, ANONYMOUS, DESCRIPTORS, THREADS, TASKS, BLOCKS)


@dataclass
class Life:
    """The samples of one process, by metric."""

    pid: int
    series: dict[str, list[Point]] = field(default_factory=lambda: defaultdict(list))


@dataclass
class Watched:
    """A node or a client, over all its restarts."""

    pid: Callable[[], int | None]
    log: Path  # where it writes its census
    lives: list[Life] = field(default_factory=list)
    kinds: str = ""  # the kinds of tasks in the last census
    tables: dict[str, list[Point]] = field(default_factory=dict)  # the sizes of the largest ones, in the last life
    _read_bytes: int = 0
    _has_census: threading.Event = field(default_factory=threading.Event)

    def sample(self, now_s: float) -> None:
        """Records what /proc and the last census say, and asks for the next census. Skips a process that is gone."""
        pid = self.pid()
        if pid is None:
            return
        try:
            values = _read_proc(pid)
            self._read_census(now_s)
            _ask_for_census(pid)
        except FileNotFoundError, ProcessLookupError:
            return
        if not self.lives or self.lives[-1].pid != pid:
            self.lives.append(Life(pid))
            self.tables.clear()
        self._add(now_s, values)

    def ask_for_census(self) -> None:
        """:raises FileNotFoundError, ProcessLookupError: the process has just ended"""
        if (pid := self.pid()) is not None:
            _ask_for_census(pid)

    async def next_sample(self) -> None:
        """Waits until the next census has been read."""
        self._has_census.clear()
        await asyncio.to_thread(self._has_census.wait, _CENSUS_WAIT_S_MAX)

    def _add(self, now_s: float, values: Mapping[str, float]) -> None:
        for metric, value in values.items():
            self.lives[-1].series[metric].append((now_s, value))

    def _read_census(self, now_s: float) -> None:
        with self.log.open("rb") as log:
            log.seek(self._read_bytes)
            text = log.read()
        complete_lines = text[: text.rfind(b"\n") + 1]
        self._read_bytes += len(complete_lines)
        for tasks, blocks, kinds, tables in _CENSUS.findall(complete_lines):
            self.kinds = kinds.decode()
            if self.lives:
                self._add(now_s, {TASKS: int(tasks), BLOCKS: int(blocks)})
                for name, size in _TABLE.findall(tables.decode()):
                    self.tables.setdefault(name, []).append((now_s, int(size)))
        if _CENSUS.search(complete_lines):
            self._has_census.set()


def _ask_for_census(pid: int) -> None:
    """A process that is still starting, or is about to end, has no handler, and the signal would kill it."""
    caught = int(Path(f"/proc/{pid}/status").read_text().partition("SigCgt:")[2].split()[0], 16)
    if caught & 1 << (signal.SIGUSR1 - 1):
        os.kill(pid, signal.SIGUSR1)


def _read_proc(pid: int) -> dict[str, float]:
    """:raises FileNotFoundError, ProcessLookupError: the process has ended"""
    folder = Path(f"/proc/{pid}")
    memory = {name: 1024 * int(size) for name, size in _MEMORY.findall((folder / "smaps_rollup").read_bytes())}
    if not memory:
        raise ProcessLookupError(pid)  # a zombie has no memory
    return {
        MEMORY: memory[b"Rss"],
        ANONYMOUS: memory[b"Anonymous"],
        DESCRIPTORS: len(os.listdir(folder / "fd")),
        THREADS: len(os.listdir(folder / "task")),
    }


class Sampler:
    """Samples all watched processes from a thread of its own."""

    def __init__(self, interval_s: float) -> None:
        self._interval_s = interval_s
        self.watched: dict[str, Watched] = {}
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._run, name="sampler")

    def watch(self, name: str, pid: Callable[[], int | None], log: Path) -> None:
        self.watched[name] = Watched(pid, log)

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        self._stopping.set()
        if self._thread.is_alive():
            self._thread.join()

    def _run(self) -> None:
        started = time.monotonic()
        while not self._stopping.wait(self._interval_s - (time.monotonic() - started) % self._interval_s):
            for each in list(self.watched.values()):
                each.sample(time.monotonic() - started)
