"""The aborted transactions that end in one segment: Kafka's `.txnindex`, with 34 bytes per entry.

An entry is (version int16, producer id int64, first offset int64, offset of the marker int64, last stable offset after
the marker int64), big endian. Entries are in the order of their markers.

There is a file only if a transaction was aborted there. Each entry is written at once, so that a million of them take
no memory. For each group of entries, this object remembers what a search needs to pass over the whole group, and
its checksum (rule 40).
"""

import struct
from array import array
from bisect import bisect_left
from collections.abc import Iterator, Sequence
from typing import Final

from crc32c import crc32c

from ....node.process.file_system import FileSystem, remove_if_present, sync_file, write_all
from ..errors import CorruptFileError, is_damage
from .open_transactions import AbortMarker

_ENTRY: Final = struct.Struct(">hqqqq")
_WITHOUT_VERSION: Final = struct.Struct(">2xqqqq")
_VERSION: Final = 0
_GROUP_BYTES: Final = 256 * _ENTRY.size


def scan_index(file_system: FileSystem, path: str, size: int, checksums: Sequence[int]) -> Iterator[AbortMarker]:
    """Yields the entries of a file that had this size and these checksums. Others may add more meanwhile.

    :raises OSError: the disk failed.
    :raises CorruptFileError: the file is damaged.
    """
    for position, checksum in zip(range(0, size, _GROUP_BYTES), checksums, strict=True):
        data = _pread(file_system, path, position, min(_GROUP_BYTES, size - position))
        if crc32c(data) != checksum:
            raise CorruptFileError(f"{path} has a wrong checksum")
        yield from _decoded(data, path)


def _pread(file_system: FileSystem, path: str, position: int, size: int) -> bytes:
    """Reads a part of an index file. The file is not kept open, because a reader may stop after any group."""
    try:
        descriptor = file_system.open(path, read_only=True)
        try:
            return file_system.pread(descriptor, size, position)
        finally:
            file_system.close(descriptor)
    except OSError as error:
        if not is_damage(error):
            raise
        raise CorruptFileError(f"{path} cannot be read: {error.strerror}") from error


def _decoded(data: bytes, path: str) -> list[AbortMarker]:
    if not data or len(data) % _ENTRY.size:
        raise CorruptFileError(f"{path} ends within an entry")
    if any(data[:: _ENTRY.size]) or any(data[1 :: _ENTRY.size]):
        raise CorruptFileError(f"{path} has an entry of another version than {_VERSION}")
    return list(map(AbortMarker._make, _WITHOUT_VERSION.iter_unpack(data)))


