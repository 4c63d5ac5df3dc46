"""The records of a consumer group of KIP-848 in Apache Kafka's formats: values to bytes and back. Pure.

    key version   says
     3            the group's epoch
     4            the subscribed topics as they were at that epoch (not written by Kafka 4.1 and later, but read)
     5            a member and its subscription
     6            the epoch of the target assignment
     7            a member's target assignment
     8            a member's current assignment: its epochs, its state, what it owns and what it must revoke
    16            the topics that a regular expression stands for (Kafka 4.0 and later)

The version of a key is the kind of its record. Values all have version 0; unknown tagged fields are skipped, as in
Kafka.
"""

from collections.abc import Callable, Mapping
from typing import Final

from ....proto.identifiers import TopicId
from ....proto.kafka_types import WireError, WireReader, WireWriter, tagged
from ...coordination.effects import StateRecord
from ..modern.topics_view import TopicMetadata
from ..records import parse_topic_id, record_reader
from .records import (
    Assignment,
    ClassicMemberMetadata,
    ConsumerGroupCurrentMemberAssignmentKey,
    ConsumerGroupCurrentMemberAssignmentValue,
    ConsumerGroupKey,
    ConsumerGroupMemberMetadataKey,
    ConsumerGroupMemberMetadataValue,
    ConsumerGroupMetadataKey,
    ConsumerGroupMetadataValue,
    ConsumerGroupPartitionMetadataKey,
    ConsumerGroupPartitionMetadataValue,
    ConsumerGroupRecord,
    ConsumerGroupRegularExpressionKey,
    ConsumerGroupRegularExpressionValue,
    ConsumerGroupTargetAssignmentMemberKey,
    ConsumerGroupTargetAssignmentMemberValue,
    ConsumerGroupTargetAssignmentMetadataKey,
    ConsumerGroupTargetAssignmentMetadataValue,
    ConsumerGroupValue,
    HeldPartitions,
)

_VALUE_VERSION: Final = 0
_TAG_CLASSIC_MEMBER_METADATA: Final = 0
_TAG_ASSIGNMENT_EPOCHS: Final = 0
_PRESENT: Final = 1

KEY_VERSIONS: Final[Mapping[int, type[ConsumerGroupKey]]] = {
    3: ConsumerGroupMetadataKey,
    4: ConsumerGroupPartitionMetadataKey,
    5: ConsumerGroupMemberMetadataKey,
    6: ConsumerGroupTargetAssignmentMetadataKey,
    7: ConsumerGroupTargetAssignmentMemberKey,
    8: ConsumerGroupCurrentMemberAssignmentKey,
    16: ConsumerGroupRegularExpressionKey,
}
_VERSION_OF_KEY: Final = {kind: version for version, kind in KEY_VERSIONS.items()}


def encoded(record: ConsumerGroupRecord) -> StateRecord:
    """Returns the record as it is written."""
    return StateRecord(encode_key(record.key), None if record.value is None else encode_value(record.value))


# --- keys to bytes and back -------------------------------------------------------------------------------------


def encode_key(key: ConsumerGroupKey) -> bytes:
    writer = WireWriter()
    writer.int16(_VERSION_OF_KEY[type(key)])
    writer.string(key.group_id)
    if isinstance(key, ConsumerGroupRegularExpressionKey):
        writer.string(key.regular_expression)
    elif not isinstance(key, _KEYS_OF_A_GROUP):
        writer.string(key.member_id)
    return writer.getvalue()


_KEYS_OF_A_GROUP: Final = (
    ConsumerGroupMetadataKey,
    ConsumerGroupPartitionMetadataKey,
    ConsumerGroupTargetAssignmentMetadataKey,
)


def parse_key(data: bytes) -> ConsumerGroupKey | None:
    """Returns the key of a record; None when its version is none of those above.

    :raises WireError: the version is known and the rest is not what it demands.
    """
    reader = record_reader(data)
    kind = KEY_VERSIONS.get(reader.int16())
    if kind is None:
        return None
    if issubclass(kind, _KEYS_OF_A_GROUP):
        key: ConsumerGroupKey = kind(reader.string())
    else:
        key = kind(reader.string(), reader.string())
    if reader.remaining:
        raise WireError(f"{reader.remaining} bytes after a key")
    return key


# --- values to bytes and back -----------------------------------------------------------------------------------


def encode_value(value: ConsumerGroupValue) -> bytes:
    writer = WireWriter(flexible=True)
    writer.int16(_VALUE_VERSION)
    _WRITERS[type(value)](writer, value)
    return writer.getvalue()


def parse_value(key: ConsumerGroupKey, data: bytes) -> ConsumerGroupValue | None:
    """Returns the value that belongs to a key of this kind; None when its version is newer than what is known here.

    :raises WireError: the version is known and the rest is not what it demands.
    """
    reader = record_reader(data, flexible=True)
    if reader.int16() != _VALUE_VERSION:
        return None
    return _READERS[type(key)](reader)


