"""Kinds of faults, and the plans that a seed draws from them. A plan says when each fault begins and how long it lasts.

The target of a fault is chosen only when the fault begins, with the fault's own seed, because it may be "whichever
broker leads then". Every kind occurs once before any is repeated, so that even a short run has most of them.
"""

from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass, replace
from random import Random
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from campaigns.cluster.cluster import Cluster
    from campaigns.faults.injector import Injection

_WARM_UP_S: Final = 3.0
_GAP_S: Final = (1.0, 6.0)
_LULL_S: Final = (8.0, 12.0)
_FAULTS_BETWEEN_LULLS: Final = (6, 12)
_SECURITY_CHANGE_GAP_S: Final = (6.0, 14.0)
GAP_S_MAX: Final = _GAP_S[1] + _LULL_S[1]
"""The longest time between the beginnings of two faults in a plan."""


@dataclass(frozen=True, slots=True)
class FaultKind:
    """One thing that can be done to the cluster or to its clients."""

    name: str
    inject: Callable[[Injection[Any]], None]
    """Causes the fault, lets it last, and undoes it. Raises `Skipped` if that is not possible at the moment."""
    seconds: tuple[float, float] = (0.0, 0.0)
    """The range from which the duration is drawn."""
    weight: int = 1
    """How often it occurs in each pass through all kinds."""
    obstacle: Callable[[Cluster], str | None] = lambda _: None
    """Returns the reason if the fault is not possible on this machine."""
    is_security_change: bool = False
    """True for routine work on a secure cluster. It should break nothing, so it runs independently of the faults."""


@dataclass(frozen=True, slots=True)
class PlannedFault:
    """One fault, which begins `start_s` seconds after the plan does."""

    number: int
    kind: FaultKind
    start_s: float
    duration_s: float
    seed: int


def draw_faults(random: Random, kinds: Collection[FaultKind]) -> Iterator[PlannedFault]:
    """Yields faults endlessly, without start times. Yields nothing if there are no kinds."""
    number = 0
    while kinds:
        bag = [kind for kind in sorted(kinds, key=lambda kind: kind.name) for _ in range(kind.weight)]
        random.shuffle(bag)
        for kind in bag:
            number += 1
            yield PlannedFault(number, kind, 0.0, random.uniform(*kind.seconds), random.getrandbits(32))


def draw_plan(seed: int, seconds: float, kinds: Collection[FaultKind]) -> list[PlannedFault]:
    """Returns overlapping faults that begin within this time, with an occasional lull in which the cluster can recover.

    Security changes have their own random numbers, so a seed has the same faults with and without them.
    """
    faults = _timed_faults(Random(seed), seconds, [kind for kind in kinds if not kind.is_security_change])
    changes = _timed_changes(Random(f"{seed} changes"), seconds, [kind for kind in kinds if kind.is_security_change])
    ordered = sorted([*faults, *changes], key=lambda fault: fault.start_s)
    return [replace(fault, number=number) for number, fault in enumerate(ordered, start=1)]


def _timed_faults(random: Random, seconds: float, kinds: Collection[FaultKind]) -> Iterator[PlannedFault]:
    now, until_lull = _WARM_UP_S, random.randint(*_FAULTS_BETWEEN_LULLS)
    for fault in draw_faults(random, kinds):
        if now >= seconds:
            return
        yield replace(fault, start_s=now)
        now += random.uniform(*_GAP_S)
        until_lull -= 1
        if until_lull == 0:
            now += random.uniform(*_LULL_S)
            until_lull = random.randint(*_FAULTS_BETWEEN_LULLS)


def _timed_changes(random: Random, seconds: float, kinds: Collection[FaultKind]) -> Iterator[PlannedFault]:
    now = 0.0
    for change in draw_faults(random, kinds):
        now += random.uniform(*_SECURITY_CHANGE_GAP_S)
        if now >= seconds:
            return
        yield replace(change, start_s=now)
