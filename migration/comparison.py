"""Compares the records of a partition on both sides, while both may be written, compacted and trimmed."""

from __future__ import annotations

from collections.abc import Iterator
from hashlib import blake2b
from itertools import zip_longest
from typing import Final

from ..client.structs import EARLIEST
from ..proto.errors import OffsetNotAvailableError, OffsetOutOfRangeError
from ..proto.identifiers import TopicPartition
from ..proto.records.aborted_batches import AbortedBatches
from ..proto.records.batch import DELETE_HORIZON_FLAG, HEADER_SIZE, RecordBatchHeader, batches
from ..proto.records.codec import read_batch
from .source import Fetched, Source
from .survey import Migration
from .target import Target

_ATTEMPTS: Final = 5
_TOMBSTONE: Final = b""

Keys = dict[bytes, tuple[int, bytes]]
"""By the digest of a key: the offset of its last committed record, and the digest of that record."""


def difference(migration: Migration, partition: TopicPartition, *, is_compacted: bool, end: int) -> str:
    """Describes the first difference below `end`, which both sides must have reached. Returns "" if there is none.

    The two sides compact at different times. So for a compacted topic, the last committed record of each key counts.
    """
    for _ in range(_ATTEMPTS):
        try:
            if not is_compacted:
                return _differing_batch(migration, partition, end)
            if differing := _differing_keys(migration, partition, end):
                # A key that is deleted and compacted between the two reads differs only once.
                differing = {
                    key: at for key, at in _differing_keys(migration, partition, end).items() if key in differing
                }
            return f"the key at offset {min(differing.values())} has another last record" if differing else ""
        except OffsetOutOfRangeError:  # retention was quicker
            continue
    return "it cannot be compared, because its records are deleted faster than they are read"


def is_same_batch(one: RecordBatchHeader, other: RecordBatchHeader) -> bool:
    """True unless the headers prove that the batches differ. Compaction may have changed either one."""
    if any(
        each.record_count <= each.last_offset_delta or each.attributes & DELETE_HORIZON_FLAG for each in (one, other)
    ):
        return True
    return (one.base_offset, one.crc) == (other.base_offset, other.crc)


def _common_start(migration: Migration, partition: TopicPartition) -> int:
    """Returns the first offset that both sides have."""
    source = migration.source
    theirs = source.patiently(lambda: source.bounds([partition]))[partition]
    return max(theirs.start, migration.target.offsets([partition], EARLIEST)[partition])


def _differing_batch(migration: Migration, partition: TopicPartition, end: int) -> str:
    start = _common_start(migration, partition)

    def read(side: Source | Target) -> Iterator[tuple[RecordBatchHeader, bytes]]:
        for fetched in _fetches(migration, side, partition, start, end):
            for at, header in batches(fetched.records):
                if header.base_offset < end:
                    records = fetched.records[at + HEADER_SIZE : at + header.size_bytes]
                    yield header.replace(partition_leader_epoch=0), records

    for theirs, ours in zip_longest(read(migration.source), read(migration.target)):
        if theirs != ours:
            return f"the records differ from offset {min(each[0].base_offset for each in (theirs, ours) if each)} on"
    return ""


def _differing_keys(migration: Migration, partition: TopicPartition, end: int) -> dict[bytes, int]:
    """Returns the keys that differ, each with an offset. A key with a record beyond `end` cannot be compared."""
    start = _common_start(migration, partition)
    theirs, their_end = _keys(migration, migration.source, partition, start)
    ours, our_end = _keys(migration, migration.target, partition, start)
    start, end = _common_start(migration, partition), min(end, their_end, our_end)
    differing = {}
    for key in theirs.keys() | ours.keys():
        lasts = [each.get(key, (-1, _TOMBSTONE)) for each in (theirs, ours)]
        one, other = (each if each[0] >= start and each[1] != _TOMBSTONE else None for each in lasts)
        if one != other and max(lasts)[0] < end:
            differing[key] = max(lasts)[0]
    return differing


def _keys(migration: Migration, side: Source | Target, partition: TopicPartition, start: int) -> tuple[Keys, int]:
    """Reads up to the present end, because a record may have been removed for a newer one. Returns that end, too."""
    keys: Keys = {}
    end = start
    for fetched in _fetches(migration, side, partition, start, None):
        aborted, end = AbortedBatches(fetched.aborted), fetched.bounds.stable
        for at, header in batches(fetched.records):
            if aborted.include(fetched.records, at, header) or header.is_control or not header.record_count:
                continue
            for record in read_batch(fetched.records[at : at + header.size_bytes]):
                if record.key is not None:
                    content = repr((record.timestamp, record.headers)).encode()
                    digest = _TOMBSTONE if record.value is None else _digest(content + record.value)
                    keys[_digest(record.key)] = record.offset, digest
    return keys, end


def _fetches(
    migration: Migration, side: Source | Target, partition: TopicPartition, offset: int, end: int | None
) -> Iterator[Fetched]:
    """Without an `end`, it reads committed records until there are no more."""

    def fetch() -> Fetched:
        fetched = side.read(partition, offset, committed=end is None)
        if fetched.bounds.end < (end or 0):  # a new leader may not know yet how much is committed
            raise OffsetNotAvailableError(f"{partition} no longer reaches offset {end}")
        return fetched

    while end is None or offset < end:
        fetched = migration.source.patiently(fetch)
        yield fetched
        before, offset = offset, max((header.next_offset for _, header in batches(fetched.records)), default=offset)
        if offset == before or (end is None and offset >= fetched.bounds.stable):
            return


def _digest(content: bytes) -> bytes:
    return blake2b(content, digest_size=12).digest()
