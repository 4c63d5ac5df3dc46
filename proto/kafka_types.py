"""Kafka's primitive types: the one codec for everything in Kafka's wire format that is read or written by hand.

Each version of a message is either classic or flexible (KIP-482), which decides how lengths are written:

                    classic           flexible ("compact")
    string          int16             unsigned varint of the length + 1
    bytes, array    int32             unsigned varint of the length + 1
    null            a length of -1    0
    tagged fields   none              at the end of each structure

`WireReader` trusts no length or count: it allocates memory only in proportion to the bytes received, and whatever is
wrong with them raises `WireError`. Pure.
"""

import struct
from collections.abc import Callable, Collection, Sequence
from functools import lru_cache
from typing import Any, Final
from uuid import UUID

type Buffer = bytes | bytearray | memoryview
type ClientLimit = Callable[[], int]
"""How many elements the requests of one client may have. It is asked only beyond `ELEMENTS_FOR_ANYBODY`."""

ELEMENTS_MAX: Final = 100_000
"""The most array elements and tagged fields, all arrays together, that a reader takes unless told otherwise. An element
of two bytes becomes a Python object of a hundred."""
ELEMENTS_FOR_ANYBODY: Final = 10_000
"""The number of elements that any request may have, whatever the permissions of its client."""
STRING_BYTES_MAX: Final = 32_767
"""Flexible versions could express more, but Kafka takes no longer string in them either."""
UVARINT_BYTES_MAX: Final = 5
NO_TAGS: Final[tuple[bytes, ...]] = ()

_INT8: Final = struct.Struct(">b")
_INT16: Final = struct.Struct(">h")
_UINT16: Final = struct.Struct(">H")
_INT32: Final = struct.Struct(">i")
_INT64: Final = struct.Struct(">q")
_FLOAT64: Final = struct.Struct(">d")
_ZERO_ID: Final = bytes(16)
_UVARINTS_OF_ONE_BYTE: Final = tuple(bytes((value,)) for value in range(0x80))


class WireError(Exception):
    """The bytes are not the message they should be, or a value does not fit the format."""


class UnservedVersionError(WireError):
    """The API is served, but not in this version."""


class OutdatedVersionError(UnservedVersionError):
    """The version is older than all that are served. A warning about the client has said so."""


class ReconnectError(WireError):
    """Raised by a handler to close the connection: no response would make this client try again."""


class ConnectionDropError(WireError):
    """A fault in a test cluster closes the connection in place of a response."""