class TransactionIndex:
    """One per segment that has aborted transactions."""

    __slots__ = (
        "_checksums",
        "_file_system",
        "_first_offsets",
        "_last_stable_offsets",
        "_marker_offsets",
        "_path",
        "_unwritten",
        "base_offset",
        "removed",
        "size",
        "synced",
    )

    def __init__(self, file_system: FileSystem, path: str, base_offset: int) -> None:
        self._file_system = file_system
        self._path = path
        self.base_offset = base_offset
        self.size = 0  # bytes of all entries
        self._unwritten = bytearray()  # the last entries, if the disk has failed to take them
        # For each group: the offset of its last marker, its lowest first offset, its highest last stable offset.
        self._marker_offsets = array("q")
        self._first_offsets = array("q")
        self._last_stable_offsets = array("q")
        self._checksums = array("L")
        self.synced = True  # nothing was written since the last sync
        self.removed = False

    def relocate(self, path: str) -> None:
        """Goes on with a copy of its file."""
        self._path = path

    def __len__(self) -> int:
        """Returns the number of entries."""
        return self.size // _ENTRY.size

    @property
    def checksums(self) -> tuple[int, ...]:
        """Those of the groups."""
        return tuple(self._checksums)

    @property
    def checksum(self) -> int:
        """That of all entries. It is 0 only if there are none."""
        return crc32c(struct.pack(f">{len(self._checksums)}I", *self._checksums)) or int(self.size > 0)

    # -- writing

    def add(self, marker: AbortMarker) -> None:
        """Adds an entry, unless it is there already. If the disk fails, it is kept in memory until the next attempt."""
        if self.size and marker.offset <= self._marker_offsets[-1]:
            return
        self._unwritten += _ENTRY.pack(_VERSION, *marker)
        self._note([marker])

    def _note(self, markers: list[AbortMarker], data: bytes | None = None) -> None:
        """Counts entries that belong to one group. Callers that have their bytes may pass them."""
        first_offset = min(marker.first_offset for marker in markers)
        last = markers[-1]
        data = b"".join([_ENTRY.pack(_VERSION, *marker) for marker in markers]) if data is None else data
        if self.size % _GROUP_BYTES:
            self._checksums[-1] = crc32c(data, self._checksums[-1])
            self._marker_offsets[-1] = last.offset
            self._first_offsets[-1] = min(self._first_offsets[-1], first_offset)
            self._last_stable_offsets[-1] = last.last_stable_offset
        else:
            self._checksums.append(crc32c(data))
            self._marker_offsets.append(last.offset)
            self._first_offsets.append(first_offset)
            self._last_stable_offsets.append(last.last_stable_offset)
        self.size += len(markers) * _ENTRY.size

    def write_out(self) -> None:
        """Writes the entries that are not in the file yet.

        :raises OSError: the disk failed; call this again later.
        """
        data = self._unwritten
        if not data:
            return
        position = self.size - len(data)
        descriptor = self._file_system.open(self._path, create=True)
        self.synced = False
        try:
            write_all(self._file_system, descriptor, data, position)
        finally:
            self._file_system.close(descriptor)
        self._unwritten = bytearray()

    def sync(self) -> None:
        """Returns once the file is on the disk; may be called in a thread.

        :raises OSError: the disk failed.
        """
        if self.synced or self.removed:
            return
        self.synced = True  # first, because new entries may be written while this thread waits
        try:
            sync_file(self._file_system, self._path)
        except FileNotFoundError:
            return  # if it is still needed, it is rebuilt
        except OSError:
            self.synced = False
            raise

    def truncate_to(self, offset: int) -> None:
        """Removes the entries of markers at or after `offset`, and the file if none is left.

        :raises OSError: the disk failed.
        :raises CorruptFileError: the file is damaged.
        """
        group = bisect_left(self._marker_offsets, offset)
        if group == len(self._marker_offsets):
            return
        kept = [marker for marker in self._read([group]) if marker.offset < offset]
        written = self.size - len(self._unwritten)
        del self._marker_offsets[group:], self._first_offsets[group:], self._last_stable_offsets[group:]
        del self._checksums[group:]
        self.size = group * _GROUP_BYTES
        if kept:
            self._note(kept)
        del self._unwritten[max(self.size - written, 0) :]
        if not self.size:
            self.remove()
        elif written > self.size:
            self._truncate_file()

    def _truncate_file(self) -> None:
        descriptor = self._file_system.open(self._path)
        self.synced = False
        try:
            self._file_system.truncate(descriptor, self.size)
        finally:
            self._file_system.close(descriptor)

    def remove(self) -> None:
        """Removes the file.

        :raises OSError: the disk failed.
        """
        self.removed = True
        remove_if_present(self._file_system, self._path)

    # -- reading

    def load(self, end_offset: int) -> None:
        """Reads the file of a segment that ends at `end_offset`, and checks every entry.

        :raises CorruptFileError: it cannot be the index of that segment.
        :raises OSError: the disk failed.
        """
        previous = self.base_offset - 1
        status = self._file_system.status(self._path)
        for position in range(0, 0 if status is None else status.size, _GROUP_BYTES):
            data = _pread(self._file_system, self._path, position, _GROUP_BYTES)
            markers = _decoded(data, self._path)
            for marker in markers:
                _, first_offset, offset, last_stable_offset = marker
                if not (previous < offset < end_offset and 0 <= first_offset < offset >= last_stable_offset - 1 >= -1):
                    raise CorruptFileError(f"{self._path} has an entry that cannot be right: {marker}")
                previous = offset
            self._note(markers, data)

    def load_front(self, end_offset: int, checksum: int) -> None:
        """Reads the entries of the markers below `end_offset`, and truncates the rest of the file, which may be torn.

        :raises CorruptFileError: these entries do not have this checksum; the file stays as it is.
        :raises OSError: the disk failed.
        """
        previous = self.base_offset - 1
        while self.size % _GROUP_BYTES == 0:
            data = _pread(self._file_system, self._path, self.size, _GROUP_BYTES)
            markers = []
            complete = data[: len(data) - len(data) % _ENTRY.size]
            for marker in map(AbortMarker._make, _WITHOUT_VERSION.iter_unpack(complete)):
                if not previous < marker.offset < end_offset:
                    break
                markers.append(marker)
                previous = marker.offset
            if not markers:
                break
            self._note(markers, data[: len(markers) * _ENTRY.size])
        if self.checksum != checksum:
            raise CorruptFileError(f"{self._path} has a wrong checksum")
        self._truncate_file()

    def verify(self) -> None:
        """Reads the file again.

        :raises CorruptFileError: it is damaged.
        :raises OSError: the disk failed.
        """
        for group in range(len(self._checksums)):
            self._read_group(group)

    def find(self, start: int, end: int, markers: list[AbortMarker]) -> bool:
        """Adds the transactions to `markers` that have records from `start` to `end` and a marker in this segment, at
        or after `start`. Returns True if no later segment can have more of them.

        :raises CorruptFileError: the file was damaged since it was loaded.
        :raises OSError: the disk failed.
        """
        groups = []
        is_last = False
        for group in range(bisect_left(self._marker_offsets, start), len(self._marker_offsets)):
            if self._first_offsets[group] < end:
                groups.append(group)
            if self._last_stable_offsets[group] >= end:
                is_last = True
                break
        if groups:
            markers += [marker for marker in self._read(groups) if marker.offset >= start and marker.first_offset < end]
        return is_last

    def _read(self, groups: list[int]) -> Iterator[AbortMarker]:
        for group in groups:
            yield from _decoded(self._read_group(group), self._path)

    def _read_group(self, group: int) -> bytes:
        written = self.size - len(self._unwritten)
        begin = group * _GROUP_BYTES
        end = min(begin + _GROUP_BYTES, self.size)
        data = _pread(self._file_system, self._path, begin, min(end, written) - begin) if begin < written else b""
        data += self._unwritten[max(begin - written, 0) : max(end - written, 0)]
        if crc32c(data) != self._checksums[group]:
            raise CorruptFileError(f"{self._path} has a wrong checksum")
        return data
