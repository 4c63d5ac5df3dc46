"""What a consumer reads of a log: only batches that hold records.

Compaction leaves empty batches, which identify producers or show where a segment ends. Consumers have no use for them,
and some fail on them: kafka-go asks for the same offset forever if it gets nothing else, and breaks on two in a row.
Apache Kafka sends its empty batches to consumers but has fewer of them, because its segments need not show where they
end. Followers read everything, with `PartitionLog.read`.
"""

from typing import Final

from ....proto.identifiers import Offset
from ....proto.records.batch import HEADER_SIZE, LENGTH_OVERHEAD, Buffer, batches
from ..partition_log import PartitionLog
from ..reading.deferred_reads import DeferredReads, ReadDeferred

SKIPPED_READS_MAX: Final = 100
"""Limit of consecutive reads without records for one consumer, before others get their turn."""
_EMPTY_LENGTH: Final = (HEADER_SIZE - LENGTH_OVERHEAD).to_bytes(4, "big")


def read_for_consumer(
    log: PartitionLog,
    offset: Offset,
    *,
    max_bytes: int,
    end_offset: Offset,
    min_one_batch: bool = True,
    large_bytes_max: int | None = None,
    reads: DeferredReads | None = None,
) -> Buffer:
    """Reads like `PartitionLog.view`, but leaves out batches that hold no records.

    They are included only if there is nothing else up to `end_offset`, so that the consumer can continue after them.

    :raises KafkaError, LargeBatchError, ReadDeferred: as `PartitionLog.view`.
    """

    def read(start: Offset, deferred: DeferredReads | None) -> Buffer:
        return log.view(
            start,
            max_bytes=max_bytes,
            end_offset=end_offset,
            min_one_batch=min_one_batch,
            large_bytes_max=large_bytes_max,
            reads=deferred,
        )

    data = read(offset, reads)
    if not log.state.has_gaps:
        return data  # only compaction makes such batches
    for _ in range(SKIPPED_READS_MAX):
        data = bytes(data)
        # client case: empty-batches
        if _EMPTY_LENGTH not in data:
            break
        kept, next_offset = _with_records(data)
        if kept or next_offset >= end_offset:
            return kept or data
        try:
            more = read(next_offset, reads)
        except ReadDeferred:
            if reads is None or not reads.follows_thread:
                raise
            more = read(next_offset, None)  # the fetch has no further pass, and its next request would get no further
        if not more:
            return data
        data = more
    return data


def _with_records(data: bytes) -> tuple[bytes, Offset]:
    """Returns the batches that hold records, and the offset after the last batch."""
    kept: list[bytes] = []
    start = next_offset = 0
    for position, header in batches(data):
        next_offset = header.next_offset
        if not header.record_count:
            kept.append(data[start:position])
            start = position + header.size_bytes
    kept.append(data[start:])
    return b"".join(kept) if start else data, Offset(next_offset)
