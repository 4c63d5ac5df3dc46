"""`python -m simulator`: run many seeds of the simulated worlds, or one seed with a log of its events.

    python -m simulator --seeds 1000 [--first 0] [--jobs 2]    exit code 1 if a rule was broken
    python -m simulator --seed 17 [--log]                      repeat one run, and print its events
    python -m simulator --world streams ...                    only this world; a single seed runs "cluster" by default
    python -m simulator --damage segments,files ...            every run has damage of these kinds; or "all", or "none"

The worlds are listed in worlds/table.py. A failing run of the whole cluster is reduced to the faults that it needs. The
events of failed runs are kept under build/simulator/. A seed gives the same run on every machine and in any order.
"""

import argparse
import logging
import os
import sys

from simulator.campaign import History, campaign, histories_of, story_of
from simulator.damage.scripts import BLACKOUT, KINDS
from simulator.worlds.table import WORLDS


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m simulator", description="A whole cluster, simulated.")
    parser.add_argument("--seeds", type=int, default=1_000, help="how many")
    parser.add_argument("--first", type=int, default=0, help="the first seed")
    parser.add_argument("--seed", type=int, help="this one alone, with its story")
    parser.add_argument("--world", choices=WORLDS, help="run only this world")
    parser.add_argument("--jobs", type=int, default=os.cpu_count() or 1, help="worker processes")
    parser.add_argument("--log", action="store_true", help="with --seed: what the nodes log, too")
    parser.add_argument(
        "--damage", type=_kinds, help=f"in every run: all, none, {BLACKOUT}, or some of {','.join(KINDS)}"
    )
    given = parser.parse_args()
    logging.basicConfig(level=logging.INFO if given.log else logging.CRITICAL, format="%(message)s", stream=sys.stdout)
    if given.seed is None:
        seeds = range(given.first, given.first + given.seeds)
        has_passed = campaign(histories_of(seeds, given.damage, given.world), given.jobs)
    else:
        has_passed, story = story_of(History(given.world or "cluster", given.seed, given.damage))
        print(story)
    return 0 if has_passed else 1


def _kinds(text: str) -> tuple[str, ...]:
    kinds = {"all": KINDS, "none": ()}.get(text, tuple(text.split(",")))
    if unknown := set(kinds) - {*KINDS, BLACKOUT}:
        raise argparse.ArgumentTypeError(f"there is no damage of the kind {min(unknown)}")
    return kinds


if __name__ == "__main__":
    sys.exit(main())
