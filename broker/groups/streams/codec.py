"""The records of a streams group in Apache Kafka's formats: values to bytes and back. Pure.

The version of a key is the type of its record. Values all have version 0, and unknown tagged fields are skipped. No
member is ever given warm-up tasks, so their lists are empty. One field is Klamm's own: the request to shut down, which
Kafka keeps only in memory. It has a tag that Kafka skips.
"""

import struct
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final

from ....proto.kafka_types import WireError, WireReader, WireWriter, tagged
from ...coordination.effects import StateRecord
from ..records import record_reader
from .records import (
    NOT_VALIDATED,
    CurrentAssignment,
    Endpoint,
    GroupMetadata,
    MemberMetadata,
    MemberState,
    RecordType,
    StreamsRecord,
)
from .topology import CopartitionGroup, InternalTopic, Subtopology, TaskId, Tasks, Topology, by_subtopology

_VALUE_VERSION: Final = 0
_OF_A_MEMBER: Final = (RecordType.MEMBER, RecordType.TARGET, RecordType.CURRENT)
_TAG_VALIDATED_EPOCH: Final = 0
_TAG_ASSIGNMENT_CONFIGS: Final = 1
_TAG_SHUTDOWN_BY: Final = 10_000
_TAG_ASSIGNMENT_EPOCHS: Final = 0
_PORT: Final = struct.Struct(">H")


def encoded(group_id: str, record: StreamsRecord) -> StateRecord:
    """Returns the record as it is written."""
    key = WireWriter()
    key.int16(record.type)
    key.string(group_id)
    if record.member_id is not None:
        key.string(record.member_id)
    if record.value is None:
        return StateRecord(key.getvalue(), None)
    value = WireWriter(flexible=True)
    value.int16(_VALUE_VERSION)
    _FORMATS[record.type][0](value, record.value)
    return StateRecord(key.getvalue(), value.getvalue())


def parsed(key: bytes, value: bytes | None) -> tuple[str, StreamsRecord] | None:
    """Returns the group id and the record, whose key must have one of the versions in `RecordType`.

    :return: None if the version of the value is newer than what is known here.
    :raises WireError: the bytes are not what their version demands.
    """
    reader = record_reader(key)
    record_type = RecordType(reader.int16())
    group_id = reader.string()
    member_id = reader.string() if record_type in _OF_A_MEMBER else None
    if reader.remaining:
        raise WireError(f"{reader.remaining} bytes after a key")
    if value is None:
        return group_id, StreamsRecord(record_type, member_id, None)
    reader = record_reader(value, flexible=True)
    if reader.int16() != _VALUE_VERSION:
        return None
    return group_id, StreamsRecord(record_type, member_id, _FORMATS[record_type][1](reader))


# --- parts ------------------------------------------------------------------------------------------------------


def _tagged(tag: int, write: Callable[[WireWriter, Any], None], value: object) -> bytes:
    writer = WireWriter(flexible=True)
    write(writer, value)
    return tagged(tag, writer.getvalue())


def _untagged(fields: Mapping[int, bytes], tag: int, read: Callable[[WireReader], Any], default: object) -> Any:
    return read(record_reader(fields[tag], flexible=True)) if tag in fields else default


def _ended(reader: WireReader, value: Any) -> Any:
    """Returns the value, whose fields have been read, after skipping the tagged fields that end it."""
    reader.skip_tags()
    return value


def _write_pairs(writer: WireWriter, pairs: tuple[tuple[str, str], ...]) -> None:
    writer.count(len(pairs))
    for key, value in pairs:
        writer.string(key)
        writer.string(value)
        writer.tags()


def _read_pairs(reader: WireReader) -> tuple[tuple[str, str], ...]:
    return tuple(_ended(reader, (reader.string(), reader.string())) for _ in range(reader.nullable_count()))


def _write_tasks(writer: WireWriter, tasks: Iterable[TaskId]) -> None:
    """Writes tasks, with their epochs if `tasks` is a mapping."""
    grouped = by_subtopology(tasks)
    writer.count(len(grouped))
    for subtopology_id, partitions in grouped.items():
        writer.string(subtopology_id)
        writer.int32_array(partitions)
        if isinstance(tasks, Mapping):
            epochs = [tasks[subtopology_id, partition] for partition in partitions]
            writer.tags((_tagged(_TAG_ASSIGNMENT_EPOCHS, WireWriter.int32_array, epochs),))
        else:
            writer.tags()


def _read_tasks(reader: WireReader, member_epoch: int = 0) -> dict[TaskId, int]:
    """Reads tasks with their epochs. If the record has no epochs for its tasks, the member's epoch is used."""
    tasks: dict[TaskId, int] = {}
    for _ in range(reader.count()):
        subtopology_id = reader.string()
        partitions = reader.int32_array()
        epochs = _untagged(reader.tagged_fields(), _TAG_ASSIGNMENT_EPOCHS, WireReader.int32_array, ())
        if len(epochs) != len(partitions):
            epochs = (max(member_epoch, 0),) * len(partitions)
        tasks.update(zip((TaskId(subtopology_id, partition) for partition in partitions), epochs, strict=True))
    return tasks


# --- the group and its members ----------------------------------------------------------------------------------


def _write_group(writer: WireWriter, value: GroupMetadata) -> None:
    writer.int32(value.epoch)
    writer.int64(value.topics_hash)
    fields = [
        _tagged(_TAG_VALIDATED_EPOCH, WireWriter.int32, value.validated_topology_epoch),
        _tagged(_TAG_ASSIGNMENT_CONFIGS, _write_pairs, value.assignment_configs),
    ]
    if value.shutdown_by is not None:
        fields.append(_tagged(_TAG_SHUTDOWN_BY, WireWriter.string, value.shutdown_by))
    writer.tags(fields)


