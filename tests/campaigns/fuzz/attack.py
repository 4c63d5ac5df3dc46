"""An attack on one cluster. It opens many connections at a time, called visits, until enough requests were sent."""

import asyncio
import gc
import itertools
import os
import re
import sys
from collections.abc import Sequence
from dataclasses import dataclass, field
from time import process_time
from typing import Final

import psutil
from klamm.broker.coordination import keys
from klamm.broker.kafka.table import APIS

from campaigns.fuzz.plan import Leaves, Plan, Visit, Who
from campaigns.fuzz.target import Target
from campaigns.fuzz.visitor import REFUSED, Visitor

VISITS_AT_ONCE: Final = 100
SLOW_S: Final = 1.0
"""Processor time that one group of visits may take. A single request must take less."""
MEMORY_BYTES: Final = 100 * 1024 * 1024
"""How far one group of visits may raise the peak of the memory in use."""
_ROUND_S: Final = 0.02
_ROUNDS_PER_CHECK: Final = 10
_WAIT_S_MAX: Final = 420.0
"""Longer than any time that a client can ask a broker to wait, except for groups."""
_MAY_WAIT: Final = frozenset({"join_group", "sync_group"})
_DAYS_S: Final = 2 * 86_400.0
"""After this time, a broker has forgotten every client that is gone."""
_EXPIRY_S: Final = 700.0
_PROCESS: Final = psutil.Process()  # simulations replace the process id
_PATH: Final = re.compile(r'File "([^"]+)", line (\d+)')


@dataclass(slots=True)
class Fault:
    """Something that a broker should never do."""

    text: str
    visits: Sequence[Visit]  # one of them has caused it
    count: int = 1


@dataclass(frozen=True, slots=True)
class Memory:
    """What the process holds once all attackers are gone and forgotten."""

    frames: int
    blocks: int
    resident_bytes: int


@dataclass(slots=True)
class Report:
    """The outcome of an attack."""

    frames: int = 0  # that the broker has read
    visits: int = 0
    faults: dict[str, Fault] = field(default_factory=dict)  # by `kind_of`
    memory: list[Memory] = field(default_factory=list)

    def note(self, text: str, visits: Sequence[Visit]) -> None:
        """Adds a fault, or counts one that is known."""
        known = self.faults.get(kind_of(text))
        if known is None:
            self.faults[kind_of(text)] = Fault(text, visits)
        else:
            known.count += 1


def kind_of(violation: str) -> str:
    """Returns a key for the violation's cause: the place where it was raised, or its text without numbers."""
    places = _PATH.findall(violation)
    if places:
        return "{}:{}".format(*places[-1])
    return violation.partition(";")[0] if violation.startswith(REFUSED) else re.sub(r"\d+", "0", violation)


class Attack:
    """Runs in the broker's simulated process."""

    def __init__(self, target: Target, who: Who, plan: Plan, report: Report, *, slow_s: float = SLOW_S) -> None:
        self._target = target
        self._who = who
        self._plan = plan
        self._report = report
        self._slow_s = slow_s
        self._numbers = itertools.count()
        self._waiting: list[tuple[Visit, Visitor]] = []
        self._peak_bytes = 0

    async def run(self, frames: int) -> None:
        """Sends at least this number of requests, and waits until the broker has finished with them."""
        until = self._report.frames + frames
        for number in itertools.count():
            if self._report.frames >= until:
                break
            await self._round()
            if not number % _ROUNDS_PER_CHECK:
                self._leave()
                gc.collect(1)
                if self._who is not Who.ADMIN and not await self._target.neighbour.is_served():
                    self._report.note("the neighbour is not served", ())
        await self._settle()

    async def _round(self) -> None:
        visits = [self._plan.visit(next(self._numbers)) for _ in range(VISITS_AT_ONCE)]
        begun_s, kernel_before_s = process_time(), os.times().system
        visitors = []
        for visit in visits:
            visitor = self._target.begin(visit, self._who)
            if visit.leaves is Leaves.AT_ONCE:
                visitor.leave()
            visitors.append(visitor)
        await asyncio.sleep(_ROUND_S)
        for visit, visitor in zip(visits, visitors, strict=True):
            self._report.frames += _taken(visit, visitor)
            if visit.leaves is Leaves.NEVER or visitor.waits:
                self._waiting.append((visit, visitor))
            else:
                visitor.leave()
        self._report.visits += len(visits)
        seconds = process_time() - begun_s
        if seconds > self._slow_s:
            kernel_s = os.times().system - kernel_before_s
            self._target.report_violation(
                f"{len(visits)} visits took {seconds:.1f} s, {kernel_s:.1f} s of it in the kernel"
            )
        peak_bytes = _PROCESS.memory_info().rss
        if self._peak_bytes and peak_bytes > self._peak_bytes + MEMORY_BYTES:
            self._target.report_violation(f"{len(visits)} visits took {(peak_bytes - self._peak_bytes) >> 20} MiB")
        self._peak_bytes = max(self._peak_bytes, peak_bytes)
        self._collect_violations(visits)

    def _collect_violations(self, visits: Sequence[Visit]) -> None:
        self._target.check()
        for text in self._target.violations:
            self._report.note(text, visits)
        self._target.violations.clear()

    def _leave(self) -> None:
        """Clients that have their responses close their connections."""
        left = []
        for visit, visitor in self._waiting:
            if visitor.has_ended:
                continue
            if visit.leaves is Leaves.NEVER or visitor.waits:
                left.append((visit, visitor))
            else:
                visitor.leave()
        self._waiting = left

    async def _settle(self) -> None:
        """Waits for every response. Nothing may then be left of the clients."""
        for _ in range(int(_WAIT_S_MAX / 10)):
            self._leave()
            if not self._waiting:
                break
            await asyncio.sleep(10)
        for visit, visitor in self._waiting:
            if self._who is Who.UNAUTHENTICATED and not visitor.has_logged_in:
                self._report.note("an unauthenticated client may stay", [visit])
            running = visitor.protocol._running
            if running and not visit.has_unread_responses and running[0].route.api.name not in _MAY_WAIT:
                self._report.note(f"{running[0].route.api.name} never responds", [visit])
            visitor.leave()
        self._waiting.clear()
        await asyncio.sleep(2)
        left = self._target.settled()
        if left is not None:
            self._report.note(f"clients have left behind {left}", ())
        self._collect_violations(())

    async def measure(self) -> None:
        """Lets the broker forget its clients, and notes how much memory is in use."""
        loop = self._target.world.loop
        loop.now_s += _DAYS_S
        await self._target.neighbour.until_served()
        await asyncio.sleep(_EXPIRY_S)
        await self._target.neighbour.until_served()
        loop.tasks = [task for task in loop.tasks if not task.done()]  # the simulator keeps up to thousands of them
        keys._cached_java_hash.cache_clear()  # it has a limit, which millions of requests do not reach
        gc.collect()
        resident_bytes = _PROCESS.memory_info().rss
        self._report.memory.append(Memory(self._report.frames, sys.getallocatedblocks(), resident_bytes))
        self._collect_violations(())


def _taken(visit: Visit, visitor: Visitor) -> int:
    """How many requests of a visit the broker has read: none after the one for which it has closed the connection."""
    if not visitor.is_closing() or visitor.expected is None:
        return len(visit.frames) if not visitor.is_closing() else 1
    return min(len(visit.frames), len(visit.frames) - len(visitor.expected) + 1)


assert {api.name for api in APIS.values()} >= _MAY_WAIT
