"""Runs many seeds of the simulated worlds in worker processes, and keeps the events of the runs that fail."""

import logging
import time
import traceback
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

from simulator.run import run_plan
from simulator.schedule import Plan, draw_mixed
from simulator.shrink import shrink
from simulator.worlds.table import WORLDS, play_plan, worker_pool

FOLDER: Final = Path(__file__).parents[2] / "build" / "simulator"
_RUNS_PER_PROGRESS_LINE: Final = 1_000
_STORIES_MAX: Final = 5

type Kinds = tuple[str, ...] | None
"""The kinds of damage in every run of the world `cluster`. With None, some runs have damage of any kind."""


class History(NamedTuple):
    """Everything that decides one run."""

    world: str
    seed: int
    damage: Kinds = None

    def play(self) -> Sequence[str]:
        """See `World.play`."""
        if self.world == "cluster" and self.damage is not None:
            return play_plan(draw_mixed(self.seed, self.damage))
        return WORLDS[self.world].play(self.seed)

    @property
    def command(self) -> str:
        """The command that repeats the run."""
        command = f"make simulate WORLD={self.world} SEED={self.seed}"
        return command if self.damage is None else f"{command} DAMAGE={','.join(self.damage) or 'none'}"


class Result(NamedTuple):
    """The result of one run, as a worker process returns it."""

    history: History
    error: str | None
    cpu_s: float


def histories_of(seeds: range, damage: Kinds = None, only_world: str | None = None) -> list[History]:
    """Returns the runs of a campaign. Each world gets its share of the seeds, unless `only_world` gets them all."""
    if only_world is not None:
        return [History(only_world, seed, damage) for seed in seeds]
    return [History(name, seed, damage) for name, world in WORLDS.items() for seed in world.share_of(seeds)]


def campaign(histories: Sequence[History], jobs: int) -> bool:
    """Runs the histories, prints a summary, and returns whether every rule held."""
    began = time.monotonic()
    results: list[Result] = []
    with worker_pool(jobs) as workers:
        for result in workers.map(_run, histories):
            results.append(result)
            if result.error is not None:
                print(f"{result.history.command}: {result.error}", flush=True)
            if len(results) % _RUNS_PER_PROGRESS_LINE == 0:
                print(f"{len(results)} of {len(histories)} runs in {time.monotonic() - began:.0f} s", flush=True)

    for world in WORLDS:
        if times := [result.cpu_s for result in results if result.history.world == world]:
            print(f"{world}: {len(times)} runs, {sum(times) / len(times):.2f} s of CPU each")
    failed = [result.history for result in results if result.error is not None]
    print(f"{len(results)} runs in {time.monotonic() - began:.0f} s: {len(failed)} failed", flush=True)
    for history in failed[:_STORIES_MAX]:
        _keep_story(history)
    return not failed


def story_of(history: History) -> tuple[bool, str]:
    """Runs one history, and returns whether every rule held, and its events."""
    try:
        return True, "\n".join((*history.play(), "every rule held"))
    except Exception as error:  # noqa: BLE001 - any error is an outcome
        lines = [traceback.format_exc(), f"{type(error).__name__}: {error}"]
    if history.world == "cluster":
        lines += _shortest_failure(draw_mixed(history.seed, history.damage))
    return False, "\n".join((*lines, f"again: {history.command}"))


def _run(history: History) -> Result:
    began = time.process_time()
    try:
        history.play()
    except Exception as error:  # noqa: BLE001 - any error is an outcome
        return Result(history, f"{type(error).__name__}: {error}", time.process_time() - began)
    return Result(history, None, time.process_time() - began)


def _keep_story(failed: History) -> None:
    has_passed, story = story_of(failed)
    if has_passed:
        print(f"{failed.command} did not fail again. A seed must always give the same run, so that is a bug, too.")
        return
    FOLDER.mkdir(parents=True, exist_ok=True)
    path = FOLDER / f"{failed.world}-{failed.seed}.txt"
    path.write_text(story, encoding="utf-8")
    print(f"{failed.command}: its events are in {path}")


def _shortest_failure(plan: Plan) -> list[str]:
    """Returns the events of a failing plan, reduced to as few faults as possible."""
    level = logging.root.manager.disable
    logging.disable(logging.CRITICAL)
    try:
        shortest = shrink(run_plan(plan))
    finally:
        logging.disable(level)
    return [
        f"with {len(shortest.plan.faults)} of its {len(plan.faults)} faults: {shortest.error}",
        *(f"  at {fault.at_ms} ms {fault.kind} choice={fault.choice}" for fault in shortest.plan.faults),
        shortest.transcript,
    ]
