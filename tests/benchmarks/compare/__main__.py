"""`make bench-compare`: the same work against Klamm and Apache Kafka, by turns, on this machine.

It measures the build that `import klamm` finds, which nodes and clients inherit. `make bench-compare` puts the compiled
build (compiled.py) first on PYTHONPATH, and only that build is published.

By default each row runs 5 rounds, the curves 3, which takes more than two hours. It can be split into parts:

    make bench-compare ROUNDS=1                   # every row once
    make bench-compare ROUNDS=2 ROWS="1 2" ADD=1  # two more rounds of these; without ADD they replace the earlier ones

Results are saved in build/, which `make clean` removes, each time that rows which share a cluster have run on both
systems. `--publish` then writes docs/internals/performance.md, its chart and docs/internals/performance.json, if all
rows have been measured on one machine and one build. `--pages` does that without measuring. Any change outside docs/,
tests/ and
*.md makes another build.

`--scale 0.1` does a tenth of the work, for a quick look. `--systems klamm` is `make bench`: it needs no Java, and has
more rows and another table (klamm_only.py). Neither is ever published, and their results go to a separate file.

Exit code 1 if a row failed or `--pages` was refused. builds/ compares with an earlier build of Klamm instead.
"""

from __future__ import annotations

import argparse
import sys
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from benchmarks.compare import klamm_only, page, results
from benchmarks.compare.compiled import COMPILED
from benchmarks.compare.driver import Driver
from benchmarks.compare.environment import environment
from benchmarks.compare.page import COLUMNS, IncompleteError, cells, publish
from benchmarks.compare.results import RowResult
from benchmarks.compare.systems import KLAMM, SYSTEMS
from benchmarks.compare.table import BY_KEY, SETS
from klamm.cli.terminal.output import print_table

REPOSITORY: Final = Path(__file__).parents[3]
RESULTS: Final = REPOSITORY / "build" / "benchmarks" / "compare.json"
QUICK_RESULTS: Final = RESULTS.with_name("compare-quick.json")
DOCS: Final = REPOSITORY / "docs" / "internals"


def main() -> int:
    """Measures, saves and prints."""
    arguments = _arguments()
    systems = arguments.systems.split()
    is_klamm_only = systems == [KLAMM]
    known = klamm_only.BY_KEY if is_klamm_only else BY_KEY
    named = [key for word in arguments.rows.split() for key in SETS.get(word, (word,))]
    keys = named or list(klamm_only.DEFAULT_KEYS if is_klamm_only else BY_KEY)
    unknown = [*(key for key in keys if key not in known), *(name for name in systems if name not in SYSTEMS)]
    if unknown:
        print(f"no such row or system: {' '.join(unknown)}; there are {' '.join((*known, *SYSTEMS))}", file=sys.stderr)
        return 2
    is_whole = arguments.scale == 1 and set(systems) == set(SYSTEMS)
    out = arguments.out or (RESULTS if is_whole else QUICK_RESULTS)
    stored = results.merge(results.load(DOCS / page.RESULTS) if is_whole else {}, results.load(out))
    if arguments.pages:
        return _publish(stored)
    build = environment()["build"]
    if is_whole and build != COMPILED:
        print(f"Klamm is {build}; make bench-compare measures the compiled build", file=sys.stderr)
        return 2
    began = time.monotonic()
    driver = Driver(klamm_only.in_run_order(set(keys)), arguments.scale, {name: SYSTEMS[name] for name in systems})
    if arguments.add:
        driver.resume(stored)
    driver.run(arguments.rounds, lambda: results.save(out, results.merge(stored, driver.results)))
    columns, cells_of, title = (
        (klamm_only.COLUMNS, klamm_only.cells, "Klamm")
        if is_klamm_only
        else (COLUMNS, cells, "Klamm beside Apache Kafka")
    )
    lines = [line for key, row in known.items() if key in driver.results for line in cells_of(row, driver.results[key])]
    print_table(columns, lines, title=f"{title}, {build}, {time.monotonic() - began:.0f} s")
    for key, result in driver.results.items():
        for error in result.errors:
            print(f"row {key} failed: {error}")
    print(f"kept in {out}")
    if arguments.publish and is_whole:
        _publish(results.merge(stored, driver.results))  # a part that leaves other rows to be measured has not failed
    return 1 if driver.failed else 0


def _publish(stored: Mapping[str, RowResult]) -> int:
    """The exit code."""
    try:
        publish(DOCS, stored)
    except IncompleteError as error:
        print(f"not published: {error}", file=sys.stderr)
        return 1
    return 0


def _arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks.compare", description="Compares Klamm with Apache Kafka."
    )
    own = " ".join(row.key for row in klamm_only.OWN_ROWS)
    parser.add_argument(
        "--rows", default="", help=f"which rows, in quotes (default: {' '.join(BY_KEY)}); for Klamm alone also: {own}"
    )
    parser.add_argument("--rounds", type=int, help="how often each row runs (default: its own number, mostly 5 or 3)")
    parser.add_argument("--add", action="store_true", help="add to earlier rounds of the same machine and build")
    parser.add_argument("--scale", type=float, default=1.0, help="the share of the work to do (default: %(default)s)")
    parser.add_argument("--systems", default=" ".join(SYSTEMS), help="which systems, in quotes (default: %(default)s)")
    parser.add_argument(
        "--out", type=Path, help=f"file for the results (default: {RESULTS}, or {QUICK_RESULTS.name} beside it)"
    )
    parser.add_argument(
        "--publish", action="store_true", help="then write docs/internals/performance.md, its chart and results"
    )
    parser.add_argument("--pages", action="store_true", help="write them from earlier results; measure nothing")
    return parser.parse_args()


if __name__ == "__main__":
    sys.exit(main())
