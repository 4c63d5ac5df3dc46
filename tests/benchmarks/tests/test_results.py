"""The ratios between sides, and which results may be published."""

from __future__ import annotations

import itertools
import shutil
from dataclasses import replace
from pathlib import Path

import pytest
from benchmarks import network_table, pages, results
from benchmarks.__main__ import parse_arguments
from benchmarks.network_faults import RATE, READ, SETUPS, TUNED, UNRECOVERED, WRITE
from benchmarks.results import BEFORE, KAFKA, KLAMM, RowResult
from benchmarks.rows import ordinary, service, tail_latency
from benchmarks.table import SETS
from harness.network.clients import CONFLUENT, SDK


def test_samples_are_compared_within_their_round() -> None:
    result = RowResult("", {}, "", figures={"it": {KLAMM: [200.0, 10.0, 3.0], BEFORE: [100.0, 5.0, 30.0]}})
    assert result.ratios("it", BEFORE) == [2, 2, 0.1]
    assert result.ratios("it", KAFKA) == []


def test_after_a_failed_run_the_medians_are_compared() -> None:
    result = RowResult("", {}, "", figures={"it": {KLAMM: [4.0, 6.0, 9.0], BEFORE: [3.0]}}, errors=["before: failed"])
    assert result.ratios("it", BEFORE) == [2]


@pytest.fixture
def page(tmp_path: Path) -> Path:
    """A copy of the published page and its samples."""
    shutil.copy(pages.PERFORMANCE.with_suffix(".json"), tmp_path)
    return Path(shutil.copy(pages.PERFORMANCE, tmp_path))


def test_the_published_table_follows_from_the_published_samples(page: Path) -> None:
    pages.write_performance(page, {})
    assert page.read_text() == pages.PERFORMANCE.read_text()


def test_a_row_that_is_measured_again_replaces_only_its_own_samples(page: Path) -> None:
    published = results.load(page.with_suffix(".json"))
    new = {"start": replace(published["start"], rounds=9)}
    pages.write_performance(page, new)
    assert results.load(page.with_suffix(".json")) == published | new


def test_a_row_that_is_measured_with_another_commit_says_so(page: Path) -> None:
    start = results.load(page.with_suffix(".json"))["start"]
    pages.write_performance(page, {"start": replace(start, environment={**start.environment, "Klamm": "newer"})})
    assert f"start a new cluster {pages.OTHER_VERSION}" in page.read_text()


def test_the_table_of_network_faults_has_a_line_for_each_fault(tmp_path: Path) -> None:
    faults = [fault for setup in SETUPS.values() for fault in setup.faults]
    result = replace(results.load(pages.PERFORMANCE.with_suffix(".json"))["start"], figures={}, errors=["before: it"])
    for fault, side in itertools.product(faults, (KLAMM, KAFKA)):
        result.add(f"{fault}: {RATE}", "MB/s", side, 1)
        for client, figure in itertools.product((SDK, CONFLUENT, TUNED), (WRITE, READ, RATE)):
            result.add(f"{fault}: {client}, {figure}", "s", side, 45 if (side, client) == (KAFKA, CONFLUENT) else 3)
    result.add(f"firewall: {CONFLUENT}, {WRITE}, {UNRECOVERED}", "times", KAFKA, 1)
    page = Path(shutil.copy(pages.NETWORK, tmp_path))
    pages.write_network(page, result)
    lines = [line for line in page.read_text().splitlines() if line.count("|") == len(network_table.HEAD) + 1]
    assert len(lines[2:]) == len(faults)
    (firewall,) = (line for line in lines if ">45" in line)
    assert firewall.endswith("| 3.0 / 3.0 s | 3.0 / 3.0 s | **>45** / 45 s | short timeouts: 3.0 / 3.0 s on Kafka |")
    with pytest.raises(pages.IncompleteError):
        pages.write_network(page, replace(result, errors=["kafka: it"]))


