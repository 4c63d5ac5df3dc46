"""Protobuf messages as Arrow structs, and back. `formats.Format` describes `columns` and `schema_for`.

ptars is fast, but skips unknown fields and changes some values (findings/ptars-changes-values.sh). So it sees neither
the user's schema nor unchecked bytes. Google's parser checks many records at once and writes them again. ptars reads
them with the plain schema of `protobuf_types.py`. For groups, and where ptars is not installed, Google's parser also
does its work.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final

import pyarrow as pa
from google.protobuf import descriptor_pool, message_factory
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.message import Error as ProtobufError

from ...schemas.model_schema import schema_of_file
from ...schemas.protobuf.descriptors import Field, is_repeated, messages_of
from ...schemas.protobuf.files import load
from ...schemas.protobuf.records import MessageCodec, message_names
from ...schemas.schema import InvalidRecordError, InvalidSchemaError, Schema, SchemaType
from . import Columns
from .casts import LISTS, family, require, unpacked
from .protobuf_types import FIELDS_MAX, OWN_TYPES, TIMES, Builder

try:
    import ptars
except ImportError:
    ptars = None

_ERRORS: Final = (ProtobufError, pa.ArrowException, ValueError, RecursionError)
# Messages below the first depth that keeps to FIELDS_MAX are JSON text. Each can take three of Arrow's 64 levels.
_DEPTHS: Final = (20, 3, 2, 1)
_CHUNK: Final = 500  # records that Google's parser takes at once, so that they stay in the processor's cache
_PTARS_NUMBER_MAX: Final = 100_000  # it keeps an array with an item for each number up to the highest


def columns(schema: Schema, message: Sequence[int] = (0,)) -> Columns:
    loaded = load(schema, for_records=True)
    if (name := message_names(loaded).get(tuple(message))) is None:
        raise InvalidSchemaError(f"the schema has no message with the indexes {list(message)}")
    for depth in _DEPTHS:
        with suppress(OverflowError):
            return _Columns(loaded.pool.FindMessageTypeByName(name), [*loaded.imports.values(), loaded.file], depth)
    raise InvalidSchemaError(f"{name} has more than {FIELDS_MAX} fields")


class _Columns:
    """The `Columns` of one Protobuf message."""

    def __init__(self, descriptor: Any, files: list[FileDescriptorProto], depth: int) -> None:
        self._name = descriptor.name
        self._codec = MessageCodec(descriptor.file.pool, descriptor.full_name)
        builder = Builder(depth)
        self._root = builder.struct(descriptor, descriptor.name, ())
        self.type = self._root.type

        # Many records are parsed in one call, as the rows of a `Batch`. `Frames` joins their bytes into one.
        file = builder.file
        batch = file.message_type.add(name="Batch")
        batch.field.add(name="rows", number=1, label="LABEL_REPEATED", type="TYPE_MESSAGE", type_name="M0")
        frames = file.message_type.add(name="Frames")
        frames.field.add(name="rows", number=1, label="LABEL_REPEATED", type="TYPE_BYTES")
        self._checked = _classes(*files, file)["Batch"]

        fields = [field for message in file.message_type for field in message.field]
        for field in fields:
            if field.type_name.startswith("."):  # one of the user's messages, which becomes JSON text
                field.ClearField("type_name")
                field.type = Field.TYPE_BYTES
        self._plain = _classes(file)

        self._ptars: Any = None
        if ptars and all(field.type != Field.TYPE_GROUP and field.number <= _PTARS_NUMBER_MAX for field in fields):
            self._ptars = ptars.HandlerPool([self._plain["Batch"].DESCRIPTOR.file])
        # ptars packs every list of numbers. A key must get the same bytes with and without it.
        lists = [field for field in fields if field.label == Field.LABEL_REPEATED and not field.options.packed]
        self._is_packed = all(field.type_name or field.type in (Field.TYPE_STRING, Field.TYPE_BYTES) for field in lists)

    def decode(self, data: pa.BinaryArray) -> pa.Array:
        try:
            checked = [self._check(data[start : start + _CHUNK]) for start in range(0, len(data), _CHUNK)]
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
        plain = self._root.encode(values)
        message = self._plain["M0"]
        if self._ptars and self._is_packed and plain.type.num_fields:
            handler = self._ptars.get_for_message(message.DESCRIPTOR)
            return list(handler.record_batch_to_array(pa.RecordBatch.from_struct_array(plain)).to_pylist())
        return [message(**row).SerializeToString() for row in plain.to_pylist()]


def _classes(*files: FileDescriptorProto) -> dict[str, Any]:
    """Returns the classes of the last file's messages. It may use all the others."""
    pool: Any = descriptor_pool.DescriptorPool()
    files[-1].dependency[:] = [file.name for file in files[:-1]]
    for file in files:
        pool.AddSerializedFile(file.SerializeToString())
    messages = pool.FindFileByName(files[-1].name).message_types_by_name
    return {name: message_factory.GetMessageClass(messages[name]) for name in ("M0", "Batch", "Frames")}


