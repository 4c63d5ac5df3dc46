"""The order of rounds, rows and systems, and what a failure does; with clusters and rows that do nothing."""

from __future__ import annotations

import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from benchmarks.compare import driver as driver_module
from benchmarks.compare import loads
from benchmarks.compare.apache_kafka import STOCK
from benchmarks.compare.driver import Driver
from benchmarks.compare.klamm_cluster import Klamm
from benchmarks.compare.row import Row, Sample, Work
from benchmarks.compare.systems import KAFKA, KLAMM
from benchmarks.compare.table import BY_KEY, in_run_order
from contract.kafka_tools import NoKafkaToolsError

Make = Callable[..., Driver]
ON_PURPOSE = loads.ClientError("on purpose")


class FakeCluster:
    """Writes down what becomes of it."""

    servers = "nowhere:1"

    def __init__(self, name: str, brokers: int, log: list[str]) -> None:
        self.name, self._log = name, log
        self.addresses = {number: ("nowhere", number) for number in range(1, brokers + 1)}

    def start(self) -> None:
        self._log.append(f"{self.name}{len(self.addresses)}")

    def close(self) -> None:
        self._log.append("closed")

    def pids(self) -> list[int]:
        return []


def row_of(
    key: str,
    brokers: int,
    log: list[str],
    *,
    fails_on: str | None = None,
    alone: bool = False,
    in_parts: bool = False,
    error: BaseException = ON_PURPOSE,
) -> Row:
    def run(work: Work) -> Iterator[Sample]:
        """It does nothing."""
        log.append(key)
        yield Sample("figure", float(len(log)))
        if work.cluster.name == fails_on:
            raise error

    rounds = 1 if alone else 2
    return Row(key, "a row", brokers, "s", run, alone=alone, needs_warmth=False, rounds=rounds, in_parts=in_parts)


@pytest.fixture
def make_driver(monkeypatch: pytest.MonkeyPatch) -> Make:
    def make(rows: list[Row], log: list[str], turns: int = 1, **others: Callable[[int], FakeCluster]) -> Driver:
        systems = {name: lambda brokers, name=name: FakeCluster(name, brokers, log) for name in (KLAMM, KAFKA)}
        systems |= others
        monkeypatch.setattr(driver_module, "environment", dict)
        monkeypatch.setattr(loads, "first_record", lambda *_: None)
        return Driver(rows, 1.0, systems, turns)

    return make


def test_systems_take_turns_and_rows_share_clusters(make_driver: Make) -> None:
    log: list[str] = []
    rows = [row_of("a", 1, log), row_of("b", 3, log), row_of("c", 1, log), row_of("d", 3, log, alone=True)]
    driver, saved = make_driver(rows, log), list[str]()
    driver.run(None, lambda: saved.append(" ".join(f"{key}{row.rounds}" for key, row in driver.results.items())))
    first = "klamm1 kafka1 a a c c closed closed klamm3 b closed kafka3 b closed klamm3 d closed kafka3 d closed"
    second = "kafka1 klamm1 a a c c closed closed kafka3 b closed klamm3 b closed"
    assert log == f"{first} {second}".split()
    assert saved == ["a1 c1", "a1 b1 c1", "a1 b1 c1 d1", "a2 b1 c2 d1", "a2 b2 c2 d1"], "each group is there at once"
    assert {key: result.rounds for key, result in driver.results.items()} == {"a": 2, "b": 2, "c": 2, "d": 1}
    assert [len(samples) for samples in driver.results["a"].figures["figure"].values()] == [2, 2]
    assert not driver.failed


def test_asked_for_rounds_hold_for_all(make_driver: Make) -> None:
    log: list[str] = []
    driver = make_driver([row_of("a", 1, log), row_of("d", 1, log, alone=True)], log)
    driver.run(3, lambda: None)
    assert {result.rounds for result in driver.results.values()} == {3}


def test_a_resumed_run_adds_rounds_of_the_same_build_and_keeps_taking_turns(make_driver: Make) -> None:
    log: list[str] = []
    rows = [row_of("a", 3, log), row_of("b", 3, log)]
    first, second = make_driver(rows, log), make_driver(rows, log)
    first.run(1, lambda: None)
    first.results["b"].environment = {"Klamm": "another"}
    log.clear()
    second.resume(first.results)
    second.run(1, lambda: None)
    assert log[0] == "kafka3"
    samples = {key: (row.rounds, len(row.figures["figure"][KLAMM])) for key, row in second.results.items()}
    assert samples == {"a": (2, 2), "b": (1, 1)}


