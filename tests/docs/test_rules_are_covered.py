"""Every rule of replication has a test with its number, and the tests that tests/RULES.md names exist."""

from __future__ import annotations

import re
from functools import cache
from pathlib import Path

import pytest

TESTS = Path(__file__).parents[1]
RULES_PAGE = TESTS / "RULES.md"
LEARNERS_PAGE = TESTS.parent / "docs" / "internals" / "rules.md"
RULES = [*map(str, range(1, 52)), *(f"T{number}" for number in range(1, 39)), *(f"K{number}" for number in range(1, 8))]
RULES += [f"S{number}" for number in range(1, 12)] + [f"D{number}" for number in range(1, 6)]
RULES += [f"B{number}" for number in range(1, 15)]
"""T is about transactions, K about streams groups, S about share groups, D about delays, and B about the bucket."""

_TEST = re.compile(r"^ *(?:async )?def (test_\w+)", re.MULTILINE)
_NUMBERS = re.compile(r"rule_(\d+(?:_(?:and_)?\d+)*)_")
_LETTERED = re.compile(r"test_([tksdb]\d+(?:_(?:and_)?[tksdb]\d+)*)_")
_SECTION = re.compile(r"^### Rule (\w+)\n(.*?)(?=^#|\Z)", re.MULTILINE | re.DOTALL)


@cache
def names() -> frozenset[str]:
    return frozenset(name for path in TESTS.rglob("*.py") for name in _TEST.findall(path.read_text()))


@cache
def rules_of(name: str) -> set[str]:
    """The rules in a test's name: `test_rule_9_and_11_...` has two, and so has `test_t1_t3_...`."""
    rules = {number for found in _NUMBERS.findall(name) for number in re.findall(r"\d+", found)}
    found = _LETTERED.match(name)
    return rules | set(re.findall(r"[A-Z]\d+", found[1].upper())) if found else rules


@pytest.mark.parametrize("rule", RULES)
def test_a_rule_has_a_test_of_its_number(rule: str) -> None:
    assert any(rule in rules_of(name) for name in names()), f"no test has rule {rule} in its name"


@pytest.mark.parametrize("rule", RULES)
def test_the_page_of_rules_has_a_section_for_each_with_tests_of_its_number(rule: str) -> None:
    [section] = [text for number, text in _SECTION.findall(RULES_PAGE.read_text()) if number == rule]
    assert any(rule in rules_of(name) for name in re.findall(r"test_\w+", section))


@pytest.mark.parametrize("page", [RULES_PAGE, LEARNERS_PAGE], ids=["for maintainers", "for learners"])
def test_both_pages_have_every_rule_and_no_other(page: Path) -> None:
    assert [number for number, _ in _SECTION.findall(page.read_text())] == RULES


def test_the_page_of_rules_names_tests_that_are_there() -> None:
    named = set(re.findall(r"`(test_\w+)`", RULES_PAGE.read_text()))
    assert named
    assert named <= names(), sorted(named - names())


def test_numbers_are_read_from_names() -> None:
    assert rules_of("test_rule_3_x") == {"3"}
    assert rules_of("test_rule_9_and_11_checks") == {"9", "11"}
    assert rules_of("test_rule_3_17_faults") == {"3", "17"}
    assert rules_of("test_rules_of_the_game") == set()
    assert rules_of("test_t18_x") == {"T18"}
    assert rules_of("test_t3_t4_and_t17_x") == {"T3", "T4", "T17"}
    assert rules_of("test_the_t1_line") == set()
