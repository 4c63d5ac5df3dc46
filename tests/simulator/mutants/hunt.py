"""Plants a mutant, and runs seeds until one breaks a rule that the same seed keeps without the mutant."""

from __future__ import annotations

import logging
import signal
import time
from contextlib import nullcontext
from typing import Final, NamedTuple

from simulator.mutants.mutant import Mutant
from simulator.oracles.breach import Breach

_CPU_S_MAX: Final = 60
"""A run takes about one second. One that stands still in simulated time would never end."""


_HISTORIES: Final = 5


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


def _run(seed: int, mutant: Mutant) -> BaseException | None:
    from simulator.run import run_plan
    from simulator.schedule import draw, with_damage, with_slow_links

    plan = draw(seed, mutant.prefer)
    plan = with_slow_links(plan, mutant.round_trip_ms) if mutant.round_trip_ms else plan
    return run_plan(with_damage(plan, mutant.damage) if mutant.damage else plan).error


def _play(seed: int) -> BaseException | None:
    """Several short histories of transactions, which take about as long as one run of a whole cluster."""
    from simulator.worlds.transactions import play

    for history in range(seed * _HISTORIES, (seed + 1) * _HISTORIES):
        try:
            play(history)
        except Exception as error:  # noqa: BLE001 - any error is an outcome
            return error
    return None


def _share(seed: int, world: str = "share", count: int = _HISTORIES) -> BaseException | None:
    """Several short histories of a share group."""
    from simulator.campaign import GROUP_WORLDS

    play = GROUP_WORLDS[world]
    for history in range(seed * count, (seed + 1) * count):
        try:
            play(history)
        except Exception as error:  # noqa: BLE001 - any error is an outcome
            return error
    return None


def _change_quorum(seed: int) -> BaseException | None:
    """Several short histories of a quorum whose controllers change."""
    from simulator.worlds.changing_quorum import play

    for history in range(seed * _HISTORIES, (seed + 1) * _HISTORIES):
        try:
            play(history)
        except Exception as error:  # noqa: BLE001 - any error is an outcome
            text = str(error)
            return error if isinstance(error, Breach) or text.startswith("liveness") else Breach(25, text)
    return None


def _recover(seed: int) -> BaseException | None:
    """One history of a cluster that loses its controllers."""
    from simulator.worlds.recovery import play

    try:
        play(seed)
    except Exception as error:  # noqa: BLE001 - any error is an outcome
        return error
    return None


def _cut_power(seed: int) -> BaseException | None:
    """One history of a cluster in which all machines lose power."""
    from simulator.worlds.power_failure import play

    try:
        play(seed)
    except Exception as error:  # noqa: BLE001 - any error is an outcome
        return error
    return None


def _stream(seed: int) -> BaseException | None:
    """Several histories of a streams group."""
    from simulator.worlds.streams_group import play

    for history in range(seed * _HISTORIES, (seed + 1) * _HISTORIES):
        try:
            play(history)
        except Exception as error:  # noqa: BLE001 - any error is an outcome
            return error
    return None


def _failure(mutant: Mutant, seed: int, *, is_planted: bool) -> tuple[str, str] | None:
    """The rule that a run broke, and the message; None if it broke none."""
    signal.signal(signal.SIGPROF, _give_up)
    signal.setitimer(signal.ITIMER_PROF, _CPU_S_MAX)
    try:
        with mutant.planted() if is_planted else nullcontext():
            worlds = {"transactions": _play, "shares": _share, "streams": _stream}
            worlds["restore"] = lambda seed: _share(seed, "restore", 1)
            worlds["delays"] = lambda seed: _share(seed, "delays")
            worlds["copies"] = lambda seed: _share(seed, "copies")
            worlds["tiered_copies"] = lambda seed: _share(seed, "tiered_copies", 1)
            worlds["standby"] = lambda seed: _share(seed, "standby")
            worlds["bucket"] = lambda seed: _share(seed, "bucket", 1)
            worlds["programs"] = lambda seed: _share(seed, "programs", 1)
            worlds |= {"quorum": _change_quorum, "recovery": _recover, "power": _cut_power}
            error = _run(seed, mutant) if mutant.world == "cluster" else worlds[mutant.world](seed)
    except Endless:
        return "liveness", f"the run did not end within {_CPU_S_MAX} s of CPU"
    finally:
        signal.setitimer(signal.ITIMER_PROF, 0)
    return None if error is None else (_rule_of(error), str(error))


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
