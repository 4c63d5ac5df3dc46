"""What the offset index and the time index have in common: fixed-size entries in memory, and a file that lags behind.

Entries are kept in memory in the format of the file, and written when the segment is summarized, rolled or closed. So
an append needs no second system call. That is safe because a start after a crash indexes the batches again that no
summary covers. A file is compared with its checksum whenever it is loaded (rule 40).

An active segment keeps only the *tail* of an index in memory: the entries that are not written yet, and a few before
them for readers near the end of the log. The *front* is loaded when it is needed, like the index of a closed segment.
"""

import struct
from typing import ClassVar, Final, Self

from crc32c import crc32c

from ....node.process.file_system import FileSystem, sync_file, write_all
from ..errors import CorruptFileError
from ..formats.checked_file import read_small_file

_TAIL_ENTRIES: Final = 256
"""With the default `index.interval.bytes`, these cover at least the last MiB of the log, which is one usual fetch."""


class IndexFile:
    """A sorted array of entries, loaded when first needed."""

    entry: ClassVar[struct.Struct]

    def __init__(self, file_system: FileSystem, path: str, base_offset: int, size_bytes_max: int) -> None:
        self._file_system = file_system
        self.path = path
        self.base_offset = base_offset
        self.entries_max = size_bytes_max // self.entry.size
        self._full_bytes = (self.entries_max - 1) * self.entry.size
        self._entries: bytearray | None = None  # those after the front; never empty if there is a front
        self._front_bytes = 0  # of the entries before `_entries`, which are only in the file; at most `_written`
        self._front_checksum = 0
        # Bytes of the index that are in the file, which is never longer. -1: there is no file, or another index owns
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
        """Loads all entries into memory.

        :raises CorruptFileError, OSError: as `loaded`.
        """
        if self._entries is None:
            self._load()
        elif self._front_bytes:
            front = self._read_front(self._front_bytes, self._front_checksum)[: self._front_bytes]
            self._hold_all(bytearray().join((front, self._entries)))

    @property
    def loaded(self) -> bytearray:
        """The bytes of all entries.

        :raises CorruptFileError: the file is missing or is not an index.
        """
        self.load()
        return self.tail

    @property
    def tail(self) -> bytearray:
        """The bytes of the last entries, to which new ones are added. It is empty only if the index is.

        :raises CorruptFileError: as `loaded`, unless `has_tail`.
        """
        if self._entries is None:
            self._load()
        assert self._entries is not None
        return self._entries

    def holds(self, column: int, value: int) -> bool:
        """Returns True if `entries_from` need not read the file."""
        entries = self._entries
        if entries is None:
            return False
        return not self._front_bytes or self.entry.unpack_from(entries)[column] <= value

    def entries_from(self, column: int, value: int) -> bytearray:
        """Returns the bytes of the last entry whose number in `column` is at most `value`, and of all later ones.
        Earlier entries may precede them.

        :raises CorruptFileError: as `loaded`.
        """
        if not self.holds(column, value):
            entries = self.loaded
            tail_start = self._tail_start()
            if tail_start and self.entry.unpack_from(entries, tail_start)[column] <= value:
                self.unload_front()  # this is the first reader after a start, and it is near the end
        return self.tail

    @property
    def count(self) -> int:
        return self._size_bytes() // self.entry.size

    def _size_bytes(self) -> int:
        return len(self.tail) + self._front_bytes

    @property
    def is_full(self) -> bool:
        """True if the segment must be rolled. One place is reserved for the entry that is added when it closes."""
        entries = self._entries  # each append asks, so there is no further call
        return len(self.tail if entries is None else entries) + self._front_bytes >= self._full_bytes

    def start_empty(self) -> None:
        """Drops all entries, and ignores the content of the file."""
        self._hold_all(bytearray())
        self._written = -1
        self._empty_file()

    def _hold_all(self, entries: bytearray) -> None:
        self._entries = entries
        self._front_bytes = self._front_checksum = 0

    def _empty_file(self) -> None:
        status = self._file_system.status(self.path)
        if status is not None:
            if status.size:
                self._truncate_file(0)
            self._written = self._checksum = 0

    def _load(self) -> None:
        is_known_empty = self._checksum is not None and not self._written  # as in most logs with few records
        data = bytearray() if is_known_empty else bytearray(self._read())
        self._hold_all(data)
        self._written = len(data)

    def _read(self) -> bytes:
        data = self._read_unchecked()
        if crc32c(data) != self._checksum:
            raise CorruptFileError(f"{self.path} has a wrong checksum")
        return data

    def _read_front(self, size: int, checksum: int) -> memoryview:
        """Returns the whole file, of which only the first `size` bytes are checked."""
        data = memoryview(self._read_unchecked())
        if len(data) < size or crc32c(data[:size]) != checksum:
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
        """Loads the first `size` bytes of the file, which a summary describes, and truncates the later entries.

        :raises CorruptFileError: the file is missing, or begins with other entries.
        :raises OSError: the disk failed.
        """
        if not size:
            self.start_empty()
            return
        data = self._read_front(size, checksum)
        self._hold_all(bytearray(data))
        self._written = len(data)
        self._checksum = checksum
        self.synced = False  # the last process has written it without a sync
        self.keep(size // self.entry.size)

    def fingerprint(self) -> tuple[int, int]:
        """Returns size and checksum of a file with all entries.

        :raises CorruptFileError, OSError: as `load`.
        """
        if self._checksum is None or self._has_unwritten():
            return self._size_bytes(), crc32c(self.tail, self._front_checksum)
        return self._written, self._checksum

    def _has_unwritten(self) -> bool:
        return self._entries is not None and self._written != self._size_bytes()

    def verify(self) -> None:
        """Reads the file again.

        :raises CorruptFileError: it is not what was written.
        :raises OSError: see `load`.
        """
        if self._written >= 0:
            self._read()

    @property
    def is_loaded(self) -> bool:
        """True if all entries are in memory."""
        return self._entries is not None and not self._front_bytes

    @property
    def has_tail(self) -> bool:
        """True if at least the last entries are in memory."""
        return self._entries is not None

    def disown_file(self) -> None:
        """Makes the next `write_out` replace the whole file. All entries must be loaded."""
        self._written = -1

    def last_entry(self) -> tuple[int, ...] | None:
        """Returns the two numbers of the last entry, or None."""
        entries = self.tail
        return self.entry.unpack_from(entries, len(entries) - self.entry.size) if entries else None

    def unload(self) -> None:
        """Frees the memory if all entries are in the file."""
        if not self._has_unwritten():
            self._entries = None
            self._front_bytes = self._front_checksum = 0

    def unload_front(self) -> None:
        """Frees the memory of the entries that are in the file, except for the last few."""
        entries = self._entries
        tail_start = self._tail_start()
        if entries is not None and tail_start:
            self._front_checksum = crc32c(memoryview(entries)[:tail_start], self._front_checksum)
            self._front_bytes += tail_start
            self._entries = entries[tail_start:]

    def _tail_start(self) -> int:
        """Returns the position in `_entries` of the first entry that `unload_front` keeps."""
        return max(self._written - self._front_bytes - _TAIL_ENTRIES * self.entry.size, 0)

    def write_out(self) -> None:
        """Writes new entries to the file.

        :raises OSError: the disk failed; it is safe to call this again.
        """
        if not self._has_unwritten():
            return
        entries = self.tail
        descriptor = self._file_system.open(self.path, create=True)
        if entries:
            self.synced = False
        try:
            if self._written < 0:
                self._file_system.truncate(descriptor, 0)
            written = max(self._written, 0)
            write_all(self._file_system, descriptor, bytes(entries[written - self._front_bytes :]), written)
        finally:
            self._file_system.close(descriptor)
        self._written = self._size_bytes()
        self._checksum = crc32c(entries, self._front_checksum)

    def discard_half_written(self) -> None:
        """Empties a file that `write_out` wrote only in part. If the front is only in that file, it goes back to what
        it held before instead. Either way, the next start finds that it does not fit. The entries in memory stay.

        :raises OSError: the disk failed.
        """
        if not self._has_unwritten():
            return
        if self._front_bytes:
            self._truncate_file(self._written)
        else:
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
            self._truncate_file(size)
            self._written = size
            self._checksum = crc32c(self.loaded)

    def _truncate_file(self, size: int) -> None:
        descriptor = self._file_system.open(self.path, create=True)  # if it was deleted, its checksum shows that
        self.synced = False
        try:
            self._file_system.truncate(descriptor, size)
        finally:
            self._file_system.close(descriptor)
