"""Runs many seeds in worker processes, and keeps the logs of failed runs.

Each seed is a run of the whole cluster, and two histories in the small world of transactions. Those take a tenth of its
time each, and find most bugs in transactions sooner. It is also one history in each of `GROUP_WORLDS`.
"""

from __future__ import annotations

import gc
import logging
import multiprocessing
import time
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple

from simulator.run import run_plan
from simulator.schedule import draw_mixed
from simulator.shrink import kind_of, shrink
from simulator.worlds import (
    bucket,
    copies,
    delays,
    restore,
    sdk_programs,
    shares,
    standby,
    streams_group,
    tiered_copies,
)
from simulator.worlds.transactions import play

FOLDER: Final = Path(__file__).parents[2] / "build" / "simulator"
_SEEDS_A_TASK: Final = 5
_SEEDS_A_WORD: Final = 1_000
_HISTORIES: Final = 2
GROUP_WORLDS: Final[dict[str, Callable[[int], Any]]] = {
    "streams": streams_group.play,
    "share": shares.play,
    "restore": restore.play,
    "delays": delays.play,
    "copies": copies.play,
    "tiered_copies": tiered_copies.play,
    "standby": standby.play,
    "bucket": bucket.play,
    "programs": sdk_programs.play,
}
"""Each plays a seed, and returns a world with `story`, `fault_count` and `now_ms`. An error has the story as a note."""

Kinds = tuple[str, ...] | None
"""The kinds of damage in every run; None: some runs have damage of any kind."""


class Result(NamedTuple):
    """The result of one run, as a worker process returns it."""

    seed: int
    error: str | None
    cpu_s: float
    simulated_s: float
    faults: int
    acked: int = 0
    """Records in the cluster."""
    transactions: int | None = None
    """None: it was no history of transactions."""
    world: str | None = None
    """One of `GROUP_WORLDS`."""

    @property
    def name(self) -> str:
        if self.world is not None:
            return f"{self.world} {self.seed}"
        return f"seed {self.seed}" if self.transactions is None else f"history {self.seed}"


def histories_of(seed: int) -> range:
    """The histories of transactions that belong to a seed."""
    return range(seed * _HISTORIES, (seed + 1) * _HISTORIES)


def story(seed: int, damage: Kinds = None) -> str:
    """The log of a failing seed, reduced to as few faults as possible."""
    level = logging.root.manager.disable
    logging.disable(logging.CRITICAL)
    try:
        first = run_plan(draw_mixed(seed, damage))
        if first.error is None:
            return f"seed {seed} did not fail again: the run is not the same every time, which is a bug by itself"
        shortest = shrink(first)
    finally:
        logging.disable(level)
    lines = [
        f"seed {seed}: {kind_of(first.error)}: {first.error}",
        f"with {len(shortest.plan.faults)} of its {len(first.plan.faults)} faults: {shortest.error}",
        *(f"  at {fault.at_ms} ms {fault.kind} choice={fault.choice}" for fault in shortest.plan.faults),
        shortest.transcript,
        _again("SEED", seed) + ("" if damage is None else f" DAMAGE={','.join(damage) or 'none'}"),
    ]
    return "\n".join(lines)


def story_of_history(seed: int) -> str:
    """The log of a failing history of transactions."""
    try:
        play(seed)
    except Exception as error:  # noqa: BLE001 - any error is an outcome
        return "\n".join((f"history {seed}: {error}", *getattr(error, "__notes__", ()), _again("HISTORY", seed)))
    return f"history {seed} did not fail again: the run is not the same every time, which is a bug by itself"


def story_of_group(world: str, seed: int) -> tuple[bool, str]:
    """Whether every rule held in a history of one of `GROUP_WORLDS`, and its log."""
    try:
        return True, "\n".join((*GROUP_WORLDS[world](seed).story, "every rule held"))
    except Exception as error:  # noqa: BLE001 - any error is an outcome
        ending = (f"{world} {seed}: {type(error).__name__}: {error}", f"{_again('SEED', seed)} WORLD={world}")
        return False, "\n".join((*getattr(error, "__notes__", ()), *ending))


def _again(kind: str, seed: int) -> str:
    return f"again: make simulate {kind}={seed}"


