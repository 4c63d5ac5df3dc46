"""Whose data this is: `meta.properties` in the data folder, in Kafka's format (version 1), with the mark of Klamm.

Its last line is a checksum, and a copy stands beside it. Without them, one flipped bit could make the folder pass for
another disk, whose logs count for nothing (rule 40). The copy is no hidden file, so that `rm *` does not leave it
behind. The first row that applies decides which of the two is used:

    the file has the right checksum, or equals the copy    the file; a crash may have left an older copy
    the file is Apache Kafka's                             neither: the folder is refused
    the copy is intact, and names this broker              the copy
    the copy is intact, and names another broker           the file, in which an operator has changed node.id
    the copy is damaged or missing                         neither: the folder is refused
"""

from contextlib import suppress
from dataclasses import dataclass
from typing import Final, NamedTuple
from urllib.parse import quote, unquote
from uuid import UUID

from crc32c import crc32c

from ....cluster.features import UNKNOWN_FORMAT
from ....node.process.file_system import FileSystem, write_file_atomically
from ....node.process.folder_owner import MARK, META_PROPERTIES, describe_kafka, parse_meta_properties
from ....proto.identifiers import BrokerId
from ..errors import CorruptFileError, DirectoryFailedError, LogDirectoryError
from ..formats.checked_file import read_checked, read_small_file, with_checksum
from ..formats.text_files import decode_uuid, encode_uuid

META_PROPERTIES_COPY: Final = "meta.properties.copy"
_VERSION: Final = "1"
_FORMAT_KEY: Final = "klamm.format"
_FORMAT: Final = "2"
"""The layout of Klamm's own files in a log directory. A broker refuses a directory with any other."""
_CHECKSUM_LINE: Final = "klamm.crc32c={:08x}\n"
_FOR_TESTS: Final = "test.cluster"
_BROKER_DIRECTORY_ID: Final = "broker.directory.id"
_SIBLING: Final = "sibling."


@dataclass(frozen=True, slots=True)
class MetaProperties:
    """The content of the file. `cluster_id` is None until the first contact with the cluster."""

    node_id: BrokerId
    directory_id: UUID
    cluster_id: str | None = None
    is_for_tests: bool = False  # a broker with --testing has created the folder
    broker_directory_id: UUID | None = None  # what the controllers know the broker's disks by; None: `directory_id`
    siblings: tuple[tuple[UUID, str], ...] = ()  # the ids and paths of the broker's other log directories

    def encode(self) -> str:
        """Returns the text of the file."""
        lines = [
            MARK,
            f"version={_VERSION}",
            f"{_FORMAT_KEY}={_FORMAT}",
            f"node.id={self.node_id}",
            f"directory.id={encode_uuid(self.directory_id)}",
        ]
        if self.cluster_id is not None:
            lines.append(f"cluster.id={self.cluster_id}")
        if self.is_for_tests:
            lines.append(f"{_FOR_TESTS}=true")
        if self.broker_directory_id is not None:
            lines.append(f"{_BROKER_DIRECTORY_ID}={encode_uuid(self.broker_directory_id)}")
        lines += (f"{_SIBLING}{encode_uuid(directory_id)}={quote(path)}" for directory_id, path in self.siblings)
        text = "\n".join(lines) + "\n"
        return text + _CHECKSUM_LINE.format(crc32c(text.encode()))


class FoundProperties(NamedTuple):
    """What a folder says of itself."""

    properties: MetaProperties
    content: bytes
    is_damaged: bool = False  # they come from the copy
    lacks_copy: bool = False


def read_meta_properties(
    file_system: FileSystem, folder: str, node_id: BrokerId | None = None
) -> FoundProperties | None:
    """Returns None if there is no file. With `node_id`, the copy counts only if it is that broker's.

    :raises LogDirectoryError: the file is Apache Kafka's, names another format, or is damaged and has no copy.
    :raises OSError: the disk failed.
    """
    copy = read_copy(file_system, folder)
    try:
        data = read_small_file(file_system, f"{folder}/{META_PROPERTIES}")
    except FileNotFoundError:
        data = None
    except CorruptFileError:
        data = b""
    if copy is not None and data != copy and (data is None or _is_damaged(data)):
        properties = _parse(copy, folder)
        if node_id in (None, properties.node_id):
            return FoundProperties(properties, copy, is_damaged=True)
    if data is None:
        return None
    properties = _parse(data, folder)
    if copy is None and _is_damaged(data):
        raise _damaged(f"{folder}/{META_PROPERTIES}", "its checksum is wrong")
    return FoundProperties(properties, data, lacks_copy=data != copy)


def read_copy(file_system: FileSystem, folder: str) -> bytes | None:
    """Returns the content of the copy; None if it is missing or damaged.

    :raises OSError: the disk failed.
    """
    with suppress(FileNotFoundError, CorruptFileError):
        return read_checked(file_system, f"{folder}/{META_PROPERTIES_COPY}")
    return None


def _is_damaged(data: bytes) -> bool:
    """Returns True if the checksum is wrong or missing, unless Apache Kafka has written the file."""
    content = data[: -len(_CHECKSUM_LINE.format(0))]
    if data == content + _CHECKSUM_LINE.format(crc32c(content)).encode():
        return False
    has_own_keys = b"\nklamm." in data  # then it is not Kafka's, even if the mark is damaged
    return has_own_keys or describe_kafka(data.decode(errors="replace")) is None


def _parse(data: bytes, folder: str) -> MetaProperties:
    path = f"{folder}/{META_PROPERTIES}"
    try:
        text = data.decode()
        if kafka := describe_kafka(text):
            raise LogDirectoryError(
                f"{folder} has the data of {kafka}. Klamm has changed nothing there, and cannot use it; set log.dirs "
                "to a new directory"
            )
        entries = parse_meta_properties(text)
        if entries["version"] != _VERSION:
            raise LogDirectoryError(f"{path} has version {entries['version']!r}; only {_VERSION} is known")
        node_id = BrokerId(int(entries["node.id"]))
        directory_id = decode_uuid(entries["directory.id"])
        if entries.get(_FORMAT_KEY) != _FORMAT:
            raise LogDirectoryError(f"{folder} {UNKNOWN_FORMAT}. Otherwise set log.dirs to a new directory")
        of_broker = decode_uuid(entries[_BROKER_DIRECTORY_ID]) if _BROKER_DIRECTORY_ID in entries else None
        siblings = tuple(
            (decode_uuid(key.removeprefix(_SIBLING)), unquote(path))
            for key, path in entries.items()
            if key.startswith(_SIBLING)
        )
        cluster_id = entries.get("cluster.id")
        return MetaProperties(node_id, directory_id, cluster_id, _FOR_TESTS in entries, of_broker, siblings)
    except (KeyError, ValueError) as error:
        raise _damaged(path, str(error)) from error


def _damaged(path: str, reason: str) -> DirectoryFailedError:
    return DirectoryFailedError(f"{path} is damaged ({reason}); restore it, or set log.dirs to another directory")


def write_meta_properties(file_system: FileSystem, folder: str, content: bytes) -> None:
    """Replaces the file and its copy atomically and durably."""
    write_file_atomically(file_system, f"{folder}/{META_PROPERTIES}", content)
    write_file_atomically(file_system, f"{folder}/{META_PROPERTIES_COPY}", with_checksum(content))
    file_system.sync_folder(folder)
