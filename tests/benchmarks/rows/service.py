"""Services that handle many records at once. docs/use/service.md refers to these rows."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from benchmarks import loads
from benchmarks.row import RATE, Sample, Work

FAULTS: Final = {"hot": "a hot key", "once": "1 % fail once", "always": "1 % always fail"}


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


def _serve(work: Work, fault: str, count: int, at_once: int) -> list[float]:
    topics = [work.topic(replication_factor=3) for _ in ("orders", "results")]
    return loads.run(
        loads.program("service", work.klamm.sdk_servers, *topics, fault, count, at_once, python=work.python)
    )
