"""Updates: writes that hold only what has changed in a share partition since the previous write (KIP-932). Pure.

An update has the form of a snapshot. Its ranges replace the stored ones at their offsets, in their order.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from operator import attrgetter
from typing import Final

from .record_runs import RecordRuns
from .stored_state import Snapshot, StateRange

UPDATES_MAX: Final = 500
"""Between two snapshots, as in Kafka. It bounds the keys of a partition, and the work of a load."""
_RANGES_PER_RECORD: Final = 8
"""A stored record takes about as many bytes as this many ranges."""


class UpdateChooser:
    """Makes a leader's writes: updates, until they have taken as many bytes as the snapshot before them."""

    def __init__(self) -> None:
        self._changes: list[StateRange] = []
        self._sent_sequence = 0
        self._updates_left = 0

    def add(self, change: StateRange) -> None:
        _append(self._changes, change)

    def next_write(self, records: RecordRuns, sequence: int, stored_sequence: int) -> tuple[int, Snapshot, int]:
        """Returns the last three fields of a `StateWrite`.

        An update follows only a write that is known to be stored.
        """
        is_confirmed = self._sent_sequence == stored_sequence
        changes = self._changes
        self._changes = []
        self._sent_sequence = sequence
        self._updates_left -= 1 + len(changes) // _RANGES_PER_RECORD
        if is_confirmed and self._updates_left >= 0:
            return sequence, Snapshot(records.start_offset, tuple(changes)), stored_sequence
        snapshot = records.snapshot()
        # The coordinator ignores a repeated write if it has had it as an update, so that is no new start.
        self._updates_left = updates_after(snapshot) if is_confirmed else 0
        return sequence, snapshot, 0


def updates_after(snapshot: Snapshot) -> int:
    """Returns how many small updates may follow this snapshot."""
    return min(len(snapshot.ranges) // _RANGES_PER_RECORD, UPDATES_MAX)


def updated(snapshot: Snapshot, updates: Sequence[Snapshot]) -> Snapshot:
    """Returns the snapshot that the leader had at the last of these updates."""
    ranges = list(snapshot.ranges)
    for new in (span for update in updates for span in update.ranges):
        low = bisect_left(ranges, new.first_offset, key=attrgetter("last_offset"))
        high = bisect_right(ranges, new.last_offset, key=attrgetter("first_offset"))
        before = [old._replace(last_offset=new.first_offset - 1) for old in ranges[low:high][:1]]
        after = [old._replace(first_offset=new.last_offset + 1) for old in ranges[low:high][-1:]]
        ranges[low:high] = [span for span in (*before, new, *after) if span.first_offset <= span.last_offset]
    joined: list[StateRange] = []
    for span in ranges:
        if span.first_offset >= updates[-1].start_offset:  # no range spans it: those below it are final
            _append(joined, span)
    return updates[-1]._replace(ranges=tuple(joined))


def _append(ranges: list[StateRange], new: StateRange) -> None:
    if ranges and ranges[-1].last_offset == new.first_offset - 1 and ranges[-1][2:] == new[2:]:
        new = new._replace(first_offset=ranges.pop().first_offset)
    ranges.append(new)
