"""Protobuf messages as Arrow structs, and back. `formats.Format` describes `columns` and `schema_for`.

ptars is fast, but skips unknown fields and changes some values (findings/ptars-changes-values.sh). So it sees neither
the user's schema nor unchecked bytes. Google's parser checks many records at once and writes them again. ptars reads
them with a *plain* schema: the same wire format, but only scalars, lists and structs. Arrow's functions make enums,
maps and times of those. For groups, and where ptars is not installed, Google's parser also does its work.
"""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple

import pyarrow as pa
import pyarrow.compute as pc
from google.protobuf import descriptor_pool, message_factory
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.message import Error as ProtobufError

from ...schemas.protobuf.descriptors import Field, is_map, is_repeated, is_required, messages_of, scalar_name
from ...schemas.protobuf.files import load
from ...schemas.protobuf.records import MessageCodec, message_names
from ...schemas.schema import Import, InvalidRecordError, InvalidSchemaError, Schema, SchemaType
from . import NUMBER, Columns
from .casts import cast, family, fields_of, has_repeated_keys, lists_of, require, unpacked

try:
    import ptars
except ImportError:
    ptars = None

_ERRORS: Final = (ProtobufError, pa.ArrowException, ValueError, RecursionError)
_FIELDS_MAX: Final = 5_000  # of all structs together: a few messages that use each other can expand to millions
# Messages below the first depth that keeps to that limit are JSON text. Each can take three of Arrow's 64 levels.
_DEPTHS: Final = (20, 3, 2, 1)
_CHUNK: Final = 500  # records that Google's parser takes at once, so that they stay in the processor's cache
_PTARS_NUMBER_MAX: Final = 100_000  # it keeps an array with an item for each number up to the highest
_TIMES: Final = {  # the type, and the least and greatest seconds
    "google.protobuf.Timestamp": (pa.timestamp("us", "UTC"), -62_135_596_800, 253_402_300_799),
    "google.protobuf.Duration": (pa.duration("us"), -315_576_000_000, 315_576_000_000),
}
# Protobuf has no types for these. `schema_for` defines a message with one field for each, which is known by its name.
_OWN_TYPES: Final = {
    "KlammEpochDays": pa.date32(),
    "KlammLocalEpochMicros": pa.timestamp("us"),
    "KlammMicrosOfDay": pa.time64("us"),
}
_WRAPPER: Final = re.compile(rf"google\.protobuf\.\w+Value|{'|'.join(_OWN_TYPES)}|KlammList\d+|KlammDecimal(\d+)_(\d+)")
_NO_NULL: Final = "has a null, which Protobuf cannot hold there; replace it, for example with fill_null"
_JSON: Final = ("google.protobuf.Struct", "google.protobuf.Value", "google.protobuf.ListValue")


class _Conversion(NamedTuple):
    """Between the arrays of a column's `type` and those of the plain schema. Nulls stay nulls."""

    type: pa.DataType
    plain: pa.DataType
    decode: Callable[[pa.Array], pa.Array]
    encode: Callable[[pa.Array], pa.Array]


def columns(schema: Schema, message: Sequence[int] = (0,)) -> Columns:
    loaded = load(schema, for_records=True)
    if (name := message_names(loaded).get(tuple(message))) is None:
        raise InvalidSchemaError(f"the schema has no message with the indexes {list(message)}")
    for depth in _DEPTHS:
        with suppress(OverflowError):
            return _Columns(loaded.pool.FindMessageTypeByName(name), [*loaded.imports.values(), loaded.file], depth)
    raise InvalidSchemaError(f"{name} has more than {_FIELDS_MAX} fields")


