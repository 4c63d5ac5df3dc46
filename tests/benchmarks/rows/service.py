"""Services that handle many records at once. The guides to services and the performance page refer to these rows."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

from benchmarks import loads
from benchmarks.row import PARTITIONS, RATE, Sample, Work
from harness.postgres import USER, postgres

FAULTS: Final = {"hot": "a hot key", "once": "1 % fail once", "always": "1 % always fail"}
WORKLOADS: Final = {
    "even": "even",
    "tail": "one call in 100 takes 30 s",
    "runs": "ten records in a row have one key",
    "flaky": "one record in 100 fails once",
    "bad": "one record in 100 raises `BadRecordError`",
    "limited": "the API allows 20 calls a second",
    "throttled": "the API allows 5 calls a second",
    "outage": "the API is down for a quarter of the time",
}
INTERRUPTED_WORKLOADS: Final = ("even", "runs")
SHARE: Final = "share of the ideal rate"
CALLS: Final = "successful calls for each record"
FAILED: Final = "failed calls"
AFTER_STOP: Final = "repeated after a stop"
AFTER_REBALANCE: Final = "repeated after a rebalance"
WAYS: Final = {
    "getmany": "a loop with `getmany` and `commit`",
    "run_batches": "`run_batches`",
    "run": "`run`, with one row in each call",
}
_SECONDS: Final = 60


def figure(workload: str, measure: str) -> str:
    """Returns the name of a figure of the rows with uneven work."""
    return f"{workload}: {measure}"


def concurrency(work: Work) -> Iterator[Sample]:
    """A service with a `transactional_id` writes one result for each record of a backlog with 1,000 keys. Its handler
    waits for 50 to 150 ms."""
    single_rate, _ = _serve(work, "none", work.times(100), 1)
    concurrent_rate, _ = _serve(work, "none", work.count(4000), 50)
    yield Sample("one at a time", single_rate, RATE)
    yield Sample("50 at once", concurrent_rate, RATE)
    yield Sample("ratio", concurrent_rate / single_rate, "times")


def faults(work: Work) -> Iterator[Sample]:
    """The same service with `concurrency=50` and the default `attempts`. A random hundredth of the records have the
    same key and take a second, or fail once, or always fail."""
    for fault, name in FAULTS.items():
        rate, calls = _serve(work, fault, work.count(1000), 50)
        yield Sample(name, rate, RATE)
        yield Sample(f"{name}, calls for each record", calls, "times")


def uneven(work: Work) -> Iterator[Sample]:
    """Eight services with a `transactional_id` and `concurrency=50` run side by side for a minute, each on six
    partitions, and are then stopped cleanly. A call takes 0.5 to 1.5 s. The ideal rate is 50 divided by the mean time
    of a call while the API is up, or the API's limit. A call that has succeeded but has no committed result counts as
    repeated. The handler raises `RetriableError` for a rate limit, and lets the errors of the outage through."""
    for workload, (share, calls, failed, _, uncommitted) in _serve_side_by_side(work, WORKLOADS, copies=1):
        yield Sample(figure(workload, SHARE), share, "times")
        yield Sample(figure(workload, CALLS), calls, "times")
        yield Sample(figure(workload, FAILED), failed, "calls")
        yield Sample(figure(workload, AFTER_STOP), uncommitted, "calls")


def rebalance(work: Work) -> Iterator[Sample]:
    """A second copy joins such a service after half a minute. Both go on for half a minute after its first call, and
    count the calls for records that had succeeded before."""
    for workload, (_, _, _, repeated, _) in _serve_side_by_side(work, INTERRUPTED_WORKLOADS, copies=2):
        yield Sample(figure(workload, AFTER_REBALANCE), repeated, "calls")


def batches(work: Work) -> Iterator[Sample]:
    """An asyncio consumer writes records of 100 B into PostgreSQL with psycopg's COPY, up to 500 at a time. Each figure
    is the client's processor time for a row. A build without `run_batches` fails this row."""
    topic = work.topic()
    count = work.count(500_000)
    loads.produce(work.servers, topic, count, PARTITIONS, 100, "all")
    costs = {}
    with postgres() as server:
        database_url = f"postgresql://{USER}@127.0.0.1:{server.port}/postgres"
        for way in WAYS:
            rows = count // 100 if way == "run" else count
            arguments = (work.klamm.sdk_servers, topic, database_url, rows, way)
            [costs[way]] = loads.run(loads.program("service_batches", *arguments, python=work.python))
            yield Sample(way, costs[way], "CPU µs")
    yield Sample("run_batches against getmany", costs["run_batches"] / costs["getmany"], "times")


def _serve_side_by_side(work: Work, workloads: Iterable[str], *, copies: int) -> Iterator[tuple[str, list[float]]]:
    commands = {}
    for workload in workloads:
        topics = (work.topic(), work.topic(partitions=1), work.topic(partitions=1))
        arguments = (work.klamm.sdk_servers, *topics, workload, work.times(_SECONDS), copies)
        commands[workload] = loads.program("uneven_service", *arguments, python=work.python)
    return zip(commands, loads.run_together(commands.values()), strict=True)


def _serve(work: Work, fault: str, count: int, at_once: int) -> list[float]:
    topics = [work.topic(replication_factor=3) for _ in ("orders", "results")]
    return loads.run(
        loads.program("service", work.klamm.sdk_servers, *topics, fault, count, at_once, python=work.python)
    )