def test_three_brokers_have_the_machine_to_themselves(make_driver: Make) -> None:
    log: list[str] = []
    make_driver([row_of("a", 3, log), row_of("b", 3, log)], log).run(1, lambda: None)
    assert log == ["klamm3", "a", "b", "closed", "kafka3", "a", "b", "closed"]


def test_after_a_failure_the_next_row_has_another_cluster_and_nothing_counts(make_driver: Make) -> None:
    log: list[str] = []
    driver = make_driver([row_of("a", 1, log, fails_on=KAFKA), row_of("b", 1, log)], log)
    driver.run(1, lambda: None)
    assert log == ["klamm1", "kafka1", "a", "a", "closed", "kafka1", "b", "b", "closed", "closed"]
    assert driver.failed
    assert driver.results["a"].errors == ["kafka: ClientError: on purpose"]
    assert driver.results["a"].figures["figure"][KAFKA] == []
    assert len(driver.results["b"].figures["figure"][KAFKA]) == 1


@pytest.mark.parametrize(
    "error", [KeyError("a bug"), RuntimeError("of a library"), subprocess.TimeoutExpired("java", 1)], ids=type
)
def test_whatever_a_row_raises_is_its_failure_alone(make_driver: Make, error: Exception) -> None:
    log: list[str] = []
    driver = make_driver([row_of("a", 1, log, fails_on=KLAMM, error=error), row_of("b", 1, log)], log)
    driver.run(1, lambda: None)
    assert driver.results["a"].errors == [f"klamm: {type(error).__name__}: {error}"]
    assert driver.results["b"].errors == []


def test_who_interrupts_ends_it_and_leaves_no_cluster(make_driver: Make) -> None:
    log: list[str] = []
    rows = [row_of("a", 1, log), row_of("b", 3, log, fails_on=KAFKA, error=KeyboardInterrupt())]
    driver = make_driver(rows, log)
    with pytest.raises(KeyboardInterrupt):
        driver.run(1, lambda: None)
    assert log[-3:] == ["kafka3", "b", "closed"]
    assert list(driver.results) == ["a"], "what had no whole round takes the place of nothing"


def test_what_is_measured_in_parts_counts_up_to_the_failure(make_driver: Make) -> None:
    log: list[str] = []
    driver = make_driver([row_of("a", 1, log, fails_on=KAFKA, in_parts=True)], log)
    driver.run(1, lambda: None)
    assert driver.results["a"].errors == ["kafka: ClientError: on purpose"]
    assert [len(samples) for samples in driver.results["a"].figures["figure"].values()] == [1, 1]


@pytest.mark.parametrize("failures", [1, 2])
def test_a_cluster_that_does_not_start_has_a_second_try(
    make_driver: Make, monkeypatch: pytest.MonkeyPatch, failures: int
) -> None:
    log: list[str] = []
    driver = make_driver([row_of("a", 1, log), row_of("b", 1, log), row_of("c", 3, log)], log)
    left = iter([RuntimeError("no port")] * failures)

    def first_record(*_: object) -> None:
        for error in left:
            raise error

    monkeypatch.setattr(loads, "first_record", first_record)
    driver.run(1, lambda: None)
    rows = "a a b b closed closed" if failures == 1 else "closed kafka1 a b closed"
    started = "klamm1 closed klamm1 kafka1" if failures == 1 else "klamm1 closed klamm1"
    assert log == f"{started} {rows} klamm3 c closed kafka3 c closed".split()
    errors = ["klamm: RuntimeError: no port"] if failures == 2 else []
    assert {key: result.errors for key, result in driver.results.items()} == {"a": errors, "b": errors, "c": []}


def test_a_cluster_that_cannot_be_closed_undoes_nothing(make_driver: Make, monkeypatch: pytest.MonkeyPatch) -> None:
    def close(_: FakeCluster) -> None:
        raise OSError("a folder is left")

    monkeypatch.setattr(FakeCluster, "close", close)
    driver = make_driver([row_of("a", 1, [])], [])
    driver.run(2, lambda: None)
    assert [len(samples) for samples in driver.results["a"].figures["figure"].values()] == [2, 2]
    assert not driver.failed


