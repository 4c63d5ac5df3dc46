"""Reads a range of a log, which checks every batch, and makes digests by which replicas can be compared.

A digest depends only on what consumers can get. It is the same wherever a replica begins its segments, and with
`by_record` also however compaction has rewritten a batch. Damage that the read meets is repaired like any other.
"""

import struct
from collections.abc import Iterator
from hashlib import blake2b
from typing import Final

from ....node.process.time_slice import TimeSlice
from ....proto import digest_pb2 as pb
from ....proto.errors import KafkaError
from ....proto.identifiers import Offset
from ....proto.records.batch import LOG_APPEND_TIME_FLAG, RecordBatchHeader, batches
from ....proto.records.compression import records_of
from ....proto.records.scan import read_varint, scan_records
from ....proto.records.visibility import is_for_readers
from ..errors import LogCorruptError
from ..partition_log import PartitionLog

READ_BYTES_MAX: Final = 8 << 20
"""One call ends with the batch that reaches this size. Records count with their size after decompression, too."""
ENTRIES_MAX: Final = 20_000
_READ_BYTES: Final = 256 << 10
_MASK: Final = 2**64 - 1
_BATCH: Final = struct.Struct(">qiiI?")
_RECORD: Final = struct.Struct(">qiqQ?")

type _Entry = tuple[int, int, int, int, pb.RecordRole.ValueType]
"""The fields of `DigestEntry`, in their order."""


class LogDigest:
    """Answers one request. `committed` is the end of the offsets that can no longer change."""

    def __init__(self, log: PartitionLog, request: pb.DigestReplicaRequest, committed: Offset) -> None:
        self._log = log
        self._request = request
        self._committed = committed
        self._end = min(request.end_offset, committed)
        self._response = pb.DigestReplicaResponse(next_offset=request.first_offset)
        self._time_slice = TimeSlice()
        self._count = 0
        self._decompressed_bytes = 0

    async def read(self) -> pb.DigestReplicaResponse:
        """Returns the state, the end and the digests of the first span of the range. Other tasks run in between.

        :raises KafkaStorageError: the log cannot be read, for another reason than damage.
        """
        first, end = self._request.first_offset, self._request.end_offset
        if first >= end:
            return self._response
        if first < self._log.log_start_offset:
            return pb.DigestReplicaResponse(state=pb.SPAN_DELETED, next_offset=min(end, self._log.log_start_offset))
        if first >= self._committed:
            return pb.DigestReplicaResponse(state=pb.SPAN_NOT_COMMITTED, next_offset=end)
        try:
            while not self._is_done() and self._is_in_log():
                await self._read_some()
        except LogCorruptError:
            damaged = self._log.damage.at(self._response.next_offset)
            # Without a range, it is the outcome of transactions that is unknown until a repair.
            damage_end = self._end if damaged is None else min(end, damaged.end_offset)
            if self._response.next_offset == first:
                return pb.DigestReplicaResponse(state=pb.SPAN_DAMAGED, next_offset=damage_end)
            self._response.damage_end_offset = damage_end  # it may be repaired before the next call comes
        return self._response

    def _is_done(self) -> bool:
        return (
            self._response.next_offset >= self._end
            or self._count >= ENTRIES_MAX
            or max(self._response.read_bytes, self._decompressed_bytes) >= READ_BYTES_MAX
        )

    def _is_in_log(self) -> bool:
        """Returns True if the log still has the next offset.

        While other tasks ran, retention may have passed the position, or the replica may have been removed.
        """
        log = self._log
        return not log.closed and log.log_start_offset <= self._response.next_offset < log.log_end_offset

    async def _read_some(self) -> None:
        response = self._response
        self._check_file(response.next_offset)
        data = self._log.read(Offset(response.next_offset), max_bytes=_READ_BYTES, end_offset=self._committed)
        if not data:  # the rest is a gap, or a batch that is not committed as a whole
            response.next_offset = self._end
        self._log.damage.check_outcomes(data)
        # Looked up before other tasks run: compaction forgets an aborted transaction when it removes its records.
        located_batches = [(position, header, self._is_aborted(header)) for position, header in batches(data)]
        for position, header, is_aborted in located_batches:
            response.read_bytes += header.size_bytes
            if self._request.by_record:
                await self._add_records(data[position : position + header.size_bytes], header, is_aborted)
            else:
                self._add_batch(header, is_aborted)
            if self._is_done():
                break
        await self._time_slice.pause()

    def _check_file(self, offset: int) -> None:
        """Checks that the segment's file was not deleted or replaced.

        A read trusts the open file, but a restart finds the one that has its name.
        """
        try:
            self._log.damage.check_identity(self._log.segments.containing(offset))
        except OSError as error:
            raise self._log.lost_files.error(f"offset {offset} cannot be checked", error) from error

    def _is_aborted(self, header: RecordBatchHeader) -> bool:
        if not header.is_transactional or header.is_control:
            return False
        if not self._request.by_record and header.last_offset >= self._request.stable_offset:
            return False
        aborted = self._log.aborted_transactions(Offset(header.base_offset), Offset(header.next_offset))
        return any(transaction.producer_id == header.producer_id for transaction in aborted)

    def _add_batch(self, header: RecordBatchHeader, is_aborted: bool) -> None:
        if header.last_offset < self._end:
            # The CRC, which the read has checked, stands for all that follows it in the batch.
            fields = _BATCH.pack(
                header.base_offset, header.batch_length, header.partition_leader_epoch, header.crc, is_aborted
            )
            self._add((header.base_offset, header.last_offset, _digest(fields), 0, pb.ROLE_DISPOSABLE))
        self._response.next_offset = min(header.next_offset, self._end)

    async def _add_records(self, batch: bytes, header: RecordBatchHeader, is_aborted: bool) -> None:
        response = self._response
        try:
            records = records_of(batch, header)
            self._decompressed_bytes += len(records)
            for entry in _record_entries(records, header, is_aborted, response.next_offset, self._end):
                self._add(entry)
                if self._count >= ENTRIES_MAX:
                    response.next_offset = entry[1] + 1
                    return
                await self._time_slice.pause()
        except KafkaError:  # a producer wrote records that cannot be decoded, so compaction leaves the batch as it is
            self._add_batch(header, is_aborted)
        response.next_offset = min(header.next_offset, self._end)

    def _add(self, entry: _Entry) -> None:
        first_offset, last_offset, digest, key_digest, role = entry
        self._count += 1
        self._response.digest = (self._response.digest + digest) & _MASK
        if self._request.with_entries:
            self._response.entries.add(
                first_offset=first_offset, last_offset=last_offset, digest=digest, key_digest=key_digest, role=role
            )


