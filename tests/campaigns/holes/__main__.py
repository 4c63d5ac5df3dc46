"""Reopens each security hole of README.md in a copy of the package, and checks that its test fails.

Switching off a special case for a client library counts as a hole, too. The exit code is 1 if a test does not notice
its hole, which includes a test that is skipped, cannot start, hangs, or also fails while the hole is closed.
"""

import argparse
import compileall
import shutil
import sys
import tempfile
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

from harness.marked_tests import Report, Verdict, marked_tests, run_pytest
from harness.repository import PACKAGES, ROOT

from campaigns.holes.catalog import HOLES, Hole
from campaigns.holes.client_cases import CLIENT_HOLES

_ALL_HOLES: Final = (*HOLES, *CLIENT_HOLES)


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m campaigns.holes", description=__doc__)
    parser.add_argument("names", nargs="*", help="holes, or rows of README.md; client-case selects all special cases")
    parser.add_argument("--jobs", type=int, default=2, help="how many tests run at a time")
    given = parser.parse_args()
    if unknown := [name for name in given.names if not _holes_named(name)]:
        parser.error(f"there is no hole {', '.join(unknown)}")
    holes = [hole for name in given.names for hole in _holes_named(name)]
    return 0 if check(holes or _ALL_HOLES, given.jobs) else 1


def check(holes: Sequence[Hole], jobs: int) -> bool:
    """Prints the result for each hole, and returns whether all were noticed."""
    for name in PACKAGES:
        compileall.compile_dir(ROOT / name, quiet=1)  # otherwise each copy would compile its modules again
    tests = marked_tests("hole")
    missed = []
    with ThreadPoolExecutor(jobs) as workers:
        control = workers.submit(_run_in_copy, sorted({test for hole in holes for test in tests[hole.name]}))
        reports = workers.map(lambda hole: _run_in_copy(tests[hole.name], hole), holes)
        for hole, report in zip(holes, reports, strict=True):
            line = f"{hole.name}: its test {report}"
            print(line, flush=True)
            if report.verdict is not Verdict.FAILED:
                missed.append(line)

    print(f"{len(holes) - len(missed)} of {len(holes)} holes were noticed")
    for line in missed:
        print(f"NOT NOTICED: {line}")
    # A skipped case matters only if no other case of its test notices the hole, and that was reported above.
    if control.result().verdict in (Verdict.FAILED, Verdict.BROKEN):
        print(f"NOT PROVEN: with all holes closed, a test {control.result()}")
        return False
    return not missed


def _holes_named(name: str) -> Sequence[Hole]:
    return CLIENT_HOLES if name == "client-case" else [hole for hole in _ALL_HOLES if hole.belongs_to(name)]


def _run_in_copy(tests: Sequence[str], open_hole: Hole | None = None) -> Report:
    with tempfile.TemporaryDirectory(prefix="klamm-holes-") as folder:
        package = Path(folder) / "klamm"
        for name in PACKAGES:
            shutil.copytree(ROOT / name, package / name)
        shutil.copy2(ROOT / "__init__.py", package)
        if open_hole is not None:
            file = package / open_hole.file
            file.write_text(file.read_text().replace(open_hole.closed, open_hole.opened))
        return run_pytest(tests, {"PYTHONPATH": folder, "KLAMM_TESTED_COPY": str(package)})


if __name__ == "__main__":
    sys.exit(main())
