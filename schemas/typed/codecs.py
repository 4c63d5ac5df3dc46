"""Makes the functions between a user's type and the bytes that follow a record's schema id."""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, cast

from ...client.serialization.models import require_library
from ...client.serialization.models.model import DataModel, Model
from ...client.serialization.models.protobuf_model import ProtobufModel
from ..schema import Schema, SchemaType

if TYPE_CHECKING:
    from .avro import AvroEvents
    from .protobuf import ProtobufEvents

type Encode = Callable[[Any], bytes]
type Decode = Callable[[bytes], Any]


def check_format(model: Model, schema: Schema) -> None:
    """Checks that a type can be written and read in the format of a schema.

    :raises TypeError: only one of the two is Protobuf
    """
    is_message = isinstance(model, ProtobufModel)
    if is_message and schema.type is not SchemaType.PROTOBUF:
        raise TypeError(f"the schema is {schema.type}, but {model.name} is a Protobuf message")
    if not is_message and schema.type is SchemaType.PROTOBUF:
        raise TypeError(f"the schema is neither Avro nor JSON Schema, and {model.name} is not a Protobuf message")


def encoder(model: Model, schema: Schema) -> Encode:
    """Returns a function that refuses any value that would not be read back as it was.

    :raises TypeError: the type does not fit the schema
    :raises InvalidSchemaError: the schema cannot be used
    """
    check_format(model, schema)
    if schema.type is SchemaType.JSON:
        return cast(DataModel, model).checked_json_encoder()
    return _binary_format(model, schema, None).encoder()


def decoder(model: Model, schema: Schema, reader_schema: Schema | None) -> Decode:
    """Returns the function that reads records of this schema. Raises the same errors as `encoder`."""
    check_format(model, schema)
    if schema.type is SchemaType.JSON:
        return cast(DataModel, model).from_json  # the model checks the record, at a fraction of the cost of jsonschema
    return _binary_format(model, schema, reader_schema).decode


def _binary_format(model: Model, schema: Schema, reader_schema: Schema | None) -> AvroEvents | ProtobufEvents:
    if isinstance(model, ProtobufModel):
        from .protobuf import ProtobufEvents

        return ProtobufEvents(model, schema)
    require_library("fastavro", "Avro")
    from .avro import AvroEvents

    return AvroEvents(cast(DataModel, model), schema, reader_schema)
