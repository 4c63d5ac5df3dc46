"""What follows from samples, and how they are kept."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from benchmarks.compare import results
from benchmarks.compare.results import Comparison, RowResult, Spread, number
from benchmarks.compare.systems import KAFKA, KLAMM


def test_a_spread_is_the_median_and_the_ends() -> None:
    assert Spread.of([3.0, 1.0, 2.0, 10.0]) == Spread(2.5, 1.0, 10.0, 4)
    assert Spread.of([]) is None
    assert str(Spread.of([1234.5, 1000, 2000.4])) == "1,234 (1,000 .. 2,000)"
    assert str(Spread.of([0.12345])) == "0.123 (once)"


@pytest.mark.parametrize(
    ("value", "text"),
    [(0.0, "0"), (0.0012345, "0.00123"), (1.5, "1.5"), (99.95, "100"), (123.4, "123"), (1e6, "1,000,000")],
)
def test_numbers_have_three_digits_or_all_before_the_point(value: float, text: str) -> None:
    assert number(value) == text


@pytest.mark.parametrize(
    ("klamm", "kafka", "of_rate", "of_time"),
    [
        ([2.0], [1.0], 2.0, 0.5),
        ([0.5, 0.5, 5.0], [1.0], 0.5, 2.0),
        ([0.3], [], None, None),
        ([], [1.0], None, None),
        ([1.0], [0.0], None, None),
        ([0.0], [1.0], None, None),
    ],
)
def test_the_medians_decide_the_advantage(
    klamm: list[float], kafka: list[float], of_rate: float | None, of_time: float | None
) -> None:
    compared = Comparison.of("it", {KLAMM: klamm, KAFKA: kafka})
    assert compared.advantage(more_is_better=True) == of_rate
    assert compared.advantage(more_is_better=False) == of_time


def test_what_is_kept_is_read_back(tmp_path: Path) -> None:
    path = tmp_path / "new" / "compare.json"
    assert results.load(path) == {}
    first = RowResult("2026-01-01", 1.0, {"Python": "3"}, rounds=2)
    first.add("100 B", KLAMM, 1.0)
    first.add("100 B", KAFKA, 2.0)
    first.add("100 B", KLAMM, 3.0)
    second = RowResult("2026-01-02", 0.1, {}, missing={KAFKA: "there is no Java"}, errors=["klamm: it failed"])
    results.save(path, {"1": first, "2": second})
    assert results.load(path) == {"1": first, "2": second}
    assert first.figures == {"100 B": {KLAMM: [1.0, 3.0], KAFKA: [2.0]}}
    results.save(path, results.load(path) | {"2": first})
    assert results.load(path) == {"1": first, "2": first}


def test_a_row_has_its_last_whole_result() -> None:
    def of(day: int, scale: float = 1.0, **others: Any) -> RowResult:
        return RowResult(f"2026-01-{day:02}", scale, {}, **others)

    published = {"1": of(2), "2": of(2), "3": of(2, scale=0.1)}
    assert results.merge(published, {"1": of(3), "4": of(1)}) == published | {"1": of(3), "4": of(1)}
    assert results.merge(published, {"1": of(1)}) == published, "a newer page may have come from elsewhere"
    for poorer in (of(3, scale=0.1), of(3, systems=[KLAMM]), of(3, missing={KAFKA: "there is no Java"})):
        assert not poorer.is_whole
        assert results.merge(published, {"1": poorer, "3": poorer}) == published | {"3": poorer}
