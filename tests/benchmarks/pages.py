"""The tables of the performance page: their words, and where each figure comes from.

Only the text between two marks is generated. The rest of the page is written by hand, and has no measured figure.
"""

from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from statistics import median
from typing import Final, NamedTuple

from benchmarks.charts import Bars, bar_chart
from benchmarks.results import KAFKA, KLAMM, SYNCING_KAFKA, RowResult, number, save, spread
from benchmarks.rows import everyday, ordinary, recovery, scaling, tables, tail_latency
from benchmarks.table import BY_KEY, SDK, TAIL

END_MARK: Final = "<!-- up to here -->"
CHART_TITLE: Final = "How many times better Klamm is than Apache Kafka"
LOSSES_NAMED_MAX: Final = 3
SPREAD_MAX: Final = 3
UNSTEADY_ROUNDS: Final = 9

type Results = Mapping[str, RowResult]


class Line(NamedTuple):
    """A line of a table: the key of a row, one of its figures, and the words for it."""

    key: str
    figure: str
    name: str


class Column(NamedTuple):
    """A column of a table. A row that compares several clients on one side gives each a prefix for its figures."""

    title: str
    side: str = KLAMM
    prefix: str = ""

    def samples(self, line: Line, results: Results) -> list[float]:
        """Returns the samples of a cell."""
        return results[line.key].figures[self.prefix + line.figure][self.side]


class Table(NamedTuple):
    """The rivals are compared with Klamm's column."""

    lines: Sequence[Line]
    ours: Column
    rivals: Sequence[Column] = ()

    def unit(self, line: Line, results: Results) -> str:
        """Returns the unit of a line."""
        return results[line.key].units[self.ours.prefix + line.figure]

    def advantage(self, line: Line, rival: Column, results: Results) -> float:
        """Returns how many times better Klamm's median is."""
        ratio = median(self.ours.samples(line, results)) / median(rival.samples(line, results))
        return ratio if self.unit(line, results).endswith("/s") else 1 / ratio


_KLAMM: Final = Column("Klamm")
_KAFKA: Final = (Column("Kafka with syncs", SYNCING_KAFKA), Column("Kafka without syncs", KAFKA))

TABLES: Final = {
    "comparison": Table(
        (
            Line("start", "start to first acked record", "start a new cluster"),
            Line("memory", "after 1 GB", "memory after 1 GB of records"),
            Line("tools", "produce", "produce in batches of 16 KB"),
            Line("tools", "processor time", "the brokers' processor time for batches of 16 KB"),
            Line("large-batches", "produce", "produce in batches of up to 1 MB"),
            Line("tools", "consume", "consume"),
            Line("latency", "median", "one record to a consumer, median"),
            Line("latency", "99th percentile", "one record to a consumer, 99th percentile"),
            Line("leader-failover", recovery.FIRST_FAILOVER, "first failover after kill -9 of a leader"),
            Line("leader-failover", recovery.LATER_FAILOVER, "later failover after kill -9 of a leader"),
            Line("controller-failover", "kill to next created topic", "failover after kill -9 of the controller"),
        ),
        _KLAMM,
        _KAFKA,
    ),
    "everyday": Table(
        (
            *(Line(key, everyday.COST, BY_KEY[key].title) for key in ("commits", "transactions", "monitoring")),
            Line("small-records", "compression none", "take a small record in a batch"),
            Line("small-records", "compression lz4", "take a small record in a batch with lz4"),
            Line("jobs", "throughput", BY_KEY["jobs"].title),
            Line("compaction", "a write at rest", "write one record"),
            Line("compaction", "a write beside it", "write one record beside a compaction"),
            Line("compaction", "duration", "compact 1.5 million records beside these writes"),
        ),
        _KLAMM,
        _KAFKA,
    ),
    "tail": Table(
        [
            Line(row.key, figure, f"{figure} when {row.title}")
            for row in TAIL
            for figure in (*tail_latency.PERCENTILES, tail_latency.USUAL_PEAK)
        ],
        _KLAMM,
        _KAFKA,
    ),
    "sdk": Table(
        [
            Line(row.key, figure, f"{row.title}, {words}")
            for row in SDK
            for figure, words in ((ordinary.ELAPSED, "elapsed"), (ordinary.BOTH, "processor time"))
        ],
        Column("Klamm's SDK", prefix=ordinary.figure(ordinary.SDK, "")),
        (Column("a Kafka client", prefix=ordinary.figure(ordinary.CONFLUENT, "")),),
    ),
    "scan": Table(
        (Line("scan", "avro", "read Avro into polars"), Line("scan", "json", "read JSON into polars")),
        Column("`scan`", prefix=f"{tables.SCAN}: "),
        [Column(way, prefix=f"{way}: ") for way in (tables.USUAL, tables.TUNED)],
    ),
    "sizes": Table(
        (
            *(
                Line("workers", f"num.workers={count}", f"one-record requests with `num.workers={count}`")
                for count in scaling.WORKERS
            ),
            *(
                Line(key, f"{size}: {figure}", f"{figure} of {nodes} with {size:,} {key}")
                for key, nodes, sizes in (
                    ("partitions", "three idle nodes", scaling.PARTITION_COUNTS),
                    ("groups", "one node", scaling.GROUP_COUNTS),
                )
                for figure in (scaling.BUSY, scaling.MEMORY)
                for size in sizes
            ),
        ),
        _KLAMM,
    ),
}
"""The tables by the names of their marks."""