class _Columns:
    def __init__(self, descriptor: Any, files: list[FileDescriptorProto], depth: int) -> None:
        self._name, self._codec = descriptor.name, MessageCodec(descriptor.file.pool, descriptor.full_name)
        builder = _Builder(depth)
        self._root = builder.struct(descriptor, descriptor.name, ())
        self.type = self._root.type
        file = builder.file
        for name, kind in (("Batch", {"type": "TYPE_MESSAGE", "type_name": "M0"}), ("Frames", {"type": "TYPE_BYTES"})):
            file.message_type.add(name=name).field.add(name="rows", number=1, label="LABEL_REPEATED", **kind)
        self._checked = _classes(*files, file)["Batch"]
        fields = [field for each in file.message_type for field in each.field]
        for field in fields:
            if field.type_name.startswith("."):  # one of the user's messages, which becomes JSON text
                field.ClearField("type_name")
                field.type = Field.TYPE_BYTES
        self._plain = _classes(file)
        fits = all(field.type != Field.TYPE_GROUP and field.number <= _PTARS_NUMBER_MAX for field in fields)
        # ptars packs every list of numbers. A key must get the same bytes with and without it.
        lists = [field for field in fields if field.label == Field.LABEL_REPEATED and not field.options.packed]
        self._is_packed = all(field.type_name or field.type in (Field.TYPE_STRING, Field.TYPE_BYTES) for field in lists)
        self._ptars = ptars and fits and ptars.HandlerPool([self._plain["Batch"].DESCRIPTOR.file])

    def decode(self, data: pa.BinaryArray) -> pa.Array:
        try:
            checked = [self._check(data[at : at + _CHUNK]) for at in range(0, len(data), _CHUNK)]
            if self._ptars:
                handler = self._ptars.get_for_message(self._plain["Batch"].DESCRIPTOR)
                return self._root.decode(handler.list_to_record_batch(checked).column(0).values)
            rows = self._plain["Batch"].FromString(b"".join(checked)).rows
            return self._root.decode(pa.array(map(_as_dict, rows), self._root.plain))
        except InvalidRecordError:
            raise
        except _ERRORS:
            if len(data) == 1:
                self._codec.decode(data[0].as_py())  # its error names the field
            raise InvalidRecordError(f"the record is not a valid {self._name}") from None

    def _check(self, data: pa.BinaryArray) -> bytes:
        """Returns a `Batch` with each field once, and one member of each oneof, however its writers encoded them."""
        framed = self._plain["Frames"](rows=data.to_pylist()).SerializeToString()
        batch = self._checked.FromString(framed)
        batch.DiscardUnknownFields()
        checked: bytes = batch.SerializeToString()
        if checked != framed and len(checked) != self._checked.FromString(framed).ByteSize():
            raise ValueError("a record has unknown fields")
        return checked

    def encode(self, values: pa.Array) -> Sequence[bytes]:
        values = unpacked(values, self.type)
        require(not values.null_count, f"{self._name} is null")
        plain, message = self._root.encode(values), self._plain["M0"]
        if self._ptars and self._is_packed and plain.type.num_fields:
            handler = self._ptars.get_for_message(message.DESCRIPTOR)
            return list(handler.record_batch_to_array(pa.RecordBatch.from_struct_array(plain)).to_pylist())
        return [message(**row).SerializeToString() for row in plain.to_pylist()]


def _classes(*files: FileDescriptorProto) -> dict[str, Any]:
    """The classes of the last file's messages. It may use all the others."""
    pool: Any = descriptor_pool.DescriptorPool()
    files[-1].dependency[:] = [file.name for file in files[:-1]]
    for file in files:
        pool.AddSerializedFile(file.SerializeToString())
    messages = pool.FindFileByName(files[-1].name).message_types_by_name
    return {name: message_factory.GetMessageClass(messages[name]) for name in ("M0", "Batch", "Frames")}


def _is_packed(field: Any) -> bool:
    if hasattr(field, "is_packed"):  # since protobuf 5
        return bool(field.is_packed)
    if not is_repeated(field) or field.cpp_type in (field.CPPTYPE_STRING, field.CPPTYPE_MESSAGE):
        return False
    options, file = field.GetOptions(), FileDescriptorProto.FromString(field.file.serialized_pb)
    return bool(options.packed if options.HasField("packed") else file.syntax == "proto3")


def _as_dict(message: Any) -> dict[str, Any]:
    row = {}
    for field, value in message.ListFields():
        if field.message_type:
            value = [_as_dict(each) for each in value] if is_repeated(field) else _as_dict(value)
        row[field.name] = value
    return row


