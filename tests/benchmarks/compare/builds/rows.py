"""The rows as they run on two builds of Klamm.

Rows that measure throughput or latency also measure the processor time that the servers use for the row. Both builds do
the same work, and other programs on the machine usually change its processor time less than its duration. They do
change it: the caches are shared, and a producer that has to wait sends larger batches.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from benchmarks.compare.builds import goals
from benchmarks.compare.builds.ratios import PROCESSOR_TIME
from benchmarks.compare.row import Row, Sample, Work
from benchmarks.compare.rows_cost import processor_seconds
from benchmarks.compare.rows_many import restart_of_many
from benchmarks.compare.rows_sdk import sdk_of_this_build
from benchmarks.compare.rows_time import leader_failover_by_default
from benchmarks.compare.table import BY_KEY, RUN_ORDER

SDK: Final = "12"
BY_DEFAULT: Final = Row(
    "8d", "kill -9 of a leader, default settings", 3, "s", leader_failover_by_default, needs_warmth=False
)
RESTART: Final = replace(BY_KEY["10"], key="10r", title="restart with 5,000 partitions", run=restart_of_many)
OWN_ROWS: Final = (BY_DEFAULT, RESTART, *goals.ROWS)
ROWS: Final = {row.key: row for row in (*BY_KEY.values(), *OWN_ROWS) if not row.over_tls}
"""By their keys, in the order of the table."""


def rows_for_builds(keys: set[str]) -> list[Row]:
    """These rows, in the order in which they run."""
    rows = [ROWS[key] for key in (*RUN_ORDER, *(row.key for row in OWN_ROWS)) if key in keys]
    rows = [replace(row, run=sdk_of_this_build) if row.key == SDK else row for row in rows]
    return [_with_processor_time(row) if row.needs_warmth else row for row in rows]


def _with_processor_time(row: Row) -> Row:
    """Only for a row that restarts no node: the new process would begin at zero."""

    def run(work: Work) -> Iterator[Sample]:
        pids = work.cluster.pids()
        before = processor_seconds(pids)
        yield from row.run(work)
        yield Sample(PROCESSOR_TIME, processor_seconds(pids) - before)

    return replace(row, run=run)
