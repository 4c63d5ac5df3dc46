"""Turns batches into `ConsumerRecord`s, with aiokafka's codec."""

import sys
from itertools import dropwhile, islice
from operator import attrgetter
from typing import Any, Final, override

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
        records = batch.records
        if batch.header.base_offset < first:
            records = dropwhile(lambda decoded: decoded.offset < first, records)
        for decoded in islice(records, min(records_max - len(taken), sys.maxsize)):
            record: Any = CodecRecord()
            record.topic = topic
            record.partition = partition
            record.leader_epoch = leader_epoch
            record.timestamp_type = timestamp_type
            record.offset = decoded.offset
            record.key = decoded.key
            record.value = decoded.value
            record.headers = headers = decoded.headers
            record._decoded = decoded
            if headers:  # now, because the program may change the list
                record.serialized_header_size = headers_size(headers)
            taken.append(record)
        return len(taken) < records_max


class CodecRecord(ConsumerRecord):
    """A record that leaves the fields which few programs read in the codec's object.

    Its maker sets the other fields, which saves a call of `__init__` for each record.
    """

    __slots__ = (
        "_decoded",
        "headers",
        "key",
        "leader_epoch",
        "offset",
        "partition",
        "timestamp_type",
        "topic",
        "value",
    )
    __init__ = object.__init__
    _decoded: codec.DecodedRecord
    # The base class declares these as final only to tell programs not to assign them.
    checksum = None  # type: ignore[misc]
    serialized_header_size = -1  # type: ignore[misc]
    timestamp = property(attrgetter("_decoded.timestamp"))  # type: ignore[misc]

    @property  # type: ignore[misc]
    @override
    def serialized_key_size(self) -> int:
        return -1 if (key := self._decoded.key) is None else len(key)

    @property  # type: ignore[misc]
    @override
    def serialized_value_size(self) -> int:
        return -1 if (value := self._decoded.value) is None else len(value)

    @override
    def _copy(self) -> ConsumerRecord:
        copy: Any = CodecRecord()
        copy.topic = self.topic
        copy.partition = self.partition
        copy.leader_epoch = self.leader_epoch
        copy.timestamp_type = self.timestamp_type
        copy.offset = self.offset
        copy.key = self.key
        copy.value = self.value
        copy.headers = self.headers.copy()
        copy._decoded = self._decoded
        if self.headers:  # otherwise the copy needs no `__dict__`
            copy.serialized_header_size = self.serialized_header_size
        return copy  # type: ignore[no-any-return]
