"""Records that this broker has removed from its logs, and keeps until an operator drops them (rules 24 and 36).

Each entry is a folder `<topic>-<partition>.<id>-stray` beside the logs, with Kafka's segment files in it. Kafka ignores
such a folder, and its tools can read the files. It is a whole log that was renamed, or a copy of records that a replica
is about to delete. A copy gets its name when all of it is on disk; until then a start would remove it.

Copies are bounded by log.set.aside.bytes. Only those that were made as a precaution are dropped to make room for newer
ones.
"""

import asyncio
import hashlib
import json
import logging
import os
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field, replace
from enum import StrEnum
from typing import Final, NamedTuple
from uuid import uuid4

from ....base.clock import Clock
from ....node.process.file_system import FileSystem, sync_file, write_all, write_file_atomically
from ....node.process.time_slice import next_turn
from ....proto.errors import KafkaStorageError, ResourceNotFoundError
from ....proto.identifiers import Offset, TopicPartition
from ..errors import CorruptFileError, lacks_descriptors
from ..formats.file_names import LOG_SUFFIX, file_name, offset_named
from ..formats.folder_names import deleted_name, parse_stray_name, stray_name
from ..formats.text_files import PARTITION_METADATA, write_topic_id
from ..partition_log import PartitionLog
from ..segments.segment import Segment
from ..segments.segment_search import locate
from .disk_watch import DiskWatch

logger = logging.getLogger(__name__)

DESCRIPTION: Final = "set-aside.json"
COPIES_MAX: Final = 10_000
CHUNK_BYTES: Final = 1 << 20
_DESCRIPTION_BYTES_MAX: Final = 4_096
_PAGE_BYTES: Final = 4_096


class SetAsideReason(StrEnum):
    """Why records were set aside, in the words that users see."""

    UNCLEAN_ELECTION = "unclean election"  # a copy; the leader of such an election lacked them
    PRECAUTION = "precaution"  # a copy, or the log of a cancelled move; nothing says that they are still wanted
    CONFLICT = "conflict"  # a whole log, which was in conflict with its leader when the replica was moved away
    STRAY = "stray"  # a whole log, of a topic id that the cluster does not know, or of a replica that has moved


_COPIES: Final = frozenset({SetAsideReason.UNCLEAN_ELECTION, SetAsideReason.PRECAUTION})


@dataclass(frozen=True, slots=True)
class SetAside:
    """One folder. `end_offset` is None if it has no description; then `time_ms` is that of its last write."""

    topic_partition: TopicPartition
    id: str
    reason: SetAsideReason
    first_offset: int
    end_offset: int | None
    size_bytes: int
    time_ms: int
    log_dir: str = field(default="", compare=False)  # set by `SetAsideFolders.entries`

    @property
    def name(self) -> str:
        """The name of the folder."""
        return stray_name(self.topic_partition, self.id)


class Chunk(NamedTuple):
    """Bytes of the segment file with this base offset. They are empty at its end."""

    segment: int
    data: bytes
    next_segment: int | None


class NoRoomError(KafkaStorageError):
    """A copy would pass the bound, or fill the disk. The message says which, and what to do."""


def describe(file_system: FileSystem, path: str, entry: SetAside, *, sync: bool) -> None:
    """Writes the description into the folder at `path`.

    :raises OSError: the disk failed.
    """
    content = {key: getattr(entry, key) for key in ("reason", "first_offset", "end_offset", "time_ms")}
    write_file_atomically(file_system, f"{path}/{DESCRIPTION}", json.dumps(content).encode(), sync=sync)


