"""A connection to a broker's Kafka listener, for records that are sent one at a time.

gRPC passes each message through several threads on both sides, which costs more than all other work for a small record.
A plain socket does not. The broker names the port (`ProduceResponse.kafka_port`), and `produce_stream.py` decides which
requests use it. They are Produce requests of version 13. It names topics by id, so another cluster would refuse them.
"""

from __future__ import annotations

import asyncio
import logging
import struct
from collections.abc import Callable
from typing import Any, Final

from ...proto.broker_pb2 import PartitionProduceRequest, ProduceRequest, ProduceResponse
from ...proto.errors import KafkaError, NetworkError
from ...proto.kafka_types import WireError, WireReader, encoded_string, uvarint

logger = logging.getLogger(__name__)

_HEADER: Final = struct.Struct(">ihhi")  # size, API key, version, correlation id
_REQUEST: Final = struct.Struct(">xxhiB16sBi")  # no tags or transaction; acks, timeout, one topic, one partition
_RESPONSE: Final = struct.Struct(">31xhqq8x")  # the partition's error, offset and append time
_LEADER: Final = struct.Struct(">xxii")
_RESPONSE_BYTES_MAX: Final = 65_536


class Shortcut(asyncio.Protocol):
    """One connection, with at most one request in flight. It stays closed after any error."""

    def __init__(
        self, client_id: str, on_response: Callable[[ProduceResponse], None], on_lost: Callable[[KafkaError], None]
    ) -> None:
        """`on_lost` is called if the connection breaks while a request has no response."""
        self._client_id = encoded_string(client_id)
        self._on_response = on_response
        self._on_lost = on_lost
        self._transport: Any = None
        self._response: ProduceResponse | None = None  # for the request in flight, still without its outcome
        self._received = self._topic_id = b""
        self.is_open = self._is_closed = False

    async def open(self, host: str, port: int) -> None:
        """Connects. If that fails, for example at a firewall, the records keep going over gRPC."""
        try:
            await asyncio.get_running_loop().create_connection(lambda: self, host, port)
        except OSError as error:
            logger.info("kafka_port_unreachable address=%s:%d error=%s", host, port, error)

    def close(self) -> None:
        """Closes the connection without calling `on_lost`."""
        self.is_open, self._is_closed, self._response = False, True, None
        if self._transport is not None:
            self._transport.abort()

    def send(self, request: ProduceRequest, partition: PartitionProduceRequest, records: bytearray) -> None:
        """Writes a request with one batch. The connection must be open."""
        self._response = ProduceResponse(request_id=request.request_id)
        self._response.partitions.add(topic=partition.topic, partition=partition.partition)
        self._topic_id = partition.topic_id
        fields = _REQUEST.pack(request.acks, request.timeout_ms, 2, partition.topic_id, 2, partition.partition)
        body = b"".join((self._client_id, fields, uvarint(len(records) + 1), records, b"\0\0\0"))
        self._transport.write(_HEADER.pack(_HEADER.size - 4 + len(body), 0, 13, 0) + body)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport, self.is_open = transport, True
        if self._is_closed:
            self.close()

    def connection_lost(self, exc: Exception | None) -> None:
        self.is_open = False
        if self._response is not None:
            self._on_lost(NetworkError("the connection to the broker's Kafka port was closed"))

    def data_received(self, data: bytes) -> None:
        data = self._received = self._received + data
        size = 4 + int.from_bytes(data[:4])
        if len(data) < size <= _RESPONSE_BYTES_MAX:
            return
        response, self._received = self._response, b""
        try:
            if response is None or len(data) != size:
                raise WireError("this is not the response to a request")
            result, reader = response.partitions[0], WireReader(data, 0, True)
            result.error_code, result.base_offset, result.log_append_time_ms = reader.unpack(_RESPONSE)
            if result.error_code:
                for _ in range(reader.count()):  # the errors of single records
                    reader.int32()
                    reader.nullable_string()
                    reader.skip_tags()
                result.error_message = reader.nullable_string() or ""
                if reader.uvarint():  # the only tagged field names the new leader (KIP-951)
                    result.current_leader.leader_id, result.current_leader.leader_epoch = reader.unpack(_LEADER)
                    result.current_leader.topic_id = self._topic_id
                self.close()
        except WireError:
            self._transport.abort()
        else:
            self._response = None
            self._on_response(response)
