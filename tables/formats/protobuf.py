"""Protobuf messages as Arrow structs, and back. `formats.Format` describes `columns` and `schema_for`.

ptars 0.0.25 is fast, but skips unknown fields and changes some values: a date without a year becomes 1970-01-01, an
unknown enum number is written back as 0, and merged messages get wrong oneofs and timestamps. So it sees neither
the user's schema nor unchecked bytes. Google's parser checks many records at once and writes them again. ptars reads
them with the plain schema of `protobuf_types.py`. For groups, and where ptars is not installed, Google's parser also
does its work. `unknown_fields.py` describes the column for fields that the schema lacks.
"""

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Any, Final

import pyarrow as pa
import pyarrow.compute as pc
from google.protobuf import descriptor_pool, message_factory
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.message import Error as ProtobufError

from ...schemas.model_schema import schema_of_file
from ...schemas.protobuf.descriptors import Field, messages_of
from ...schemas.protobuf.files import load
from ...schemas.protobuf.records import MessageCodec, message_names
from ...schemas.schema import InvalidRecordError, InvalidSchemaError, Schema, SchemaType
from . import BadRecordsError, Columns
from .casts import LISTS, family, require, unpacked
from .protobuf_types import FIELDS_MAX, OWN_TYPES, TIMES, Builder
from .unknown_fields import UNKNOWN, split_unknown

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
        self._message_class: Any = message_factory.GetMessageClass(descriptor)
        builder = Builder(depth)
        self._root = builder.struct(descriptor, descriptor.name, ())
        known_fields = self._root.type.fields if pa.types.is_struct(self._root.type) else []
        self._unknown_name = UNKNOWN
        while any(field.name == self._unknown_name for field in known_fields):
            self._unknown_name += "_"
        self.type = pa.struct([*known_fields, pa.field(self._unknown_name, pa.binary())])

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
        records = data.to_pylist()
        try:
            plain, unknown = self._parse(records)
            known = self._root.decode(plain).flatten() if self._root.plain.num_fields else []
            return pa.StructArray.from_arrays([*known, unknown], fields=self.type)
        except InvalidRecordError:
            raise
        except _ERRORS:
            bad_indexes = [0] if len(records) == 1 else list(self._find_malformed(records))
        if bad_indexes:
            raise BadRecordsError({index: self._problem_of(records[index]) for index in bad_indexes})
        raise InvalidRecordError(f"a record is not a valid {self._name}")

    def _parse(self, records: list[bytes]) -> tuple[pa.Array, pa.BinaryArray]:
        """Returns the known fields as an array of the plain schema, and the column for unknown fields."""
        batches = []
        unknown_chunks = []
        for start in range(0, len(records), _CHUNK):
            batch, unknown = self._check(records[start : start + _CHUNK])
            batches.append(batch)
            unknown_chunks.append(unknown)
        if self._ptars:
            handler = self._ptars.get_for_message(self._plain["Batch"].DESCRIPTOR)
            plain = handler.list_to_record_batch(batches).column(0).values
        else:
            rows = self._plain["Batch"].FromString(b"".join(batches)).rows
            plain = pa.array(map(_as_dict, rows), self._root.plain)
        return plain, pa.chunked_array(unknown_chunks, pa.binary()).combine_chunks()

    def _check(self, records: list[bytes]) -> tuple[bytes, pa.BinaryArray]:
        """Returns a `Batch` of the known fields, and the column for unknown fields.

        The batch has each field once, and one member of each oneof, however its writers encoded them.
        """
        frames = self._plain["Frames"]
        framed = frames(rows=records).SerializeToString()
        batch = self._checked.FromString(framed)
        batch.DiscardUnknownFields()
        known: bytes = batch.SerializeToString()
        if known == framed:
            return known, pa.nulls(len(records), pa.binary())

        # The records are serialized again, so that the order of their fields does not make equal keys differ.
        complete = self._checked.FromString(framed).SerializeToString(deterministic=True)
        if len(complete) == len(known):
            return known, pa.nulls(len(records), pa.binary())
        pairs = zip(frames.FromString(complete).rows, frames.FromString(known).rows, strict=True)
        unknown = [record if len(record) > len(known_part) else None for record, known_part in pairs]
        return known, pa.array(unknown, pa.binary())

    def _find_malformed(self, records: list[bytes]) -> Iterator[int]:
        """Yields the indexes of the records that cannot be parsed or lack a required field."""
        message = self._message_class()  # creating one for each record would take longer than parsing
        for index, record in enumerate(records):
            try:
                message.ParseFromString(record)
                is_suspect = not message.IsInitialized()
            except _ERRORS:
                is_suspect = True
            if is_suspect:
                # That test is a little stricter than `_parse`, and a record must not be bad only among other bad ones.
                try:
                    self._parse([record])
                except _ERRORS:
                    yield index

    def _problem_of(self, record: bytes) -> str:
        """Explains why a record is bad, if possible with the name of the field."""
        with suppress(*_ERRORS):  # the codec would blame unknown fields
            message = self._message_class.FromString(record)
            message.DiscardUnknownFields()
            record = message.SerializePartialToString()
        try:
            self._codec.decode(record)
        except InvalidRecordError as error:
            return str(error)
        return f"the record is not a valid {self._name}"

    def encode(self, values: pa.Array) -> Sequence[bytes]:
        values = unpacked(values, self.type)
        require(not values.null_count, f"{self._name} is null")
        known, unknown = split_unknown(values, self._unknown_name)
        records = self._encode_known(known)
        if unknown.null_count < len(unknown):
            self._restore_unknown(records, unknown)
        return records

    def _restore_unknown(self, records: list[bytes], unknown: pa.BinaryArray) -> None:
        """Replaces records by their complete messages in `unknown`, which must have the same known fields."""
        problem = f"{self._unknown_name} can be written only with its schema and unchanged values; drop that column"
        messages = unknown.drop_null()
        try:
            known, _ = split_unknown(self.decode(messages), self._unknown_name)
        except InvalidRecordError:
            raise InvalidRecordError(problem) from None
        rows = pc.indices_nonzero(unknown.is_valid()).to_pylist()
        require([records[row] for row in rows] == self._encode_known(known), problem)
        for row, message in zip(rows, messages.to_pylist(), strict=True):
            records[row] = message

    def _encode_known(self, values: pa.Array) -> list[bytes]:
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
            value = [_as_dict(child) for child in value] if field.is_repeated else _as_dict(value)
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
