"""What `make bench-compare BEFORE=<commit>` measures unless rows are named: four costs, and the goals for them.

A ratio here is this build's median divided by that of the earlier build, which is interpreted: less is better. The rows
are short, so that five rounds take about ten minutes. They need no warm-up, because neither build has a JIT compiler.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from statistics import median
from typing import Final

from benchmarks.compare import loads, rows_cost, rows_tools
from benchmarks.compare.builds.ratios import BEFORE, NOTHING
from benchmarks.compare.compiled import COMPILED, INTERPRETED
from benchmarks.compare.results import RowResult, Spread, number
from benchmarks.compare.row import Row, Sample, Work

BASELINE: Final = "d2510bbf"
"""The build that the goals refer to."""
COLUMNS: Final = ("work", "build", "unit", BEFORE, "now", "ratio", "in each round", "goal", "reached")
IN_FLIGHT: Final = 8


def producer_cost(work: Work) -> Iterator[Sample]:
    """The processor time of three brokers while kafka-producer-perf-test sends 250,000 records, as in its row."""
    samples = rows_tools.produce_and_measure(work, work.count(250_000))
    yield from (sample for sample in samples if sample.figure == rows_tools.PROCESSOR_TIME)


def request_cost(work: Work) -> Iterator[Sample]:
    """The processor time of one broker for each of 100,000 requests as in row 5, with 8 in flight on one connection.
    5,000 requests before them do not count."""
    topic, pids, warm_up, count = work.topic(1), work.cluster.pids(), work.count(5_000), work.count(100_000)
    loads.run(loads.ONE_RECORD_REQUESTS, work.servers, topic, warm_up, 1, IN_FLIGHT)
    before = rows_cost.processor_seconds(pids)
    loads.run(loads.ONE_RECORD_REQUESTS, work.servers, topic, count, 1, IN_FLIGHT)
    seconds = rows_cost.processor_seconds(pids) - before
    loads.check_count(work.servers, topic, 1, warm_up + count + 2)  # each run begins with one more request
    yield Sample("processor time", 1e6 * seconds / count)


def average_latency(work: Work) -> Iterator[Sample]:
    """The average of kafka-e2e-latency over 4,000 records, as in its row."""
    yield Sample(rows_tools.AVERAGE, rows_tools.measure_latency(work, work.count(4_000)).average_ms)


def memory(work: Work) -> Iterator[Sample]:
    """The last figure of row 7: the PSS of three nodes and their launcher, 10 s after 1 GB."""
    yield Sample("shared pages once", rows_cost.memory_after_load(work).pss / rows_cost.MB)


ROWS: Final = tuple(
    Row(key, title, brokers, unit, run, alone=True, needs_warmth=False)
    for key, title, brokers, unit, run in (
        ("producer-cost", "Kafka's producer tool, RF 3", 3, "CPU s/GB", producer_cost),
        ("request-cost", f"a one-record request, {IN_FLIGHT} in flight", 1, "CPU µs", request_cost),
        ("average-latency", "Kafka's latency tool, RF 3", 3, "ms", average_latency),
        ("memory", "memory of three nodes 10 s after 1 GB", 3, "MB", memory),
    )
)
RATIOS_MAX: Final[Mapping[str, Mapping[str, float]]] = {
    "producer-cost": {COMPILED: 0.6, INTERPRETED: 0.9},
    "request-cost": {COMPILED: 0.35},
    "average-latency": {COMPILED: 0.7},
    "memory": {COMPILED: 0.65},
}
"""By row and kind of build. Only these builds run the row, beside the earlier one."""


def cells(row: Row, rounds: Sequence[RowResult], *, with_goal: bool) -> Iterator[tuple[str, ...]]:
    """A line for each kind of build that has a goal in this row."""
    samples = [sides for each in rounds for sides in each.figures.values()]
    for build, ratio_max in RATIOS_MAX[row.key].items():
        pairs = [(sides[BEFORE][0], sides[build][0]) for sides in samples if sides[BEFORE] and sides[build]]
        goal = f"at most {ratio_max}" if with_goal else ""
        if not pairs:
            yield row.title, build, row.unit, *[NOTHING] * 4, goal, "not measured"
            continue
        before, now = (median(values) for values in zip(*pairs, strict=True))
        each_round = str(Spread.of(mine / earlier for earlier, mine in pairs))
        verdict = "" if not with_goal else "yes" if now / before <= ratio_max else "no"
        yield row.title, build, row.unit, number(before), number(now), number(now / before), each_round, goal, verdict
