"""Decides which records of a batch compaction keeps, and rewrites the batch. Pure.

Offsets, timestamps and the order of records never change. A batch that loses records keeps its base offset, last offset
delta, producer id, epoch and sequence, leader epoch and codec. The remaining records are copied unchanged, and the CRC
is computed again. This follows Kafka's Cleaner and MemoryRecords.filterTo, but keeps the last five batches of each
producer instead of one, because that many are needed to detect duplicates (rule 17).

A record stays while there is no later one with its key. A tombstone (a record without a value) also stays until
delete.retention.ms after the batch was first cleaned. This delete horizon is written into the batch in place of the
base timestamp, with a flag that says so. It stays longer if some replica is not compacted past it, or some group has
not read it (rule 41). A batch without records stays, empty, if the state of a producer depends on it.
`transaction_filter.py` says what happens to transactions.

The retries of a queue's jobs are no records for readers. So they replace nothing, and nothing replaces them. They stay
until the queues have finished them (rule 53).
"""

from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Final, NamedTuple

from .....proto.records.batch import (
    DELETE_HORIZON_FLAG,
    HEADER_SIZE,
    LOG_APPEND_TIME_FLAG,
    RecordBatchHeader,
    empty_batch,
    signed_batch,
)
from .....proto.records.codec import compress
from .....proto.records.compression import records_of
from .....proto.records.cursor import RecordCursor
from .offset_map import OffsetMap

_INT64_MAX: Final = 2**63 - 1
_STEP_BYTES: Final = 64 << 10
"""Compiled code keeps the interpreter lock, and one batch can have millions of records. So it pauses between steps."""


class CleaningRules(NamedTuple):
    """The parameters of one compaction of one log."""

    offsets: OffsetMap  # records past its end stay
    now_ms: int
    delete_retention_ms: int
    producer_batches: frozenset[int]  # last offsets of batches that the producer state needs
    marker_epochs: Mapping[int, int]  # the epochs of producers of which it only needs the last marker
    pause: Callable[[], None]  # lets other threads run
    is_time_confirmed: bool = True  # False: `now_ms` is in doubt, so no delete horizon is set, and none has passed
    removable_below: int = _INT64_MAX  # all replicas are compacted up to here
    expired_below: int = 0  # a test has aged the batches below this offset past their delete horizon
    passed_below: int | None = _INT64_MAX  # all groups have read the tombstones below it; None: not asked yet
    finished_below: int | None = 0  # all queues have finished the retries below it; None: not asked yet


class TombstonesDue(Exception):
    """A tombstone would go, but the rules do not say how far the groups are. Ask them, and try again."""


class RetriesMet(Exception):
    """The log has retries, but the rules do not say how far the queues are. Ask them, and try again."""


class Cleaned(NamedTuple):
    """A batch after compaction."""

    data: bytes  # b"": the batch was removed
    records_read: int
    records_kept: int
    records_invalid: int  # dropped because they had no key
    is_expired: bool = False  # a tombstone or a marker has gone because its time was over
    is_withheld: bool = False  # one whose time is over stays for other replicas or for groups


class _Choice:
    """The records of a batch that stay."""

    def __init__(self) -> None:
        self.records = b""  # uncompressed
        self.count = 0
        self.newest_timestamp = -1
        self.invalid_count = 0  # dropped because they had no key
        self.has_tombstones = False
        self.is_expired = False  # a tombstone was dropped because its time was over


def map_batch(batch: bytes, header: RecordBatchHeader, offsets: OffsetMap, pause: Callable[[], None]) -> bool:
    """Adds the keys of a complete, checked batch. Returns False if the map is full, and then sets its end.

    :raises KafkaError: as `filter_batch`.
    """
    records = records_of(batch, header)
    cursor = RecordCursor(header, records, 0, len(records))
    start_offset = offsets.start_offset
    step_end = _STEP_BYTES
    while cursor.advance_to_key():
        if cursor.record_start > step_end:
            step_end = _next_step(cursor, pause)
        key = cursor.key()
        if key is not None and cursor.offset >= start_offset and not offsets.put(key, cursor.offset):
            offsets.end_at(cursor.offset)
            return False
    return True