def run_seeds(seeds: Iterable[int], damage: Kinds = None, only: str | None = None) -> list[Result]:
    """Runs in a worker process. `only` names one of `GROUP_WORLDS`, and leaves everything else out."""
    logging.disable(logging.CRITICAL)
    if not gc.get_freeze_count():
        gc.freeze()  # imported modules stay: the collection after each run can skip them
        gc.disable()  # that one collection is enough, for the histories that came before, too
    results = []
    for index, seed in enumerate(seeds):
        if only is not None:
            results.append(_run_group(only, seed))
            gc.collect()
            continue
        results.append(_run_cluster(seed, damage))
        results += map(_run_history, histories_of(seed))
        too_slow = ("restore", "copies", "tiered_copies", "programs") if index else ("restore",)
        results += (_run_group(world, seed) for world in GROUP_WORLDS if world not in too_slow)
    return results


def _run_cluster(seed: int, damage: Kinds) -> Result:
    began = time.process_time()
    outcome = run_plan(draw_mixed(seed, damage))
    error = None if outcome.error is None else f"{type(outcome.error).__name__}: {outcome.error}"
    spent = time.process_time() - began
    return Result(seed, error, spent, outcome.simulated_s, len(outcome.plan.faults), outcome.acked)


def _run_history(seed: int) -> Result:
    began = time.process_time()
    try:
        world = play(seed)
    except Exception as error:  # noqa: BLE001 - any error is an outcome
        return Result(seed, f"{type(error).__name__}: {error}", time.process_time() - began, 0.0, 0, transactions=0)
    spent, count = time.process_time() - began, len(world.ledger.transactions)
    return Result(seed, None, spent, world.loop.now_s - 1_000, world.fault_count, transactions=count)


def _run_group(name: str, seed: int) -> Result:
    began = time.process_time()
    try:
        world = GROUP_WORLDS[name](seed)
    except Exception as error:  # noqa: BLE001 - any error is an outcome
        return Result(seed, f"{type(error).__name__}: {error}", time.process_time() - began, 0.0, 0, world=name)
    simulated_s = (world.now_ms - getattr(world, "began_ms", 0)) / 1000
    return Result(seed, None, time.process_time() - began, simulated_s, world.fault_count, world=name)


def campaign(seeds: range, jobs: int, damage: Kinds = None, only: str | None = None) -> int:
    """Runs all seeds and prints a summary. :returns: the exit code."""
    began = time.monotonic()
    tasks = [seeds[place : place + _SEEDS_A_TASK] for place in range(0, len(seeds), _SEEDS_A_TASK)]
    results: list[Result] = []
    seeds_done = 0
    context = multiprocessing.get_context("spawn")
    with ProcessPoolExecutor(jobs, mp_context=context) as workers:
        for task, some in zip(tasks, workers.map(partial(run_seeds, damage=damage, only=only), tasks), strict=True):
            results += some
            for result in some:
                if result.error is not None:
                    print(f"{result.name}: {result.error}", flush=True)
            words, seeds_done = seeds_done // _SEEDS_A_WORD, seeds_done + len(task)
            if seeds_done // _SEEDS_A_WORD > words and seeds_done < len(seeds):
                print(f"{seeds_done} seeds in {time.monotonic() - began:.0f} s", flush=True)
    failed = [result for result in results if result.error is not None]
    print(f"{len(seeds)} seeds in {time.monotonic() - began:.0f} s: {len(failed)} failed")
    if only is None:
        runs = [result for result in results if result.transactions is None and result.world is None]
        print(f"{_summary(runs, 'runs of a whole cluster')}, {sum(result.acked for result in runs)} records acked")
        histories = [result for result in results if result.transactions is not None]
        count = sum(result.transactions or 0 for result in histories)
        print(f"{_summary(histories, 'histories of transactions')}, {count} transactions")
    for world in GROUP_WORLDS if only is None else (only,):
        if of_world := [result for result in results if result.world == world]:  # not every seed runs every world
            print(_summary(of_world, f"histories of the world {world!r}"))
    FOLDER.mkdir(parents=True, exist_ok=True)
    for result in failed[:5]:
        path = FOLDER / f"{result.name.replace(' ', '-')}.txt"
        path.write_text(_story_of(result, damage), encoding="utf-8")
        print(f"{result.name}: its story is in {path}")
    return 1 if failed else 0


def _story_of(failed: Result, damage: Kinds) -> str:
    if failed.world is not None:
        return story_of_group(failed.world, failed.seed)[1]
    return story(failed.seed, damage) if failed.transactions is None else story_of_history(failed.seed)


def _summary(results: Sequence[Result], what: str) -> str:
    cpu_s = sum(result.cpu_s for result in results) / len(results)
    faults, simulated_s = sum(result.faults for result in results), sum(result.simulated_s for result in results)
    return f"{len(results)} {what} ({cpu_s:.2f} s of CPU each): {faults} faults, {simulated_s:.0f} s simulated"
