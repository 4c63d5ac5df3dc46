"""Reopens each security hole of README.md in a copy of the package, and checks that its test fails.

Switching off a special case for a client library counts as a hole, too. The exit code is 1 if a test does not notice
its hole, which includes a test that cannot start or hangs.
"""

from __future__ import annotations

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Final
from xml.etree import ElementTree

from harness.repository import PACKAGES

from campaigns.holes.catalog import HOLES, Hole
from campaigns.holes.client_cases import CLIENT_HOLES

ROOT: Final = Path(__file__).parents[3]
_MISTAKES_OF_THE_CATALOG: Final = ("NameError", "SyntaxError", "ImportError")


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m campaigns.holes", description=__doc__)
    parser.add_argument("words", nargs="*", help="parts of the names of tests; client-case selects all special cases")
    words = parser.parse_args().words
    named = {f"{hole.test} ({number})": hole for number, hole in enumerate(HOLES, start=1)}
    named |= {f"{hole.test} (client-case {name})": hole for name, hole in CLIENT_HOLES.items()}
    holes = {name: hole for name, hole in named.items() if not words or any(word in name for word in words)}
    noticed = 0
    with tempfile.TemporaryDirectory(prefix="klamm-holes-") as folder:
        package = Path(folder) / "klamm"
        for name in PACKAGES:
            shutil.copytree(ROOT / name, package / name)
        shutil.copy2(ROOT / "__init__.py", package)
        for name, hole in holes.items():
            failure = failure_with(hole, package)
            noticed += failure is not None
            print(f"{name}\n    {failure or 'HAS NOT NOTICED THE HOLE'}", flush=True)
    print(f"{noticed} of {len(holes)} holes were noticed")
    return int(noticed < len(holes))


def failure_with(hole: Hole, package: Path) -> str | None:
    """Opens the hole in this copy of the package, and returns the test's failure message, or None."""
    file, report = package / hole.file, package.with_name("report.xml")
    file.write_text(file.read_text().replace(hole.closed, hole.opened))
    report.unlink(missing_ok=True)
    try:
        subprocess.run(
            [sys.executable, "-m", "pytest", "--exitfirst", f"--junit-xml={report}", place_of(hole.test)],
            cwd=ROOT,
            env={**os.environ, "PYTHONPATH": str(package.parent)},
            capture_output=True,
            check=False,
        )
    finally:
        shutil.copy2(ROOT / hole.file, file)
    failure = ElementTree.parse(report).find(".//failure") if report.exists() else None
    message = None if failure is None else failure.get("message", "").partition("\n")[0][:110]
    return None if message is None or message.startswith(_MISTAKES_OF_THE_CATALOG) else message


def place_of(test: str) -> str:
    """Returns the pytest node id of a test."""
    (file,) = (file for file in (ROOT / "tests").rglob("test_*.py") if f"def {test}(" in file.read_text())
    return f"{file}::{test}"


if __name__ == "__main__":
    sys.exit(main())
