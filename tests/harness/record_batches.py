"""Builds record batches with the compiled codec."""

import time
from collections.abc import Sequence
from typing import Any

from aiokafka.record.default_records import DefaultRecordBatchBuilder
from klamm.proto.records.batch import set_offset_and_epoch
from klamm.proto.records.codec import new_builder

YESTERDAY_MS = int(time.time() - 24 * 3600) * 1000
"""The timestamp to choose for a real broker, whose retention may delete older records before the test reads them."""


def record_batch(
    values: Sequence[bytes] = (b"value",),
    *,
    base_offset: int = 0,
    leader_epoch: int = 0,
    timestamps: Sequence[int] | int = 1_000,
    producer_id: int = -1,
    producer_epoch: int = 0,
    base_sequence: int = -1,
    compression: int = 0,
    transactional: bool = False,
    key: bytes | None = None,
    headers: Sequence[tuple[str, bytes]] = (),
) -> bytearray:
    """One batch with a record for each value, all with the same key. `timestamps` is one time for all records, or one
    for each."""
    is_plain = producer_id < 0
    builder = DefaultRecordBatchBuilder(
        2, compression, int(transactional), producer_id, -1 if is_plain else producer_epoch, base_sequence, 1 << 24
    )
    for index, value in enumerate(values):
        timestamp = timestamps if isinstance(timestamps, int) else timestamps[index]
        builder.append(index, timestamp, key, value, list(headers))
    batch = bytearray(builder.build())
    set_offset_and_epoch(batch, base_offset, leader_epoch)
    return batch


class InterruptibleBuilder:
    """Like the codec's builder, but `Interrupt` can strike after each record: it cannot reach into Cython code."""

    def __init__(self, size_bytes_max: int) -> None:
        self._builder = new_builder(size_bytes_max)
        self.build = self._builder.build

    def append(self, *record: Any) -> Any:
        added = self._builder.append(*record)
        id(added)
        return added
