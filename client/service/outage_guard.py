"""Tells an outage of the handler's database from records that can never succeed, in a concurrent service. Pure.

An outage would use up the attempts of all records in the window at once. Two rules keep it from costing more than it
does without concurrency:

1. Failing records take turns, so they become dead letters at the pace of a serial service: only the failures of the
   oldest one count, from the time at which a serial service would have reached it after the previous dead letter.
   The exception is a record that fails in isolation: the one before it has not failed, and since its first failure,
   successes have far outnumbered the records that are held up by failures. Without it, a trickle of hopeless records
   would slow the service down to a serial one.
2. Dead letters are "in a row" if they follow each other in their partition. They are also in a row if no call has
   succeeded between them, and as many of the latest records have all failed. Without that last condition, a few
   hopeless records would end the service merely because the good ones around them have finished sooner.
   The backlog of a key that has failed while other keys worked is not among the latest records.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

from ...proto.identifiers import TopicPartition
from .window import Entry, Lane, Window

_SUCCESSES_PER_FAILURE: Final = 20
"""An outage that affects fewer records than one in this many looks like bad data."""


@dataclass(frozen=True, slots=True)
class _FirstFailure:
    began_ms: float  # of the call
    successes_before: int  # includes the calls that were running, because they may have begun before an outage


@dataclass(frozen=True, slots=True)
class _LastTurn:
    ended_ms: float = -math.inf
    number: int = -1  # of the record that has become a dead letter
    call_ms: float = 0  # the average of the successful calls until then


class OutageGuard:
    """Watches the calls of one window. Tell it of a call's end before you tell the window."""

    def __init__(self, window: Window, max_consecutive_failures: int) -> None:
        self._window = window
        self._limit = max_consecutive_failures
        self._successes = 0
        self._successes_ms = 0.0  # how long these calls have taken together
        self._last_turn = _LastTurn()
        self._latest_success = (-1.0, -1)  # when the latest successful call began, and the number of its record
        self._failing: dict[Entry, _FirstFailure] = {}
        self._excused: set[Entry] = set()  # their last error was an outage, so nobody waits for their turn
        self._of_failing_keys: set[Entry] = set()  # they waited for a dead letter of their key while other keys worked
        self._dead_letters: dict[Entry, bool] = {}  # uncommitted; True if the record has used up its attempts
        self._committed_in_a_row: dict[TopicPartition, int] = {}
        # The first calls of the records that have used up their attempts since the last success.
        self._given_up: deque[tuple[float, int]] = deque(maxlen=max_consecutive_failures)

    def succeeded(self, entry: Entry) -> None:
        """Notes that the handler has returned for a running record."""
        self._successes += 1
        self._successes_ms += entry.duration_ms
        self._latest_success = max(self._latest_success, (self._window.running[entry], entry.number))
        self._given_up.clear()
        self._failing.pop(entry, None)
        self._excused.discard(entry)

    def failed(self, entry: Entry, began_ms: float) -> None:
        """Notes a failure that may be the record's own fault."""
        self._excused.discard(entry)
        if entry not in self._failing:
            if entry in self._of_failing_keys:
                began_ms = -math.inf  # its call is late only because it had to wait, and is no sign of a new outage
            self._failing[entry] = _FirstFailure(began_ms, self._successes + len(self._window.running) - 1)

    def excused(self, entry: Entry) -> None:
        """Notes a failure that is known to be an outage."""
        self._excused.add(entry)

    def gave_up(self, entry: Entry, now_ms: float, *, is_bad: bool) -> None:
        """Notes that a record becomes a dead letter. A bad one counts neither as a success nor as a failure."""
        first_failure = self._failing.pop(entry, None)
        self._excused.discard(entry)
        if not is_bad and first_failure is not None and entry not in self._dead_letters:
            self._given_up.append((first_failure.began_ms, entry.number))
            call_ms = self._successes_ms / max(1, self._successes)
            self._last_turn = _LastTurn(now_ms, entry.number, call_ms)
        self._dead_letters[entry] = not is_bad
        others_have_worked = first_failure is not None and self._successes > first_failure.successes_before
        is_key_at_fault = others_have_worked or entry in self._of_failing_keys
        if is_key_at_fault and (successor := _next_of_key(entry)) is not None:
            self._of_failing_keys.add(successor)

    def committed(self, entries: Iterable[Entry]) -> None:
        """Notes that these records have left the window, in the order of each partition."""
        for entry in entries:
            partition = entry.lane.partition
            self._failing.pop(entry, None)
            self._of_failing_keys.discard(entry)
            has_used_attempts = self._dead_letters.pop(entry, None)
            if has_used_attempts is None:
                self._committed_in_a_row.pop(partition, None)
            elif has_used_attempts:
                self._committed_in_a_row[partition] = self._committed_in_a_row.get(partition, 0) + 1

    def dropped(self, lane: Lane) -> None:
        """Forgets the records of a partition that have left the window without a commit."""
        for entry in lane.entries:
            self._failing.pop(entry, None)
            self._excused.discard(entry)
            self._of_failing_keys.discard(entry)
            self._dead_letters.pop(entry, None)

    # --- rule 1 ---------------------------------------------------------------------------------------------------

    def is_oldest(self, entry: Entry) -> bool:
        """Returns True if no older record is failing, or is running and may still fail."""
        rivals = (other for group in (self._failing, self._window.running) for other in group)
        return all(other.number >= entry.number or other in self._excused for other in rivals)

    def turn_begins_ms(self, entry: Entry) -> float:
        """Returns when a serial service would have handled the good records since the last dead letter."""
        last = self._last_turn
        good_records = max(0, entry.number - last.number - 1)
        return last.ended_ms + min(good_records, _SUCCESSES_PER_FAILURE) * last.call_ms

    def has_turn(self, entry: Entry, now_ms: float) -> bool:
        """Returns True if a failure of a call that begins now counts even during an outage."""
        return self.is_oldest(entry) and now_ms >= self.turn_begins_ms(entry)

    def oldest_failing(self) -> Entry | None:
        """Returns the record that is the next one to use up its attempts."""
        candidates = (entry for entry in self._failing if entry not in self._excused)
        return min(candidates, key=lambda entry: entry.number, default=None)

    def fails_in_isolation(self, entry: Entry) -> bool:
        """Returns True if the handler clearly works for other records than this failing one."""
        if entry.previous in self._failing or self._count_before(entry):
            return False
        successes = self._successes - self._failing[entry].successes_before
        tolerated = successes // _SUCCESSES_PER_FAILURE
        return len(self._failing) <= tolerated and sum(map(_held_up_by, self._failing)) <= tolerated

    # --- rule 2 ---------------------------------------------------------------------------------------------------

    def dead_letters_in_a_row(self, entry: Entry) -> int:
        """Returns how many records in a row have used up their attempts before this one."""
        if entry in self._dead_letters:
            return 0  # its dead letter was permitted, and is only written again
        first_calls = [(failure.began_ms, other.number) for other, failure in self._failing.items()]
        latest_failures = sum(call > self._latest_success for call in (*first_calls, *self._given_up))
        since_success = len(self._given_up) if latest_failures >= self._limit else 0
        return max(self._count_before(entry), since_success)

    def _count_before(self, entry: Entry) -> int:
        count = 0
        previous = entry.previous
        while previous is not None:
            if previous not in self._dead_letters:
                return count
            count += self._dead_letters[previous]
            previous = previous.previous
        return count + self._committed_in_a_row.get(entry.lane.partition, 0)


def _next_of_key(entry: Entry) -> Entry | None:
    """Returns the record that starts when this one is finished, if there is one."""
    queue = entry.lane.queues.get(entry.record.key)
    return queue[1] if queue is not None and len(queue) > 1 and queue[0] is entry else None


def _held_up_by(entry: Entry) -> int:
    """Returns the number of records that wait for a failing one, including itself."""
    return len(entry.lane.queues.get(entry.record.key) or (entry,))
