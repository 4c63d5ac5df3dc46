"""Holds back a record with a placeholder until the earlier records of its row have been read.

Those can be in another partition: Debezium sends a new primary key as a delete and a create, and all keys move when
their type changes or the topic gets more partitions.
"""

from bisect import bisect_left
from collections.abc import Callable, Collection, Mapping
from typing import Any, Final

import pyarrow as pa
import pyarrow.compute as pc

from .pending import Part, trim_to

_IN_FLIGHT_MS: Final = 5000
"""For this long after the create of a changed key, its delete may still be on the way to another broker."""


def without_waiting(
    part: Part,
    unfilled: pa.Table,
    now_ms: int,
    has_read: Callable[[Collection[int], int, Mapping[int, int]], bool],
) -> Part:
    """Returns the records of each partition up to the first that must wait.

    :param unfilled: the facts of those records that have a placeholder
    :param has_read: returns True if these partitions have no record up to a time after the given offsets
    """
    is_due = pc.less_equal(unfilled["time_ms"], now_ms + _IN_FLIGHT_MS)  # one from the future would wait forever
    unfilled = unfilled.filter(is_due).sort_by("time_ms")
    if len(part.reached) == 1 or not len(unfilled):
        return part
    newest = unfilled.group_by("partition").aggregate([("time_ms", "max")])
    newest_ms = {group["partition"]: group["time_ms_max"] for group in newest.to_pylist()}

    def must_wait(time: Any) -> bool:
        time_ms = time.as_py()
        # A partition with such a record that is no older has been read far enough. Two must not wait for each other.
        behind = [partition for partition in part.reached if newest_ms.get(partition, time_ms - 1) < time_ms]
        return bool(behind) and not has_read(behind, time_ms, part.reached)

    first_waiting = bisect_left(unfilled["time_ms"], True, key=must_wait)
    is_recent_move = pc.and_(unfilled["old_key"].is_valid(), pc.greater(unfilled["time_ms"], now_ms - _IN_FLIGHT_MS))
    if (first_recent_move := pc.index(is_recent_move, True).as_py()) >= 0:
        first_waiting = min(first_waiting, first_recent_move)
    waiting = unfilled[first_waiting:]
    return trim_to(part.raw, part.reached, waiting["partition"], waiting["offset"])