def filter_batch(batch: bytes, header: RecordBatchHeader, rules: CleaningRules) -> Cleaned:
    """Returns the remaining part of a complete, checked batch.

    :raises CorruptRecordError, InvalidRecordError, UnsupportedCompressionTypeError: its records cannot be read.
    """
    count = header.record_count
    if header.is_control or header.base_offset >= rules.offsets.end_offset:
        return Cleaned(batch, count, count, 0)
    if header.has_retries:
        if rules.finished_below is None:
            raise RetriesMet
        is_finished = header.next_offset <= rules.finished_below
        return without_records(header, rules) if is_finished else Cleaned(batch, count, count, 0)
    if rules.offsets.are_all_replaced(header.base_offset, header.next_offset):
        return without_records(header, rules)
    kept = _choose(records_of(batch, header), header, rules)
    # A batch has only one horizon. If it holds a tombstone past the end of this compaction, the batch gets its horizon
    # from a later one: the time of a tombstone must not begin while the records that it deletes are still there.
    is_fully_mapped = header.last_offset < rules.offsets.end_offset
    has_horizon = bool(header.attributes & DELETE_HORIZON_FLAG)
    needs_horizon = kept.has_tombstones and is_fully_mapped and not has_horizon and rules.is_time_confirmed
    if not kept.count:
        data = without_records(header, rules).data
    elif kept.count == count and not needs_horizon:
        data = batch
    else:
        data = _rewritten(header, kept, rules, needs_horizon)
    is_withheld = kept.has_tombstones and _is_due(header, rules)
    return Cleaned(data, count, kept.count, kept.invalid_count, kept.is_expired, is_withheld)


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
    return kept._replace(data=_with_horizon(header, batch[HEADER_SIZE:], rules))


def _is_due(header: RecordBatchHeader, rules: CleaningRules) -> bool:
    """Returns True if the batch has a delete horizon, and that has passed."""
    if header.next_offset <= rules.expired_below:
        return True
    has_horizon = bool(header.attributes & DELETE_HORIZON_FLAG)
    return rules.is_time_confirmed and has_horizon and rules.now_ms >= header.base_timestamp


def _is_passed(offset: int, rules: CleaningRules) -> bool:
    if rules.passed_below is None:
        raise TombstonesDue
    return offset < rules.passed_below


def _choose(records: bytes, header: RecordBatchHeader, rules: CleaningRules) -> _Choice:
    tombstones_go = _is_due(header, rules) and header.next_offset <= rules.removable_below
    offsets = rules.offsets
    end_offset = offsets.end_offset
    kept = _Choice()
    parts: list[bytes] = []
    cursor = RecordCursor(header, records, 0, len(records))
    step_end = _STEP_BYTES
    while cursor.advance_to_key():
        if cursor.record_start > step_end:
            step_end = _next_step(cursor, rules.pause)
        offset = cursor.offset
        if offset < end_offset:
            key = cursor.key()
            if key is None:
                kept.invalid_count += 1
                continue
            if offsets.is_replaced(key, offset):
                continue
            if cursor.is_tombstone():
                if tombstones_go and _is_passed(offset, rules):
                    kept.is_expired = True
                    continue
                kept.has_tombstones = True
        parts.append(records[cursor.record_start : cursor.record_end])
        timestamp = header.base_timestamp + int(cursor.timestamp_delta())
        if timestamp > kept.newest_timestamp:
            kept.newest_timestamp = timestamp
    kept.records = b"".join(parts)
    kept.count = len(parts)
    return kept


def _rewritten(header: RecordBatchHeader, kept: _Choice, rules: CleaningRules, needs_horizon: bool) -> bytes:
    if header.attributes & LOG_APPEND_TIME_FLAG:
        max_timestamp = header.max_timestamp  # every record has this time
    else:
        max_timestamp = min(kept.newest_timestamp, _INT64_MAX)
    header = replace(header, record_count=kept.count, max_timestamp=max_timestamp)
    return _with_horizon(header, kept.records, rules) if needs_horizon else _batch_of(header, kept.records)


def _with_horizon(header: RecordBatchHeader, records: bytes, rules: CleaningRules) -> bytes:
    """Returns a batch of these records with a delete horizon, or without one if their times are too far from it."""
    horizon = rules.now_ms + rules.delete_retention_ms
    if horizon > _INT64_MAX:
        return _batch_of(header, records)
    parts: list[bytes] = []
    cursor = RecordCursor(header, records, 0, len(records))
    step_end = _STEP_BYTES
    while cursor.advance_to_key():
        if cursor.record_start > step_end:
            step_end = _next_step(cursor, rules.pause)
        timestamp = header.base_timestamp + int(cursor.timestamp_delta())
        if timestamp > _INT64_MAX or timestamp - horizon < -_INT64_MAX:
            return _batch_of(header, records)
        parts.append(cursor.with_timestamp_delta(timestamp - horizon))
    header = replace(header, attributes=header.attributes | DELETE_HORIZON_FLAG, base_timestamp=horizon)
    return _batch_of(header, b"".join(parts))


def _next_step(cursor: RecordCursor, pause: Callable[[], None]) -> int:
    """Pauses, and returns the position at which the next step ends."""
    pause()
    return cursor.record_start + _STEP_BYTES


def _batch_of(header: RecordBatchHeader, records: bytes) -> bytes:
    return signed_batch(header, compress(records, header.compression) if header.compression else records)
