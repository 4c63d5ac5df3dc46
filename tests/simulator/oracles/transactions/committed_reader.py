"""How a consumer with isolation.level=read_committed takes the answer to a fetch apart (KIP-98). Pure."""

from collections.abc import Sequence
from typing import Any

from klamm.proto.records.batch import Buffer, batches
from klamm.proto.records.codec import read_batch
from klamm.proto.records.transaction_marker import read_marker


def committed_records(
    records: Buffer, aborted: Sequence[Any] | None, from_offset: int
) -> tuple[list[tuple[int, bytes | None]], int]:
    """Offset and value of each record that counts, and the offset to fetch next.

    `aborted` has (producer id, first offset) of the aborted transactions, by first offset, as the broker sends them.
    """
    found: list[tuple[int, bytes | None]] = []
    waiting = list(aborted or ())
    dropped: set[int] = set()
    next_offset = from_offset
    for position, header in batches(records):
        data = bytes(records[position : position + header.size_bytes])
        while waiting and waiting[0][1] <= header.last_offset:
            dropped.add(waiting.pop(0)[0])
        next_offset = header.next_offset
        if header.is_control:
            marker = read_marker(data, header)
            if marker is not None and not marker.commits:
                dropped.discard(header.producer_id)
        elif header.record_count and not (header.is_transactional and header.producer_id in dropped):
            found += [(record.offset, record.value) for record in read_batch(data) if record.offset >= from_offset]
    return found, next_offset
