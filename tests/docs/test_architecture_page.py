"""The files and functions that the pages about the source code name exist."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from harness.repository import PACKAGES, ROOT

PAGES = [
    ROOT / "docs" / "internals" / "architecture.md",
    ROOT / "CONTRIBUTING.md",
    ROOT / "SOURCE_MAP.md",
    ROOT / "docs" / "internals" / "rules.md",
]
TOP = (*PACKAGES, "docs", "tests")

_PATH = re.compile(r"`([\w./-]+/[\w./-]*)`")
_FUNCTIONS = re.compile(r"`([\w/]+\.py)`((?:,? (?:and )?`[\w.]+`)+)")
"""A file, followed by the functions that it must contain."""


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.name)
def test_the_files_are_there(page: Path) -> None:
    paths = {path for path in _PATH.findall(page.read_text()) if path.startswith(tuple(f"{top}/" for top in TOP))}
    assert paths
    assert {path for path in paths if not (ROOT / path).exists()} == set()


def test_the_functions_are_there() -> None:
    text = PAGES[0].read_text()
    full = {Path(path).name: path for path in _PATH.findall(text)}  # later mentions leave out the folder
    named = [
        (full.get(file, file), name.split(".")[-1])
        for file, names in _FUNCTIONS.findall(text)
        for name in re.findall(r"`([\w.]+)`", names)
        if not name.endswith(".py")
    ]
    assert len(named) > 20
    missing = {(file, name) for file, name in named if f"def {name}(" not in (ROOT / file).read_text()}
    assert missing == set()


def test_the_source_map_has_a_row_for_each_folder_and_names_files_in_it() -> None:
    rows = dict(re.findall(r"^\| `(\S+)/` \|.*\|(.*)\|$", PAGES[2].read_text(), re.MULTILINE))
    inner = (init.parent for package in PACKAGES for init in (ROOT / package).glob("*/__init__.py"))
    assert set(rows) == {*PACKAGES, *(folder.relative_to(ROOT).as_posix() for folder in inner)}
    named = [ROOT / folder / name for folder, cell in rows.items() for name in re.findall(r"`(\S+)`", cell)]
    assert [path for path in named if not path.exists()] == []