def sides_of(key: str) -> set[str]:
    """Returns the sides on which the page needs a row to be measured."""
    quoting = [table for table in TABLES.values() if any(line.key == key for line in table.lines)]
    return {KLAMM, *(column.side for table in quoting for column in (table.ours, *table.rivals))}


def is_unsteady(key: str, results: Results) -> bool:
    """Returns True if the samples of one of the row's cells on the page differ more than threefold."""
    figures = results[key].figures
    cells = [
        figures.get(column.prefix + line.figure, {}).get(column.side, [])
        for table in TABLES.values()
        for line in table.lines
        for column in (table.ours, *table.rivals)
        if line.key == key
    ]
    return any(max(samples) > SPREAD_MAX * min(samples) for samples in cells if samples)


def write(page: Path, environment: Mapping[str, str], results: Results) -> None:
    """Writes all generated parts of the page, and its chart and samples beside it."""
    parts = {name: [_markdown(table, results)] for name, table in TABLES.items()}
    parts["comparison"].insert(0, f"![{CHART_TITLE}](performance.svg)")
    parts["conditions"] = [_conditions(environment, results), *_largest_losses(results)]
    text = page.read_text(encoding="utf-8")
    for name, paragraphs in parts.items():
        mark = f"<!-- {name}: written by make bench -->"
        before, rest = text.split(mark)
        text = "\n\n".join((before + mark, *paragraphs, rest[rest.index(END_MARK) :]))
    comparison = TABLES["comparison"]
    bars = [
        Bars(line.name, *(comparison.advantage(line, rival, results) for rival in _KAFKA)) for line in comparison.lines
    ]
    page.write_text(text, encoding="utf-8")
    page.with_name("performance.svg").write_text(bar_chart(CHART_TITLE, bars), encoding="utf-8")
    save(page.with_name("performance.json"), environment, results)


def _markdown(table: Table, results: Results) -> str:
    head = ["work", "unit", *(column.title for column in (table.ours, *table.rivals))]
    lines: list[Iterable[str]] = [head, ["---"] * len(head)]
    for line in table.lines:
        cells = [spread(table.ours.samples(line, results))]
        for rival in table.rivals:
            cell = spread(rival.samples(line, results))
            cells.append(f"**{cell}**" if table.advantage(line, rival, results) < 1 else cell)
        lines.append([line.name, table.unit(line, results), *cells])
    return "\n".join(f"| {' | '.join(cells)} |" for cells in lines)


def _conditions(used: Mapping[str, str], results: Results) -> str:
    sync_ms = number(median(results["disk"].figures["sync"][KLAMM]))
    has_ranges = used["rounds"] != "1"
    figures = f"the median (lowest..highest) of {used['rounds']} rounds" if has_ranges else "from a single round"
    options = "--publish" if used["rounds"] == "3" else f'"--publish --rounds {used["rounds"]}"'
    sentences = [
        f"All figures are from `make bench OPTIONS={options}` at commit {used['Klamm']}, on {used['cores']} cores "
        f"({used['processor']}) with {used['memory']} of memory and {used['file system']}, where a sync takes "
        f"{sync_ms} ms.",
        f"The versions are Python {used['Python'].partition(',')[0]}, Apache Kafka {used['Apache Kafka']}, "
        f"confluent-kafka {used['confluent-kafka']} and aiokafka {used['aiokafka']}.",
        f"Each figure is {figures}, and [performance.json](performance.json) has all samples.",
    ]
    if longer := [f"`{key}`" for key, result in results.items() if result.rounds[KLAMM] > int(used["rounds"])]:
        sentences.append(
            f"These rows varied more than threefold, and had {UNSTEADY_ROUNDS} rounds: {', '.join(longer)}."
        )
    if used["scale"] != "1":
        sentences.append(f"**This is a trial, with {used['scale']} of the work that the page describes.**")
    if failures := sum(len(result.errors) for result in results.values()):
        sentences.append(f"Runs that failed and were repeated, which that file lists too: {failures}.")
    return "\n".join(sentences)


def _largest_losses(results: Results) -> list[str]:
    """Names the lines in which Klamm is furthest behind each mode of Kafka."""
    bullets = []
    for rival in _KAFKA:
        advantages = sorted(
            (table.advantage(line, rival, results), line.name)
            for table in TABLES.values()
            if rival in table.rivals
            for line in table.lines
        )
        losses = [f"{name} ({1 / times:.1f} times)" for times, name in advantages[:LOSSES_NAMED_MAX] if times < 1]
        bullets.append(f"* {rival.title}: {'; '.join(losses) or 'in no line'}.")
    return ["Klamm is furthest behind in these lines:", "\n".join(bullets)]
