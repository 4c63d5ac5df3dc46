"""What both listeners record of batches and errors. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from ...proto.errors import ErrorCode
from ...proto.records.batch import HEADER_SIZE, MAGIC_V2, Buffer, batches, parse_header
from ...proto.testing.seen_request import SeenPartition, SeenRequest
from ..replication.partition_request import ProduceOutcome

_MAGIC_POSITION: Final = 16


def seen_batch(topic: str, partition: int, records: Buffer) -> SeenPartition:
    """A batch of a produce request, which need not be valid."""
    if len(records) < HEADER_SIZE or records[_MAGIC_POSITION] != MAGIC_V2:
        return SeenPartition(topic=topic, partition=partition)
    header = parse_header(records)
    is_idempotent = header.producer_id >= 0
    return SeenPartition(
        topic=topic,
        partition=partition,
        records=header.record_count,
        producer_id=header.producer_id if is_idempotent else None,
        sequence=header.base_sequence if is_idempotent else None,
        checksum=header.crc,
    )


def produced(request: SeenRequest, outcomes: Sequence[ProduceOutcome]) -> SeenRequest:
    """A produce request with its results. A batch keeps its offset if a fault has put an error in place of that."""
    partitions = tuple(
        replace(seen, error=error_name(outcome.error)) if outcome.error else replace(seen, offset=outcome.base_offset)
        for seen, outcome in zip(request.partitions, outcomes, strict=True)
    )
    return replace(request, partitions=partitions, error=first_error(partitions))


def fetched_count(records: Buffer, fetch_offset: int) -> int:
    """The number of offsets from `fetch_offset` to the end of these batches."""
    return max(0, max((header.next_offset for _, header in batches(records)), default=fetch_offset) - fetch_offset)


def error_name(number: int) -> str | None:
    """Kafka's name of an error. None for no error."""
    return ErrorCode.of(number).name if number else None


def first_error(partitions: Sequence[SeenPartition]) -> str | None:
    return next((each.error for each in partitions if each.error), None)
