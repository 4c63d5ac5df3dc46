"""A connection to a broker's Kafka listener, for records that are sent one at a time.

gRPC passes each message through several threads on both sides, which costs more than all other work for a small record.
A plain socket does not. The broker names the port (`ProduceResponse.kafka_port`), and `produce_stream.py` decides which
requests use it. They are Produce requests of version 13. The connection has the certificates and the user of the gRPC
channel. It is closed with the produce stream, which is replaced before its login ends, so it never logs in again.
"""

from __future__ import annotations

import asyncio
import logging
import struct
from collections.abc import Callable
from typing import Any, Final

from ... import __version__
from ...proto.broker_pb2 import LoginResponse, PartitionProduceRequest, ProduceRequest, ProduceResponse
from ...proto.client_warnings.libraries import SDK_SOFTWARE
from ...proto.errors import KafkaError, NetworkError
from ...proto.kafka_types import WireError, WireReader, encoded_string, uvarint
from ..network.transport import Channels

logger = logging.getLogger(__name__)

IDLE_S: Final = 30.0  # then an unused connection is replaced: it has failed, or a firewall may have forgotten it
_REFUSED_S: Final = 600.0  # the pause after a connection could not be opened
_PRODUCE, _METADATA, _SASL_HANDSHAKE, _API_VERSIONS, _SASL_AUTHENTICATE = (0, 13), (3, 4), (17, 1), (18, 3), (36, 0)
_SOFTWARE: Final = encoded_string(SDK_SOFTWARE, True) + encoded_string(__version__.replace("+", "-"), True)
_HEADER: Final = struct.Struct(">ihhi")  # size, API key, version, correlation id
_REQUEST: Final = struct.Struct(">xxhiB16sBi")  # no tags or transaction; acks, timeout, one topic, one partition
_RESPONSE: Final = struct.Struct(">31xhqq8x")  # the partition's error, offset and append time
_LEADER: Final = struct.Struct(">xxii")
_RESPONSE_BYTES_MAX: Final = 65_536


class Shortcut(asyncio.Protocol):
    """One connection, with at most one request in flight. It stays closed after any error."""

    def __init__(
        self, channels: Channels, on_response: Callable[[ProduceResponse], None], on_lost: Callable[[KafkaError], None]
    ) -> None:
        """`on_lost` is called if the connection breaks while a request has no response."""
        self._channels = channels
        self._on_response = on_response
        self._on_lost = on_lost
        self._loop = asyncio.get_running_loop()
        self._transport: Any = None
        self._response: ProduceResponse | None = None  # for the request in flight, still without its outcome
        self._opening_responses: asyncio.Queue[bytes] = asyncio.Queue()
        self._received = self._topic_id = self._client_id = b""
        self.is_open, self.replace_at_s = False, self._loop.time() + _REFUSED_S
        self.opening: asyncio.Task[None]  # the owner runs `open` in it

    async def open(self, host: str, port: int, cluster_id: str) -> None:
        """Connects, logs in, and checks that the port is this cluster's. Otherwise the records keep going over gRPC."""
        channels, tls = self._channels, None
        try:
            self._client_id = encoded_string(channels.client_id)
            if channels.certificates is not None:
                from ...transport.tls.ssl_contexts import client_context

                tls = await asyncio.to_thread(client_context, channels.certificates)
            async with asyncio.timeout(channels.setup_timeout_ms / 1000):
                await self._loop.create_connection(lambda: self, host, port, ssl=tls)
                await self._call(_API_VERSIONS, b"\0" + _SOFTWARE + b"\0")
                if channels.login is not None:
                    await self._call(_SASL_HANDSHAKE, encoded_string(channels.login.mechanism))
                    await channels.login.exchange(self._authenticate)
                if encoded_string(cluster_id) not in await self._call(_METADATA, bytes(5)):  # of no topics
                    raise WireError("this is another cluster")
            self.is_open, self.replace_at_s = not self._transport.is_closing(), self._loop.time() + IDLE_S
        except (OSError, RuntimeError, KafkaError, WireError) as error:  # uvloop's writes raise RuntimeError
            logger.info("kafka_port_not_used address=%s:%d error=%r", host, port, error)
            self.close()

    async def _call(self, api: tuple[int, int], body: bytes) -> bytes:
        """Returns the response after its first two bytes. They are its error code, or in Metadata zeros as well."""
        self._write(api, body)
        data = await self._opening_responses.get()
        if data[4:10] != bytes(6):
            raise WireError(f"API {api[0]} has failed: {data[8:200]!r}")
        return data[10:]

    async def _authenticate(self, auth_bytes: bytes, _exchange_id: str) -> LoginResponse:
        response = await self._call(_SASL_AUTHENTICATE, len(auth_bytes).to_bytes(4) + auth_bytes)
        return LoginResponse(auth_bytes=response[6:])  # after a null error message and the length

    def _write(self, api: tuple[int, int], body: bytes) -> None:
        self._transport.write(_HEADER.pack(8 + len(self._client_id) + len(body), *api, 0) + self._client_id + body)

    def close(self) -> None:
        """Closes the connection without calling `on_lost`."""
        self.is_open, self._response = False, None
        self.opening.cancel()
        if self._transport is not None:
            self._transport.abort()

    def send(self, request: ProduceRequest, partition: PartitionProduceRequest, records: bytearray) -> None:
        """Writes a request with one batch. The connection must be open."""
        self._response = ProduceResponse(request_id=request.request_id)
        self._response.partitions.add(topic=partition.topic, partition=partition.partition)
        self._topic_id, self.replace_at_s = partition.topic_id, self._loop.time() + IDLE_S
        fields = _REQUEST.pack(request.acks, request.timeout_ms, 2, partition.topic_id, 2, partition.partition)
        self._write(_PRODUCE, b"".join((fields, uvarint(len(records) + 1), records, b"\0\0\0")))

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport

    def connection_lost(self, exc: Exception | None) -> None:
        self.is_open = False
        self._opening_responses.put_nowait(b"")
        if self._response is not None:
            self._on_lost(NetworkError("the connection to the broker's Kafka port was closed"))

    def data_received(self, data: bytes) -> None:
        data = self._received = self._received + data
        size = 4 + int.from_bytes(data[:4])
        if len(data) < size <= _RESPONSE_BYTES_MAX:
            return
        response, self._received = self._response, b""
        if not self.opening.done() and self._opening_responses.empty():
            self._opening_responses.put_nowait(data)
            return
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
            if result.error_code or data[-5:] != bytes(5):  # a throttle time: gRPC waits without blocking a connection
                self.close()
        except WireError:
            self._transport.abort()
        else:
            self._response = None
            self._on_response(response)
