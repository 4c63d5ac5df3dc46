"""Tells whether a topic that has lost its oldest records still has all rows of a database's table.

Debezium sends a row that never changes only once, in a snapshot. So the remaining events must include the start of a
snapshot, or a truncate, after which no earlier row counts.
"""

from collections.abc import Mapping

import pyarrow as pa
import pyarrow.compute as pc

from .facts import Mark
from .snapshots import STARTS


class DeletedStart:
    """Looks for such a start in the events of a topic, which it must get in the order of each partition.

    :param log_starts: the first offset that each partition still has
    """

    def __init__(self, topic: str, log_starts: Mapping[int, int]) -> None:
        self._topic = topic
        self._log_starts = {partition: offset for partition, offset in log_starts.items() if offset > 0}
        self._oldest_times_ms: dict[int, int] = {}
        self._starts = pa.table({})
        self._sources_in_snapshots: set[str | None] = set()

    def observe(self, facts: pa.Table) -> None:
        """Takes note of the next events."""
        if not self._log_starts:
            return
        oldest = facts.group_by("partition", use_threads=False).aggregate([("time_ms", "first")])
        for event in oldest.to_pylist():
            self._oldest_times_ms.setdefault(event["partition"], event["time_ms_first"])

        is_start = pc.or_(pc.is_in(facts["mark"], pa.array(STARTS, pa.int32())), facts["is_truncate"])
        starts = facts.select(["partition", "offset", "time_ms", "source"]).filter(is_start)
        self._starts = pa.concat_tables([self._starts, starts], promote_options="default")
        self._sources_in_snapshots.update(
            facts["source"].filter(pc.equal(facts["mark"], Mark.TRUE)).unique().to_pylist()
        )

    def problem(self) -> str | None:
        """Says why rows are missing, if they are. It must have observed all events."""
        starts = self._starts.to_pylist()
        has_all_starts = self._sources_in_snapshots <= {start["source"] for start in starts}
        for partition, log_start in sorted(self._log_starts.items()):
            if not (has_all_starts and any(self._follows_deleted(start, partition) for start in starts)):
                return (
                    f"the events of {self._topic} before offset {log_start} of partition {partition} were deleted, and "
                    "no complete snapshot follows, so the rows that have not changed since are missing. Take a new "
                    "snapshot into a new topic without retention"
                )
        return None

    def _follows_deleted(self, start: Mapping[str, int], partition: int) -> bool:
        """Returns False if the topic began with this start, and the partition has nothing left that is older."""
        oldest_ms = self._oldest_times_ms.get(partition, start["time_ms"])
        return start["offset"] > 0 or oldest_ms < start["time_ms"]
