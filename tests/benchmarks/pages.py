"""Writes results into the pages on performance, costs and network faults, and draws their charts.

Only the text between two marks is generated. The rest of each page is written by hand.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from statistics import median, mode
from typing import Final, NamedTuple

from benchmarks import network_table
from benchmarks.builds import COMPILED, FOLDER
from benchmarks.charts import Bar, Latencies, Panel, bar_chart, grid_of_charts, range_chart
from benchmarks.results import BEFORE, KAFKA, KLAMM, RowResult, load, number, save, spread
from benchmarks.rows import everyday, ordinary, scaling, service, tail_latency
from benchmarks.table import BY_KEY, EVERYDAY, ORDINARY, SETS, TAIL
from harness.repository import ROOT

PERFORMANCE: Final = ROOT / "docs" / "internals" / "performance.md"
SCALING: Final = ROOT / "docs" / "operations" / "scaling.md"
NETWORK: Final = ROOT / "docs" / "operations" / "network-faults.md"
PENDING: Final = ROOT / FOLDER / "results.json"
"""The results of earlier runs with `--publish`. They let the long comparison run in parts."""
TAIL_CHART: Final = "tail-latency.svg"
END_MARK: Final = "<!-- up to here -->"
LOSSES_NAMED_MAX: Final = 4
OTHER_VERSION: Final = "†"

Results = Mapping[str, RowResult]


class Line(NamedTuple):
    """A line of a table in performance.md."""

    key: str
    figure: str
    name: str
    other: str | None = None
    """For a row that measures another tool beside Klamm, the figure of that tool."""

    def measured(self, result: RowResult) -> tuple[str, list[float], list[float]]:
        """Returns the unit, Klamm's samples, and those that they are compared with."""
        ours = result.figures.get(self.figure, {})
        theirs = result.figures.get(self.other, {}).get(KLAMM, []) if self.other else ours.get(KAFKA, [])
        return result.units.get(self.figure, ""), ours.get(KLAMM, []), theirs

    def advantage(self, result: RowResult) -> float | None:
        """Returns how many times better Klamm's median is, or None if one of the medians is missing or zero."""
        unit, *samples = self.measured(result)
        ours, theirs = (median(each or [0]) for each in samples)
        if not ours or not theirs:
            return None
        return ours / theirs if unit.endswith("/s") else theirs / ours


LINES: Final = (
    Line("producer-tool", "throughput", "kafka-producer-perf-test"),
    Line("producer-tool", "processor time", "kafka-producer-perf-test, brokers' processor time"),
    Line("consumer-tool", "throughput", "kafka-consumer-perf-test"),
    Line("latency-tool", "average", "kafka-e2e-latency, average"),
    Line("latency-tool", "99th percentile", "kafka-e2e-latency, 99th percentile"),
    Line("produce", "1 KB", "produce large batches, one broker"),
    Line("produce-replicated", "1 KB", "produce large batches"),
    Line("produce-tls", "1 KB", "produce large batches over TLS"),
    Line("transactions", "1 KB", "produce in transactions of 100 ms"),
    Line("consume", "1 consumer", "consume, one broker"),
    Line("requests", "1 in flight", "one 100 B record at a time, one broker"),
    Line("sdk", "produce", "Klamm's producer against confluent-kafka on Kafka"),
    Line("sdk", "consume", "Klamm's consumer against confluent-kafka on Kafka"),
    Line("share-3", "confluent-kafka", "consume in a share group"),
    Line("share-3", "one at a time", "accept one job at a time"),
    Line("catch-up", "throughput", "consume from a slow bucket, one broker"),
    Line("memory", "10 s after 1 GB, shared pages once", "memory after 1 GB, shared pages once"),
    Line("start", "start to first acked record", "start a new cluster"),
    Line("many-partitions", "restart", "restart with 5,000 partitions"),
    Line("leader-failover", "kill to next acked record", "failover after kill -9 of a leader"),
    Line("controller-failover", "kill to next created topic", "failover after kill -9 of the controller"),
)
"""The table that compares Klamm with Apache Kafka, and the bars of the chart."""
EVERYDAY_LINES: Final = (
    *(Line(row.key, everyday.COST, row.title) for row in EVERYDAY if row.key != "beside-compaction"),
    Line("beside-compaction", "duration", "compact 3 million records beside a producer"),
    Line("beside-compaction", "slowdown of other writes", "how much longer that producer's writes take"),
)
"""The table that compares the broker's other work with Apache Kafka's."""
TOOL_LINES: Final = (
    Line("sdk", "produce", "Klamm's producer against confluent-kafka", "produce with confluent-kafka"),
    Line("sdk", "consume", "Klamm's consumer against confluent-kafka", "consume with confluent-kafka"),
    *(
        Line("dramatiq", f"{figure}, Klamm", f"Dramatiq {load}, against Valkey", f"{figure}, Valkey")
        for figure, load in (("backlog, worked off", "with a backlog"), ("50 jobs/s, all processes", "at 50 jobs/s"))
    ),
    *(
        Line(
            "migrate", f"{figure}, klamm migrate", f"`migrate` against MirrorMaker 2, {what}", f"{figure}, MirrorMaker"
        )
        for figure, what in (("time of the copy", "time"), ("copier's peak memory", "memory"))
    ),
    Line("scan", "Avro, scan", "`scan` of Avro against the usual loop", "Avro, the usual way"),
    Line("scan", "Avro, scan", "`scan` of Avro against a tuned loop", "Avro, an expert's loop"),
    Line("scan", "JSON, scan", "`scan` of JSON against a tuned loop", "JSON, an expert's loop"),
    Line("write", "Avro, write", "`write` of Avro against the usual loop", "Avro, the usual way"),
)
"""The table that compares Klamm with other tools."""


