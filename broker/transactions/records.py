"""The records of __transaction_state in Kafka's format (TransactionLogKey.json, TransactionLogValue.json). Pure.

    key      version int16 (0), transactional id
    value    version int16 (0, or 1 with tagged fields), producer id int64, producer epoch int16, time-out int32,
             state int8, partitions by topic (null if there are none), last update int64, start int64

This broker reads both versions and writes version 1. Tagged fields below 10,000 are Kafka's. The others are Klamm's,
and Kafka passes over them:

* of the value: the epoch that the client had before, so that its repeated requests are known after a failover, too, and
  whether the transaction was aborted because of its time-out, or later epochs may be lost; the client's id and host.
  While a transaction is open, also some empty bytes: the record that ends it is longer, and must not be refused by a
  log that took this one;
* of a topic: its id, so that a topic created again under the same name is not taken for the old one.
"""

import struct
from collections.abc import Mapping
from operator import itemgetter
from typing import Final

from ...proto.identifiers import NONE_ID, ProducerEpoch, ProducerId, TopicId
from ...proto.kafka_types import WireError, WireReader, WireWriter, tagged
from ..coordination.effects import StateRecord
from .metadata import PRODUCER_EPOCH_MAX, ProducerIdAndEpoch, TransactionMetadata, TransactionState
from .requests import TransactionPartition

_KEY_VERSION: Final = 0
_VALUE_VERSION: Final = 1
_INT16: Final = struct.Struct(">h")
_INT64: Final = struct.Struct(">q")
_HEAD: Final = struct.Struct(">hqhib")  # version, producer id, producer epoch, time-out, state
_TIMES: Final = struct.Struct(">qq")  # last update, start

_LAST_EPOCH: Final = ProducerEpoch(PRODUCER_EPOCH_MAX - 1)  # that a client may have
_TAG_PREVIOUS_PRODUCER_ID: Final = 0
_TAG_NEXT_PRODUCER_ID: Final = 1
_TAG_PROTOCOL: Final = 2
# Tag 3 is Kafka's, too: the next epoch of a two-phase commit (KIP-939).
_TAG_PREVIOUS_EPOCH: Final = 10_000
_TAG_TIMED_OUT: Final = 10_001
_TAG_RESERVED: Final = 10_002
_TAG_MAY_LACK_EPOCHS: Final = 10_003
_TAG_CLIENT_ID: Final = 10_004
_TAG_CLIENT_HOST: Final = 10_005
_TAG_TOPIC_ID: Final = 10_000  # of a topic
_RESERVED: Final = tagged(_TAG_RESERVED, bytes(21))
"""As long as the previous and the next producer id and the time-out, which the end of a transaction may add."""


def transaction_record(transactional_id: str, metadata: TransactionMetadata | None) -> StateRecord:
    """Returns the record that says what is known of the id; with None the tombstone that removes it."""
    key = WireWriter()
    key.int16(_KEY_VERSION)
    key.string(transactional_id)
    return StateRecord(key.getvalue(), None if metadata is None else _value(metadata))


def _value(metadata: TransactionMetadata) -> bytes:
    writer = WireWriter(flexible=True)
    producer = metadata.producer_id, metadata.producer_epoch
    writer.pack(_HEAD, _VALUE_VERSION, *producer, metadata.timeout_ms, metadata.state)
    _write_partitions(writer, metadata)
    writer.pack(_TIMES, metadata.updated_ms, NONE_ID if metadata.started_ms is None else metadata.started_ms)
    writer.tags(_tags(metadata))
    return writer.getvalue()


def _write_partitions(writer: WireWriter, metadata: TransactionMetadata) -> None:
    if metadata.state is TransactionState.EMPTY:
        writer.count(-1)
        return
    topics: dict[tuple[str, TopicId | None], list[int]] = {}
    for topic, partition, topic_id in sorted(metadata.partitions, key=itemgetter(0, 1)):
        topics.setdefault((topic, topic_id), []).append(partition)
    writer.count(len(topics))
    for (topic, topic_id), numbers in topics.items():
        writer.string(topic)
        writer.int32_array(numbers)
        writer.tags(() if topic_id is None else (tagged(_TAG_TOPIC_ID, topic_id.bytes),))


