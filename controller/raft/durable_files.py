"""Files that Raft can rely on after a crash, over the servers' one file system (node/process/file_system.py).

There are two ways to write. `replace` swaps in a whole new file: after a crash either the old or the new one is there.
A `JournalFile` is written in place, and nothing in it counts before `sync` has returned.
"""

import errno
import logging
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final, Protocol

from ...node.process.file_system import (
    DiskSpace,
    RealFileSystem,
    is_out_of_space,
    user_of,
    write_all,
    write_file_atomically,
)
from ...node.process.folder_owner import LOCK
from .contract import WAY_OUT, DataFolderError

logger = logging.getLogger(__name__)

_DISK: Final = RealFileSystem()


class JournalFile(Protocol):
    """A file that is written at its end and truncated."""

    def write_at(self, data: bytes, offset: int) -> None:
        """Writes all of `data`; not durable before `sync`."""

    def truncate(self, size: int) -> None:
        """Truncates the file; not durable before `sync`."""

    def sync(self) -> None:
        """Returns once all that was written is on the disk."""

    def close(self) -> None:
        """Gives the file back; syncs nothing."""


class DurableFiles(Protocol):
    """Files of one data folder."""

    def read(self, path: Path) -> bytes | None:
        """Returns the whole file; None if there is none."""

    def replace(self, path: Path, data: bytes) -> None:
        """Replaces a file durably and atomically: writes a new one, syncs it, renames it, and syncs the folder."""

    def open(self, path: Path) -> JournalFile:
        """Opens a file that is there."""

    def names(self, folder: Path) -> list[str]:
        """Returns the names in the folder; empty if it does not exist."""

    def move(self, source: Path, target: Path) -> None:
        """Renames, durably; makes the target's folder."""

    def lock(self, folder: Path) -> Lock:
        """Takes the folder for this process.

        :raises DataFolderError: another process has it
        """


class Lock(Protocol):
    """A folder that is taken until `release`."""

    def release(self) -> None:
        """Gives the folder back."""


def read_or_refuse(file_system: DurableFiles, path: Path) -> bytes | None:
    """Returns the whole file; None if there is none.

    :raises DataFolderError: it has a bad sector
    """
    try:
        return file_system.read(path)
    except OSError as error:
        if error.errno != errno.EIO:
            raise
        raise DataFolderError(f"{path}: the disk cannot read the file ({error.strerror}). {WAY_OUT}") from error


def repair_file(file_system: DurableFiles, path: Path, content: bytes) -> bool:
    """Writes a file again unless it can be read and has this content. Returns True if it was written."""
    with suppress(OSError):
        if file_system.read(path) == content:
            return False
    file_system.replace(path, content)
    return True


class SpareSpace:
    """A file of zeros that is released in steps when the disk is full.

    A broker on a full disk refuses records, but other programs may use up the rest. The quorum still has to elect a
    leader and to commit commands then: operators need it to delete topics. Metadata is small, so that this lasts long.
    """

    FILE_NAME = "spare-space"

    def __init__(self, folder: Path, size_bytes: int = 2 << 20) -> None:
        self._folder = folder
        self._path = str(folder / self.FILE_NAME)
        self._size_bytes = size_bytes

    def disk_space(self) -> DiskSpace | None:
        """Returns the size and the free space of its disk, or None if they are unknown."""
        try:
            return _DISK.space(str(self._folder))
        except OSError:
            return None

    def fill(self) -> None:
        """Takes the space, unless there is little left. Call it now and then."""
        with suppress(OSError):
            space = self.disk_space()
            status = _DISK.status(self._path)
            held_bytes = 0 if status is None else status.size
            if held_bytes >= self._size_bytes or (space is not None and space.free_bytes < 8 * self._size_bytes):
                return
            self._change(lambda descriptor: write_all(_DISK, descriptor, bytes(self._size_bytes), 0))

    def give_up_some(self) -> bool:
        """Gives some space back to the file system. Returns False if there is none left."""
        with suppress(OSError):
            status = _DISK.status(self._path)
            if status is not None and status.size:
                left_bytes = max(status.size - self._size_bytes // 8, 0)
                self._change(lambda descriptor: _DISK.truncate(descriptor, left_bytes))
                logger.error("spare_space_used folder=%s left_bytes=%d", self._folder, left_bytes)
                return True
        return False

    def _change(self, change: Callable[[int], None]) -> None:
        descriptor = _DISK.open(self._path, create=True)
        try:
            change(descriptor)
        finally:
            _DISK.close(descriptor)


def _with_spare(spare: SpareSpace | None, write: Callable[[], None]) -> None:
    """Calls `write`, and repeats it on a full disk while there is spare space to release."""
    while True:
        try:
            return write()
        except OSError as error:
            if spare is None or not is_out_of_space(error) or not spare.give_up_some():
                raise


class DiskFile:
    """A `JournalFile` on the disk."""

    def __init__(self, path: Path, spare: SpareSpace | None = None) -> None:
        self._descriptor = _DISK.open(str(path))
        self._spare = spare

    def write_at(self, data: bytes, offset: int) -> None:
        _with_spare(self._spare, lambda: write_all(_DISK, self._descriptor, data, offset))

    def truncate(self, size: int) -> None:
        _DISK.truncate(self._descriptor, size)

    def sync(self) -> None:
        _DISK.sync(self._descriptor)

    def close(self) -> None:
        _DISK.close(self._descriptor)


class DiskFiles:
    """`DurableFiles` on the disk."""

    def __init__(self, spare: SpareSpace | None = None) -> None:
        self._spare = spare

    def read(self, path: Path) -> bytes | None:
        try:
            return path.read_bytes()  # needs no permission to write, unlike `_DISK.open`
        except FileNotFoundError:
            return None

    def replace(self, path: Path, data: bytes) -> None:
        _DISK.make_folder(str(path.parent))
        _with_spare(self._spare, lambda: write_file_atomically(_DISK, str(path), data))
        _DISK.sync_folder(str(path.parent))

    def open(self, path: Path) -> JournalFile:
        return DiskFile(path, self._spare)

    def names(self, folder: Path) -> list[str]:
        try:
            return sorted(_DISK.list_folder(str(folder)))
        except FileNotFoundError:
            return []

    def move(self, source: Path, target: Path) -> None:
        _DISK.make_folder(str(target.parent))
        _DISK.replace(str(source), str(target))
        _DISK.sync_folder(str(target.parent))
        _DISK.sync_folder(str(source.parent))

    def lock(self, folder: Path) -> Lock:
        _DISK.make_folder(str(folder))
        path = str(folder / LOCK)
        try:
            return DiskLock(_DISK.lock(path))
        except BlockingIOError:
            raise DataFolderError(f"{folder}: {user_of(path)} uses this data folder; stop it first") from None


class DiskLock:
    """The kernel releases it when the process ends, however it ends."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor

    def release(self) -> None:
        _DISK.close(self._descriptor)
