"""What a log remembers about one producer, and the format in which snapshots hold it. Pure.

The snapshot has Kafka's format, version 1, so that kafka-dump-log can read it: version, CRC-32C, and only the last
batch of each producer. The earlier batches follow, under the same CRC, where Kafka's reader does not look; without them
a retry of an earlier batch would fail after a restart. The highest id that may have been forgotten follows too, in the
place of a producer id, with -1 as the number of batches. If it is missing, any id may have been forgotten.

The idle times (`producer_expiry.py`) use further negative numbers of batches, which every release skips if it does not
know them. -2 comes with the running time of the snapshot, -3 with a running time, and -4 with the id of a producer that
has been idle since the last such time. A producer without one begins to idle at the next check.
"""

import struct
from collections import OrderedDict
from dataclasses import dataclass
from itertools import pairwise
from typing import Final

from crc32c import crc32c

from ....proto.identifiers import Offset
from ....proto.records.batch import RecordBatchHeader
from ....proto.records.transaction_marker import TransactionMarker
from ..errors import CorruptFileError

NO_EPOCH: Final = -1
SEQUENCE_MASK: Final = 0x7FFFFFFF

BATCHES_RETAINED: Final = 5
CHUNK_PRODUCERS: Final = 256
"""A draft encodes this many producers together, and again if one of them changes."""
_SNAPSHOT_VERSION: Final = 1
_PREFIX: Final = struct.Struct(">hI")
_COUNT: Final = struct.Struct(">i")
_ENTRY: Final = struct.Struct(">qhiqiqiq")
_EARLIER: Final = struct.Struct(">qb")
_BATCH: Final = struct.Struct(">iqiq")
# These stand in place of a number of batches.
_FORGOTTEN: Final = -1
_RUNNING_TIME: Final = -2
_IDLE_SINCE: Final = -3
_IDLE_PRODUCER: Final = -4


@dataclass(slots=True)
class ProducedBatch:
    """A batch that was appended."""

    first_sequence: Final[int]
    last_sequence: Final[int]
    first_offset: Final[int]
    last_offset: Final[int]
    timestamp_ms: Final[int]


class ProducerEntry:
    """The state of one producer id in one partition."""

    __slots__ = (
        "batches",
        "coordinator_epoch",
        "decision",
        "epoch",
        "idle_since_ms",
        "last_timestamp_ms",
        "seen",
        "transaction_start",
    )

    def __init__(self) -> None:
        self.epoch = NO_EPOCH
        self.coordinator_epoch = -1  # of the last marker
        # The highest `TransactionMarker.decision` of this coordinator epoch, if this broker has led then. Not stored.
        self.decision = 0
        self.last_timestamp_ms = -1
        self.batches: list[ProducedBatch] = []  # the last five of this epoch; a deque needs 700 bytes more
        self.transaction_start: Offset | None = None  # None: no transaction is open
        # Idle time begins at the first check after the producer's last batch, and is measured in running time. Neither
        # old record timestamps nor a jump of the wall clock may make a partition forget a live producer (rules 17, 28).
        self.seen = True
        self.idle_since_ms = 0

    def batch_appended(self, header: RecordBatchHeader, base_offset: int, timestamp_ms: int) -> None:
        """Remembers a batch of records, and forgets the oldest one if there are too many."""
        batches = self.batches
        if self.epoch != header.producer_epoch:
            self._begin_epoch(header.producer_epoch)
        self.seen = True
        self.last_timestamp_ms = timestamp_ms
        last_offset = base_offset + header.last_offset_delta
        batches.append(
            ProducedBatch(header.base_sequence, header.last_sequence, base_offset, last_offset, timestamp_ms)
        )
        if len(batches) > BATCHES_RETAINED:
            del batches[0]

    def begin_transaction(self, first_offset: Offset) -> None:
        """Notes the first record of a transaction."""
        self.transaction_start = first_offset

    def marker_appended(self, header: RecordBatchHeader, marker: TransactionMarker | None) -> None:
        """Ends the open transaction, if there is one. `marker` is None if compaction has emptied the batch."""
        if self.epoch != header.producer_epoch:
            self._begin_epoch(header.producer_epoch)
        self.seen = True
        self.last_timestamp_ms = header.max_timestamp
        if marker is not None and marker.coordinator_epoch != self.coordinator_epoch:
            self.coordinator_epoch = marker.coordinator_epoch
            self.decision = 0
        self.transaction_start = None

    def decided(self, decision: int) -> None:
        """Notes the decision of a marker that this broker has appended as the leader."""
        self.decision = decision

    def begin_idling(self, running_ms: int) -> None:
        """Counts the producer as idle from this running time on, until its next batch."""
        self.seen = False
        self.idle_since_ms = running_ms

    def has_expired(self, expired_up_to_ms: int) -> bool:
        """Returns True if it has been idle since this running time or longer, and has no open transaction."""
        return not self.seen and self.idle_since_ms <= expired_up_to_ms and self.transaction_start is None

    def _begin_epoch(self, epoch: int) -> None:
        self.batches.clear()
        self.epoch = epoch


