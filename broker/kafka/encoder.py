"""Encodes responses from the dataclasses that kio generated from Kafka's schemas. Pure.

The encoder for a message in one version is built on first use. It writes the same bytes as kio's own, which takes
several times as long: that one makes a buffer for each structure, and writes each number separately.

Only a bug can put a value into a response that does not fit its field, so the exception for that is not specified.
"""

import dataclasses
import struct
from collections.abc import Callable, Iterable
from functools import cache
from itertools import repeat, starmap
from operator import attrgetter
from typing import Any, Final, get_args, get_origin

from ...proto.kafka_types import encoded_count, tagged, uvarint
from .decoder import LONG_ARRAY, NUMBER_FORMATS, field_runs, struct_of, without_none

type Encode = Callable[[Any], bytes]
type EncodeColumn = Callable[[Any], Iterable[bytes]]
"""Takes the structures of an array, and encodes the same fields of each one."""

_FORMATS: Final = {**NUMBER_FORMATS, "error_code": "h"}
_NO_TAGGED_FIELDS: Final = b"\0"  # their count
_INT16: Final = struct.Struct(">h")
_INT32: Final = struct.Struct(">i")
_INT64: Final = struct.Struct(">q")
_CONVERTED: Final[dict[str, Encode]] = {
    "uuid": lambda value: bytes(16) if value is None else value.bytes,
    "timedelta_i32": lambda value: _INT32.pack(round(value.total_seconds() * 1000)),
    "timedelta_i64": lambda value: _INT64.pack(round(value.total_seconds() * 1000)),
    "datetime_i64": lambda value: _INT64.pack(-1 if value is None else round(value.timestamp() * 1000)),
}


@cache
def entity_encoder(kind: Any) -> Encode:
    """Returns the function that encodes a message of kio's class `kind`, or a part of a message."""
    flexible: bool = kind.__flexible__
    steps = [_run_encoder(run, flexible) for run in field_runs(kind, _FORMATS)]
    tagged_fields = _tagged_fields(kind)
    if tagged_fields:
        steps.append(_tags_encoder(tagged_fields))
    ending = _NO_TAGGED_FIELDS if flexible and not tagged_fields else b""

    def encode_entity(entity: Any) -> bytes:
        data = b""
        for step in steps:
            data += step(entity)
        return data + ending

    return encode_entity


def _run_encoder(run: list[dataclasses.Field[Any]], flexible: bool) -> Encode:
    """Returns a function that takes an entity, and encodes one of its `field_runs`."""
    select: Any = attrgetter(*[field.name for field in run])
    if len(run) > 1:
        pack = struct_of(run, _FORMATS).pack
        return lambda entity: pack(*select(entity))
    encode = _field_encoder(run[0], flexible)
    return lambda entity: encode(select(entity))


@cache
def _table_encoder(kind: Any) -> Encode:
    """Returns a function that encodes the structures of an array by columns, so that the loops run in C.

    The array must not be empty.
    """
    flexible: bool = kind.__flexible__
    columns = [_column_encoder(run, flexible) for run in field_runs(kind, _FORMATS)]
    tagged_fields = _tagged_fields(kind)
    if tagged_fields:
        encode_tags = _tags_encoder(tagged_fields)
        columns.append(lambda entities: map(encode_tags, entities))
    ending = _NO_TAGGED_FIELDS if flexible and not tagged_fields else b""

    def encode_table(entities: Any) -> bytes:
        cells = [column(entities) for column in columns]
        rows = cells[0] if len(cells) == 1 else map(b"".join, zip(*cells, strict=True))
        return ending.join(rows) + ending

    return encode_table


