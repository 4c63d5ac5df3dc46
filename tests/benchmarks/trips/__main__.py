"""`make bench-trips`: what a cluster of its own costs a test, on an earlier build of Klamm and on this one, by turns.

Each round starts one program (`program.py`) for each build and size, and the next round reverses the order. A ratio is
this build's time divided by the earlier one's in the same round: less is better. Earlier builds may have no test
clusters, so those are compared with plain ones.
"""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
import sysconfig
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from statistics import mean, median
from typing import Final, NamedTuple

from benchmarks.compare.builds.build import earlier_build
from benchmarks.compare.builds.cluster import BuildError
from benchmarks.compare.builds.ratios import BEFORE
from benchmarks.compare.results import Spread, number
from klamm.cli.terminal.output import print_table
from klamm.deploy.spare_cluster import VARIABLE

REPOSITORY: Final = Path(__file__).parents[3]
PROGRAM: Final = Path(__file__).with_name("program.py")
BASELINE: Final = "d2510bbf"
SIZES: Final = (1, 3)
"""The number of brokers, and of controllers."""
KINDS: Final = ("plain", "testing")

Trips = Sequence[dict[str, float]]
"""The seconds of each step, for each trip of one program."""


class Figure(NamedTuple):
    """What is taken from the trips of one program, and the goals for its ratio to `BASELINE`, by size."""

    title: str
    seconds: Callable[[Trips], float]
    goals: dict[int, float]


FIGURES: Final = (
    Figure("first cluster, until ready", lambda trips: trips[0]["start"], {1: 0.7, 3: 0.7}),
    Figure("first trip", lambda trips: sum(trips[0].values()), {}),
    Figure("second trip", lambda trips: sum(trips[1].values()), {}),
    Figure("mean trip from the second on", lambda trips: mean(sum(t.values()) for t in trips[1:]), {1: 0.3, 3: 0.35}),
)


def main() -> int:
    """Measures and prints. Returns 1 if a build or a trip failed."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.trips", description=__doc__)
    parser.add_argument("before", nargs="?", default=BASELINE, help="a commit, tag or branch (default: %(default)s)")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--trips", type=int, default=8, help="of each program, at least 2 (default: %(default)s)")
    given = parser.parse_args()
    try:
        before = earlier_build(BEFORE, given.before, REPOSITORY)
        sides = {BEFORE: before.python} | dict.fromkeys(KINDS, Path(sys.executable))
        for side, python in sides.items():
            _run(python, 1, 2, side)  # the first run compiles the modules, which must not be measured
        results = {size: _rounds(sides, size, given.rounds, max(2, given.trips)) for size in SIZES}
    except BuildError as error:
        print(error, file=sys.stderr)
        return 1
    has_goals = before.commit.startswith(BASELINE)
    lines = [line for size, rounds in results.items() for line in _lines(size, rounds, has_goals=has_goals)]
    print_table(("brokers", "work", "cluster", f"{before.commit}, s", "now, s", "ratio", "goal"), lines)
    return 0


def _rounds(sides: dict[str, Path], size: int, rounds: int, trips: int) -> list[dict[str, Trips]]:
    results = []
    for done in range(rounds):
        print(f"{size} brokers: round {done + 1} of {rounds}", file=sys.stderr, flush=True)
        in_order = sides.items() if done % 2 == 0 else reversed(sides.items())
        results.append({side: _run(python, size, trips, side) for side, python in in_order})
    return results


def _run(python: Path, size: int, trips: int, kind: str) -> Trips:
    """:raises BuildError: the program failed"""
    command = [str(python), "-P", str(PROGRAM), str(size), str(trips), kind, sysconfig.get_path("platlib")]
    unwanted = ("PYTHONDONTWRITEBYTECODE", "PYTHONPATH", VARIABLE)
    environment = {name: value for name, value in os.environ.items() if name not in unwanted}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise BuildError(f"{' '.join(command)} failed: {done.stderr.strip()[-1500:]}")
    found: Trips = json.loads(done.stdout)
    return found


def _lines(size: int, rounds: Sequence[dict[str, Trips]], *, has_goals: bool) -> Iterator[tuple[str, ...]]:
    for figure in FIGURES:
        before = [figure.seconds(each[BEFORE]) for each in rounds]
        for kind in KINDS:
            now = [figure.seconds(each[kind]) for each in rounds]
            ratios = [ours / theirs for ours, theirs in zip(now, before, strict=True)]
            goal = figure.goals.get(size) if has_goals else None
            verdict = "" if goal is None else f"{goal}: {'reached' if median(ratios) <= goal else 'missed'}"
            times = number(median(before)), number(median(now))
            yield str(size), figure.title, kind, *times, str(Spread.of(ratios)), verdict


if __name__ == "__main__":
    sys.exit(main())
