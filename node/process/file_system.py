"""The interface between a server and its disk: plain calls on integer descriptors, so that a test can put a faulty disk
below.

Logs and metadata touch files only through this module. Paths are strings: at ten thousand partitions pathlib shows in a
profile.
"""

import errno
import fcntl
import os
import shutil
import struct
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import Final, NamedTuple, Protocol

from ...base.operating_system import HAS_FULL_SYNC, sync_fully
from ...proto.records.batch import Buffer
from .thread_group import ThreadGroup

_BOOT_ID: Final = "/proc/sys/kernel/random/boot_id"
_SET_FILE_LOCK: Final = 37
"""F_OFD_SETLK of Linux, which Python lacks if it was built with an old C library."""
_SECTOR_BYTES: Final = 512
_ZERO_BLOCK: Final = bytes(4096)
_READ_BYTES: Final = 64 * 1024
"""Python allocates this much for each read, however small the file is."""
_NO_ACCESS_TIME: Final[int] = getattr(os, "O_NOATIME", 0)
"""Otherwise the first read after each write changes the inode, and a start would write tens of thousands of them."""
_NO_WAIT: Final[int] = getattr(os, "RWF_NOWAIT", 0)
_PUNCH_HOLE: Final = 3
"""FALLOC_FL_PUNCH_HOLE and FALLOC_FL_KEEP_SIZE of Linux."""
_FILE_MODE: Final = 0o600
_FOLDER_MODE: Final = 0o700
"""Data belongs to the user of the node. It includes what helps to guess passwords."""
_WHOLE_FILE: Final = struct.pack("hhqqi0q", fcntl.F_WRLCK, os.SEEK_SET, 0, 0, 0)


class FileStatus(NamedTuple):
    """Size and time of the last change of a file."""

    size: int
    modified_ms: int


class DiskSpace(NamedTuple):
    """The size of a disk, and what this process may still write to it."""

    total_bytes: int
    free_bytes: int


class FileSystem(Protocol):
    """The file operations that a server uses. Every call raises OSError as the system does."""

    def open(self, path: str, *, create: bool = False, read_only: bool = False) -> int:
        """Returns a descriptor for reading and writing, or for reading alone. `create` creates a missing file."""

    def close(self, descriptor: int, /) -> None: ...

    def pread(self, descriptor: int, size: int, position: int, /) -> bytes: ...

    def pwrite(self, descriptor: int, data: Buffer, position: int, /) -> int:
        """Returns the number of bytes written, which may be fewer than given."""

    def truncate(self, descriptor: int, size: int, /) -> None: ...

    def punch_hole(self, descriptor: int, position: int, size: int, /) -> bool:
        """Frees the space of these bytes, which then read as zeros. Returns False if the file system cannot."""

    def drop_cache(self, descriptor: int, position: int, size: int, /) -> None:
        """Tells the system that these bytes will not be read again soon."""

    def is_cached(self, descriptor: int, position: int, /) -> bool:
        """Returns False if reading this byte would wait for the disk, and True if not or if the system cannot tell."""

    def sync(self, descriptor: int, /) -> None:
        """Returns once the file's data and size are on disk."""

    def sync_folder(self, path: str) -> None:
        """Returns once the names in the folder are on disk."""

    def thread_pool(self, name: str, size: int) -> Callable[[Callable[[], object]], object]:
        """Returns a function that hands work on this disk to one of at most `size` new threads."""

    def status(self, path: str) -> FileStatus | None:
        """Returns None if there is no such file."""

    def allocated_bytes(self, path: str) -> int:
        """Returns the space that a file takes on the disk. Its holes take none."""

    def is_same_file(self, descriptor: int, path: str) -> bool:
        """Returns False if the open file was deleted, or another one has taken its name."""

    def set_modified(self, path: str, modified_ms: int) -> None:
        """Sets the time of a file's last change."""

    def is_folder(self, path: str) -> bool: ...

    def list_folder(self, path: str) -> list[str]: ...

    def make_folder(self, path: str) -> None:
        """Creates the folder and its parents, unless they exist."""

    def replace(self, source: str, target: str, /) -> None:
        """Renames atomically, and replaces an existing target."""

    def remove(self, path: str, /) -> None: ...

    def remove_empty_folder(self, path: str, /) -> None: ...

    def remove_tree(self, path: str) -> None: ...

    def lock(self, path: str, *, create: bool = True) -> int:
        """Locks the file until the returned descriptor is closed. Does not change it. `create` creates a missing file.

        :raises BlockingIOError: another process has locked it.
        """

    def space(self, path: str) -> DiskSpace | None:
        """Returns the space of the disk that holds the folder; None if it has no limit."""

    def boot_id(self) -> str | None:
        """Returns an id that changes with every start of the machine; None if the system has none."""

    def file_id(self, path: str) -> str | None:
        """Returns an id that a file keeps until it is changed, and that no copy of it has; None if there is no file."""


