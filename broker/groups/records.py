"""The records of __consumer_offsets in Kafka's format: committed offsets and classic groups. Pure.

A key begins with a 16-bit version that says what kind of record it is: 0 and 1 a committed offset, 2 a classic group,
3 to 8 and 16 the records of a KIP-848 group (`consumer/codec.py`). A value begins with the version of its own format.

This broker writes the versions that old and new tools read: keys in version 1 and 2, offsets in version 3
(version 1 if they have an expiry time of their own), groups in version 3. It reads versions 0 to 4 of both.

Since Kafka 4.1 (KAFKA-19154) an offset has the id of its topic, in a tagged field of version 4. Monitoring tools such
as Burrow 1.2 cannot read that version, and see no group at all. So here the id follows the last field of the older
versions, where their readers, and Kafka's, have stopped reading.

Schemas: OffsetCommitKey/Value.json, GroupMetadataKey/Value.json in Kafka's group-coordinator module.
"""

import struct
from dataclasses import dataclass
from functools import lru_cache
from typing import Final, NamedTuple

from ...proto.identifiers import NONE_ID, LeaderEpoch, Offset, TopicId
from ...proto.kafka_types import WireError, WireReader, encoded_count, encoded_nullable_string, encoded_string
from ..coordination.effects import StateRecord

OFFSET_KEY_VERSIONS: Final = (0, 1)
GROUP_METADATA_KEY_VERSION: Final = 2
SHARE_PARTITION_KEY_VERSION: Final = 1000
"""It is far from the versions that Kafka uses."""
STREAMS_KEY_VERSIONS: Final = (17, 19, 20, 21, 22, 23)
"""Those of streams groups (`streams/codec.py`)."""

_OFFSET_KEY_VERSION: Final = 1
_OFFSET_VALUE_VERSION: Final = 3
_OFFSET_VALUE_VERSION_WITH_EXPIRY: Final = 1
_GROUP_VALUE_VERSION: Final = 3
_VALUE_VERSION_MAX: Final = 4  # for both
_FLEXIBLE_VALUE_VERSION: Final = 4
_TAG_TOPIC_ID: Final = 0
_TOPIC_ID_BYTES: Final = 16

_INT16: Final = struct.Struct(">h")
_INT32: Final = struct.Struct(">i")
_INT64: Final = struct.Struct(">q")
_HEAD: Final = struct.Struct(">hqi")  # version, offset, leader epoch
_HEAD_WITH_EXPIRY: Final = struct.Struct(">hq")
_TIMEOUTS: Final = struct.Struct(">ii")
_TIMES: Final = struct.Struct(">qq")  # of the commit and the expiry


class OffsetKey(NamedTuple):
    """Key of a committed offset."""

    group: str
    topic: str
    partition: int


@dataclass(frozen=True, slots=True)
class GroupMetadataKey:
    """Key of a classic group."""

    group: str


class OffsetValue(NamedTuple):
    """A committed offset; times are wall clock, ms."""

    offset: Offset
    leader_epoch: LeaderEpoch | None
    metadata: str
    commit_timestamp_ms: int
    expire_timestamp_ms: int | None = None  # asked for by OffsetCommit before version 5; None: the broker's retention
    topic_id: TopicId | None = None  # None: the record does not have it


@dataclass(frozen=True, slots=True)
class MemberMetadata:
    """One member of a classic group, as it stands in the log."""

    member_id: str
    group_instance_id: str | None
    client_id: str
    client_host: str
    rebalance_timeout_ms: int
    session_timeout_ms: int
    subscription: bytes
    assignment: bytes


@dataclass(frozen=True, slots=True)
class GroupMetadata:
    """One generation of a classic group."""

    protocol_type: str
    generation: int
    protocol: str | None
    leader: str | None
    current_state_timestamp_ms: int | None
    members: tuple[MemberMetadata, ...]


# --- writing ----------------------------------------------------------------------------------------------------


