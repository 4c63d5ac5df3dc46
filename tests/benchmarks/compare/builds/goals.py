"""The goals against the build of commit 73d7f18, and their part of docs/performance.md.

The samples are in performance-builds.json beside the page. A new measurement of a row replaces its last one. If Apache
Kafka took part, its samples and those of this build also replace the row in the comparison with Apache Kafka.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from benchmarks.compare import page, results
from benchmarks.compare.builds.ratios import BEFORE, NOW
from benchmarks.compare.builds.rows import PROCESSOR_TIME, ROWS
from benchmarks.compare.charts import Bar, bar_chart
from benchmarks.compare.results import RowResult, Spread, number
from benchmarks.compare.row import Goal
from benchmarks.compare.systems import KAFKA, KLAMM
from benchmarks.compare.table import BY_KEY

BASELINE: Final = "73d7f18"
COMPILED: Final = " compiled"
"""Follows the key of a row that ran on the compiled build."""
RESULTS: Final = "performance-builds.json"
CHART: Final = ("performance-builds.svg", f"How many times better Klamm is than its build {BASELINE}")
BEGIN: Final = "<!-- what follows is written by make bench-compare PUBLISH=1 -->"
END: Final = "<!-- up to here, the goals -->"
COLUMNS: Final = ("#", "work", "unit", "build before", "Klamm", "Apache Kafka", "ratio", "goal", "reached", "Python")


@dataclass(frozen=True, slots=True)
class Target:
    """A figure of a row, and the goal for this build's median divided by that of the side `against`."""

    key: str
    figure: str
    goal: Goal
    against: str = BEFORE

    def samples(self, stored: Mapping[str, RowResult]) -> Mapping[str, Sequence[float]]:
        """By side; empty if the figure has not been measured."""
        return stored[self.key].figures.get(self.figure, {}) if self.key in stored else {}

    def ratio(self, stored: Mapping[str, RowResult]) -> float | None:
        """None if a side has no samples."""
        now, other = (Spread.of(self.samples(stored).get(side, ())) for side in (NOW, self.against))
        return None if now is None or other is None or not other.median else now.median / other.median

    @property
    def row_key(self) -> str:
        """The key of its row, however the build was made."""
        return self.key.removesuffix(COMPILED)

    @property
    def label(self) -> str:
        """What is measured, in a few words."""
        return f"{ROWS[self.row_key].title}: {self.figure}{', compiled' if self.key != self.row_key else ''}"


TARGETS: Final = (
    Target("6", "start to first acked record", Goal(0.5, at_most=True)),
    Target("7", "idle, shared pages once", Goal(0.6, at_most=True)),
    Target("7", "after 1 GB, shared pages once", Goal(0.6, at_most=True)),
    Target("8d", "confluent-kafka", Goal(0.3, at_most=True)),
    Target("8d", "Java", Goal(0.3, at_most=True)),
    Target("10", "restart", Goal(0.3, at_most=True)),
    Target("10", "failover", Goal(0.5, at_most=True)),
    Target("5", "32 in flight", Goal(1.5)),
    Target("5", "1 in flight", Goal(1.5)),
    Target(f"5{COMPILED}", "32 in flight", Goal(3.0)),
    Target(f"5{COMPILED}", "1 in flight", Goal(3.0)),
    Target("11", "produce and consume", Goal(0.6, at_most=True)),
    Target("3", "1 consumer", Goal(1.3), against=KAFKA),
    Target("2p", "1,000 partitions", Goal(2.0)),
    Target("4", "99.9th percentile", Goal(0.5, at_most=True)),
)


def joined(rounds: Sequence[RowResult]) -> RowResult:
    """One result with the samples and errors of all these rounds of a row."""
    whole = replace(rounds[0], rounds=0, seconds=0.0, figures={}, missing={}, errors=[])
    for each in rounds:
        whole.rounds += each.rounds
        whole.seconds += each.seconds
        whole.missing |= each.missing
        whole.errors += each.errors
        for figure, sides in each.figures.items():
            for side, values in sides.items():
                whole.figures.setdefault(figure, {}).setdefault(side, []).extend(values)
    return whole


def publish(docs: Path, measured: Mapping[str, RowResult], *, compiled: bool) -> None:
    """Stores these rows, and writes the goals with their chart between the marks of the page."""
    stored = results.load(docs / RESULTS) | {key + COMPILED * compiled: row for key, row in measured.items()}
    results.save(docs / RESULTS, stored)
    file, title = CHART
    (docs / file).write_text(bar_chart(title, list(bars(stored))), encoding="utf-8")
    path = docs / "performance.md"
    before, _, rest = path.read_text(encoding="utf-8").partition(BEGIN)
    path.write_text(f"{before}{BEGIN}\n\n{generated(stored)}\n{END}{rest.partition(END)[2]}", encoding="utf-8")
    beside_kafka = {key: _beside_kafka(row) for key, row in measured.items() if key in BY_KEY and KAFKA in row.systems}
    if beside_kafka and not compiled:
        page.publish(docs, results.merge(results.load(docs / page.RESULTS), beside_kafka))


def _beside_kafka(row: RowResult) -> RowResult:
    figures = {
        figure: {KLAMM: sides.get(NOW, []), KAFKA: sides.get(KAFKA, [])}
        for figure, sides in row.figures.items()
        if figure != PROCESSOR_TIME
    }
    return replace(row, figures=figures, systems=[KLAMM, KAFKA])


def generated(stored: Mapping[str, RowResult]) -> str:
    """The table, the chart, the rows that only builds run, failures, and the machines."""
    table = [COLUMNS, ("---",) * len(COLUMNS), *(cells(target, stored) for target in TARGETS)]
    parts = ["\n".join(f"| {' | '.join(line)} |" for line in table), f"![{CHART[1]}]({CHART[0]})"]
    parts += [f"**Row {key}, {row.title}**. {row.how}" for key, row in ROWS.items() if key not in BY_KEY]
    if failed := [f"* row {key}: {error}" for key, result in stored.items() for error in result.errors]:
        parts.append("\n".join([page.FAILED, "", *failed]))
    parts += page.environments({target.key: stored[target.key] for target in TARGETS if target.key in stored})
    return "\n\n".join(parts) + "\n"


def cells(target: Target, stored: Mapping[str, RowResult]) -> tuple[str, ...]:
    """One line of the table."""
    samples, ratio = target.samples(stored), target.ratio(stored)
    verdict = "not measured" if ratio is None else "yes" if target.goal.is_reached(ratio) else "**no**"
    return (
        target.row_key,
        target.label,
        ROWS[target.row_key].unit,
        *(str(Spread.of(samples.get(side, ())) or "-") for side in (BEFORE, NOW, KAFKA)),
        "" if ratio is None else number(ratio),
        f"{target.goal}{' of Apache Kafka' if target.against == KAFKA else ''}",
        verdict,
        stored[target.key].python if target.key in stored else "",
    )


def bars(stored: Mapping[str, RowResult]) -> Iterator[Bar]:
    """A bar for each goal against the earlier build. Where less is better, the ratio is turned round."""
    for target in TARGETS:
        if target.against == BEFORE and (ratio := target.ratio(stored)):
            goal, at_most = target.goal.ratio, target.goal.at_most
            yield Bar(target.label, 1 / ratio if at_most else ratio, 1 / goal if at_most else goal)
