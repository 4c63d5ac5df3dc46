"""Groups keys or values by the schema that they name: `schemas/wire_format.py` for whole columns."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from ..schemas.protobuf.wire import read_indexes
from ..schemas.wire_format import Part, SchemaId, header_name, unframe

_MAGIC_BYTE: Final = b"\0"
_ID_BYTES: Final = 5  # the magic byte, and the id in four bytes
_FIRST_MESSAGE: Final = b"\0"  # the short form of the indexes (0,)

# A Protobuf record begins with a count and that many indexes, all as zigzag varints, so the count's byte is twice the
# count. A regular expression cannot count, and therefore has one alternative for each count.
_INDEX: Final = r"(?:[\x80-\xff]?[\x00-\x7f])"
_COUNTED_INDEXES: Final = "|".join(rf"\x{2 * count:02x}{_INDEX}{{{count}}}" for count in range(16))
_INDEXES: Final = f"(?P<all>^(?:{_COUNTED_INDEXES}))"


class Group(NamedTuple):
    """Some rows of a batch, with their bytes."""

    rows: pa.Array
    """The numbers of the rows in their batch."""
    data: pa.Array
    """The bytes of each row's key or value."""

    def without_prefix(self, length: int) -> Group:
        """Returns the same rows without their first `length` bytes."""
        return Group(self.rows, pc.binary_replace_slice(self.data, 0, length, b""))

    def with_prefix(self, prefix: bytes) -> Group:
        """Returns the same rows with `prefix` in front of their bytes."""
        return Group(self.rows, pc.binary_replace_slice(self.data, 0, 0, prefix))

    def split_by(self, tags: pa.Array) -> Iterator[tuple[bytes | None, Group]]:
        """Yields each distinct tag with its rows, which keep their order. `tags` has bytes or null for each row."""
        encoded = pc.dictionary_encode(tags, null_encoding="encode")
        ordered = self
        if len(encoded.dictionary) > 1:
            order = pc.sort_indices(encoded.indices)
            ordered = Group(self.rows.take(order), self.data.take(order))

        # Both the dictionary and the counts are in the order in which the tags first appear.
        counts = pc.value_counts(encoded.indices).field("counts")
        start = 0
        for tag, count in zip(encoded.dictionary.to_pylist(), counts.to_pylist(), strict=True):
            yield tag, Group(ordered.rows.slice(start, count), ordered.data.slice(start, count))
            start += count


class SchemaGroup(NamedTuple):
    """Rows that name the same schema, or that name none."""

    schema_id: SchemaId | None
    payload: Group
    """The rows with the bytes that follow the id."""
    whole: Group
    """The same rows with their bytes as they are stored."""


def by_schema(raw: pa.RecordBatch, part: Part) -> Iterator[SchemaGroup]:
    """Groups the keys or the values by the schema id in their header or their first bytes. Nulls are left out."""
    rows = pa.arange(0, raw.num_rows)
    data = raw[f"_{part}"]
    if data.null_count:
        rows = rows.filter(data.is_valid())
        data = data.drop_null()
    if not len(rows):
        return

    name = header_name(part)
    for header, group in _by_header(Group(rows, data), raw["_headers"], name):
        if framed := unframe(b"", [(name, header)], part):
            # For Protobuf, the header also has the message's indexes, which the payload must begin with.
            yield SchemaGroup(framed.schema_id, payload=group.with_prefix(framed.data), whole=group)
        else:
            yield from _by_prefix(group, part)


def _by_header(group: Group, header_lists: pa.ListArray, name: str) -> Iterator[tuple[bytes | None, Group]]:
    """Groups rows by the value of a header. `header_lists` has the headers of each row in the whole batch."""
    headers = header_lists.flatten()
    has_name = pc.equal(headers.field("name"), name)
    if not has_name.true_count:
        yield None, group
        return

    # Both are reversed, because the last header of a record counts, and `index_in` finds the first.
    header_rows = pc.list_parent_indices(header_lists).filter(has_name)[::-1]
    header_values = headers.field("value").filter(has_name)[::-1]
    value_of_each_row = header_values.take(pc.index_in(group.rows, header_rows))
    yield from group.split_by(value_of_each_row)


def _by_prefix(group: Group, part: Part) -> Iterator[SchemaGroup]:
    """Groups rows by the schema id in their first bytes."""
    has_magic_byte = pc.starts_with(group.data, _MAGIC_BYTE)
    prefixes = pc.if_else(has_magic_byte, pc.binary_slice(group.data, 0, _ID_BYTES), b"")
    for prefix, subgroup in group.split_by(prefixes):
        if framed := unframe(prefix, (), part):
            yield SchemaGroup(framed.schema_id, payload=subgroup.without_prefix(_ID_BYTES), whole=subgroup)
        else:
            yield SchemaGroup(None, payload=subgroup, whole=subgroup)


def by_message(group: Group) -> Iterator[tuple[tuple[int, ...], Group]]:
    """Yields the indexes of each Protobuf message, and its rows with the bytes that follow the indexes.

    Rows that do not begin with valid indexes get an empty tuple.
    """
    if pc.starts_with(group.data, _FIRST_MESSAGE).false_count == 0:
        yield (0,), group.without_prefix(len(_FIRST_MESSAGE))
        return

    (prefixes,) = pc.extract_regex(group.data, _INDEXES).flatten()
    for prefix, subgroup in group.split_by(prefixes):
        encoded_indexes = prefix or b""
        try:
            indexes, _ = read_indexes(encoded_indexes)
        except ValueError:
            yield (), subgroup
        else:
            yield indexes, subgroup.without_prefix(len(encoded_indexes))
