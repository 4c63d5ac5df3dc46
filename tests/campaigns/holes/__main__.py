"""`python -m campaigns.holes [WORD ...]`: opens the holes whose tests have one of these words in their names, or all of
them.

A special case for a client library that is switched off counts as a hole; the word `client-case` selects all of these.
The exit code is 1 if a test has not noticed its hole. A test that cannot start, or hangs, has not noticed it.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Final
from xml.etree import ElementTree

from campaigns.holes.catalog import HOLES, Hole
from campaigns.holes.client_cases import CLIENT_HOLES
from harness.repository import PACKAGES

ROOT: Final = Path(__file__).parents[3]
_MISTAKES_OF_THE_CATALOG: Final = ("NameError", "SyntaxError", "ImportError")


def main(words: list[str]) -> int:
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
    """How the test fails while the hole is open in this copy of the package; None if it does not."""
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
    """The name by which pytest finds a test."""
    (file,) = (file for file in (ROOT / "tests").rglob("test_*.py") if f"def {test}(" in file.read_text())
    return f"{file}::{test}"


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