class _Builder:
    """Makes the conversions for a message, and its plain schema. `outer` has the messages around the current one."""

    def __init__(self, depth: int) -> None:
        self.file = FileDescriptorProto(name="(plain)", package="klamm_plain")
        self._depth, self._field_count = depth, 0

    def struct(self, message: Any, path: str, outer: tuple[Any, ...]) -> _Conversion:
        plain = self.file.message_type.add(name=f"M{len(self.file.message_type)}")
        extensions = sorted(message.file.pool.FindAllExtensions(message), key=lambda each: each.number)
        fields = {each.full_name if each.is_extension else each.name: each for each in (*message.fields, *extensions)}
        self._field_count += len(fields)
        if self._field_count > _FIELDS_MAX:
            raise OverflowError
        oneofs = [oneof for oneof in message.oneofs if len(oneof.fields) > 1]
        for index in range(len(oneofs)):
            plain.oneof_decl.add(name=f"o{index}")
        parts = {}
        for name, field in fields.items():
            label = "LABEL_" + ("REPEATED" if is_repeated(field) else "REQUIRED" if is_required(field) else "OPTIONAL")
            added = plain.field.add(name=f"f{field.number}", number=field.number, label=label, type=field.type)
            if field.containing_oneof in oneofs:
                added.oneof_index = oneofs.index(field.containing_oneof)
            if _is_packed(field):
                added.options.packed = True
            part = self._single(field, added, f"{path}.{name}", (*outer, message))
            parts[name] = _repeated(part, f"{path}.{name}", is_map(field)) if is_repeated(field) else part
        return _struct(message, fields, parts, path)

    def _single(self, field: Any, plain: Any, path: str, outer: tuple[Any, ...]) -> _Conversion:
        if field.enum_type:
            plain.type = Field.TYPE_INT32
            return _enum(field.enum_type, path)
        if (message := field.message_type) is None:
            alias = re.sub("^sfixed|^sint", "int", scalar_name(field.type))
            scalar = pa.type_for_alias(alias.replace("fixed", "uint").replace("bytes", "binary"))
            return _Conversion(scalar, scalar, lambda plain: plain, lambda values: cast(values, scalar, path))
        is_too_deep = len(outer) >= self._depth and message.file.package != "google.protobuf"
        if not is_map(field) and (message in outer or is_too_deep or message.full_name in _JSON):
            if field.type == Field.TYPE_GROUP:
                raise InvalidSchemaError(f"{path} would be JSON text, which is not supported for a group")
            plain.type_name = f".{message.full_name}"
            return _json(message, path)
        plain.type_name = f"M{len(self.file.message_type)}"
        struct = self.struct(message, path, outer)
        if message.full_name in _TIMES:
            return _time(struct, *_TIMES[message.full_name], path)
        wrapper = len(message.fields) == 1 and _WRAPPER.fullmatch(message.full_name)
        if wrapper and wrapper[1]:
            decimal = pa.decimal128 if int(wrapper[1]) <= 38 else pa.decimal256
            return _wrapper(struct, decimal(int(wrapper[1]), int(wrapper[2])), path)
        return _wrapper(struct, _OWN_TYPES.get(message.full_name), path) if wrapper else struct


def _struct(message: Any, fields: dict[str, Any], parts: dict[str, _Conversion], path: str) -> _Conversion:
    plain_type = pa.struct({f"f{field.number}": parts[name].plain for name, field in fields.items()})
    if not fields:

        def encode_empty(values: pa.Array) -> pa.Array:
            if values.type != plain_type:
                require(pc.all(cast(values, pa.bool_(), path), min_count=0).as_py(), f"{path} must be true or null")
            return pc.if_else(values.is_valid(), pa.scalar({}, plain_type), None)

        return _Conversion(pa.bool_(), plain_type, lambda plain: pc.if_else(plain.is_valid(), True, None), encode_empty)
    typed = [pa.field(name, parts[name].type, metadata={NUMBER: str(field.number)}) for name, field in fields.items()]
    is_entry = message.GetOptions().map_entry
    implicit = {name for name, field in fields.items() if is_entry or not field.has_presence}

    def decode(plain: pa.Array) -> pa.Array:
        children = dict(zip(plain.type.names, plain.flatten(), strict=True))
        arrays = []
        for name, field in fields.items():
            child = children[f"f{field.number}"]
            if name in implicit and child.null_count and not is_repeated(field):
                child = child.fill_null(_default(child.type))
            arrays.append(parts[name].decode(child))
        return pa.StructArray.from_arrays(arrays, fields=typed, mask=plain.is_null() if plain.null_count else None)

    def encode(values: pa.Array) -> pa.Array:
        given, arrays = fields_of(values, fields, path), {}
        for name, field in fields.items():
            child = unpacked(given.get(name, pa.nulls(len(values))), parts[name].type)
            if child.null_count > values.null_count:
                require(not is_required(field), f"{path}.{name} is required and missing")
                require(name not in given or name not in implicit, f"{path}.{name} {_NO_NULL}")
            child = parts[name].encode(child)
            if name in implicit and not is_entry and not is_repeated(field):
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

    return _Conversion(pa.struct(typed), plain_type, decode, encode)


