"""Tracks the records that a program is still working on, so that no automatic commit includes them.

A record is in progress from the read that returns it until the next read of the same caller. A blocking consumer has
one caller. An asyncio consumer has one for each task, because one task's read says nothing about another's records.
"""

import asyncio
import logging
import time
from collections.abc import Callable
from typing import Any, NamedTuple, Self

from ...proto.errors import IllegalStateError
from ...proto.identifiers import TopicPartition
from ..results.owners import has_failed
from .positions import PartitionPosition
from .record_loop import PollTimer, RecordLoop

logger = logging.getLogger(__name__)


class Place(NamedTuple):
    """The position of a partition before a poll read from it."""

    position: PartitionPosition
    offset: int | None
    epoch: int | None
    moves: int  # after the poll's own read; if it changes later, the user has moved the position, and that counts

    @classmethod
    def of(cls, position: PartitionPosition) -> Self:
        """Returns the current place of a position."""
        return cls(position, position.position, position.position_epoch, position.moves)


class Caller:
    """A thread or a task that reads from a consumer, and the records that it has got last."""

    def __init__(self, timer: PollTimer) -> None:
        self.loop = RecordLoop(timer)
        self.taken: dict[TopicPartition, Place] = {}  # where the records of its last poll begin
        self.is_polling = False
        self.has_returned = False  # True if its task has ended without an error
        self.on_handed_back: Callable[[], None] | None = None  # called if its task returns with unfinished records

    def in_progress(self) -> dict[PartitionPosition, int]:
        """Returns the offset of its first unfinished record in each partition."""
        position = self.loop.position
        record = self.loop.in_progress
        if position is not None and record is not None:
            return {position: record.offset}
        return {place.position: place.offset for place in list(self.taken.values()) if place.offset is not None}

    @property
    def has_failed_record(self) -> bool:
        """For a task that has ended: True if it raised or was cancelled while it worked on a record."""
        return not self.has_returned and bool(self.in_progress())

    def finish(self) -> None:
        """Notes that the program is done with the records of this caller."""
        self.loop.in_progress = None
        self.taken = {}


class Callers:
    """The callers of one consumer."""

    def __init__(self) -> None:
        self.timer = PollTimer()
        self._live: dict[asyncio.Task[Any] | None, Caller] = {}
        self._ended: list[Caller] = []
        self.last_reader: asyncio.Task[Any] | None = None  # spares a loop in one task some work for each record

    def of(self, task: asyncio.Task[Any] | None) -> Caller:
        """Returns the caller of a task. None stands for the thread of a blocking consumer."""
        caller = self._live.get(task)
        if caller is None:
            caller = self._live[task] = Caller(self.timer)
            if task is not None:
                task.add_done_callback(self._on_task_done)
        return caller

    def for_read(self, task: asyncio.Task[Any] | None) -> Caller:
        """Returns a caller for this task that is not polling yet. A task can start several reads, as with `gather`."""
        caller = self.of(task)
        if caller.is_polling:
            caller.has_returned = True
            self._ended.append(caller)
            caller = self._live[task] = Caller(self.timer)
        return caller

    @property
    def are_polling(self) -> bool:
        """True if any caller is inside a poll."""
        return any(caller.is_polling for caller in self._all())

    def read_at_s(self, task: asyncio.Task[Any] | None) -> float:
        """Returns when this task, or the thread of a blocking consumer, has read last."""
        caller = self._live.get(task) or self._live.get(None)
        return 0.0 if caller is None else caller.loop.read_at_s

    def in_progress(self) -> dict[PartitionPosition, int]:
        """Returns the offset of the first unfinished record in each partition that has one."""
        first_offsets: dict[PartitionPosition, int] = {}
        for caller in self._all():
            for position, offset in caller.in_progress().items():
                first_offsets[position] = min(offset, first_offsets.get(position, offset))
        return first_offsets

    def finish(self, caller: Caller) -> None:
        """Finishes the records of this caller, and those of tasks that have returned.

        A task can return its record to another one, so its end alone does not finish the record.
        """
        caller.finish()
        for task in list(self._live):
            if task is not None and task.done():
                self._on_task_done(task)  # the task that awaits it can run before its callbacks
        self._ended = [ended for ended in self._ended if ended.is_polling or ended.has_failed_record]

    def finish_all(self) -> None:
        """Finishes the records of all callers."""
        for caller in self._all():
            caller.finish()

    def check_overdue(self, max_poll_interval_ms: int, *, auto_commits: bool) -> None:
        """Stops waiting for tasks that no longer read. They would hold back the commits for ever.

        :raises IllegalStateError: a task has failed at a record, which no automatic commit may pass
        """
        overdue_before_s = time.monotonic() - max_poll_interval_ms / 1000
        for caller in self._all():
            if caller.loop.read_at_s >= overdue_before_s:
                continue
            for position, offset in caller.in_progress().items() if auto_commits else ():
                # The program may have committed the record itself, or have gone back to it.
                if position.is_dropped or not position.committed_offset <= offset < (position.position or 0):
                    continue
                if caller in self._ended and caller.has_failed_record:
                    raise IllegalStateError(
                        f"a task has failed or was cancelled at offset {offset} of {position.topic_partition}, so this "
                        "consumer cannot commit past it; catch errors inside the loop, or call commit() to skip it"
                    )
                logger.warning(
                    "record_not_finished partition=%s offset=%d: the task that got it has not read again within "
                    "max_poll_interval_ms=%d, so automatic commits no longer wait for it",
                    position.topic_partition,
                    offset,
                    max_poll_interval_ms,
                )
            caller.finish()

    def close(self) -> None:
        """Forgets all callers. A task can outlive many consumers, and must not keep their records in memory."""
        for task in list(self._live):
            if task is not None:
                task.remove_done_callback(self._on_task_done)
        self.last_reader = None
        self._live.clear()
        self._ended.clear()

    def _all(self) -> list[Caller]:
        return [*self._live.values(), *self._ended]

    def _on_task_done(self, task: asyncio.Task[Any]) -> None:
        caller = self._live.pop(task, None)
        if caller is not None:
            caller.has_returned = not has_failed(task)
            self._ended.append(caller)
            if caller.has_returned and caller.on_handed_back is not None and caller.in_progress():
                caller.on_handed_back()
