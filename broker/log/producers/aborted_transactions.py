"""The aborted transactions of one log, for consumers with isolation.level=read_committed (KIP-98).

Each segment with abort markers has an index of them (`segments/transaction_index.py`). Leader and follower add the
entries when they append the markers. An index is rebuilt from the batches if it does not have the checksum that
memory or the segment's summary has for it, or if a start has to read its segment (rule 40).

Compaction removes the records of aborted transactions, so a compacted segment has no index.
"""

import logging
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Sequence
from operator import attrgetter
from typing import Final, NamedTuple

from ....node.process.file_system import FileSystem, remove_if_present
from ....proto.identifiers import Offset
from ..errors import CorruptFileError
from ..formats.file_names import TRANSACTION_INDEX_SUFFIX, file_name
from .open_transactions import AbortedTransaction, AbortMarker
from .transaction_index import TransactionIndex

logger = logging.getLogger(__name__)

_END: Final = 2**63
_base_offset = attrgetter("base_offset")

type FindMarkers = Callable[[int], Iterable[AbortMarker]]
"""Reads the entries of the segment with this base offset from its batches."""


class IndexSource(NamedTuple):
    """A file as it is at the moment, for readers in other threads."""

    path: str
    size: int
    base_offset: int
    checksums: tuple[int, ...]


