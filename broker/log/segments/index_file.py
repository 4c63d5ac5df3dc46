"""What the offset index and the time index have in common: fixed-size entries in memory, and a file that lags behind.

Entries are kept in memory in the format of the file, and written when the segment is summarized, rolled or closed. So
an append needs no second system call. That is safe because a start after a crash indexes the batches again that no
summary covers. A file is compared with its checksum whenever it is loaded (rule 40).
"""

from __future__ import annotations

import struct
from typing import ClassVar, Self

from crc32c import crc32c

from ....cluster.process.file_system import FileSystem, sync_file, write_all
from ..checked_file import read_small_file
from ..errors import CorruptFileError


class IndexFile:
    """A sorted array of entries, loaded when first needed."""

    entry: ClassVar[struct.Struct]

    def __init__(self, file_system: FileSystem, path: str, base_offset: int, size_bytes_max: int) -> None:
        self._file_system = file_system
        self.path = path
        self.base_offset = base_offset
        self.entries_max = size_bytes_max // self.entry.size
        self._full_bytes = (self.entries_max - 1) * self.entry.size
        self._entries: bytearray | None = None
        # Bytes of `_entries` that are in the file, which is never longer. -1: there is no file, or another index owns
        # it.
        self._written = -1
        self._checksum: int | None = None  # of the file; None if there is no file that this index knows
        self.synced = True  # nothing was written since the last sync

    def successor(self) -> Self:
        """Returns an empty index that replaces this one. The file belongs to this one until the new one is written."""
        index = type(self)(self._file_system, self.path, self.base_offset, self.entries_max * self.entry.size)
        index._entries = bytearray()
        return index

    def relocate(self, path: str) -> None:
        """Goes on with a file that was renamed or copied."""
        self.path = path

    def load(self) -> None:
        """Loads the entries into memory.

        :raises CorruptFileError, OSError: as `loaded`.
        """
        if self._entries is None:
            self._load()

    @property
    def loaded(self) -> bytearray:
        """The bytes of the entries.

        :raises CorruptFileError: the file is missing or is not an index.
        """
        if self._entries is None:
            self._load()
        assert self._entries is not None
        return self._entries

    @property
    def count(self) -> int:
        return len(self.loaded) // self.entry.size

    @property
    def is_full(self) -> bool:
        """True if the segment must be rolled. One place is reserved for the entry that is added when it closes."""
        entries = self._entries  # each append asks, so there is no further call
        return len(self.loaded if entries is None else entries) >= self._full_bytes

    def start_empty(self) -> None:
        """Drops all entries, and ignores the content of the file."""
        self._entries = bytearray()
        self._written = -1
        self._empty_file()

    def _empty_file(self) -> None:
        status = self._file_system.status(self.path)
        if status is not None:
            if status.size:
                self._cut_file(0)
            self._written = self._checksum = 0

    def _load(self) -> None:
        is_known_empty = self._checksum is not None and not self._written  # as in most logs with few records
        data = bytearray() if is_known_empty else bytearray(self._read())
        self._entries = data
        self._written = len(data)

    def _read(self) -> bytes:
        data = self._read_unchecked()
        if crc32c(data) != self._checksum:
            raise CorruptFileError(f"{self.path} has a wrong checksum")
        return data

    def _read_unchecked(self) -> bytes:
        try:
            return read_small_file(self._file_system, self.path)
        except FileNotFoundError as error:
            raise CorruptFileError(f"{self.path} is missing") from error

    def expect(self, size: int, checksum: int) -> None:
        """Takes what a summary says of the file.

        :raises CorruptFileError: it is missing or has another size.
        """
        status = self._file_system.status(self.path)
        if status is None:
            raise CorruptFileError(f"{self.path} is missing")
        if status.size != size:
            raise CorruptFileError(f"{self.path} holds {status.size} bytes, not {size}")
        self._written = size
        self._checksum = checksum

    def load_front(self, size: int, checksum: int) -> None:
        """Loads the first `size` bytes of the file, which a summary describes, and cuts off the later entries.

        :raises CorruptFileError: the file is missing, or begins with other entries.
        :raises OSError: the disk failed.
        """
        if not size:
            self.start_empty()
            return
        data = self._read_unchecked()
        if len(data) < size or crc32c(data[:size]) != checksum:
            raise CorruptFileError(f"{self.path} has a wrong checksum")
        self._entries = bytearray(data)
        self._written = len(data)
        self._checksum = checksum
        self.synced = False  # the last process has written it without a sync
        self.keep(size // self.entry.size)

    def fingerprint(self) -> tuple[int, int]:
        """Returns size and checksum of a file with all entries.

        :raises CorruptFileError, OSError: as `load`.
        """
        if self._checksum is None or (self._entries is not None and self._written != len(self._entries)):
            return len(self.loaded), crc32c(self.loaded)
        return self._written, self._checksum

    def verify(self) -> None:
        """Reads the file again.

        :raises CorruptFileError: it is not what was written.
        :raises OSError: see `load`.
        """
        if self._written >= 0:
            self._read()

    @property
    def is_loaded(self) -> bool:
        """True if the entries are in memory."""
        return self._entries is not None

    def disown_file(self) -> None:
        """Makes the next `write_out` replace the whole file. The entries must be loaded."""
        self._written = -1

    def last_entry(self) -> tuple[int, ...] | None:
        """Returns the two numbers of the last entry, or None."""
        entries = self.loaded
        return self.entry.unpack_from(entries, len(entries) - self.entry.size) if entries else None

    def unload(self) -> None:
        """Frees the memory if all entries are in the file."""
        if self._entries is not None and self._written == len(self._entries):
            self._entries = None

    def write_out(self) -> None:
        """Writes new entries to the file.

        :raises OSError: the disk failed; it is safe to call this again.
        """
        entries = self._entries
        if entries is None or self._written == len(entries):
            return
        descriptor = self._file_system.open(self.path, create=True)
        if entries:
            self.synced = False
        try:
            if self._written < 0:
                self._file_system.truncate(descriptor, 0)
            written = max(self._written, 0)
            write_all(self._file_system, descriptor, bytes(entries[written:]), written)
        finally:
            self._file_system.close(descriptor)
        self._written = len(entries)
        self._checksum = crc32c(entries)

    def empty_half_written(self) -> None:
        """Empties a file that `write_out` wrote only in part: the next start detects an empty index, but not a short
        one. The entries in memory stay.

        :raises OSError: the disk failed.
        """
        if self._entries is not None and self._written != len(self._entries):
            self._empty_file()

    def sync(self) -> None:
        """Returns once the file is on the disk.

        :raises OSError: the disk failed.
        """
        if not self.synced:
            self.synced = True  # first, because new entries may be written while this thread waits
            try:
                sync_file(self._file_system, self.path)
            except FileNotFoundError:
                return  # it is rebuilt when it is needed
            except OSError:
                self.synced = False
                raise

    def keep(self, count: int) -> None:
        """Drops all but the first `count` entries."""
        size = count * self.entry.size
        del self.loaded[size:]
        if self._written > size:
            self._cut_file(size)
            self._written = size
            self._checksum = crc32c(self.loaded)

    def _cut_file(self, size: int) -> None:
        descriptor = self._file_system.open(self.path, create=True)  # if it was deleted, its checksum shows that
        self.synced = False
        try:
            self._file_system.truncate(descriptor, size)
        finally:
            self._file_system.close(descriptor)
