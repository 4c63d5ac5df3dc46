"""What each format of schemas can do. Schemas and records are hostile input: a server calls this in its sandbox."""

import importlib
import struct
from typing import Any, Final, Protocol, cast

from .schema import Difference, Direction, Forms, Schema, SchemaType

_PACKAGES: Final = {SchemaType.AVRO: "avro", SchemaType.PROTOBUF: "protobuf", SchemaType.JSON: "json_schema"}


class Codec(Protocol):
    """Turns the bytes after a record's schema id into a value for JSON, and back.

    For Protobuf, these bytes begin with the indexes of the message.
    """

    def decode(self, data: bytes) -> Any:
        """Returns what `dump_json` takes, and what `encode` turns into equal data.

        :raises InvalidRecordError: the data does not fit, or there is more of it than the schema says
        """

    def encode(self, value: Any) -> bytes:
        """Encodes a value of JSON's types, as `parse_json` returns them.

        :raises InvalidRecordError: the value does not fit
        """

    def decode_python(self, data: bytes) -> Any:
        """Decodes like `decode`, but into Python's own types, such as datetime and bytes, where the format has them."""

    def encode_python(self, value: Any) -> bytes:
        """Encodes like `encode`, but from Python's own types.

        A value that would lose a part, such as microseconds, is refused.
        """


class Format(Protocol):
    """The functions of a format's package. Each raises `InvalidSchemaError` for a schema that cannot be used."""

    def check(self, schema: Schema) -> Forms:
        """Validates a schema, and returns its texts."""

    def render(self, schema: Schema, form: str) -> str:
        """Returns the text for a request's `format`, such as "serialized" or "resolved"; for others, the same text."""

    def compare(self, new: Schema, old: Schema, direction: Direction, *, lenient: bool = False) -> list[Difference]:
        """Returns the incompatible changes and the hazards. `lenient` is the `compatibilityPolicy` LENIENT."""

    def codec(self, schema: Schema, message: str = "") -> Codec:
        """Returns the codec for a schema's records.

        `message` is the Protobuf message to encode; by default, the first one.
        """


def format_of(schema_type: SchemaType) -> Format:
    """Imports a format, with its libraries, when it is first needed."""
    return cast(Format, importlib.import_module(f"{__package__}.{_PACKAGES[schema_type]}"))


def is_exact_float(number: int, kind: str) -> bool:
    """Returns True if a "float" or a "double" holds this integer without rounding it."""
    code = f"<{kind[0]}"
    try:
        return bool(struct.unpack(code, struct.pack(code, float(number)))[0] == number)
    except OverflowError:
        return False