class IncompleteError(Exception):
    """Some results that a page needs are missing."""


def save_pending(results: Results) -> None:
    """Replaces the stored results of these rows."""
    save(PENDING, {**load(PENDING), **results})


def publish(results: Results) -> None:
    """Writes the page that the results of this run belong to, or says which rows it still needs."""
    try:
        if results.keys() == set(SETS["scaling"]):
            write_scaling(SCALING, results)
        elif results.keys() == set(SETS["ordinary"]):
            write_ordinary(PERFORMANCE, results)
        elif results.keys() == set(SETS["services"]):
            write_services(PERFORMANCE, results)
        elif results.keys() == set(SETS["tail"]):
            write_tail(PERFORMANCE, results)
        elif results.keys() == {"network"}:
            write_network(NETWORK, results["network"])
        else:
            write_performance(PERFORMANCE, load(PENDING))
    except IncompleteError as error:
        print(f"Not published: {error}", file=sys.stderr)


def write_performance(page: Path, new: Results) -> None:
    """Writes the tables, the chart and the samples. Rows that are not in `new` keep their published results.

    :raises IncompleteError: the rows have not all been measured on one machine in the same way. Nothing is written.
    """
    known = {**load(page.with_suffix(".json")), **new}
    results = {key: known[key] for key in SETS["page"] if key in known}
    latest = max(results.values(), key=lambda result: result.measured).environment
    missing = [
        key
        for key in SETS["page"]
        if key not in results
        or _setup(results[key].environment) != _setup(latest)
        or not all(line.advantage(results[key]) for line in (*LINES, *EVERYDAY_LINES, *TOOL_LINES) if line.key == key)
    ]
    if missing:
        raise IncompleteError(f"these rows must still be measured on this machine and build: {' '.join(missing)}")
    rounds = mode(results[line.key].rounds for line in LINES)
    first = results[LINES[0].key]
    head = ("work", "unit", "Klamm", "Apache Kafka", "advantage")
    parts = [
        _table(head, _comparison(LINES, results, rounds)),
        f"Medians (lowest..highest) of {_rounds(rounds)} unless a line says otherwise, {_conditions(first)}, "
        f"and Apache Kafka {first.environment['Apache Kafka']}.",
        _other_losses(results),
    ]
    if any(result.environment != first.environment for result in results.values()):
        parts.append(f"Lines with {OTHER_VERSION} were measured with another version of Klamm, which that file names.")
    if failures := sum(len(result.errors) for result in results.values()):
        parts.append(f"Failed runs, which that file lists too: {failures}.")
    _replace(page, "comparison", parts)
    _replace(page, "everyday", [_table(head, _comparison(EVERYDAY_LINES, results, rounds))])
    head = ("work", "unit", "Klamm", "the other tool", "advantage")
    _replace(page, "tools", [_table(head, _comparison(TOOL_LINES, results, rounds))])
    bars = [Bar(line.name, line.advantage(results[line.key]) or 1.0) for line in LINES]
    chart = bar_chart("How many times better Klamm is than Apache Kafka", bars)
    page.with_suffix(".svg").write_text(chart, encoding="utf-8")
    save(page.with_suffix(".json"), results)


def _setup(environment: Mapping[str, str]) -> dict[str, str]:
    """Returns what all rows of a page must share. A row that was measured with another commit says so instead."""
    return {name: value for name, value in environment.items() if name != "Klamm"}


