"""Limits the number of open files: ten thousand partitions must not need ten thousand descriptors.

Everything that keeps a file open registers here. If there are too many, the pool closes those that were not used since
it last looked (the second-chance algorithm), so the hot path only sets an attribute. Client connections need
descriptors too; when they have taken the last one, the logs make do with fewer.
"""

from collections import OrderedDict
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from threading import Lock
from typing import Final, Protocol

from ....node.process.file_system import FileSystem
from ..errors import lacks_descriptors

_KEPT_OPEN: Final = 8
"""Files that stay open when descriptors are freed."""
_NEEDED_AT_ONCE: Final = 4
"""More than any change of a log needs at a time."""


class DescriptorHolder(Protocol):
    """An object with one open file, which it can open again."""

    recently_used: bool

    def mark_unused(self) -> None:
        """Clears `recently_used` until the file is used again."""

    def release_descriptor(self) -> bool:
        """Closes the file. Returns False if that is impossible at the moment."""


class DescriptorPool:
    """Keeps at most `limit` files open, unless more are in use at the same time."""

    def __init__(self, limit: int) -> None:
        self._limit = max(limit, 1)
        self._open: OrderedDict[DescriptorHolder, None] = OrderedDict()
        self.lock: Final = Lock()
        """Held while a holder is asked to close its file."""

    @property
    def open_count(self) -> int:
        """The number of open files."""
        return len(self._open)

    def opened(self, holder: DescriptorHolder) -> None:
        """Notes that `holder` has opened its file. Another holder may have to close its own."""
        with self.lock:
            self._open[holder] = None
            chances = 2 * len(self._open)
            while len(self._open) > self._limit and chances:
                chances -= 1
                candidate, _ = self._open.popitem(last=False)
                if candidate is holder or candidate.recently_used or not candidate.release_descriptor():
                    candidate.mark_unused()
                    self._open[candidate] = None

    def closed(self, holder: DescriptorHolder) -> None:
        """Notes that `holder` has closed its file."""
        with self.lock:
            self._open.pop(holder, None)

    def free_descriptors(self) -> bool:
        """Closes half of the files, the oldest first. Returns False if none could be closed."""
        with self.lock:
            before = len(self._open)
            for _ in range(min((before + 1) // 2, before - _KEPT_OPEN)):
                candidate, _ = self._open.popitem(last=False)
                if not candidate.release_descriptor():
                    self._open[candidate] = None
            return len(self._open) < before

    def with_descriptor_retry[T](self, work: Callable[[], T]) -> T:
        """Does the work. If no descriptor is left for it, closes other files and tries again."""
        try:
            return work()
        except OSError as error:
            if not lacks_descriptors(error) or not self.free_descriptors():
                raise
        return work()

    def check_descriptors(self, file_system: FileSystem, path: str) -> None:
        """Checks that descriptors are left for a change that must not stop half-way. `path` is any existing file.

        :raises OSError: too few descriptors are left.
        """
        with ExitStack() as opened:
            for _ in range(_NEEDED_AT_ONCE):
                opened.callback(file_system.close, self.with_descriptor_retry(partial(file_system.open, path)))
