"""Snapshots on disk, and in parts on the wire: the state machine's bytes, and the two entries that the journal begins
with after them.

This takes the place of pysyncobj's `Serializer` and has the same methods. But it neither forks nor pickles, it has a
checksum over all bytes, and a damaged file stops the start of the node instead of being ignored. A running node keeps
its snapshot in memory too, so it never depends on the file, and can write it again (rule 25).
"""

import logging
import struct
import zlib
from collections.abc import Callable, Hashable
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from ...node.process.file_system import is_out_of_space
from .contract import WAY_OUT, DataFolderError, Entry
from .durable_files import DurableFiles, read_or_refuse, repair_file

logger = logging.getLogger(__name__)

MAGIC: Final = b"KLAMMRS2"
_CRC: Final = struct.Struct("<I")
_HEAD: Final = struct.Struct("<QQIQQIQ")  # previous: index, term, length; last: index, term, length; state's length
_NOT_SERIALIZING: Final = 0  # pysyncobj.config.SERIALIZER_STATE
_SUCCESS: Final = 2


@dataclass(frozen=True, slots=True)
class Snapshot:
    """The state after the entry `last`. `previous` is the entry before it; the library's log begins with both.

    `voters` is the voter set that counts after `last`; b"" if the log had none up to there.
    """

    previous: Entry
    last: Entry
    state: bytes
    voters: bytes = b""

    def encode(self) -> bytes:
        """Returns the content of the file."""
        before, before_index, before_term = self.previous
        last, last_index, last_term = self.last
        lengths = (before_index, before_term, len(before), last_index, last_term, len(last), len(self.state))
        body = _HEAD.pack(*lengths) + before + last + self.state + self.voters
        return MAGIC + _CRC.pack(zlib.crc32(body)) + body

    @classmethod
    def decode(cls, data: bytes) -> Snapshot | None:
        """Returns None if the bytes are damaged."""
        start = len(MAGIC) + _CRC.size
        body = data[start:]
        if (
            not data.startswith(MAGIC)
            or len(body) < _HEAD.size
            or _CRC.pack(zlib.crc32(body)) != data[len(MAGIC) : start]
        ):
            return None
        before_index, before_term, before_length, last_index, last_term, last_length, length = _HEAD.unpack_from(body)
        last_at = _HEAD.size + before_length
        state_at = last_at + last_length
        voters_at = state_at + length
        if len(body) < voters_at or last_index != before_index + 1:
            return None
        return cls(
            (body[_HEAD.size : last_at], before_index, before_term),
            (body[last_at:state_at], last_index, last_term),
            body[state_at:voters_at],
            body[voters_at:],
        )


@dataclass(frozen=True, slots=True)
class SnapshotPart:
    """A part of an encoded snapshot, which is identified by the index and term of its last entry."""

    last_index: int
    last_term: int
    offset: int
    total_bytes: int
    data: bytes

    @property
    def is_last(self) -> bool:
        """True if nothing follows."""
        return self.offset + len(self.data) >= self.total_bytes


class SnapshotAssembler:
    """Joins the parts of a snapshot. After a gap, or with another snapshot, it starts again."""

    def __init__(self) -> None:
        self._key: tuple[Hashable, ...] | None = None
        self._received = bytearray()

    def add(self, sender: Hashable, part: SnapshotPart) -> Snapshot | None:
        """Returns the snapshot if this part completes it and it is intact, otherwise None."""
        key = (sender, part.last_index, part.last_term, part.total_bytes)
        if part.offset == 0:
            self._key = key
            self._received = bytearray()
        if key != self._key or part.offset != len(self._received):
            return None
        self._received += part.data
        if len(self._received) < part.total_bytes:
            return None
        data = bytes(self._received)
        self._key = None
        self._received = bytearray()
        snapshot = Snapshot.decode(data)
        if snapshot is None or (snapshot.last[1], snapshot.last[2]) != (part.last_index, part.last_term):
            logger.error("snapshot_received_corrupt last_index=%d bytes=%d", part.last_index, len(data))
            return None
        return snapshot