class SetAsideFolders:
    """Those of one data folder. Lives on the event loop; the list is read from the disk when it is first needed."""

    def __init__(self, file_system: FileSystem, folder: str, clock: Clock, disk: DiskWatch, bytes_max: int) -> None:
        self._file_system = file_system
        self._folder = folder
        self._clock = clock
        self._disk = disk
        self._bytes_max = bytes_max
        self._known: dict[str, SetAside] | None = None
        self._lock = asyncio.Lock()
        self._drop_listeners: list[Callable[[SetAside, bool], None]] = []

    def watch_drops(self, on_dropped: Callable[[SetAside, bool], None]) -> None:
        """Calls `on_dropped` with each folder that is gone, and whether it had to make room."""
        self._drop_listeners.append(on_dropped)

    def _report_drop(self, entry: SetAside, makes_room: bool) -> None:
        for listener in self._drop_listeners:
            listener(entry, makes_room)

    async def entries(self) -> list[SetAside]:
        """Returns all folders as they are on the disk now, the oldest first.

        :raises KafkaStorageError: the disk failed.
        """
        async with self._lock:
            return sorted((await self._load()).values(), key=lambda entry: (entry.time_ms, entry.name))

    async def _load(self) -> dict[str, SetAside]:
        try:
            scanned = await asyncio.to_thread(self._scan)
        except OSError as error:
            raise KafkaStorageError(f"cannot list {self._folder}: {error}") from error
        before = self._known or {}
        self._known = scanned
        for name, entry in before.items():
            if name not in scanned:  # removed by hand
                self._report_drop(entry, False)
        return scanned

    def _scan(self) -> dict[str, SetAside]:
        entries = {}
        for name in self._file_system.list_folder(self._folder):
            parsed = parse_stray_name(name)
            if parsed is not None and self._file_system.is_folder(f"{self._folder}/{name}"):
                entries[name] = self._entry(f"{self._folder}/{name}", *parsed)
        return entries

    def _entry(self, path: str, topic_partition: TopicPartition, unique: str) -> SetAside:
        bases = self._segments_in(path)
        files = [
            status for base in bases if (status := self._file_system.status(f"{path}/{file_name(base, LOG_SUFFIX)}"))
        ]
        size_bytes = sum(file.size for file in files)
        time_ms = max((file.modified_ms for file in files), default=0)
        first = min(bases, default=0)
        log_dir = os.path.abspath(self._folder)
        entry = SetAside(topic_partition, unique, SetAsideReason.STRAY, first, None, size_bytes, time_ms, log_dir)
        try:
            content = json.loads(self._pread(f"{path}/{DESCRIPTION}", _DESCRIPTION_BYTES_MAX, 0))
            first, end, time_ms = (int(content[key]) % 2**63 for key in ("first_offset", "end_offset", "time_ms"))
            reason = SetAsideReason(content["reason"])
        except OSError, ValueError, KeyError, TypeError, OverflowError, RecursionError:
            return entry  # the records matter, and a stray is never dropped for space
        return replace(entry, reason=reason, first_offset=first, end_offset=end, time_ms=time_ms)

    def _segments_in(self, path: str) -> list[int]:
        stems = (name.removesuffix(LOG_SUFFIX) for name in self._file_system.list_folder(path))
        return sorted(offset for offset in map(offset_named, stems) if offset is not None)

    # -- setting aside

    def may_keep(self, log: PartitionLog) -> bool:
        """Returns True if this log has records and fits in the space for set-aside logs.

        Call `trim` after keeping it.
        """
        return 0 < log.size_bytes <= self._bytes_max and not self._disk.gauge.refuses_copies

    async def trim(self) -> None:
        """Drops the oldest precautions that pass the bound.

        :raises KafkaStorageError: the disk failed.
        """
        async with self._lock:
            try:
                for entry in self._to_drop(await self._load(), 0) or ():
                    await self._remove(entry, makes_room=True)
            except OSError as error:
                raise KafkaStorageError(f"cannot make room in {self._folder}: {error}") from error

    def renamed(self, log: PartitionLog, unique: str, reason: SetAsideReason) -> SetAside:
        """Describes a whole log whose folder has just got the name of a stray."""
        offsets = (log.log_start_offset, log.log_end_offset)
        entry = SetAside(log.topic_partition, unique, reason, *offsets, log.size_bytes, self._clock.wall_ms())
        try:
            describe(self._file_system, f"{self._folder}/{entry.name}", entry, sync=False)
        except OSError as error:
            logger.warning("set_aside_not_described folder=%s error=%s", entry.name, error)
        return entry

    async def copy(self, log: PartitionLog, first: Offset, end: Offset, reason: SetAsideReason) -> SetAside:
        """Copies the batches with these offsets, also damaged ones, and returns when the copy is on disk.

        The same records are copied only once, even if the process was killed before it could delete them.

        :raises NoRoomError: nothing was copied.
        :raises KafkaStorageError: the disk failed, or the log was changed meanwhile. Try again.
        """
        last_epoch = log.derived.epoch_cache.epoch_for_offset(end - 1)
        unique = hashlib.sha256(f"{log.topic_id} {first} {end} {last_epoch} {reason}".encode()).hexdigest()[:32]
        truncations = log.truncations
        async with self._lock:
            try:
                _check_unchanged(log, truncations)
                parts = _parts(log, first, end)
                size_bytes = sum(part.end - part.begin for part in parts)
                entry = SetAside(log.topic_partition, unique, reason, first, end, size_bytes, self._clock.wall_ms())
                if not self._file_system.is_folder(f"{self._folder}/{entry.name}"):
                    await self._make_room(size_bytes)
                    await self._write(log, truncations, parts, entry)
                await asyncio.to_thread(self._sync_name, entry)
            except OSError as error:
                raise KafkaStorageError(f"{log.topic_partition}: cannot copy the records: {error}") from error
            if self._known is not None:
                self._known[entry.name] = entry
            return entry

    async def _make_room(self, size_bytes: int) -> None:
        known = self._known
        if known is None or self._to_drop(known, size_bytes) != []:
            known = await self._load()
        to_drop = self._to_drop(known, size_bytes)
        if to_drop is None:
            raise NoRoomError(
                f"{size_bytes} more bytes would pass log.set.aside.bytes ({self._bytes_max}). Raise that setting, or "
                "export and drop older records: klamm set-aside list"
            )
        self._disk.measure()
        gauge = self._disk.gauge
        if gauge.free_bytes + sum(entry.size_bytes for entry in to_drop) - size_bytes < gauge.reserve_bytes:
            raise NoRoomError(f"the disk has no space for {size_bytes} more bytes. Make space on it.")
        for entry in to_drop:
            await self._remove(entry, makes_room=True)

    def _to_drop(self, known: dict[str, SetAside], size_bytes: int) -> list[SetAside] | None:
        """Returns the oldest precautions to drop so that a new copy fits; None if that would not be enough."""
        copies = [entry for entry in known.values() if entry.reason in _COPIES]
        excess = sum(entry.size_bytes for entry in copies) + size_bytes - self._bytes_max
        spare = [entry for entry in copies if entry.reason is SetAsideReason.PRECAUTION]
        spare.sort(key=lambda entry: -entry.time_ms)
        dropped: list[SetAside] = []
        while excess > 0 or len(copies) - len(dropped) >= COPIES_MAX:
            if not spare:
                return None
            dropped.append(spare.pop())
            excess -= dropped[-1].size_bytes
        return dropped

    async def _write(self, log: PartitionLog, truncations: int, parts: list[_Part], entry: SetAside) -> None:
        file_system = self._file_system
        path = f"{self._folder}/{deleted_name(log.topic_partition, uuid4().hex)}"
        try:
            file_system.make_folder(path)
            write_topic_id(file_system, path, log.topic_id)
            for part in parts:
                target = f"{path}/{file_name(part.base_offset, LOG_SUFFIX)}"
                descriptor = file_system.open(target, create=True)
                try:
                    for position in range(part.begin, part.end, CHUNK_BYTES):
                        _check_unchanged(log, truncations, part.segment)
                        data = _readable(part.segment, position, min(CHUNK_BYTES, part.end - position))
                        write_all(file_system, descriptor, data, position - part.begin)
                        await next_turn()
                finally:
                    file_system.close(descriptor)
                await asyncio.to_thread(sync_file, file_system, target)
            await asyncio.to_thread(self._complete, path, entry)
            file_system.replace(path, f"{self._folder}/{entry.name}")
        except OSError, KafkaStorageError:
            with suppress(OSError):  # then the next start removes it
                await asyncio.to_thread(file_system.remove_tree, path)
            raise

    def _complete(self, path: str, entry: SetAside) -> None:
        sync_file(self._file_system, f"{path}/{PARTITION_METADATA}")
        describe(self._file_system, path, entry, sync=True)
        self._file_system.sync_folder(path)

    def _sync_name(self, entry: SetAside) -> None:
        self._file_system.sync_folder(f"{self._folder}/{entry.name}")
        self._file_system.sync_folder(self._folder)

    # -- for operators

    async def read(self, topic_partition: TopicPartition, unique: str, segment: int, position: int) -> Chunk:
        """Reads from the first segment file whose base offset is at least `segment`.

        :raises ResourceNotFoundError: there is no such folder.
        :raises KafkaStorageError: the disk failed.
        """
        path = self._existing(topic_partition, unique)

        def read() -> Chunk:
            bases = [base for base in self._segments_in(path) if base >= segment]
            if not bases:
                return Chunk(segment, b"", None)
            data = self._pread(f"{path}/{file_name(bases[0], LOG_SUFFIX)}", CHUNK_BYTES, position)
            return Chunk(bases[0], data, bases[1] if len(bases) > 1 else None)

        try:
            return await asyncio.to_thread(read)
        except OSError as error:
            raise KafkaStorageError(f"cannot read {path}: {error}") from error

    async def drop(self, topic_partition: TopicPartition, unique: str) -> None:
        """Removes a folder for good.

        :raises ResourceNotFoundError: there is no such folder.
        :raises KafkaStorageError: the disk failed.
        """
        async with self._lock:
            path = self._existing(topic_partition, unique)
            try:
                await self._remove(self._entry(path, topic_partition, unique), makes_room=False)
            except OSError as error:
                raise KafkaStorageError(f"cannot remove {path}: {error}") from error

    async def _remove(self, entry: SetAside, *, makes_room: bool) -> None:
        path = f"{self._folder}/{deleted_name(entry.topic_partition, uuid4().hex)}"
        self._file_system.replace(f"{self._folder}/{entry.name}", path)  # so that half a copy is never taken for all
        if self._known is not None:
            self._known.pop(entry.name, None)
        logger.warning("set_aside_dropped folder=%s reason=%s makes_room=%s", entry.name, entry.reason, makes_room)
        self._report_drop(entry, makes_room)
        await asyncio.to_thread(self._file_system.remove_tree, path)

    def _existing(self, topic_partition: TopicPartition, unique: str) -> str:
        """Returns the path of a folder that a client has named. It cannot lead out of the data folder."""
        name = stray_name(topic_partition, unique)
        path = f"{self._folder}/{name}"
        if parse_stray_name(name) != (topic_partition, unique) or not self._file_system.is_folder(path):
            raise ResourceNotFoundError("this broker has set no such records aside")
        return path

    def _pread(self, path: str, size: int, position: int) -> bytes:
        descriptor = self._file_system.open(path, read_only=True)
        try:
            return self._file_system.pread(descriptor, size, position)
        finally:
            self._file_system.close(descriptor)


