"""The messages that members of a consumer group exchange through the coordinator, in Kafka's format. Pure.

A member joins with a *subscription* (ConsumerProtocolSubscription) as the metadata of each protocol that it offers; the
group's leader sends each member an *assignment* (ConsumerProtocolAssignment). For the broker both are plain bytes.

Both begin with their version. Subscriptions gained the partitions that a member owns in version 1 (KIP-429), the
generation in which it owned them in version 2 (KIP-792), and the member's rack in version 3 (KIP-881). Assignments are
the same in all versions. A newer version only adds fields at the end, so it is read as the newest one known here and
the rest is ignored, as in Kafka's own client.
"""

import struct
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Final, Self

from .errors import ErrorCode, KafkaError
from .identifiers import NONE_ID, TopicPartition
from .kafka_types import WireError, WireReader, WireWriter

CONSUMER_PROTOCOL_TYPE: Final = "consumer"
"""The protocol type of groups whose members use these formats."""
LATEST_VERSION: Final = 3
MESSAGE_BYTES_MAX: Final = 16 * 1024 * 1024
"""The longest subscription or assignment that is read or written: more than a million partitions."""

_OWNED_PARTITIONS_VERSION: Final = 1
_GENERATION_VERSION: Final = 2
_RACK_VERSION: Final = 3
_INT32_MAX: Final = 2**31 - 1


class ConsumerProtocolError(KafkaError):
    """The bytes are not a subscription or assignment, or a value does not fit the format."""

    error_code = ErrorCode.INVALID_REQUEST


@dataclass(frozen=True, slots=True)
class ConsumerProtocolSubscription:
    """The topics that one member wants to read. Encoding leaves out the fields that `version` lacks.

    `generation_id` is the generation in which `owned_partitions` were assigned; None for none.
    """

    topics: tuple[str, ...]
    user_data: bytes | None = None
    owned_partitions: tuple[TopicPartition, ...] = ()
    generation_id: int | None = None
    rack_id: str | None = None
    version: int = LATEST_VERSION

    def encode(self) -> bytes:
        """Returns the bytes on the wire; topics and owned partitions in order, as Kafka's client writes them.

        :raises ConsumerProtocolError: a value does not fit.
        """
        with _translated():
            writer = _begin(self.version)
            writer.array(sorted(self.topics), writer.string)
            writer.nullable_byte_string(self.user_data)
            if self.version >= _OWNED_PARTITIONS_VERSION:
                _write_partitions(writer, sorted(self.owned_partitions))
            if self.version >= _GENERATION_VERSION:
                writer.int32(_generation(self.generation_id))
            if self.version >= _RACK_VERSION:
                writer.nullable_string(self.rack_id)
            return _finished(writer)

    @classmethod
    def decode(cls, data: bytes) -> Self:
        """Reads the bytes that a member sent.

        :raises ConsumerProtocolError: it is not a subscription.
        """
        with _translated("subscription of a group member: "):
            reader = _reader(data)
            version = _version(reader)
            topics = reader.array(lambda: _topic(reader))
            user_data = reader.nullable_byte_string()
            owned = _read_partitions(reader) if version >= _OWNED_PARTITIONS_VERSION else ()
            generation_id = reader.int32() if version >= _GENERATION_VERSION else NONE_ID
            rack_id = reader.nullable_string() if version >= _RACK_VERSION else None
        return cls(
            topics=topics,
            user_data=user_data,
            owned_partitions=owned,
            generation_id=generation_id if generation_id >= 0 else None,
            rack_id=rack_id or None,
            version=version,
        )


