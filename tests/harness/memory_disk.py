"""A controller's disk in memory, which can fail during a write and lose data that was not synced.

`kill` is kill -9: written data stays, because the kernel has it. `lose_power` is a power failure: each sector written
since the last sync may be lost or kept, but is never half written. `crash_after` chooses the last operation before a
crash.
"""

import errno
from pathlib import Path
from random import Random

from harness.bad_sectors import BadSectors
from klamm.controller.raft.durable_files import JournalFile, Lock

SECTOR = 512


class DiskDiedError(BaseException):
    """The process died during this operation. It is not an Exception, so that the code under test cannot catch it."""


class _File:
    def __init__(self, content: bytes) -> None:
        self.durable = bytearray(content)
        self.current = bytearray(content)
        self.bad = BadSectors()
        self.unsynced: list[tuple[int, bytes] | int] = []  # (offset, data) of a write, or the size after a truncation

    def lose_power(self, random: Random) -> None:
        kept = bytearray(self.durable)
        for operation in self.unsynced:
            if isinstance(operation, int):
                if random.random() < 0.5:
                    break  # the file system keeps truncations in order: if this one is lost, so is everything after it
                del kept[operation:]
                continue
            offset, data = operation
            while data:
                size = SECTOR - offset % SECTOR
                page, rest = data[:size], data[size:]
                if random.random() < 0.6:
                    kept.extend(bytes(max(0, offset + len(page) - len(kept))))
                    kept[offset : offset + len(page)] = page
                offset, data = offset + len(page), rest
        self.durable, self.current, self.unsynced = bytearray(kept), kept, []

    def sync(self) -> None:
        """Makes all changes since the last sync durable. It repeats only these, because a journal is long."""
        for operation in self.unsynced:
            if isinstance(operation, int):
                del self.durable[operation:]
            else:
                _write(self.durable, *operation)
        self.unsynced.clear()


def _write(content: bytearray, offset: int, data: bytes) -> None:
    if offset > len(content):
        content.extend(bytes(offset - len(content)))
    content[offset : offset + len(data)] = data


class MemoryDisk:
    """A `DurableFiles` that outlives the node on it."""

    def __init__(self, random: Random) -> None:
        self._random = random
        self._files: dict[Path, _File] = {}
        self.crash_after: int | None = None  # the process dies after this many operations
        self.failure: OSError | None = None  # every write raises this
        self.operations = 0

    def kill(self) -> None:
        """The process ends; the page cache stays."""
        self.crash_after = None

    def lose_power(self) -> None:
        """The machine loses power."""
        self.crash_after = None
        for file in self._files.values():
            file.lose_power(self._random)

    def wipe(self) -> None:
        """Replaces the disk by an empty one."""
        self.crash_after = None
        self._files.clear()

    def flip_byte(self, path: Path, offset: int) -> None:
        """Changes one byte, as a decaying disk does."""
        file = self._files[path]
        file.current[offset] ^= 0xFF
        file.durable, file.unsynced = bytearray(file.current), []

    def contents(self) -> dict[str, bytes]:
        """All files by their paths, whether they can be read or not."""
        return {str(path): bytes(file.current) for path, file in self._files.items()}

    def overwrite(self, path: str, content: bytes | None) -> None:
        """Gives a file another content behind the process's back, durably. None removes it."""
        if content is None:
            del self._files[Path(path)]
            return
        file = self._files.setdefault(Path(path), _File(b""))
        file.current, file.durable, file.unsynced, file.bad = bytearray(content), bytearray(content), [], BadSectors()

    def lose_folder(self, path: str) -> None:
        """Removes a folder with all that is in it."""
        self._files = {each: file for each, file in self._files.items() if not each.is_relative_to(path)}

    def fail_sector(self, path: str, begin: int, end: int) -> None:
        """Reading this file gives EIO until these bytes are written again."""
        self._files[Path(path)].bad.ranges.append((begin, end))

    def about_to_write(self) -> bool:
        """Counts an operation. True if the process dies during it. :raises OSError: the disk fails."""
        self.operations += 1
        if self.failure is not None:
            raise self.failure
        if self.crash_after is None:
            return False
        self.crash_after -= 1
        return self.crash_after < 0

    # DurableFiles

    def read(self, path: Path) -> bytes | None:
        file = self._files.get(path)
        if file is None:
            return None
        file.bad.check(0, len(file.current), path)
        return bytes(file.current)

    def replace(self, path: Path, data: bytes) -> None:
        if self.about_to_write():
            if self._random.random() < 0.5:
                self._files[path] = _File(data)  # renamed, but the caller never learned of it
            raise DiskDiedError
        self._files[path] = _File(data)

    def open(self, path: Path) -> JournalFile:
        if path not in self._files:
            raise FileNotFoundError(errno.ENOENT, "no such file", str(path))
        return _Handle(self, self._files[path], self._random)

    def names(self, folder: Path) -> list[str]:
        return sorted(path.name for path in self._files if path.parent == folder)

    def move(self, source: Path, target: Path) -> None:
        self._files[target] = self._files.pop(source)

    def lock(self, folder: Path) -> Lock:
        return _NoLock()


class _NoLock:
    def release(self) -> None:
        pass


class _Handle:
    def __init__(self, disk: MemoryDisk, file: _File, random: Random) -> None:
        self._disk = disk
        self._file = file
        self._random = random

    def write_at(self, data: bytes, offset: int) -> None:
        dies = self._disk.about_to_write()
        if dies:
            end = offset + self._random.randrange(len(data) + 1)
            data = data[: max(end - end % SECTOR - offset, 0)]
        file = self._file
        _write(file.current, offset, data)
        file.unsynced.append((offset, data))
        file.bad.written(offset, offset + len(data))
        if dies:
            raise DiskDiedError

    def truncate(self, size: int) -> None:
        if self._disk.about_to_write():
            raise DiskDiedError
        del self._file.current[size:]
        self._file.unsynced.append(size)
        self._file.bad.truncated(size)

    def sync(self) -> None:
        if self._disk.about_to_write():
            raise DiskDiedError
        self._file.sync()

    def close(self) -> None:
        pass
