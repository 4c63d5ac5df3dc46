"""Decides where the records of an inbox or a ladder go next. Pure.

Clients write delayed records to a topic's inbox, and the records then wait in its ladder. Each partition of a ladder is
a level, in which all records wait equally long, so only the level's first record needs a timer. After its wait, a
record goes to the level with the longest wait that fits the time left, or to its topic if it is due. Only the record's
own header decides whether it is due, so a wait that ends too soon just costs one more copy.

A record is handled as its *body*: the encoded key, value and headers. They are copied without being decoded.
"""

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from ...proto.delays import DELIVER_AFTER, LEVELS, find_deliver_after
from ...proto.records.batch import COMPRESSION_MASK, MAGIC_V2, RETRY_FLAG, Buffer, RecordBatchHeader, signed_batch
from ...proto.records.key_hash import partition_for_key
from ...proto.records.scan import write_varint

WAITS_MS: Final = tuple(1_000 * 4**level for level in range(LEVELS))
STEP_BYTES: Final = 256 * 1024
"""A step, which is one group of records that are moved together, ends when it reaches this size.

A compressed record counts with its share of the compressed batch.
"""
_RATIO_MAX: Final = 16
"""However well records are compressed, a step holds at most this many times `STEP_BYTES` of them."""
_RECORD_BYTES_MIN: Final = 32
"""Each record counts as at least this many bytes, which limits the number of records in a step."""
_HASHED_BYTES_MAX: Final = 64 * 1024
"""Only this much of a key is hashed, because hashing more would block the event loop."""
_PLAIN_COPIES: Final = 3
"""A mover holds uncompressed records three times: as it has read them, as bodies, and joined for their new batch."""
_SENT_COPIES: Final = 6
"""How many copies of a new batch to allow for on its way to a log.

It is copied when it gets its producer id, when it is put into a request, and when it is taken out again.
"""
_RECORD_START: Final = b"\0\0"
"""The first bytes of a record after its length: no attributes, and a timestamp delta of 0."""


def level_for(left_ms: int, level_count: int = LEVELS) -> int:
    """Returns the level with the longest wait that fits into the time left, or the first level if none fits."""
    return max(0, min(bisect_right(WAITS_MS, left_ms), level_count) - 1)


def wait_left_ms(level: int, appended_ms: int, now_ms: int) -> int:
    """Returns how long a batch has yet to wait.

    A batch whose timestamp is in the future was written by a broker with a faster clock. It does not wait, because it
    would block the batches behind it.
    """
    if appended_ms > now_ms:
        return 0
    wait_ms = WAITS_MS[min(level, LEVELS - 1)]
    return max(0, appended_ms + wait_ms - now_ms)


def memory_to_move(stored_bytes: int, uncompressed_bytes: int) -> int:
    """Returns the bytes that a mover needs for records of this size, with all their copies."""
    # The records of a step may no longer compress once they are divided among their destinations.
    sent_bytes = min(uncompressed_bytes, stored_bytes + _RATIO_MAX * STEP_BYTES)
    return stored_bytes + _PLAIN_COPIES * uncompressed_bytes + _SENT_COPIES * sent_bytes


