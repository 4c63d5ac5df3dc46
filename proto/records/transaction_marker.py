"""The marker that ends a producer's transaction in a partition: a control batch with one record. Pure.

    key      version int16 (0), type int16 (0: abort, 1: commit)
    value    version int16 (0), coordinator epoch int32

The batch has the producer's id and epoch, no sequence, and the flags of a transactional control batch (KIP-98,
EndTransactionMarker.java). Compaction makes the record a few bytes longer when it notes from when on the marker may go.
"""

import struct
from typing import Final, NamedTuple

from crc32c import crc32c

from ..errors import CorruptRecordError
from ..identifiers import NONE_ID, LeaderEpoch, ProducerEpoch, ProducerId
from .batch import (
    CONTROL_FLAG,
    HEADER_SIZE,
    LENGTH_OVERHEAD,
    MAGIC_V2,
    TRANSACTIONAL_FLAG,
    Buffer,
    RecordBatchHeader,
    set_offset_and_epoch,
)
from .scan import read_varint

_HEADER: Final = struct.Struct(">qiibIhiqqqhii")
_SIGNED_FROM: Final = 21
_CRC_OFFSET: Final = 17
_CRC: Final = struct.Struct(">I")
# Record: length, attributes, timestamp delta, offset delta, key length | key | value length | value | header count.
# The lengths are zigzag varints: 16 bytes follow the first one, the key has 4, the value 6.
_RECORD: Final = struct.Struct(">BBBBBhhBhiB")
MARKER_BYTES: Final = HEADER_SIZE + _RECORD.size
_TYPE_OFFSET: Final = HEADER_SIZE + 7
_EPOCH_OFFSET: Final = HEADER_SIZE + 12
_TYPE: Final = struct.Struct(">h")
_EPOCH: Final = struct.Struct(">i")
_ABORT: Final = 0
_COMMIT: Final = 1

MARKER_BYTES_MAX: Final = 128
"""No batch with a marker is larger."""


class TransactionMarker(NamedTuple):
    """How a producer's transaction ended. `coordinator_epoch` is the leader epoch of its coordinator's partition.

    `decision` is not part of the record. It grows with each decision about the producer under one coordinator epoch,
    and stays the same if the marker is sent again. 0: not known.
    """

    producer_id: ProducerId
    producer_epoch: ProducerEpoch
    coordinator_epoch: LeaderEpoch
    commits: bool
    decision: int = 0


def encode_marker(marker: TransactionMarker, wall_ms: int) -> bytearray:
    """Returns the control batch, with base offset 0."""
    record = _RECORD.pack(32, 0, 0, 0, 8, 0, marker.commits, 12, 0, marker.coordinator_epoch, 0)
    header = _HEADER.pack(
        0,
        HEADER_SIZE - LENGTH_OVERHEAD + len(record),
        -1,
        MAGIC_V2,
        0,
        TRANSACTIONAL_FLAG | CONTROL_FLAG,
        0,
        wall_ms,
        wall_ms,
        marker.producer_id,
        marker.producer_epoch,
        -1,
        1,
    )
    batch = bytearray(header + record)
    _CRC.pack_into(batch, _CRC_OFFSET, crc32c(memoryview(batch)[_SIGNED_FROM:]))
    return batch


def closing_marker(offset: int, leader_epoch: int) -> bytes:
    """Returns a marker without a producer or a time, for the last offset of a restored log if that has no record.

    An empty batch would not do. The position of librdkafka does not pass one, so a stream processor would wait forever
    to reach the end of its changelog.
    """
    marker = TransactionMarker(ProducerId(NONE_ID), ProducerEpoch(NONE_ID), LeaderEpoch(0), commits=True)
    batch = encode_marker(marker, wall_ms=-1)
    set_offset_and_epoch(batch, offset, leader_epoch)
    return bytes(batch)


def read_marker(batch: Buffer, header: RecordBatchHeader) -> TransactionMarker | None:
    """Returns the marker in a control batch; None if the batch holds none, because compaction emptied it or it is of
    another kind, such as those of Kafka's Raft log.
    """
    if not header.is_control or not header.is_transactional or not header.record_count:
        return None
    try:
        is_usual = len(batch) == HEADER_SIZE + _RECORD.size
        type_offset, epoch_offset = (_TYPE_OFFSET, _EPOCH_OFFSET) if is_usual else _find_fields(bytes(batch))
        (kind,) = _TYPE.unpack_from(batch, type_offset)
        (epoch,) = _EPOCH.unpack_from(batch, epoch_offset)
    except CorruptRecordError, IndexError, struct.error:
        return None
    if kind not in (_ABORT, _COMMIT):
        return None
    return TransactionMarker(
        ProducerId(header.producer_id), ProducerEpoch(header.producer_epoch), LeaderEpoch(epoch), kind == _COMMIT
    )


def _find_fields(batch: bytes) -> tuple[int, int]:
    """Returns where the type and the coordinator epoch are, if the timestamp of the record takes more than a byte."""
    _, position = read_varint(batch, HEADER_SIZE)
    _, position = read_varint(batch, position + 1)  # the timestamp follows a byte of attributes
    _, position = read_varint(batch, position)
    key_size, key = read_varint(batch, position)
    _, value = read_varint(batch, key + key_size)
    return key + 2, value + 2
