"""How a record names its schema, as Confluent's serializers do it. Pure.

Either its key or value begins with byte 0 and the schema's id in 4 bytes, or a header has byte 1 and the schema's GUID
in 16 bytes. For Protobuf, the indexes of the message follow the id or the GUID.
"""

from collections.abc import Sequence
from typing import Final, Literal, NamedTuple
from uuid import UUID

Part = Literal["key", "value"]
type SchemaId = int | str
"""An id, or a GUID as text."""

_ID_END: Final = 5
_GUID_END: Final = 17


class Framed(NamedTuple):
    """A key or a value that names its schema."""

    schema_id: SchemaId
    data: bytes
    """What `Codec.decode` takes. For Protobuf it begins with the indexes, also if they were in the header."""


def subject_of(topic: str, part: Part) -> str:
    """Returns the subject that serializers use by default."""
    return f"{topic}-{part}"


def header_name(part: Part) -> str:
    """Returns the header that may have the GUID."""
    return f"__{part}_schema_id"


def frame(schema_id: int, data: bytes) -> bytes:
    """Puts the id before what `Codec.encode` has returned."""
    return b"\0" + schema_id.to_bytes(4, "big") + data


def unframe(content: bytes | None, headers: Sequence[tuple[str, bytes | None]], part: Part) -> Framed | None:
    """Returns None if a key or value names no schema. The last header counts, and comes before a prefix."""
    if content is None:
        return None
    if not headers:
        return _with_id(content, b"")
    name = header_name(part)
    header = next((value for header, value in reversed(headers) if header == name), None) or b""
    if len(header) >= _GUID_END and header[0] == 1:
        return Framed(str(UUID(bytes=header[1:_GUID_END])), header[_GUID_END:] + content)
    return _with_id(header, content) or _with_id(content, b"")


def _with_id(start: bytes, rest: bytes) -> Framed | None:
    if len(start) < _ID_END or start[0] != 0:
        return None
    # Registries count from 1, and a small number in 8 bytes, which is a common key, would look like id 0.
    schema_id = int.from_bytes(start[1:_ID_END], "big", signed=True)
    return Framed(schema_id, start[_ID_END:] + rest) if schema_id > 0 else None
