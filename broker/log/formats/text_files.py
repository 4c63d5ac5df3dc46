"""The small text files beside the logs, in Kafka's formats. Each is replaced atomically, or with one write.

A reader never guesses. If a file is torn in any way, even if only the end of its last line is missing, it raises
CorruptFileError; the caller then does what loses no data: it recovers from the start, or rebuilds from the batches.
"""

import base64
import binascii
import json
import re
from collections.abc import Iterable, Mapping
from functools import lru_cache
from itertools import pairwise
from typing import Final
from uuid import UUID

from ....node.process.file_system import (
    FileSystem,
    overwrite_small_file,
    remove_if_present,
    write_all,
    write_file_atomically,
)
from ....proto.identifiers import BrokerEpoch, LeaderEpoch, Offset, TopicId, TopicPartition, topic_id_of
from ..errors import CorruptFileError
from .checked_file import read_small_file
from .epoch_cache import EpochEntry

RECOVERY_POINT_CHECKPOINT: Final = "recovery-point-offset-checkpoint"
HIGH_WATERMARK_CHECKPOINT: Final = "replication-offset-checkpoint"
LOG_START_CHECKPOINT: Final = "log-start-offset-checkpoint"
CLEANER_CHECKPOINT: Final = "cleaner-offset-checkpoint"
LEADER_EPOCH_CHECKPOINT: Final = "leader-epoch-checkpoint"
PARTITION_METADATA: Final = "partition.metadata"
CLEAN_SHUTDOWN: Final = ".kafka_cleanshutdown"
DAMAGE_FILE: Final = "damaged-ranges"
"""Numbers of 8 bytes: a CRC of the rest, `producers_unknown_from`, `aborts_unknown`, and an offset in each range, with
its bits inverted if the range `hides_timestamps`."""
_VERSION: Final = "0"
_NUMBER: Final = "([0-9]{1,19})"
_HEAD: Final = re.compile(f"{_VERSION}\n{_NUMBER}\n")
_OFFSET_LINE: Final = re.compile(f"^([^ \n]*) {_NUMBER} {_NUMBER}$", re.MULTILINE)
_EPOCH_LINE: Final = re.compile(f"^{_NUMBER} {_NUMBER}$", re.MULTILINE)


def encode_offsets(offsets: Mapping[TopicPartition, Offset]) -> bytes:
    """Returns a file with one `topic partition offset` per line."""
    return _encode_lines([f"{topic} {partition} {offset}" for (topic, partition), offset in sorted(offsets.items())])


def read_offsets(file_system: FileSystem, path: str) -> dict[TopicPartition, Offset]:
    """Returns {} if there is no file.

    :raises CorruptFileError: it is torn.
    """
    rows = _read_lines(file_system, path, _OFFSET_LINE) or ()
    offsets = {TopicPartition(topic, int(partition)): Offset(int(offset)) for topic, partition, offset in rows}
    if max(offsets.values(), default=0) >= 2**63:
        raise CorruptFileError(f"{path} has a number that is no offset")
    return offsets


def write_epochs(file_system: FileSystem, path: str, entries: Iterable[EpochEntry], *, sync: bool = True) -> None:
    """Writes one `epoch start-offset` per line. Without `sync`, only a later sync protects it from a power failure."""
    write_file_atomically(file_system, path, _encode_epochs(entries), sync=sync)


def overwrite_epochs(file_system: FileSystem, path: str, entries: Iterable[EpochEntry]) -> bool:
    """Writes the epochs like `write_epochs`, but faster and without a sync.

    Returns False if only `write_epochs` can do it.

    :raises OSError: the disk failed, and the file may be torn.
    """
    return overwrite_small_file(file_system, path, _encode_epochs(entries))


def _encode_epochs(entries: Iterable[EpochEntry]) -> bytes:
    return _encode_lines([f"{epoch} {start}" for epoch, start in entries])


def read_epochs(file_system: FileSystem, path: str) -> list[EpochEntry] | None:
    """Returns None if there is no file.

    :raises CorruptFileError: it is torn, or its entries do not increase.
    """
    rows = _read_lines(file_system, path, _EPOCH_LINE)
    if rows is None:
        return None
    entries = [EpochEntry(LeaderEpoch(int(epoch)), Offset(int(start))) for epoch, start in rows]
    if entries and (entries[-1].epoch >= 2**31 or entries[-1].start_offset >= 2**63):
        raise CorruptFileError(f"{path}: {entries[-1]} is no leader epoch with its offset")
    for before, after in pairwise(entries):
        if after.epoch <= before.epoch or after.start_offset <= before.start_offset:
            raise CorruptFileError(f"{path}: {after} does not follow {before}")
    return entries


