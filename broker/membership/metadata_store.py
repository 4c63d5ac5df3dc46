"""What a broker keeps of the metadata in each log directory, so that not only the controllers know them.

    .klamm_position   how far it has seen the metadata log. It refuses controllers that have less (rule 43)
    .klamm_metadata   a copy of the metadata, a little older. Only `klamm recover` relies on the records in it

The position is written before the broker acts on an image. It is not synced, like the records that the broker appends
then. The copy is synced, and has its own position, which counts if the other file is lost. Both have a checksum, and a
damaged one counts as missing.
"""

import asyncio
import logging
import struct
import zlib
from collections.abc import Iterable
from typing import Final

from google.protobuf.message import DecodeError

from ...base.background import keep_running, start_awaited
from ...base.shielding import shielded
from ...cluster.delta import changed_remote_logs
from ...cluster.image import MetadataImage
from ...node.process.file_system import FileSystem, overwrite_small_file, read_file, write_file_atomically
from ...node.process.time_slice import TimeSlice
from ...proto.identifiers import TopicIdPartition, topic_id_of
from ...proto.metadata_pb2 import MetadataPosition
from ...proto.recovery_pb2 import MetadataCopy
from ...transport.cancellation import end_tasks

logger = logging.getLogger(__name__)

POSITION_FILE: Final = ".klamm_position"
COPY_FILE: Final = ".klamm_metadata"
COPY_PAUSE_S: Final = 1.0
"""Between two copies, for each `_PARTITIONS_PER_PAUSE` partitions: making one takes about 10 ms for them."""
_PARTITIONS_PER_PAUSE: Final = 1_000
_COPY_WAIT_S: Final = 2.0
"""How long an image waits for its copy. A disk that hangs must not stop the partitions on the other disks."""
_POSITION_BYTES: Final = 128
"""Always the same size, so that one write replaces it."""
_HEAD: Final = struct.Struct("<II")  # length, CRC-32


