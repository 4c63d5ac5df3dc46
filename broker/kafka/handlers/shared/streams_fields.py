"""The parts that the responses of StreamsGroupHeartbeat and StreamsGroupDescribe have in common."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from ....groups.streams.topology import TaskId, by_subtopology


def task_ids(tasks: Iterable[TaskId], schema: Any) -> tuple[Any, ...]:
    """Returns a list of tasks, as kio's objects."""
    return tuple(
        schema.TaskIds(subtopology_id=subtopology_id, partitions=tuple(partitions))
        for subtopology_id, partitions in by_subtopology(tasks).items()
    )
