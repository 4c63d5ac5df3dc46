"""What the SDK must know about confluent-kafka's serializers and deserializers.

This module does not import confluent-kafka: a caller that passes one of its objects has already imported it.
"""

from __future__ import annotations

import inspect
import sys
import traceback
from collections.abc import Callable
from typing import Any, Final

from ...proto.errors import KafkaError
from .conversion import HeaderList, Part
from .registry import SCHEMA_NOT_FOUND, registry_error

_MODULE: Final = "confluent_kafka.serialization"


def is_serializer(function: Any) -> bool:
    """Returns True for a serializer or a deserializer of confluent-kafka."""
    module = sys.modules.get(_MODULE)
    return module is not None and isinstance(function, module.Serializer | module.Deserializer)


def is_async(serializer: Any) -> bool:
    """Returns True for the async classes. Their `__call__` is a plain function, so only the base class shows it."""
    has_async_base = any(base.__name__ == "AsyncBaseSerde" for base in type(serializer).__mro__)
    return has_async_base or inspect.iscoroutinefunction(serializer.__call__)


def uses_registry(serializer: Any) -> bool:
    """Returns True for the classes of Avro, Protobuf and JSON Schema, and for those that are derived from them."""
    return any(base.__module__.startswith("confluent_kafka.schema_registry.") for base in type(serializer).__mro__)


def with_context(serializer: Any, part: Part) -> Callable[[Any, str, HeaderList], Any]:
    """Returns a function that calls the serializer with its `SerializationContext`."""
    module = sys.modules[_MODULE]
    context = module.SerializationContext
    field = getattr(module.MessageField, part.upper())
    return lambda content, topic, headers: serializer(content, context(topic, field, headers))


def registry_failure(error: BaseException) -> KafkaError | None:
    """Returns the SDK's error if a request to the registry has failed through no fault of the record."""
    while not _is_from_request(error):
        if error.__cause__ is None:
            return None
        error = error.__cause__
    if getattr(error, "error_code", None) == SCHEMA_NOT_FOUND:
        return None
    status = getattr(error, "http_status_code", 0)
    return registry_error(f"a request to the schema registry has failed: {type(error).__name__}: {error}", status)


def _is_from_request(error: BaseException) -> bool:
    # The class does not tell: a proxy's error page raises the same JSONDecodeError as a bad record does.
    return any(
        frame.f_code.co_name == "send_request" and frame.f_globals["__name__"].startswith("confluent_kafka.")
        for frame, _ in traceback.walk_tb(error.__traceback__)
    )
