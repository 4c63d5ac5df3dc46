"""The order of rounds, rows and sides, and what a failure does. The clusters and rows here do nothing."""

import copy
import itertools
from collections.abc import Iterator, Mapping
from contextlib import suppress
from copy import deepcopy
from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace

import pytest
from benchmarks import driver as driver_module
from benchmarks import loads
from benchmarks.driver import Driver
from benchmarks.results import KLAMM
from benchmarks.row import RUNS_MAX, Row, Sample, Side, UnsettledError, Work

KAFKA = "kafka"


@dataclass(frozen=True)
class FakeSide(Side):
    """Logs when its clusters start and close."""

    events: list[str] = field(default_factory=list)
    can_start: bool = True

    def start_cluster(self, brokers: int, *, settings: Mapping[str, str] | None = None) -> Work:
        if not self.can_start:
            raise OSError("no port")
        self.events.append(f"{self.name}{brokers}")
        return Work(self, SimpleNamespace(pids=list, close=lambda: self.events.append("closed")))


def make_row(key: str, brokers: int, *, error: BaseException | None = None, alone: bool = False) -> Row:
    """The row raises its error on Kafka's side, after it has yielded a sample."""

    def run(work: Work) -> Iterator[Sample]:
        work.side.events.append(key)
        yield Sample("figure", 1.0, "s")
        if error is not None and work.side.name == KAFKA:
            raise error

    return Row(key, "a row", run, brokers, alone=alone)


def run(rows: list[Row], events: list[str], rounds: int = 1, minutes: float | None = None, **kafka: bool) -> Driver:
    sides = [FakeSide(KLAMM, events=events), FakeSide(KAFKA, events=events, **kafka)]
    driver = Driver(rows, sides, 1.0, {}, lambda _: None)
    driver.run(rounds, minutes)
    return driver


def test_sides_take_turns_and_only_single_brokers_run_at_the_same_time() -> None:
    events: list[str] = []
    driver = run([make_row("a", 1), make_row("b", 3), make_row("c", 1), make_row("d", 3, alone=True)], events, 2)
    one_round = "{0}1 a {1}1 a c c closed closed {0}3 b closed {1}3 b closed {0}3 d closed {1}3 d closed "
    assert events == (one_round.format(KLAMM, KAFKA) + one_round.format(KAFKA, KLAMM)).split()
    for result in driver.results.values():
        assert (result.rounds, result.errors) == ({KLAMM: 2, KAFKA: 2}, [])
        assert result.figures == {"figure": {KLAMM: [1.0, 1.0], KAFKA: [1.0, 1.0]}}


def test_rows_that_must_be_undisturbed_share_a_cluster_but_not_the_machine() -> None:
    events: list[str] = []
    run([make_row(key, 1)._replace(undisturbed=True) for key in "ab"], events)
    assert " ".join(events) == "klamm1 a b closed kafka1 a b closed"


def test_a_failed_row_has_no_samples_and_the_next_row_gets_a_new_cluster() -> None:
    events: list[str] = []
    results = run([make_row("a", 1, error=KeyError("a bug")), make_row("b", 1)], events).results
    assert events == ["klamm1", "a", "kafka1", "a", "closed", "b", "kafka1", "b", "closed", "closed"]
    assert (results["a"].errors, results["a"].figures) == (["kafka: KeyError: 'a bug'"], {"figure": {KLAMM: [1.0]}})
    assert (results["b"].errors, results["b"].figures["figure"][KAFKA]) == ([], [1.0])


def test_kafka_does_not_run_the_rows_that_only_klamm_can() -> None:
    sides = [FakeSide(KLAMM, Path("python")), FakeSide(KAFKA)]
    driver = Driver([make_row("a", 1, alone=True)._replace(klamm_only=True)], sides, 1.0, {}, lambda _: None)
    driver.run(1, None)
    assert driver.results["a"].figures == {"figure": {KLAMM: [1.0]}}