def _column_encoder(run: list[dataclasses.Field[Any]], flexible: bool) -> EncodeColumn:
    """Like `_run_encoder`, for all structures of an array."""
    select: Any = attrgetter(*[field.name for field in run])
    if len(run) > 1:
        pack = struct_of(run, _FORMATS).pack
        return lambda entities: starmap(pack, map(select, entities))
    encode = _field_encoder(run[0], flexible)
    if run[0].metadata.get("kafka_type") != "string" or get_origin(without_none(run[0].type)[0]) is tuple:
        return lambda entities: map(encode, map(select, entities))

    def encode_strings(entities: Any) -> Iterable[bytes]:
        strings = list(map(select, entities))
        are_equal = strings.count(strings[0]) == len(strings)  # as the metadata of commits and error messages often are
        return repeat(encode(strings[0]), len(strings)) if are_equal else map(encode, strings)

    return encode_strings


def _tagged_fields(kind: Any) -> dict[int, dataclasses.Field[Any]]:
    return {field.metadata["tag"]: field for field in dataclasses.fields(kind) if "tag" in field.metadata}


def _tags_encoder(fields: dict[int, dataclasses.Field[Any]]) -> Encode:
    """Returns a function that takes an entity, and encodes the tagged fields that differ from their defaults."""
    entries: list[tuple[int, str, Any, Encode]] = []
    for number in sorted(fields):
        field: Any = fields[number]
        field_default = field.type() if field.default is dataclasses.MISSING else field.default
        entries.append((number, field.name, field_default, _field_encoder(field, flexible=True)))

    def encode_tags(entity: Any) -> bytes:
        present = []
        for tag, name, default, encode in entries:
            value = getattr(entity, name)
            if value != default:
                present.append(tagged(tag, encode(value)))
        return uvarint(len(present)) + b"".join(present)

    return encode_tags


def _field_encoder(field: dataclasses.Field[Any], flexible: bool) -> Encode:
    kind, nullable = without_none(field.type)
    kafka_type: str | None = field.metadata.get("kafka_type")
    if get_origin(kind) is tuple:
        element_kind, _ = without_none(get_args(kind)[0])
        encode = _value_encoder(element_kind, kafka_type, flexible, nullable=False)
        return _array_encoder(encode, _table_encoder(element_kind) if kafka_type is None else None, flexible)
    return _value_encoder(kind, kafka_type, flexible, nullable)


def _value_encoder(kind: Any, kafka_type: str | None, flexible: bool, nullable: bool) -> Encode:
    if kafka_type is None:
        return _nullable_entity(entity_encoder(kind)) if nullable else entity_encoder(kind)
    if kafka_type in _FORMATS:
        return struct.Struct(">" + _FORMATS[kafka_type]).pack
    if kafka_type in ("string", "bytes", "records"):
        return _sized_encoder(kafka_type == "string", flexible, nullable)
    return _CONVERTED[kafka_type]


def _sized_encoder(is_text: bool, flexible: bool, nullable: bool) -> Encode:
    """Returns a function that encodes a string or a byte string, with its length."""
    classic_length = _INT16 if is_text else _INT32
    null = uvarint(0) if flexible else classic_length.pack(-1)
    empty = uvarint(1) if flexible else classic_length.pack(0)

    def encode_sized(value: Any) -> bytes:
        if value is None and nullable:
            return null
        if is_text and value == "":
            return empty
        data: bytes = value.encode() if is_text else bytes(value)
        length = uvarint(len(data) + 1) if flexible else classic_length.pack(len(data))
        return length + data

    return encode_sized


def _array_encoder(encode: Encode, encode_table: Encode | None, flexible: bool) -> Encode:
    def encode_array(elements: Any) -> bytes:
        if elements is None:
            return encoded_count(-1, flexible)
        count = len(elements)
        if count >= LONG_ARRAY and encode_table is not None:
            return encoded_count(count, flexible) + encode_table(elements)
        return encoded_count(count, flexible) + b"".join([encode(element) for element in elements])

    return encode_array


def _nullable_entity(encode: Encode) -> Encode:
    """Encodes a nullable struct: a byte in front of it says whether it is null (KIP-893)."""
    return lambda entity: b"\xff" if entity is None else b"\x01" + encode(entity)
