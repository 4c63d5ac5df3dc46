"""The page and the chart that are made of results."""

from __future__ import annotations

import shutil
from dataclasses import replace
from pathlib import Path
from xml.etree import ElementTree

import pytest
from benchmarks.compare import charts, page
from benchmarks.compare.charts import Bar
from benchmarks.compare.compiled import COMPILED, INTERPRETED, REPOSITORY
from benchmarks.compare.results import RowResult, load
from benchmarks.compare.systems import KAFKA, KLAMM
from benchmarks.compare.table import BY_KEY, ROWS, RUN_ORDER

SVG = "{http://www.w3.org/2000/svg}"
PAGE = REPOSITORY / "docs" / "internals" / "performance.md"
WORDS_MAX = 1200
TABLE_LINES_MAX = 20
MACHINE = {
    "cores": "2",
    "processor": "Some Processor @ 2.00GHz",
    "Klamm": "0.1.0 abc",
    "build": COMPILED,
    "Python": "3.11.2, the system's own",
    "Apache Kafka": "4.4.0",
}


def everything() -> dict[str, RowResult]:
    """Klamm's median is 2 and Kafka's is 4: it is behind in every rate, and ahead in every time."""
    stored = {}
    for key in BY_KEY:
        names = ["another figure", *(line.figure for line in page.LINES if line.key == key)]
        figures = {name: {KLAMM: [3.0, 1.0, 2.0], KAFKA: [4.0, 4.0, 6.0]} for name in names}
        stored[key] = RowResult("2026-01-01T10:00:00", 1.0, MACHINE, rounds=3, figures=figures)
    return stored


def test_every_row_has_its_place_and_tells_how_it_is_run() -> None:
    assert sorted(RUN_ORDER) == sorted(BY_KEY)
    assert len(BY_KEY) == len(ROWS)
    for each in ROWS:
        assert len(each.how) > 50
        assert "  " not in each.how


def test_the_page_is_short_now_and_after_a_run_with_many_losses(tmp_path: Path) -> None:
    shutil.copy(PAGE, tmp_path)
    page.publish(tmp_path, everything())
    for text in (PAGE.read_text(), (tmp_path / PAGE.name).read_text()):
        assert len(text.split()) <= WORDS_MAX
        assert sum(line.startswith("|") for line in text.splitlines()) <= TABLE_LINES_MAX


def test_the_table_begins_with_kafkas_tools_and_shows_losses_and_rounds() -> None:
    stored = everything()
    stored["10"].rounds = 1
    stored["2p"].errors.append("kafka: it failed")
    stored["2c"].figures["1 client"] = {KLAMM: [1.0], KAFKA: [10.0]}
    text = page.generated(stored)
    assert text.splitlines()[2] == "| kafka-producer-perf-test | records/s | 2 (1..3) | 4 (4..6) | **0.50** |"
    assert "| restart with 5,000 partitions (1 round) | s | 2 (1..3) | 4 (4..6) | 2 |" in text
    assert "of 3 rounds unless" in text
    assert "Klamm 0.1.0 abc, compiled for Python 3.11.2, and Apache Kafka 4.4.0." in text
    assert "most of all in:\n\n* produce, 3 brokers, by clients: 1 client (**0.10**)" in text
    assert text.endswith("lists too: 1.")


def test_where_java_is_missing_the_terminal_says_so() -> None:
    result = RowResult("2026-01-01", 1.0, {}, missing={KAFKA: "there is no Java"})
    assert [line[3:] for line in page.cells(BY_KEY["1"], result)] == [("failed", "there is no Java", "")]
    result.add("100 B", KLAMM, 3.0)
    assert [line[3:] for line in page.cells(BY_KEY["1"], result)] == [("3 (once)", "there is no Java", "")]


def test_the_page_keeps_what_people_wrote_around_it(tmp_path: Path) -> None:
    path = tmp_path / PAGE.name
    path.write_text(f"before\n{page.BEGIN}\nold\n{page.END}\nafter\n")
    page.publish(tmp_path, everything())
    page.publish(tmp_path, load(tmp_path / page.RESULTS))
    assert path.read_text() == f"before\n{page.BEGIN}\n\n{page.generated(everything())}\n\n{page.END}\nafter\n"
    chart = ElementTree.fromstring((tmp_path / page.CHART).read_text())
    assert len(list(chart.iter(f"{SVG}rect"))) == len(page.LINES)


def test_a_page_needs_all_rows_from_one_machine_and_one_build(tmp_path: Path) -> None:
    stored = everything()
    stored["1"].figures["1 KB"][KAFKA] = []
    stored["2"] = replace(stored["2"], measured="2025-01-01", environment=MACHINE | {"Klamm": "0.1.0 older"})
    stored["3"].scale = 0.1
    stored["4"].systems = [KLAMM]
    del stored["10"]
    with pytest.raises(page.IncompleteError, match=r": 1 2 3 4 10\. Run them too"):
        page.publish(tmp_path, stored)
    interpreted = {key: replace(row, environment=MACHINE | {"build": INTERPRETED}) for key, row in everything().items()}
    with pytest.raises(page.IncompleteError):
        page.publish(tmp_path, interpreted)
    assert list(tmp_path.iterdir()) == []


def test_bars_go_right_of_one_when_ahead_and_left_when_behind() -> None:
    document = ElementTree.fromstring(charts.bar_chart("a & b", [Bar("ahead", 4.0), Bar("behind", 0.25)]))
    ahead, behind = document.iter(f"{SVG}rect")
    assert (ahead.get("class"), behind.get("class")) == ("klamm", "behind")
    assert float(ahead.get("x", 0)) == pytest.approx(float(behind.get("x", 0)) + float(behind.get("width", 0)), abs=0.2)
    assert ahead.get("width") == behind.get("width")