def _as_dict(message: Any) -> dict[str, Any]:
    row = {}
    for field, value in message.ListFields():
        if field.message_type:
            value = [_as_dict(child) for child in value] if is_repeated(field) else _as_dict(value)
        row[field.name] = value
    return row


def schema_for(arrow_type: pa.DataType, name: str) -> Schema:
    """Returns a schema for a struct.

    Every field can be null. For that, a list or a map is inside a message of its own, unless it is not nullable.
    """
    if not pa.types.is_struct(arrow_type):
        raise InvalidSchemaError(f"a Protobuf record is a message, so it needs a struct, not {arrow_type}")
    source = _SourceText()
    source.define(re.sub(r"\W|^(?=\d)", "_", name, flags=re.ASCII), arrow_type.fields)
    schema = Schema(SchemaType.PROTOBUF, source.text())
    load(schema, for_records=True)  # refuses, for example, a map whose keys are floats
    return schema


class _SourceText:
    """Writes a .proto file with the messages for Arrow types."""

    def __init__(self) -> None:
        self._bodies: dict[str, str] = {}  # by the name of the message

    def text(self) -> str:
        messages = "".join(f"\nmessage {name} {{\n{body}}}\n" for name, body in self._bodies.items())
        paths = [name.lower().replace(".", "/") for name in TIMES if name in messages]
        imports = "".join(f'import "{path}.proto";\n' for path in paths)
        return f'syntax = "proto3";\n{imports}{messages}'

    def define(self, name: str, fields: Sequence[pa.Field]) -> str:
        """Adds a message, and returns the name by which fields refer to it."""
        self._bodies[name] = ""  # takes its place: records use the first message
        for number, field in enumerate(fields, 1):
            if not re.fullmatch(r"[A-Za-z_][A-Za-z0-9_]*", field.name):
                raise InvalidSchemaError(f"Protobuf allows only letters, digits and _ in names; rename {field.name!r}")
            self._bodies[name] += f"  {self._labeled_type(field)} {field.name} = {number};\n"
        return f".{name}"

    def _labeled_type(self, field: pa.Field) -> str:
        kind = field.type
        if field.nullable:
            return f"optional {self._type_name(kind, field.name)}"
        if pa.types.is_map(kind):
            return f"map<{self._type_name(kind.key_type, field.name)}, {self._type_name(kind.item_type, field.name)}>"
        if isinstance(kind, LISTS):
            return f"repeated {self._type_name(kind.value_type, field.name)}"
        return self._type_name(kind, field.name)

    def _type_name(self, kind: pa.DataType, column: str) -> str:
        """Returns the Protobuf type of a single value, and defines a message for it if it needs one."""
        if kind in (pa.uuid(), pa.json_()):
            return "string"
        if pa.types.is_dictionary(kind):
            return self._type_name(kind.value_type, column)
        if pa.types.is_struct(kind):
            return self.define(f"{column.title()}_{len(self._bodies)}", kind.fields)
        if isinstance(kind, LISTS) or pa.types.is_map(kind):
            return self.define(f"KlammList{len(self._bodies)}", [pa.field(column, kind, nullable=False)])
        if pa.types.is_decimal(kind) and kind.scale >= 0:
            name = f"KlammDecimal{kind.precision}_{kind.scale}"
            return self.define(name, [pa.field("value", "string", nullable=False)])
        if pa.types.is_integer(kind):
            return re.sub("8|16", "32", str(kind))
        if pa.types.is_floating(kind):
            return "double" if kind == pa.float64() else "float"
        for name, own_type in OWN_TYPES.items():
            if family(own_type) == family(kind):
                return self.define(name, [pa.field("value", f"int{own_type.bit_width}", nullable=False)])
        names = {"null": "string", "string": "string", "binary": "bytes", "bool": "bool"}
        names |= {family(time.type): f".{full_name}" for full_name, time in TIMES.items()}
        if family(kind) not in names:
            raise InvalidSchemaError(f"Protobuf has no type for {column}, which is {kind}; cast it")
        return names[family(kind)]


def schema_of_message(message_class: Any) -> tuple[Schema, Sequence[int]]:
    """Returns the schema of a generated class, and the indexes of its message."""
    message = message_class.DESCRIPTOR
    schema = schema_of_file(message.file)
    file = FileDescriptorProto.FromString(message.file.serialized_pb)
    return schema, next(indexes for name, indexes, _ in messages_of(file) if name == message.full_name)
