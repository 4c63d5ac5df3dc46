"""The stopwatch of all progress bounds. It knows nothing of the world."""

import math
from collections.abc import Iterable
from typing import Final, NamedTuple

from simulator.oracles.breach import Report

NEVER: Final = math.inf
"""As a point in time: something that is needed is faulty now."""


class Wait(NamedTuple):
    """Something that the cluster has yet to do."""

    rule: int
    what: str  # also its identity: another text is another wait
    bound_s: float
    ready_s: float  # since when everything that it needs has been in order; no earlier time counts


class Waits:
    """Reports waits that last longer than their bounds."""

    def __init__(self, report: Report) -> None:
        self._report = report
        self._began_s: dict[str, float] = {}

    def check(self, waits: Iterable[Wait], now_s: float) -> None:
        """Takes all current waits. One that is missing has ended."""
        before, self._began_s = self._began_s, {}
        for wait in waits:
            began_s = self._began_s[wait.what] = before.get(wait.what, now_s)
            waited_s = now_s - max(began_s, wait.ready_s)
            if waited_s > wait.bound_s:
                self._report(wait.rule, f"{wait.what}, for {waited_s:.2f} s; the bound is {wait.bound_s:.2f} s")