class RealFileSystem:
    """The file system of the operating system."""

    close = staticmethod(os.close)
    pread = staticmethod(os.pread)
    pwrite = staticmethod(os.pwrite)
    truncate = staticmethod(os.ftruncate)
    sync = staticmethod(sync_fully if HAS_FULL_SYNC else getattr(os, "fdatasync", os.fsync))
    replace = staticmethod(os.replace)
    remove = staticmethod(os.remove)
    remove_empty_folder = staticmethod(os.rmdir)

    def open(self, path: str, *, create: bool = False, read_only: bool = False) -> int:
        flags = (os.O_RDONLY if read_only else os.O_RDWR) | os.O_CLOEXEC | (os.O_CREAT if create else 0)
        try:
            return os.open(path, flags | _NO_ACCESS_TIME, _FILE_MODE)
        except PermissionError:  # only the file's owner may ask for that
            return os.open(path, flags, _FILE_MODE)

    def punch_hole(self, descriptor: int, position: int, size: int, /) -> bool:
        if sys.platform != "linux":
            return False
        import ctypes  # Python's posix_fallocate takes no mode

        before = os.fstat(descriptor)
        fallocate = ctypes.CDLL(None, use_errno=True).fallocate
        if fallocate(descriptor, _PUNCH_HOLE, ctypes.c_int64(position), ctypes.c_int64(size)) != 0:
            number = ctypes.get_errno()
            if number in (errno.EOPNOTSUPP, errno.ENOSYS):
                return False
            raise OSError(number, os.strerror(number))
        if os.fstat(descriptor).st_size == before.st_size:  # retention may count from the last append
            os.utime(descriptor, ns=(before.st_atime_ns, before.st_mtime_ns))
        return True

    def drop_cache(self, descriptor: int, position: int, size: int, /) -> None:
        if sys.platform == "linux":
            os.posix_fadvise(descriptor, position, size, os.POSIX_FADV_DONTNEED)

    def is_cached(self, descriptor: int, position: int, /) -> bool:
        if _NO_WAIT:
            try:
                os.preadv(descriptor, [bytearray(1)], position, _NO_WAIT)
            except OSError as error:  # some file systems refuse the flag
                return error.errno != errno.EAGAIN
        return True

    def sync_folder(self, path: str) -> None:
        descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            sync_fully(descriptor)
        finally:
            os.close(descriptor)

    def thread_pool(self, name: str, size: int) -> Callable[[Callable[[], object]], object]:
        return ThreadGroup(name, size).run

    def status(self, path: str) -> FileStatus | None:
        try:
            file_stat = os.stat(path)
        except FileNotFoundError:
            return None
        return FileStatus(file_stat.st_size, file_stat.st_mtime_ns // 1_000_000)

    def allocated_bytes(self, path: str) -> int:
        return os.stat(path).st_blocks * _SECTOR_BYTES

    def is_same_file(self, descriptor: int, path: str) -> bool:
        try:
            return os.path.samestat(os.fstat(descriptor), os.stat(path))
        except FileNotFoundError:
            return False

    def set_modified(self, path: str, modified_ms: int) -> None:
        os.utime(path, ns=(modified_ms * 1_000_000, modified_ms * 1_000_000))

    def is_folder(self, path: str) -> bool:
        return os.path.isdir(path)

    def list_folder(self, path: str) -> list[str]:
        return os.listdir(path)

    def make_folder(self, path: str) -> None:
        os.makedirs(path, _FOLDER_MODE, exist_ok=True)

    def remove_tree(self, path: str) -> None:
        shutil.rmtree(path)

    def lock(self, path: str, *, create: bool = True) -> int:
        """Locks a file. The kernel releases the lock when the process ends.

        Linux has two kinds of locks, and neither sees the other: Java takes those of `fcntl`, and many other
        programs those of `flock`. So this takes both. On other systems they see each other, and so they do on an SMB
        share, where the second lock is refused because of the first.
        """
        descriptor = self.open(path, create=create)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            if sys.platform == "linux":
                _add_record_lock(descriptor)
            if not os.path.samestat(os.fstat(descriptor), os.stat(path)):  # Kafka deletes its file when it stops
                raise BlockingIOError(errno.EAGAIN, "the file was replaced", path)
        except OSError as error:
            os.close(descriptor)
            if error.errno == errno.EACCES:  # as an SMB share reports a conflict
                raise BlockingIOError(errno.EAGAIN, "the file is locked", path) from None
            raise
        return descriptor

    def space(self, path: str) -> DiskSpace | None:
        usage = shutil.disk_usage(path)
        return DiskSpace(usage.total, usage.free) if usage.total else None

    def file_id(self, path: str) -> str | None:
        """Returns a text that identifies a file.

        The inode may be used again, but no program can set the time of its last change.
        """
        try:
            file_stat = os.stat(path)
        except FileNotFoundError:
            return None
        return f"{file_stat.st_ino}.{file_stat.st_ctime_ns}"

    def boot_id(self) -> str | None:
        try:
            with open(_BOOT_ID, encoding="ascii") as file:
                return file.read().strip() or None
        except OSError:
            return _boot_id_of_macos()


def _add_record_lock(descriptor: int) -> None:
    """Adds the lock of `fcntl` to that of `flock`, or replaces it if the two conflict.

    Unlike the classic lock of `fcntl`, this one belongs to the descriptor. The classic one would be gone as soon as
    this process closes any other descriptor of the file.
    """
    try:
        fcntl.fcntl(descriptor, _SET_FILE_LOCK, _WHOLE_FILE)
    except BlockingIOError, PermissionError:
        fcntl.flock(descriptor, fcntl.LOCK_UN)
        fcntl.fcntl(descriptor, _SET_FILE_LOCK, _WHOLE_FILE)


def _boot_id_of_macos() -> str | None:
    """Returns the id of the current boot on macOS.

    psutil has only the time of the boot, which changes when the clock is set.
    """
    import ctypes

    read = getattr(ctypes.CDLL(None), "sysctlbyname", None)
    value = ctypes.create_string_buffer(64)
    size = ctypes.c_size_t(len(value))
    if read is None or read(b"kern.bootsessionuuid", value, ctypes.byref(size), None, ctypes.c_size_t(0)) != 0:
        return None
    return value.value.decode("ascii") or None


def is_out_of_space(error: OSError) -> bool:
    """Returns True if the disk is full, or the user's part of it."""
    return error.errno in (errno.ENOSPC, errno.EDQUOT)


def write_all(file_system: FileSystem, descriptor: int, data: Buffer, position: int) -> None:
    """Writes all bytes, with several calls if the system takes fewer at once."""
    view = memoryview(data)
    while len(view):
        written = file_system.pwrite(descriptor, view, position)
        view = view[written:]
        position += written


def append_sparse(file_system: FileSystem, descriptor: int, data: bytes, position: int) -> int:
    """Appends to a file that ends at `position`, and leaves blocks of zeros as holes. Returns the bytes written.

    It looks at the bytes and does not ask for the holes of their source, because SEEK_HOLE has taken data for holes on
    some file systems.
    """
    block_bytes = len(_ZERO_BLOCK)
    blocks = range(-position % block_bytes, len(data), block_bytes)
    holes = [at for at in blocks if data.startswith(_ZERO_BLOCK, at)]
    begin = 0
    for end in (*holes, len(data)):
        write_all(file_system, descriptor, data[begin:end], position + begin)
        begin = end + block_bytes
    if holes and holes[-1] + block_bytes == len(data):
        file_system.truncate(descriptor, position + len(data))
    return len(data) - len(holes) * block_bytes


def user_of(path: str) -> str:
    """Names the process that has a file open, such as "process 4711 (java)", for messages about a locked file. It is
    "another process" if the system does not tell.
    """
    import psutil  # imported here, because it is slow and only needed for an error

    name = os.path.basename(path)
    for process in psutil.process_iter():
        with suppress(psutil.Error, OSError):  # it has ended, or belongs to another user
            paths = (file.path for file in process.open_files() if os.path.basename(file.path) == name)
            if any(os.path.samefile(open_path, path) for open_path in paths):
                return f"process {process.pid} ({process.name()})"
    return "another process"


def read_file(file_system: FileSystem, path: str) -> bytes:
    """Returns the whole file.

    :raises FileNotFoundError: there is none.
    """
    descriptor = file_system.open(path, read_only=True)
    try:
        parts = []
        position = 0
        while part := file_system.pread(descriptor, _READ_BYTES, position):
            parts.append(part)
            position += len(part)
            if position % _SECTOR_BYTES:  # only the end of the file stops a read there, and not a bad sector
                break
        return b"".join(parts)
    finally:
        file_system.close(descriptor)


def write_file_atomically(file_system: FileSystem, path: str, data: bytes, *, sync: bool = True) -> None:
    """Writes a temporary file, syncs it and renames it. So readers see the old content or the new, even after a crash.

    Without `sync`, that holds only if the process crashes and not the machine; the caller has to sync the file later.
    """
    beside = path + ".tmp"
    descriptor = file_system.open(beside, create=True)
    try:
        file_system.truncate(descriptor, 0)
        write_all(file_system, descriptor, data, 0)
        if sync:
            file_system.sync(descriptor)
    except OSError:
        with suppress(OSError):
            file_system.truncate(descriptor, 0)  # what was written must not fill the disk further
        raise
    finally:
        file_system.close(descriptor)
    file_system.replace(beside, path)


def overwrite_small_file(file_system: FileSystem, path: str, data: bytes) -> bool:
    """Overwrites or creates a file with one write, and does not sync it. Returns False, and does nothing, if the file
    would shrink or not fit into one sector.

    That is much faster than `write_file_atomically`: when a file is renamed over another, ext4 first sends it to the
    disk. After a crash the file may have the new content and the old size, so its readers must detect that.

    :raises OSError: the disk failed, and the file may be torn.
    """
    status = file_system.status(path)
    if not (0 if status is None else status.size) <= len(data) <= _SECTOR_BYTES:
        return False
    descriptor = file_system.open(path, create=True)
    try:
        write_all(file_system, descriptor, data, 0)
    finally:
        file_system.close(descriptor)
    return True


def sync_file(file_system: FileSystem, path: str) -> None:
    """Returns once the file's content is on disk.

    :raises FileNotFoundError: there is none.
    """
    descriptor = file_system.open(path)
    try:
        file_system.sync(descriptor)
    finally:
        file_system.close(descriptor)


def remove_if_present(file_system: FileSystem, path: str) -> None:
    """Removes a file if it exists."""
    try:
        file_system.remove(path)
    except FileNotFoundError:
        return
