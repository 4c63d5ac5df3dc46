"""Remembers which logs were replaced while their directory was missing (rule 46).

That directory may come back when the one with the newer log is missing, as when a disk is mounted over the bare mount
point that has stood in for it. Its old log is intact, and would pass for the one that the controllers count on.

So every working directory notes when the broker replaces a log. A log is *outdated* if another directory has a newer
note about it than its own directory. Notes are not synced, and a damaged one is skipped: either can make a replica
wait that need not, but only while a directory is missing.
"""

import logging
import struct
import zlib
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Final

from ....node.process.file_system import read_file, write_all, write_file_atomically
from ....proto.identifiers import TopicIdPartition, topic_id_of
from ..folder.manager import LogManager

logger = logging.getLogger(__name__)

REPLACED_FILE: Final = ".klamm_replaced"
_NOTE: Final = struct.Struct(">16siq")  # topic id, partition, metadata offset
_CHECKED_NOTE: Final = struct.Struct(f">{_NOTE.size}sI")  # with its CRC-32

type _Notes = Mapping[TopicIdPartition, int]


class ReplacedLogs:
    """The notes that a start has found."""

    def __init__(self, managers: Iterable[LogManager]) -> None:
        self._found = {manager: _read(manager) for manager in managers}
        notes = (note for notes in self._found.values() for note in notes.items())
        self._newest = dict(sorted(notes, key=lambda note: note[1]))

    def is_outdated(self, manager: LogManager, key: TopicIdPartition) -> bool:
        """Returns True if this directory has a log of the replica, and the broker has given that up."""
        return key in manager.logs and self._found[manager].get(key) != self._newest.get(key)

    def share(self, *, is_any_missing: bool) -> set[TopicIdPartition]:
        """Returns the replicas with outdated logs, and brings all other notes to every directory. Call it when no log
        is in two of them. If none is missing, there can be no newer log, and so none is outdated any more.
        """
        outdated: set[TopicIdPartition] = set()
        needed = [key for key in self._newest if is_any_missing or any(key in manager.logs for manager in self._found)]
        for manager, notes in self._found.items():
            own = {key for key in needed if is_any_missing and self.is_outdated(manager, key)}
            outdated |= own
            wanted = {key: self._newest[key] for key in needed if key not in own}
            if wanted != notes:
                with suppress(OSError):  # the next start tries again
                    write_file_atomically(manager.file_system, f"{manager.folder}/{REPLACED_FILE}", _encode(wanted))
        return outdated


def note_replaced(managers: Iterable[LogManager], key: TopicIdPartition, metadata_offset: int) -> None:
    """Notes that any log of this replica in another directory is outdated. A failure is only logged."""
    for manager in managers:
        file_system = manager.file_system
        path = f"{manager.folder}/{REPLACED_FILE}"
        try:
            status = file_system.status(path)
            size = 0 if status is None else status.size
            descriptor = file_system.open(path, create=True)
            try:
                write_all(file_system, descriptor, _encode({key: metadata_offset}), size - size % _CHECKED_NOTE.size)
            finally:
                file_system.close(descriptor)
        except OSError as error:
            logger.warning("replaced_log_not_noted path=%s error=%s", path, error)


def _encode(notes: _Notes) -> bytes:
    packed = (_NOTE.pack(key.topic_id.bytes, key.partition, offset) for key, offset in notes.items())
    return b"".join(_CHECKED_NOTE.pack(note, zlib.crc32(note)) for note in packed)


def _read(manager: LogManager) -> _Notes:
    try:
        data = read_file(manager.file_system, f"{manager.folder}/{REPLACED_FILE}")
    except OSError:  # most directories have no such file
        return {}
    checked = _CHECKED_NOTE.iter_unpack(data[: len(data) - len(data) % _CHECKED_NOTE.size])
    notes = (_NOTE.unpack(note) for note, crc in checked if zlib.crc32(note) == crc)
    return {TopicIdPartition(topic_id_of(topic_id), partition): offset for topic_id, partition, offset in notes}
