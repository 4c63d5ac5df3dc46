"""The records of a share group's members in Apache Kafka's formats, and the state that they add up to. Pure.

    key version   says
    10            a member and its subscription
    11            the group's epoch
    14            a member's epochs and partitions

Kafka also stores a target assignment. Here a new coordinator computes it again from the members' partitions, so that a
heartbeat writes only the records of its own member.
"""

from collections.abc import Iterable
from typing import Final, NamedTuple

from ....proto.identifiers import TopicId
from ....proto.kafka_types import WireError, WireReader, WireWriter
from ...coordination.effects import StateRecord
from ..group_request import Partitions
from ..records import key_version, parse_topic_id, record_reader

MEMBER: Final = 10
GROUP: Final = 11
ASSIGNMENT: Final = 14
_VALUE_VERSION: Final = 0
_STABLE: Final = 0
_TOPIC_ID_BYTES: Final = 16


class Subscription(NamedTuple):
    rack_id: str | None
    client_id: str
    client_host: str
    topic_names: tuple[str, ...]  # ascending


class Assignment(NamedTuple):
    member_epoch: int
    previous_member_epoch: int  # the last one that the member is known to have received
    partitions: Partitions

    @property
    def revocation_timeout_ms(self) -> None:
        """Several members may read a partition, so nobody waits for a member to give one up."""


class ShareRecord(NamedTuple):
    """A `value` of None is a tombstone; that of GROUP is the epoch."""

    kind: int
    group_id: str
    member_id: str  # "" for GROUP
    value: Subscription | Assignment | int | None


class ShareGroupState:
    """What the records of one group say."""

    def __init__(self, group_id: str) -> None:
        self.group_id = group_id
        self.epoch = 0  # 0: the group has no record
        self.subscriptions: dict[str, Subscription] = {}
        self.assignments: dict[str, Assignment] = {}

    def replay(self, record: ShareRecord) -> None:
        value = record.value
        if isinstance(value, Subscription):
            self.subscriptions[record.member_id] = value
        elif isinstance(value, Assignment):
            self.assignments[record.member_id] = value
        elif record.kind == GROUP:
            self.epoch = value or 0
        else:
            (self.subscriptions if record.kind == MEMBER else self.assignments).pop(record.member_id, None)

    def assignment_of(self, member_id: str) -> Assignment:
        """Returns a member's assignment. A member that has no such record has epoch 0 and no partitions."""
        return self.assignments.get(member_id) or Assignment(0, 0, {})

    def removal(self, member_ids: Iterable[str]) -> list[ShareRecord]:
        """Returns the tombstones of these members."""
        return [
            ShareRecord(kind, self.group_id, member_id, None)
            for member_id in member_ids
            for kind in (ASSIGNMENT, MEMBER)
        ]

    def epoch_record(self, epoch: int) -> ShareRecord:
        return ShareRecord(GROUP, self.group_id, "", epoch)


def encoded(record: ShareRecord) -> StateRecord:
    """Returns the record as it is written."""
    key = WireWriter()
    key.int16(record.kind)
    key.string(record.group_id)
    if record.kind != GROUP:
        key.string(record.member_id)
    return StateRecord(key.getvalue(), None if record.value is None else _encoded_value(record.value))


def _encoded_value(value: Subscription | Assignment | int) -> bytes:
    writer = WireWriter(flexible=True)
    writer.int16(_VALUE_VERSION)
    if isinstance(value, Subscription):
        writer.nullable_string(value.rack_id)
        writer.string(value.client_id)
        writer.string(value.client_host)
        writer.array(value.topic_names, writer.string)
    elif isinstance(value, Assignment):
        writer.int32(value.member_epoch)
        writer.int32(value.previous_member_epoch)
        writer.int8(_STABLE)
        writer.count(len(value.partitions))
        for topic_id, numbers in value.partitions.items():
            writer.uuid(topic_id)
            writer.int32_array(numbers)
            writer.tags()
    else:
        writer.int32(value)
        writer.int64(0)  # Kafka's hash of the subscribed topics
    writer.tags()
    return writer.getvalue()


def parse_record(key: bytes, value: bytes | None) -> ShareRecord | None:
    """Parses a record, or returns None if it is of another kind or has an unknown version.

    :raises WireError: it is malformed.
    """
    if key_version(key) not in (MEMBER, GROUP, ASSIGNMENT):
        return None
    reader = record_reader(key)
    kind = reader.int16()
    group_id = reader.string()
    member_id = "" if kind == GROUP else reader.string()
    if reader.remaining:
        raise WireError(f"{reader.remaining} bytes after a key")
    if value is None:
        return ShareRecord(kind, group_id, member_id, None)
    reader = record_reader(value, flexible=True)
    if reader.int16() != _VALUE_VERSION:
        return None
    return ShareRecord(kind, group_id, member_id, _read_value(kind, reader))


def _read_value(kind: int, reader: WireReader) -> Subscription | Assignment | int:
    if kind == GROUP:
        return reader.int32()
    if kind == MEMBER:
        return Subscription(reader.nullable_string(), reader.string(), reader.string(), reader.array(reader.string))

    def read_topic() -> tuple[TopicId, tuple[int, ...]]:
        topic = parse_topic_id(reader.raw(_TOPIC_ID_BYTES)), reader.int32_array()
        reader.skip_tags()
        return topic

    epoch = reader.int32()
    previous_epoch = reader.int32()
    reader.int8()  # the member's state
    return Assignment(epoch, previous_epoch, dict(reader.array(read_topic)))