def _encode_lines(lines: list[str]) -> bytes:
    return ("\n".join([_VERSION, str(len(lines)), *lines]) + "\n").encode()


def _read_lines(file_system: FileSystem, path: str, line: re.Pattern[str]) -> list[tuple[str, ...]] | None:
    """Returns the fields of each entry; None if there is no file."""
    try:
        text = read_small_file(file_system, path).decode()
    except FileNotFoundError:
        return None
    except UnicodeDecodeError as error:
        raise CorruptFileError(f"{path} is not text") from error
    head = _HEAD.match(text)
    if head is None or not text.endswith("\n"):
        raise CorruptFileError(
            f"{path} does not begin with its version and count, or does not end with a complete line"
        )
    rows = line.findall(text, head.end())
    count = text.count("\n", head.end())
    if not len(rows) == count == int(head[1]):
        raise CorruptFileError(f"{path} says {head[1]} entries and holds {count}, or one is incomplete")
    return rows


def encode_uuid(value: UUID) -> str:
    """Encodes a UUID as Kafka does: URL-safe base64 without padding."""
    return base64.urlsafe_b64encode(value.bytes).decode().rstrip("=")


def decode_uuid(text: str) -> UUID:
    """Decodes an id from Kafka's text form.

    :raises ValueError: it is not 22 characters of base64.
    """
    try:
        return UUID(bytes=base64.b64decode(text + "==", altchars=b"-_", validate=True))
    except binascii.Error as error:
        raise ValueError(f"{text!r} is not a base64 UUID") from error


def write_topic_id(file_system: FileSystem, folder: str, topic_id: TopicId) -> None:
    """Writes `partition.metadata` into a new folder. It does not wait for the disk."""
    descriptor = file_system.open(f"{folder}/{PARTITION_METADATA}", create=True)
    try:
        write_all(file_system, descriptor, _encode_topic_id(topic_id), 0)
    finally:
        file_system.close(descriptor)


def restore_topic_id(file_system: FileSystem, folder: str, topic_id: TopicId) -> None:
    """Replaces a damaged `partition.metadata`."""
    path = f"{folder}/{PARTITION_METADATA}"
    write_file_atomically(file_system, path, _encode_topic_id(topic_id))
    file_system.sync_folder(folder)


def _encode_topic_id(topic_id: TopicId) -> bytes:
    return f"version: {_VERSION}\ntopic_id: {encode_uuid(topic_id)}".encode()


def read_topic_id(file_system: FileSystem, folder: str) -> TopicId | None:
    """Returns None if there is no file.

    :raises CorruptFileError: it is torn.
    """
    path = f"{folder}/{PARTITION_METADATA}"
    try:
        version, topic_id = _decode_topic_id(read_small_file(file_system, path))
    except FileNotFoundError:
        return None
    except (ValueError, IndexError) as error:
        raise CorruptFileError(f"{path} is torn") from error
    if version != _VERSION:
        raise CorruptFileError(f"{path} has version {version!r}; only {_VERSION} is known")
    return topic_id


@lru_cache(maxsize=1)  # a start reads the logs of a topic one after the other
def _decode_topic_id(data: bytes) -> tuple[str, TopicId]:
    version, topic_id = (line.split(": ", 1)[1] for line in data.decode().splitlines())
    return version, topic_id_of(decode_uuid(topic_id).bytes)


def write_clean_shutdown(file_system: FileSystem, folder: str, broker_epoch: BrokerEpoch) -> None:
    """Writes the marker of a clean stop: every log in the folder is on disk. It has the broker epoch (KIP-966)."""
    content = json.dumps({"version": 0, "brokerEpoch": broker_epoch}, separators=(",", ":"))
    write_file_atomically(file_system, f"{folder}/{CLEAN_SHUTDOWN}", content.encode())
    file_system.sync_folder(folder)


def read_clean_shutdown(file_system: FileSystem, folder: str) -> BrokerEpoch | None:
    """Returns the broker epoch in the marker; None if the last stop was not clean, or the marker is unreadable."""
    try:
        content = json.loads(read_small_file(file_system, f"{folder}/{CLEAN_SHUTDOWN}"))
        return BrokerEpoch(int(content["brokerEpoch"]))
    except FileNotFoundError:
        return None
    except CorruptFileError, ValueError, KeyError, TypeError, OverflowError:
        return None


def remove_clean_shutdown(file_system: FileSystem, folder: str) -> None:
    """Removes the marker durably, because the next stop may be a crash."""
    remove_if_present(file_system, f"{folder}/{CLEAN_SHUTDOWN}")
    file_system.sync_folder(folder)