def _write_metadata(writer: WireWriter, value: ConsumerGroupMetadataValue) -> None:
    writer.int32(value.epoch)
    writer.tags()


def _read_metadata(reader: WireReader) -> ConsumerGroupMetadataValue:
    value = ConsumerGroupMetadataValue(reader.int32())
    reader.skip_tags()  # Kafka 4.1: a hash of the subscribed topics; here they are compared as they are
    return value


def _write_partition_metadata(writer: WireWriter, value: ConsumerGroupPartitionMetadataValue) -> None:
    def write(topic: TopicMetadata) -> None:
        writer.uuid(topic.topic_id)
        writer.string(topic.name)
        writer.int32(topic.partition_count)
        writer.count(0)  # no racks of partitions, as in Kafka 4.0
        writer.tags()

    writer.array(value.topics, write)
    writer.tags()


def _read_partition_metadata(reader: WireReader) -> ConsumerGroupPartitionMetadataValue:
    def racks() -> None:
        reader.int32()
        reader.array(reader.string)
        reader.skip_tags()

    def topic() -> TopicMetadata:
        metadata = TopicMetadata(parse_topic_id(reader.raw(16)), reader.string(), reader.int32())
        reader.array(racks)
        reader.skip_tags()
        return metadata

    value = ConsumerGroupPartitionMetadataValue(reader.array(topic))
    reader.skip_tags()
    return value


def _write_member_metadata(writer: WireWriter, value: ConsumerGroupMemberMetadataValue) -> None:
    writer.nullable_string(value.instance_id)
    writer.nullable_string(value.rack_id)
    writer.string(value.client_id)
    writer.string(value.client_host)
    writer.array(value.subscribed_topic_names, writer.string)
    writer.nullable_string(value.subscribed_topic_regex)
    writer.int32(value.rebalance_timeout_ms)
    writer.nullable_string(value.server_assignor)
    classic = value.classic
    writer.tags(() if classic is None else (tagged(_TAG_CLASSIC_MEMBER_METADATA, _encode_classic(classic)),))


def _encode_classic(classic: ClassicMemberMetadata) -> bytes:
    writer = WireWriter(flexible=True)

    def write(protocol: tuple[str, bytes]) -> None:
        writer.string(protocol[0])
        writer.byte_string(protocol[1])
        writer.tags()

    writer.int8(_PRESENT)
    writer.int32(classic.session_timeout_ms)
    writer.array(classic.supported_protocols, write)
    writer.tags()
    return writer.getvalue()


def _read_member_metadata(reader: WireReader) -> ConsumerGroupMemberMetadataValue:
    value = ConsumerGroupMemberMetadataValue(
        instance_id=reader.nullable_string(),
        rack_id=reader.nullable_string(),
        client_id=reader.string(),
        client_host=reader.string(),
        subscribed_topic_names=reader.array(reader.string),
        subscribed_topic_regex=reader.nullable_string(),
        rebalance_timeout_ms=reader.int32(),
        server_assignor=reader.nullable_string(),
    )
    classic = reader.tagged_fields().get(_TAG_CLASSIC_MEMBER_METADATA)
    if classic is None:
        return value
    fields = {name: getattr(value, name) for name in value.__dataclass_fields__}
    return ConsumerGroupMemberMetadataValue(**{**fields, "classic": _parse_classic(classic)})


def _parse_classic(data: bytes) -> ClassicMemberMetadata | None:
    reader = record_reader(data, flexible=True)

    def protocol() -> tuple[str, bytes]:
        name_and_metadata = (reader.string(), reader.byte_string())
        reader.skip_tags()
        return name_and_metadata

    if reader.int8() < 0:
        return None
    classic = ClassicMemberMetadata(reader.int32(), reader.array(protocol))
    reader.skip_tags()
    return classic


def _write_target_metadata(writer: WireWriter, value: ConsumerGroupTargetAssignmentMetadataValue) -> None:
    writer.int32(value.assignment_epoch)
    writer.tags()


def _read_target_metadata(reader: WireReader) -> ConsumerGroupTargetAssignmentMetadataValue:
    value = ConsumerGroupTargetAssignmentMetadataValue(reader.int32())
    reader.skip_tags()
    return value


def _write_assignment(writer: WireWriter, assignment: Assignment) -> None:
    def write(topic_id: TopicId) -> None:
        writer.uuid(topic_id)
        writer.int32_array(sorted(assignment[topic_id]))
        writer.tags()

    writer.array(assignment, write)


