"""The format of `klamm-state`, the one file in which Klamm keeps its own facts about a log (rule 40).

The file has two slots of 512 bytes, with the same content and a checksum. They begin 4,096 bytes apart, so they lie in
different sectors on any disk. The file is created with the log and only overwritten in place, so a write needs no free
space. A disk writes one sector at a time, so a power failure can tear at most one slot. The other then holds the old
state or the new one, and both are valid until the write has been synced. Kafka ignores the file.

Btrfs and ZFS never overwrite in place, so on a full disk of theirs, compaction waits for free space.
"""

import struct
from enum import IntEnum
from typing import Final, NamedTuple

from crc32c import crc32c

from ....node.process.file_system import FileSystem
from ....proto.identifiers import TopicId, topic_id_of
from ..errors import SECTOR_BYTES, is_damage

STATE_FILE: Final = "klamm-state"
NO_GAPS: Final = -1
NO_GENERATION: Final = -1
"""The generation of a file that a start has written in place of a lost one. Only its identity and its doubt count."""
SLOT_POSITIONS: Final = (0, 4096)
_FORMAT: Final = 1
_FIELDS: Final = struct.Struct(">h16siqqqqqiqq?Bq")
_CHECKSUM_BYTES: Final = 4


class Doubt(IntEnum):
    """Why a log must be compared with another replica's before it counts as a good copy."""

    NONE = 0
    PRESUMED_ID = 1  # only `.log` files were left, so nothing but the folder's name says whose they are
    STALE_SEGMENTS = 2  # old files were copied over a compacted log, and may bring deleted keys back (rule 41)


class StateVersion(NamedTuple):
    """Orders the states of one log. Summaries and the checkpoint repeat it, so they reveal an old state file."""

    generation: int
    cleaned_by: int


class StoredState(NamedTuple):
    """The content of a slot. `LogState` explains the fields."""

    topic_id: TopicId
    partition: int
    generation: int
    log_start_offset: int = 0
    explained_to: int = 0
    due_ms: int = 0
    cleaned_by: int = NO_GAPS
    cleaned_by_epoch: int = 0
    removed_below: int = 0
    copied_clean_below: int = 0
    truncation_pending: bool = False
    doubt: int = Doubt.NONE
    hidden_below: int = 0

    @property
    def version(self) -> StateVersion:
        return StateVersion(self.generation, self.cleaned_by)

    def encode(self) -> bytes:
        """Returns the bytes of the file."""
        content = _FIELDS.pack(_FORMAT, self.topic_id.bytes, *self[1:]).ljust(SECTOR_BYTES - _CHECKSUM_BYTES, b"\0")
        slot = content + crc32c(content).to_bytes(_CHECKSUM_BYTES)
        return slot.ljust(SLOT_POSITIONS[1], b"\0") + slot


class FoundState(NamedTuple):
    """The result of reading the file."""

    stored: StoredState | None = None  # None: the file is missing, or both slots are damaged
    is_intact: bool = False  # both slots hold `stored`, and the bytes between them are undamaged


def read_state(file_system: FileSystem, directory: str) -> FoundState:
    """Reads the state file in a log's folder.

    :raises OSError: the process lacks something, such as a descriptor.
    """
    try:
        descriptor = file_system.open(f"{directory}/{STATE_FILE}", read_only=True)
    except OSError as error:
        if not is_damage(error):
            raise
        return FoundState()
    try:
        slots = [_decode(_read(file_system, descriptor, position, SECTOR_BYTES)) for position in SLOT_POSITIONS]
        data = _read(file_system, descriptor, 0, SLOT_POSITIONS[1] + SECTOR_BYTES)
    finally:
        file_system.close(descriptor)
    newest = max(filter(None, slots), key=lambda slot: slot.version, default=None)
    return FoundState(newest, newest is not None and data == newest.encode())


def _read(file_system: FileSystem, descriptor: int, position: int, size: int) -> bytes:
    """Returns no bytes if the disk cannot read them."""
    try:
        return file_system.pread(descriptor, size, position)
    except OSError as error:
        if not is_damage(error):
            raise
        return b""


def _decode(data: bytes) -> StoredState | None:
    content = data[:-_CHECKSUM_BYTES]
    checksum = data[-_CHECKSUM_BYTES:]
    if len(data) < SECTOR_BYTES or crc32c(content) != int.from_bytes(checksum):
        return None
    file_format, topic_id, *fields = _FIELDS.unpack_from(content)
    return StoredState._make((topic_id_of(topic_id), *fields)) if file_format == _FORMAT else None
