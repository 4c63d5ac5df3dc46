"""Reads the records of __transaction_state: a second opinion on their format, which is Kafka's.

key      version int16 (0), transactional id string
value    version int16 (0, or 1 with flexible types), then the fields below; null is a tombstone
"""

from enum import IntEnum
from typing import Final, NamedTuple

from klamm.proto.kafka_types import WireReader

_PREVIOUS_ID: Final = 0
_NEXT_ID: Final = 1
_CLIENT_VERSION: Final = 2
_NEXT_EPOCH: Final = 3


class State(IntEnum):
    """The states that are written to the log."""

    EMPTY = 0
    ONGOING = 1
    PREPARE_COMMIT = 2
    PREPARE_ABORT = 3
    COMPLETE_COMMIT = 4
    COMPLETE_ABORT = 5


PREPARED: Final = (State.PREPARE_COMMIT, State.PREPARE_ABORT)
AT_REST: Final = (State.EMPTY, State.COMPLETE_COMMIT, State.COMPLETE_ABORT)


class StateRecord(NamedTuple):
    """One value. The ids and the epoch of tagged fields are -1 where they are not set."""

    state: State
    producer_id: int
    producer_epoch: int
    timeout_ms: int
    partitions: frozenset[tuple[str, int]]
    updated_ms: int
    started_ms: int
    previous_producer_id: int = -1
    next_producer_id: int = -1
    client_version: int = 0
    next_producer_epoch: int = -1


def read_key(key: bytes) -> str:
    """The transactional id. :raises WireError: the key is no such key."""
    reader = WireReader(key)
    version = reader.int16()
    assert version == 0, f"a key of version {version}"
    return reader.string()


def read_value(value: bytes) -> StateRecord:
    """:raises WireError: the value does not follow the format."""
    reader = WireReader(value)
    version = reader.int16()
    assert version in (0, 1), f"a value of version {version}"
    reader.flexible = version == 1
    producer_id, epoch, timeout_ms, state = reader.int64(), reader.int16(), reader.int32(), State(reader.int8())
    partitions: set[tuple[str, int]] = set()
    for _ in range(max(reader.nullable_count(), 0)):
        topic = reader.string()
        partitions.update((topic, number) for number in reader.array(reader.int32))
        reader.skip_tags()
    updated_ms, started_ms = reader.int64(), reader.int64()
    tags = reader.tagged_fields()
    assert reader.remaining == 0, f"{reader.remaining} bytes follow the value"

    def number(tag: int, default: int) -> int:
        return int.from_bytes(tags[tag], "big", signed=True) if tag in tags else default

    return StateRecord(
        state, producer_id, epoch, timeout_ms, frozenset(partitions), updated_ms, started_ms,
        number(_PREVIOUS_ID, -1), number(_NEXT_ID, -1), number(_CLIENT_VERSION, 0), number(_NEXT_EPOCH, -1),
    )  # fmt: skip