def test_a_side_starts_no_cluster_for_rows_that_it_does_not_run() -> None:
    events = []
    side = FakeSide(KAFKA, events=events)
    Driver([copy.replace(make_row("a", 1), klamm_only=True), make_row("b", 3)], [side], 1.0, {}, lambda _: None).run(
        1, None
    )
    assert events == [f"{KAFKA}3", "b", "closed"]


@pytest.mark.parametrize("error", [KeyboardInterrupt(), OSError("once")])
def test_after_a_stop_or_a_failure_only_the_missing_runs_are_made(error: BaseException) -> None:
    events = []
    sides = [FakeSide(KLAMM, events=events), FakeSide(KAFKA, events=events)]
    saved = {}
    first = Driver(
        [make_row("a", 3), make_row("b", 3, error=error)], sides, 1.0, {}, lambda new: saved.update(deepcopy(new))
    )
    with suppress(KeyboardInterrupt):
        first.run(1, None)
    events.clear()
    second = Driver([make_row("a", 3), make_row("b", 3)], sides, 1.0, saved, lambda _: None)
    second.run(1, None)
    assert events == ["kafka3", "b", "closed"]
    assert second.failures == []
    for result in second.results.values():
        assert result.figures == {"figure": {KLAMM: [1.0], KAFKA: [1.0]}}


@pytest.mark.parametrize(
    ("python", "times", "counted"),
    [
        (Path("python"), [5, 5.1, 4.9, 1], [5.1, 4.9]),
        (None, [9, 9, 9, 8.5, 8.4, 1], [8.5, 8.4]),
        (None, [9, 9, 9, 9, 4, 4.1, 4.2, 1], [4.1, 4.2]),
    ],
)
def test_only_runs_that_have_settled_count(python: Path | None, times: list[float], counted: list[float]) -> None:
    assert Work(Side("it", python)).settle(iter(times).__next__) == counted


def test_a_broker_that_keeps_getting_faster_has_no_figure() -> None:
    times = (0.93**run for run in range(RUNS_MAX))
    with pytest.raises(UnsettledError):
        Work(Side(KAFKA)).settle(times.__next__)


def test_a_cluster_that_does_not_start_fails_only_its_side() -> None:
    result = run([make_row("a", 1)], [], can_start=False).results["a"]
    assert (result.errors, result.figures) == (["kafka: OSError: no port"], {"figure": {KLAMM: [1.0]}})


def test_an_interrupt_ends_the_run_and_closes_the_clusters() -> None:
    events: list[str] = []
    with pytest.raises(KeyboardInterrupt):
        run([make_row("a", 1, error=KeyboardInterrupt()), make_row("b", 1)], events)
    assert events == ["klamm1", "a", "kafka1", "a", "closed", "closed"]


@pytest.mark.parametrize(("minutes", "rounds"), [(0.1, 1), (3.5, 3), (7, 7)])
def test_no_round_begins_that_would_exceed_the_time(
    monkeypatch: pytest.MonkeyPatch, minutes: float, rounds: int
) -> None:
    monkeypatch.setattr(driver_module, "time", SimpleNamespace(monotonic=itertools.count(0, 60).__next__))
    assert run([make_row("a", 1)], [], 5, minutes).results["a"].rounds[KLAMM] == rounds


def test_a_row_fails_for_missing_records_and_for_unexpected_duplicates(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(loads, "end_offsets", lambda *_: [5, 7])
    loads.check_count("nowhere:1", "it", 2, 12)
    loads.check_count("nowhere:1", "it", 2, 11, allow_duplicates=True)
    with pytest.raises(loads.ClientError, match="has 12 records, 13 were acked"):
        loads.check_count("nowhere:1", "it", 2, 13, allow_duplicates=True)
    with pytest.raises(loads.ClientError, match="has 12 records, 11 were acked"):
        loads.check_count("nowhere:1", "it", 2, 11)


def test_clients_start_together_and_a_failure_is_reported() -> None:
    client = ["sh", "-c", "echo ready; read go; echo 1 2.5"]
    assert loads.run_together([client, client]) == [[1.0, 2.5], [1.0, 2.5]]
    with pytest.raises(loads.ClientError, match="on purpose"):
        loads.run_together([client, ["sh", "-c", "echo on purpose >&2; exit 1"]])