class AbortedTransactions:
    """One per log. A log without aborted transactions has no file, and nothing to do here."""

    def __init__(
        self, file_system: FileSystem, directory: str, find_markers: FindMarkers, on_rebuilt: Callable[[object], None]
    ) -> None:
        self._file_system = file_system
        self._directory = directory
        self._find_markers = find_markers
        self._on_rebuilt = on_rebuilt
        self._check_rebuilt: Callable[[int], Exception | None] = lambda _: None
        self._indexes: list[TransactionIndex] = []  # in the order of the segments

    def segments_recovered(self, find_markers: FindMarkers) -> None:
        """Rebuilds damaged indexes with `find_markers` from now on, because a start has settled the log's segments."""
        self._find_markers = find_markers

    def log_opened(self, find_markers: FindMarkers, check_rebuilt: Callable[[int], Exception | None]) -> None:
        """Rebuilds indexes with the open log's `find_markers` from now on, and checks each of them.

        `check_rebuilt` takes the base offset of the index, and returns an error for readers if it may lack entries.
        """
        self._find_markers = find_markers
        self._check_rebuilt = check_rebuilt

    def relocate(self, directory: str) -> None:
        """Goes on with a copy of the log's folder."""
        self._directory = directory
        for index in self._indexes:
            index.relocate(self._path(index.base_offset))

    def __len__(self) -> int:
        """Returns the number of entries."""
        return sum(map(len, self._indexes))

    def __bool__(self) -> bool:
        """Returns True if there are entries. Each fetch asks, and this is faster than counting them."""
        return bool(self._indexes)

    def _new(self, base_offset: int) -> TransactionIndex:
        return TransactionIndex(self._file_system, self._path(base_offset), base_offset)

    def _path(self, base_offset: int) -> str:
        return f"{self._directory}/{file_name(base_offset, TRANSACTION_INDEX_SUFFIX)}"

    # -- reading

    def find(self, start: Offset, end: Offset) -> list[AbortedTransaction]:
        """Returns those with records from `start` to `end`, in the order of their first offsets.

        :raises OSError: the disk failed.
        :raises CorruptFileError: it did so again after an index was rebuilt.
        """
        return [AbortedTransaction(marker.producer_id, marker.first_offset) for marker in self.markers(start, end)]

    def markers(self, start: Offset, end: Offset) -> list[AbortMarker]:
        """Returns the same as `find`, with the offsets of their markers."""
        markers: list[AbortMarker] = []
        for position in range(max(bisect_right(self._indexes, start, key=_base_offset) - 1, 0), len(self._indexes)):
            count = len(markers)
            try:
                is_last = self._indexes[position].find(start, end, markers)
            except CorruptFileError as error:
                del markers[count:]
                is_last = self._rebuilt(position, error, is_read=True).find(start, end, markers)
            if is_last:
                break
        markers.sort(key=attrgetter("first_offset"))
        return markers

    def sources(self) -> list[IndexSource]:
        """Returns the files, which hold every entry now.

        :raises OSError: the disk failed.
        """
        self.write_out()
        for index in tuple(self._indexes):
            self.verify(index.base_offset, is_read=True)
        return [
            IndexSource(self._path(index.base_offset), index.size, index.base_offset, index.checksums)
            for index in self._indexes
        ]

    def _position_of(self, base_offset: int) -> int | None:
        position = bisect_left(self._indexes, base_offset, key=_base_offset)
        is_there = position < len(self._indexes) and self._indexes[position].base_offset == base_offset
        return position if is_there else None

    def checksum(self, base_offset: int) -> int:
        """Returns the checksum of a segment's index; 0 if it has none."""
        position = self._position_of(base_offset)
        return 0 if position is None else self._indexes[position].checksum

    def verify(self, base_offset: int, *, is_read: bool = False) -> None:
        """Reads a segment's index again, and rebuilds it if it is damaged.

        :raises OSError: the disk failed.
        """
        position = self._position_of(base_offset)
        if position is not None:
            try:
                self._indexes[position].verify()
            except CorruptFileError as error:
                self._rebuilt(position, error, is_read=is_read)

    def _rebuilt(self, position: int, error: CorruptFileError, *, is_read: bool = False) -> TransactionIndex:
        damaged = self._indexes[position]
        logger.warning("log_index_rebuilt path=%s error=%s", self._path(damaged.base_offset), error)
        index = self._new(damaged.base_offset)
        for marker in self._find_markers(damaged.base_offset):  # if this fails, the next reader must try again
            index.add(marker)
        damaged.remove()
        self._indexes[position] = index
        self._on_rebuilt(error)
        self._write_if_possible(index)
        if (doubt := self._check_rebuilt(index.base_offset)) is not None and is_read:
            raise doubt
        return index

    def rebuild(self, base_offset: int) -> None:
        """Makes the index of this segment again from the batches.

        :raises OSError: the disk failed.
        """
        markers = list(self._find_markers(base_offset))
        self.remove_between(base_offset, base_offset + 1)
        for marker in markers:
            self.add(base_offset, marker)

    # -- changes of the log

    def add(self, segment_base_offset: int, marker: AbortMarker) -> None:
        """Adds a transaction whose marker was appended to this segment, unless it is known already."""
        self.add_all(segment_base_offset, (marker,))

    def add_all(self, segment_base_offset: int, markers: Sequence[AbortMarker]) -> None:
        """Adds several entries with one write; see `add`."""
        if not markers:
            return
        position = bisect_left(self._indexes, segment_base_offset, key=_base_offset)
        if position == len(self._indexes) or self._indexes[position].base_offset != segment_base_offset:
            self._indexes.insert(position, self._new(segment_base_offset))
        for marker in markers:
            self._indexes[position].add(marker)
        self._write_if_possible(self._indexes[position])

    def _write_if_possible(self, index: TransactionIndex) -> None:
        """Tries to write the new entries.

        If the disk fails, the entries stay in memory, and the next flush must write them.
        """
        try:
            index.write_out()
        except OSError as error:
            logger.warning("transaction_index_left_for_later path=%s error=%s", self._path(index.base_offset), error)

    def truncate_to(self, offset: int) -> None:
        """Forgets the markers at or after `offset`, which were truncated.

        :raises OSError: the disk failed.
        """
        self.remove_between(offset, _END)
        if self._indexes:  # only the last one can have markers from there on
            index = self._indexes[-1]
            try:
                index.truncate_to(offset)
            except CorruptFileError as error:
                index = self._rebuilt(len(self._indexes) - 1, error)
            if not len(index):
                self._indexes.pop()

    def remove_between(self, begin: int, end: int) -> None:
        """Removes the indexes of the segments that begin from `begin` up to `end`.

        :raises OSError: the disk failed.
        """
        first = bisect_left(self._indexes, begin, key=_base_offset)
        last = bisect_left(self._indexes, end, key=_base_offset)
        for index in self._indexes[first:last]:
            index.remove()
        del self._indexes[first:last]

    # -- the disk

    def write_out(self) -> None:
        """Writes the entries that the disk has failed to take before.

        :raises OSError: it failed again.
        """
        for index in self._indexes:
            index.write_out()

    @property
    def unsynced(self) -> list[TransactionIndex]:
        """The indexes that must be synced before the recovery point passes their entries."""
        return [index for index in self._indexes if not index.synced]

    def load(self, base_offset: int, end_offset: int, checksum: int) -> None:
        """Loads the index of the next segment. `checksum` is from its summary.

        :raises CorruptFileError: the file is damaged or missing.
        :raises OSError: the disk failed.
        """
        if checksum == 0:
            return
        index = self._new(base_offset)
        index.load(end_offset)
        if checksum != index.checksum:
            raise CorruptFileError(
                f"{self._path(base_offset)} {'has a wrong checksum' if index.size else 'is missing'}"
            )
        if index.size:
            self._indexes.append(index)

    def load_front(self, base_offset: int, end_offset: int, checksum: int) -> None:
        """Loads like `load`, but for a segment that may have grown past `end_offset`. Later entries are dropped."""
        if checksum != 0:
            index = self._new(base_offset)
            index.load_front(end_offset, checksum)
            self._indexes.append(index)

    def discard_unloaded(self, base_offsets: Iterable[int]) -> None:
        """Removes the files of these segments, unless they were loaded.

        :raises OSError: the disk failed.
        """
        for base_offset in base_offsets:
            if self._position_of(base_offset) is None:
                remove_if_present(self._file_system, self._path(base_offset))
