"""Tells beforehand which records a topic would refuse, so that `write` need not stop halfway.

The brokers' own rules are in `broker/replication/batches/record_validation.py`. In doubt, a record passes here.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, Final

from ..client.arguments import FOR_ANY_RECORD
from ..client.operations.expiry import AgeLimit
from ..cluster.topic_config import TopicConfig
from ..proto.errors import (
    ArgumentTypeError,
    InvalidRecordError,
    InvalidTimestampError,
    KafkaError,
    MessageSizeTooLargeError,
)
from ..proto.records.batch import HEADER_SIZE
from ..proto.records.codec import RECORD_OVERHEAD_MAX, build_batch, compression_number, new_builder

_LENGTHS_MAX: Final = 15
"""The bytes for the lengths of a key, a value and a list of headers, or those of one header."""
_OVERHEAD_MAX: Final = HEADER_SIZE + RECORD_OVERHEAD_MAX + _LENGTHS_MAX
_CONFLUENT_BYTES_MAX: Final = 1_000_000  # librdkafka's default for message.max.bytes
_NO_TIMESTAMP: Final = -1
_NO_LIMITS: Final = {"message.timestamp.after.max.ms": str(2**63 - 1), "max.message.bytes": str(2**31 - 1)}
"""For brokers that do not have these settings, to which Klamm's defaults do not apply."""


class TopicLimits:
    """The limits of one topic, and of the producer that writes to it.

    :param settings: those of the topic, or None if they are not known
    :param kafka: those of confluent-kafka, or None for the SDK
    :param compression: the producer's, unless `kafka` has another
    """

    def __init__(
        self, settings: Mapping[str, str] | None, kafka: Mapping[str, Any] | None, compression: str, now_ms: int
    ) -> None:
        self._config = None if settings is None else TopicConfig.resolve({**_NO_LIMITS, **settings})
        self._settings = settings or {}
        self._now_ms = now_ms
        self._producer_bytes_max = FOR_ANY_RECORD["max_request_size"] - _OVERHEAD_MAX
        self._header_classes: tuple[type[bytes | str], ...] = (bytes,)
        if kafka is not None:
            self._producer_bytes_max = int(kafka.get("message.max.bytes", _CONFLUENT_BYTES_MAX))
            self._header_classes = (bytes, str)
            compression = kafka.get("compression.type") or kafka.get("compression.codec") or compression
        self._compression = compression
        self._safe_bytes_max = self._producer_bytes_max
        if self._config is not None:
            topic_bytes_max = min(self._config.batch_bytes_max, self._config.max_decompressed_message_bytes)
            self._safe_bytes_max = min(self._safe_bytes_max, topic_bytes_max - _OVERHEAD_MAX)

    def refusal_of(
        self, value: bytes | None, key: bytes | None, headers: Any, time_ms: int | None
    ) -> KafkaError | None:
        """Returns the error that sending a record would end in, or None."""
        size = len(value or b"") + len(key or b"")
        for name, content in headers or ():
            if not isinstance(name, str) or not (content is None or isinstance(content, self._header_classes)):
                return ArgumentTypeError("each header needs a string as its name, and bytes or null as its value")
            size += len(name.encode()) + len(content or b"")
        is_large = size + _LENGTHS_MAX * len(headers or ()) > self._safe_bytes_max
        if is_large and (problem := self._size_problem(size, value, key, headers or [])):
            return MessageSizeTooLargeError(problem)
        config = self._config
        if config is None:
            return None
        if key is None and config.compacted:
            return InvalidRecordError("the record has no key, but the topic is compacted")
        if time_ms is None or time_ms == _NO_TIMESTAMP or config.log_append_time:
            return None
        if time_ms - self._now_ms > config.message_timestamp_after_max_ms:
            return InvalidTimestampError("its time is further ahead of this clock than message.timestamp.after.max.ms")
        if self._now_ms - time_ms > config.message_timestamp_before_max_ms:
            return InvalidTimestampError("its time is further behind this clock than message.timestamp.before.max.ms")
        return None

    def expiry_of(self, topic: str, times_ms: Iterable[int | None]) -> tuple[int, KafkaError] | None:
        """Returns the index of the first record that retention would delete at once, with its error."""
        limit = AgeLimit(topic, self._settings)
        for index, time_ms in enumerate(times_ms):
            if problem := limit.refusal(time_ms, self._now_ms):
                return index, InvalidTimestampError(problem)
        return None

    def _size_problem(self, size: int, value: bytes | None, key: bytes | None, headers: list[Any]) -> str | None:
        """Builds the batch of a large record, because the topic's limit applies after compression."""
        if size > self._producer_bytes_max:
            return f"the record has {size} bytes, but the producer allows {self._producer_bytes_max}"
        config = self._config
        if config is None:
            return None
        builder = new_builder(0)
        pairs = [(name, content.encode() if isinstance(content, str) else content) for name, content in headers]
        builder.append(0, 0, key, value, pairs)
        batch_bytes = len(build_batch(builder, compression_number(self._compression)))
        if batch_bytes > config.batch_bytes_max:
            name = "max.message.bytes" if config.batch_bytes_max == config.max_message_bytes else "segment.bytes"
            return f"the record needs {batch_bytes} bytes, but the topic's {name} is {config.batch_bytes_max}"
        is_compressed = batch_bytes < size
        size_max = min(config.max_decompressed_message_bytes, config.decompressed_batch_bytes_max)
        if is_compressed and size > size_max:
            return f"the record has {size} bytes, but the topic decompresses only {size_max}"
        return None
