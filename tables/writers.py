"""What records were written with, and how to decode them."""

import json
from contextlib import suppress
from typing import Any, NamedTuple, Protocol, cast

import pyarrow as pa

from ..schemas.schema import InvalidSchemaError, Schema, SchemaType
from .formats import format_of
from .formats.connect_json import ConnectJson


class Reader(Protocol):
    """The half of `Columns` that decodes."""

    @property
    def type(self) -> pa.DataType: ...

    def decode(self, data: pa.BinaryArray) -> pa.Array: ...


class ConnectSchema(NamedTuple):
    """The schema that a record of Kafka Connect's JSON has in itself."""

    head: bytes
    """The record up to its payload."""


class Writer(NamedTuple):
    """A schema of the registry, one of Kafka Connect, or for plain JSON a serialized Arrow schema."""

    schema: Schema | ConnectSchema | bytes
    indexes: tuple[int, ...] = (0,)
    """Those of a Protobuf message."""

    def reader(self, timezone: str | None) -> Reader:
        """Returns what decodes its records.

        :raises InvalidSchemaError: the schema cannot be used
        """
        if isinstance(self.schema, ConnectSchema):
            return ConnectJson(self.schema.head)
        if isinstance(self.schema, Schema) and self.schema.type is not SchemaType.JSON:
            return format_of(self.schema.type).columns(self.schema, self.indexes)
        module: Any = format_of(SchemaType.JSON)
        if isinstance(self.schema, Schema):
            return cast(Reader, module.columns(self.schema, timezone=timezone))
        arrow_schema = pa.ipc.read_schema(pa.py_buffer(self.schema))
        return cast(Reader, module.columns_of_type(pa.struct(arrow_schema), timezone))

    @property
    def is_registered(self) -> bool:
        """True if its schema is of a kind that a registry has."""
        return isinstance(self.schema, Schema)

    @property
    def is_arrow(self) -> bool:
        """True if its schema is an Arrow schema for plain JSON."""
        return isinstance(self.schema, bytes)

    @property
    def message(self) -> str:
        """The name of its Protobuf message, or "" if it has none."""
        return messages_of(self.schema).get(self.indexes, "")


def given_writer(schema: Any) -> Writer:
    """Returns the writer for the argument `schema` of a scan.

    :raises InvalidSchemaError: it is no schema
    """
    if isinstance(schema, Writer):
        return schema
    if hasattr(schema, "__arrow_c_schema__"):  # also a schema of polars
        return Writer(pa.schema(schema).serialize().to_pybytes())
    if hasattr(schema, "DESCRIPTOR"):
        file_schema, indexes = cast(Any, format_of(SchemaType.PROTOBUF)).schema_of_message(schema)
        return Writer(file_schema, tuple(indexes))
    with suppress(TypeError):
        return Writer(Schema(SchemaType.AVRO, schema if isinstance(schema, str) else json.dumps(schema)))
    raise InvalidSchemaError("schema must be an Arrow schema, an Avro schema, or the class of a Protobuf message")


def writer_of(schema: Schema, message: str | None) -> Writer:
    """Returns the writer for a schema, or for the Protobuf message of this name in it.

    :raises InvalidSchemaError: it has no such message
    """
    if message is None:
        return Writer(schema)
    for indexes, name in messages_of(schema).items():
        if message in (name, name.rpartition(".")[2]):
            return Writer(schema, indexes)
    raise InvalidSchemaError(f"the schema has no Protobuf message {message}")


def messages_of(schema: object) -> dict[tuple[int, ...], str]:
    """Returns the names of a Protobuf schema's messages by their indexes. Other schemas have none."""
    if isinstance(schema, Schema) and schema.type is SchemaType.PROTOBUF:
        from ..schemas.protobuf.files import load
        from ..schemas.protobuf.records import message_names

        with suppress(InvalidSchemaError):
            return message_names(load(schema, for_records=True))
    return {}
