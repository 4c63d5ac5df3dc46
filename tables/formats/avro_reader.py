"""The loop over Avro's bytes. It is compiled if the install can do that. Pure.

There is one node for each place in a schema. A node only notes where its values are, as 64-bit integers, and `avro.py`
makes Arrow arrays of these notes. The checks that Arrow can do for a whole array, such as UTF-8, are left to it.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING, override

from librt.strings import BytesWriter, write_i64_le

from ...schemas.schema import InvalidRecordError

if TYPE_CHECKING:
    from mypy_extensions import i64


class Cursor:
    """A position in the joined bytes of many records. `end` and `items_left` are the limits of the current record."""

    def __init__(self, data: bytes) -> None:
        self.data = data
        self.position: i64 = 0
        self.end: i64 = 0
        self.items_left: i64 = 0

    def read_all(self, root: Node, offsets: list[int], empty_items_max: i64) -> dict[int, str]:
        """Lets `root` read every record, and returns the problem of each malformed one by its index.

        `offsets` are those of an Arrow array, and the first of them stands for the start of the data.
        If there is a problem, the nodes have noted a part of that record, so their notes must not be used.
        """
        problems: dict[int, str] = {}
        first: i64 = offsets[0]
        for index in range(1, len(offsets)):
            self.end = offsets[index] - first
            self.items_left = self.end - self.position + empty_items_max
            try:
                root.read(self)
            except InvalidRecordError as error:
                problems[index - 1] = str(error)
            else:
                if self.position != self.end:
                    problems[index - 1] = "it has more bytes than its schema says"
            self.position = self.end
        return problems

    def long(self, path: str) -> i64:
        """Reads a zigzag varint. The sign is kept apart, so that 63 bits are enough for the rest."""
        if self.position >= self.end:
            raise InvalidRecordError(f"{path} is truncated")
        byte: i64 = self.data[self.position]
        self.position += 1
        sign = byte & 1
        number = (byte & 0x7F) >> 1
        shift: i64 = 6
        while byte > 0x7F:
            if self.position >= self.end:
                raise InvalidRecordError(f"{path} is truncated")
            byte = self.data[self.position]
            self.position += 1
            if shift == 62 and byte > 1:
                raise InvalidRecordError(f"{path} has a number of more than 64 bits")
            number |= (byte & 0x7F) << shift
            shift += 7
        return number ^ -sign


class Node:
    """Reads a record, and only counts. Without children, it reads a null."""

    def __init__(self, path: str, children: list[Node], size: int = 0) -> None:
        self.path = path
        self.children = children
        self.size: i64 = size
        self.count: i64 = 0
        self.notes = BytesWriter()

    def read(self, cursor: Cursor) -> None:
        self.count += 1
        for child in self.children:
            child.read(cursor)


class Longs(Node):
    """Notes each number."""

    @override
    def read(self, cursor: Cursor) -> None:
        self.count += 1
        write_i64_le(self.notes, cursor.long(self.path))


class Spans(Node):
    """Notes the start and the end of each value. If `size` is -1, each value begins with its size."""

    @override
    def read(self, cursor: Cursor) -> None:
        size = cursor.long(self.path) if self.size < 0 else self.size
        if size < 0 or size > cursor.end - cursor.position:
            raise InvalidRecordError(f"{self.path} is truncated, or has a wrong length")
        self.count += 1
        write_i64_le(self.notes, cursor.position)
        cursor.position += size
        write_i64_le(self.notes, cursor.position)


class Branches(Node):
    """Notes which branch of a union each value has."""

    @override
    def read(self, cursor: Cursor) -> None:
        index = cursor.long(self.path)
        if index < 0 or index >= len(self.children):
            raise InvalidRecordError(f"{self.path} has a branch that its schema does not have")
        self.count += 1
        write_i64_le(self.notes, index)
        self.children[index].read(cursor)


class Blocks(Node):
    """Notes the number of items up to the end of each array or map. A map's children read a key and a value."""

    @override
    def read(self, cursor: Cursor) -> None:
        while left := cursor.long(self.path):
            if left > cursor.items_left or left < -cursor.items_left:
                raise InvalidRecordError(f"{self.path} claims too many items")
            if left < 0:
                left = -left
                cursor.long(self.path)  # the size of the block
            cursor.items_left -= left
            while left:
                for child in self.children:
                    child.read(cursor)
                left -= 1
        self.count += 1
        write_i64_le(self.notes, self.children[0].count)


class Texts(Node):
    """Keeps the values that `AvroCodec.decode_at` reads."""

    def __init__(self, path: str, decode_at: Callable[[bytes, int, int], tuple[object, int, int]]) -> None:
        super().__init__(path, [])
        self.decode_at = decode_at
        self.values: list[object] = []
        # `decode_at` gets only the rest of the current record, or a record's problem would depend on the next one.
        self.rest = b""
        self.rest_start: i64 = 0

    @override
    def read(self, cursor: Cursor) -> None:
        if self.rest_start + len(self.rest) != cursor.end:
            self.rest = cursor.data[cursor.position : cursor.end]
            self.rest_start = cursor.position
        value, end, cursor.items_left = self.decode_at(self.rest, cursor.position - self.rest_start, cursor.items_left)
        cursor.position = self.rest_start + end
        self.count += 1
        self.values.append(value)
