"""The two ways to time faults: overlapping by a plan, or one at a time with a check after each."""

import itertools
import math
import time
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from random import Random
from typing import Final

from campaigns.faults.injector import Injector
from campaigns.faults.plan import GAP_S_MAX, FaultKind, PlannedFault, draw_faults, draw_plan
from campaigns.workload import Options

FAULTS_AT_ONCE_MAX: Final = 3
_POLL_SECONDS: Final = 0.1


@dataclass(frozen=True, slots=True)
class OneAtATime:
    """Injects a fault, waits for its end, and checks the cluster. The first error ends the run."""

    every_s: float = 0.0
    """If set, the faults begin at this interval instead of back to back."""

    def run(
        self, injector: Injector, kinds: Collection[FaultKind], options: Options, after_round: Callable[[], None]
    ) -> None:
        started = time.monotonic()
        end = started + options.seconds
        for planned in itertools.islice(draw_faults(Random(options.seed), kinds), options.rounds):
            if self.every_s:
                _sleep_until(min(end, started + planned.number * self.every_s))
            if time.monotonic() >= end - self.every_s / 2:
                _sleep_until(end)
                return
            injector.inject(planned)
            after_round()


@dataclass(frozen=True, slots=True)
class Overlapping:
    """Starts each fault at its planned time, whether or not earlier ones have ended.

    On a busy machine, nodes start slowly and faults would pile up until the clients get nothing done. So when
    `FAULTS_AT_ONCE_MAX` are active, the plan is delayed until the cluster has accepted writes for `calm_s`.
    """

    calm_s: float = 6.0

    def run(self, injector: Injector, kinds: Collection[FaultKind], options: Options, _: Callable[[], None]) -> None:
        seconds = options.seconds if options.rounds is None else options.rounds * GAP_S_MAX
        self.follow(injector, draw_plan(options.seed, seconds, kinds)[: options.rounds], options.seconds)

    def follow(self, injector: Injector, plan: Sequence[PlannedFault], seconds: float) -> None:
        """Returns when the time is up or, if it is infinite, when all faults have ended."""
        started = time.monotonic()
        end, delay_s = started + seconds, 0.0
        for planned in plan:
            due = started + planned.start_s + delay_s
            _sleep_until(min(due, end))
            if not planned.kind.is_security_change and injector.active() >= FAULTS_AT_ONCE_MAX:
                self._await_calm(injector, end)
            delay_s += max(0.0, time.monotonic() - due)
            if time.monotonic() >= end:
                return
            injector.start(planned)
        if seconds == math.inf:
            injector.join()
        else:
            _sleep_until(end)

    def _await_calm(self, injector: Injector, end: float) -> None:
        while time.monotonic() < end and (injector.active() > 1 or not injector.testbed.cluster.is_available()):
            time.sleep(_POLL_SECONDS)
        _sleep_until(min(end, time.monotonic() + self.calm_s))


def _sleep_until(deadline: float) -> None:
    time.sleep(max(0.0, deadline - time.monotonic()))
