"""Chooses the commit from which rolling_upgrade.py starts."""

from __future__ import annotations

import subprocess
from pathlib import Path
from typing import Final

from benchmarks.builds import PRODUCT

FIRST_ARCHIVE: Final = "tests/releases/0.1.0.tar.xz"


def earlier_build(repository: Path) -> str:
    """Returns the tag of the previous release. If there is none, returns the commit that wrote the first archive.

    A tag of the current commit does not count, or a release would be tested against itself.
    If a shallow clone has neither, this returns its oldest commit. It then prints a line for the summary of CI, as it
    does if the product has not changed since the archive.
    """
    if tag := _git(repository, "describe", "--tags", "--abbrev=0", "--match", "v[0-9]*", "HEAD^"):
        return tag
    commit = _git(repository, "log", "-1", "--format=%H", "--", FIRST_ARCHIVE)
    if not commit:
        raise LookupError(f"git knows no earlier build in {repository}. Run this test in a clone, with its history.")
    if _git(repository, "rev-parse", "--is-shallow-repository") == "true":
        print("NOT TESTED: this shallow clone may lack the previous release. Run: git fetch --unshallow --tags")
    elif not _git(repository, "diff", "--name-only", commit, "--", *PRODUCT):
        print("NOT TESTED: nodes of two versions, because the product has not changed since the archive of 0.1.0")
    return commit


def _git(repository: Path, *arguments: str) -> str:
    """Returns the output of git, which is empty if it finds nothing."""
    return subprocess.run(
        ["git", *arguments], cwd=repository, capture_output=True, text=True, check=False
    ).stdout.strip()
