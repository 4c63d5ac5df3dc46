"""`make bench-compare BEFORE=<commit>`: the same work on an earlier build of Klamm and on this one, by turns.

    PYTHONPATH=tests python -m benchmarks.compare.builds 73d7f18 --rows "1 2 3 5" --rounds 5 --scale 0.3

The rows are those of the comparison with Apache Kafka. Clients are the same for both builds, only the servers differ;
row 12 measures this build's SDK with the brokers of both. Each round runs every row on both builds, and the next round
in the opposite order. A ratio above 1 means that this build is better. It says something only if the whole spread lies
on one side of 1: more turns or a larger scale make the spread smaller. `HEAD` as the earlier build shows how large it
is where nothing has changed. On a busy machine, also look at the processor time of the servers (see rows.py).

Exit code 1 if a row failed or the earlier build could not be made, 2 if the arguments are wrong.
"""

from __future__ import annotations

import argparse
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from benchmarks.compare.apache_kafka import ApacheKafka
from benchmarks.compare.builds.build import Build, earlier_build
from benchmarks.compare.builds.cluster import BuildError
from benchmarks.compare.builds.ratios import BEFORE, NOW, cells, columns
from benchmarks.compare.builds.rows import ROWS, rows_for_builds
from benchmarks.compare.driver import Driver
from benchmarks.compare.environment import klamm_commit
from benchmarks.compare.klamm_cluster import SCRAPED
from benchmarks.compare.results import RowResult
from benchmarks.compare.row import Row
from benchmarks.compare.systems import KAFKA, MakeCluster
from klamm.deploy.terminal.output import print_table

REPOSITORY: Final = Path(__file__).parents[4]
KEYS: Final = tuple(ROWS)
DEFAULT_KEYS: Final = "1 2 3 5"
ROUNDS: Final = 5


def main() -> int:
    """Measures and prints."""
    arguments = _arguments()
    keys = arguments.rows.split() or DEFAULT_KEYS.split()
    if unknown := [key for key in keys if key not in KEYS]:
        print(f"no such row: {' '.join(unknown)}; there are {' '.join(KEYS)}", file=sys.stderr)
        return 2
    began = time.monotonic()
    try:
        before = earlier_build(BEFORE, arguments.before, REPOSITORY)
        package = REPOSITORY / "build" / "compiled" if arguments.compiled else None
        settings = (*arguments.settings.split(), *([SCRAPED] if arguments.scraped else []))
        now = Build(NOW, klamm_commit(), Path(sys.executable), settings, package)
        for build in (before, now):
            _start_once(build)
    except BuildError as error:
        print(error, file=sys.stderr)
        return 1
    systems: dict[str, MakeCluster] = {BEFORE: before.make_cluster, NOW: now.make_cluster}
    if arguments.kafka:
        systems[KAFKA] = ApacheKafka
    rows = rows_for_builds(set(keys))
    rounds = _run(rows, arguments.rounds, arguments.turns, arguments.scale, systems)
    lines = [
        line
        for row in sorted(rows, key=lambda row: KEYS.index(row.key))
        for line in cells(row, [each[row.key] for each in rounds], with_kafka=arguments.kafka)
    ]
    title = f"Ratio above 1: this build is better. Rounds: {arguments.rounds}; {time.monotonic() - began:.0f} s"
    print_table(columns(before.commit, now.commit, with_kafka=arguments.kafka), lines, title=title)
    results = [(key, result) for each in rounds for key, result in each.items()]
    for why in {why for _, result in results for why in result.missing.values()}:
        print(f"without {KAFKA}: {why}")
    failures = [f"row {key} failed: {error}" for key, result in results for error in result.errors]
    for failure in failures:
        print(failure)
    return 1 if failures else 0


def _run(
    rows: Sequence[Row], rounds: int, turns: int, scale: float, systems: dict[str, MakeCluster]
) -> list[dict[str, RowResult]]:
    """The results of each round by themselves, so that they can be compared within it."""
    results = []
    for number in range(rounds):
        print(f"round {number + 1} of {rounds}", file=sys.stderr, flush=True)
        in_order = systems if number % 2 == 0 else dict(reversed(systems.items()))
        driver = Driver(rows, scale, in_order, turns)
        driver.run(1, lambda: None)
        results.append(driver.results)
    return results


def _start_once(build: Build) -> None:
    """The first start compiles the modules to bytecode, which must not be measured; and it shows early what fails."""
    cluster = build.make_cluster(1)
    try:
        cluster.start()
    finally:
        cluster.close()


def _arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks.compare.builds", description="Compares an earlier build of Klamm with this one."
    )
    parser.add_argument("before", help="a commit, tag or branch")
    parser.add_argument(
        "--rows", default=DEFAULT_KEYS, help=f"which of these rows, in quotes: {' '.join(KEYS)} (default: %(default)s)"
    )
    parser.add_argument(
        "--rounds", type=int, default=ROUNDS, help="how often each row runs on each build (default: %(default)s)"
    )
    parser.add_argument("--turns", type=int, default=1, help="how often the builds take turns within a round")
    parser.add_argument("--scale", type=float, default=1.0, help="the share of the work to do (default: %(default)s)")
    parser.add_argument(
        "--settings", default="", help="KEY=VALUE ..., in quotes: settings for the brokers of this build alone"
    )
    parser.add_argument("--compiled", action="store_true", help="run this build as `make compiled` has compiled it")
    parser.add_argument(SCRAPED, action="store_true", help="read the metrics of this build each second")
    parser.add_argument("--kafka", action="store_true", help="run Apache Kafka as well")
    return parser.parse_args()


if __name__ == "__main__":
    sys.exit(main())
