"""Small text files of "key=value" lines. The last line is a CRC of the others, so a torn file is never accepted."""

import zlib
from collections.abc import Mapping
from pathlib import Path

from ...base.text_files import parse_settings
from .contract import DataFolderError


def encode_properties(properties: Mapping[str, str]) -> bytes:
    """Returns the file's bytes."""
    body = "".join(f"{key}={value}\n" for key, value in properties.items()).encode()
    return body + f"crc32={zlib.crc32(body):08x}\n".encode()


def decode_properties(data: bytes, path: Path, way_out: str) -> dict[str, str]:
    """Returns the properties in the file.

    :raises DataFolderError: torn, corrupt or edited by hand
    """
    body, mark, checksum = data.rpartition(b"crc32=")
    if not mark or checksum != f"{zlib.crc32(body):08x}\n".encode():
        raise DataFolderError(f"{path}: the file is corrupt or incomplete (its checksum does not match); {way_out}")
    return {key: value or "" for _, key, value in parse_settings(body.decode())}
