"""The columns of a Protobuf message, and their conversion from and to the arrays of its plain schema.

The *plain* schema has the same wire format as the user's, but only scalars, lists and structs. Its first message is
`M0`, and each field is named for its number, such as `f1`. Arrow's functions make enums, maps and times of those.
"""

import json
import re
from collections.abc import Callable
from typing import Any, Final, NamedTuple

import pyarrow as pa
import pyarrow.compute as pc
from google.protobuf.descriptor_pb2 import FileDescriptorProto

from ...schemas.protobuf.descriptors import Field, is_map, scalar_name
from ...schemas.protobuf.records import MessageCodec
from ...schemas.schema import InvalidRecordError, InvalidSchemaError
from . import NUMBER
from .casts import cast, fields_of, has_repeated_keys, lists_of, require, unpacked


class TimeType(NamedTuple):
    """The Arrow type for one of Protobuf's messages for time, and the range that the message allows."""

    type: pa.DataType
    seconds_min: int
    seconds_max: int


FIELDS_MAX: Final = 5_000  # of all structs together: a few messages that use each other can expand to millions
TIMES: Final = {
    "google.protobuf.Timestamp": TimeType(pa.timestamp("us", "UTC"), -62_135_596_800, 253_402_300_799),
    "google.protobuf.Duration": TimeType(pa.duration("us"), -315_576_000_000, 315_576_000_000),
}
# Protobuf has no types for these. `schema_for` defines a message with one field for each, which is known by its name.
OWN_TYPES: Final = {
    "KlammEpochDays": pa.date32(),
    "KlammLocalEpochMicros": pa.timestamp("us"),
    "KlammMicrosOfDay": pa.time64("us"),
}
_WRAPPER: Final = re.compile(rf"google\.protobuf\.\w+Value|{'|'.join(OWN_TYPES)}|KlammList\d+|KlammDecimal(\d+)_(\d+)")
_NO_NULL: Final = "has a null, which Protobuf cannot hold there; replace it, for example with fill_null"
_JSON: Final = ("google.protobuf.Struct", "google.protobuf.Value", "google.protobuf.ListValue")


class Conversion(NamedTuple):
    """Converts between the arrays of a column's `type` and those of the plain schema. Nulls stay nulls."""

    type: pa.DataType
    plain: pa.DataType
    decode: Callable[[pa.Array], pa.Array]
    encode: Callable[[pa.Array], pa.Array]


class Builder:
    """Makes the conversions for a message, and its plain schema. `outer` has the messages around the current one."""

    def __init__(self, depth: int) -> None:
        self.file = FileDescriptorProto(name="(plain)", package="klamm_plain")
        self._depth = depth
        self._field_count = 0

    def struct(self, message: Any, path: str, outer: tuple[Any, ...]) -> Conversion:
        """Adds a message to the plain schema, and returns its conversion.

        :raises OverflowError: at this depth, there are more than `FIELDS_MAX` fields
        """
        plain = self.file.message_type.add(name=f"M{len(self.file.message_type)}")
        extensions = sorted(message.file.pool.FindAllExtensions(message), key=lambda extension: extension.number)
        fields = {
            field.full_name if field.is_extension else field.name: field for field in (*message.fields, *extensions)
        }
        self._field_count += len(fields)
        if self._field_count > FIELDS_MAX:
            raise OverflowError
        oneofs = [oneof for oneof in message.oneofs if len(oneof.fields) > 1]
        for index in range(len(oneofs)):
            plain.oneof_decl.add(name=f"o{index}")
        parts = {}
        for name, field in fields.items():
            added = plain.field.add(name=f"f{field.number}", number=field.number, label=_label(field), type=field.type)
            if field.containing_oneof in oneofs:
                added.oneof_index = oneofs.index(field.containing_oneof)
            if field.is_packed:
                added.options.packed = True
            part = self._single(field, added, f"{path}.{name}", (*outer, message))
            parts[name] = _repeated(part, f"{path}.{name}", is_map(field)) if field.is_repeated else part
        return _struct(message, fields, parts, path)

    def _single(self, field: Any, plain: Any, path: str, outer: tuple[Any, ...]) -> Conversion:
        """Returns the conversion for one value of a field, and sets the type of its copy in the plain schema."""
        if field.enum_type:
            plain.type = Field.TYPE_INT32
            return _enum(field.enum_type, path)
        if (message := field.message_type) is None:
            alias = re.sub("^sfixed|^sint", "int", scalar_name(field.type))
            scalar = pa.type_for_alias(alias.replace("fixed", "uint").replace("bytes", "binary"))
            return Conversion(scalar, scalar, lambda plain: plain, lambda values: cast(values, scalar, path))
        is_too_deep = len(outer) >= self._depth and message.file.package != "google.protobuf"
        if not is_map(field) and (message in outer or is_too_deep or message.full_name in _JSON):
            if field.type == Field.TYPE_GROUP:
                raise InvalidSchemaError(f"{path} would be JSON text, which is not supported for a group")
            plain.type_name = f".{message.full_name}"
            return _json(message, path)
        plain.type_name = f"M{len(self.file.message_type)}"
        struct = self.struct(message, path, outer)
        if message.full_name in TIMES:
            return _time(struct, TIMES[message.full_name], path)

        wrapper = _WRAPPER.fullmatch(message.full_name)
        if wrapper is None or len(message.fields) != 1:
            return struct
        precision, scale = wrapper.groups()
        if precision:
            decimal = pa.decimal128 if int(precision) <= 38 else pa.decimal256
            return _wrapper(struct, decimal(int(precision), int(scale)), path)
        return _wrapper(struct, OWN_TYPES.get(message.full_name), path)