@dataclass(frozen=True, slots=True)
class ConsumerProtocolAssignment:
    """The partitions that one member must read."""

    partitions: tuple[TopicPartition, ...]
    user_data: bytes | None = None
    version: int = LATEST_VERSION

    def encode(self) -> bytes:
        """Returns the bytes on the wire.

        :raises ConsumerProtocolError: a value does not fit.
        """
        with _translated():
            writer = _begin(self.version)
            _write_partitions(writer, self.partitions)
            writer.nullable_byte_string(self.user_data)
            return _finished(writer)

    @classmethod
    def decode(cls, data: bytes) -> Self:
        """Reads the bytes that a leader sent.

        :raises ConsumerProtocolError: it is not an assignment.
        """
        with _translated("assignment of a group member: "):
            reader = _reader(data)
            version = _version(reader)
            return cls(_read_partitions(reader), reader.nullable_byte_string(), version)


def group_by_topic(partitions: Iterable[TopicPartition]) -> dict[str, list[int]]:
    """Returns partition numbers by topic, both in their original order."""
    grouped: dict[str, list[int]] = {}
    for topic, partition in partitions:
        grouped.setdefault(topic, []).append(partition)
    return grouped


def encode_topic_partitions(partitions: Iterable[TopicPartition]) -> bytes:
    """Returns only the array of topics with their partitions, without a version, as assignors put it into their user
    data.
    """
    with _translated():
        writer = WireWriter()
        _write_partitions(writer, partitions)
        return _finished(writer)


def decode_topic_partitions(data: bytes) -> tuple[tuple[TopicPartition, ...], bytes]:
    """Returns the array at the start of the bytes, and what follows it.

    :raises ConsumerProtocolError: there is none.
    """
    with _translated("user data of a group member: "):
        reader = _reader(data)
        return _read_partitions(reader), reader.raw(reader.remaining)


@contextmanager
def _translated(what: str = "") -> Iterator[None]:
    """Turns every decoding error into ConsumerProtocolError, which users of the SDK know."""
    try:
        yield
    except (WireError, struct.error) as error:
        raise ConsumerProtocolError(f"{what}{error}") from None


def _begin(version: int) -> WireWriter:
    if not 0 <= version <= LATEST_VERSION:
        raise WireError(f"version {version} is not one from 0 to {LATEST_VERSION}")
    writer = WireWriter()
    writer.int16(version)
    return writer


def _finished(writer: WireWriter) -> bytes:
    return _checked(writer.getvalue())


def _checked(message: bytes) -> bytes:
    if len(message) > MESSAGE_BYTES_MAX:
        raise WireError(f"{len(message)} bytes are more than the {MESSAGE_BYTES_MAX} allowed")
    return message


def _reader(data: bytes) -> WireReader:
    """Returns a reader for a message.

    The size of the message bounds its elements: an assignment may well name a million partitions.
    """
    return WireReader(_checked(data), elements_max=len(data))


def _version(reader: WireReader) -> int:
    version = reader.int16()
    if version < 0:
        raise WireError(f"version {version} is below 0")
    return min(version, LATEST_VERSION)


def _topic(reader: WireReader) -> str:
    topic = reader.nullable_string()
    if topic is None:
        raise WireError("topic is null")
    return topic


def _generation(generation_id: int | None) -> int:
    if generation_id is None:
        return NONE_ID
    if not NONE_ID <= generation_id <= _INT32_MAX:
        raise WireError(f"generation {generation_id} is not a whole number from {NONE_ID} to {_INT32_MAX}")
    return generation_id


def _write_partitions(writer: WireWriter, partitions: Iterable[TopicPartition]) -> None:
    grouped = group_by_topic(partitions)
    writer.count(len(grouped))
    for topic, numbers in grouped.items():
        writer.string(topic)
        _check_partitions(topic, numbers)
        writer.int32_array(numbers)


def _read_partitions(reader: WireReader) -> tuple[TopicPartition, ...]:
    partitions: list[TopicPartition] = []
    for _ in range(reader.count()):
        topic = _topic(reader)
        numbers = reader.int32_array()
        _check_partitions(topic, numbers)
        partitions += [TopicPartition(topic, number) for number in numbers]
    return tuple(partitions)


def _check_partitions(topic: str, numbers: Sequence[int]) -> None:
    if numbers and min(numbers) < 0:
        raise WireError(f"{min(numbers)} is no partition of topic {topic!r}")