def _comparison(lines: Sequence[Line], results: Results, usual_rounds: int) -> Iterator[Sequence[str]]:
    for line in lines:
        result = results[line.key]
        unit, *samples = line.measured(result)
        advantage = line.advantage(result) or 1.0
        name = line.name
        if result.rounds != usual_rounds:
            name += f" ({_rounds(result.rounds)})"
        if result.environment != results[LINES[0].key].environment:
            name += f" {OTHER_VERSION}"
        yield (
            name,
            unit,
            *map(spread, samples),
            _advantage_text(advantage),
        )


def _advantage_text(advantage: float) -> str:
    return f"**{advantage:.2f}**" if advantage < 1 else number(advantage)


def _other_losses(results: Results) -> str:
    """Names the figures outside the table in which Klamm is behind. An advantage that rounds to 1.00 is a tie."""
    shown = {(line.key, line.figure) for line in (*LINES, *EVERYDAY_LINES)}
    others = [
        (advantage, f"{BY_KEY[key].title}: {figure}")
        for key, result in results.items()
        for figure in result.figures
        if (key, figure) not in shown and (advantage := Line(key, figure, "").advantage(result))
    ]
    losses = [f"* {name} (**{advantage:.2f}**)" for advantage, name in sorted(others) if round(advantage, 2) < 1]
    text = "[performance.json](performance.json) has all samples, says how each is measured, "
    text += f"and has {len(others)} more figures."
    if not losses:
        return f"{text} Klamm is behind in none of those."
    which = ", most of all in" if len(losses) > LOSSES_NAMED_MAX else ""
    return "\n".join([f"{text} Klamm is behind in {len(losses)} of those{which}:", "", *losses[:LOSSES_NAMED_MAX]])


def write_ordinary(page: Path, results: Results) -> None:
    """Writes the table of the build that was measured. :raises IncompleteError: a row has failed."""
    _refuse_failures(results)
    lines = []
    for row in ORDINARY:
        cells = [row.title]
        for measure in (ordinary.BOTH, ordinary.ELAPSED):
            figures = results[row.key].figures
            ours = median(figures[ordinary.figure(ordinary.SDK, measure)][KLAMM])
            theirs = median(figures[ordinary.figure(ordinary.CONFLUENT, measure)][KLAMM])
            cells += [number(ours), number(theirs), _advantage_text(theirs / ours)]
        lines.append(cells)
    head = ("program", "SDK, CPU µs", "Kafka client", "advantage", "SDK, elapsed µs", "Kafka client", "advantage")
    first = results[ORDINARY[0].key]
    conditions = f"Medians of {_rounds(first.rounds)}, {_conditions(first)}."
    _replace(page, f"ordinary, {first.environment['build']}", [_table(head, lines), conditions])


def write_services(page: Path, results: Results) -> None:
    """Writes the tables on services. :raises IncompleteError: a row has failed."""
    _refuse_failures(results)
    figures = {name: samples[KLAMM] for result in results.values() for name, samples in result.figures.items()}
    measures = (service.SHARE, service.CALLS, service.FAILED, service.AFTER_STOP, service.AFTER_REBALANCE)
    lines = [
        (title, *(spread(figures.get(service.figure(workload, measure), ())) for measure in measures))
        for workload, title in service.WORKLOADS.items()
    ]
    first = results["service-uneven"]
    conditions = f"Medians (lowest..highest) of {_rounds(first.rounds)}, {_conditions(first)}."
    _replace(page, "services", [_table(("work", *measures), lines), conditions])

    costs = []
    for way, title in service.WAYS.items():
        ratios = [cost / of_loop for cost, of_loop in zip(figures[way], figures["getmany"], strict=True)]
        costs.append((title, spread(figures[way]), number(median(ratios))))
    _replace(page, "batches", [_table(("program", "CPU µs for a row", "times the loop"), costs)])


def write_tail(page: Path, results: Results) -> None:
    """Writes the table and the chart of percentiles. :raises IncompleteError: a row has failed on Klamm or Kafka."""
    rows = []
    for row in TAIL:
        result = results[row.key]
        _refuse_failure_beside_kafka(row.key, result)
        ours, theirs = (
            [median(result.figures[figure][side]) for figure in tail_latency.PERCENTILES] for side in (KLAMM, KAFKA)
        )
        rows.append(Latencies(row.title, ours, theirs))
    title = "The time from a producer to a consumer, beside other work"
    head = ("other work", "Klamm, median", "99th", "99.9th", "Apache Kafka, median", "99th", "99.9th")
    lines = [(row.label, *map(number, row.klamm), *map(number, row.kafka)) for row in rows]
    conditions = f"Times are in ms. {_conditions_beside_kafka(results[TAIL[0].key])}"
    _replace(page, "tail", [f"![{title}]({TAIL_CHART})", _table(head, lines), conditions])
    page.with_name(TAIL_CHART).write_text(range_chart(title, rows), encoding="utf-8")