class _Part(NamedTuple):
    """The bytes of a segment from `begin` to `end`, and the offset that names their file."""

    segment: Segment
    base_offset: int
    begin: int
    end: int


def _parts(log: PartitionLog, first: Offset, end: Offset) -> list[_Part]:
    """Returns the parts from the batch that holds `first` to the end of the segment that holds the last offset."""
    head, *rest = log.segments.from_offset(first)
    try:
        begin, base_offset = locate(head, first, log.state.has_gaps) or (head.size, first)
    except OSError, CorruptFileError:  # too much is better than too little
        begin = 0
        base_offset = head.base_offset
    parts = [_Part(head, base_offset, begin, head.size)]
    parts += (_Part(segment, segment.base_offset, 0, segment.size) for segment in rest if segment.base_offset < end)
    return [part for part in parts if part.end > part.begin]


def _check_unchanged(log: PartitionLog, truncations: int, segment: Segment | None = None) -> None:
    if log.closed or log.truncations != truncations or (segment is not None and segment.removed):
        raise KafkaStorageError(f"{log.topic_partition}: the log was changed while its records were copied")


def _readable(segment: Segment, position: int, size: int) -> bytes:
    """Returns the bytes of a segment, with zeros for pages that the disk cannot read.

    A log with a bad sector must not keep its replica waiting for ever.
    """
    for _ in range(1 if size > _PAGE_BYTES else 3):
        try:
            return segment.pread(position, size)
        except OSError as error:
            if lacks_descriptors(error):
                raise
    if size <= _PAGE_BYTES:
        logger.error("set_aside_unreadable path=%s position=%d bytes=%d", segment.path, position, size)
        return bytes(size)
    pages = range(position, position + size, _PAGE_BYTES)
    return b"".join(_readable(segment, at, min(_PAGE_BYTES, position + size - at)) for at in pages)
