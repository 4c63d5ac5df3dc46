"""A release adds an archive and a baseline, and never changes those of earlier releases."""

import hashlib
import re

from harness.repository import RELEASES, ROOT

BEFORE_RELEASES = (
    "0.1.dev3232+g607f01879",
    "0.1.dev3411+g334b51676",
    "0.1.dev3721+g1900a7012",
    "0.1.dev4006+ga2b09e686",
)
"""The archives of development builds, whose data must stay readable too."""
FILES = [*RELEASES.glob("*.tar.xz"), *RELEASES.glob("*.binpb")]


def test_the_files_of_each_release_are_unchanged() -> None:
    noted = (RELEASES / "SHA256SUMS").read_text(encoding="ascii").splitlines()
    actual = [f"{hashlib.sha256(file.read_bytes()).hexdigest()}  {file.name}" for file in FILES]
    assert sorted(actual) == sorted(noted), "Restore the files with git, and see docs/contributing/compatibility.md."


def test_each_release_in_the_changelog_has_its_files() -> None:
    changelog = (ROOT / "CHANGELOG.md").read_text(encoding="utf-8")
    published = re.findall(r"^## \[(\d+\.\d+\.\d+)\] - \d", changelog, re.MULTILINE)
    expected = {name + suffix for name in (*BEFORE_RELEASES, *published) for suffix in (".tar.xz", ".binpb")}
    assert {file.name for file in FILES} == expected, "See docs/contributing/releases.md."
