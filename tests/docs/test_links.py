"""Links between the pages lead to a file, and to a heading in it."""

import functools
import re
from pathlib import Path

import pytest
from harness.repository import ROOT
from harness.samples import written_pages
from harness.sections import prose_of, sections
from klamm.proto.problems import URGENCIES

PAGES = [
    ROOT / "README.md",
    ROOT / "CHANGELOG.md",
    ROOT / "CONTRIBUTING.md",
    ROOT / "SOURCE_MAP.md",
    ROOT / "SECURITY.md",
    ROOT / "tests" / "README.md",
    ROOT / "tests" / "simulator" / "README.md",
    *sorted((ROOT / "docs").rglob("*.md")),
]

_LINK = re.compile(r"\]\((?!https?:)([^)#]*)(?:#([^)]+))?\)")


@functools.cache
def anchors(page: Path) -> set[str]:
    return set(sections(page))


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_links_lead_to_a_heading(page: Path) -> None:
    for name, anchor in _LINK.findall(prose_of(page)):
        target = page.parent / name if name else page
        assert target.exists(), name
        assert not anchor or anchor in anchors(target), f"{name}#{anchor}"


def test_problems_and_alerts_name_a_section_that_exists() -> None:
    of_alerts = re.findall(r"page: (docs/\S+)", (ROOT / "deploy" / "samples" / "alerts.yml").read_text())
    for link in {*of_alerts, *(urgency.page for urgency in URGENCIES.values())}:
        name, _, anchor = link.partition("#")
        assert (ROOT / name).exists(), link
        assert not anchor or anchor in sections(ROOT / name), link


def test_the_home_page_links_to_every_page() -> None:
    home = ROOT / "docs" / "index.md"
    linked = {home.parent / name for name, _ in _LINK.findall(prose_of(home))}
    assert set(written_pages()) - linked == {home}
