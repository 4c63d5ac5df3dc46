"""Reads a log as a consumer with isolation.level=read_committed does, with the filter of Kafka's clients."""

from collections import deque
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from klamm.broker.log.partition_log import PartitionLog
from klamm.broker.log.producers.open_transactions import AbortedTransaction
from klamm.proto.identifiers import Offset
from klamm.proto.records.batch import batches
from klamm.proto.records.codec import read_batch
from klamm.proto.records.transaction_marker import read_marker


class CommittedRecord(NamedTuple):
    """A record that the consumer sees."""

    offset: int
    key: bytes | None
    value: bytes | None


def committed_records(data: bytes, aborted: Iterable[AbortedTransaction], offset: int) -> Iterator[CommittedRecord]:
    """The records from `offset` on in the answer to a fetch, which lists the aborted transactions.

    From the first offset of such a transaction on, its producer's transactional batches are skipped, until its next
    abort marker.
    """
    coming, skipped = deque(aborted), set[int]()
    for position, header in batches(data):
        batch = data[position : position + header.size_bytes]
        while coming and coming[0].first_offset <= header.last_offset:
            skipped.add(coming.popleft().producer_id)
        if header.is_control:
            marker = read_marker(batch, header)
            if marker is not None and not marker.commits:
                skipped.discard(marker.producer_id)
        elif not (header.is_transactional and header.producer_id in skipped):
            yield from (CommittedRecord(r.offset, r.key, r.value) for r in read_batch(batch) if r.offset >= offset)


def fetch_committed(
    log: PartitionLog, offset: int, max_bytes: int, high_watermark: int | None = None
) -> tuple[list[CommittedRecord], int]:
    """One fetch. Returns the records, and the offset of the next one; that is `offset` if there is nothing to read."""
    end = log.last_stable_offset(log.log_end_offset if high_watermark is None else Offset(high_watermark))
    data = bytes(log.view(Offset(offset), max_bytes=max_bytes, end_offset=end)) if offset < end else b""
    next_offset = max((header.next_offset for _, header in batches(data)), default=offset)
    aborted = log.aborted_transactions(Offset(offset), Offset(next_offset))
    return list(committed_records(data, aborted, offset)), next_offset


def read_committed(log: PartitionLog, offset: int, max_bytes: int = 1 << 20) -> list[CommittedRecord]:
    """Everything from `offset` on."""
    found: list[CommittedRecord] = []
    while True:
        records, next_offset = fetch_committed(log, offset, max_bytes)
        if next_offset == offset:
            return found
        found += records
        offset = next_offset
