"""Klamm's own small files, which end with a checksum (rule 40). Kafka's formats have no place for one."""

from typing import Final

from crc32c import crc32c

from ....node.process.file_system import FileSystem, read_file
from ..errors import CorruptFileError, is_damage

_TRAILER: Final = b"crc32c %08x\n"
_TRAILER_BYTES: Final = len(_TRAILER % 0)


def with_checksum(content: bytes) -> bytes:
    """Returns the bytes of a file with this content."""
    return content + _TRAILER % crc32c(content)


def read_checked(file_system: FileSystem, path: str) -> bytes:
    """Returns the content that `with_checksum` was given. Raises as `read_small_file`, also for a wrong checksum."""
    data = read_small_file(file_system, path)
    content = data[:-_TRAILER_BYTES]
    if data != with_checksum(content):
        raise CorruptFileError(f"{path} has a wrong checksum")
    return content


def read_small_file(file_system: FileSystem, path: str) -> bytes:
    """Returns a whole file.

    :raises FileNotFoundError: there is none.
    :raises CorruptFileError: the disk cannot read it.
    :raises OSError: the process lacks something, such as a descriptor or a permission.
    """
    try:
        return read_file(file_system, path)
    except FileNotFoundError:
        raise
    except OSError as error:
        if not is_damage(error):
            raise
        raise CorruptFileError(f"{path} cannot be read: {error.strerror}") from error
