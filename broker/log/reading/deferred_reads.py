"""Keeps the large reads of a fetch off the event loop, so that a reader of old records does not slow other clients.

A fetch reads its partitions in *passes*, on the event loop. A pass may read a little from the disk itself, and
whatever is at the end of a log and still in the page cache. For anything else, the log notes the range of the file and
raises `ReadDeferred`. A thread then reads all these ranges (`read_threads.py`), and the next pass finds their bytes.

The thread only fetches bytes. The next pass checks the leadership, the offsets and every batch as usual, and ignores
the bytes if the log was truncated, compacted, repaired, moved or closed in between. Pure.
"""

from collections.abc import Callable
from typing import Final, Protocol

LOOP_BYTES_MAX: Final = 128 << 10
"""What one pass may read on the event loop, in all its partitions. A thread would cost more than such a read."""


class ReadDeferred(Exception):
    """Nothing was read, because a thread must read `size_bytes` first."""

    def __init__(self, size_bytes: int) -> None:
        super().__init__()
        self.size_bytes = size_bytes


class PinnedFile(Protocol):
    """The part of a `Segment` that a thread needs."""

    def pin(self) -> int:
        """Returns a descriptor that stays valid until `unpin`."""

    def unpin(self) -> None: ...


class FileRange:
    """Bytes of one segment. `data` is None before they are read, and if they could not be read or kept."""

    __slots__ = ("data", "file", "is_current", "position", "pread", "size")

    def __init__(
        self,
        file: PinnedFile,
        position: int,
        size: int,
        pread: Callable[[int, int, int], bytes],
        is_current: Callable[[], bool],
    ) -> None:
        """`is_current` returns False once the log may have other bytes at this place."""
        self.file = file
        self.position = position
        self.size = size
        self.pread = pread
        self.is_current = is_current
        self.data: bytes | None = None

    def read(self, descriptor: int) -> None:
        """Reads the bytes; a thread calls this. After an error, the next pass reads them itself and handles it."""
        try:
            self.data = self.pread(descriptor, self.size, self.position)
        except OSError:
            self.data = None

    def release(self) -> None:
        """Frees the bytes."""
        self.data = None


class DeferredReads:
    """The reads of one fetch, from one pass to the next."""

    __slots__ = ("_is_disabled", "_loop_bytes_left", "_ranges", "has_memory", "wanted")

    def __init__(self) -> None:
        self.wanted: list[FileRange] = []  # what the last pass has deferred
        self.has_memory: Callable[[], bool] | None = None  # see `require_memory`
        self._ranges: dict[tuple[PinnedFile, int], FileRange] | None = None
        self._loop_bytes_left = LOOP_BYTES_MAX
        self._is_disabled = False

    def disable(self) -> None:
        """Lets all further passes read on the event loop."""
        self._is_disabled = True

    def begin_pass(self) -> None:
        self._loop_bytes_left = LOOP_BYTES_MAX
        if self.wanted:
            self.wanted = []
            self.has_memory = None

    def end_pass(self) -> None:
        """Frees the bytes that the pass has not used."""
        if self._ranges is not None:
            for file_range in self._ranges.values():
                file_range.release()
            self._ranges = None

    def admits(self, size_bytes: int) -> bool:
        """Returns True if the pass may read this much on the event loop, and counts it."""
        if size_bytes > self._loop_bytes_left:
            return self._is_disabled
        self._loop_bytes_left -= size_bytes
        return True

    def defer(self, file_range: FileRange) -> ReadDeferred:
        """Notes a range for the thread, and returns the exception to raise."""
        self.wanted.append(file_range)
        return ReadDeferred(file_range.size)

    def require_memory(self, has_memory: Callable[[], bool]) -> None:
        """Has the thread skipped if, when its turn comes, the response would not fit into memory anyway."""
        self.has_memory = has_memory

    def hand_over(self) -> list[FileRange]:
        """Returns the ranges for the thread. The next pass must not begin before that has ended."""
        wanted, self.wanted = self.wanted, []
        self._ranges = {(file_range.file, file_range.position): file_range for file_range in wanted}
        return wanted

    def find(self, file: PinnedFile, position: int) -> FileRange | None:
        """Returns the range at this place that was handed to the thread, unless the log has changed since."""
        file_range = None if self._ranges is None else self._ranges.get((file, position))
        return file_range if file_range is not None and file_range.is_current() else None
