"""Plants a mutant, and runs seeds until one breaks a rule that the same seed keeps without the mutant."""

from __future__ import annotations

import logging
import signal
import time
from contextlib import nullcontext
from typing import Final, NamedTuple

from simulator.mutants.mutant import Mutant
from simulator.schedule import draw, with_damage, with_slow_links
from simulator.worlds.table import WORLDS, play_plan

_CPU_S_MAX: Final = 60
"""A run takes about one second. One that stands still in simulated time would never end."""


class Caught(NamedTuple):
    """The result for one mutant."""

    mutant: str
    rule: str  # "": no seed found it
    text: str  # the oracle's message
    seed: int  # the run that found it, or the last one
    seeds: int  # how many seeds it took
    cpu_s: float
    bad_twins: int  # seeds that also failed without the mutant, and therefore do not count
    profiles: tuple[str, ...]


class Endless(KeyboardInterrupt):
    """A run that takes too long. It is a KeyboardInterrupt because an event loop does not catch that."""


def hunt(mutant: Mutant, seeds: range) -> Caught:
    """Runs seeds until one finds the mutant, or none is left."""
    began, bad_twins, seed, done = time.process_time(), 0, seeds.start, 0
    profiles = (*mutant.prefer, *mutant.damage)
    for seed in seeds:
        done += 1
        error = _failure(mutant, seed, is_planted=True)
        if error is None:
            continue
        if _failure(mutant, seed, is_planted=False) is not None:
            bad_twins += 1
            continue
        rule, text = error
        return Caught(mutant.name, rule, text, seed, done, time.process_time() - began, bad_twins, profiles)
    return Caught(mutant.name, "", "", seed, done, time.process_time() - began, bad_twins, profiles)


def _play(mutant: Mutant, seed: int) -> None:
    if mutant.world != "cluster":
        WORLDS[mutant.world].play(seed)
        return
    plan = draw(seed, mutant.prefer)
    if mutant.round_trip_ms:
        plan = with_slow_links(plan, mutant.round_trip_ms)
    if mutant.damage:
        plan = with_damage(plan, mutant.damage)
    play_plan(plan)


def _failure(mutant: Mutant, seed: int, *, is_planted: bool) -> tuple[str, str] | None:
    """The rule that a run broke, and the message; None if it broke none."""
    signal.signal(signal.SIGPROF, _give_up)
    signal.setitimer(signal.ITIMER_PROF, _CPU_S_MAX)
    try:
        with mutant.planted() if is_planted else nullcontext():
            try:
                _play(mutant, seed)
            except Exception as error:  # noqa: BLE001 - any error is an outcome
                return _rule_of(error), str(error)
    except Endless:
        return "liveness", f"the run did not end within {_CPU_S_MAX} s of CPU"
    finally:
        signal.setitimer(signal.ITIMER_PROF, 0)
    return None


def _rule_of(error: BaseException) -> str:
    rule = getattr(error, "rule", None)
    if rule is not None:
        return f"rule {rule}"
    text = str(error)
    return "liveness" if text.startswith(("liveness", "waited")) else type(error).__name__


def _give_up(*_: object) -> None:
    raise Endless


def hunt_named(name: str, seeds: range) -> Caught:
    """Runs in a worker process."""
    from simulator.mutants import MUTANTS

    logging.disable(logging.CRITICAL)
    return hunt(next(mutant for mutant in MUTANTS if mutant.name == name), seeds)
