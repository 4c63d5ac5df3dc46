"""Searches for a list of steps after which a reader disagrees with the model, or replays and shrinks one."""

import argparse
import functools
import logging
import sys
from collections import Counter
from pathlib import Path

import typer.main
from klamm.deploy.machine.launcher import LAUNCHER

from .runner import run, shrink
from .step_lists import draw, parse


def main():
    options = _parse_arguments()
    logging.disable(logging.CRITICAL)  # the clients warn of every restart
    LAUNCHER.keep()
    typer.main.get_command = functools.cache(typer.main.get_command)  # or each command would build all others again
    if options.replay:
        plans = {str(path): ([], parse(path.read_text())) for path in options.replay}
    else:
        plans = {f"seed {seed}": draw(seed, options.steps) for seed in range(options.seed, options.seed + options.runs)}
    seconds = Counter()
    has_failed = False
    for title, (opening, steps) in plans.items():
        result = run([*opening, *steps])
        seconds += result.seconds
        count = sum(position >= len(opening) for position in result.applied)
        print(f"{title}: {'FAILED' if result.failure else 'passed'} after {count} steps", flush=True)
        if result.failure:
            has_failed = True
            print(result.failure, flush=True)
        if result.failure and options.shrink:
            print(shrink(result.failure, lambda failure: print(f"{len(failure.steps)} lines are enough", flush=True)))
    if options.times:
        print(*(f"{total:7.1f} s  {name}" for name, total in seconds.most_common()), sep="\n")
    return int(has_failed)


def _parse_arguments():
    parser = argparse.ArgumentParser(prog="python -m campaigns.together", description=__doc__)
    parser.add_argument("--seed", type=int, default=1, help="the first seed")
    parser.add_argument("--runs", type=int, default=1, help="the number of seeds")
    parser.add_argument("--steps", type=int, default=120, help="the number of random steps of each seed")
    parser.add_argument("--replay", type=Path, nargs="+", metavar="FILE", help="run these lists instead")
    parser.add_argument("--shrink", action="store_true", help="look for the shortest list that fails in the same way")
    parser.add_argument("--times", action="store_true", help="print how long each step and reader has taken in all")
    return parser.parse_args()


if __name__ == "__main__":
    sys.exit(main())
