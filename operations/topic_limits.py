"""Tells beforehand which records a topic would refuse, for `klamm produce` and `write`.

A broker refuses the whole batch of such a record, with its good records. The brokers'
own rules are in `broker/replication/batches/record_validation.py`. In doubt, a record passes here.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final

from ..client.arguments import FOR_ANY_RECORD
from ..proto.errors import (
    ArgumentTypeError,
    InvalidRecordError,
    InvalidTimestampError,
    KafkaError,
    MessageSizeTooLargeError,
)
from ..proto.records.batch import HEADER_SIZE
from ..proto.records.codec import RECORD_OVERHEAD_MAX, build_batch, compression_number, new_builder
from ..proto.records.compression import NO_DECOMPRESSED_LIMIT, decompressed_batch_limit
from .expiry import AgeLimit

_LENGTHS_MAX: Final = 15
"""The bytes for the lengths of a key, a value and a list of headers, or those of one header."""
_OVERHEAD_MAX: Final = HEADER_SIZE + RECORD_OVERHEAD_MAX + _LENGTHS_MAX
_CONFLUENT_BYTES_MAX: Final = 1_000_000  # librdkafka's default for message.max.bytes
_NO_TIMESTAMP: Final = -1
_NO_LIMIT: Final = 2**63 - 1
"""For settings that a broker does not have or does not show. Klamm's defaults need not apply there."""


class TopicLimits:
    """The limits of one topic, and of the producer that writes to it.

    :param settings: the topic's effective settings. If they are not known, pass none.
    :param kafka: those of confluent-kafka, or None for the SDK
    :param compression: the producer's, unless `kafka` has another
    :param now_ms: the clock
    """

    def __init__(
        self,
        topic: str,
        settings: Mapping[str, str],
        kafka: Mapping[str, Any] | None,
        compression: str | None,
        now_ms: Callable[[], int],
    ) -> None:
        def limit(name: str, default: int = _NO_LIMIT) -> int:
            return int(settings.get(name) or default)

        self.needs_key = "compact" in settings.get("cleanup.policy", "")
        self._keeps_time = settings.get("message.timestamp.type") != "LogAppendTime"
        self._ahead_ms_max = limit("message.timestamp.after.max.ms")
        self._behind_ms_max = limit("message.timestamp.before.max.ms")
        self._age_limit = AgeLimit(topic, settings)
        self._batch_setting = min("max.message.bytes", "segment.bytes", key=limit)
        self._batch_bytes_max = limit(self._batch_setting)
        record_bytes_max = limit("max.decompressed.message.bytes", NO_DECOMPRESSED_LIMIT)
        self._decompressed_bytes_max = min(
            record_bytes_max, decompressed_batch_limit(limit("max.message.bytes"), record_bytes_max)
        )
        self._now_ms = now_ms
        self._producer_bytes_max = FOR_ANY_RECORD["max_request_size"] - _OVERHEAD_MAX
        self._header_classes: tuple[type[bytes | str], ...] = (bytes,)
        if kafka is not None:
            self._producer_bytes_max = int(kafka.get("message.max.bytes", _CONFLUENT_BYTES_MAX))
            self._header_classes = (bytes, str)
            compression = kafka.get("compression.type") or kafka.get("compression.codec") or compression
        self._compression = compression
        topic_bytes_max = min(self._batch_bytes_max, record_bytes_max)
        self.safe_bytes_max = min(self._producer_bytes_max, topic_bytes_max - _OVERHEAD_MAX)
        """A record without headers is never too large if its key and value have at most this size."""

    def refusal_of(
        self, value: bytes | None, key: bytes | None, headers: Any, time_ms: int | None
    ) -> KafkaError | None:
        """Returns the error that sending a record would end in, or None."""
        size = len(value or b"") + len(key or b"")
        for name, content in headers or ():
            if not isinstance(name, str) or not (content is None or isinstance(content, self._header_classes)):
                return ArgumentTypeError("each header needs a string as its name, and bytes or null as its value")
            size += len(name.encode()) + len(content or b"")
        is_large = size + _LENGTHS_MAX * len(headers or ()) > self.safe_bytes_max
        if is_large and (problem := self._size_problem(size, value, key, headers or [])):
            return MessageSizeTooLargeError(problem)
        if key is None and self.needs_key:
            return InvalidRecordError("the record has no key, but the topic is compacted")
        if time_ms is None or time_ms == _NO_TIMESTAMP or not self._keeps_time:
            return None
        ahead_ms = time_ms - self._now_ms()
        if ahead_ms > self._ahead_ms_max:
            return InvalidTimestampError("its time is further ahead of this clock than message.timestamp.after.max.ms")
        if -ahead_ms > self._behind_ms_max:
            return InvalidTimestampError("its time is further behind this clock than message.timestamp.before.max.ms")
        return None

    def expiry_of(self, times_ms: Iterable[int | None]) -> tuple[int, KafkaError] | None:
        """Returns the index of the first record that retention would delete at once, with its error."""
        now_ms = self._now_ms()
        for index, time_ms in enumerate(times_ms):
            if problem := self._age_limit.refusal(time_ms, now_ms):
                return index, InvalidTimestampError(problem)
        return None

    def _size_problem(self, size: int, value: bytes | None, key: bytes | None, headers: list[Any]) -> str | None:
        """Builds the batch of a large record, because the topic's limit applies after compression."""
        if size > self._producer_bytes_max:
            return f"the record has {size} bytes, but the producer allows {self._producer_bytes_max}"
        builder = new_builder(0)
        pairs = [(name, content.encode() if isinstance(content, str) else content) for name, content in headers]
        builder.append(0, 0, key, value, pairs)
        batch_bytes = len(build_batch(builder, compression_number(self._compression)))
        if batch_bytes > self._batch_bytes_max:
            name = self._batch_setting
            return f"the record needs {batch_bytes} bytes, but the topic's {name} is {self._batch_bytes_max}"
        is_compressed = batch_bytes < size
        if is_compressed and size > self._decompressed_bytes_max:
            return f"the record has {size} bytes, but the topic decompresses only {self._decompressed_bytes_max}"
        return None