class OffsetEncoder:
    """Encodes the records of one group's offsets for one topic. What they have in common is encoded once."""

    __slots__ = ("_key_start", "_value_end")

    def __init__(self, group_id: str, topic: str, topic_id: TopicId | None) -> None:
        self._key_start = _INT16.pack(_OFFSET_KEY_VERSION) + encoded_string(group_id) + encoded_string(topic)
        self._value_end = b"" if topic_id is None else topic_id.bytes

    def key(self, partition: int) -> bytes:
        return self._key_start + _INT32.pack(partition)

    def value(self, value: OffsetValue) -> bytes:
        """Encodes an offset of the encoder's topic.

        :raises WireError: its metadata are too long for the format.
        """
        offset, leader_epoch, metadata, committed_ms, expires_ms, _ = value
        if expires_ms is None:
            head = _HEAD.pack(_OFFSET_VALUE_VERSION, offset, NONE_ID if leader_epoch is None else leader_epoch)
            times = _INT64.pack(committed_ms)
        else:
            head = _HEAD_WITH_EXPIRY.pack(_OFFSET_VALUE_VERSION_WITH_EXPIRY, offset)
            times = _TIMES.pack(committed_ms, expires_ms)
        return head + encoded_string(metadata) + times + self._value_end


def offset_record(key: OffsetKey, value: OffsetValue | None) -> StateRecord:
    """Returns the record of a committed offset, or with None its tombstone."""
    encoder = OffsetEncoder(key.group, key.topic, None if value is None else value.topic_id)
    return StateRecord(encoder.key(key.partition), None if value is None else encoder.value(value))


def group_metadata_record(group_id: str, metadata: GroupMetadata | None, wall_ms: int) -> StateRecord:
    """Returns the record of a group's generation, or with None the group's tombstone.

    `wall_ms` is when the group entered its state, used if `metadata` does not say so.
    """
    key = _INT16.pack(GROUP_METADATA_KEY_VERSION) + encoded_string(group_id)
    return StateRecord(key, None if metadata is None else _group_value(metadata, wall_ms))


def _group_value(metadata: GroupMetadata, wall_ms: int) -> bytes:
    since_ms = metadata.current_state_timestamp_ms
    head = (
        _INT16.pack(_GROUP_VALUE_VERSION),
        encoded_string(metadata.protocol_type),
        _INT32.pack(metadata.generation),
        encoded_nullable_string(metadata.protocol),
        encoded_nullable_string(metadata.leader),
        _INT64.pack(wall_ms if since_ms is None else since_ms),
        encoded_count(len(metadata.members)),
    )
    return b"".join((*head, *map(_member_value, metadata.members)))


def _member_value(member: MemberMetadata) -> bytes:
    return b"".join(
        (
            encoded_string(member.member_id),
            encoded_nullable_string(member.group_instance_id),
            encoded_string(member.client_id),
            encoded_string(member.client_host),
            _TIMEOUTS.pack(member.rebalance_timeout_ms, member.session_timeout_ms),
            encoded_count(len(member.subscription)),
            member.subscription,
            encoded_count(len(member.assignment)),
            member.assignment,
        )
    )


# --- reading ----------------------------------------------------------------------------------------------------


def key_version(key: bytes) -> int:
    """Returns the version of a key, which is the kind of its record.

    :raises WireError: there are not even two bytes.
    """
    if len(key) < 2:
        raise WireError(f"a key of {len(key)} bytes")
    version: int = _INT16.unpack_from(key)[0]
    return version


def parse_offset_key(key: bytes) -> OffsetKey:
    """Parses a key of version 0 or 1.

    :raises WireError: the bytes are malformed
    """
    reader = record_reader(key)
    if reader.int16() not in OFFSET_KEY_VERSIONS:
        raise WireError("not the key of an offset")
    return OffsetKey(group=reader.string(), topic=reader.string(), partition=reader.int32())


def parse_group_metadata_key(key: bytes) -> GroupMetadataKey:
    """Parses a key of version 2.

    :raises WireError: the bytes are malformed
    """
    reader = record_reader(key)
    if reader.int16() != GROUP_METADATA_KEY_VERSION:
        raise WireError("not the key of a classic group")
    return GroupMetadataKey(group=reader.string())


