"""`make bench-compare BEFORE=<commit>`: the same work on an earlier build of Klamm and on this one, by turns.

    PYTHONPATH=tests python -m benchmarks.compare.builds d2510bbf
    PYTHONPATH=tests python -m benchmarks.compare.builds HEAD~5 --rows "1 2 3 5" --rounds 5 --scale 0.3

Without `--rows`, it measures the goals (goals.py). The rest of this text is about rows that are named.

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
from benchmarks.compare.builds import goals
from benchmarks.compare.builds.build import Build, earlier_build
from benchmarks.compare.builds.cluster import BuildError
from benchmarks.compare.builds.ratios import BEFORE, NOW, cells, columns
from benchmarks.compare.builds.rows import ROWS, rows_for_builds
from benchmarks.compare.compiled import COMPILED, FOLDER, INTERPRETED, REPOSITORY, kind_of_build, klamm_commit
from benchmarks.compare.driver import Driver
from benchmarks.compare.klamm_cluster import SCRAPED
from benchmarks.compare.results import RowResult
from benchmarks.compare.row import Row
from benchmarks.compare.systems import KAFKA, MakeCluster
from klamm.cli.terminal.output import print_table

KEYS: Final = tuple(ROWS)
ROUNDS: Final = 5


def main() -> int:
    """Measures and prints."""
    arguments = _arguments()
    keys = arguments.rows.split()
    if unknown := [key for key in keys if key not in KEYS]:
        print(f"no such row: {' '.join(unknown)}; there are {' '.join(KEYS)}", file=sys.stderr)
        return 2
    try:
        before = earlier_build(BEFORE, arguments.before, REPOSITORY)
        _start_once(before)
        rounds = _compare_rows(before, set(keys), arguments) if keys else _measure_goals(before, arguments)
    except BuildError as error:
        print(error, file=sys.stderr)
        return 1
    results = [(key, result) for each in rounds for key, result in each.items()]
    for why in {why for _, result in results for why in result.missing.values()}:
        print(f"without {KAFKA}: {why}")
    failures = [f"row {key} failed: {error}" for key, result in results for error in result.errors]
    for failure in failures:
        print(failure)
    return 1 if failures else 0


def _compare_rows(before: Build, keys: set[str], arguments: argparse.Namespace) -> list[dict[str, RowResult]]:
    began = time.monotonic()
    now = _this_build(NOW, arguments, is_compiled=arguments.compiled)
    systems: dict[str, MakeCluster] = {BEFORE: before.make_cluster, NOW: now.make_cluster}
    if arguments.kafka:
        systems[KAFKA] = ApacheKafka
    rows = rows_for_builds(keys)
    rounds = _run(rows, arguments.rounds, arguments.turns, arguments.scale, systems)
    lines = [
        line
        for row in sorted(rows, key=lambda row: KEYS.index(row.key))
        for line in cells(row, [each[row.key] for each in rounds], with_kafka=arguments.kafka)
    ]
    title = f"Ratio above 1: this build is better. Rounds: {arguments.rounds}; {time.monotonic() - began:.0f} s"
    print_table(columns(before.commit, now.commit, with_kafka=arguments.kafka), lines, title=title)
    return rounds


def _measure_goals(before: Build, arguments: argparse.Namespace) -> list[dict[str, RowResult]]:
    began = time.monotonic()
    builds = {kind: _this_build(kind, arguments, is_compiled=kind == COMPILED) for kind in (COMPILED, INTERPRETED)}
    all_rounds, lines = [], list[tuple[str, ...]]()
    for row in goals.ROWS:
        sides = (before, *(builds[kind] for kind in goals.RATIOS_MAX[row.key]))
        rounds = _run([row], arguments.rounds, 1, arguments.scale, {each.side: each.make_cluster for each in sides})
        with_goal = before.commit.startswith(goals.BASELINE)
        lines += goals.cells(row, [each[row.key] for each in rounds], with_goal=with_goal)
        all_rounds += rounds
    title = f"{klamm_commit()} divided by {before.commit}: less is better. Rounds: {arguments.rounds}"
    print_table(goals.COLUMNS, lines, title=f"{title}; {time.monotonic() - began:.0f} s")
    return all_rounds


def _this_build(side: str, arguments: argparse.Namespace, *, is_compiled: bool) -> Build:
    """:raises BuildError: it does not start, or the compiled build is not that of the working tree."""
    if is_compiled and kind_of_build(FOLDER / "klamm") != COMPILED:
        raise BuildError(f"{FOLDER} is not up to date. Make it with: make bench-build")
    settings = (*arguments.settings.split(), *([SCRAPED] if arguments.scraped else []))
    build = Build(side, klamm_commit(), Path(sys.executable), settings, FOLDER if is_compiled else None)
    _start_once(build)
    return build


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
    parser.add_argument("--rows", default="", help=f"rows in place of the goals, in quotes: {' '.join(KEYS)}")
    parser.add_argument(
        "--rounds", type=int, default=ROUNDS, help="how often each row runs on each build (default: %(default)s)"
    )
    parser.add_argument("--turns", type=int, default=1, help="how often the builds take turns within a round")
    parser.add_argument("--scale", type=float, default=1.0, help="the share of the work to do (default: %(default)s)")
    parser.add_argument(
        "--settings", default="", help="KEY=VALUE ..., in quotes: settings for the brokers of this build alone"
    )
    parser.add_argument("--compiled", action="store_true", help="run this build as `make bench-build` has compiled it")
    parser.add_argument(SCRAPED, action="store_true", help="read the metrics of this build each second")
    parser.add_argument("--kafka", action="store_true", help="run Apache Kafka as well")
    return parser.parse_args()


if __name__ == "__main__":
    sys.exit(main())
