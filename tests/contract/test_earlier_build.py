"""The checks of compatibility start from the commit that one file names."""

import re
import subprocess
from pathlib import Path

import pytest
from contract.earlier_build import PREVIOUS_RELEASE, earlier_build
from harness.repository import ROOT

pytestmark = pytest.mark.job("tools")


def git(repository: Path, *arguments: str) -> str:
    settings = ("user.name=Test", "user.email=test@example.com", "commit.gpgSign=false", "tag.gpgSign=false")
    options = [part for setting in settings for part in ("-c", setting)]
    return subprocess.check_output(["git", *options, *arguments], cwd=repository, text=True).strip()


def commit(repository: Path, name: str, content: str = "") -> str:
    file = repository / name
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(content)
    git(repository, "add", name)
    git(repository, "commit", "--message", name)
    return git(repository, "rev-parse", "HEAD")


def test_the_file_has_a_full_hash() -> None:
    assert re.fullmatch(r"[0-9a-f]{40}\n", (ROOT / PREVIOUS_RELEASE).read_text())


def test_the_file_must_follow_a_release_from_the_next_commit_on(tmp_path: Path) -> None:
    git(tmp_path, "init")
    first = commit(tmp_path, "feature.py")
    commit(tmp_path, PREVIOUS_RELEASE, first)
    released = commit(tmp_path, "fix.py")
    git(tmp_path, "tag", "v1.2.3")
    assert earlier_build(tmp_path) == first

    commit(tmp_path, "later.py")
    with pytest.raises(LookupError, match=r"is outdated.* v1\.2\.3"):
        earlier_build(tmp_path)

    commit(tmp_path, PREVIOUS_RELEASE, released)
    assert earlier_build(tmp_path) == released


def test_a_shallow_clone_skips_and_says_why(tmp_path: Path) -> None:
    git(tmp_path, "init")
    commit(tmp_path, PREVIOUS_RELEASE, commit(tmp_path, "feature.py"))
    git(tmp_path, "clone", "--depth=1", tmp_path.as_uri(), "shallow")
    with pytest.raises(pytest.skip.Exception, match="git fetch --unshallow"):
        earlier_build(tmp_path / "shallow")