type Producers = OrderedDict[int, ProducerEntry]
"""By producer id, in the order of their latest batches."""


class _Chunk:
    """Consecutive producers of a draft, and their parts of the snapshot."""

    def __init__(self) -> None:
        self.producer_ids: list[int] = []
        self.latest = b""
        self.earlier = b""
        self.idle_times = b""
        self.count = 0  # without the expired producers
        self.highest_expired_id = -1

    def encode(self, producers: Producers, expired_up_to_ms: int) -> None:
        entries = []
        self.highest_expired_id = -1
        for producer_id in self.producer_ids:
            entry = producers[producer_id]
            if entry.has_expired(expired_up_to_ms):
                self.highest_expired_id = max(self.highest_expired_id, producer_id)
            else:
                entries.append((producer_id, entry))
        self.count = len(entries)
        self.idle_times = _encode_idle_times(entries)
        self.latest = b"".join([_encode_latest(producer_id, entry) for producer_id, entry in entries])
        self.earlier = b"".join(
            [_encode_earlier(producer_id, entry) for producer_id, entry in entries if len(entry.batches) > 1]
        )


class SnapshotDraft:
    """Encodes a snapshot in short steps. The producers may change between them, if the draft is told of each change.

    It leaves out the producers that have expired.
    """

    def __init__(self, producers: Producers, expired_up_to_ms: int) -> None:
        self._producers = producers
        self._expired_up_to_ms = expired_up_to_ms
        self._unplaced = list(producers)  # those from `_next` on are in no chunk yet
        self._next = 0
        self._left: set[int] = set()  # those whose place in `_unplaced` no longer counts
        self._moved: dict[int, None] = {}  # those that follow all of `_unplaced`, and are in no chunk yet
        self._chunks: list[_Chunk] = []
        self._chunk_of: dict[int, _Chunk] = {}
        self._stale: dict[_Chunk, None] = {}

    def changed(self, producer_id: int) -> None:
        """Notes that a producer has changed, and kept its place."""
        chunk = self._chunk_of.get(producer_id)
        if chunk is not None:
            self._stale[chunk] = None

    def removed(self, producer_id: int) -> None:
        self._left.add(producer_id)
        self._moved.pop(producer_id, None)
        chunk = self._chunk_of.pop(producer_id, None)
        if chunk is not None:
            chunk.producer_ids.remove(producer_id)
            self._stale[chunk] = None

    def moved_to_end(self, producer_id: int) -> None:
        """Notes that a producer is new, or has appended a batch."""
        self.removed(producer_id)
        self._moved[producer_id] = None

    def place_next(self) -> bool:
        """Encodes the next chunk of the producers with which the draft began. Returns True if more are left."""
        producer_ids = self._unplaced[self._next : self._next + CHUNK_PRODUCERS]
        self._next += len(producer_ids)
        self._add_chunk([producer_id for producer_id in producer_ids if producer_id not in self._left])
        return self._next < len(self._unplaced)

    def _add_chunk(self, producer_ids: list[int]) -> None:
        if producer_ids:
            chunk = _Chunk()
            chunk.producer_ids = producer_ids
            chunk.encode(self._producers, self._expired_up_to_ms)
            self._chunks.append(chunk)
            self._chunk_of.update(dict.fromkeys(producer_ids, chunk))

    def finish(self, forgotten_up_to: int, running_ms: int | None) -> bytes:
        """Encodes what is left or has changed, and returns a snapshot. It has no idle times without `running_ms`."""
        while self.place_next():
            pass
        self._add_chunk(list(self._moved))
        for chunk in self._stale:
            chunk.encode(self._producers, self._expired_up_to_ms)
        for chunk in self._chunks:
            forgotten_up_to = max(forgotten_up_to, chunk.highest_expired_id)
        body = [
            _COUNT.pack(sum(chunk.count for chunk in self._chunks)),
            *(chunk.latest for chunk in self._chunks),
            *(chunk.earlier for chunk in self._chunks),
            _EARLIER.pack(forgotten_up_to, _FORGOTTEN),
        ]
        idle_times = [chunk.idle_times for chunk in self._chunks if chunk.idle_times]
        if running_ms is not None and idle_times:
            body.append(_EARLIER.pack(running_ms, _RUNNING_TIME))
            body.extend(idle_times)
        crc = 0
        for part in body:
            crc = crc32c(part, crc)
        return b"".join([_PREFIX.pack(_SNAPSHOT_VERSION, crc), *body])


