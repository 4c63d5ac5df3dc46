"""Which results a run adds to, which file takes them, and when the page is written; nothing is measured."""

from __future__ import annotations

import sys
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

import pytest
from benchmarks.compare import __main__ as program
from benchmarks.compare import klamm_only, page, results
from benchmarks.compare.compiled import COMPILED, INTERPRETED
from benchmarks.compare.results import RowResult
from benchmarks.compare.row import Row
from benchmarks.compare.systems import KAFKA, KLAMM, MakeCluster
from benchmarks.compare.table import BY_KEY

Run = Callable[[str], int]
MACHINE = dict.fromkeys(("cores", "processor", "Klamm", "Python", "Apache Kafka"), "1") | {"build": COMPILED}
FIGURES = ("1 figure", *(line.figure for line in page.LINES))


class FakeDriver:
    """Measures 2.0 on both sides at once."""

    failed = False

    def __init__(self, rows: Sequence[Row], scale: float, systems: Mapping[str, MakeCluster]) -> None:
        self.results = {row.key: result(2.0, "2026-02-01", scale=scale, systems=list(systems)) for row in rows}

    def run(self, _: int | None, on_group: Callable[[], None]) -> None:
        on_group()


def result(value: float, measured: str, scale: float = 1.0, systems: Sequence[str] = (KLAMM, KAFKA)) -> RowResult:
    samples = {side: [value] if side in systems else [] for side in (KLAMM, KAFKA)}
    return RowResult(measured, scale, MACHINE, 1, figures=dict.fromkeys(FIGURES, samples), systems=list(systems))


@pytest.fixture
def run(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Run:
    (tmp_path / "docs").mkdir()
    (tmp_path / "docs" / "performance.md").write_text(f"{page.BEGIN}{page.END}")
    monkeypatch.setattr(program, "environment", lambda: MACHINE)
    monkeypatch.setattr(program, "Driver", FakeDriver)
    monkeypatch.setattr(program, "DOCS", tmp_path / "docs")
    monkeypatch.setattr(program, "RESULTS", tmp_path / "build" / "compare.json")
    monkeypatch.setattr(program, "QUICK_RESULTS", tmp_path / "build" / "quick.json")

    def main(arguments: str) -> int:
        monkeypatch.setattr(sys, "argv", ["compare", *arguments.split()])
        return program.main()

    return main


def values(path: Path) -> dict[str, float]:
    return {key: row.figures["1 figure"][KLAMM][0] for key, row in results.load(path).items()}


def test_parts_add_up_to_a_page(run: Run, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert run("--rows 10 --publish") == 0
    assert run("--pages") == 1
    assert "not published: " in capsys.readouterr().err
    assert not (tmp_path / "docs" / page.RESULTS).exists()
    for key in BY_KEY:
        assert run(f"--rows {key}") == 0
    assert run("--pages") == 0
    assert values(tmp_path / "docs" / "performance.json") == dict.fromkeys(BY_KEY, 2.0)


def test_a_part_adds_to_what_is_published(run: Run, tmp_path: Path) -> None:
    published = tmp_path / "docs" / "performance.json"
    results.save(published, {key: result(1.0, "2026-01-01") for key in BY_KEY})
    assert run("--rows 10 --publish") == 0, "build/ was empty"
    assert values(published) == dict.fromkeys(BY_KEY, 1.0) | {"10": 2.0}
    assert "5,000 partitions | s | 2 | 2 |" in (tmp_path / "docs" / "performance.md").read_text()


@pytest.mark.parametrize("how", ["--scale 0.1", "--systems klamm"])
def test_a_quick_look_touches_no_good_result(run: Run, tmp_path: Path, how: str) -> None:
    assert run("--rows 1") == 0
    assert run(f"--rows 1 --publish {how}") == 0
    assert not (tmp_path / "docs" / page.RESULTS).exists()
    (kept,) = results.load(tmp_path / "build" / "compare.json").values()
    (quick,) = results.load(tmp_path / "build" / "quick.json").values()
    assert (kept.is_whole, quick.is_whole) == (True, False)


def test_only_the_compiled_build_is_measured_for_the_page(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(program, "environment", lambda: {"build": INTERPRETED})
    assert run("--rows 1") == 2
    assert run("--rows 1 --scale 0.1") == 0


def test_an_unknown_row_or_system_is_refused(run: Run, capsys: pytest.CaptureFixture[str]) -> None:
    assert run("--rows klamm") == 2
    assert run("--systems 1") == 2
    assert "no such row or system: klamm;" in capsys.readouterr().err


def test_klamm_alone_has_more_rows_and_its_own_default(run: Run, tmp_path: Path) -> None:
    assert run("--rows sdk") == 2, "Apache Kafka cannot run it"
    assert run("--systems klamm") == 0
    assert set(results.load(tmp_path / "build" / "quick.json")) == set(klamm_only.DEFAULT_KEYS) > {"1", "sdk"}
