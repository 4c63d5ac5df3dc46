"""The record batches of a state topic: records in, bytes out, and back. Pure.

The codec is imported on first use: a broker that coordinates nothing never needs it.
"""

import logging
import struct
import sys
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import cache, partial
from typing import TYPE_CHECKING, Any, Final

from ...proto.errors import CorruptRecordError
from ...proto.identifiers import Offset, ProducerEpoch, ProducerId
from ...proto.records.batch import CONTROL_FLAG, HEADER_SIZE, LENGTH_OVERHEAD, TRANSACTIONAL_FLAG
from ...proto.records.transaction_marker import TransactionMarker, read_marker
from .effects import StateRecord
from .replay import LogRecord, TransactionalRecord

if TYPE_CHECKING:
    from ...proto.records.batch import Buffer, RecordBatchHeader

logger = logging.getLogger(__name__)

_RECORD_OVERHEAD: Final = 32
"""More than a record takes besides its key and value, including the header with its account."""
_ACCOUNT_HEADER: Final = "u"
_BATCH_OVERHEAD: Final = 61
_RECORDS_AT_ONCE: Final = 100
"""Decoded between two looks at the clock. Replaying a record takes longer than decoding it."""
_ATTRIBUTES_OFFSET: Final = 22  # of the byte that has the flags
_SUMMARY: Final = struct.Struct(">qi9xhi16xq")  # base offset, length, attributes, last offset delta, producer id


@dataclass(frozen=True, slots=True)
class Producer:
    """In whose name a batch is written. Coordinators write most batches in nobody's."""

    producer_id: ProducerId
    producer_epoch: ProducerEpoch
    base_sequence: int
    is_transactional: bool = False


def batch_size_bytes(records: Sequence[StateRecord]) -> int:
    """Returns an upper bound of the size that a batch of these records has."""
    size = _BATCH_OVERHEAD + _RECORD_OVERHEAD * len(records)
    for record in records:
        size += len(record.key) + len(record.value or b"")
    return size


def encode_batch(records: Sequence[StateRecord], wall_ms: int, producer: Producer | None = None) -> bytes:
    """Returns one uncompressed record batch."""
    codec = _codec()
    builder = codec.new_builder(sys.maxsize)  # the append checks the size
    for index, record in enumerate(records):
        has_account = record.account and record.value is not None
        headers = [(_ACCOUNT_HEADER, bytes.fromhex(record.account))] if has_account else codec.NO_HEADERS
        builder.append(index, wall_ms, record.key, record.value, headers)
    batch = codec.build_batch(builder, 0)
    if producer is not None:
        if producer.is_transactional:
            batch[_ATTRIBUTES_OFFSET] |= TRANSACTIONAL_FLAG
        codec.set_producer(batch, producer.producer_id, producer.producer_epoch, producer.base_sequence)
    return bytes(batch)


def batches_to_replay(data: Buffer, writing: set[int]) -> tuple[list[int], Offset]:
    """Returns the positions of the batches that a replay needs, and the offset behind the last batch.

    It needs no marker of a producer that has written nothing since the one before. Compaction keeps all markers for
    delete.retention.ms, so a log that is used in transactions consists of little else after some hours. `writing` has
    the producers that have written something. It is empty before the first call, and updated by each.

    :raises CorruptRecordError: a batch has an impossible length.
    """
    positions: list[int] = []
    position = 0
    next_offset = 0
    unpack = _SUMMARY.unpack_from
    while len(data) - position >= HEADER_SIZE:
        base_offset, length, attributes, last_offset_delta, producer_id = unpack(data, position)
        if length < HEADER_SIZE - LENGTH_OVERHEAD:
            raise CorruptRecordError(f"the record batch at offset {base_offset} has the invalid length {length}")
        if not attributes & CONTROL_FLAG:
            positions.append(position)
            if attributes & TRANSACTIONAL_FLAG:
                writing.add(producer_id)
        elif producer_id in writing:
            positions.append(position)
            writing.remove(producer_id)
        position += LENGTH_OVERHEAD + length
        next_offset = base_offset + last_offset_delta + 1
    return positions, Offset(next_offset)


@cache
def _codec() -> Any:
    """Imports the codec. An import statement for each batch would take a quarter of the time that a long log needs."""
    from ...proto.records import codec

    return codec


def _account_in(headers: Sequence[tuple[str, Any]]) -> str:
    for name, value in headers:
        if name == _ACCOUNT_HEADER and value:
            return sys.intern(value.hex())
    return ""


def decode_batch(
    batch: bytes, header: RecordBatchHeader, from_offset: Offset
) -> Iterator[list[LogRecord] | TransactionMarker]:
    """Yields the records from this offset on, in pieces, or the marker that a control batch holds.

    A batch that cannot be decoded is logged. Its CRC was right when it was appended, so it was written like this, and
    what can be read of it counts.
    """
    if header.is_control:
        marker = read_marker(batch, header)
        if marker is not None and header.last_offset >= from_offset:
            yield marker
        return
    codec = _codec()
    make: Callable[..., LogRecord] = LogRecord
    if header.is_transactional:
        producer_id = ProducerId(header.producer_id)
        producer_epoch = ProducerEpoch(header.producer_epoch)
        make = partial(TransactionalRecord, producer_id=producer_id, producer_epoch=producer_epoch)
    records: list[LogRecord] = []
    epoch = header.partition_leader_epoch
    try:
        for record in codec.read_batch(batch):
            if record.offset < from_offset or record.key is None:
                continue
            offset = Offset(record.offset)
            account = _account_in(record.headers)
            records.append(
                make(offset, record.key, record.value, written_ms=record.timestamp, leader_epoch=epoch, account=account)
            )
            if len(records) == _RECORDS_AT_ONCE:
                yield records
                records = []
    except codec.decode_errors() as error:
        logger.error("state_batch_unreadable offset=%d error=%s", header.base_offset, error)
    if records:
        yield records
