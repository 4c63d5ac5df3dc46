"""The previous release: the only earlier build that a node must be able to run beside.

The rolling upgrade and the check of the contracts between nodes both start from it.
"""

import subprocess
from pathlib import Path
from typing import Final

import pytest

PREVIOUS_RELEASE: Final = "tests/releases/PREVIOUS_RELEASE"
"""The file with the full hash of its commit."""


def earlier_build(repository: Path) -> str:
    """Returns the commit of the previous release, or skips the test if the clone lacks it.

    :raises LookupError: a later commit has been released. The current commit does not count, or a release would be
        tested against itself.
    """
    commit = (repository / PREVIOUS_RELEASE).read_text(encoding="ascii").strip()
    if _git(repository, "cat-file", "-t", commit) != "commit":
        pytest.skip(f"this clone lacks the previous release, {commit}. Run: git fetch --unshallow")
    if later := _git(repository, "tag", "--list", "v[0-9]*", "--merged", "HEAD^", "--no-merged", commit):
        raise LookupError(f"{PREVIOUS_RELEASE} is outdated. Write the commit of the newest of these into it: {later}")
    return commit


def copy_contracts(repository: Path, commit: str, folder: Path) -> None:
    """Writes the `.proto` files of a commit into a folder."""
    for path in _git(repository, "ls-tree", "--name-only", commit, "proto/").splitlines():
        if path.endswith(".proto"):
            (folder / Path(path).name).write_text(_git(repository, "show", f"{commit}:{path}"), encoding="utf-8")


def _git(repository: Path, *arguments: str) -> str:
    """Returns the output of git, which is empty if it finds nothing."""
    return subprocess.run(
        ["git", *arguments], cwd=repository, capture_output=True, encoding="utf-8", check=False
    ).stdout.strip()
