"""Turns the keys or values of many records into an Arrow array, and back, for each format of schemas."""

import importlib
from collections.abc import Mapping, Sequence
from typing import Final, Protocol, cast

import pyarrow as pa

from ...base.install_advice import install_advice
from ...schemas.schema import InvalidRecordError, Schema, SchemaType

NUMBER: Final = b"klamm.number"
"""In a field's metadata: its Protobuf number, by which it is the same field in another version."""
ALIASES: Final = b"klamm.aliases"
"""In a field's metadata: its earlier names in Avro, joined by commas."""
RECORD: Final = b"klamm.record"
"""In a field's metadata: the short and the full name of the Avro record that has it, joined by a comma."""
DEFAULT: Final = b"klamm.default"
"""In a field's metadata: its default in Avro, unless that is null, as a serialized batch of one row."""
DEFAULT_FOR: Final = b"klamm.default-for"
"""Beside `DEFAULT`: the names of the records that get it, which are its own record and the aliases of that."""
NULLABLE: Final = b"klamm.nullable"
"""In a field's metadata: its type in Avro allows null."""
BRANCH: Final = b"klamm.branch"
"""In a field's metadata: it is a branch of an Avro union, and no field of a record."""


class BadRecordsError(InvalidRecordError):
    """Names the bad records of a batch, so that the caller need not search for them. Others may be bad too."""

    def __init__(self, problems: Mapping[int, str]) -> None:
        super().__init__(problems[min(problems)])
        self.problems = problems
        """The problem of each bad record, by its index in the batch."""


class Columns(Protocol):
    """Converts the records of one schema. Their data are the bytes after the schema's id and Protobuf's indexes."""

    @property
    def type(self) -> pa.DataType:
        """A struct for a record, a message or an object. Fields are nullable at any depth. It has no Arrow unions."""

    def decode(self, data: pa.BinaryArray) -> pa.Array:
        """Returns one item of `type` for each item of `data`, which has no nulls and may be a slice.

        :raises InvalidRecordError: at least one does not fit, or would change. Unless it is a `BadRecordsError`, the
            caller finds it by halving `data`.
        """

    def encode(self, values: pa.Array) -> Sequence[bytes]:
        """Returns the bytes of each value. Fields are matched by name, and any type is taken that loses nothing.

        :raises InvalidRecordError: at least one does not fit, or has a field that the schema lacks.
        """


class Format(Protocol):
    """The functions of a format's module."""

    def columns(self, schema: Schema, message: Sequence[int] = (0,)) -> Columns:
        """Returns the converter for a schema's records. `message` has the indexes of a Protobuf message.

        :raises InvalidSchemaError: the schema cannot be used.
        """

    def schema_for(self, arrow_type: pa.DataType, name: str) -> Schema:
        """Returns a schema that holds all values of a type.

        :raises InvalidSchemaError: the format has none.
        """


def format_of(schema_type: SchemaType) -> Format:
    """Imports a format, with its libraries, when it is first needed."""
    name = {SchemaType.AVRO: "avro", SchemaType.PROTOBUF: "protobuf", SchemaType.JSON: "json"}[schema_type]
    try:
        return cast(Format, importlib.import_module(f"{__package__}.{name}"))
    except ModuleNotFoundError as error:
        raise ModuleNotFoundError(f"{error}: {install_advice('klamm[tables]')}", name=error.name) from None