def _tags(metadata: TransactionMetadata) -> list[bytes]:
    """Returns the tagged fields that differ from their defaults, in the order of their tags."""
    former = metadata.former
    tags = []
    if former is not None:
        tags.append(tagged(_TAG_PREVIOUS_PRODUCER_ID, _INT64.pack(former.producer_id)))
    if metadata.next_producer_id is not None:
        tags.append(tagged(_TAG_NEXT_PRODUCER_ID, _INT64.pack(metadata.next_producer_id)))
    if metadata.protocol:
        tags.append(tagged(_TAG_PROTOCOL, _INT16.pack(metadata.protocol)))
    # Always there: it also says that Klamm has written the record, so that -1 really means none.
    tags.append(tagged(_TAG_PREVIOUS_EPOCH, _INT16.pack(NONE_ID if former is None else former.producer_epoch)))
    if metadata.timed_out:
        tags.append(tagged(_TAG_TIMED_OUT, b"\1"))
    if metadata.state is TransactionState.ONGOING:
        tags.append(_RESERVED)
    if metadata.may_lack_epochs:
        tags.append(tagged(_TAG_MAY_LACK_EPOCHS, b"\1"))
    for tag, text in ((_TAG_CLIENT_ID, metadata.client_id), (_TAG_CLIENT_HOST, metadata.client_host)):
        if text:
            tags.append(tagged(tag, text.encode(errors="replace")))
    return tags


# --- reading ----------------------------------------------------------------------------------------------------


def parse_transactional_id(key: bytes) -> str | None:
    """Returns the id in a key; None if the key is of a newer version.

    :raises WireError: the bytes are not such a key.
    """
    reader = WireReader(key)
    return reader.string() if reader.int16() == _KEY_VERSION else None


def parse_metadata(value: bytes) -> TransactionMetadata | None:
    """Parses a value, or returns None if it is of a newer version.

    :raises WireError: the bytes are not what the version says.
    """
    reader = WireReader(value, elements_max=len(value))  # a transaction may have any number of partitions
    version = reader.int16()
    if version > _VALUE_VERSION:
        return None
    if version < 0:
        raise WireError(f"a value of version {version}")
    reader.flexible = version == _VALUE_VERSION
    producer = ProducerIdAndEpoch(ProducerId(reader.int64()), ProducerEpoch(reader.int16()))
    timeout_ms = reader.int32()
    number = reader.int8()
    try:
        state = TransactionState(number)
    except ValueError:
        raise WireError(f"state {number} of a transaction") from None
    partitions = _read_partitions(reader)
    updated_ms = reader.int64()
    started_ms = reader.int64()
    tags = reader.tagged_fields()
    next_producer_id = _number(tags, _TAG_NEXT_PRODUCER_ID, _INT64)
    return TransactionMetadata(
        *producer,
        timeout_ms,
        state,
        partitions,
        updated_ms,
        None if started_ms < 0 else started_ms,
        former=_former(producer, state, tags),
        next_producer_id=None if next_producer_id < 0 else ProducerId(next_producer_id),
        protocol=max(_number(tags, _TAG_PROTOCOL, _INT16), 0),
        timed_out=_TAG_TIMED_OUT in tags,
        may_lack_epochs=_TAG_MAY_LACK_EPOCHS in tags,
        client_id=tags.get(_TAG_CLIENT_ID, b"").decode(errors="replace"),
        client_host=tags.get(_TAG_CLIENT_HOST, b"").decode(errors="replace"),
    )


def _read_partitions(reader: WireReader) -> frozenset[TransactionPartition]:
    partitions: set[TransactionPartition] = set()
    for _ in range(max(reader.nullable_count(), 0)):
        topic = reader.string()
        numbers = reader.int32_array()
        data = reader.tagged_fields().get(_TAG_TOPIC_ID)
        if data is not None and len(data) != 16:
            raise WireError(f"a topic id of {len(data)} bytes")
        topic_id = None if data is None else TopicId(bytes=data)
        partitions.update(TransactionPartition(topic, number, topic_id) for number in numbers)
    return frozenset(partitions)


def _number(tags: Mapping[int, bytes], tag: int, form: struct.Struct) -> int:
    data = tags.get(tag)
    if data is None:
        return NONE_ID
    if len(data) != form.size:
        raise WireError(f"{len(data)} bytes in tagged field {tag}; {form.size} were expected")
    value: int = form.unpack(data)[0]
    return value


def _former(
    producer: ProducerIdAndEpoch, state: TransactionState, tags: Mapping[int, bytes]
) -> ProducerIdAndEpoch | None:
    previous_id = _number(tags, _TAG_PREVIOUS_PRODUCER_ID, _INT64)
    if _TAG_PREVIOUS_EPOCH in tags:
        epoch = _number(tags, _TAG_PREVIOUS_EPOCH, _INT16)
        return None if epoch < 0 else ProducerIdAndEpoch(ProducerId(previous_id), ProducerEpoch(epoch))
    # Kafka does not write the epoch. It follows from the others if the transaction was ended with protocol 2.
    if state in (TransactionState.EMPTY, TransactionState.ONGOING) or _number(tags, _TAG_PROTOCOL, _INT16) < 2:
        return None
    if producer.producer_epoch > 0:
        return ProducerIdAndEpoch(producer.producer_id, ProducerEpoch(producer.producer_epoch - 1))
    return None if previous_id < 0 else ProducerIdAndEpoch(ProducerId(previous_id), _LAST_EPOCH)
