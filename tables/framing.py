"""Groups keys or values by the schema that they name: `schemas/wire_format.py` for whole columns."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from ..schemas.protobuf.wire import read_indexes
from ..schemas.wire_format import Part, SchemaId, header_name, unframe

_ID_BYTES: Final = 5
_INDEX: Final = r"(?:[\x80-\xff]?[\x00-\x7f])"
_INDEXES: Final = "(?P<all>^(?:" + "|".join(rf"\x{2 * count:02x}{_INDEX}{{{count}}}" for count in range(16)) + "))"


class Group(NamedTuple):
    """Some rows of a batch, with their bytes."""

    rows: pa.Array
    data: pa.Array

    def after(self, length: int) -> Group:
        return Group(self.rows, pc.binary_replace_slice(self.data, 0, length, b""))

    def by(self, tags: pa.Array) -> Iterator[tuple[bytes | None, Group]]:
        """Yields each distinct tag with its rows, which keep their order."""
        encoded = pc.dictionary_encode(tags, null_encoding="encode")
        ordered, start = self, 0
        if len(encoded.dictionary) > 1:
            order = pc.sort_indices(encoded.indices)
            ordered = Group(self.rows.take(order), self.data.take(order))
        counts = pc.value_counts(encoded.indices).field("counts")
        for tag, count in zip(encoded.dictionary.to_pylist(), counts.to_pylist(), strict=True):
            yield tag, Group(ordered.rows.slice(start, count), ordered.data.slice(start, count))
            start += count


def by_schema(raw: pa.RecordBatch, part: Part) -> Iterator[tuple[SchemaId | None, Group, Group]]:
    """Yields an id, the rows with their bytes after it, and the same rows with all their bytes. Nulls are left out."""
    name, everything = header_name(part), Group(pa.arange(0, raw.num_rows), raw[f"_{part}"])
    if everything.data.null_count:
        everything = Group(everything.rows.filter(everything.data.is_valid()), everything.data.drop_null())
    if not len(everything.rows):
        return
    headers = raw["_headers"].flatten()
    is_id = pc.equal(headers.field("name"), name)
    groups: Iterator[tuple[bytes | None, Group]] = iter([(None, everything)])
    if is_id.true_count:  # reversed, because the last header of a record counts
        owners = pc.list_parent_indices(raw["_headers"]).filter(is_id)[::-1]
        groups = everything.by(headers.field("value").filter(is_id)[::-1].take(pc.index_in(everything.rows, owners)))
    for header, group in groups:
        if framed := unframe(b"", [(name, header)], part):
            yield framed.schema_id, Group(group.rows, pc.binary_replace_slice(group.data, 0, 0, framed.data)), group
            continue
        prefixes = pc.if_else(pc.starts_with(group.data, b"\0"), pc.binary_slice(group.data, 0, _ID_BYTES), b"")
        for prefix, same in group.by(prefixes):
            framed = unframe(prefix, (), part)
            yield (framed.schema_id, same.after(_ID_BYTES), same) if framed else (None, same, same)


def by_message(group: Group) -> Iterator[tuple[tuple[int, ...], Group]]:
    """Yields the indexes of a Protobuf message, and the rows with their bytes after them. () if they are not valid."""
    if pc.starts_with(group.data, b"\0").false_count == 0:
        yield (0,), group.after(1)
        return
    for prefix, same in group.by(pc.extract_regex(group.data, _INDEXES).flatten()[0]):
        try:
            yield read_indexes(prefix or b"")[0], same.after(len(prefix or b""))
        except ValueError:
            yield (), same