def parse_key(key: bytes) -> OffsetKey | GroupMetadataKey | None:
    """Returns the key of an offset or of a classic group; None for every other version: the caller asks `key_version`.

    :raises WireError: the bytes are not what the version says.
    """
    version = key_version(key)
    if version in OFFSET_KEY_VERSIONS:
        return parse_offset_key(key)
    return parse_group_metadata_key(key) if version == GROUP_METADATA_KEY_VERSION else None


def is_known_offset_value(value: bytes) -> bool:
    """Returns True if `parse_offset_value` knows the version of the value."""
    return len(value) >= 2 and 0 <= _INT16.unpack_from(value)[0] <= _VALUE_VERSION_MAX


def parse_offset_value(value: bytes) -> OffsetValue:
    """Parses a committed offset of version 0 to 4.

    :raises WireError: the bytes are malformed
    """
    reader, version = _value_reader(value)
    offset = reader.int64()
    epoch = reader.int32() if version >= 3 else NONE_ID
    metadata = reader.string()
    commit_timestamp_ms = reader.int64()
    expire_timestamp_ms = reader.int64() if version == 1 else NONE_ID
    topic_id = reader.tagged_fields().get(_TAG_TOPIC_ID)
    if not reader.flexible and reader.remaining == _TOPIC_ID_BYTES:
        topic_id = reader.raw(_TOPIC_ID_BYTES)
    return OffsetValue(
        offset=Offset(offset),
        leader_epoch=None if epoch < 0 else LeaderEpoch(epoch),
        metadata=metadata,
        commit_timestamp_ms=commit_timestamp_ms,
        expire_timestamp_ms=None if expire_timestamp_ms < 0 else expire_timestamp_ms,
        topic_id=None if topic_id is None else parse_topic_id(topic_id),
    )


@lru_cache(4096)
def parse_topic_id(data: bytes) -> TopicId:
    """Parses a topic id. It is cached, as millions of offsets belong to a few thousand topics."""
    if len(data) != _TOPIC_ID_BYTES:
        raise WireError(f"a topic id of {len(data)} bytes")
    return TopicId(bytes=data)


def parse_group_metadata(value: bytes) -> GroupMetadata:
    """Parses a classic group's metadata of version 0 to 4.

    :raises WireError: the bytes are malformed
    """
    reader, version = _value_reader(value)
    protocol_type = reader.string()
    generation = reader.int32()
    protocol = reader.nullable_string()
    leader = reader.nullable_string()
    since_ms = reader.int64() if version >= 2 else NONE_ID
    members = reader.array(lambda: _member(reader, version))
    return GroupMetadata(protocol_type, generation, protocol, leader, None if since_ms < 0 else since_ms, members)


def _member(reader: WireReader, version: int) -> MemberMetadata:
    member_id = reader.string()
    group_instance_id = reader.nullable_string() if version >= 3 else None
    client_id = reader.string()
    client_host = reader.string()
    # Version 0 is older than KIP-62, which split one timeout in two.
    first_ms = reader.int32()
    second_ms = reader.int32() if version >= 1 else first_ms
    subscription = reader.byte_string()
    assignment = reader.byte_string()
    reader.skip_tags()
    return MemberMetadata(
        member_id, group_instance_id, client_id, client_host, first_ms, second_ms, subscription, assignment
    )


def record_reader(data: bytes, *, flexible: bool = False) -> WireReader:
    """Returns a reader for a key or a value.

    Only its size limits its elements: a target assignment may have a million partitions.
    """
    return WireReader(data, 0, flexible, len(data))


def _value_reader(data: bytes) -> tuple[WireReader, int]:
    """Reads the version of a value; returns the reader for the rest, and the version."""
    reader = record_reader(data)
    version = reader.int16()
    if not 0 <= version <= _VALUE_VERSION_MAX:
        raise WireError(f"a value of version {version}; 0 to {_VALUE_VERSION_MAX} are known")
    reader.flexible = version >= _FLEXIBLE_VALUE_VERSION
    return reader, version
