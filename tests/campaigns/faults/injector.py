"""Injects faults, counts them, and keeps overlapping ones from interfering with each other.

A node is held by one fault at a time, so that it is not killed by one and paused by another. A route that two faults
have broken stays broken until both have ended.
"""

import threading
import time
import traceback
from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import replace
from random import Random
from typing import Any, Final

from klamm.deploy.machine.errors import DeployError
from klamm.deploy.machine.layout import NodeSpec

from campaigns.cluster.broken_routes import union
from campaigns.cluster.hosts import Route
from campaigns.faults.plan import PlannedFault
from campaigns.history.history import Fault
from campaigns.workload import Workload, say

CLAIM_SECONDS_MAX: Final = 60.0


class Skipped(Exception):
    """The fault is not possible at the moment, for example because no broker leads, or another fault holds the node."""


class Testbed[W: Workload]:
    """The state that all faults of a run share."""

    __test__ = False  # not a class of tests, in spite of its name

    def __init__(self, workload: W) -> None:
        self.workload = workload
        self.cluster = workload.cluster
        self.ending = threading.Event()
        """Is set when the time is up. Active faults then end as soon as they can."""
        self._changed = threading.Condition()
        self._claimed: set[str] = set()
        self._waiting_for_several = 0
        self._broken: dict[int, frozenset[Route]] = {}

    def claim(self, specs: Collection[NodeSpec]) -> AbstractContextManager[bool]:
        """Holds these nodes while the block runs. Yields False if other faults did not release them in time."""
        return self._hold({spec.name for spec in specs}, CLAIM_SECONDS_MAX)

    @contextmanager
    def exclusive(self, resource: str, seconds_max: float = 0.0) -> Iterator[None]:
        """Holds something other than a node, such as a clock. :raises Skipped: another fault holds it for too long"""
        with self._hold({f"resource {resource}"}, seconds_max) as held:
            if not held:
                raise Skipped(f"another fault holds {resource}")
            yield

    @contextmanager
    def _hold(self, wanted: set[str], seconds_max: float) -> Iterator[bool]:
        several = len(wanted) > 1
        with self._changed:
            # A fault that needs all nodes goes first. It would starve if others kept taking one node after another.
            self._waiting_for_several += several
            held = self._changed.wait_for(
                lambda: not (wanted & self._claimed) and (several or not self._waiting_for_several), seconds_max
            )
            self._waiting_for_several -= several
            if held:
                self._claimed |= wanted
        try:
            yield held
        finally:
            with self._changed:
                if held:
                    self._claimed -= wanted
                self._changed.notify_all()

    def free(self, specs: Sequence[NodeSpec]) -> list[NodeSpec]:
        """Returns those of the nodes that are running and that no fault holds."""
        with self._changed:
            claimed = set(self._claimed)
        return [spec for spec in specs if spec.name not in claimed and self.cluster.is_running(spec)]

    def break_routes(self, fault_number: int, routes: frozenset[Route]) -> None:
        """Sets the routes that this fault breaks. An empty set ends its break."""
        with self._changed:
            self._broken[fault_number] = routes
            self.cluster.network.set_broken_routes(union(self._broken))


class Injection[W: Workload]:
    """One fault in progress. This is the argument of `FaultKind.inject`."""

    def __init__(self, testbed: Testbed[W], planned: PlannedFault) -> None:
        self.testbed = testbed
        self.cluster = testbed.cluster
        self.workload = testbed.workload
        self.planned = planned
        self.random = Random(planned.seed)
        self.hits: list[Fault] = []

    def begin(self, target: str, detail: str = "") -> None:
        """Records that the fault hits this target now."""
        self.hits.append(Fault(self.planned.kind.name, target, time.monotonic_ns(), None, detail))
        self.workload.note_fault(self.hits[-1])
        self.say(f"{target}: {detail}" if detail else target)

    def wait(self) -> None:
        """Lets the fault last for its planned duration, or until the time is up."""
        self.testbed.ending.wait(self.planned.duration_s)

    def say(self, text: str) -> None:
        say(f"fault {self.planned.number}, {self.planned.kind.name}: {text}")


class Injector:
    """Injects faults, in the calling thread or in threads of their own."""

    def __init__(self, testbed: Testbed[Any]) -> None:
        self.testbed = testbed
        self.done: Counter[str] = Counter()
        self.skipped: Counter[str] = Counter()
        self.problems: list[str] = []
        """The errors of faults that ran in threads, such as a node that did not start again."""
        self._seconds: dict[str, float] = defaultdict(float)
        self._threads: list[tuple[PlannedFault, threading.Thread]] = []
        self._lock = threading.Lock()

    def inject(self, planned: PlannedFault) -> None:
        """Returns when the fault has ended. Raises whatever the fault raises, except `Skipped`."""
        injection, name = Injection(self.testbed, planned), planned.kind.name
        try:
            planned.kind.inject(injection)
            injection.say("over")
        except Skipped as reason:
            injection.say(f"skipped, because {reason}")
            with self._lock:
                self.skipped[name] += 1
        finally:
            ended_ns = time.monotonic_ns()
            for hit in injection.hits:
                self.testbed.workload.note_fault(replace(hit, ended_ns=ended_ns))
            if injection.hits:
                with self._lock:
                    self.done[name] += 1
                    self._seconds[name] += (ended_ns - injection.hits[0].began_ns) / 1e9

    def start(self, planned: PlannedFault) -> None:
        """Injects the fault in a new thread."""

        def inject() -> None:
            try:
                self.inject(planned)
            except Exception as error:  # noqa: BLE001  # it fails the run, but the other faults continue
                self.problems.append(f"fault {planned.number}, {planned.kind.name}: {describe_error(error)}")
                say(f"PROBLEM: {self.problems[-1]}")

        thread = threading.Thread(target=inject, name=f"fault-{planned.number}")
        thread.start()
        self._threads.append((planned, thread))

    def active(self) -> int:
        """Returns the number of faults in progress, not counting security changes."""
        return sum(thread.is_alive() and not planned.kind.is_security_change for planned, thread in self._threads)

    def join(self) -> None:
        """Waits until all faults have run their course."""
        for _, thread in self._threads:
            thread.join()

    def heal(self) -> None:
        """Ends all faults early, and waits for that."""
        self.testbed.ending.set()
        self.join()

    def table(self) -> str:
        """Returns the counts for the report."""
        rows = [
            f"  {name:42} {self.done[name]:8} {self._seconds[name]:8.0f} {self.skipped[name]:8}"
            for name in sorted({*self.done, *self.skipped})
        ]
        return "\n".join([f"{'faults':44} {'done':>8} {'seconds':>8} {'skipped':>8}", *rows])


def describe_error(error: Exception) -> str:
    """Returns the message of a failed check or of a node's failure, and the full traceback of anything else."""
    if isinstance(error, AssertionError | DeployError) and str(error):
        return str(error)
    return "".join(traceback.format_exception(error))