class WireReader:
    """A position in a buffer; each method reads one value and moves past it.

    Every method raises WireError where the bytes end early or a length or count cannot be true.
    """

    __slots__ = ("_client_limit", "_elements", "_elements_max", "buffer", "flexible", "position")

    def __init__(
        self,
        buffer: Buffer,
        position: int = 0,
        flexible: bool = False,
        elements_max: int = ELEMENTS_MAX,
        client_limit: ClientLimit | None = None,
    ) -> None:
        """Creates a reader. A `client_limit` takes the place of `elements_max`."""
        self.buffer = buffer
        self.position = position
        self.flexible = flexible
        self._elements = 0
        self._elements_max = elements_max if client_limit is None else ELEMENTS_FOR_ANYBODY
        self._client_limit = client_limit  # None once it was asked

    @property
    def remaining(self) -> int:
        """How many bytes are left."""
        return len(self.buffer) - self.position

    def _skip(self, size: int) -> int:
        """Moves on by `size` bytes; returns where they begin."""
        position = self.position
        if size < 0:
            raise WireError(f"a length of {size} at {position}")
        if size > len(self.buffer) - position:
            raise WireError(f"{size} bytes wanted at {position} of {len(self.buffer)}")
        self.position = position + size
        return position

    def unpack(self, form: struct.Struct) -> tuple[Any, ...]:
        """Reads several numbers at once."""
        return form.unpack_from(self.buffer, self._skip(form.size))

    # --- numbers ---------------------------------------------------------------------------------------------

    def int8(self) -> int:
        value = self.buffer[self._skip(1)]
        return value - 256 if value > 127 else value

    def boolean(self) -> bool:
        return self.buffer[self._skip(1)] != 0

    def int16(self) -> int:
        value: int = _INT16.unpack_from(self.buffer, self._skip(2))[0]
        return value

    def uint16(self) -> int:
        value: int = _UINT16.unpack_from(self.buffer, self._skip(2))[0]
        return value

    def int32(self) -> int:
        value: int = _INT32.unpack_from(self.buffer, self._skip(4))[0]
        return value

    def int64(self) -> int:
        value: int = _INT64.unpack_from(self.buffer, self._skip(8))[0]
        return value

    def float64(self) -> float:
        value: float = _FLOAT64.unpack_from(self.buffer, self._skip(8))[0]
        return value

    def uvarint(self) -> int:
        value: int = self.buffer[self._skip(1)]
        if value < 0x80:
            return value
        value &= 0x7F
        for shift in range(7, 7 * UVARINT_BYTES_MAX, 7):
            byte = self.buffer[self._skip(1)]
            value |= (byte & 0x7F) << shift
            if byte < 0x80:
                return value
        raise WireError(f"a varint of more than {UVARINT_BYTES_MAX} bytes")

    def uuid(self) -> UUID | None:
        """Reads an id. Returns None for the zero id, which stands for none."""
        data = self.raw(16)
        return None if data == _ZERO_ID else uuid_of(data)

    # --- strings and bytes -----------------------------------------------------------------------------------

    def string(self) -> str:
        return self._text(self.uvarint() - 1 if self.flexible else self.int16())

    def nullable_string(self) -> str | None:
        size = self.uvarint() - 1 if self.flexible else self.int16()
        return None if size == -1 else self._text(size)

    def _text(self, size: int) -> str:
        if size > STRING_BYTES_MAX:
            raise WireError(f"a string of {size} bytes at {self.position}; {STRING_BYTES_MAX} are allowed")
        start = self._skip(size)
        try:
            return str(self.buffer[start : start + size], "utf-8")
        except UnicodeDecodeError as error:
            raise WireError(f"a string at {start} is not UTF-8") from error

    def byte_string(self) -> bytes:
        return self.raw(self.length())

    def nullable_byte_string(self) -> bytes | None:
        size = self.length()
        return None if size == -1 else self.raw(size)

    def extent(self) -> tuple[int, int]:
        """Returns where a byte string begins and ends, without a copy; (-1, -1) for null."""
        size = self.length()
        if size == -1:
            return -1, -1
        start = self._skip(size)
        return start, start + size

    def raw(self, size: int) -> bytes:
        """Returns the next `size` bytes."""
        start = self._skip(size)
        return bytes(self.buffer[start : start + size])

    def view(self, size: int) -> memoryview:
        """Returns the next `size` bytes, without a copy."""
        start = self._skip(size)
        return memoryview(self.buffer)[start : start + size]

    # --- arrays and tagged fields ----------------------------------------------------------------------------

    def length(self) -> int:
        """Reads the length before a byte string or an array; -1 for null."""
        return self.uvarint() - 1 if self.flexible else self.int32()

    def count(self) -> int:
        """Reads the number of elements of an array, which must not be null."""
        return self._pay_for(self.length())

    def nullable_count(self) -> int:
        """Reads the number of elements of an array; -1 for null."""
        count = self.length()
        return -1 if count == -1 else self._pay_for(count)

    def _pay_for(self, count: int) -> int:
        """Returns `count` if the remaining bytes can hold this many elements of at least one byte each."""
        if not 0 <= count <= len(self.buffer) - self.position:
            raise WireError(f"{count} elements of an array do not fit the {self.remaining} bytes that follow")
        self._elements += count
        if self._elements > self._elements_max:
            self._raise_limit()
        return count

    def _raise_limit(self) -> None:
        client_limit, self._client_limit = self._client_limit, None
        if client_limit is not None:
            self._elements_max = client_limit()
        if self._elements > self._elements_max:
            permissions = (
                "; that limit grows with the client's permissions" if self._elements_max < ELEMENTS_MAX else ""
            )
            raise WireError(
                f"more array elements and tagged fields than one message may have ({self._elements_max}{permissions})"
            )

    def array[T](self, read: Callable[[], T]) -> tuple[T, ...]:
        """Reads an array, each element of which `read` takes from this reader."""
        return tuple([read() for _ in range(self.count())])

    def int32_array(self) -> tuple[int, ...]:
        """Reads an array of int32 at once, as partition numbers may come by the thousand."""
        count = self.count()
        return struct.unpack(f">{count}i", self.raw(4 * count))

    def tag_count(self) -> int:
        """Reads the number of tagged fields.

        They take two bytes each: a request full of them would be read for minutes.
        """
        count = self.uvarint()
        return self._pay_for(count) if count else 0

    def tagged_fields(self) -> dict[int, bytes]:
        """Reads the tagged fields, and returns them by tag. Classic versions have none."""
        if not self.flexible:
            return {}
        return {self.uvarint(): self.raw(self.uvarint()) for _ in range(self.tag_count())}

    def skip_tags(self) -> None:
        """Passes over tagged fields, which classic versions do not have."""
        if not self.flexible:
            return
        position = self.position
        if position < len(self.buffer) and self.buffer[position] == 0:  # nearly every structure has none
            self.position = position + 1
            return
        for _ in range(self.tag_count()):
            self.uvarint()
            self._skip(self.uvarint())


