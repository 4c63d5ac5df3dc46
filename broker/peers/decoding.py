"""Turns stored batches into the plain records of proto/records.proto.

A client that asks for few records at a time needs the same batch again and again. So a batch is decompressed and
indexed once, and a record is decoded when it is asked for. The compiled codec cannot do that, and has no limit on its
memory.
"""

import asyncio
from array import array
from bisect import bisect_left
from collections import OrderedDict
from contextlib import nullcontext
from typing import Final

from ...node.process.memory_scale import MEMORY_SCALE
from ...node.process.time_slice import TimeSlice
from ...proto.errors import CorruptRecordError, InvalidRecordError, KafkaError
from ...proto.records.batch import LOG_APPEND_TIME_FLAG, Buffer, RecordBatchHeader
from ...proto.records.compression import records_of
from ...proto.records.scan import bytes_at, fields_at, read_varint, scan_records
from ...proto.records_pb2 import LOG_APPEND_TIME, Record
from ..replication.batches.batch_preparation import codec_lock, in_thread
from ..replication.batches.prepared_batch import IN_LINE_BYTES_MAX, IN_LINE_DECOMPRESSED_BYTES_MAX

HEADERS_MAX: Final = 10_000
"""Headers per record. A header of two bytes becomes an object of fifty, and decoding a record blocks the event loop."""
CACHE_BYTES_MAX: Final = 64 * 1024 * 1024
"""The size of the cache, not counting the most recently used batch, which may be larger."""
_IDLE_SECONDS: Final = 30.0
_ENTRY_BYTES: Final = 1_000
_UNCACHED_RECORDS_MAX: Final = 20
_RECORDS_AT_ONCE: Final = 500

type _Key = tuple[str, int, int, int]
"""Topic, partition, base offset and CRC. The CRC changes if compaction or a new topic replaces the batch."""


class IndexedBatch:
    """The uncompressed records of one batch, and where each begins."""

    def __init__(self, header: RecordBatchHeader, data: bytes = b"", problem: str = "") -> None:
        self._header = header
        self._data = data
        self.problem: Final = problem  # why the batch cannot be decoded
        self._starts = array("I")
        self._deltas = array("I")  # of the offsets, which have gaps after compaction

    @property
    def size_bytes(self) -> int:
        return _ENTRY_BYTES + len(self._data) + 2 * self._starts.itemsize * len(self._starts)

    async def index(self) -> None:
        """Builds the index of the records.

        :raises CorruptRecordError: the bytes are not what the header says.
        """
        time_slice = TimeSlice(has_records=True)
        last = -1
        for number, (start, _, delta, _, _) in enumerate(scan_records(self._data, self._header.record_count), 1):
            if not last < delta <= self._header.last_offset_delta:
                raise CorruptRecordError("the offsets of the batch's records are out of order")
            self._starts.append(start)
            self._deltas.append(last := delta)
            if not number % _RECORDS_AT_ONCE:
                await time_slice.pause()

    def places(self, first_offset: int, last_offset: int) -> range:
        """Returns the indexes of the records between these offsets, including both."""
        base = self._header.base_offset
        return range(bisect_left(self._deltas, first_offset - base), bisect_left(self._deltas, last_offset - base + 1))

    def offset_at(self, place: int) -> int:
        return self._header.base_offset + self._deltas[place]

    def size_at(self, place: int) -> int:
        """Returns about how many bytes the record has as a message, without the name of its topic."""
        end = self._starts[place + 1] if place + 1 < len(self._starts) else len(self._data)
        return end - self._starts[place]

    def decode(self, place: int, record: Record) -> None:
        """Fills in all but the topic and the partition.

        :raises InvalidRecordError: it cannot be decoded.
        """
        data = self._data
        header = self._header
        record.offset = self.offset_at(place)
        try:
            delta_ms, key, value, position, end = fields_at(data, self._starts[place])
            if header.attributes & LOG_APPEND_TIME_FLAG:
                record.timestamp_ms = header.max_timestamp
                record.timestamp_type = LOG_APPEND_TIME
            else:
                record.timestamp_ms = header.base_timestamp + delta_ms
            if key is not None:
                record.key = key
            if value is not None:
                record.value = value
            if data[position]:
                _decode_headers(data, position, end, record)
        except (IndexError, ValueError, CorruptRecordError) as error:
            raise InvalidRecordError("the record is malformed") from error


