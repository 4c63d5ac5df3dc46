"""What `klamm sink` costs, and scans of the same topics."""

from __future__ import annotations

from collections.abc import Iterator

from benchmarks import loads
from benchmarks.row import Sample, Work


def commits(work: Work) -> Iterator[Sample]:
    """A sink makes 1,000 commits of 200 JSON records each to a table in a folder, with its upkeep. The processor time
    is that of its process, which also writes the records. The goal for the ratio is at most 1.5."""
    arguments = (work.klamm.sdk_servers, work.topic(), 10 * work.times(100))
    early, late = loads.run(loads.program("sink_commits", *arguments, python=work.python))
    yield Sample("a commit in the second tenth", 1000 * early, "ms")
    yield Sample("a commit in the last tenth", 1000 * late, "ms")
    yield Sample("ratio", late / early, "times")


def memory(work: Work) -> Iterator[Sample]:
    """A topic has 400 MB of plain JSON in 24 partitions, compressed with zstd. One process copies it into a table in a
    folder, and another reads a scan of it in batches. The memory is the peak of each process."""
    sink_memory, sink_seconds, scan_memory, scan_seconds = _table_costs(work, "memory", work.count(1_900_000))
    yield Sample("the sink's memory", sink_memory, "MB")
    yield Sample("the sink's time", sink_seconds, "CPU s")
    yield Sample("a streaming scan's memory", scan_memory, "MB")
    yield Sample("a streaming scan's time", scan_seconds, "CPU s")


def upserts(work: Work) -> Iterator[Sample]:
    """A sink is started 100 times, and each time commits 1,000 changes of random keys to a table of 2 million rows. The
    figures are means, and include its upkeep."""
    seconds, megabytes = _table_costs(work, "upserts", work.count(2_000_000), work.times(100))
    yield Sample("a commit's time", seconds, "CPU s")
    yield Sample("a commit's files", megabytes, "MB")


def json_scans(work: Work) -> Iterator[Sample]:
    """Scans read 100,000 orders in plain JSON, the same with 1 % of damaged records, and 20,000 events of Debezium with
    27 columns in Connect's JSON with schemas. The better of two runs counts."""
    good, damaged, connect = _table_costs(work, "json_scans", work.count(100_000))
    yield Sample("plain JSON", good, "CPU µs")
    yield Sample("with 1 % of bad records", damaged, "CPU µs")
    yield Sample("Connect's JSON", connect, "CPU µs")


def _table_costs(work: Work, task: str, *counts: int) -> list[float]:
    return loads.run(loads.program("table_costs", task, work.klamm.sdk_servers, *counts, python=work.python))
