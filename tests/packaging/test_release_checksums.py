"""A release adds an archive and a baseline, and never changes those of earlier releases."""

from __future__ import annotations

import hashlib
import re

from harness.repository import RELEASES, ROOT

FILES = [*RELEASES.glob("*.tar.xz"), *RELEASES.glob("*.binpb")]


def test_the_files_of_each_release_are_unchanged() -> None:
    noted = (RELEASES / "SHA256SUMS").read_text(encoding="ascii").splitlines()
    actual = [f"{hashlib.sha256(file.read_bytes()).hexdigest()}  {file.name}" for file in FILES]
    assert sorted(actual) == sorted(noted), "Restore the files with git, and see 'Compatibility' in CONTRIBUTING.md."


def test_each_release_in_the_changelog_has_its_files() -> None:
    changelog = (ROOT / "CHANGELOG.md").read_text(encoding="utf-8")
    versions = re.findall(r"^## \[?(\d+\.\d+\.\d+)", changelog, re.MULTILINE)
    assert "0.1.0" in versions
    expected = {version + suffix for version in versions for suffix in (".tar.xz", ".binpb")}
    assert {file.name for file in FILES} == expected, "See 'Release' in CONTRIBUTING.md."