def write_network(page: Path, result: RowResult) -> None:
    """Writes the table of faults. :raises IncompleteError: the row has failed on Klamm or on Apache Kafka."""
    _refuse_failure_beside_kafka("network", result)
    conditions = _conditions_beside_kafka(result)
    _replace(page, "faults", [_table(network_table.HEAD, network_table.lines(result)), conditions])


def _conditions_beside_kafka(result: RowResult) -> str:
    versions = [f"{name} {result.environment[name]}" for name in ("Apache Kafka", "confluent-kafka")]
    return f"Medians of {_rounds(result.rounds)}, {_conditions(result)}, {' and '.join(versions)}."


def _refuse_failure_beside_kafka(key: str, result: RowResult) -> None:
    """A failure of the earlier commit does not matter, because no page shows that side."""
    if errors := [error for error in result.errors if not error.startswith(BEFORE)]:
        raise IncompleteError(f"the row {key} has failed: {errors[0]}")


def _refuse_failures(results: Results) -> None:
    if failed := [key for key, result in results.items() if result.errors]:
        raise IncompleteError(f"these rows have failed: {' '.join(failed)}")


def write_scaling(page: Path, results: Results) -> None:
    """Writes both tables and the chart. :raises IncompleteError: a row has failed. Nothing is written."""
    _refuse_failures(results)
    workers = results["workers"]
    conditions = f"Medians (lowest..highest) of {_rounds(workers.rounds)}, {_conditions(workers)}."
    head = ("in flight", "workers", "requests/s", "ratio", "broker, µs a request", "client, µs a request", "memory, MB")
    _replace(page, "workers", [conditions, _table(head, _workers(workers))])

    lines, processor_panels, memory_panels = [], [], []
    for key, sizes in scaling.SIZES.items():
        result, names = results[key], {size: scaling.size_name(size, key) for size in sizes}
        processor = {size: result.figures[name][KLAMM] for size, name in names.items()}
        memory = {size: result.figures[f"{name}: memory"][KLAMM] for size, name in names.items()}
        unit = result.units[names[sizes[0]]]
        lines += [(names[size], spread(processor[size]), unit, number(median(memory[size]))) for size in sizes]
        processor_panels.append(Panel(f"{key}: {unit}", processor))
        memory_panels.append(Panel(f"{key}: MB", memory))
    _replace(page, "costs", [conditions, _table(("size", "processor time", "unit", "memory, MB"), lines)])
    chart = grid_of_charts("Processor time and memory of all nodes", [processor_panels, memory_panels])
    page.with_suffix(".svg").write_text(chart, encoding="utf-8")


def _workers(result: RowResult) -> Iterator[Sequence[str]]:
    def samples(in_flight: int, count: int, figure: str) -> list[float]:
        return result.figures[f"{scaling.workers_name(in_flight, count)}: {figure}"][KLAMM]

    for in_flight in scaling.IN_FLIGHT:
        for count in scaling.WORKERS:
            rates = samples(in_flight, count, "rate")
            ratios = [rate / one for rate, one in zip(rates, samples(in_flight, 1, "rate"), strict=True)]
            costs = [spread(samples(in_flight, count, figure)) for figure in ("broker", "client")]
            memory = number(median(samples(in_flight, count, "memory")))
            yield str(in_flight), str(count), spread(rates), spread(ratios) if count > 1 else "", *costs, memory


def _rounds(count: int) -> str:
    return f"{count} round{'s' * (count != 1)}"


def _conditions(result: RowResult) -> str:
    used = result.environment
    build = "compiled for" if used["build"] == COMPILED else "in pure"
    return (
        f"measured on {used['cores']} cores ({used['processor']}) "
        f"with Klamm {build} Python {used['Python'].partition(',')[0]}"
    )


def _table(head: Sequence[str], lines: Iterable[Sequence[str]]) -> str:
    return "\n".join(f"| {' | '.join(cells)} |" for cells in (head, ["---"] * len(head), *lines))


def _replace(page: Path, name: str, paragraphs: Sequence[str]) -> None:
    """Replaces the generated part of a page that has this name."""
    mark = f"<!-- {name}: written by make bench -->"
    before, rest = page.read_text(encoding="utf-8").split(mark)
    page.write_text("\n\n".join((before + mark, *paragraphs, rest[rest.index(END_MARK) :])), encoding="utf-8")
