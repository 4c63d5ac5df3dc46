"""`python -m simulator`: run many seeds of the simulated worlds, or one seed with a log of its events.

    python -m simulator --seeds 1000 [--first 0] [--jobs 2]    exit code 1 if a rule was broken
    python -m simulator --seed 17 [--log]                      repeat one run, and print its events
    python -m simulator --history 17 [--log]                   the same for a history of transactions
    python -m simulator --seed 17 --world streams              the same for a history of a streams group
    python -m simulator --damage segments,files ...            every run has damage of these kinds; or "all", or "none"

Each seed is a run of a whole cluster, two histories of transactions, and one of a streams group. A failing run of the
cluster is reduced to the faults that it needs. The logs of failed runs are kept under build/simulator/. A seed gives
the same run on every machine and in any order.
"""

from __future__ import annotations

import argparse
import logging
import os
import sys

from simulator.campaign import GROUP_WORLDS, Kinds, campaign, story, story_of_group
from simulator.damage.scripts import BLACKOUT, KINDS
from simulator.run import run_plan
from simulator.schedule import draw_mixed
from simulator.worlds.transactions import play


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m simulator", description="A whole cluster, simulated.")
    parser.add_argument("--seeds", type=int, default=1_000, help="how many")
    parser.add_argument("--first", type=int, default=0, help="the first seed")
    parser.add_argument("--seed", type=int, help="this one alone, with its story")
    parser.add_argument("--history", type=int, help="this history of transactions alone, with its story")
    parser.add_argument("--world", choices=GROUP_WORLDS, help="only the histories of this small world")
    parser.add_argument("--jobs", type=int, default=os.cpu_count() or 1, help="worker processes")
    parser.add_argument("--log", action="store_true", help="with --seed or --history: what the nodes log, too")
    parser.add_argument(
        "--damage", type=_kinds, help=f"in every run: all, none, {BLACKOUT}, or some of {','.join(KINDS)}"
    )
    given = parser.parse_args()
    if given.seed is not None and given.world is not None:
        _log(given.log)
        held, text = story_of_group(given.world, given.seed)
        print(text)
        return 0 if held else 1
    if given.seed is not None:
        return tell(given.seed, given.damage, log=given.log)
    if given.history is not None:
        return tell_history(given.history, log=given.log)
    return campaign(range(given.first, given.first + given.seeds), given.jobs, given.damage, given.world)


def _kinds(text: str) -> tuple[str, ...]:
    kinds = {"all": KINDS, "none": ()}.get(text, tuple(text.split(",")))
    if unknown := set(kinds) - {*KINDS, BLACKOUT}:
        raise argparse.ArgumentTypeError(f"there is no damage of the kind {min(unknown)}")
    return kinds


def tell(seed: int, damage: Kinds, *, log: bool) -> int:
    """Runs one seed and prints its log; if it fails, the log of the shortest failing run that was found."""
    _log(log)
    plan = draw_mixed(seed, damage)
    print(f"seed {seed}: {plan.brokers} brokers, delays {plan.delays_ms} ms, topics {plan.topics}")
    outcome = run_plan(plan, with_digest=True)
    print(outcome.transcript, end="")
    print(f"acked {outcome.acked}, simulated {outcome.simulated_s:.1f} s, digest {outcome.digest}")
    if outcome.error is None:
        print("every rule held")
        return 0
    print(story(seed, damage))
    return 1


def tell_history(seed: int, *, log: bool) -> int:
    """Runs one history of transactions and prints its log."""
    _log(log)
    try:
        world = play(seed)
    except Exception as error:  # noqa: BLE001 - any error is an outcome
        print("\n".join((*getattr(error, "__notes__", ()), f"history {seed}: {type(error).__name__}: {error}")))
        return 1
    print("\n".join(world.story))
    print("every rule held")
    return 0


def _log(is_wanted: bool) -> None:
    level = logging.INFO if is_wanted else logging.CRITICAL
    logging.basicConfig(level=level, format="%(message)s", stream=sys.stdout)


if __name__ == "__main__":
    sys.exit(main())
