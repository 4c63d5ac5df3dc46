"""Tells whether compaction has removed a tombstone that the table of an upsert needed.

A broker reports a mark for each partition, from which on it has removed none. A mark beyond the table's offset does no
harm if the deleted records were gone before the table began.
"""

import json
import logging
from collections.abc import Mapping
from typing import Final, NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

BEGINNING: Final = "klamm.beginning"
"""A property: the `Beginning` of the table."""


class Beginning(NamedTuple):
    """The topic before the table had any rows. Tables store it as JSON, so its form must not change."""

    time_ms: int
    marks: Mapping[int, int]
    ends: Mapping[int, int]

    @staticmethod
    def of(properties: Mapping[str, str]) -> Beginning:
        """Returns the one that a table has stored. For a table without one, each mark counts."""
        time_ms, marks, ends = json.loads(properties.get(BEGINNING, "[0, {}, {}]"))
        return Beginning(time_ms, _by_partition(marks), _by_partition(ends))

    def dump(self) -> str:
        """Returns the value of the property."""
        return json.dumps(self, separators=(",", ":"))

    def harmless_mark(self, partition: int, now_ms: int, retention_ms: int) -> int:
        """Returns the mark up to which the table never had the records that the removed tombstones delete.

        A tombstone stays for `delete.retention.ms` after compaction has removed the earlier records of its key.
        """
        is_young = now_ms - self.time_ms < retention_ms
        return (self.ends if is_young else self.marks).get(partition, 0)


def has_all_offsets(raw: pa.RecordBatch, partition: int, start: int, end: int) -> bool:
    """Returns True if the records, which begin at `start` in this partition, have each offset before `end`."""
    is_in_range = pc.and_(pc.equal(raw["_partition"], partition), pc.less(raw["_offset"], end))
    return bool(is_in_range.true_count == end - start)


def _by_partition(offsets: Mapping[str, int]) -> dict[int, int]:
    return {int(partition): offset for partition, offset in offsets.items()}


def warn_of_long_pause(table: str, topic: str, pause_ms: int) -> None:
    """Warns that tombstones may have expired while no sink ran."""
    logging.getLogger(__name__).warning(
        "%s was last written %.1f hours ago, which is longer than the delete.retention.ms of %s. If no sink ran in "
        "that time, the table may keep rows that were deleted. To be sure, copy the topic into a new table, and raise "
        "that setting above the sink's longest pause",
        table,
        pause_ms / 3_600_000,
        topic,
    )
