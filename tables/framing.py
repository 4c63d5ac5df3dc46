"""Groups keys or values by the schema that they name: `schemas/wire_format.py` for whole columns."""

from collections import defaultdict
from collections.abc import Iterator
from typing import Final, NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from ..schemas.protobuf.wire import read_indexes
from ..schemas.wire_format import Part, SchemaId, header_name, unframe
from .formats.binary import content_and_offsets
from .formats.connect_json import START, head_of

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

    def filter(self, is_kept: pa.Array) -> Group:
        """Returns the rows for which `is_kept` is true."""
        return Group(self.rows.filter(is_kept), self.data.filter(is_kept))

    def without_prefix(self, length: int) -> Group:
        """Returns the same rows without their first `length` bytes."""
        return Group(self.rows, pc.binary_replace_slice(self.data, 0, length, b""))

    def with_prefix(self, prefix: bytes) -> Group:
        """Returns the same rows with `prefix` in front of their bytes."""
        return Group(self.rows, pc.binary_replace_slice(self.data, 0, 0, prefix))

    def split_by(self, tags: pa.Array) -> Iterator[tuple[bytes | None, Group]]:
        """Yields each distinct tag with its rows, which keep their order. `tags` has bytes or null for each row."""
        if tags.null_count == len(tags):
            yield None, self
            return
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
    for header, group in Group(rows, data).split_by(last_header(raw, name).take(rows)):
        if framed := unframe(b"", [(name, header)], part):
            # For Protobuf, the header also has the message's indexes, which the payload must begin with.
            yield SchemaGroup(framed.schema_id, payload=group.with_prefix(framed.data), whole=group)
        else:
            yield from _by_prefix(group, part)


def last_header(raw: pa.RecordBatch, name: str) -> pa.BinaryArray:
    """Returns for each record the value of its last header with this name, or null."""
    headers = raw["_headers"].flatten()
    has_name = pc.equal(headers.field("name"), name)
    if not has_name.true_count:
        return pa.nulls(len(raw), pa.binary())

    # Both are reversed, because `index_in` finds the first.
    header_rows = pc.list_parent_indices(raw["_headers"]).filter(has_name)[::-1]
    header_values = headers.field("value").filter(has_name)[::-1]
    return header_values.take(pc.index_in(pa.arange(0, len(raw)), header_rows))


def _by_prefix(group: Group, part: Part) -> Iterator[SchemaGroup]:
    """Groups rows by the schema id in their first bytes."""
    has_magic_byte = pc.starts_with(group.data, _MAGIC_BYTE)
    prefixes = pc.if_else(has_magic_byte, pc.binary_slice(group.data, 0, _ID_BYTES), b"")
    for prefix, subgroup in group.split_by(prefixes):
        if framed := unframe(prefix, (), part):
            yield SchemaGroup(framed.schema_id, payload=subgroup.without_prefix(_ID_BYTES), whole=subgroup)
        else:
            yield SchemaGroup(None, payload=subgroup, whole=subgroup)


def by_connect_schema(group: Group) -> Iterator[tuple[bytes | None, Group]]:
    """Groups the records of Kafka Connect's JSON by what comes before their payload, and yields only the payloads.

    All other records come last, with None and as they are.
    """
    if common_head := _common_head(group.data):
        yield common_head, Group(group.rows, pc.binary_slice(group.data, len(common_head), -1))
        return

    candidates = pc.indices_nonzero(pc.match_substring_regex(group.data, START + r"\{"))
    by_head: dict[bytes, dict[int, bytes]] = defaultdict(dict)
    head = None
    buffer, offsets = content_and_offsets(group.data)
    content = memoryview(buffer)
    for index in candidates.to_pylist():
        record = content[offsets[index] : offsets[index + 1]].tobytes()  # one at a time, to stay in the cache
        if head is None or not record.startswith(head):
            head = head_of(record)
        if head and (rest := record[len(head) :].rstrip()).endswith(b"}"):
            by_head[head][index] = rest[:-1]

    for head, payloads in by_head.items():
        rows = group.rows.take(pa.array(payloads.keys(), pa.int64()))
        yield head, Group(rows, pa.array(payloads.values(), pa.binary()))
    if by_head:
        taken = pa.array([index for payloads in by_head.values() for index in payloads], pa.int64())
        group = group.filter(pc.invert(pc.is_in(pa.arange(0, len(group.rows)), taken)))
    if len(group.rows):
        yield None, group


def _common_head(records: pa.BinaryArray) -> bytes | None:
    """Returns what comes before the payload if that is the same in all records, and only a brace comes after it."""
    head = head_of(records[0].as_py()) if len(records) else None
    if head is None or pc.and_(pc.starts_with(records, head), pc.ends_with(records, b"}")).false_count:
        return None
    return head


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
