"""Serializes whole records."""

from typing import Any

from ...proto.errors import ArgumentTypeError
from ..structs import Headers
from . import confluent
from .conversion import Conversion, HeaderList, Part, RecordConversion

type Serialized = tuple[bytes | None, bytes | None, Headers | None]


class RecordSerializer(RecordConversion):
    """Serializes the records of one producer. As in kafka-python and aiokafka, a serializer also gets None."""

    def __init__(self, for_key: Conversion | None, for_value: Conversion | None) -> None:
        super().__init__(for_key, for_value)
        self.converts = bool(self._conversions)
        """False if the producer takes only bytes."""
        self.caches_schema_ids = any(conversion.caches_schema_ids for conversion in self._conversions)

    def serialize(self, topic: str, key: Any, value: Any, headers: Headers | None) -> Serialized:
        """Returns the key, the value, and the headers, which a serializer may have changed.

        :raises ArgumentTypeError: the key or the value is not bytes afterwards
        :raises KafkaError: the schema registry has failed
        """
        own_headers = self._without_old_schemas(headers, topic) if headers else []
        given_count = len(own_headers)
        try:
            if self._for_key is not None:
                key = self._for_key.convert(key, topic, own_headers)
            if self._for_value is not None:
                value = self._for_value.convert(value, topic, own_headers)
        except Exception as error:
            _raise_registry_failure(error)
            raise
        return self._checked(key, value, own_headers, given_count)

    async def serialize_async(self, topic: str, key: Any, value: Any, headers: Headers | None) -> Serialized:
        """Serializes a record as `serialize` does, on an event loop."""
        own_headers = self._without_old_schemas(headers, topic) if headers else []
        given_count = len(own_headers)
        try:
            if self._for_key is not None:
                key = await self._for_key.on_event_loop(key, topic, own_headers)
            if self._for_value is not None:
                value = await self._for_value.on_event_loop(value, topic, own_headers)
        except Exception as error:
            _raise_registry_failure(error)
            raise
        return self._checked(key, value, own_headers, given_count)

    def _without_old_schemas(self, headers: Headers, topic: str) -> HeaderList:
        """Forwarded headers may name the schema of another record, which readers would prefer to the new id."""
        kept = list(headers)
        for name, conversion in (("__key_schema_id", self._for_key), ("__value_schema_id", self._for_value)):
            if conversion is not None and conversion.for_topic(topic).replaces_schema:
                kept = [header for header in kept if header[0] != name]
        return kept

    def _checked(self, key: Any, value: Any, headers: HeaderList, given_count: int) -> Serialized:
        if key is not None and type(key) is not bytes:
            key = _as_bytes(key, "key", self._for_key)
        if value is not None and type(value) is not bytes:
            value = _as_bytes(value, "value", self._for_value)
        if given_count and (added := headers[given_count:]):
            # A serializer's own header replaces a forwarded one, because its deserializer may read the first of two.
            added_names = {name for name, _ in added}
            headers = [header for header in headers[:given_count] if header[0] not in added_names] + added
        return key, value, headers or None


def _as_bytes(content: Any, part: Part, conversion: Conversion | None) -> bytes:
    if isinstance(content, bytes | bytearray | memoryview):
        return bytes(content)
    remedy = (
        f"encode it, or set {part}_serializer or {part}_type"
        if conversion is None
        else f"{part}_serializer must return bytes"
    )
    raise ArgumentTypeError(f"the {part} must be bytes, but it is {type(content).__name__}; {remedy}")


def _raise_registry_failure(error: Exception) -> None:
    if failure := confluent.registry_failure(error):
        raise failure from error
