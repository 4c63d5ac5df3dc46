"""A broker's disk in memory, with a page cache and the faults of a real disk.

`crash` is kill -9: written data stays. After `power_failure`, data that was not synced may be lost, torn or intact, and
so may the names of files in folders that were not synced. With `sector_bytes`, each sector of that size may be old or
new, so old data may lie before new data and behind it.
"""

import asyncio
import errno
import os
import threading
from collections.abc import Callable, Container
from dataclasses import dataclass, field
from random import Random

from harness.bad_sectors import BadSectors
from klamm.node.process.file_system import DiskSpace, FileStatus
from klamm.proto.records.batch import Buffer

_NAMING_BYTES = 61  # the header of a batch


class Killed(BaseException):
    """Raised where the process is killed. Only the test may catch it."""


@dataclass(eq=False)
class _File:
    data: bytearray = field(default_factory=bytearray)
    durable: bytes = b""
    modified_ms: int = 0
    number: int = 0  # see `file_id`
    locked: bool = False
    bad: BadSectors | None = None
    hole: range = range(0)  # takes no space
    preallocated: int = 0  # past its end, as on XFS

    def grow_to(self, size: int) -> None:
        """Only the largest gap counts as a hole."""
        if size > len(self.data):
            start = self.hole.start if self.hole.stop == len(self.data) else len(self.data)
            self.hole = max(self.hole, range(start, size), key=len)
            self.data.extend(bytes(size - len(self.data)))

    def fill(self, begin: int, end: int) -> None:
        """Only the larger rest of a hole stays one."""
        hole = self.hole
        if begin < hole.stop and hole.start < end:
            self.hole = max(range(hole.start, begin), range(end, hole.stop), key=len)


@dataclass
class _Fault:
    operation: str
    error: int
    path_end: str
    skip: int