class Source(NamedTuple):
    """The properties of a batch that still matter when its records are moved."""

    attributes: int
    ratio: int  # the factor by which compression has shrunk the records

    @classmethod
    def of(cls, header: RecordBatchHeader, uncompressed_bytes: int) -> Source:
        attributes = header.attributes & (RETRY_FLAG | COMPRESSION_MASK)
        if attributes & RETRY_FLAG:
            # These records count with their uncompressed size. That keeps their batches small, which matters because
            # share groups decompress them on the event loop.
            return cls(attributes, 1)
        return cls(attributes, max(1, min(uncompressed_bytes // header.size_bytes, _RATIO_MAX)))


class Destination(NamedTuple):
    """Where a batch of moved records goes."""

    partition: int  # a partition of the topic, or a level of the ladder
    attributes: int  # the codec and the `RETRY_FLAG` of the records' original batch


class Step:
    """The records that are moved together, grouped by their destinations."""

    def __init__(self, now_ms: int, level_count: int, partition_count: int, keyless_partition: int) -> None:
        """Begins an empty step. `now_ms` must not be later than the true time."""
        self._now_ms = now_ms
        self._level_count = level_count
        self._partition_count = partition_count
        self._keyless_partition = keyless_partition % partition_count
        self.due: Final[defaultdict[Destination, list[Buffer]]] = defaultdict(list)  # bodies for the topic
        self.waiting: Final[defaultdict[Destination, list[Buffer]]] = defaultdict(list)  # bodies for the ladder
        self.size_bytes = 0
        self.memory_bytes = 0

    def add(
        self,
        records: bytes,
        start: int,
        end: int,
        key: bytes | None,
        skipped_ms: int,
        source: Source,
        partition: int | None = None,
    ) -> None:
        """Adds a record that `scan_records` has found.

        :param skipped_ms: the time that a test has skipped for it
        :param partition: that of the topic which it must go to, whatever its key is
        """
        key_at, digits_at, digits = find_deliver_after(records, start)
        # A view saves a copy, but keeps its whole batch in memory, so only a record that ends the step gets one.
        fills_step = end - start >= _RATIO_MAX * STEP_BYTES
        body: Buffer = memoryview(records)[key_at:end] if fills_step else records[key_at:end]
        due_ms = max(0, int(digits or 0) - skipped_ms)
        if skipped_ms and digits:
            new_digits = b"%0*d" % (len(digits), due_ms)  # equally long, so that the header's length stays right
            body = records[key_at:digits_at] + new_digits + records[digits_at + len(digits) : end]
        self.size_bytes += max((end - start) // source.ratio, _RECORD_BYTES_MIN)
        self.memory_bytes += len(body)
        if due_ms > self._now_ms:
            level = level_for(due_ms - self._now_ms, self._level_count)
            self.waiting[Destination(level, source.attributes)].append(body)
        else:
            self.due[Destination(self._partition_for(key, partition), source.attributes)].append(body)

    def _partition_for(self, key: bytes | None, wanted: int | None) -> int:
        if wanted is not None and wanted < self._partition_count:
            return wanted
        if key is None:
            return self._keyless_partition
        return partition_for_key(key[:_HASHED_BYTES_MAX], self._partition_count)


def body_of(due_ms: int, key: bytes | None, value: bytes | None, headers: Iterable[tuple[str, bytes | None]]) -> bytes:
    """Returns the body of a record that is due at `due_ms`. Any earlier due time in its headers is replaced."""
    kept = [(name, content) for name, content in headers if name != DELIVER_AFTER]
    kept.append((DELIVER_AFTER, b"%d" % due_ms))
    encoded = b"".join(sized(name.encode()) + sized(content) for name, content in kept)
    return sized(key) + sized(value) + write_varint(len(kept)) + encoded


def batch_of(bodies: Sequence[Buffer], now_ms: int, flag: int = 0, compression: int = 0) -> bytes:
    """Returns a batch without a producer, whose records all have this timestamp. `compression` is a codec's number."""
    pieces: list[Buffer] = []
    for delta, body in enumerate(bodies):
        start = _RECORD_START + write_varint(delta)
        pieces += write_varint(len(start) + len(body)) + start, body  # a body may be large, so it is copied only once
    records = b"".join(pieces)
    if compression:
        from ...proto.records.codec import compress  # imported late, because the codec is large

        records = compress(records, compression)
    header = RecordBatchHeader(
        base_offset=0,
        batch_length=0,  # `signed_batch` fills in the length and the CRC
        partition_leader_epoch=-1,
        magic=MAGIC_V2,
        crc=0,
        attributes=flag | compression,
        last_offset_delta=len(bodies) - 1,
        base_timestamp=now_ms,
        max_timestamp=now_ms,
        producer_id=-1,
        producer_epoch=-1,
        base_sequence=-1,
        record_count=len(bodies),
    )
    return signed_batch(header, records)


def sized(data: bytes | None) -> bytes:
    """Encodes a key, a value or a part of a header."""
    return write_varint(-1) if data is None else write_varint(len(data)) + data
