"""Hands out records one at a time, for loops and `getone`.

Each step of a loop counts as a poll: it shows that the program is alive, commits, rebalances and looks for a wakeup. A
real poll costs as much as dozens of records, so a step leaves it out if the last one was less than a millisecond ago.
"""

import time
from collections.abc import Callable
from typing import Any, Final

from ..consumer_record import ConsumerRecord
from .positions import PartitionPosition

_POLL_INTERVAL_S: Final = 0.001


class PollTimer:
    """Says when the loops of one consumer must poll again."""

    def __init__(self) -> None:
        self.due_s = 0.0

    def restart(self) -> None:
        """Notes that a poll has just done all that the group needs."""
        self.due_s = time.monotonic() + _POLL_INTERVAL_S

    def expire(self) -> None:
        """Makes the next step of each loop poll. It can be called from any thread."""
        self.due_s = 0.0


class RecordLoop:
    """The place of one thread or task among the records that a partition holds."""

    def __init__(self, timer: PollTimer) -> None:
        self.timer: Final = timer
        self.position: PartitionPosition | None = None  # a poll chooses it
        self.in_progress: ConsumerRecord | None = None  # the last record, until the program asks for another one
        self.read_at_s = 0.0

    def peek(self) -> ConsumerRecord | None:
        """Finishes the last record. Returns the next one without moving the position, or None if a poll is needed."""
        self.in_progress = None
        self.read_at_s = time.monotonic()
        position = self.position
        if position is None or self.read_at_s >= self.timer.due_s:
            return None
        held = position.held
        return held[-1] if held and not position.paused else None

    def advance(self, record: ConsumerRecord) -> bool:
        """Moves the position past the record.

        Returns False if the record must not be handed out, because it is no longer the next one: there was a seek, a
        pause or a rebalance while it was deserialized, or another task has taken it.
        """
        # There are no calls in here, so neither Ctrl-C nor the event loop's thread can interrupt the change.
        position = self.position
        if position is None or position.paused:
            return False
        held = position.held
        if not held or held[-1] is not record:
            return False
        self.in_progress = record
        position.position = record.offset + 1
        position.position_epoch = record.leader_epoch
        del held[-1]
        return True


class RecordIterator:
    """The iterator of a blocking consumer. Unlike a generator, it can be continued after an error or a timeout."""

    def __init__(
        self,
        loop: RecordLoop,
        poll: Callable[[], ConsumerRecord | None],
        deserialize: Callable[[ConsumerRecord], Any] | None,
    ) -> None:
        """Creates the iterator.

        `poll` waits for the next record like `RecordLoop.peek`, and returns None if the iteration ends.
        """
        self._loop: Final = loop
        self._poll: Final = poll
        self._deserialize: Final = deserialize

    def __iter__(self) -> RecordIterator:
        return self

    def __next__(self) -> Any:
        loop = self._loop
        if self._deserialize is None:
            # Nothing happens between `peek` and `advance` here, so this does both without the two calls.
            loop.in_progress = None
            loop.read_at_s = now_s = time.monotonic()
            position = loop.position
            if position is not None and now_s < loop.timer.due_s and (held := position.held) and not position.paused:
                loop.in_progress = record = held[-1]
                position.position = record.offset + 1
                position.position_epoch = record.leader_epoch
                del held[-1]
                return record
        while True:
            raw = loop.peek()
            if raw is None:
                raw = self._poll()
            if raw is None:
                raise StopIteration
            record = raw if self._deserialize is None else self._deserialize(raw)
            if loop.advance(raw):
                return record
