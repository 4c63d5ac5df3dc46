"""A minimal Kafka client for tests: any API in any version, over one connection, with kio's messages.

    async with KafkaClient.connect("127.0.0.1", port) as client:
        answer = await client.call("metadata", 12, topics=None, allow_auto_topic_creation=False, ...)

`request` returns kio's class of the request, and `part` that of a nested structure, for tests that build larger
requests by hand. `send` and `receive` are the two halves of `call`, for tests that pipeline.
"""

import asyncio
import io
import ssl
import struct
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import timedelta
from types import ModuleType
from typing import Any

from klamm.broker.kafka.messages import request_schema, response_schema
from klamm.broker.kafka.table import APIS

TIMEOUT_SECONDS = 20.0
KEYS = {api.name: api.key for api in APIS.values()}


def _class(module: ModuleType, name: str, suffix: str) -> Any:
    return getattr(module, "".join(word.capitalize() for word in name.split("_")) + suffix)


def part(name: str, version: int, kind: str, /, **fields: Any) -> Any:
    """A nested part of a request, such as part("metadata", 12, "MetadataRequestTopic", name="a")."""
    return getattr(request_schema(name, version), kind)(**fields)


def request(name: str, version: int, /, **fields: Any) -> Any:
    """kio's request; a field that this version lacks is an error."""
    return _class(request_schema(name, version), name, "Request")(**fields)


def encode(message: Any) -> bytes:
    """Encodes one of kio's messages."""
    from kio.serial import entity_writer

    buffer = io.BytesIO()
    entity_writer(type(message))(buffer, message)
    return buffer.getvalue()


def encode_header(key: int, version: int, correlation_id: int, client_id: str | None, *, flexible: bool) -> bytes:
    """A request's header, version 1 or 2."""
    name = b"" if client_id is None else client_id.encode()
    length = -1 if client_id is None else len(name)
    return struct.pack(">hhih", key, version, correlation_id, length) + name + (b"\0" if flexible else b"")


def read_message(kind: type, data: bytes, start: int = 0) -> tuple[Any, int]:
    """A message and its size, by kio's reader."""
    from kio.serial import entity_reader

    return entity_reader(kind)(data, start)


def decode_response(name: str, version: int, body: bytes) -> Any:
    """Decodes a response without its correlation id; every byte must belong to it."""
    kind = _class(response_schema(name, version), name, "Response")
    start = 0
    if kind.__flexible__ and name != "api_versions":
        assert body[0] == 0, "a tagged field in a header"
        start = 1
    response, size = read_message(kind, body, start)
    assert start + size == len(body), f"{len(body) - start - size} bytes after the answer"
    return response


async def produce_one(client: KafkaClient, topic: str, batch: bytes) -> Any:
    """Sends one batch to partition 0; returns that partition's part of the answer."""
    data = (part("produce", 8, "PartitionProduceData", index=0, records=batch),)
    topics = (part("produce", 8, "TopicProduceData", name=topic, partition_data=data),)
    seconds = timedelta(seconds=10)
    response = await client.call("produce", 8, transactional_id=None, acks=1, timeout=seconds, topic_data=topics)
    return response.responses[0].partition_responses[0]


class KafkaClient:
    """One connection."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, client_id: str | None) -> None:
        self.reader = reader
        self.writer = writer
        self.client_id = client_id
        self._correlation_id = 0
        self._sent: dict[int, tuple[str, int]] = {}

    @classmethod
    @asynccontextmanager
    async def connect(
        cls, host: str, port: int, client_id: str | None = "test", tls: ssl.SSLContext | None = None
    ) -> AsyncIterator[KafkaClient]:
        reader, writer = await asyncio.open_connection(host, port, ssl=tls)
        client = cls(reader, writer, client_id)
        try:
            yield client
        finally:
            await client.close()

    async def close(self) -> None:
        self.writer.close()
        try:
            await self.writer.wait_closed()
        except OSError:
            pass  # the broker closed the connection first

    # --- messages --------------------------------------------------------------------------------------------

    async def call(self, name: str, version: int, message: Any = None, /, **fields: Any) -> Any:
        """Sends a request (one of kio's, or made from the fields) and returns kio's response."""
        correlation_id = self.send(name, version, message, **fields)
        got, response = await self.receive()
        assert got == correlation_id
        return response

    def send(self, name: str, version: int, message: Any = None, /, **fields: Any) -> int:
        """Sends a request; returns its correlation id."""
        body = encode(request(name, version, **fields) if message is None else message)
        flexible = _class(request_schema(name, version), name, "Request").__flexible__
        return self.send_body(name, version, body, flexible=flexible)

    def send_body(self, name: str, version: int, body: bytes, *, flexible: bool) -> int:
        """Sends these bytes as the body of a request; returns its correlation id."""
        self._correlation_id += 1
        self._sent[self._correlation_id] = name, version
        header = encode_header(KEYS[name], version, self._correlation_id, self.client_id, flexible=flexible)
        self.send_frame(header + body)
        return self._correlation_id

    async def receive(self) -> tuple[int, Any]:
        """Returns the next answer: its correlation id, and kio's response."""
        correlation_id, name, version, body = await self.receive_body()
        return correlation_id, decode_response(name, version, body)

    async def receive_body(self) -> tuple[int, str, int, bytes]:
        """Returns the next answer as bytes, after its correlation id, API and version."""
        frame = await self.receive_frame()
        (correlation_id,) = struct.unpack_from(">i", frame)
        return correlation_id, *self._sent.pop(correlation_id), frame[4:]

    # --- bytes -----------------------------------------------------------------------------------------------

    def send_frame(self, frame: bytes) -> None:
        """Sends bytes with their length."""
        self.writer.write(struct.pack(">i", len(frame)) + frame)

    def send_bytes(self, data: bytes) -> None:
        """Sends bytes as they are."""
        self.writer.write(data)

    async def receive_frame(self) -> bytes:
        """The next answer without its length. :raises asyncio.IncompleteReadError, OSError: the broker closed."""
        async with asyncio.timeout(TIMEOUT_SECONDS):
            (size,) = struct.unpack(">i", await self.reader.readexactly(4))
            return await self.reader.readexactly(size)

    async def is_closed(self) -> bool:
        """Waits for the broker to close the connection, and skips the answers that arrive before."""
        async with asyncio.timeout(TIMEOUT_SECONDS):
            try:
                while await self.reader.read(65536):
                    pass
            except OSError:
                pass
        return True