def test_a_page_needs_all_rows_from_one_machine_and_build(page: Path) -> None:
    published = results.load(page.with_suffix(".json"))
    older_build = replace(published["start"], measured="2000-01-01", environment={"Klamm": "older"})
    with pytest.raises(pages.IncompleteError, match=r": start memory$"):
        pages.write_performance(page, {"start": older_build, "memory": replace(published["memory"], figures={})})
    assert page.read_text() == pages.PERFORMANCE.read_text()
    assert results.load(page.with_suffix(".json")) == published


def test_ordinary_programs_are_published_for_each_build_without_the_earlier_commit(page: Path) -> None:
    start = results.load(page.with_suffix(".json"))["start"]
    for build, sdk_us in (("pure", 40.0), ("compiled", 10.0)):
        figures = {
            ordinary.figure(library, measure): {KLAMM: [time_us], BEFORE: [999.0]}
            for library, time_us in ((ordinary.SDK, sdk_us), (ordinary.AIOKAFKA, 20.0))
            for measure in (ordinary.BOTH, ordinary.ELAPSED)
        }
        result = replace(start, figures=figures, environment={**start.environment, "build": build})
        pages.write_ordinary(page, dict.fromkeys(SETS["ordinary"], result))
    assert page.read_text().index("| 40 | 20 | **0.50** |") < page.read_text().index("| 10 | 20 | 2 |")


def test_the_tables_of_services_have_a_line_for_each_measurement(page: Path) -> None:
    start = results.load(page.with_suffix(".json"))["start"]
    measured = {key: replace(start, figures={}) for key in SETS["services"]}
    for workload in service.WORKLOADS:
        for measure, value in {
            service.SHARE: 0.9,
            service.CALLS: 1.01,
            service.FAILED: 7,
            service.AFTER_STOP: 3,
        }.items():
            measured["service-uneven"].add(service.figure(workload, measure), "", KLAMM, value)
    measured["service-rebalance"].add(service.figure("even", service.AFTER_REBALANCE), "", KLAMM, 0)
    for way, cost_us in (("getmany", 10), ("run_batches", 15), ("run", 1000)):
        measured["service-batches"].add(way, "", KLAMM, cost_us)
    pages.write_services(page, measured)
    assert "| `run_batches` | 15 | 1.5 |" in page.read_text()
    assert "| even | 0.9 | 1.01 | 7 | 3 | 0 |" in page.read_text()
    assert page.read_text().count("| 0.9 | 1.01 | 7 | 3 |") == len(service.WORKLOADS)


def test_the_percentiles_of_klamm_and_kafka_are_published_unless_one_of_them_has_failed(page: Path) -> None:
    start = results.load(page.with_suffix(".json"))["start"]
    figures = {
        figure: {KLAMM: [time_ms], BEFORE: [999.0], KAFKA: [2 * time_ms]}
        for figure, time_ms in zip(tail_latency.PERCENTILES, (1.5, 7.0, 40.0), strict=True)
    }
    measured = dict.fromkeys(SETS["tail"], replace(start, figures=figures, errors=["before: it"]))
    with pytest.raises(pages.IncompleteError, match="tail-commits"):
        pages.write_tail(page, {**measured, "tail-commits": replace(start, errors=["kafka: it"])})
    assert page.read_text() == pages.PERFORMANCE.read_text()
    pages.write_tail(page, measured)
    assert page.read_text().count("| 1.5 | 7 | 40 | 3 | 14 | 80 |") == len(measured)
    chart = page.with_name(pages.TAIL_CHART).read_text()
    assert chart.count(">Klamm 7<") == chart.count(">Kafka 14<") == len(measured)


@pytest.mark.parametrize(
    "words",
    [
        "no-such-row",
        "trip --kafka",
        "--publish --kafka",
        "--publish --build compiled",
        "--publish --kafka --build compiled --scale 0.5",
        "--publish scaling --setting num.partitions=2",
        "--publish workers",
        "--publish web",
        "--publish tail",
        "--publish tail-quiet --kafka",
        "--publish scaling --before HEAD",
    ],
)
def test_arguments_that_do_not_fit_together_are_refused(words: str) -> None:
    with pytest.raises(SystemExit):
        parse_arguments(words.split())
