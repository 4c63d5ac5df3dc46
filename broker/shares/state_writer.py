"""Stores the changes of share partitions. A group has one write in flight; later changes are batched into the next."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any, Final, Protocol

from ...proto.errors import ErrorCode
from .stored_state import StateStore, StateWrite

RANGES_MAX: Final = 20_000
"""No further partition is added to a write that has this many ranges. Each partition counts as one more range."""
RETRY_SECONDS: Final = 0.1


class ChangedPartition(Protocol):
    """A share partition with changes to store. `LedPartition` implements it."""

    @property
    def group_id(self) -> str: ...

    def next_write(self) -> StateWrite | None: ...

    def written(self, write: StateWrite, error: ErrorCode) -> None: ...


class StateWriter:
    """Writes the state of share partitions to their coordinators. A broker has one writer for all groups."""

    def __init__(self, store: StateStore, start: Callable[[Coroutine[Any, Any, None]], None]) -> None:
        """Creates the writer. `start` runs a coroutine up to its first wait, and the rest in a task."""
        self._store = store
        self._start = start
        self._changed: dict[str, dict[ChangedPartition, None]] = {}  # a group is here until its last write has ended
        self._due: set[str] = set()  # the groups whose first write has not begun

    def add(self, partition: ChangedPartition) -> None:
        """Schedules a write of the partition's state. The write is repeated for as long as its outcome is unknown."""
        changed = self._changed.get(partition.group_id)
        if changed is None:
            changed = self._changed[partition.group_id] = {}
            self._due.add(partition.group_id)
            asyncio.get_running_loop().call_soon(self.begin, partition.group_id)
        changed[partition] = None

    def begin(self, group_id: str) -> None:
        """Begins the group's write now, unless one is in flight.

        Without this call, the write begins in the event loop's next iteration, so that it can include further changes.
        """
        if group_id in self._due:
            self._due.remove(group_id)
            self._start(self._write_all(group_id, self._changed[group_id]))

    async def _write_all(self, group_id: str, changed: dict[ChangedPartition, None]) -> None:
        try:
            while writes := _take_writes(changed):
                errors = await self._store.write(group_id, list(writes.values()))
                for (partition, write), error in zip(writes.items(), errors, strict=True):
                    partition.written(write, error)
                if ErrorCode.COORDINATOR_NOT_AVAILABLE in errors:
                    await asyncio.sleep(RETRY_SECONDS)
        finally:
            del self._changed[group_id]


def _take_writes(changed: dict[ChangedPartition, None]) -> dict[ChangedPartition, StateWrite]:
    writes = {}
    size = 0
    while changed and size < RANGES_MAX:
        partition = next(iter(changed))
        del changed[partition]
        if (write := partition.next_write()) is not None:
            writes[partition] = write
            size += 1 + len(write.snapshot.ranges)
    return writes