def _decode_headers(data: bytes, position: int, end: int, record: Record) -> None:
    count, position = read_varint(data, position)
    if count > HEADERS_MAX:
        raise InvalidRecordError(f"the record has {count} headers, but at most {HEADERS_MAX} are decoded")
    for _ in range(count):
        key, position = bytes_at(data, position, end)
        value, position = bytes_at(data, position, end)
        record.headers.add(key=(key or b"").decode(errors="replace"), value=value)


class BatchCache:
    """The batches that were decoded last. One per broker."""

    def __init__(self) -> None:
        self._batches: OrderedDict[_Key, IndexedBatch] = OrderedDict()  # the least recently used first
        self._size_bytes = 0
        self._one_at_a_time = codec_lock()  # each may take a lot of memory, and several callers may want the same
        self._was_used = False
        self._has_timer = False

    async def get(
        self, topic: str, partition: int, data: Buffer, position: int, header: RecordBatchHeader
    ) -> IndexedBatch:
        """Returns the batch at `position`. If it cannot be decoded, it has a `problem` and no records."""
        key = topic, partition, header.base_offset, header.crc
        if key not in self._batches:
            batch = bytes(data[position : position + header.size_bytes])
            records = _small_records(batch, header)
            if records is not None and header.record_count <= _UNCACHED_RECORDS_MAX:
                return await _index(batch, header, records)
            async with self._one_at_a_time if records is None else nullcontext():
                if key not in self._batches:
                    self._trim()  # a large batch must go before the next one is expanded
                    self._add(key, await _index(batch, header, records))
        self._was_used = True
        self._batches.move_to_end(key)
        return self._batches[key]

    def _add(self, key: _Key, batch: IndexedBatch) -> None:
        if key in self._batches:
            return
        if not self._has_timer:
            self._has_timer = True
            asyncio.get_running_loop().call_later(_IDLE_SECONDS, self._clear_if_idle)
        self._trim()
        self._batches[key] = batch
        self._size_bytes += batch.size_bytes

    def _trim(self) -> None:
        while self._size_bytes > MEMORY_SCALE.of(CACHE_BYTES_MAX):
            self._size_bytes -= self._batches.popitem(last=False)[1].size_bytes

    def _clear_if_idle(self) -> None:
        if self._was_used:
            self._was_used = False
            asyncio.get_running_loop().call_later(_IDLE_SECONDS, self._clear_if_idle)
        else:
            self._has_timer = False
            self._batches.clear()
            self._size_bytes = 0


async def uncompressed_records(batch: bytes, header: RecordBatchHeader) -> bytes:
    """Returns the records like `records_of`, but works in a thread if that takes long."""
    records = _small_records(batch, header) if header.compression else records_of(batch, header)
    return await in_thread(lambda: records_of(batch, header)) if records is None else records


def _small_records(batch: bytes, header: RecordBatchHeader) -> bytes | None:
    """Returns the uncompressed records, if decompressing them is quick."""
    if len(batch) > IN_LINE_BYTES_MAX:
        return None
    try:
        return records_of(batch, header, IN_LINE_DECOMPRESSED_BYTES_MAX)
    except KafkaError:
        return None


async def _index(batch: bytes, header: RecordBatchHeader, records: bytes | None) -> IndexedBatch:
    try:
        if records is None:
            records = await in_thread(lambda: records_of(batch, header))
        indexed = IndexedBatch(header, records)
        await indexed.index()
    except KafkaError as error:
        return IndexedBatch(header, problem=str(error))
    return indexed
