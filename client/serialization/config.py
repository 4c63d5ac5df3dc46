"""Builds the serializer or the deserializer of a client from its arguments."""

from collections.abc import Mapping
from typing import Any

from ...proto.errors import KafkaConfigurationError
from .conversion import Conversion, Direction, Part
from .deserializer import RecordDeserializer
from .functions import function_conversion
from .models import model_of
from .models.protobuf_model import ProtobufModel
from .registry import SchemaRegistry, SchemaSource
from .serializer import RecordSerializer
from .typed import by_topic, typed_reading, typed_writing


def pop_serializer(arguments: dict[str, Any]) -> RecordSerializer:
    """Removes a producer's arguments for serialization, and returns the serializer that they describe.

    :raises KafkaConfigurationError: names the argument that is not valid
    """
    return RecordSerializer(*_pop_conversions(arguments, "serialize"))


def pop_deserializer(arguments: dict[str, Any]) -> RecordDeserializer | None:
    """Takes the deserializer out of a consumer's arguments, like `pop_serializer`.

    Returns None if its records stay bytes.
    """
    for_key, for_value = _pop_conversions(arguments, "deserialize")
    if for_key is None and for_value is None:
        return None
    return RecordDeserializer(for_key, for_value)


def _pop_conversions(arguments: dict[str, Any], direction: Direction) -> tuple[Conversion | None, Conversion | None]:
    registry = arguments.pop("registry")
    if registry is not None and not isinstance(registry, SchemaRegistry):
        raise KafkaConfigurationError(f"registry must be a klamm.schemas.Registry, not a {type(registry).__name__}")
    if registry is not None and arguments["key_type"] is None and arguments["value_type"] is None:
        raise KafkaConfigurationError("registry requires a value_type or a key_type")
    for_key = _pop_conversion(arguments, "key", direction, registry)
    for_value = _pop_conversion(arguments, "value", direction, registry)
    return for_key, for_value


def _pop_conversion(
    arguments: dict[str, Any], part: Part, direction: Direction, registry: SchemaRegistry | None
) -> Conversion | None:
    function_name = f"{part}_{direction}r"
    function = arguments.pop(function_name)
    annotation = arguments.pop(f"{part}_type")
    schema = arguments.pop(f"{part}_schema")
    if schema is not None and (annotation is None or registry is None):
        raise KafkaConfigurationError(f"{part}_schema requires a {part}_type and a registry")
    if annotation is None:
        return None if function is None else function_conversion(function, part, direction)
    if function is not None:
        raise KafkaConfigurationError(f"{part}_type cannot be used with {function_name}; choose one of them")
    if not isinstance(annotation, Mapping):
        return _typed_conversion(annotation, part, direction, registry, schema)
    if not annotation or not all(isinstance(topic, str) for topic in annotation):
        raise KafkaConfigurationError(f'{part}_type: a dict must map topics to types, such as {{"orders": Order}}')
    schemas = schema if isinstance(schema, Mapping) else dict.fromkeys(annotation, schema)
    if unknown := [topic for topic in schemas if topic not in annotation]:
        raise KafkaConfigurationError(
            f"{part}_schema must map the topics of {part}_type to their schemas, but {unknown[0]!r} is not one of them"
        )
    conversions = {
        topic: _typed_conversion(topic_type, part, direction, registry, schemas.get(topic))
        for topic, topic_type in annotation.items()
    }
    return by_topic(conversions, part)


def _typed_conversion(
    annotation: Any, part: Part, direction: Direction, registry: SchemaRegistry | None, schema: SchemaSource | None
) -> Conversion:
    try:
        model = model_of(annotation)
        if registry is None and isinstance(model, ProtobufModel) and len(model.classes) > 1:
            raise TypeError("without a registry, a record does not say which message it is")
        if registry is None:
            model.check_json()
        typed = typed_writing if direction == "serialize" else typed_reading
        return typed(model, part, registry, schema)
    except KafkaConfigurationError:
        raise
    except (TypeError, NameError) as error:
        name = annotation.__name__ if isinstance(annotation, type) else repr(annotation)
        raise KafkaConfigurationError(f"{part}_type: {name} cannot be used: {error}") from error
