"""Holds back a change of key until the old key's records have been read.

Debezium sends a new primary key as a delete and a create, which can be in two partitions. The create may have
placeholders, whose values only the old key's row has.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Collection, Mapping
from typing import Final

import pyarrow as pa
import pyarrow.compute as pc

from ..changes.reader import OLD_KEY_HEADER
from ..framing import last_header
from .pending import Part, cut_at

_IN_FLIGHT_MS: Final = 5000
"""For this long after the create, the delete may still be on its way to another broker."""


def without_waiting(
    raw: pa.RecordBatch,
    reached: dict[int, int],
    partitions: Collection[int],
    now_ms: int,
    has_read: Callable[[set[int], int, Mapping[int, int]], bool],
) -> Part:
    """Returns the records of each partition up to the first that must wait.

    :param reached: the offsets after the records
    :param partitions: all that the topic has
    :param has_read: returns True if these partitions have no record up to a time after the given offsets
    """
    is_create = last_header(raw, OLD_KEY_HEADER).is_valid()
    times_ms = raw["_timestamp"].cast(pa.int64())
    is_due = pc.less_equal(times_ms, now_ms + _IN_FLIGHT_MS)  # one from the future would wait forever
    places = pa.table({"time_ms": times_ms, "partition": raw["_partition"], "offset": raw["_offset"]})
    creates = places.filter(pc.and_(is_create, is_due)).sort_by("time_ms").to_pylist()
    last_times_ms = {create["partition"]: create["time_ms"] for create in creates}

    def must_wait(create: dict[str, int]) -> bool:
        time_ms = create["time_ms"]
        # A partition whose own create is no older has been read far enough. Two must not wait for each other.
        behind = {partition for partition in partitions if last_times_ms.get(partition, time_ms - 1) < time_ms}
        return bool(behind) and (time_ms > now_ms - _IN_FLIGHT_MS or not has_read(behind, time_ms, reached))

    first_waiting = bisect_left(creates, True, key=must_wait)
    waiting = pa.Table.from_pylist(creates[first_waiting:], places.schema)
    return cut_at(raw, reached, waiting["partition"], waiting["offset"])
