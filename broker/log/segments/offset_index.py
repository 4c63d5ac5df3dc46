"""The sparse map from offsets to positions in a segment: Kafka's `.index`, with 8 bytes per entry.

An entry is (last offset of a batch minus the segment's base offset, position of that batch), both int32, big endian.
"""

import struct
from typing import ClassVar, Final

from ..errors import CorruptFileError
from .index_file import IndexFile

_OFFSET_COLUMN: Final = 0
_POSITION_COLUMN: Final = 1


class OffsetIndex(IndexFile):
    """Gets a new entry every index.interval.bytes."""

    entry: ClassVar[struct.Struct] = struct.Struct(">ii")

    def append(self, last_offset: int, position: int) -> None:
        """Adds an entry for the batch at `position`, which ends with `last_offset`."""
        self.tail.extend(self.entry.pack(last_offset - self.base_offset, position))

    def lookup(self, offset: int) -> tuple[int | None, int]:
        """Returns where to start searching for `offset`: (last offset of the batch there, its position), or (None, 0)
        for the start of the segment.

        :raises CorruptFileError: the file is damaged.
        """
        entries = self.entries_from(_OFFSET_COLUMN, offset - self.base_offset)
        slot = self._slot(entries, offset)
        if slot < 0:
            return None, 0
        relative, position = self.entry.unpack_from(entries, slot * self.entry.size)
        if position < 0:  # not a valid position
            raise CorruptFileError(f"{self.path} says that a batch is at position {position}")
        return self.base_offset + relative, position

    def holds_position(self, position: int) -> bool:
        """Returns True if `between` need not read the file for the entries from `position` on."""
        return self.holds(_POSITION_COLUMN, position)

    def between(self, position: int, end_position: int) -> dict[int, int]:
        """Returns the last offsets by position, of the entries from `position` up to `end_position`."""
        entries = self.entries_from(_POSITION_COLUMN, position)
        size = self.entry.size
        low, high = 0, len(entries) // size
        while low < high:
            middle = (low + high) // 2
            if self.entry.unpack_from(entries, middle * size)[1] < position:
                low = middle + 1
            else:
                high = middle
        in_range: dict[int, int] = {}
        for at in range(low * size, len(entries), size):
            relative, indexed = self.entry.unpack_from(entries, at)
            if indexed >= end_position:
                break
            in_range[indexed] = self.base_offset + relative
        return in_range

    def last(self) -> tuple[int, int] | None:
        """Returns the last entry: (last offset of the batch, its position)."""
        last = self.last_entry()
        return None if last is None else (self.base_offset + last[0], last[1])

    def truncate_to(self, offset: int) -> None:
        """Removes the entries of batches that hold `offset` or later ones."""
        self.keep(self._slot(self.loaded, offset - 1) + 1)

    def _slot(self, entries: bytearray, offset: int) -> int:
        """Returns the position among `entries` of the last one up to `offset`, or -1."""
        size = self.entry.size
        relative = offset - self.base_offset
        low, high = 0, len(entries) // size
        while low < high:
            middle = (low + high) // 2
            if self.entry.unpack_from(entries, middle * size)[0] <= relative:
                low = middle + 1
            else:
                high = middle
        return low - 1
