"""Encodes snapshots. Brokers send them in the same format that the coordinator stores. Pure."""

import struct
from itertools import starmap
from typing import Final

from ...proto.kafka_types import WireError
from .stored_state import LEASE_MS, RecordState, Snapshot, StateRange

RANGES_MAX: Final = 25_000
"""More than a leader ever has, and still less than half of the usual limit for a batch."""

_START: Final = struct.Struct(">qii")
_RANGE: Final = struct.Struct(">qqBh")
_TAIL: Final = struct.Struct(">Iq")
_STATES: Final = tuple(RecordState)
_OFFSET_MAX: Final = 2**63 - 1
_DELIVERY_COUNT_MAX: Final = 2**15 - 1
_TRIED_MAX: Final = 25_000
"""Unfinished records that were delivered or are being archived: more than a leader ever has. Each can become a dead
letter, which brokers write without a quota.
"""


def encode_snapshot(snapshot: Snapshot) -> bytes:
    """Takes 16 bytes, 19 more for each range, and 12 at the end for a long lease or deleted records."""
    start = _START.pack(snapshot.start_offset, snapshot.leader_epoch, snapshot.log_epoch)
    tail = _TAIL.pack(snapshot.lease_ms, snapshot.deleted) if snapshot.lease_ms > LEASE_MS or snapshot.deleted else b""
    return start + b"".join(starmap(_RANGE.pack, snapshot.ranges)) + tail


def decode_snapshot(data: bytes) -> Snapshot:
    """Decodes a snapshot. The bytes must have passed `check_snapshot`, or come from `encode_snapshot`."""
    start_offset, leader_epoch, log_epoch = _START.unpack_from(data)
    end = len(data) - (len(data) - _START.size) % _RANGE.size
    ranges = _RANGE.iter_unpack(data[_START.size : end])
    return Snapshot(
        start_offset,
        tuple(StateRange(first, last, _STATES[state], count) for first, last, state, count in ranges),
        leader_epoch,
        log_epoch,
        *(_TAIL.unpack_from(data, end) if end < len(data) else ()),
    )


def used_by(data: bytes, leader_epoch: int) -> bytes:
    """Returns the snapshot with this leader epoch, unless it has one."""
    start_offset, own, log_epoch = _START.unpack_from(data)
    return data if own >= 0 else _START.pack(start_offset, leader_epoch, log_epoch) + data[_START.size :]


def check_snapshot(data: bytes) -> bytes:
    """Validates the bytes without decoding them, and returns them.

    :raises WireError: they are malformed.
    """
    if len(data) < _START.size or (len(data) - _START.size) % _RANGE.size not in (0, _TAIL.size):
        raise WireError(f"a snapshot of {len(data)} bytes")
    if max(data[_START.size + 16 :: _RANGE.size], default=0) >= len(_STATES):
        raise WireError("a snapshot with an unknown state")
    return data


def snapshot_problem(snapshot: Snapshot) -> str:
    """Returns why a snapshot from a client cannot be stored; "" if it can."""
    if snapshot.start_offset < 0:
        return "the start offset must not be negative"
    if len(snapshot.ranges) > RANGES_MAX:
        return f"a snapshot may have at most {RANGES_MAX} ranges"
    next_offset = snapshot.start_offset
    tried = 0
    for first, last, state, count in snapshot.ranges:
        if not next_offset <= first <= last < _OFFSET_MAX:
            return "the ranges must ascend from the start offset on, without overlap"
        if state is RecordState.ACQUIRED or not 0 <= count <= _DELIVERY_COUNT_MAX:
            return f"a range must not be acquired, and its delivery count must be 0 to {_DELIVERY_COUNT_MAX}"
        if state is RecordState.ARCHIVING or (state is RecordState.AVAILABLE and count):
            tried += last - first + 1
        next_offset = last + 1
    if tried > _TRIED_MAX:
        return f"at most {_TRIED_MAX} records may wait for another attempt or for their dead letters"
    return ""