class SnapshotStore:
    """The newest snapshot on disk, and its transmission to other nodes."""

    FILE_NAME = "metadata.snapshot"

    def __init__(
        self,
        file_system: DurableFiles,
        folder: Path,
        take: Callable[[], bytes],
        part_bytes: int,
        voters_at: Callable[[int], bytes] = lambda _: b"",
    ) -> None:
        """Creates the store.

        `take` returns the state of the state machine, `voters_at` the voter set after an entry.
        """
        self._file_system = file_system
        self._path = folder / self.FILE_NAME
        self._take = take
        self._voters_at = voters_at
        self._part_bytes = part_bytes
        self._fresh_id: int | None = None  # a new snapshot that was not reported to the library yet
        self._sending: dict[Hashable, tuple[Snapshot, bytes, int]] = {}
        self.newest: Snapshot | None = None
        """The snapshot that was last loaded or stored."""
        self.is_check_due = False
        """True from the start of a transmission until `repair`. A node that needs the snapshot is no second copy."""

    @property
    def path(self) -> Path:
        """The path of the file."""
        return self._path

    def load(self) -> Snapshot | None:
        """Reads the snapshot; None if none was ever taken.

        :raises DataFolderError: it is damaged
        """
        data = read_or_refuse(self._file_system, self._path)
        if data is None:
            return None
        snapshot = Snapshot.decode(data)
        if snapshot is None:
            raise DataFolderError(
                f"{self._path}: the file is corrupt or incomplete (its checksum does not match). {WAY_OUT}"
            )
        self.newest = snapshot
        return snapshot

    def repair(self) -> bool:
        """Writes the file again if it is damaged or missing. Returns True if it was."""
        self.is_check_due = False
        return self.newest is not None and repair_file(self._file_system, self._path, self.newest.encode())

    def require_fit(self, snapshot: Snapshot | None, first_index: int) -> None:
        """Checks that the journal continues the snapshot.

        :raises DataFolderError: there is a gap between the snapshot and a journal that begins with `first_index`
        """
        last_index = 1 if snapshot is None else snapshot.last[1]
        # A snapshot is stored before the journal is truncated, and its last two entries stay in the journal.
        latest_first = 1 if snapshot is None else snapshot.previous[1]
        if first_index > latest_first:
            raise DataFolderError(
                f"{self._path}: the snapshot is missing or old: it ends at entry {last_index}, but the journal starts "
                f"at entry {first_index}. {WAY_OUT}"
            )

    def store(self, snapshot: Snapshot) -> None:
        """Returns once the snapshot is on disk."""
        self._file_system.replace(self._path, snapshot.encode())
        self.newest = snapshot
        self._sending.clear()

    # Called by pysyncobj.

    def serialize(self, data: tuple[object, Entry, Entry, object], last_kept: int) -> None:
        """Takes a snapshot, and returns once it is on disk. If there is no space, the journal keeps its entries."""
        _, last, previous, _ = data
        try:
            self.store(Snapshot(previous, last, self._take(), self._voters_at(last[1])))
        except OSError as error:
            if not is_out_of_space(error):
                raise
            logger.error("snapshot_not_taken last_index=%d error=%s", last[1], error)
            return
        self._fresh_id = last_kept
        logger.info("snapshot_taken last_index=%d term=%d", last[1], last[2])

    @property
    def has_new_snapshot(self) -> bool:
        """True if `checkSerializing` has a new snapshot to report."""
        return self._fresh_id is not None

    def checkSerializing(self) -> tuple[int, int | None]:
        """Reports a new snapshot once, with the entry that the journal may begin with now."""
        fresh_id, self._fresh_id = self._fresh_id, None
        return (_NOT_SERIALIZING, None) if fresh_id is None else (_SUCCESS, fresh_id)

    def getTransmissionData(self, transmissionID: Hashable) -> tuple[SnapshotPart, bool, bool]:
        """Returns the next part for this node, whether it is the first, and whether it is the last."""
        sending = self._sending.get(transmissionID)
        if sending is None:
            snapshot = self.newest
            self.is_check_due = True
            if snapshot is None:
                raise DataFolderError(
                    f"{self._path}: the snapshot is missing, and the journal does not go back to the start. {WAY_OUT}"
                )
            sending = (snapshot, snapshot.encode(), 0)
        snapshot, encoded, offset = sending
        data = encoded[offset : offset + self._part_bytes]
        part = SnapshotPart(snapshot.last[1], snapshot.last[2], offset, len(encoded), data)
        if part.is_last:
            self._sending.pop(transmissionID, None)
        else:
            self._sending[transmissionID] = (snapshot, encoded, offset + len(data))
        return part, offset == 0, part.is_last

    def setTransmissionData(self, data: Snapshot) -> bool:
        """Stores a completely received snapshot. Returns True once it is on disk."""
        self.store(data)
        return True

    def cancelTransmisstion(self, transmissionID: Hashable) -> None:
        """Stops sending the snapshot to a node that cannot be reached.

        The next transmission starts from the beginning.
        """
        self._sending.pop(transmissionID, None)
