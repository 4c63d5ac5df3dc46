"""Compares the records of a partition on both sides, while both may be written, compacted and trimmed."""

from collections.abc import Iterator
from dataclasses import replace
from hashlib import blake2b
from itertools import zip_longest
from typing import Final, NamedTuple

from ..client.structs import EARLIEST
from ..proto.errors import OffsetNotAvailableError, OffsetOutOfRangeError
from ..proto.identifiers import NONE_ID, TopicPartition
from ..proto.records.aborted_batches import AbortedBatches
from ..proto.records.batch import DELETE_HORIZON_FLAG, HEADER_SIZE, RecordBatchHeader, batches
from ..proto.records.codec import read_batch
from ..proto.records.visibility import is_for_readers
from .source import Fetched, Source
from .survey import Migration
from .target import Target

_ATTEMPTS: Final = 5
_TOMBSTONE: Final = b""


class _Batch(NamedTuple):
    """A batch without its leader epoch, which each cluster sets for itself."""

    header: RecordBatchHeader
    records: bytes


class _LastRecord(NamedTuple):
    """The last committed record of a key."""

    offset: int
    digest: bytes

    def is_live(self, start: int) -> bool:
        """Returns True if the key has a value in a log that begins at `start`."""
        return self.offset >= start and self.digest != _TOMBSTONE


_NO_RECORD: Final = _LastRecord(-1, _TOMBSTONE)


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
                second_look = _differing_keys(migration, partition, end)
                differing = {key: offset for key, offset in second_look.items() if key in differing}
            return f"the key at offset {min(differing.values())} has another last record" if differing else ""
        except OffsetOutOfRangeError:  # retention was quicker
            continue
    return "it cannot be compared, because its records are deleted faster than they are read"


def is_same_batch(theirs: RecordBatchHeader, ours: RecordBatchHeader) -> bool:
    """Returns True unless the headers prove that the batches differ. Compaction may have changed either one."""
    if _was_compacted(theirs) or _was_compacted(ours):
        return True
    return theirs.base_offset == ours.base_offset and theirs.crc == ours.crc


def _was_compacted(header: RecordBatchHeader) -> bool:
    has_gaps = header.record_count <= header.last_offset_delta
    is_closing_marker = header.is_control and header.producer_id == NONE_ID  # a restore puts it where a batch is gone
    return has_gaps or is_closing_marker or bool(header.attributes & DELETE_HORIZON_FLAG)


def _common_start(migration: Migration, partition: TopicPartition) -> int:
    """Returns the first offset that both sides have."""
    source = migration.source
    theirs = source.patiently(lambda: source.bounds([partition]))[partition]
    return max(theirs.start, migration.target.offsets([partition], EARLIEST)[partition])


def _differing_batch(migration: Migration, partition: TopicPartition, end: int) -> str:
    """Describes the first batch below `end` that differs, or returns ""."""
    start = _common_start(migration, partition)

    def read(side: Source | Target) -> Iterator[_Batch]:
        for fetched in _fetches(migration, side, partition, start, end):
            for position, header in batches(fetched.records):
                if header.base_offset < end and header.record_count:  # either side may lack an empty batch
                    records = fetched.records[position + HEADER_SIZE : position + header.size_bytes]
                    yield _Batch(replace(header, partition_leader_epoch=0), records)

    for theirs, ours in zip_longest(read(migration.source), read(migration.target)):
        if theirs != ours:
            offset = min(batch.header.base_offset for batch in (theirs, ours) if batch)
            return f"the records differ from offset {offset} on"
    return ""


def _differing_keys(migration: Migration, partition: TopicPartition, end: int) -> dict[bytes, int]:
    """Returns the keys that differ, each with an offset. A key with a record beyond `end` cannot be compared."""
    start = _common_start(migration, partition)
    their_records, their_end = _last_records(migration, migration.source, partition, start)
    our_records, our_end = _last_records(migration, migration.target, partition, start)
    start = _common_start(migration, partition)  # retention may have moved it during the reads
    end = min(end, their_end, our_end)

    differing = {}
    for key in their_records.keys() | our_records.keys():
        theirs = their_records.get(key, _NO_RECORD)
        ours = our_records.get(key, _NO_RECORD)
        is_live = theirs.is_live(start) or ours.is_live(start)
        newest_offset = max(theirs.offset, ours.offset)
        if is_live and theirs != ours and newest_offset < end:
            differing[key] = newest_offset
    return differing


def _last_records(
    migration: Migration, side: Source | Target, partition: TopicPartition, start: int
) -> tuple[dict[bytes, _LastRecord], int]:
    """Returns the last record of each key, by the key's digest, and the offset up to which it has read.

    It reads up to the present end, because a record may have been removed for a newer one.
    """
    last_records = {}
    end = start
    for fetched in _fetches(migration, side, partition, start, None):
        aborted = AbortedBatches(fetched.aborted)
        end = fetched.bounds.stable
        for position, header in batches(fetched.records):
            if not is_for_readers(header, is_aborted=aborted.include(fetched.records, position, header)):
                continue
            for record in read_batch(fetched.records[position : position + header.size_bytes]):
                if record.key is not None:
                    content = repr((record.timestamp, record.headers)).encode()
                    digest = _TOMBSTONE if record.value is None else _digest(content + record.value)
                    last_records[_digest(record.key)] = _LastRecord(record.offset, digest)
    return last_records, end


def _fetches(
    migration: Migration, side: Source | Target, partition: TopicPartition, offset: int, end: int | None
) -> Iterator[Fetched]:
    """Yields the fetches from `offset` to `end`. Without an `end`, it reads all committed records."""

    def fetch() -> Fetched:
        fetched = side.read(partition, offset, committed=end is None)
        if fetched.bounds.end < (end or 0):  # a new leader may not know yet how much is committed
            raise OffsetNotAvailableError(f"{partition} no longer reaches offset {end}")
        if end is not None:
            fetched.require_records(partition, offset)
        return fetched

    while end is None or offset < end:
        fetched = migration.source.patiently(fetch)
        yield fetched
        before = offset
        offset = max((header.next_offset for _, header in batches(fetched.records)), default=offset)
        if offset == before or (end is None and offset >= fetched.bounds.stable):
            return


def _digest(content: bytes) -> bytes:
    return blake2b(content, digest_size=12).digest()
