"""Lets the SDK take confluent-kafka's serializers and deserializers, which need a `SerializationContext`.

This module does not import confluent-kafka: a caller that passes one of its objects has already imported it.
"""

from __future__ import annotations

import inspect
import sys
from collections.abc import Callable
from typing import Any, Final

from ..proto.errors import KafkaConfigurationError
from .config import as_bytes
from .structs import ConsumerRecord, Headers

_MODULE: Final = "confluent_kafka.serialization"

Serialized = tuple[bytes | None, bytes | None, Headers]


class ContextCalls:
    """Calls the (de)serializers of keys and values. Either may also be a plain function, or None."""

    def __init__(self, for_key: Any, for_value: Any) -> None:
        self.is_async: Final = _is_async(for_key) or _is_async(for_value)
        self._key = _with_context(for_key, "key")
        self._value = _with_context(for_value, "value")

    def serialize(self, topic: str, key: Any, value: Any, headers: Headers | None) -> Serialized:
        """Returns key, value and headers, to which a serializer may have added the GUID of its schema."""
        own = list(headers or ())
        return _serialized(self._key(key, topic, own), self._value(value, topic, own), headers, own)

    async def serialize_async(self, topic: str, key: Any, value: Any, headers: Headers | None) -> Serialized:
        """Like `serialize`, and awaits what can be awaited."""
        own = list(headers or ())
        key = await _result(self._key(key, topic, own))
        return _serialized(key, await _result(self._value(value, topic, own)), headers, own)

    def deserialize(self, record: ConsumerRecord) -> ConsumerRecord:
        """Returns the record with its key and value deserialized."""
        topic, headers = record.topic, list(record.headers)
        key = self._key(record.key, topic, headers)
        return record._with(key, self._value(record.value, topic, headers))

    async def deserialize_async(self, record: ConsumerRecord) -> ConsumerRecord:
        """Like `deserialize`, and awaits what can be awaited."""
        topic, headers = record.topic, list(record.headers)
        key = await _result(self._key(record.key, topic, headers))
        return record._with(key, await _result(self._value(record.value, topic, headers)))


def context_calls(for_key: Any, for_value: Any) -> ContextCalls | None:
    """Returns None unless one of the two is confluent-kafka's."""
    return ContextCalls(for_key, for_value) if _needs_context(for_key) or _needs_context(for_value) else None


def refuse_async(for_key: Any, for_value: Any, client: str) -> None:
    """:raises KafkaConfigurationError: one is for asyncio, which this client cannot await"""
    for function in filter(_is_async, (for_key, for_value)):
        name = type(function).__name__
        raise KafkaConfigurationError(f"{name} needs an Async{client}; a {client} takes {name.removeprefix('Async')}")


def _serialized(key: Any, value: Any, given: Headers | None, headers: Headers) -> Serialized:
    # A record that is passed on has the header of its old schema. Of two, confluent-kafka would read the first.
    if given and (added := headers[len(given) :]):
        names = {name for name, _ in added}
        headers = [*(header for header in given if header[0] not in names), *added]
    return as_bytes("key", None, key), as_bytes("value", None, value), headers


def _needs_context(function: Any) -> bool:
    module = sys.modules.get(_MODULE)
    return module is not None and isinstance(function, module.Serializer | module.Deserializer)


def _is_async(function: Any) -> bool:
    """True for confluent-kafka's async classes. Their `__call__` is a plain function, so only the base
    class shows it.
    """
    return _needs_context(function) and (
        inspect.iscoroutinefunction(function.__call__)
        or any(base.__name__ == "AsyncBaseSerde" for base in type(function).__mro__)
    )


def _with_context(function: Any, field: str) -> Callable[[Any, str, Headers], Any]:
    if function is None:
        return lambda content, _topic, _headers: content
    if not _needs_context(function):
        return lambda content, _topic, _headers: function(content)
    module = sys.modules[_MODULE]
    context, part = module.SerializationContext, getattr(module.MessageField, field.upper())
    return lambda content, topic, headers: function(content, context(topic, part, headers))


async def _result(value: Any) -> Any:
    return await value if inspect.isawaitable(value) else value
