"""Writes the generated part of docs/performance.md, between two marks; the text around them is written by hand.

The results are in performance.json beside the page. They are in the repository, so that one row can be measured again
on any machine and the page still has the others.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final

from benchmarks.compare.charts import draw
from benchmarks.compare.results import Comparison, RowResult, Spread, number, save
from benchmarks.compare.row import Row
from benchmarks.compare.systems import KAFKA, KLAMM
from benchmarks.compare.table import ROWS

COLUMNS: Final = ("#", "work", "unit", "Klamm", "Apache Kafka", "ratio", "goal", "reached")
BEGIN: Final = "<!-- what follows is written by make bench-compare -->"
END: Final = "<!-- up to here -->"
RESULTS: Final = "performance.json"
METHOD: Final = """`make bench-compare` runs all rows, and `make bench-compare ROWS="1 5" ROUNDS=5` only some. A new
measurement of a row replaces its last one. All samples are in [performance.json](performance.json).

The systems take turns: Klamm goes first in one round, Apache Kafka in the next. Rows with the same number of brokers
share a cluster, and each round starts new clusters. With one broker, both clusters are up at the same time, and each
row runs first on one, then on the other. The speed of a shared machine may change within minutes, while an idle
cluster takes only a few hundredths of a processor.

Everything runs on one machine and talks over loopback; all log folders are on one disk. Each node is both broker and
controller, in one process. There are three nodes, or one. Apache Kafka runs in KRaft mode from its published jars,
with the settings of its config/server.properties and with a heap of 1 GB and the garbage collector of its start
script. Its own log, the log of the garbage collector and JMX are off. Klamm has its default settings, except that
`__consumer_offsets` has one replica, as in Kafka's config/server.properties. With three brokers, `__transaction_state`
has three replicas in both systems.

Java needs a warm-up, so each cluster gets one before its first row that measures throughput, latency or processor
time: 200,000 records of 1 KB are produced and consumed at least 4 times, until two turns in a row were less than a
tenth faster than the best before them, but for no more than 30 s."""
FAILED: Final = "These rounds failed. They do not count, except for what row 10 had measured before it failed:"
TITLE: Final = """# Performance

Klamm compared with Apache Kafka: the same work, by turns, on one machine.
"""


class IncompleteError(Exception):
    """The page would lack rows."""


def publish(docs: Path, stored: Mapping[str, RowResult]) -> None:
    """Writes the page, the charts that it shows, and the results.

    :raises IncompleteError: a row has not been measured whole; all stays as it is.
    """
    lacking = [row.key for row in ROWS if row.key not in stored or not stored[row.key].is_whole]
    if lacking:
        raise IncompleteError(
            f"{docs / 'performance.md'} stays as it is: these rows have not been measured whole, with both systems: "
            f"{' '.join(lacking)}. Run them too; what was measured is kept"
        )
    charts = draw(docs, stored)
    path = docs / "performance.md"
    before, after = TITLE, ""
    if path.exists():
        before, found, rest = path.read_text(encoding="utf-8").partition(BEGIN)
        if found:
            after = rest.partition(END)[2]
    content = f"{before.rstrip()}\n\n{BEGIN}\n\n{generated(stored, charts)}\n{END}\n{after.lstrip(chr(10))}"
    path.write_text(content, encoding="utf-8")
    save(docs / RESULTS, stored)


def generated(stored: Mapping[str, RowResult], charts: Mapping[str, str]) -> str:
    """The table, the charts (title by file), how each row is run, and on which machine."""
    parts = ["\n".join(_table(stored))]
    parts += [f"![{title}]({file})" for file, title in charts.items()]
    failed = [f"* row {key}: {error}" for key, result in stored.items() for error in result.errors]
    if failed:
        parts.append("\n".join([FAILED, "", *failed]))
    parts.append("\n".join(_how(stored)))
    parts.append("## Where and when")
    parts += environments({row.key: stored[row.key] for row in ROWS if row.key in stored})
    return "\n\n".join(parts) + "\n"


def cells(row: Row, result: RowResult) -> Iterator[tuple[str, ...]]:
    """A line of the table for each figure of a row."""
    if not result.figures:
        sides = tuple(result.missing.get(side, "failed") for side in (KLAMM, KAFKA))
        yield (row.key, row.title, row.unit, *sides, "", str(row.goal or ""), "not measured")
    for figure, samples in result.figures.items():
        compared = Comparison.of(figure, samples, row.goal_of(figure))
        yield (
            row.key,
            f"{row.title}: {figure}",
            row.unit_of(figure),
            _side(compared.klamm, KLAMM, result),
            _side(compared.kafka, KAFKA, result),
            "" if compared.ratio is None else number(compared.ratio),
            str(compared.goal or ""),
            compared.verdict,
        )


def _side(spread: Spread | None, side: str, result: RowResult) -> str:
    return str(spread) if spread is not None else result.missing.get(side, "-")


def _table(stored: Mapping[str, RowResult]) -> Iterator[str]:
    yield "Median (lowest .. highest) of all rounds. The ratio is Klamm's median divided by Apache Kafka's."
    yield ""
    yield f"| {' | '.join(COLUMNS)} | Python |"
    yield f"| {' | '.join('---' for _ in COLUMNS)} | --- |"
    for row in ROWS:
        if row.key in stored:
            for line in cells(row, stored[row.key]):
                yield f"| {' | '.join(line)} | {stored[row.key].python} |"


def _how(stored: Mapping[str, RowResult]) -> Iterator[str]:
    yield "## How each row is run"
    yield ""
    yield METHOD
    for row in ROWS:
        if row.key in stored:
            rounds = stored[row.key].rounds
            yield ""
            yield f"**Row {row.key}, {row.title}** ({rounds} round{'s' if rounds > 1 else ''}). {row.how}"


def environments(stored: Mapping[str, RowResult]) -> Iterator[str]:
    """A paragraph for each machine and build, with the rows that ran there."""
    by_environment: dict[tuple[tuple[str, str], ...], list[str]] = {}
    for key, result in stored.items():
        by_environment.setdefault(tuple(result.environment.items()), []).append(key)
    for what, keys in by_environment.items():
        measured = sorted({stored[key].measured for key in keys})
        when = measured[0] if len(measured) == 1 else f"{measured[0]} to {measured[-1]}"
        yield f"Rows {', '.join(keys)}, {when}: {'; '.join(f'{name} {value}' for name, value in what)}."