class MetadataStore:
    """Writes both files. Lives on one event loop. A write that fails is logged, and the broker goes on."""

    def __init__(self, file_system: FileSystem, *folders: str) -> None:
        self._file_system = file_system
        self._folders = folders
        self._image = MetadataImage.empty()
        self._position = MetadataPosition()
        self._is_due = asyncio.Event()
        self._is_failing = False
        self._copying = asyncio.Lock()
        self._writing: asyncio.Future[dict[str, OSError]] | None = None
        self._task: asyncio.Task[None] | None = None

    def leave_out(self, folder: str) -> None:
        """Writes no more to a directory that has failed."""
        self._folders = tuple(other for other in self._folders if other != folder)

    def note(self, image: MetadataImage, position: MetadataPosition) -> None:
        """Notes a new image and its position. Call this before the broker acts on the image."""
        before = self._image
        settings_offset = self._position.settings_offset if _has_same_settings(before, image) else image.end_offset
        self._image = image
        self._position = MetadataPosition(settings_offset=settings_offset)
        self._position.MergeFrom(position)
        data = _encode(self._position).ljust(_POSITION_BYTES, b"\0")
        for path in (f"{folder}/{POSITION_FILE}" for folder in self._folders):
            try:
                if not overwrite_small_file(self._file_system, path, data):
                    write_file_atomically(self._file_system, path, data, sync=False)
            except OSError as error:
                self._failed(path, error)
        self._is_due.set()
        if self._task is None:
            self._task = keep_running(self._keep_copying, name="metadata-copy")

    async def store_deletions(self, old: MetadataImage, new: MetadataImage) -> None:
        """Writes the copy at once if `new` deletes tiered records that the bucket never got (rule B5).

        Call this after `note`, and before the broker acts on `new`. Only the metadata explain the gap between the last
        object and the disk. If a recovery forgot the deletion, the gap would look like a lost object and stop uploads.
        """
        if _deletes_past_bucket(old, new):
            try:
                async with asyncio.timeout(_COPY_WAIT_S):
                    await self._copy()
            except TimeoutError:
                logger.warning("metadata_copy_late end_offset=%d", new.end_offset)

    async def close(self) -> None:
        """Brings the copy up to date, and writes nothing afterwards."""
        if self._task is not None:
            await end_tasks(self._task)
            await self._copy()

    async def _keep_copying(self) -> None:
        if self._pause_s > COPY_PAUSE_S and any(map(self._has_copy, self._folders)):
            await asyncio.sleep(self._pause_s)  # a restart changes every partition within that time
        while True:
            await self._is_due.wait()
            await self._copy()
            await asyncio.sleep(self._pause_s)

    def _has_copy(self, folder: str) -> bool:
        try:
            return self._file_system.status(f"{folder}/{COPY_FILE}") is not None
        except OSError:  # the next write reports it
            return False

    @property
    def _pause_s(self) -> float:
        return COPY_PAUSE_S * (1 + self._image.partition_count // _PARTITIONS_PER_PAUSE)

    async def _copy(self) -> None:
        """Brings the copy up to date. Callers take turns, because they use the same temporary file."""
        async with self._copying:
            if self._writing is not None:
                await shielded(self._writing)  # its caller may have been cancelled
            if self._is_due.is_set():
                await self._copy_image()

    async def _copy_image(self) -> None:
        image = self._image
        copy = MetadataCopy(position=self._position)
        time_slice = TimeSlice()
        for record in image.to_records():
            copy.records.append(record)
            await time_slice.pause()
        self._writing = start_awaited(asyncio.to_thread(self._write_copy, _encode(copy)))
        failures = await shielded(self._writing)
        for path, failure in failures.items():
            self._failed(path, failure)
        if not failures and image is self._image:
            self._is_failing = False
            self._is_due.clear()

    def _write_copy(self, data: bytes) -> dict[str, OSError]:
        failures = {}
        for folder in self._folders:
            try:
                write_file_atomically(self._file_system, f"{folder}/{COPY_FILE}", data)
                self._file_system.sync_folder(folder)
            except OSError as error:
                failures[f"{folder}/{COPY_FILE}"] = error
        return failures

    def _failed(self, path: str, error: OSError) -> None:
        if not self._is_failing:
            logger.warning("metadata_not_stored path=%s error=%s", path, error)
        self._is_failing = True


def read_position(file_system: FileSystem, folder: str) -> MetadataPosition | None:
    """Returns how far the broker of this folder has seen the metadata; None if neither file can tell."""
    copy = read_copy(file_system, folder)
    positions = (_read(file_system, f"{folder}/{POSITION_FILE}", MetadataPosition), copy and copy.position)
    return max(filter(None, positions), key=lambda position: position.end_offset, default=None)


def read_copy(file_system: FileSystem, folder: str) -> MetadataCopy | None:
    """Returns the copy of the metadata in this folder; None if it is missing or damaged."""
    return _read(file_system, f"{folder}/{COPY_FILE}", MetadataCopy)


def read_newest_copy(file_system: FileSystem, folders: Iterable[str]) -> MetadataCopy | None:
    """Returns the newest copy of the metadata in these folders; None if all are missing or damaged."""
    copies = filter(None, (read_copy(file_system, folder) for folder in folders))
    return max(copies, key=lambda copy: copy.position.end_offset, default=None)


def read_replicas(file_system: FileSystem, folders: Iterable[str], broker_id: int) -> set[TopicIdPartition] | None:
    """Returns a broker's replicas according to the newest copy in these folders; None if there is no copy."""
    copy = read_newest_copy(file_system, folders)
    if copy is None:
        return None
    own = (record.partition for record in copy.records if broker_id in record.partition.replicas)
    return {TopicIdPartition(topic_id_of(replica.topic_id), replica.partition) for replica in own}


def _has_same_settings(before: MetadataImage, after: MetadataImage) -> bool:
    return (
        before.configs is after.configs
        and before.access_rules is after.access_rules
        and before.scram_credentials is after.scram_credentials
    )


def _deletes_past_bucket(before: MetadataImage, after: MetadataImage) -> bool:
    for partition in changed_remote_logs(before, after):
        record = after.remote_log(partition)
        if record.is_tiered and record.start_offset > before.remote_log(partition).end_offset:
            return True
    return False


def _encode(message: MetadataPosition | MetadataCopy) -> bytes:
    body = message.SerializeToString()
    return _HEAD.pack(len(body), zlib.crc32(body)) + body


def _read[Stored: (MetadataPosition, MetadataCopy)](
    file_system: FileSystem, path: str, kind: type[Stored]
) -> Stored | None:
    try:
        data = read_file(file_system, path)
        length, crc = _HEAD.unpack_from(data)
        body = data[_HEAD.size : _HEAD.size + length]
        if body and zlib.crc32(body) == crc:
            return kind.FromString(body)
        reason = "its checksum does not match"
    except FileNotFoundError:
        return None
    except (OSError, struct.error, DecodeError) as error:
        reason = str(error)
    logger.warning("stored_metadata_damaged path=%s error=%s", path, reason)
    return None