def _repeated(item: _Conversion, path: str, is_mapping: bool) -> _Conversion:
    kind = pa.map_(item.type[0].type, item.type[1].type) if is_mapping else pa.list_(item.type)

    def decode(plain: pa.Array) -> pa.Array:
        items = item.decode(plain.values)
        lists = pa.ListArray.from_arrays(plain.offsets, items)
        if is_mapping and has_repeated_keys(lists, items.field(0)):  # the last one counts
            return pa.array([list({each[0].as_py(): each[1] for each in row.values}.items()) for row in lists], kind)
        return pa.MapArray.from_arrays(plain.offsets, *items.flatten()) if is_mapping else lists

    def encode(values: pa.Array) -> pa.Array:
        lists = lists_of(values, path, is_map=is_mapping)
        items = unpacked(lists.values, item.type)
        require(not items.null_count, f"{path} {_NO_NULL}")
        return pa.ListArray.from_arrays(lists.offsets, item.encode(items))

    return _Conversion(kind, pa.list_(item.plain), decode, encode)


def _enum(enum: Any, path: str) -> _Conversion:
    def name_of(number: int) -> str:
        return str(enum.values_by_number[number].name if number in enum.values_by_number else number)

    def number_of(name: str) -> int:
        require(name in enum.values_by_name or re.fullmatch("-?[0-9]{1,10}", name), f"{path} is no {enum.name}")
        return int(enum.values_by_name[name].number if name in enum.values_by_name else name)

    def encode(values: pa.Array) -> pa.Array:
        if not pa.types.is_integer(values.type):
            values = _each(number_of, cast(values, pa.string(), path), pa.int64())
        return cast(values, pa.int32(), path)

    return _Conversion(pa.string(), pa.int32(), lambda plain: _each(name_of, plain, pa.string()), encode)


def _json(message: Any, path: str) -> _Conversion:
    codec = MessageCodec(message.file.pool, message.full_name)

    def to_text(data: bytes) -> str:
        return json.dumps(codec.decode(data), ensure_ascii=False, separators=(",", ":"), sort_keys=True)

    def from_text(text: str) -> bytes:
        try:
            return codec.encode(json.loads(text))
        except (json.JSONDecodeError, RecursionError):
            raise InvalidRecordError(f"{path} must be JSON text") from None

    return _Conversion(
        pa.string(),
        pa.binary(),
        lambda plain: _each(to_text, plain, pa.string()),
        lambda values: _each(from_text, cast(values, pa.string(), path), pa.binary()),
    )


def _time(struct: _Conversion, kind: pa.DataType, least: int, greatest: int, path: str) -> _Conversion:
    def check(values: pa.Array, low: int, high: int) -> None:
        require(not pc.or_(pc.less(values, low), pc.greater(values, high)).true_count, f"{path} is out of range")

    def decode(plain: pa.Array) -> pa.Array:
        seconds, nanos = struct.decode(plain).flatten()
        check(seconds, least, greatest)
        check(nanos, -999_999_999, 999_999_999)
        return pc.add(pc.multiply(seconds, 1_000_000), pc.divide(nanos, 1000)).cast(kind)

    def encode(values: pa.Array) -> pa.Array:
        micros = cast(values, kind, path).cast(pa.int64())
        seconds = pc.divide(micros, 1_000_000)
        if pa.types.is_timestamp(kind):  # its nanos are never negative
            seconds = pc.subtract(seconds, pc.less(micros, pc.multiply(seconds, 1_000_000)).cast(pa.int64()))
        check(seconds, least, greatest)
        nanos = pc.multiply(pc.subtract(micros, pc.multiply(seconds, 1_000_000)), 1000)
        return struct.encode(pa.StructArray.from_arrays([seconds, nanos], struct.type.names, mask=values.is_null()))

    return _Conversion(kind, struct.plain, decode, encode)


def _wrapper(struct: _Conversion, kind: pa.DataType | None, path: str) -> _Conversion:
    """A message that stands for its only field, or for that field as a `kind`."""
    inner = struct.type[0]

    def decode(plain: pa.Array) -> pa.Array:
        values = struct.decode(plain).flatten()[0].cast(kind or inner.type)
        if kind:
            values.validate(full=True)  # a time of day, for example, has a range
        return values

    def encode(values: pa.Array) -> pa.Array:
        values = cast(values, kind, path).cast(inner.type) if kind else values
        return struct.encode(pa.StructArray.from_arrays([values], [inner.name], mask=values.is_null()))

    return _Conversion(kind or inner.type, struct.plain, decode, encode)


