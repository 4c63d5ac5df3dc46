"""The records of one share partition in __consumer_offsets. Pure.

One record holds a snapshot, and each update since then has a numbered key of its own. So compaction may drop all but
the last record of each key. The next snapshot deletes the updates. Kafka has no such records, and its tools skip the
key's version. The `RetryFence` seldom changes, so it has a key of its own too.

    key     version, group id, topic id, partition, and for an update its number from 1 on, or 0 for the fence
    value   version, state epoch, leader epoch, sequence, partition count, flags, then a snapshot, an update, an open
            start or a fence
"""

import struct
from typing import Final, NamedTuple

from ....proto.identifiers import NONE_ID, TopicIdPartition
from ....proto.kafka_types import WireError, encoded_string
from ...coordination.effects import StateRecord
from ...shares.snapshot_codec import check_snapshot, decode_snapshot, encode_snapshot
from ...shares.state_updates import updated
from ..records import SHARE_PARTITION_KEY_VERSION, parse_topic_id, record_reader

KEY_PREFIX: Final = struct.pack(">h", SHARE_PARTITION_KEY_VERSION)

_VALUE_VERSION: Final = 0
_PARTITION: Final = struct.Struct(">16si")
_UPDATE_NUMBER: Final = struct.Struct(">I")
_HEAD: Final = struct.Struct(">hqiqiB")
_OPEN_START: Final = struct.Struct(">qi?")
_IS_OPEN: Final = 1
_IS_AT_LATEST: Final = 2


class OpenStart(NamedTuple):
    """Where a group begins in a partition whose leader could not be asked at the join: at the first record that is at
    least this new, or is known to have been appended since."""

    timestamp_ms: int
    leader_epoch: int
    read_committed: bool


class StoredPartition(NamedTuple):
    """One partition as one share group reads it."""

    state: bytes | OpenStart  # an encoded snapshot; coordinators seldom need to decode it
    partition_count: int  # of the topic when the group began to read it; further partitions were added later
    leader_epoch: int = NONE_ID  # of the last leader that has loaded it
    state_epoch: int = NONE_ID  # of that load; NONE_ID: nobody may write
    sequence: int = NONE_ID  # of the last write in this state epoch
    is_at_latest: bool = False  # it is still where `share.auto.offset.reset=latest` has put it
    updates: tuple[bytes, ...] = ()  # encoded; they came after `state`, in this state epoch
    retry_fence: bytes = b""  # encoded

    def current_state(self) -> bytes | OpenStart:
        """Returns the state with its updates."""
        if not self.updates or isinstance(self.state, OpenStart):
            return self.state
        return encode_snapshot(
            updated(decode_snapshot(self.state), [decode_snapshot(update) for update in self.updates])
        )


def stored_record(group_id: str, partition: TopicIdPartition, stored: StoredPartition | None) -> StateRecord:
    """Returns the record of the last update if there is one, else that of the state, or with None its tombstone."""
    key = _key_of(group_id, partition)
    if stored is None:
        return StateRecord(key, None)
    state, partition_count, leader_epoch, state_epoch, sequence, is_at_latest, updates, _ = stored
    if updates:
        key = update_key(key, len(updates))
        state = updates[-1]
    flags = _IS_OPEN * isinstance(state, OpenStart) | _IS_AT_LATEST * is_at_latest
    head = _HEAD.pack(_VALUE_VERSION, state_epoch, leader_epoch, sequence, partition_count, flags)
    return StateRecord(key, head + (state if isinstance(state, bytes) else _OPEN_START.pack(*state)))


def fence_record(group_id: str, partition: TopicIdPartition, retry_fence: bytes) -> StateRecord:
    """Returns the record of an encoded fence, or with b"" its tombstone."""
    head = _HEAD.pack(_VALUE_VERSION, NONE_ID, NONE_ID, NONE_ID, 0, 0)
    return StateRecord(fence_key(_key_of(group_id, partition)), head + retry_fence if retry_fence else None)


def fence_in(value: bytes) -> bytes:
    """Returns the encoded fence from the value of its record."""
    return value[_HEAD.size :]


def _key_of(group_id: str, partition: TopicIdPartition) -> bytes:
    return KEY_PREFIX + encoded_string(group_id) + _PARTITION.pack(partition.topic_id.bytes, partition.partition)


def fence_key(key: bytes) -> bytes:
    """Returns the key of the fence. `key` is that of the snapshot."""
    return update_key(key, 0)


def update_key(key: bytes, number: int) -> bytes:
    """Returns the key of an update. `key` is that of the snapshot."""
    return key + _UPDATE_NUMBER.pack(number)


def parse_stored_key(key: bytes, *, with_updates: bool = False) -> tuple[str, TopicIdPartition] | None:
    """Returns the group and the partition of a key that begins with `KEY_PREFIX`.

    :param with_updates: without it, the key of an update or a fence gives None
    :raises WireError: the bytes are malformed
    """
    reader = record_reader(key)
    reader.int16()
    group_id = reader.string()
    topic_id, number = reader.unpack(_PARTITION)
    if reader.remaining and not with_updates:
        return None
    return group_id, TopicIdPartition(parse_topic_id(topic_id), number)


def is_known_stored_value(value: bytes) -> bool:
    """Returns True if `parse_stored_value` knows the version of the value."""
    return len(value) >= _HEAD.size and value[0] << 8 | value[1] == _VALUE_VERSION


def parse_stored_value(value: bytes) -> StoredPartition:
    """Parses the value of a share partition's record.

    :raises WireError: the value is malformed, or of an unknown version.
    """
    reader = record_reader(value)
    version, state_epoch, leader_epoch, sequence, partition_count, flags = reader.unpack(_HEAD)
    if version != _VALUE_VERSION:
        raise WireError(f"a share partition of version {version}")
    state = OpenStart(*reader.unpack(_OPEN_START)) if flags & _IS_OPEN else check_snapshot(value[_HEAD.size :])
    return StoredPartition(state, partition_count, leader_epoch, state_epoch, sequence, bool(flags & _IS_AT_LATEST))
