"""Writes the generated part of docs/internals/performance.md, between two marks; the text around them is written by
hand.

The page has one short table. Its lines are fixed here, whatever the results are, and figures outside it in which Klamm
is behind are named below it. All samples are in performance.json beside the page.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from pathlib import Path
from statistics import mode
from typing import Final, NamedTuple

from benchmarks.compare.charts import Bar, bar_chart
from benchmarks.compare.compiled import COMPILED
from benchmarks.compare.results import Comparison, RowResult, Spread, number, save
from benchmarks.compare.row import Row
from benchmarks.compare.systems import KAFKA, KLAMM
from benchmarks.compare.table import BY_KEY, ROWS

COLUMNS: Final = ("#", "work", "unit", "Klamm", "Apache Kafka", "advantage")
BEGIN: Final = "<!-- what follows is written by make bench-compare -->"
END: Final = "<!-- up to here -->"
RESULTS: Final = "performance.json"
CHART: Final = "performance.svg"
CHART_TITLE: Final = "How many times better Klamm is than Apache Kafka"
LOSSES_NAMED_MAX: Final = 4


class Line(NamedTuple):
    """A line of the page's table, and a bar of the chart."""

    key: str
    figure: str
    name: str


LINES: Final = (
    Line("producer-tool", "throughput", "kafka-producer-perf-test"),
    Line("producer-tool", "processor time", "kafka-producer-perf-test, brokers' processor time"),
    Line("consumer-tool", "throughput", "kafka-consumer-perf-test"),
    Line("latency-tool", "average", "kafka-e2e-latency, average"),
    Line("latency-tool", "99th percentile", "kafka-e2e-latency, 99th percentile"),
    Line("1", "1 KB", "produce large batches, one broker"),
    Line("2", "1 KB", "produce large batches"),
    Line("2t", "1 KB", "produce large batches over TLS"),
    Line("15", "1 KB", "produce in transactions of 100 ms"),
    Line("3", "1 consumer", "consume, one broker"),
    Line("5", "1 in flight", "one 100 B record at a time, one broker"),
    Line("12", "produce beside confluent-kafka at Apache Kafka", "Klamm's producer against confluent-kafka"),
    Line("12", "consume beside confluent-kafka at Apache Kafka", "Klamm's consumer against confluent-kafka"),
    Line("7", "10 s after 1 GB, shared pages once", "memory after 1 GB, shared pages once"),
    Line("6", "start to first acked record", "start a new cluster"),
    Line("10", "restart", "restart with 5,000 partitions"),
    Line("8", "kill to next acked record", "failover after kill -9 of a leader"),
    Line("9", "kill to next created topic", "failover after kill -9 of the controller"),
)


class IncompleteError(Exception):
    """The results are not fit for the page."""


def publish(docs: Path, stored: Mapping[str, RowResult]) -> None:
    """Writes the page, its chart, and the results.

    :raises IncompleteError: not all rows have been measured on one machine and one compiled build; nothing is written.
    """
    if lacking := _lacking(stored):
        raise IncompleteError(
            f"these rows have not been measured whole, with both systems, on the machine and the compiled build of "
            f"the latest run: {' '.join(lacking)}. Run them too; what was measured is kept"
        )
    path = docs / "performance.md"
    before, _, rest = path.read_text(encoding="utf-8").partition(BEGIN)
    path.write_text(f"{before}{BEGIN}\n\n{generated(stored)}\n\n{END}{rest.partition(END)[2]}", encoding="utf-8")
    bars = [Bar(line.name, _advantage(stored, line.key, line.figure) or 1.0) for line in LINES]
    (docs / CHART).write_text(bar_chart(CHART_TITLE, bars), encoding="utf-8")
    save(docs / RESULTS, {row.key: stored[row.key] for row in ROWS})


def generated(stored: Mapping[str, RowResult]) -> str:
    """The table, how it was measured, and the losses and failures that it does not show."""
    rounds = mode(stored[line.key].rounds for line in LINES)
    parts = ["\n".join(_table(stored, rounds)), _conditions(stored, rounds), _other_losses(stored)]
    if failures := sum(len(stored[row.key].errors) for row in ROWS):
        parts.append(f"Failed runs, which that file lists too: {failures}.")
    return "\n\n".join(parts)