def _label(field: Any) -> str:
    if field.is_repeated:
        return "LABEL_REPEATED"
    return "LABEL_REQUIRED" if field.is_required else "LABEL_OPTIONAL"


def _empty_struct(path: str) -> Conversion:
    """Returns the conversion for a message without fields, whose column is true where the message is present."""
    plain_type = pa.struct([])

    def decode(plain: pa.Array) -> pa.Array:
        return pc.if_else(plain.is_valid(), True, None)

    def encode(values: pa.Array) -> pa.Array:
        if values.type != plain_type:
            flags = cast(values, pa.bool_(), path)
            require(pc.all(flags, min_count=0).as_py(), f"{path} must be true or null")
        return pc.if_else(values.is_valid(), pa.scalar({}, plain_type), None)

    return Conversion(pa.bool_(), plain_type, decode, encode)


def _struct(message: Any, fields: dict[str, Any], parts: dict[str, Conversion], path: str) -> Conversion:
    """Returns the conversion for a message, given the descriptor and the conversion of each field."""
    if not fields:
        return _empty_struct(path)
    plain_type = pa.struct({f"f{field.number}": parts[name].plain for name, field in fields.items()})
    typed = [pa.field(name, parts[name].type, metadata={NUMBER: str(field.number)}) for name, field in fields.items()]
    is_entry = message.GetOptions().map_entry
    # These fields cannot be null: if one is absent, it has its default.
    implicit = {name for name, field in fields.items() if is_entry or not field.has_presence}

    def decode(plain: pa.Array) -> pa.Array:
        children = dict(zip(plain.type.names, plain.flatten(), strict=True))
        arrays = []
        for name, field in fields.items():
            child = children[f"f{field.number}"]
            if name in implicit and child.null_count and not field.is_repeated:
                child = child.fill_null(_default(child.type))
            arrays.append(parts[name].decode(child))
        return pa.StructArray.from_arrays(arrays, fields=typed, mask=plain.is_null() if plain.null_count else None)

    def encode(values: pa.Array) -> pa.Array:
        given = fields_of(values, fields, path)
        arrays = {}
        for name, field in fields.items():
            child = unpacked(given.get(name, pa.nulls(len(values))), parts[name].type)
            if child.null_count > values.null_count:
                require(not field.is_required, f"{path}.{name} is required and missing")
                require(name not in given or name not in implicit, f"{path}.{name} {_NO_NULL}")
            child = parts[name].encode(child)
            if name in implicit and not is_entry and not field.is_repeated:
                # Like Google's serializer, leave defaults out, so that equal keys have equal bytes. -0.0 is no default.
                bits = child.view(f"int{child.type.bit_width}") if pa.types.is_floating(child.type) else child
                child = pc.if_else(pc.equal(bits, _default(bits.type)), None, child)
            arrays[name] = child
        for oneof in message.oneofs:
            taken = pa.repeat(False, len(values))
            for member in (arrays[field.name].is_valid() for field in oneof.fields):
                require(not pc.and_(taken, member).true_count, f"{path} has several fields of the oneof {oneof.name}")
                taken = pc.or_(taken, member)
        return pa.StructArray.from_arrays(list(arrays.values()), plain_type.names, mask=values.is_null())

    return Conversion(pa.struct(typed), plain_type, decode, encode)


def _repeated(item: Conversion, path: str, is_mapping: bool) -> Conversion:
    kind = pa.map_(item.type[0].type, item.type[1].type) if is_mapping else pa.list_(item.type)

    def decode(plain: pa.Array) -> pa.Array:
        items = item.decode(plain.values)
        lists = pa.ListArray.from_arrays(plain.offsets, items)
        if is_mapping and has_repeated_keys(lists, items.field(0)):
            return pa.array([_last_entries(row.values) for row in lists], kind)
        return pa.MapArray.from_arrays(plain.offsets, *items.flatten()) if is_mapping else lists

    def encode(values: pa.Array) -> pa.Array:
        lists = lists_of(values, path, is_map=is_mapping)
        items = unpacked(lists.values, item.type)
        require(not items.null_count, f"{path} {_NO_NULL}")
        return pa.ListArray.from_arrays(lists.offsets, item.encode(items))

    return Conversion(kind, pa.list_(item.plain), decode, encode)


