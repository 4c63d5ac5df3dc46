"""Decides which records of a batch compaction keeps, and rewrites the batch. Pure.

Offsets, timestamps and the order of records never change. A batch that loses records keeps its base offset, last offset
delta, producer id, epoch and sequence, leader epoch and codec. The remaining records are copied unchanged, and the CRC
is computed again. This follows Kafka's Cleaner and MemoryRecords.filterTo, but keeps the last five batches of each
producer instead of one, because that many are needed to detect duplicates (rule 17).

A record stays while there is no later one with its key. A tombstone (a record without a value) also stays until
delete.retention.ms after the batch was first cleaned. This delete horizon is written into the batch in place of the
base timestamp, with a flag that says so. It stays longer if some replica is not compacted past it (rule 41). A batch
without records stays, empty, if the state of a producer depends on it. `transaction_filter.py` says what happens to
transactions.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

from ....proto.records.batch import (
    DELETE_HORIZON_FLAG,
    HEADER_SIZE,
    LOG_APPEND_TIME_FLAG,
    RecordBatchHeader,
    signed_batch,
)
from ....proto.records.codec import compress, keys_of
from ....proto.records.compression import records_of
from ....proto.records.scan import scan_records, timestamp_delta_at, with_base_timestamp_moved
from .offset_map import OffsetMap

_KEPT_FLAGS: Final = 0x38  # timestamp type, transactional, control
_INT64_MAX: Final = 2**63 - 1


class CleaningRules(NamedTuple):
    """The parameters of one compaction of one log."""

    offsets: OffsetMap  # records past its end stay
    now_ms: int
    delete_retention_ms: int
    producer_batches: frozenset[int]  # last offsets of batches that the producer state needs
    marker_epochs: Mapping[int, int]  # the epochs of producers of which it only needs the last marker
    is_time_confirmed: bool = True  # False: `now_ms` is in doubt, so no delete horizon is set, and none has passed
    removable_below: int = _INT64_MAX  # all replicas are compacted up to here
    expired_below: int = 0  # a test has aged the batches below this offset past their delete horizon


class Cleaned(NamedTuple):
    """A batch after compaction."""

    data: bytes  # b"": the batch was removed
    records_read: int
    records_kept: int
    records_invalid: int  # dropped because they had no key
    is_expired: bool = False  # a tombstone or a marker has gone because its time was over
    is_withheld: bool = False  # one whose time is over stays for other replicas


def filter_batch(batch: bytes, header: RecordBatchHeader, rules: CleaningRules) -> Cleaned:
    """Returns the remaining part of a complete, checked batch.

    :raises CorruptRecordError, InvalidRecordError, UnsupportedCompressionTypeError: its records cannot be read.
    """
    count = header.record_count
    if header.is_control or header.base_offset >= rules.offsets.end_offset:
        return Cleaned(batch, count, count, 0)
    records = records_of(batch, header)
    kept, invalid, has_tombstones, is_expired = _choose(batch, records, header, rules)
    is_withheld = has_tombstones and _is_due(header, rules)
    kept_count = kept.count(1)
    # A batch has only one horizon. If it holds a tombstone past the end of this compaction, the batch gets its horizon
    # from a later one: the time of a tombstone must not begin while the records that it deletes are still there.
    new_horizon = None
    is_fully_mapped = header.last_offset < rules.offsets.end_offset
    if has_tombstones and is_fully_mapped and not header.attributes & DELETE_HORIZON_FLAG and rules.is_time_confirmed:
        new_horizon = rules.now_ms + rules.delete_retention_ms
    if kept_count:
        if kept_count == count and new_horizon is None:
            return Cleaned(batch, count, count, 0, is_withheld=is_withheld)
        data = _rewritten(header, records, kept, new_horizon) or _rewritten(header, records, kept, None)
    else:
        data = without_records(header, rules).data
    return Cleaned(data, count, kept_count, invalid, is_expired, is_withheld)


def without_records(header: RecordBatchHeader, rules: CleaningRules) -> Cleaned:
    """Returns what stays of a batch whose records all go: nothing, unless the state of its producer depends on it."""
    is_needed = header.producer_id >= 0 and header.last_offset in rules.producer_batches
    return Cleaned(empty_batch(header) if is_needed else b"", header.record_count, 0, 0)


def filter_marker(batch: bytes, header: RecordBatchHeader, rules: CleaningRules) -> Cleaned:
    """Filters the marker of a transaction of which no batch is left, like `filter_batch`."""
    count = header.record_count
    kept = Cleaned(batch, count, count, 0)
    if rules.marker_epochs.get(header.producer_id) == header.producer_epoch:
        return kept
    if not count:  # an earlier compaction kept it as the last batch of a segment
        return Cleaned(b"", 0, 0, 0)
    if not rules.is_time_confirmed:
        return kept
    if header.attributes & DELETE_HORIZON_FLAG or _is_due(header, rules):
        if not _is_due(header, rules):
            return kept
        if header.next_offset > rules.removable_below:
            return kept._replace(is_withheld=True)
        return Cleaned(b"", count, 0, 0, is_expired=True)
    horizon = rules.now_ms + rules.delete_retention_ms
    rewritten = _rewritten(header, batch[HEADER_SIZE:], bytearray(b"\x01" * count), horizon)
    return kept._replace(data=rewritten or batch)


def record_keys(batch: bytes, header: RecordBatchHeader) -> Iterator[tuple[int, bytes | None]]:
    """Yields (offset delta, key) of the records of a complete, checked batch.

    :raises KafkaError: as `filter_batch`.
    """
    for delta, key, _ in keys_of(batch, header, records_of(batch, header)):
        yield delta, key


def _is_due(header: RecordBatchHeader, rules: CleaningRules) -> bool:
    """Returns True if the batch has a delete horizon, and that has passed."""
    if header.next_offset <= rules.expired_below:
        return True
    has_horizon = bool(header.attributes & DELETE_HORIZON_FLAG)
    return rules.is_time_confirmed and has_horizon and rules.now_ms >= header.base_timestamp


def _choose(
    batch: bytes, records: bytes, header: RecordBatchHeader, rules: CleaningRules
) -> tuple[bytearray, int, bool, bool]:
    """Returns 1 for each record that stays, the number of records without a key, whether a tombstone stays, and whether
    one is removed because its time is over.
    """
    tombstones_go = _is_due(header, rules) and header.next_offset <= rules.removable_below
    latest = rules.offsets.latest
    end_offset = rules.offsets.end_offset
    base_offset = header.base_offset
    kept = bytearray()
    invalid = 0
    has_tombstones = False
    is_expired = False
    for delta, key, is_tombstone in keys_of(batch, header, records):
        offset = base_offset + delta
        if offset >= end_offset:
            kept.append(1)
        elif key is None:
            invalid += 1
            kept.append(0)
        elif latest(key) > offset:
            kept.append(0)
        elif is_tombstone and tombstones_go:
            is_expired = True
            kept.append(0)
        else:
            has_tombstones = has_tombstones or is_tombstone
            kept.append(1)
    return kept, invalid, has_tombstones, is_expired


def _rewritten(header: RecordBatchHeader, records: bytes, kept: bytearray, new_horizon: int | None) -> bytes:
    """Returns b"" if the timestamps are too far from the horizon to be encoded; then the batch gets none."""
    parts: list[bytes] = []
    base_timestamp = header.base_timestamp
    moved_ms = 0 if new_horizon is None else new_horizon - base_timestamp
    newest = -1
    oldest = base_timestamp
    for start, end in _places(records, kept):
        timestamp = base_timestamp + timestamp_delta_at(records, start)
        newest = max(newest, timestamp)
        oldest = min(oldest, timestamp)
        if moved_ms:
            parts.append(with_base_timestamp_moved(records, start, end, moved_ms))
        else:
            parts.append(records[start:end])
    if moved_ms and (newest > _INT64_MAX or min(oldest, oldest - base_timestamp - moved_ms) < -_INT64_MAX):
        return b""
    if header.attributes & LOG_APPEND_TIME_FLAG:
        newest = header.max_timestamp  # every record has this time
    data = b"".join(parts)
    if header.compression:
        data = compress(data, header.compression)
    horizon_flag = 0 if new_horizon is None else DELETE_HORIZON_FLAG
    return signed_batch(
        header.replace(
            attributes=header.attributes | horizon_flag,
            base_timestamp=base_timestamp if new_horizon is None else new_horizon,
            max_timestamp=min(newest, _INT64_MAX),
            record_count=kept.count(1),
        ),
        data,
    )


def _places(records: bytes, kept: bytearray) -> Iterator[tuple[int, int]]:
    for index, (start, end, _, _, _) in enumerate(scan_records(records, len(kept))):
        if kept[index]:
            yield start, end


def empty_batch(header: RecordBatchHeader) -> bytes:
    """Returns the batch without records, but with offsets and producer (DefaultRecordBatch.writeEmptyHeader)."""
    return signed_batch(
        header.replace(attributes=header.attributes & _KEPT_FLAGS, base_timestamp=-1, record_count=0), b""
    )
