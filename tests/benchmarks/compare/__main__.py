"""`make bench-compare`: the same work against Klamm and Apache Kafka, by turns, on this machine.

By default each row runs 5 rounds, the curves 3. A whole run takes well over an hour, half of it for row 10. It can be
split into parts, because the results of a row are kept until it is measured again (with any number of rounds):

    PYTHONPATH=tests python -m benchmarks.compare --rows "6 7 11 2 4 8 9"
    PYTHONPATH=tests python -m benchmarks.compare --rows "1 3 5 12"
    PYTHONPATH=tests python -m benchmarks.compare --rows "10"
    PYTHONPATH=tests python -m benchmarks.compare --rows "1p 2p 3p 1c 2c 3c"
    PYTHONPATH=tests python -m benchmarks.compare --pages

Commit everything before the first part: the page names the commit with which each row was measured, with "-dirty" if a
file outside docs/ had changed. Until they are published the results are in build/, which `make clean` removes. They are
saved each time that rows which share a cluster have run on both systems.

`--pages` measures nothing: it writes docs/performance.md, its charts, and docs/performance.json, to which the next part
adds its results. `--publish` does the same after a run. Both refuse to write a page from which rows would be missing.

`--scale 0.1` does a tenth of the work, for a quick look. `--systems klamm` is `make bench`: it needs no Java, and has
more rows and another table (klamm_only.py). Neither is ever published, and their results go to a separate file.

Exit code 1 if a row failed or the page was refused. builds/ compares with an earlier build of Klamm instead.
"""

from __future__ import annotations

import argparse
import sys
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from benchmarks.compare import klamm_only, page, results
from benchmarks.compare.driver import Driver
from benchmarks.compare.page import COLUMNS, IncompleteError, cells, publish
from benchmarks.compare.results import RowResult
from benchmarks.compare.systems import KLAMM, SYSTEMS
from benchmarks.compare.table import BY_KEY
from klamm.deploy.terminal.output import print_table

REPOSITORY: Final = Path(__file__).parents[3]
RESULTS: Final = REPOSITORY / "build" / "benchmarks" / "compare.json"
QUICK_RESULTS: Final = RESULTS.with_name("compare-quick.json")
DOCS: Final = REPOSITORY / "docs"


def main() -> int:
    """Measures, saves and prints."""
    arguments = _arguments()
    systems = arguments.systems.split()
    is_klamm_only = systems == [KLAMM]
    known = klamm_only.BY_KEY if is_klamm_only else BY_KEY
    keys = arguments.rows.split() or list(klamm_only.DEFAULT_KEYS if is_klamm_only else BY_KEY)
    unknown = [*(key for key in keys if key not in known), *(name for name in systems if name not in SYSTEMS)]
    if unknown:
        print(f"no such row or system: {' '.join(unknown)}; there are {' '.join((*known, *SYSTEMS))}", file=sys.stderr)
        return 2
    is_whole = arguments.scale == 1 and set(systems) == set(SYSTEMS)
    out = arguments.out or (RESULTS if is_whole else QUICK_RESULTS)
    stored = results.merge(results.load(DOCS / page.RESULTS) if is_whole else {}, results.load(out))
    if arguments.pages:
        return _publish(stored)
    began = time.monotonic()
    driver = Driver(klamm_only.in_run_order(set(keys)), arguments.scale, {name: SYSTEMS[name] for name in systems})
    driver.run(arguments.rounds, lambda: results.save(out, results.merge(stored, driver.results)))
    columns, cells_of, title = (
        (klamm_only.COLUMNS, klamm_only.cells, "Klamm")
        if is_klamm_only
        else (COLUMNS, cells, "Klamm beside Apache Kafka")
    )
    lines = [line for key, row in known.items() if key in driver.results for line in cells_of(row, driver.results[key])]
    print_table(columns, lines, title=f"{title}, {time.monotonic() - began:.0f} s")
    for key, result in driver.results.items():
        for error in result.errors:
            print(f"row {key} failed: {error}")
    print(f"kept in {out}")
    refused = _publish(results.merge(stored, driver.results)) if arguments.publish and is_whole else 0
    return 1 if driver.failed else refused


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
    parser.add_argument("--scale", type=float, default=1.0, help="the share of the work to do (default: %(default)s)")
    parser.add_argument("--systems", default=" ".join(SYSTEMS), help="which systems, in quotes (default: %(default)s)")
    parser.add_argument(
        "--out", type=Path, help=f"file for the results (default: {RESULTS}, or {QUICK_RESULTS.name} beside it)"
    )
    parser.add_argument("--publish", action="store_true", help="then write docs/performance.md, its charts and results")
    parser.add_argument("--pages", action="store_true", help="write them from earlier results; measure nothing")
    return parser.parse_args()


if __name__ == "__main__":
    sys.exit(main())
