"""Turns batches into `ConsumerRecord`s, with aiokafka's codec."""

from typing import Any, Final

from ...proto.errors import KafkaError
from ...proto.identifiers import RECORD_BATCH_BYTES_MAX
from ...proto.records import codec
from ...proto.records.batch import HEADER_SIZE, LOG_APPEND_TIME_FLAG, RecordBatchHeader
from ...proto.records.compression import decompress
from ..consumer_record import ConsumerRecord, headers_size
from .positions import OpenBatch

_POLL_BYTES_MAX: Final = 64 * 1024 * 1024
"""A poll opens no further batch once it has decompressed this many bytes. Small fetches can expand to gigabytes."""
_ERRORS: Final[tuple[type[Exception], ...]] = (KafkaError, *codec.decode_errors())


class CodecReader:
    """The consumer's `BatchReader`. Each poll has its own."""

    def __init__(self, bytes_max: int = _POLL_BYTES_MAX) -> None:
        self._bytes_max = bytes_max
        self.errors = _ERRORS
        self.is_full = False
        self._size_bytes = 0

    def crc_is_right(self, buffer: bytes, position: int, header: RecordBatchHeader) -> bool:
        return codec.crc_is_right(buffer, position, header)

    def _uncompressed(self, buffer: bytes, position: int, header: RecordBatchHeader) -> bytes:
        data = buffer[position + HEADER_SIZE : position + header.size_bytes]
        data = data and decompress(data, header.compression, RECORD_BATCH_BYTES_MAX)
        self._size_bytes += len(data)
        self.is_full = self._size_bytes >= self._bytes_max
        return data

    def open(self, buffer: bytes, position: int, header: RecordBatchHeader) -> Any:
        batch = buffer[position : position + header.size_bytes]
        if header.compression:
            batch = codec.uncompressed_batch(batch, header, self._uncompressed(batch, 0, header))
        return codec.read_batch(batch)

    def read(self, batch: OpenBatch, first: int, taken: list[Any], records_max: int) -> bool:
        topic, partition = batch.topic_partition
        leader_epoch = batch.leader_epoch
        timestamp_type = 1 if batch.header.attributes & LOG_APPEND_TIME_FLAG else 0
        for record in batch.records:
            offset = record.offset
            if offset < first:
                continue
            key = record.key
            value = record.value
            headers = record.headers
            consumer_record = ConsumerRecord(
                topic,
                partition,
                leader_epoch,
                offset,
                record.timestamp,
                timestamp_type,
                key,
                value,
                headers,
                None,
                -1 if key is None else len(key),
                -1 if value is None else len(value),
                headers_size(headers) if headers else -1,
            )
            taken.append(consumer_record)
            if len(taken) >= records_max:
                return False
        return True
