"""Plants a mutant, and looks for a seed or a scripted test that fails with it and passes without it."""

import itertools
import os
import signal
from collections.abc import Iterable
from dataclasses import replace
from functools import cache
from typing import Final, NamedTuple

from harness.marked_tests import Verdict, marked_tests, run_pytest
from harness.repository import ROOT
from simulator.mutants import MUTANTS_BY_NAME, Mutant
from simulator.oracles.breach import Breach
from simulator.schedule import draw, with_damage, with_slow_links
from simulator.worlds.cluster import ALL_TOPICS
from simulator.worlds.table import WORLDS, play_plan

SCRIPTED_TEST: Final = "scripted test"
_RUN_CPU_S_MAX: Final = 60
"""A run takes about one second. One that stands still in simulated time would never end."""


class Result(NamedTuple):
    """The result for one mutant."""

    mutant: str
    found_by: str | None  # the broken rule, or `SCRIPTED_TEST`; None if the mutant has survived
    message: str
    seed: int | None = None

    def __str__(self) -> str:
        seed = "" if self.seed is None else f"seed {self.seed}"
        return f"{self.mutant:46} {self.found_by or 'NOT FOUND':13} {seed:9} {self.message}"


class Conditions(NamedTuple):
    """The fields of a `Mutant` that decide what a seed does."""

    world: str
    prefer: tuple[str, ...]
    damage: tuple[str, ...]
    round_trip_ms: int
    syncs: bool | None

    def play(self, seed: int) -> None:
        """Runs a seed, and raises an error if it breaks a rule."""
        if self.world != "cluster":
            WORLDS[self.world].play(seed)
            return
        plan = draw(seed, self.prefer)
        if self.syncs is not None:
            plan = replace(plan, unsynced=None if self.syncs else ALL_TOPICS)
        if self.round_trip_ms:
            plan = with_slow_links(plan, self.round_trip_ms)
        if self.damage:
            plan = with_damage(plan, self.damage)
        play_plan(plan)


class Endless(KeyboardInterrupt):
    """A run that takes too long. It is a KeyboardInterrupt because an event loop does not catch that."""


def hunt(name: str, last_seed: int | None, cpu_s_max: float, *, seeds_only: bool) -> tuple[Result, float]:
    """Hunts one mutant, and returns the result and the processor time that it took."""
    began = _cpu_s()
    mutant = MUTANTS_BY_NAME[name]
    if name in marked_tests("mutant") and not seeds_only:
        result = hunt_with_test(mutant)
    else:
        shortcut = [last_seed] if last_seed else []
        result = hunt_with_seeds(mutant, itertools.chain(shortcut, itertools.count()), cpu_s_max)
    return result, _cpu_s() - began


def hunt_with_test(mutant: Mutant) -> Result:
    """Runs the mutant's scripted test with the bug and without it."""
    tests = marked_tests("mutant")[mutant.name]
    arguments = ["-p", "harness.planted_mutant", f"--mutant={mutant.name}", *tests]
    planted = run_pytest(arguments, {"PYTHONPATH": str(ROOT / "tests")})
    if planted.verdict is not Verdict.FAILED:
        return Result(mutant.name, None, f"its test {planted}")
    control = run_pytest(tests)
    if control.verdict is not Verdict.PASSED:
        return Result(mutant.name, None, f"without the mutant, its test {control}")
    return Result(mutant.name, SCRIPTED_TEST, planted.detail)


def hunt_with_seeds(mutant: Mutant, seeds: Iterable[int], cpu_s_max: float) -> Result:
    """Runs seeds until one finds the mutant, or the processor time is used up."""
    conditions = Conditions(mutant.world, mutant.prefer, mutant.damage, mutant.round_trip_ms, mutant.syncs)
    deadline = _cpu_s() + cpu_s_max
    tried = 0
    for seed in seeds:
        with mutant.planted():
            error = _error_of(conditions, seed)
        if error is not None and _passes_without_mutant(conditions, seed):
            return Result(mutant.name, _rule_of(error), str(error).partition("\n")[0][:110], seed)
        tried += 1
        if _cpu_s() > deadline:
            break
    return Result(mutant.name, None, f"it has survived {tried} seeds")


@cache  # many mutants are found by the same seed
def _passes_without_mutant(conditions: Conditions, seed: int) -> bool:
    error = _error_of(conditions, seed)
    if error is not None:
        print(f"WARNING: seed {seed} of {conditions} fails without a mutant: {error}", flush=True)
    return error is None


def _error_of(conditions: Conditions, seed: int) -> Exception | None:
    signal.signal(signal.SIGPROF, _give_up)
    signal.setitimer(signal.ITIMER_PROF, _RUN_CPU_S_MAX)
    try:
        conditions.play(seed)
    except Endless:
        return AssertionError(f"liveness: the run did not end within {_RUN_CPU_S_MAX} s of CPU")
    except Exception as error:  # noqa: BLE001 - any error is an outcome
        return error
    finally:
        signal.setitimer(signal.ITIMER_PROF, 0)
    return None


def _rule_of(error: Exception) -> str:
    if isinstance(error, Breach):
        return f"rule {error.rule}"
    return "liveness" if str(error).startswith(("liveness", "waited")) else type(error).__name__


def _cpu_s() -> float:
    times = os.times()
    return times.user + times.system + times.children_user + times.children_system


def _give_up(*_: object) -> None:
    raise Endless
