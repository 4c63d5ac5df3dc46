"""The ratios between sides, and which results may be published."""

import shutil
from pathlib import Path

import pytest
from benchmarks import pages, publication, results
from benchmarks.__main__ import parse_arguments
from benchmarks.publication import PAGE, Publication
from benchmarks.results import BEFORE, KAFKA, KLAMM, SYNCING_KAFKA, RowResult
from benchmarks.table import SETS

SAMPLES = {KLAMM: [4.0, 6.0, 9.0], SYNCING_KAFKA: [12.0] * 3, KAFKA: [3.0] * 3}
MACHINE = dict.fromkeys(
    ("Klamm", "cores", "processor", "memory", "file system", "Python", "Apache Kafka", "confluent-kafka", "aiokafka"),
    "?",
)


def test_samples_are_compared_within_their_round() -> None:
    result = RowResult("", figures={"it": {KLAMM: [200.0, 10.0, 3.0], BEFORE: [100.0, 5.0, 30.0]}})
    assert result.ratios("it", BEFORE) == [2, 2, 0.1]
    assert result.ratios("it", KAFKA) == []


def test_after_a_failed_run_the_medians_are_compared() -> None:
    result = RowResult("", figures={"it": {KLAMM: [4.0, 6.0, 9.0], BEFORE: [3.0]}}, errors=["before: failed"])
    assert result.ratios("it", BEFORE) == [2]


@pytest.fixture
def page(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A copy of the published page."""
    monkeypatch.setattr(publication, "PROGRESS_FOLDER", tmp_path / "progress")
    monkeypatch.setattr(publication, "environment", lambda: MACHINE)
    return Path(shutil.copy(PAGE, tmp_path))


def complete_results() -> dict[str, RowResult]:
    measured = {key: RowResult("", rounds=dict.fromkeys(SAMPLES, 3)) for key in SETS["page"]}
    measured["disk"].add("sync", "ms", KLAMM, 0.5)
    for table in pages.TABLES.values():
        for line in table.lines:
            for column in (table.ours, *table.rivals):
                unit = "records/s" if line.figure == "consume" else "s"
                for sample in SAMPLES[column.side]:
                    measured[line.key].add(column.prefix + line.figure, unit, column.side, sample)
    return measured


def test_the_page_quotes_every_row_that_is_measured_for_it() -> None:
    quoted = {line.key for table in pages.TABLES.values() for line in table.lines}
    assert quoted | {"disk"} == set(SETS["page"])


def test_the_page_shows_both_modes_of_kafka_and_marks_what_beats_klamm(page: Path) -> None:
    pending = Publication(page, 3, 1.0)
    pending.save(complete_results())
    pending.write()
    text = page.read_text()
    assert "| work | unit | Klamm | Kafka with syncs | Kafka without syncs |" in text
    assert "| start a new cluster | s | 6 (4..9) | 12 (12..12) | **3 (3..3)** |" in text
    assert "| consume | records/s | 6 (4..9) | **12 (12..12)** | 3 (3..3) |" in text
    assert "* Kafka with syncs: consume (2.0 times)." in text
    assert text.count(pages.END_MARK) == len(pages.TABLES) + 1, "all other text is written by hand"
    assert "older figures" not in text.lower()
    assert results.load(page.with_suffix(".json"))[1] == complete_results()


def test_the_page_waits_for_every_round_of_every_side(page: Path) -> None:
    measured = complete_results()
    memory = measured.pop("memory")
    measured["latency"].rounds[SYNCING_KAFKA] = 2
    del measured["tools"].rounds[KAFKA]
    del measured["bulk"].rounds[KAFKA]  # its table does not have this side
    Publication(page, 3, 1.0).save(measured)
    assert Publication(page, 3, 1.0).missing_rows() == ["memory", "tools", "latency"]
    Publication(page, 3, 1.0).save({"memory": memory})
    assert Publication(page, 3, 1.0).missing_rows() == ["tools", "latency"]


def test_a_row_that_varies_more_than_threefold_needs_nine_rounds(page: Path) -> None:
    measured = complete_results()
    measured["latency"].figures["median"][KAFKA] = [25.0, 159.0, 205.0]
    pending = Publication(page, 3, 1.0)
    pending.save(measured)
    assert pending.missing_rows() == [row.key for row in pending.unsteady_rows()] == ["latency"]
    measured["latency"].rounds = dict.fromkeys(SAMPLES, 9)
    assert pending.missing_rows() == []
    pending.write()
    assert "had 9 rounds: `latency`." in page.read_text()


def test_results_of_another_commit_or_scale_are_not_mixed_in(page: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    Publication(page, 3, 1.0).save(complete_results())
    assert Publication(page, 3, 0.5).results == {}
    monkeypatch.setattr(publication, "environment", lambda: {**MACHINE, "Klamm": "newer"})
    assert Publication(page, 3, 1.0).results == {}


@pytest.mark.skipif(not PAGE.with_suffix(".json").exists(), reason="the page has no published samples")
def test_the_published_tables_follow_from_the_published_samples(page: Path) -> None:
    pages.write(page, *results.load(PAGE.with_suffix(".json")))
    assert page.read_text() == PAGE.read_text()


@pytest.mark.parametrize(
    "words",
    [
        "no-such-row",
        "trip --kafka",
        "--rounds 0",
        "--page somewhere.md",
        "--publish --build pure",
        "--publish --scale 0.5",
        "--publish --rounds 1",
        "--publish --minutes 5",
        "--publish --setting num.partitions=2",
        "--publish --before HEAD",
        "--publish --page no-such-file.md",
        "--publish cliffs",
    ],
)
def test_arguments_that_do_not_fit_together_are_refused(words: str) -> None:
    with pytest.raises(SystemExit):
        parse_arguments(words.split())
