"""The sparse map from timestamps to offsets in a segment: Kafka's `.timeindex`, with 12 bytes per entry.

An entry is (timestamp int64, offset minus the segment's base offset int32): no batch up to that offset is newer than
the timestamp. Both increase from entry to entry, although the timestamps of the batches need not.
"""

import struct
from typing import ClassVar, Final

from .index_file import IndexFile

_TIMESTAMP_COLUMN: Final = 0


class TimeIndex(IndexFile):
    """Gets a new entry together with the offset index, if the largest timestamp has increased."""

    entry: ClassVar[struct.Struct] = struct.Struct(">qi")

    def maybe_append(self, timestamp_ms: int, offset: int) -> None:
        """Adds the largest timestamp so far, and the last offset of its batch, unless it has them already."""
        entries = self.tail
        if entries and timestamp_ms <= self.entry.unpack_from(entries, len(entries) - self.entry.size)[0]:
            return
        if timestamp_ms >= 0:
            entries.extend(self.entry.pack(timestamp_ms, offset - self.base_offset))

    def last(self) -> tuple[int, int]:
        """Returns the last entry, or (-1, base offset)."""
        last = self.last_entry()
        return (-1, self.base_offset) if last is None else (last[0], self.base_offset + last[1])

    def can_look_up(self, timestamp_ms: int) -> bool:
        """Returns True if `lookup` need not read the file."""
        return self.holds(_TIMESTAMP_COLUMN, timestamp_ms - 1)

    def lookup(self, timestamp_ms: int) -> int:
        """Returns an offset such that every batch before it is older than `timestamp_ms`."""
        entries = self.entries_from(_TIMESTAMP_COLUMN, timestamp_ms - 1)
        size = self.entry.size
        low, high = 0, len(entries) // size
        while low < high:
            middle = (low + high) // 2
            if self.entry.unpack_from(entries, middle * size)[0] < timestamp_ms:
                low = middle + 1
            else:
                high = middle
        if low == 0:
            return self.base_offset
        return int(self.base_offset + self.entry.unpack_from(entries, (low - 1) * size)[1])

    def truncate_to(self, offset: int) -> None:
        """Removes the entries at or after `offset`."""
        entries = self.loaded
        size = self.entry.size
        count = len(entries) // size
        while count and self.base_offset + self.entry.unpack_from(entries, (count - 1) * size)[1] >= offset:
            count -= 1
        self.keep(count)