class FakeFileSystem:
    """See `klamm.node.process.file_system.FileSystem`."""

    def __init__(self) -> None:
        self.files: dict[str, _File] = {}
        self.folders: set[str] = {"/"}
        self.now_ms = 0
        self.capacity: int | None = None
        self.overwrites_in_place = True  # False: even that needs free space, as on Btrfs and ZFS
        self.bytes_until_kill: int | None = None
        self.changes_until_kill: int | None = None  # the process is killed at the change after this many others
        self.sector_bytes = 0
        self.has_cache = True  # False: every read would wait for the disk
        self.dead_folders: set[str] = set()  # every call that can fail does so in these, as on a disk that has died
        self.syncs = 0
        self.sync_gate = threading.Event()  # while this is cleared, syncs of segments wait for it
        self.sync_gate.set()
        self.sync_began = threading.Event()
        self._durable_names: dict[str, dict[str, _File]] = {}
        self._durable_folders: set[str] = {"/"}
        self._faults: list[_Fault] = []
        self._open: dict[int, tuple[_File, str]] = {}
        self._next = 100
        self._boots = 1
        self._numbered = 0
        self._punched: dict[bytes, tuple[int, bytes]] = {}  # by the beginning of the file, which copies of it share

    # -- faults

    def fail_next(self, operation: str, error: int = errno.EIO, *, path_end: str = "", skip: int = 0) -> None:
        """The next call of `operation` on a path with this ending raises this error, after `skip` successful ones."""
        self._faults.append(_Fault(operation, error, path_end, skip))

    def _maybe_fail(self, operation: str, path: str) -> None:
        if self.dead_folders and any(f"{path}/".startswith(f"{folder}/") for folder in self.dead_folders):
            raise OSError(errno.EIO, os.strerror(errno.EIO), path)
        for fault in self._faults:
            if fault.operation == operation and path.endswith(fault.path_end):
                if fault.skip:
                    fault.skip -= 1
                    continue
                self._faults.remove(fault)
                raise OSError(fault.error, os.strerror(fault.error), path)

    def heal(self) -> None:
        """Cancels all faults that have not occurred yet."""
        self._faults.clear()
        self.capacity = None

    def flip_bit(self, path: str, bit: int) -> None:
        """Flips one bit, as a decaying disk does."""
        self.files[path].data[bit // 8] ^= 1 << bit % 8

    def contents(self) -> dict[str, bytes]:
        """All files by their paths, whether they can be read or not."""
        return {path: bytes(file.data) for path, file in self.files.items()}

    def as_written(self, path: str) -> bytes:
        """A file's content with the bytes that `punch_hole` has turned into zeros. Other damage stays."""
        data = bytearray(self.files[path].data)
        position, former = self._punched.get(bytes(data[:_NAMING_BYTES]), (0, b""))
        for index, byte in enumerate(former[: max(len(data) - position, 0)], position):
            data[index] = data[index] or byte
        return bytes(data)

    def overwrite(self, path: str, content: bytes | None) -> None:
        """Gives a file another content behind the process's back, durably. None removes it: as after `rm`, a process
        that has it open keeps the old one."""
        folder = _parent(path)
        if content is None:
            del self.files[path]
            self._durable_names.get(folder, {}).pop(path, None)
            return
        while folder not in self._durable_folders or folder not in self.folders:
            self.folders.add(folder)
            self._durable_folders.add(folder)
            folder = _parent(folder)
        file = self._durable_names.setdefault(_parent(path), {})[path] = self.files.setdefault(path, _File())
        file.modified_ms = file.modified_ms or self.now_ms
        file.data[:], file.durable, file.bad, file.hole = content, content, None, range(0)

    def lose_folder(self, path: str) -> None:
        """Removes a folder with all that is in it, durably."""
        self.folders = {each for each in self.folders if not (each + "/").startswith(path + "/")}
        self.files = {each: file for each, file in self.files.items() if not each.startswith(path + "/")}
        for folder in [each for each in self._durable_names if (each + "/").startswith(path + "/")]:
            del self._durable_names[folder]

    def copy_folder(self, source: str, target: str) -> None:
        """Like `cp -r` and `sync`."""
        for path, content in self.contents().items():
            if path.startswith(f"{source}/"):
                self.overwrite(target + path.removeprefix(source), content)

    def move_folder(self, source: str, target: str) -> None:
        """Like `mv` to another disk, and `sync`."""
        self.copy_folder(source, target)
        self.lose_folder(source)

    def fail_sector(self, path: str, begin: int, end: int) -> None:
        """Reading these bytes gives EIO until they are written again."""
        file = self.files[path]
        file.bad = file.bad or BadSectors()
        file.bad.ranges.append((begin, end))

    def copy(self) -> FakeFileSystem:
        """The same files and folders on another disk, all synced."""
        other = FakeFileSystem()
        other.folders, other._numbered = set(self.folders), self._numbered
        for path, file in self.files.items():
            other.files[path] = _File(bytearray(file.data), bytes(file.data), file.modified_ms)
        for folder in self.folders:
            other.sync_folder(folder)
        return other

    def crash(self) -> None:
        """The process ends: its descriptors and locks are gone, and its written data stays."""
        self._open.clear()
        for file in self.files.values():
            file.locked = False
        self.bytes_until_kill = self.changes_until_kill = None

    def _step(self) -> None:
        if self.changes_until_kill is not None:
            if not self.changes_until_kill:
                raise Killed
            self.changes_until_kill -= 1

    def write_back(self, but: Container[str] = ()) -> None:
        """The kernel writes everything to the disk, except for the content of these files."""
        self._durable_folders = set(self.folders)
        self._durable_names = {folder: {} for folder in self.folders}
        for path, file in self.files.items():
            self._durable_names[_parent(path)][path] = file
            if path not in but:
                file.durable = bytes(file.data)

    def power_failure(self, random: Random) -> None:
        """The machine loses power: unsynced data and file names survive in part, or not at all."""
        self.crash()
        self._boots += 1
        # Sorted by name: the order of a set of strings differs between processes.
        folders = sorted(self.folders)
        self.folders = {path for path in folders if path in self._durable_folders or random.random() < 0.5}
        for folder in sorted(self.folders):
            names = {path: file for path, file in self.files.items() if _parent(path) == folder}
            durable = self._durable_names.get(folder, {})
            survivors = {
                path: names.get(path, durable.get(path)) if random.random() < 0.5 else durable.get(path)
                for path in sorted({*names, *durable})
            }
            for path in names:
                del self.files[path]
            self._durable_names[folder] = {path: file for path, file in survivors.items() if file is not None}
            self.files.update(self._durable_names[folder])
        self._durable_folders = set(self.folders)
        self.files = {path: file for path, file in self.files.items() if _parent(path) in self.folders}
        for file in self.files.values():
            if self.sector_bytes and random.random() < 0.7:
                file.data = _mixed(file.durable, file.data, self.sector_bytes, random)
            elif random.random() < 0.7 and bytes(file.data) != file.durable:
                common = _common_length(file.data, file.durable)
                kept = random.randint(common, max(len(file.data), common))
                rest = file.durable[kept:] if len(file.data) == len(file.durable) else b""  # it was only overwritten
                file.data = bytearray(file.durable if random.random() < 0.3 else file.data[:kept] + rest)
            file.durable = bytes(file.data)

    def space(self, path: str) -> DiskSpace | None:
        return None if self.capacity is None else DiskSpace(self.capacity, max(self.capacity - self.used, 0))

    def boot_id(self) -> str:
        return f"boot {self._boots}"

    def file_id(self, path: str) -> str | None:
        file = self.files.get(path)
        if file is not None and not file.number:
            file.number = self._numbered = self._numbered + 1
        return None if file is None else str(file.number)

    @property
    def open_count(self) -> int:
        return len(self._open)

    @property
    def used(self) -> int:
        files = self.files.copy().values()
        return sum(len(file.data) - len(file.hole) + file.preallocated for file in files)

    # -- the file system's calls

    def open(self, path: str, *, create: bool = False, read_only: bool = False) -> int:
        self._maybe_fail("open", path)
        if path not in self.files:
            if create:
                self._step()
            if not create or _parent(path) not in self.folders:
                raise FileNotFoundError(errno.ENOENT, "no such file", path)
            self.files[path] = _File(modified_ms=self.now_ms)
        self._next += 1
        self._open[self._next] = (self.files[path], path)
        return self._next

    def close(self, descriptor: int, /) -> None:
        file, _ = self._open.pop(descriptor)
        file.locked = False

    def pread(self, descriptor: int, size: int, position: int, /) -> bytes:
        file, path = self._open[descriptor]
        self._maybe_fail("pread", path)
        if file.bad is not None:
            file.bad.check(position, position + size, path)
        return bytes(file.data[position : position + size])

    def pwrite(self, descriptor: int, data: Buffer, position: int, /) -> int:
        file, path = self._open[descriptor]
        self._maybe_fail("pwrite", path)
        self._step()
        content = bytes(data)
        if self.capacity is not None:
            free_bytes = max(self.capacity - self.used, 0)
            if self.overwrites_in_place:
                free_bytes += max(len(file.data) - position, 0)
            if content and not free_bytes:
                raise OSError(errno.ENOSPC, "disk full", path)
            content = content[:free_bytes]
        killed = self.bytes_until_kill is not None and len(content) > self.bytes_until_kill
        if self.bytes_until_kill is not None:
            content = content[: self.bytes_until_kill]
            self.bytes_until_kill -= len(content)
        file.grow_to(position)
        file.fill(position, position + len(content))
        file.data[position : position + len(content)] = content
        file.modified_ms = self.now_ms
        if file.bad is not None:
            file.bad.written(position, position + len(content))
        if killed:
            raise Killed
        return len(content)

    def truncate(self, descriptor: int, size: int, /) -> None:
        file, path = self._open[descriptor]
        self._maybe_fail("truncate", path)
        self._step()
        file.grow_to(size)
        del file.data[size:]
        file.hole = range(file.hole.start, min(file.hole.stop, size))
        file.preallocated = 0
        if file.bad is not None:
            file.bad.truncated(size)
        file.modified_ms = self.now_ms

    def sync(self, descriptor: int, /) -> None:
        file, path = self._open[descriptor]
        content = bytes(file.data)
        if path.endswith((".log", ".log.cleaned")):
            self.sync_began.set()
            assert self.sync_gate.wait(30)
        self._maybe_fail("sync", path)
        self._step()
        self.syncs += 1
        file.durable = content

    def punch_hole(self, descriptor: int, position: int, size: int, /) -> bool:
        file, path = self._open[descriptor]
        self._maybe_fail("pwrite", path)
        self._step()
        file.hole = range(position, min(position + size, len(file.data)))
        self._punched[bytes(file.data[:_NAMING_BYTES])] = position, self.as_written(path)[position : file.hole.stop]
        file.data[file.hole.start : file.hole.stop] = bytes(len(file.hole))
        return True

    def drop_cache(self, descriptor: int, position: int, size: int, /) -> None:
        """There is no cache."""

    def is_cached(self, descriptor: int, position: int, /) -> bool:
        return self.has_cache

    def sync_folder(self, path: str) -> None:
        self._maybe_fail("sync_folder", path)
        self._step()
        if path not in self.folders:
            raise FileNotFoundError(errno.ENOENT, "no such folder", path)
        start = path.rstrip("/") + "/"
        files, folders = self.files.copy(), self.folders.copy()  # logs are loaded in several threads
        self._durable_names[path] = {
            name: file for name, file in files.items() if name.startswith(start) and "/" not in name[len(start) :]
        }
        self._durable_folders |= {folder for folder in folders if folder == path or _parent(folder) == path}

    def thread_pool(self, name: str, size: int) -> Callable[[Callable[[], object]], object]:
        """The event loop decides when threads run, because it may be a simulated one."""
        return lambda work: asyncio.get_running_loop().run_in_executor(None, work)

    def status(self, path: str) -> FileStatus | None:
        file = self.files.get(path)
        return None if file is None else FileStatus(len(file.data), file.modified_ms)

    def allocated_bytes(self, path: str) -> int:
        if (file := self.files.get(path)) is None:
            raise FileNotFoundError(errno.ENOENT, "no such file", path)
        return len(file.data) - len(file.hole) + file.preallocated

    def is_same_file(self, descriptor: int, path: str) -> bool:
        return self._open[descriptor][0] is self.files.get(path)

    def set_modified(self, path: str, modified_ms: int) -> None:
        self._step()
        self._existing(path).modified_ms = modified_ms

    def _existing(self, path: str) -> _File:
        if path not in self.files:
            raise FileNotFoundError(errno.ENOENT, "no such file", path)
        return self.files[path]

    def is_folder(self, path: str) -> bool:
        return path in self.folders

    def list_folder(self, path: str) -> list[str]:
        names = (*self.files, *sorted(self.folders))
        return [name.rpartition("/")[2] for name in names if _parent(name) == path != name]

    def make_folder(self, path: str) -> None:
        self._maybe_fail("make_folder", path)
        while path not in self.folders:
            self.folders.add(path)
            path = _parent(path)

    def replace(self, source: str, target: str, /) -> None:
        self._maybe_fail("replace", source)
        self._step()
        if source in self.folders:
            # A deleted topic renames a folder for each partition, so only few paths may cost a function call.
            below = source + "/"
            folders = {source, *[path for path in self.folders.copy() if path.startswith(below)]}
            self.folders -= folders
            for path in folders:  # a new folder with this name must not get their files in a power failure
                self._durable_names.pop(path, None)
            self.folders |= {target + path[len(source) :] for path in folders}
            for path in [path for path in self.files.copy() if path.startswith(below)]:
                self.files[target + path[len(source) :]] = self.files.pop(path)
            return
        self._existing(source)
        self.files[target] = self.files.pop(source)

    def remove(self, path: str, /) -> None:
        self._maybe_fail("remove", path)
        self._step()
        self._existing(path)
        del self.files[path]

    def remove_empty_folder(self, path: str, /) -> None:
        if self.list_folder(path):
            raise OSError(errno.ENOTEMPTY, "not empty", path)
        self.folders.discard(path)

    def remove_tree(self, path: str) -> None:
        self._maybe_fail("remove_tree", path)
        self.folders = {each for each in self.folders if not (each + "/").startswith(path + "/")}
        self.files = {each: file for each, file in self.files.items() if not each.startswith(path + "/")}

    def lock(self, path: str, *, create: bool = True) -> int:
        descriptor = self.open(path, create=create)
        file, _ = self._open[descriptor]
        if file.locked:
            del self._open[descriptor]
            raise BlockingIOError(errno.EAGAIN, "locked", path)
        file.locked = True
        return descriptor


def _parent(path: str) -> str:
    return path.rpartition("/")[0] or "/"


def _mixed(old: Buffer, new: Buffer, sector_bytes: int, random: Random) -> bytearray:
    size = len(random.choice((old, new)))
    mixed = bytearray()
    while len(mixed) < size:
        sector = bytes(random.choice((old, new))[len(mixed) : len(mixed) + sector_bytes])
        mixed += sector.ljust(sector_bytes, b"\0")
    return mixed[:size]


def _common_length(one: Buffer, other: Buffer) -> int:
    pairs = enumerate(zip(bytes(one), bytes(other), strict=False))
    return next((index for index, (a, b) in pairs if a != b), min(len(one), len(other)))
