"""The compiled build that benchmarks measure, in build/compiled, and the name of the sources that it was made from.

    PYTHONPATH=tests python -m benchmarks.compare.compiled

This runs `make compiled` unless the folder is up to date, because that takes minutes. Tests put builds without
optimizations into the same folder. They empty it first, so such a build never has the stamp that is written here.
"""

from __future__ import annotations

import hashlib
import subprocess
import sys
from pathlib import Path
from typing import Final

REPOSITORY: Final = Path(__file__).parents[3]
FOLDER: Final = REPOSITORY / "build" / "compiled"
STAMP: Final = "made-from"
SOURCES: Final = (".", ":!docs", ":!tests", ":!*.md")
"""A commit of results or of a benchmark makes no other build, so a run can go on after it."""
COMPILED: Final = "compiled"
INTERPRETED: Final = "interpreted"


def klamm_commit(repository: Path = REPOSITORY) -> str:
    """The last commit that changed Klamm itself, with a hash of changes since then; empty outside a repository."""
    git = ["git", "-C", str(repository)]
    try:
        name, changes = (
            subprocess.run([*git, *command, "--", *SOURCES], capture_output=True, check=False).stdout.strip()
            for command in (["log", "-1", "--format=%H"], ["diff", "HEAD"])
        )
    except OSError:
        return ""
    return name[:8].decode() + (f"-dirty-{hashlib.sha256(changes).hexdigest()[:6]}" if changes else "")


def kind_of_build(package: Path) -> str:
    """Whether this folder `klamm` is interpreted, or compiled from the working tree, or neither."""
    if not any(package.glob("broker/**/*.so")):
        return INTERPRETED
    stamp = package.with_name(STAMP)
    is_current = stamp.exists() and stamp.read_text(encoding="utf-8") == klamm_commit()
    return COMPILED if is_current else "compiled from unknown sources"


def main() -> int:
    """Returns the exit code of make."""
    if kind_of_build(FOLDER / "klamm") == COMPILED:
        return 0
    commit = klamm_commit()
    done = subprocess.run(["make", "--no-print-directory", "compiled", "KLAMM_COMPILE=1"], cwd=REPOSITORY, check=False)
    if done.returncode == 0:
        (FOLDER / STAMP).write_text(commit, encoding="utf-8")
    return done.returncode


if __name__ == "__main__":
    sys.exit(main())