class WireWriter:
    """Appends one value after the other.

    Texts that do not fit raise WireError; numbers that do not fit raise struct.error, as only a bug can write them.
    """

    __slots__ = ("_data", "_parts", "flexible")

    def __init__(self, flexible: bool = False) -> None:
        self.flexible = flexible
        self._data = bytearray()
        self._parts: list[Buffer] = []

    def pack(self, form: struct.Struct, *values: int) -> None:
        """Writes several numbers at once."""
        self._data += form.pack(*values)

    def int8(self, value: int) -> None:
        self._data += _INT8.pack(value)

    def int16(self, value: int) -> None:
        self._data += _INT16.pack(value)

    def int32(self, value: int) -> None:
        self._data += _INT32.pack(value)

    def int64(self, value: int) -> None:
        self._data += _INT64.pack(value)

    def uuid(self, value: UUID | None) -> None:
        self._data += _ZERO_ID if value is None else value.bytes

    def raw(self, data: Buffer) -> None:
        """Writes bytes without a length."""
        self._data += data

    def string(self, value: str) -> None:
        self._data += encoded_string(value, self.flexible)

    def nullable_string(self, value: str | None) -> None:
        self._data += encoded_nullable_string(value, self.flexible)

    def byte_string(self, data: Buffer) -> None:
        self.count(len(data))
        self._data += data

    def nullable_byte_string(self, data: bytes | None) -> None:
        if data is None:
            self.count(-1)
        else:
            self.byte_string(data)

    def records(self, data: Buffer) -> None:
        """Writes a byte string that `parts` hands out as it is, without a copy."""
        self._data += uvarint(len(data) + 1) if self.flexible else _INT32.pack(len(data))
        if data:
            self._parts += (self._data, data)
            self._data = bytearray()

    def count(self, value: int) -> None:
        """Writes the number of elements of the array that follows, or bytes of the byte string; -1 for null."""
        self._data += uvarint(value + 1) if self.flexible else _INT32.pack(value)

    def array[T](self, values: Collection[T], write: Callable[[T], None]) -> None:
        """Writes an array, each element of which `write` adds to this writer."""
        self.count(len(values))
        for value in values:
            write(value)

    def int32_array(self, values: Collection[int]) -> None:
        """Writes an array of int32 at once."""
        self.count(len(values))
        self._data += struct.pack(f">{len(values)}i", *values)

    def tags(self, fields: Sequence[bytes] = NO_TAGS) -> None:
        """Writes tagged fields, each made by `tagged`, in the order of their tags; nothing in classic versions."""
        if self.flexible:
            self._data += uvarint(len(fields))
            for field in fields:
                self._data += field

    def getvalue(self) -> bytes:
        """Returns everything written, if there were no `records`."""
        return bytes(self._data)

    def parts(self) -> Sequence[Buffer]:
        """Returns everything written, in pieces."""
        self._parts.append(self._data)
        return self._parts


@lru_cache(maxsize=1024)
def uuid_of(data: bytes) -> UUID:
    """Returns the id with these 16 bytes.

    Requests name the same few topics again and again, and a `UUID` is slow to make.
    """
    return UUID(bytes=data)


def encoded_string(value: str, flexible: bool = False) -> bytes:
    """Returns a string with its length.

    :raises WireError: it is too long, or no valid Unicode.
    """
    try:
        data = value.encode()
    except UnicodeEncodeError:
        raise WireError(f"{value!r} cannot be written as UTF-8") from None
    size = len(data)
    if size > STRING_BYTES_MAX:
        raise WireError(f"a string of {size} bytes is longer than the {STRING_BYTES_MAX} allowed")
    return (uvarint(size + 1) if flexible else _INT16.pack(size)) + data


def encoded_nullable_string(value: str | None, flexible: bool = False) -> bytes:
    """Returns a string with its length, or null for None."""
    if value is None:
        return b"\0" if flexible else b"\xff\xff"
    return encoded_string(value, flexible)


def encoded_count(count: int, flexible: bool = False) -> bytes:
    """Encodes the length that precedes an array or a byte string; -1 for null."""
    return uvarint(count + 1) if flexible else _INT32.pack(count)


def tagged(tag: int, data: bytes) -> bytes:
    """Returns one tagged field, as `WireWriter.tags` takes it."""
    return uvarint(tag) + uvarint(len(data)) + data


def uvarint(value: int) -> bytes:
    """Returns a number of 0 or more as an unsigned varint: seven bits to a byte, the lowest first, as Protobuf has them
    too.
    """
    if 0 <= value < 0x80:
        return _UVARINTS_OF_ONE_BYTE[value]
    out = bytearray()
    while value > 0x7F:
        out.append(value & 0x7F | 0x80)
        value >>= 7
    out.append(value)
    return bytes(out)