def _encode_latest(producer_id: int, entry: ProducerEntry) -> bytes:
    last = entry.batches[-1] if entry.batches else ProducedBatch(-1, -1, -1, -1, -1)
    return _ENTRY.pack(
        producer_id,
        entry.epoch,
        last.last_sequence,
        last.last_offset,
        last.last_offset - last.first_offset,
        entry.last_timestamp_ms,
        entry.coordinator_epoch,
        -1 if entry.transaction_start is None else entry.transaction_start,
    )


def _encode_earlier(producer_id: int, entry: ProducerEntry) -> bytes:
    return _EARLIER.pack(producer_id, len(entry.batches) - 1) + b"".join(
        [
            _BATCH.pack(
                batch.last_sequence, batch.last_offset, batch.last_offset - batch.first_offset, batch.timestamp_ms
            )
            for batch in entry.batches[:-1]
        ]
    )


def _encode_idle_times(entries: list[tuple[int, ProducerEntry]]) -> bytes:
    parts = []
    idle_since_ms = -1
    for producer_id, entry in entries:
        if entry.seen:
            continue
        if entry.idle_since_ms != idle_since_ms:
            idle_since_ms = entry.idle_since_ms
            parts.append(_EARLIER.pack(idle_since_ms, _IDLE_SINCE))
        parts.append(_EARLIER.pack(producer_id, _IDLE_PRODUCER))
    return b"".join(parts)


def decode_snapshot(data: bytes) -> tuple[Producers, int | None, int]:
    """Returns the producers, the highest id that may have been forgotten (None if unknown), and the running time.

    :raises CorruptFileError: the snapshot is torn, damaged or of another version.
    """
    try:
        version, crc = _PREFIX.unpack_from(data)
        if version != _SNAPSHOT_VERSION:
            raise CorruptFileError(f"producer snapshot of version {version}; only {_SNAPSHOT_VERSION} is known")
        if crc32c(data[_PREFIX.size :]) != crc:
            raise CorruptFileError("producer snapshot with a wrong CRC")
        return _decode_body(data, _PREFIX.size)
    except struct.error as error:
        raise CorruptFileError(f"producer snapshot ends early: {error}") from error


def _decode_body(data: bytes, position: int) -> tuple[Producers, int | None, int]:
    producers: Producers = OrderedDict()
    last_batches = {}
    forgotten_up_to = None
    running_ms = 0
    idle_since_ms = 0
    (count,) = _COUNT.unpack_from(data, position)
    position += _COUNT.size
    for _ in range(count):
        producer_id, epoch, sequence, offset, delta, timestamp, coordinator, start = _ENTRY.unpack_from(data, position)
        position += _ENTRY.size
        entry = producers[producer_id] = ProducerEntry()
        entry.epoch = epoch
        entry.last_timestamp_ms = timestamp
        entry.coordinator_epoch = coordinator
        entry.transaction_start = None if start < 0 else Offset(start)
        if offset >= 0:
            last_batches[producer_id] = _batch(sequence, offset, delta, timestamp)
    while position < len(data):
        value, count = _EARLIER.unpack_from(data, position)
        position += _EARLIER.size
        if count == _FORGOTTEN:
            forgotten_up_to = value
        elif count == _RUNNING_TIME:
            running_ms = value
        elif count == _IDLE_SINCE:
            idle_since_ms = value
        elif count == _IDLE_PRODUCER and value in producers:
            producers[value].begin_idling(idle_since_ms)
        for _ in range(count):
            batch = _batch(*_BATCH.unpack_from(data, position))
            position += _BATCH.size
            if value in last_batches:
                producers[value].batches.append(batch)
    for producer_id, batch in last_batches.items():
        producers[producer_id].batches.append(batch)
    # Kafka writes them in no order.
    if any(batch.last_offset > following.last_offset for batch, following in pairwise(last_batches.values())):
        for producer_id, _ in sorted(last_batches.items(), key=lambda item: item[1].last_offset):
            producers.move_to_end(producer_id)
    return producers, forgotten_up_to, running_ms


def _batch(last_sequence: int, last_offset: int, offset_delta: int, timestamp_ms: int) -> ProducedBatch:
    first_sequence = (last_sequence - offset_delta) & SEQUENCE_MASK
    return ProducedBatch(first_sequence, last_sequence, last_offset - offset_delta, last_offset, timestamp_ms)
