"""Copies the files of a log that is in use, in rounds. Each round copies what has changed since the last one.

Between two truncations, segments only grow, so a round copies just their new ends. Any other file is copied in full.
Holes stay holes. Every file is synced, because the copy takes over the recovery point of the log.
"""

import errno
from collections import Counter
from collections.abc import Iterator
from typing import Final, NamedTuple

from ....node.process.file_system import FileSystem, append_sparse, read_file, remove_if_present, sync_file, write_all
from ..partition_log import PartitionLog
from ..recovery.log_files import LEFTOVER_SUFFIXES
from ..upkeep.deleted_front import may_have_hole

CHUNK_BYTES: Final = 1 << 20


class Part(NamedTuple):
    """The bytes of a file from `begin` to `end`. The copy of the file ends with them."""

    name: str
    begin: int
    end: int
    modified_ms: int
    version: object  # of the file; it is copied in full if that changes
    is_sparse: bool


class LogCopy:
    """One attempt. It is void once the log `has_changed`. All methods raise OSError if a disk fails."""

    def __init__(self, file_system: FileSystem, log: PartitionLog, directory: str) -> None:
        self._file_system = file_system
        self._log = log
        self._source = log.directory
        self._truncations = log.truncations
        self.directory: Final = directory
        self._copied: dict[str, Part] = {}
        self._gone: list[str] = []
        self.size_bytes = 0
        """How much of the segments was copied, with their holes."""
        self._hole_bytes: Counter[str] = Counter()  # by name

    @property
    def bytes_on_disk(self) -> int:
        """The space that the copied segments take."""
        return max(self.size_bytes - sum(self._hole_bytes.copy().values()), 0)  # a thread may be copying

    @property
    def has_changed(self) -> bool:
        """True if the log was truncated or repaired, or needs a repair."""
        return self._log.truncations != self._truncations or bool(self._log.damage)

    def plan(self) -> list[Part]:
        """Returns what the next round must copy. Call it on the event loop."""
        file_system = self._file_system
        parts = []
        segments = {segment.path: segment for segment in self._log.segments}
        names = {name for name in file_system.list_folder(self._source) if not name.endswith(LEFTOVER_SUFFIXES)}
        for name in sorted(names):
            path = f"{self._source}/{name}"
            copied = self._copied.get(name)
            status = file_system.status(path)
            if status is None or file_system.is_folder(path):
                continue
            version: object = segments.get(path)
            end = segments[path].size if version is not None else status.size
            is_sparse = path in segments and may_have_hole(self._log, segments[path])
            if version is None:
                # Times are too coarse for the small files that are overwritten in place.
                version = (status, file_system.file_id(path) if name[0].isdigit() else read_file(file_system, path))
            if copied is None or copied.version != version:
                parts.append(Part(name, 0, end, status.modified_ms, version, is_sparse))
            elif copied.end < end:
                parts.append(Part(name, copied.end, end, status.modified_ms, version, is_sparse))
        self._gone = sorted(set(file_system.list_folder(self.directory)) - names)
        self.size_bytes = sum(
            copied.end for name, copied in self._copied.items() if f"{self._source}/{name}" in segments
        )
        return parts

    def steps(self, parts: list[Part]) -> Iterator[int]:
        """Does a round, and yields the bytes that each step has written. Steps block, and any thread may take one."""
        for part in parts:
            yield from self._copy(part)
        for name in self._gone:
            remove_if_present(self._file_system, f"{self.directory}/{name}")
            self._copied.pop(name, None)
            self._hole_bytes.pop(name, None)
        self._file_system.sync_folder(self.directory)

    def _copy(self, part: Part) -> Iterator[int]:
        target = f"{self.directory}/{part.name}"
        self._copied[part.name] = part._replace(version=None)  # until all of it is there
        if not part.begin:
            self._hole_bytes.pop(part.name, None)
        for position in range(part.begin, max(part.end, 1), CHUNK_BYTES):
            size = min(CHUNK_BYTES, part.end - position)
            data = self._read(part.name, position, size)
            if len(data) < size:  # it was deleted or replaced since the plan; the next plan shows which
                raise FileNotFoundError(errno.ENOENT, "it has become shorter", f"{self._source}/{part.name}")
            written = self._write(target, position, data, is_sparse=part.is_sparse)
            self._hole_bytes[part.name] += size - written
            self.size_bytes += size * part.name.endswith(".log")
            yield written
        self._file_system.set_modified(target, part.modified_ms)  # retention may use this time
        sync_file(self._file_system, target)
        self._copied[part.name] = part

    def _read(self, name: str, position: int, size: int) -> bytes:
        descriptor = self._file_system.open(f"{self._source}/{name}", read_only=True)
        try:
            return self._file_system.pread(descriptor, size, position)
        finally:
            self._file_system.close(descriptor)

    def _write(self, path: str, position: int, data: bytes, *, is_sparse: bool) -> int:
        descriptor = self._file_system.open(path, create=True)
        try:
            if not position:
                self._file_system.truncate(descriptor, 0)
            if is_sparse:
                return append_sparse(self._file_system, descriptor, data, position)
            write_all(self._file_system, descriptor, data, position)
            return len(data)
        finally:
            self._file_system.close(descriptor)
