"""Deserializes whole records, and decides whether a failure is the fault of the record."""

from typing import Any, NoReturn

from ...proto.errors import BadRecordError, KafkaConfigurationError, RetriableError, SchemaRegistryError
from ..consumer_record import ConsumerRecord
from . import confluent
from .conversion import Part, RecordConversion


class RecordDeserializer(RecordConversion):
    """Deserializes the records of one consumer. No deserializer is called for a missing key or value."""

    def deserialize(self, record: ConsumerRecord) -> ConsumerRecord:
        """Returns a copy of a raw record, with its key and value deserialized.

        :raises BadRecordError: the record cannot be read
        :raises KafkaError: the record is not at fault, for example because the schema registry is down
        """
        key = record.key
        value = record.value
        headers = record.headers.copy()  # a copy, so that a dead letter keeps all of them
        part: Part = "key"
        try:
            if self._for_key is not None and key is not None:
                key = self._for_key.convert(key, record.topic, headers)
            part = "value"
            if self._for_value is not None and value is not None:
                value = self._for_value.convert(value, record.topic, headers)
        except Exception as error:  # noqa: BLE001  # a user's function can raise anything
            cause = confluent.real_cause(error, f"{record.topic}-{part}")
            _raise_for(cause, record, part)
        return self._completed(record, key, value)

    async def deserialize_async(self, record: ConsumerRecord) -> ConsumerRecord:
        """Deserializes a record as `deserialize` does, on an event loop."""
        key = record.key
        value = record.value
        headers = record.headers.copy()
        part: Part = "key"
        try:
            if self._for_key is not None and key is not None:
                key = await self._for_key.on_event_loop(key, record.topic, headers)
            part = "value"
            if self._for_value is not None and value is not None:
                value = await self._for_value.on_event_loop(value, record.topic, headers)
        except Exception as error:  # noqa: BLE001  # a user's function can raise anything
            cause = await confluent.real_cause_async(error, f"{record.topic}-{part}")
            _raise_for(cause, record, part)
        return self._completed(record, key, value)

    def for_keys(self) -> RecordDeserializer:
        """Returns a deserializer that leaves the values as they are."""
        return RecordDeserializer(self._for_key, None)

    def _completed(self, record: ConsumerRecord, key: Any, value: Any) -> ConsumerRecord:
        if key is None and self._for_key is not None and not self._for_key.for_topic(record.topic).allows_none:
            raise _bad_record(record, "key", "it is missing; to allow that, add `| None` to key_type")
        if value is None and self._for_value is not None and not self._for_value.for_topic(record.topic).allows_none:
            raise _bad_record(record, "value", "it is a tombstone; to allow that, add `| None` to value_type")
        return record._with(key, value)


def _raise_for(error: Exception, record: ConsumerRecord, part: Part) -> NoReturn:
    if isinstance(error, RetriableError):
        raise error
    failure = confluent.registry_failure(error)
    # Another record may name another schema and be readable, so these errors also say where the consumer is stuck.
    for kind in (SchemaRegistryError, KafkaConfigurationError):
        if isinstance(failure or error, kind):
            raise kind(_cannot_read(record, part, str(failure or error))) from error
    raise failure or _bad_record(record, part, f"{type(error).__name__}: {error}") from error


def _bad_record(record: ConsumerRecord, part: Part, reason: str) -> BadRecordError:
    return BadRecordError(_cannot_read(record, part, reason), record)


def _cannot_read(record: ConsumerRecord, part: Part, reason: str) -> str:
    return f"the {part} at offset {record.offset} of {record.topic}-{record.partition} cannot be read: {reason}"