def test_without_java_one_column_says_so(make_driver: Make) -> None:
    log: list[str] = []

    def no_java(_: int) -> FakeCluster:
        raise NoKafkaToolsError("there is no Java")

    driver = make_driver([row_of("a", 1, log)], log, kafka=no_java)
    driver.run(1, lambda: None)
    assert driver.results["a"].missing == {KAFKA: "there is no Java"}
    assert len(driver.results["a"].figures["figure"][KLAMM]) == 1
    assert not driver.failed


def test_the_first_gigabyte_of_a_cluster_is_row_7s() -> None:
    rows = [row for row in in_run_order(set(BY_KEY)) if row.brokers == 3 and not row.alone]
    before = rows[: rows.index(BY_KEY["7"]) + 1]
    assert [row.key for row in before] == ["6", "7"]
    assert not any(row.needs_warmth for row in before)


def test_both_have_the_same_offsets_topic() -> None:
    cluster = Klamm(3)
    try:
        config = cluster.local.layout.config_text(cluster.local.layout.brokers[0]).splitlines()
    finally:
        cluster.close()
    assert "offsets.topic.num.partitions=50" in config  # Apache Kafka's default
    assert f"offsets.topic.replication.factor={STOCK['offsets.topic.replication.factor']}" in config


def test_work_is_scaled_in_thousands() -> None:
    def scaled(scale: float) -> list[int]:
        work = Work(FakeCluster(KLAMM, 1, []), scale)  # type: ignore[arg-type]
        return [work.count(records) for records in (600_000, 1_000)]

    assert scaled(1.0) == [600_000, 1_000]
    assert scaled(0.01) == [6_000, 1_000]


def test_warming_up_ends_when_it_gets_no_faster(monkeypatch: pytest.MonkeyPatch) -> None:
    rates = [1.0, 2.0, 3.0, 4.0, 5.0, 5.2, 5.1, 5.0]
    asked: list[str] = []

    def produce(_: str, topic: str, *rest: object) -> float:
        asked.append(topic)
        return rates[len(asked) - 1]

    for name in ("create_topics", "delete_topic", "consume"):
        monkeypatch.setattr(loads, name, lambda *_: None)
    monkeypatch.setattr(loads, "produce", produce)
    Work(FakeCluster(KAFKA, 3, []), 1.0).warm_up()  # type: ignore[arg-type]
    assert len(asked) == 7
    rates = [5.0] * 8
    asked.clear()
    Work(FakeCluster(KAFKA, 3, []), 1.0).warm_up()  # type: ignore[arg-type]
    assert len(asked) == 4


def test_only_a_producer_without_idempotence_may_repeat_records(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(loads, "end_offsets", lambda *_: [5, 7])
    monkeypatch.setattr(loads, "run_together", lambda *_: [[0.0, 1.0, 3.0]])
    assert loads.produce("nowhere:1", "it", 10, 2, 100, "all") == 5
    with pytest.raises(loads.ClientError, match="has 12 records, 13 were acked"):
        loads.produce("nowhere:1", "it", 12, 2, 100, "all")
    with pytest.raises(loads.ClientError, match="has 12 records, 11 were acked"):
        loads.check_count("nowhere:1", "it", 2, 11)


def test_clients_that_fail_tell_why(tmp_path: Path) -> None:
    program = tmp_path / "client.py"
    program.write_text("import sys\nprint('ready', flush=True)\nassert sys.stdin.readline()\nprint(1, 2.5)\n")
    assert loads.run_together(program, [(), ()]) == [[1.0, 2.5], [1.0, 2.5]]
    program.write_text("raise ValueError('on purpose')\n")
    with pytest.raises(loads.ClientError, match="on purpose"):
        loads.run_together(program, [(), ()])


def test_with_turns_both_clusters_are_up_and_neither_is_always_the_first(make_driver: Make) -> None:
    log: list[str] = []
    driver = make_driver([row_of("2", 3, log), row_of("10", 3, log, alone=True)], log, turns=3)
    driver.run(1, lambda: None)
    assert log[:10] == [f"{KLAMM}3", f"{KAFKA}3", *["2"] * 6, "closed", "closed"]
    assert log[10:] == [f"{KLAMM}3", "10", "closed", f"{KAFKA}3", "10", "closed"]
    assert driver.results["2"].figures["figure"] == {KLAMM: [3, 6, 7], KAFKA: [4, 5, 8]}  # their places in the log
