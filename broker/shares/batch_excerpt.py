"""Slices the records that are delivered out of a larger batch. Pure.

Kafka sends the whole batch each time, so a member that takes ten records at a time gets a batch of 1,000 a hundred
times. An excerpt is what compaction would leave of the batch: the same offsets and timestamps, with fewer records.
"""

from array import array
from dataclasses import replace
from typing import Final

from ...proto.errors import KafkaError
from ...proto.records.batch import COMPRESSION_MASK, Buffer, RecordBatchHeader, signed_batch
from ...proto.records.compression import records_of
from ...proto.records.record_ranges import RECORDS_BYTES_MAX, record_ranges
from ...proto.records.scan import read_varint

_RANGE_BYTES: Final = 128


class BatchExcerpts:
    """One complete, checked batch. It caches the positions of the records that it has scanned."""

    def __init__(self, batch: Buffer, header: RecordBatchHeader) -> None:
        self.header: Final = header
        self.batch: Final = bytes(batch)
        self.ranges: Final = record_ranges(batch, header)[0]
        self._records = b""  # stays empty if it cannot be sliced
        self._positions = array("i", (0,))
        if header.record_count == header.last_offset_delta + 1:
            try:
                self._records = records_of(self.batch, header, RECORDS_BYTES_MAX)
            except KafkaError:
                return  # its consumers will report what is wrong with it

    @property
    def size_bytes(self) -> int:
        """The memory that this takes, roughly."""
        index_bytes = self._positions.itemsize * self.header.record_count + _RANGE_BYTES * len(self.ranges)
        return len(self.batch) + len(self._records) + index_bytes

    def excerpt(self, first_offset: int, last_offset: int) -> bytes:
        """Returns a batch with at least these records: the whole one, unless one without compression is smaller."""
        header = self.header
        records = self._records
        first = first_offset - header.base_offset
        last = last_offset - header.base_offset
        try:
            self._find_up_to(last + 1)
            start, end = self._positions[first], self._positions[last + 1]
            is_intact = self._delta_of(first) == first and self._delta_of(last) == last and end <= len(records)
        except IndexError, OverflowError, KafkaError:
            return self.batch
        if not is_intact or end - start >= header.batch_length:
            return self.batch
        plain = replace(header, attributes=header.attributes & ~COMPRESSION_MASK, record_count=last - first + 1)
        return signed_batch(plain, records[start:end])

    def _find_up_to(self, index: int) -> None:
        records = self._records
        positions = self._positions
        position = positions[-1]
        for _ in range(index + 1 - len(positions)):
            # Each record begins with its length as a zigzag varint. Most have one or two bytes, and a call is slow.
            low = records[position]
            if low < 0x80:
                position += 1 + (low >> 1)
            elif (high := records[position + 1]) < 0x80:
                position += 2 + ((low & 0x7F) >> 1) + (high << 6)
            else:
                length, position = read_varint(records, position)
                position += abs(length)
            positions.append(position)

    def _delta_of(self, index: int) -> int:
        records = self._records
        _, attributes = read_varint(records, self._positions[index])
        _, offset_delta = read_varint(records, attributes + 1)
        return read_varint(records, offset_delta)[0]
