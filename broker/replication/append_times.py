"""Remembers roughly when a leader appended its latest records. Their timestamps are chosen by producers. Pure.

A share group needs this if the leader could not be reached when the group began (groups/share/state_keeper.py).
"""

from array import array
from typing import Final

_INTERVAL_MS: Final = 500
"""Less than a join waits for a leader, so all that is appended after its response is found."""
_NOTES_MAX: Final = 64
"""Enough for half a minute. A leader that is away for longer is replaced."""


class AppendTimes:
    """Times are those of the wall clock."""

    __slots__ = ("_notes", "next_ms")

    def __init__(self) -> None:
        self._notes = array("q")  # a time and an offset for each
        self.next_ms = 0  # an append before this time needs no note

    def note(self, wall_ms: int, offset: int) -> None:
        """Notes that a batch which begins at this offset was appended now."""
        self._notes.extend((wall_ms, offset))
        del self._notes[: -2 * _NOTES_MAX]
        self.next_ms = wall_ms + _INTERVAL_MS

    def first_offset_since(self, wall_ms: int) -> int | None:
        """Returns the first offset that is known to have been appended after this time; None if there is none."""
        notes = zip(self._notes[::2], self._notes[1::2], strict=True)
        return next((offset for noted_ms, offset in notes if noted_ms > wall_ms), None)