def _last_entries(entries: pa.StructArray) -> list[tuple[Any, pa.Scalar]]:
    """Returns the keys and values of one map. If a key occurs twice, its last value counts."""
    keys, values = entries.flatten()
    return list(dict(zip(keys.to_pylist(), values, strict=True)).items())


def _enum(enum: Any, path: str) -> Conversion:
    def name_of(number: int) -> str:
        return str(enum.values_by_number[number].name if number in enum.values_by_number else number)

    def number_of(name: str) -> int:
        require(name in enum.values_by_name or re.fullmatch("-?[0-9]{1,10}", name), f"{path} is no {enum.name}")
        return int(enum.values_by_name[name].number if name in enum.values_by_name else name)

    def encode(values: pa.Array) -> pa.Array:
        if not pa.types.is_integer(values.type):
            values = _map_distinct(number_of, cast(values, pa.string(), path), pa.int64())
        return cast(values, pa.int32(), path)

    return Conversion(pa.string(), pa.int32(), lambda plain: _map_distinct(name_of, plain, pa.string()), encode)


def _json(message: Any, path: str) -> Conversion:
    codec = MessageCodec(message.file.pool, message.full_name)

    def to_text(data: bytes) -> str:
        return json.dumps(codec.decode(data), ensure_ascii=False, separators=(",", ":"), sort_keys=True)

    def from_text(text: str) -> bytes:
        try:
            return codec.encode(json.loads(text))
        except json.JSONDecodeError, RecursionError:
            raise InvalidRecordError(f"{path} must be JSON text") from None

    return Conversion(
        pa.string(),
        pa.binary(),
        lambda plain: _map_distinct(to_text, plain, pa.string()),
        lambda values: _map_distinct(from_text, cast(values, pa.string(), path), pa.binary()),
    )


def _time(struct: Conversion, time: TimeType, path: str) -> Conversion:
    """Returns the conversion between microseconds and a message with seconds and nanos."""
    kind = time.type

    def check(values: pa.Array, low: int, high: int) -> None:
        require(not pc.or_(pc.less(values, low), pc.greater(values, high)).true_count, f"{path} is out of range")

    def decode(plain: pa.Array) -> pa.Array:
        seconds, nanos = struct.decode(plain).flatten()
        check(seconds, time.seconds_min, time.seconds_max)
        check(nanos, -999_999_999, 999_999_999)
        return pc.add(pc.multiply(seconds, 1_000_000), pc.divide(nanos, 1000)).cast(kind)

    def encode(values: pa.Array) -> pa.Array:
        micros = cast(values, kind, path).cast(pa.int64())
        seconds = pc.divide(micros, 1_000_000)
        if pa.types.is_timestamp(kind):  # its nanos are never negative
            was_rounded_up = pc.less(micros, pc.multiply(seconds, 1_000_000))
            seconds = pc.if_else(was_rounded_up, pc.subtract(seconds, 1), seconds)
        check(seconds, time.seconds_min, time.seconds_max)
        nanos = pc.multiply(pc.subtract(micros, pc.multiply(seconds, 1_000_000)), 1000)
        return struct.encode(pa.StructArray.from_arrays([seconds, nanos], struct.type.names, mask=values.is_null()))

    return Conversion(kind, struct.plain, decode, encode)


def _wrapper(struct: Conversion, kind: pa.DataType | None, path: str) -> Conversion:
    """Returns the conversion for a message that stands for its only field, or for that field as a `kind`."""
    inner = struct.type[0]

    def decode(plain: pa.Array) -> pa.Array:
        values = struct.decode(plain).flatten()[0].cast(kind or inner.type)
        if kind:
            values.validate(full=True)  # a time of day, for example, has a range
        return values

    def encode(values: pa.Array) -> pa.Array:
        values = cast(values, kind, path).cast(inner.type) if kind else values
        return struct.encode(pa.StructArray.from_arrays([values], [inner.name], mask=values.is_null()))

    return Conversion(kind or inner.type, struct.plain, decode, encode)


def _default(kind: pa.DataType) -> pa.Scalar:
    if pa.types.is_struct(kind):
        return pa.scalar({}, kind)
    return pa.scalar("" if kind in (pa.string(), pa.binary()) else 0).cast(kind)


def _map_distinct(convert: Callable[[Any], Any], values: pa.Array, kind: pa.DataType) -> pa.Array:
    """Calls `convert` once for each distinct value."""
    distinct = values.dictionary_encode()
    return pa.array(map(convert, distinct.dictionary.to_pylist()), kind).take(distinct.indices)