def _read_group(reader: WireReader) -> GroupMetadata:
    epoch = reader.int32()
    topics_hash = reader.int64()
    fields = reader.tagged_fields()
    return GroupMetadata(
        epoch,
        topics_hash,
        _untagged(fields, _TAG_VALIDATED_EPOCH, WireReader.int32, NOT_VALIDATED),
        _untagged(fields, _TAG_ASSIGNMENT_CONFIGS, _read_pairs, ()),
        _untagged(fields, _TAG_SHUTDOWN_BY, WireReader.string, None),
    )


def _write_member(writer: WireWriter, value: MemberMetadata) -> None:
    writer.nullable_string(value.instance_id)
    writer.nullable_string(value.rack_id)
    writer.string(value.client_id)
    writer.string(value.client_host)
    writer.int32(value.rebalance_timeout_ms)
    writer.int32(value.topology_epoch)
    writer.string(value.process_id)
    writer.int8(-1 if value.endpoint is None else 1)
    if value.endpoint is not None:
        writer.string(value.endpoint.host)
        writer.pack(_PORT, value.endpoint.port)
        writer.tags()
    _write_pairs(writer, value.client_tags)
    writer.tags()


def _read_member(reader: WireReader) -> MemberMetadata:
    return MemberMetadata(
        instance_id=reader.nullable_string(),
        rack_id=reader.nullable_string(),
        client_id=reader.string(),
        client_host=reader.string(),
        rebalance_timeout_ms=reader.int32(),
        topology_epoch=reader.int32(),
        process_id=reader.string(),
        endpoint=None if reader.int8() < 0 else _ended(reader, Endpoint(reader.string(), reader.uint16())),
        client_tags=_read_pairs(reader),
    )


def _write_target_epoch(writer: WireWriter, epoch: int) -> None:
    writer.int32(epoch)
    writer.tags()


def _write_target(writer: WireWriter, value: Tasks) -> None:
    for tasks in (value.active, value.standby, ()):
        _write_tasks(writer, tasks)
    writer.tags()


def _read_target(reader: WireReader) -> Tasks:
    return Tasks(frozenset(_read_tasks(reader)), frozenset(_read_tasks(reader)))


def _write_current(writer: WireWriter, value: CurrentAssignment) -> None:
    writer.int32(value.member_epoch)
    writer.int32(value.previous_member_epoch)
    writer.int8(value.state)
    for tasks in (value.active, value.standby, (), value.revoking_active, value.revoking_standby, ()):
        _write_tasks(writer, tasks)
    writer.tags()


def _read_current(reader: WireReader) -> CurrentAssignment:
    """Reads a current assignment.

    A state that a newer coordinator has left counts as the one in which the member must report its tasks.
    """
    epoch = reader.int32()
    previous_epoch = reader.int32()
    number = reader.int8()
    state = next((known for known in MemberState if known == number), MemberState.UNREVOKED_TASKS)
    active, standby, _, revoking_active, revoking_standby = (_read_tasks(reader, epoch) for _ in range(5))
    return CurrentAssignment(
        epoch, previous_epoch, state, active, frozenset(standby), revoking_active, frozenset(revoking_standby)
    )


# --- the topology -----------------------------------------------------------------------------------------------


def _write_topology(writer: WireWriter, value: Topology) -> None:
    def write_topic(topic: InternalTopic) -> None:
        writer.string(topic.name)
        writer.int32(topic.partitions)
        writer.int16(topic.replication_factor)
        _write_pairs(writer, topic.configs)
        writer.tags()

    def write_group(group: CopartitionGroup) -> None:
        for indexes in group:
            writer.array(indexes, writer.int16)
        writer.tags()

    def write_part(part: Subtopology) -> None:
        writer.string(part.subtopology_id)
        writer.array(part.source_topics, writer.string)
        writer.array(part.source_topic_regex, writer.string)
        writer.array(part.changelog_topics, write_topic)
        writer.array(part.repartition_sink_topics, writer.string)
        writer.array(part.repartition_source_topics, write_topic)
        writer.array(part.copartition_groups, write_group)
        writer.tags()

    writer.int32(value.epoch)
    writer.array(value.subtopologies, write_part)
    writer.tags()


def _read_topology(reader: WireReader) -> Topology:
    def topic() -> Any:
        return _ended(reader, InternalTopic(reader.string(), reader.int32(), reader.int16(), _read_pairs(reader)))

    def group() -> Any:
        return _ended(reader, CopartitionGroup(*(reader.array(reader.int16) for _ in CopartitionGroup._fields)))

    def part() -> Any:
        subtopology = Subtopology(
            subtopology_id=reader.string(),
            source_topics=reader.array(reader.string),
            source_topic_regex=reader.array(reader.string),
            changelog_topics=reader.array(topic),
            repartition_sink_topics=reader.array(reader.string),
            repartition_source_topics=reader.array(topic),
            copartition_groups=reader.array(group),
        )
        return _ended(reader, subtopology)

    return Topology(reader.int32(), reader.array(part))


_FORMATS: Final[Mapping[RecordType, tuple[Callable[[WireWriter, Any], None], Callable[[WireReader], Any]]]] = {
    RecordType.GROUP: (_write_group, _read_group),
    RecordType.MEMBER: (_write_member, _read_member),
    RecordType.TARGET_EPOCH: (_write_target_epoch, WireReader.int32),
    RecordType.TARGET: (_write_target, _read_target),
    RecordType.CURRENT: (_write_current, _read_current),
    RecordType.TOPOLOGY: (_write_topology, _read_topology),
}
