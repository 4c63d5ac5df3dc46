"""The goals against an earlier build, as they are published."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest
from benchmarks.compare import page, results
from benchmarks.compare.builds import goals
from benchmarks.compare.builds.ratios import BEFORE, NOW
from benchmarks.compare.builds.rows import PROCESSOR_TIME
from benchmarks.compare.results import RowResult
from benchmarks.compare.systems import KAFKA, KLAMM

DOCS = Path(__file__).parents[3] / "docs"


def measured(figure: str, **sides: list[float]) -> RowResult:
    figures = {figure: sides, PROCESSOR_TIME: sides}
    return RowResult("2099-01-01", 1.0, {"Python": "3.99"}, 1, figures=figures, systems=list(sides))


def line_of(docs: Path, label: str) -> str:
    written = (docs / "performance.md").read_text().partition(goals.BEGIN)[2]
    return next(line for line in written.splitlines() if label in line)


@pytest.fixture
def docs(tmp_path: Path) -> Path:
    shutil.copy(DOCS / page.RESULTS, tmp_path)
    (tmp_path / "performance.md").write_text(f"{page.BEGIN}\n{page.END}\nabove\n{goals.BEGIN}\n{goals.END}\nbelow\n")
    return tmp_path


def test_rounds_are_joined_with_their_errors() -> None:
    first, second = measured("it", before=[1.0], now=[2.0]), measured("it", before=[3.0], now=[])
    second.errors.append("now: it failed")
    whole = goals.joined([first, second])
    assert (whole.rounds, whole.errors) == (2, ["now: it failed"])
    assert whole.figures["it"] == {BEFORE: [1.0, 3.0], NOW: [2.0]}
    assert first.figures["it"] == {BEFORE: [1.0], NOW: [2.0]}


def test_a_goal_is_a_ratio_of_medians_and_the_compiled_build_has_its_own(docs: Path) -> None:
    row = measured("32 in flight", before=[1.0, 2.0, 9.0], now=[4.0])
    goals.publish(docs, {"5": row}, compiled=False)
    assert "not measured" in line_of(docs, "32 in flight, compiled")
    goals.publish(docs, {"5": row}, compiled=True)
    assert line_of(docs, "32 in flight |").endswith("| 2 (1 .. 9) | 4 (once) | - | 2 | at least 1.5 | yes | 3.99 |")
    assert line_of(docs, "32 in flight, compiled").endswith("| 2 | at least 3.0 | **no** | 3.99 |")
    written = (docs / "performance.md").read_text()
    assert f"above\n{goals.BEGIN}" in written
    assert written.endswith(f"{goals.END}\nbelow\n")


def test_a_run_with_apache_kafka_renews_the_comparison_with_it(docs: Path) -> None:
    goals.publish(docs, {"3": measured("1 consumer", before=[1.0], now=[6.0], kafka=[5.0])}, compiled=False)
    assert line_of(docs, "1 consumer").endswith("| 1.2 | at least 1.3 of Apache Kafka | **no** | 3.99 |")
    assert results.load(docs / page.RESULTS)["3"].figures == {"1 consumer": {KLAMM: [6.0], KAFKA: [5.0]}}


@pytest.mark.parametrize(("others", "compiled"), [({}, False), ({KAFKA: [5.0]}, True)])
def test_other_runs_leave_that_comparison_alone(docs: Path, others: dict[str, list[float]], compiled: bool) -> None:
    goals.publish(docs, {"3": measured("1 consumer", before=[1.0], now=[6.0], **others)}, compiled=compiled)
    assert (docs / page.RESULTS).read_text() == (DOCS / page.RESULTS).read_text()