def _default(kind: pa.DataType) -> pa.Scalar:
    if pa.types.is_struct(kind):
        return pa.scalar({}, kind)
    return pa.scalar("" if kind in (pa.string(), pa.binary()) else 0).cast(kind)


def _each(convert: Callable[[Any], Any], values: pa.Array, kind: pa.DataType) -> pa.Array:
    """Calls `convert` once for each distinct value."""
    distinct = values.dictionary_encode()
    return pa.array(map(convert, distinct.dictionary.to_pylist()), kind).take(distinct.indices)


def schema_for(arrow_type: pa.DataType, name: str) -> Schema:
    """Every field can be null. For that, a list or a map is inside a message of its own, unless it is not nullable."""
    if not pa.types.is_struct(arrow_type):
        raise InvalidSchemaError(f"a Protobuf record is a message, so it needs a struct, not {arrow_type}")
    messages: dict[str, str] = {}

    def define(name: str, fields: Sequence[pa.Field]) -> str:
        messages[name] = ""  # takes its place: records use the first message
        for number, field in enumerate(fields, 1):
            if not re.fullmatch(r"[A-Za-z_][A-Za-z0-9_]*", field.name):
                raise InvalidSchemaError(f"Protobuf allows only letters, digits and _ in names; rename {field.name!r}")
            messages[name] += f"  {declare(field)} {field.name} = {number};\n"
        return f".{name}"

    def declare(field: pa.Field) -> str:
        kind = field.type
        if field.nullable or (not hasattr(kind, "value_field") and not pa.types.is_map(kind)):
            return f"optional {single(kind, field.name)}" if field.nullable else single(kind, field.name)
        if pa.types.is_map(kind):
            return f"map<{single(kind.key_type, field.name)}, {single(kind.item_type, field.name)}>"
        return f"repeated {single(kind.value_type, field.name)}"

    def single(kind: pa.DataType, column: str) -> str:
        if kind in (pa.uuid(), pa.json_()):
            return "string"
        if pa.types.is_dictionary(kind):
            return single(kind.value_type, column)
        if pa.types.is_struct(kind):
            return define(f"{column.title()}_{len(messages)}", kind.fields)
        if hasattr(kind, "value_field") or pa.types.is_map(kind):
            return define(f"KlammList{len(messages)}", [pa.field(column, kind, nullable=False)])
        if pa.types.is_decimal(kind) and kind.scale >= 0:
            return define(f"KlammDecimal{kind.precision}_{kind.scale}", [pa.field("value", "string", False)])
        if pa.types.is_integer(kind):
            return re.sub("8|16", "32", str(kind))
        if pa.types.is_floating(kind):
            return "double" if kind == pa.float64() else "float"
        for own, own_type in _OWN_TYPES.items():
            if family(own_type) == family(kind):
                return define(own, [pa.field("value", f"int{own_type.bit_width}", nullable=False)])
        names = {"null": "string", "string": "string", "binary": "bytes", "bool": "bool"}
        names |= {family(time[0]): f".{full_name}" for full_name, time in _TIMES.items()}
        if family(kind) not in names:
            raise InvalidSchemaError(f"Protobuf has no type for {column}, which is {kind}; cast it")
        return names[family(kind)]

    define(re.sub(r"\W|^(?=\d)", "_", name, flags=re.ASCII), arrow_type.fields)
    body = "".join(f"\nmessage {name} {{\n{fields}}}\n" for name, fields in messages.items())
    imports = "".join(f'import "{each.lower().replace(".", "/")}.proto";\n' for each in _TIMES if each in body)
    schema = Schema(SchemaType.PROTOBUF, f'syntax = "proto3";\n{imports}{body}')
    load(schema, for_records=True)  # refuses, for example, a map whose keys are floats
    return schema


def schema_of_message(message_class: Any) -> tuple[Schema, Sequence[int]]:
    """Returns the schema of a generated class, and the indexes of its message."""
    texts: dict[str, str] = {}

    def add(file: Any) -> None:
        if file.name not in texts:
            for each in file.dependencies:
                add(each)
            texts[file.name] = base64.b64encode(file.serialized_pb).decode()

    message = message_class.DESCRIPTOR
    add(message.file)
    schema = Schema(SchemaType.PROTOBUF, texts.pop(message.file.name), tuple(map(Import._make, texts.items())))
    file = FileDescriptorProto.FromString(message.file.serialized_pb)
    return schema, next(indexes for name, indexes, _ in messages_of(file) if name == message.full_name)