def cells(row: Row, result: RowResult) -> Iterator[tuple[str, ...]]:
    """A line for each figure of a row, for the terminal."""
    if not result.figures:
        yield (row.key, row.title, row.unit, *(result.missing.get(side, "failed") for side in (KLAMM, KAFKA)), "")
    for figure, samples in result.figures.items():
        compared = Comparison.of(figure, samples)
        advantage = compared.advantage(more_is_better=row.more_is_better(figure))
        yield (
            row.key,
            f"{row.title}: {figure}",
            row.unit_of(figure),
            str(compared.klamm or result.missing.get(KLAMM, "-")),
            str(compared.kafka or result.missing.get(KAFKA, "-")),
            "" if advantage is None else number(advantage),
        )


def _lacking(stored: Mapping[str, RowResult]) -> list[str]:
    """The keys of the rows that must be measured before the page can be written."""
    latest = max(stored.values(), key=lambda result: result.measured).environment if stored else {}

    def is_fit(key: str) -> bool:
        return (
            key in stored
            and stored[key].is_whole
            and stored[key].environment == latest
            and latest.get("build") == COMPILED
            and all(_advantage(stored, key, line.figure) for line in LINES if line.key == key)
        )

    return [row.key for row in ROWS if not is_fit(row.key)]


def _advantage(stored: Mapping[str, RowResult], key: str, figure: str) -> float | None:
    compared = Comparison.of(figure, stored[key].figures.get(figure, {}))
    return compared.advantage(more_is_better=BY_KEY[key].more_is_better(figure))


def _table(stored: Mapping[str, RowResult], usual_rounds: int) -> Iterator[str]:
    yield f"| {' | '.join(COLUMNS[1:])} |"
    yield "| --- | --- | --- | --- | --- |"
    for key, figure, name in LINES:
        result, advantage = stored[key], _advantage(stored, key, figure) or 1.0
        note = "" if result.rounds == usual_rounds else f" ({_rounds(result.rounds)})"
        klamm, kafka = (_spread(result.figures[figure][side]) for side in (KLAMM, KAFKA))
        times = f"**{advantage:.2f}**" if advantage < 1 else number(advantage)
        yield f"| {name}{note} | {BY_KEY[key].unit_of(figure)} | {klamm} | {kafka} | {times} |"


def _spread(samples: list[float]) -> str:
    spread = Spread.of(samples)
    assert spread is not None
    ends = f" ({number(spread.least)}..{number(spread.most)})" if spread.count > 1 else ""
    return number(spread.median) + ends


def _rounds(count: int) -> str:
    return f"{count} round{'s' * (count != 1)}"


def _conditions(stored: Mapping[str, RowResult], rounds: int) -> str:
    result = stored[LINES[0].key]
    used = result.environment
    return (
        f"Medians (lowest..highest) of {_rounds(rounds)} unless a line says otherwise, measured on "
        f"{result.measured[:10]} on {used['cores']} cores ({used['processor']}) with Klamm {used['Klamm']}, "
        f"{used['build']} for Python {used['Python'].partition(',')[0]}, and Apache Kafka {used['Apache Kafka']}."
    )


def _other_losses(stored: Mapping[str, RowResult]) -> str:
    shown = {(line.key, line.figure) for line in LINES}
    others = [
        (advantage, f"{row.title}: {figure}")
        for row in ROWS
        for figure in stored[row.key].figures
        if (row.key, figure) not in shown and (advantage := _advantage(stored, row.key, figure))
    ]
    losses = [f"* {name} (**{advantage:.2f}**)" for advantage, name in sorted(others) if advantage < 1]
    text = f"[{RESULTS}]({RESULTS}) has all samples, says how each is measured, and has {len(others)} more figures."
    if not losses:
        return f"{text} Klamm is behind in none of those."
    which = ", most of all in" if len(losses) > LOSSES_NAMED_MAX else ""
    return "\n".join([f"{text} Klamm is behind in {len(losses)} of those{which}:", "", *losses[:LOSSES_NAMED_MAX]])
