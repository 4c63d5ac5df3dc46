"""Adapts the serializers and deserializers that users pass: functions, and the objects of other Kafka clients."""

import inspect
from annotationlib import Format
from collections.abc import Callable
from dataclasses import replace
from typing import Any

from ...proto.errors import KafkaConfigurationError
from . import confluent
from .conversion import Conversion, Direction, HeaderList, Part


def function_conversion(function: Any, part: Part, direction: Direction) -> Conversion:
    """Returns the conversion for an argument such as `value_serializer`.

    :raises KafkaConfigurationError: it is neither a function nor an object with that method
    """
    if confluent.is_serializer(function):
        conversion = _conversion(confluent.with_context(function, part), is_async=confluent.is_async(function))
        uses_registry = confluent.uses_registry(function)
        return replace(conversion, caches_schema_ids=uses_registry, replaces_schema=uses_registry)
    if callable(function):
        is_async = inspect.iscoroutinefunction(function) or inspect.iscoroutinefunction(type(function).__call__)
        return _conversion(lambda content, _topic, _headers: function(content), is_async=is_async)
    method = getattr(function, direction, None)
    if not callable(method):
        raise KafkaConfigurationError(f"{part}_{direction}r: {function!r} is not valid; must be a function")
    is_async = inspect.iscoroutinefunction(method)
    if _takes_headers(method):
        return _conversion(lambda content, topic, headers: method(topic, headers, content), is_async=is_async)
    return _conversion(lambda content, topic, _headers: method(topic, content), is_async=is_async)


def _conversion(convert: Callable[[Any, str, HeaderList], Any], *, is_async: bool) -> Conversion:
    return Conversion(convert, convert_async=convert if is_async else None, needs_event_loop=is_async)


def _takes_headers(method: Callable[..., Any]) -> bool:
    """Tells kafka-python 3's `(topic, headers, data)` from the `(topic, data)` of its earlier versions."""
    try:
        inspect.signature(method, annotation_format=Format.STRING).bind("topic", [], b"")
    except TypeError:
        return False
    return True
