"""The log events, options and files that docs/operations.md names exist."""

from __future__ import annotations

import re

import pytest
from harness.repository import ROOT

PAGE = (ROOT / "docs" / "operations.md").read_text(encoding="utf-8")
SOURCES = "\n".join(
    path.read_text(encoding="utf-8")
    for folder in ("broker", "cluster", "controller", "deploy", "proto")
    for path in sorted((ROOT / folder).rglob("*.py"))
)
EVENTS = sorted(set(re.findall(r"`([a-z]+(?:_[a-z]+)+)`", PAGE)))


def test_there_are_events() -> None:
    assert len(EVENTS) > 10


@pytest.mark.parametrize("event", EVENTS)
def test_an_event_that_the_page_names_is_logged(event: str) -> None:
    assert re.search(rf'"{event}[ "]', SOURCES)


@pytest.mark.parametrize("option", sorted({"--new-quorum", "--log-dir-lost"} & set(re.findall(r"--[a-z-]+", PAGE))))
def test_an_option_that_the_page_names_is_taken(option: str) -> None:
    assert f'"{option}"' in SOURCES


def test_links_lead_somewhere() -> None:
    for target in re.findall(r"\]\(([^)#]+)\)", PAGE):
        assert (ROOT / "docs" / target).exists(), target
