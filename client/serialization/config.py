"""Builds the serializer or the deserializer of a client from its arguments."""

from __future__ import annotations

from typing import Any

from .conversion import Conversion, Part
from .deserializer import RecordDeserializer
from .functions import function_conversion
from .serializer import RecordSerializer


def pop_serializer(arguments: dict[str, Any]) -> RecordSerializer:
    """Removes a producer's arguments for serialization, and returns the serializer that they describe.

    :raises KafkaConfigurationError: names the argument that is not valid
    """
    return RecordSerializer(_pop_writing(arguments, "key"), _pop_writing(arguments, "value"))


def pop_deserializer(arguments: dict[str, Any]) -> RecordDeserializer | None:
    """Like `pop_serializer`, for a consumer. Returns None if its records stay bytes."""
    for_key = _pop_reading(arguments, "key")
    for_value = _pop_reading(arguments, "value")
    if for_key is None and for_value is None:
        return None
    return RecordDeserializer(for_key, for_value)


def _pop_writing(arguments: dict[str, Any], part: Part) -> Conversion | None:
    function = arguments.pop(f"{part}_serializer")
    return None if function is None else function_conversion(function, part, "serialize")


def _pop_reading(arguments: dict[str, Any], part: Part) -> Conversion | None:
    function = arguments.pop(f"{part}_deserializer")
    return None if function is None else function_conversion(function, part, "deserialize")