def _read_assignment(reader: WireReader) -> Assignment:
    def read() -> tuple[TopicId, frozenset[int]]:
        topic_and_partitions = (parse_topic_id(reader.raw(16)), frozenset(reader.int32_array()))
        reader.skip_tags()
        return topic_and_partitions

    return {topic_id: partitions for topic_id, partitions in reader.array(read) if partitions}


def _write_target_member(writer: WireWriter, value: ConsumerGroupTargetAssignmentMemberValue) -> None:
    _write_assignment(writer, value.partitions)
    writer.tags()


def _read_target_member(reader: WireReader) -> ConsumerGroupTargetAssignmentMemberValue:
    value = ConsumerGroupTargetAssignmentMemberValue(_read_assignment(reader))
    reader.skip_tags()
    return value


def _write_held(writer: WireWriter, held: HeldPartitions) -> None:
    def write(topic_id: TopicId) -> None:
        partitions = sorted(held[topic_id])
        epochs = WireWriter(flexible=True)
        epochs.int32_array([held[topic_id][partition] for partition in partitions])
        writer.uuid(topic_id)
        writer.int32_array(partitions)
        writer.tags((tagged(_TAG_ASSIGNMENT_EPOCHS, epochs.getvalue()),))

    writer.array(held, write)


def _read_held(reader: WireReader, member_epoch: int) -> HeldPartitions:
    """Reads a member's partitions with their epochs.

    Where no epochs are told (Kafka before 4.3, KIP-1251), the member's own stands for them.
    """

    def read() -> tuple[TopicId, Mapping[int, int]]:
        topic_id = parse_topic_id(reader.raw(16))
        partitions = reader.int32_array()
        tagged_epochs = reader.tagged_fields().get(_TAG_ASSIGNMENT_EPOCHS)
        epochs = () if tagged_epochs is None else _parse_epochs(tagged_epochs)
        if len(epochs) != len(partitions):
            epochs = (max(member_epoch, 0),) * len(partitions)  # that of a static member that has left is -2
        return topic_id, dict(zip(partitions, epochs, strict=True))

    return {topic_id: partitions for topic_id, partitions in reader.array(read) if partitions}


def _parse_epochs(data: bytes) -> tuple[int, ...]:
    reader = record_reader(data, flexible=True)
    return reader.int32_array()


def _write_current(writer: WireWriter, value: ConsumerGroupCurrentMemberAssignmentValue) -> None:
    writer.int32(value.member_epoch)
    writer.int32(value.previous_member_epoch)
    writer.int8(value.state)
    _write_held(writer, value.assigned_partitions)
    _write_held(writer, value.partitions_pending_revocation)
    writer.tags()


def _read_current(reader: WireReader) -> ConsumerGroupCurrentMemberAssignmentValue:
    member_epoch = reader.int32()
    previous_member_epoch = reader.int32()
    state = reader.int8()
    value = ConsumerGroupCurrentMemberAssignmentValue(
        member_epoch, previous_member_epoch, state, _read_held(reader, member_epoch), _read_held(reader, member_epoch)
    )
    reader.skip_tags()
    return value


def _write_regular_expression(writer: WireWriter, value: ConsumerGroupRegularExpressionValue) -> None:
    writer.array(sorted(value.topics), writer.string)
    writer.int64(value.version)
    writer.int64(value.timestamp_ms)
    writer.tags()


def _read_regular_expression(reader: WireReader) -> ConsumerGroupRegularExpressionValue:
    topics = frozenset(reader.array(reader.string))
    value = ConsumerGroupRegularExpressionValue(topics, reader.int64(), reader.int64())
    reader.skip_tags()
    return value


_WRITERS: Final[Mapping[type[ConsumerGroupValue], Callable[..., None]]] = {
    ConsumerGroupMetadataValue: _write_metadata,
    ConsumerGroupPartitionMetadataValue: _write_partition_metadata,
    ConsumerGroupMemberMetadataValue: _write_member_metadata,
    ConsumerGroupTargetAssignmentMetadataValue: _write_target_metadata,
    ConsumerGroupTargetAssignmentMemberValue: _write_target_member,
    ConsumerGroupCurrentMemberAssignmentValue: _write_current,
    ConsumerGroupRegularExpressionValue: _write_regular_expression,
}
_READERS: Final[Mapping[type[ConsumerGroupKey], Callable[[WireReader], ConsumerGroupValue]]] = {
    ConsumerGroupMetadataKey: _read_metadata,
    ConsumerGroupPartitionMetadataKey: _read_partition_metadata,
    ConsumerGroupMemberMetadataKey: _read_member_metadata,
    ConsumerGroupTargetAssignmentMetadataKey: _read_target_metadata,
    ConsumerGroupTargetAssignmentMemberKey: _read_target_member,
    ConsumerGroupCurrentMemberAssignmentKey: _read_current,
    ConsumerGroupRegularExpressionKey: _read_regular_expression,
}
