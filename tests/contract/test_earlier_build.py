"""The rolling upgrade starts from the right commit, before and after the first release."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest
from contract.earlier_build import earlier_build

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


def test_it_is_the_archive_until_there_is_a_previous_release(tmp_path: Path) -> None:
    git(tmp_path, "init")
    commit(tmp_path, "tests/releases/0.1.0.tar.xz")
    recorded_again = commit(tmp_path, "tests/releases/0.1.0.tar.xz", "another format")
    commit(tmp_path, "fix.py")
    assert earlier_build(tmp_path) == recorded_again

    git(tmp_path, "tag", "v0.1.0")
    assert earlier_build(tmp_path) == recorded_again

    commit(tmp_path, "tests/releases/0.2.0.tar.xz")
    git(tmp_path, "tag", "v0.2.0")
    assert earlier_build(tmp_path) == "v0.1.0"


def test_a_squashed_history_says_that_it_has_no_other_build(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    git(tmp_path, "init")
    squashed = commit(tmp_path, "tests/releases/0.1.0.tar.xz")
    commit(tmp_path, "docs/index.md")
    assert earlier_build(tmp_path) == squashed
    assert "NOT TESTED: " in capsys.readouterr().out

    commit(tmp_path, "fix.py")
    assert earlier_build(tmp_path) == squashed
    assert not capsys.readouterr().out


def test_a_shallow_clone_uses_its_oldest_commit_and_says_so(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    git(tmp_path, "init")
    commit(tmp_path, "tests/releases/0.1.0.tar.xz")
    oldest = commit(tmp_path, "fix.py")
    commit(tmp_path, "feature.py")
    git(tmp_path, "clone", "--depth=2", tmp_path.as_uri(), "shallow")
    assert earlier_build(tmp_path / "shallow") == oldest
    assert "NOT TESTED: " in capsys.readouterr().out
