"""Records the batches and errors of a request for the test kit. Both listeners use it."""

import time
import zlib
from collections.abc import Sequence
from dataclasses import replace
from hashlib import blake2b
from itertools import islice
from typing import Final

from ...faults.seen_request import SeenPartition, SeenRequest
from ...proto.errors import ErrorCode, KafkaError
from ...proto.records.batch import HEADER_SIZE, MAGIC_V2, Buffer, RecordBatchHeader, batches, parse_header
from ...proto.records.compression import records_of
from ...proto.records.scan import read_varint, scan_records
from ..replication.partition_request import ProduceOutcome

_MAGIC_POSITION: Final = 16
HASHED_RECORDS_MAX: Final = 64
"""The limit for each batch. More would slow down tests that write much, and fill the memory of the test's process."""
_HASHED_BYTES_MAX: Final = 4 * 1024 * 1024


def seen_batch(topic: str, partition: int, records: Buffer) -> SeenPartition:
    """Returns a batch of a produce request, which need not be valid."""
    if len(records) < HEADER_SIZE or records[_MAGIC_POSITION] != MAGIC_V2:
        return SeenPartition(topic=topic, partition=partition)
    header = parse_header(records)
    is_idempotent = header.producer_id >= 0
    record_hashes, key_hashes = _hashes(bytes(records), header)
    return SeenPartition(
        topic=topic,
        partition=partition,
        records=header.record_count,
        producer_id=header.producer_id if is_idempotent else None,
        sequence=header.base_sequence if is_idempotent else None,
        checksum=header.crc,
        record_hashes=record_hashes,
        key_hashes=key_hashes,
        created=time.monotonic() - (time.time() - header.base_timestamp / 1000),
    )


def _hashes(batch: bytes, header: RecordBatchHeader) -> tuple[tuple[int, ...], tuple[int, ...]]:
    """Returns the hashes of the first records, and of their keys.

    None at all if the batch is too large or not valid.
    """
    records: list[int] = []
    keys: dict[int, None] = {}
    try:
        data = records_of(batch, header, _HASHED_BYTES_MAX)
        for start, end, _, key, _ in islice(scan_records(data, header.record_count), HASHED_RECORDS_MAX):
            _, attributes_at = read_varint(data, start)
            timestamp_delta, offset_at = read_varint(data, attributes_at + 1)
            _, key_at = read_varint(data, offset_at)
            records.append(_hash(b"%d:%b" % (header.base_timestamp + timestamp_delta, data[key_at:end]), 6))
            if key is not None:
                keys[_hash(key, 2) << 32 | zlib.crc32(key)] = None
    except KafkaError, IndexError:
        return (), ()
    return tuple(records), tuple(keys)


def _hash(data: bytes, size_bytes: int) -> int:
    return int.from_bytes(blake2b(data, digest_size=size_bytes).digest())


def produced(request: SeenRequest, outcomes: Sequence[ProduceOutcome]) -> SeenRequest:
    """Returns a produce request with its results.

    A batch keeps its offset if a fault has put an error in place of that.
    """
    partitions = tuple(
        replace(seen, error=error_name(outcome.error)) if outcome.error else replace(seen, offset=outcome.base_offset)
        for seen, outcome in zip(request.partitions, outcomes, strict=True)
    )
    return replace(request, partitions=partitions, error=first_error(partitions))


def with_fetched(asked: SeenPartition, error: int, records: Buffer) -> SeenPartition:
    """Returns a partition of a fetch request, with what the response has for it."""
    if not records:
        return replace(asked, error=error_name(error)) if error else asked
    *_, (_, last) = batches(records)
    count = max(0, last.next_offset - (asked.offset or 0))
    return replace(asked, error=error_name(error), records=count, ends_with_marker=last.is_control)


def error_name(number: int) -> str | None:
    """Returns Kafka's name of an error. None for no error."""
    return ErrorCode.of(number).name if number else None


def first_error(partitions: Sequence[SeenPartition]) -> str | None:
    return next((partition.error for partition in partitions if partition.error), None)