def _record_entries(
    records: bytes, header: RecordBatchHeader, is_aborted: bool, first_offset: int, end_offset: int
) -> Iterator[_Entry]:
    """Returns the entries of those records of a batch that are in the range.

    :raises CorruptRecordError: see `scan_records`.
    """
    is_visible = is_for_readers(header, is_aborted=is_aborted)
    for start, end, delta, key, is_tombstone in scan_records(records, header.record_count):
        offset = header.base_offset + delta
        if not first_offset <= offset < end_offset:
            continue
        # Compaction may move the base timestamp, and then encodes the length and the timestamp delta again.
        timestamp_delta, rest = read_varint(records, read_varint(records, start)[1] + 1)
        is_append_time = header.attributes & LOG_APPEND_TIME_FLAG
        timestamp = header.max_timestamp if is_append_time else header.base_timestamp + timestamp_delta
        fields = _RECORD.pack(offset, header.partition_leader_epoch, header.producer_id, timestamp & _MASK, is_aborted)
        digest = _digest(fields + records[rest:end])
        if key is None or not is_visible:
            yield offset, offset, digest, 0, pb.ROLE_DISPOSABLE
        else:
            yield offset, offset, digest, _digest(key), pb.ROLE_TOMBSTONE if is_tombstone else pb.ROLE_VALUE


def _digest(data: bytes) -> int:
    return int.from_bytes(blake2b(data, digest_size=8).digest())
