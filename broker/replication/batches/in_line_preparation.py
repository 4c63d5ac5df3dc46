"""Prepares the batches that take at most a millisecond or two, which is most of them.

It is a module of its own because it is compiled, unlike the coroutines and generators that do the rest.
"""

from __future__ import annotations

from typing import Final, cast

from ....cluster.topic_config import TopicConfig
from ....proto.build_info import IS_COMPILED
from ....proto.errors import InvalidRecordError
from ....proto.records.batch import COMPRESSION_MASK, HEADER_SIZE, Buffer, RecordBatchHeader
from ....proto.records.check import RecordCheck
from ....proto.records.compression import produced_records_of
from .batch_preparation import correct
from .prepared_batch import (
    IN_LINE_BYTES_MAX,
    IN_LINE_DECOMPRESSED_BYTES_MAX,
    IN_LINE_RECORDS_MAX,
    READ_MAX,
    PreparedBatch,
    may_be_invalid,
    with_times,
)
from .topic_compression import needs_recompression

_COPIED_BYTES_MAX: Final = 16 * 1024
"""A batch of less than this is copied: that takes less time than to find out where it lies."""


def prepare_in_line(
    records: Buffer, header: RecordBatchHeader, config: TopicConfig, wall_ms: int, start: int | None = None
) -> PreparedBatch | None:
    """Prepares a batch like `prepare`, but returns None if that would take too long.

    For `start`, see `PartitionProduce`.
    """
    recompresses = needs_recompression(header, config.compression_type)
    if recompresses and header.size_bytes > IN_LINE_BYTES_MAX:
        return None
    if header.attributes & COMPRESSION_MASK:
        if header.size_bytes > IN_LINE_DECOMPRESSED_BYTES_MAX:
            return None
        try:
            plain = produced_records_of(
                bytes(records), header, IN_LINE_BYTES_MAX if recompresses else IN_LINE_DECOMPRESSED_BYTES_MAX
            )
        except InvalidRecordError:  # larger than that; `BatchPreparation` checks the real limit
            return None
        position, end = 0, len(plain)
    elif start is None or header.batch_length < _COPIED_BYTES_MAX or IS_COMPILED:
        plain = bytes(records)
        position = HEADER_SIZE
        end = len(records)
    else:
        plain, position, end = _in_place(records, start)
    check = RecordCheck(plain, header.record_count, position, end)
    if not check.read_on(READ_MAX):
        return None
    reads_again = not check.in_order or may_be_invalid(check, end - position, header, config, wall_ms)
    if reads_again and header.record_count > IN_LINE_RECORDS_MAX:
        return None
    if config.delay_topic_id and end - position > IN_LINE_BYTES_MAX:  # each header is read
        return None
    if reads_again or recompresses:
        return correct(records, header, config, wall_ms, bytes(plain[position:end]), check)
    records, header = with_times(records, header, config, check)
    return PreparedBatch(records, header, config)


def _in_place(records: Buffer, start: int) -> tuple[bytes, int, int]:
    """Returns a buffer with the records of a batch, and their start and end in it.

    If the records are large, copying them would take longer than checking them.
    """
    buffer = records.obj if isinstance(records, memoryview) else None
    if isinstance(buffer, bytearray):
        return cast(bytes, buffer), start + HEADER_SIZE, start + len(records)  # it can do all that the check needs
    return bytes(records), HEADER_SIZE, len(records)
