"""A gRPC client by hand (RFC 9113), for what gRPC's own cannot do: take no response, or leave a request unfinished."""

import asyncio
import base64
import struct
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from typing import Final

PREFACE: Final = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
_DATA, _HEADERS, _SETTINGS = 0, 1, 4
_END_STREAM, _ACK, _END_HEADERS = 1, 1, 4
_INITIAL_WINDOW_SIZE: Final = 4
_HEAD: Final = struct.Struct(">3sBBI")


def settings(window_bytes: int = 65_535) -> bytes:
    """What a client sends after the preface."""
    return _frame(_SETTINGS, 0, 0, struct.pack(">HI", _INITIAL_WINDOW_SIZE, window_bytes))


def headers_frame(stream: int, path: str, metadata: Iterable[tuple[str, str | bytes]]) -> bytes:
    """What opens a call."""
    own = {":method": "POST", ":scheme": "http", ":path": path, ":authority": "test"}
    fields = (*own.items(), ("te", "trailers"), ("content-type", "application/grpc"), *metadata)
    return _frame(
        _HEADERS, _END_HEADERS, stream, b"".join(b"\0" + _text(name) + _text(value) for name, value in fields)
    )


def data_frame(stream: int, data: bytes, flags: int = 0) -> bytes:
    return _frame(_DATA, flags, stream, data)


class Http2Connection:
    """Without TLS."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer
        self._stream = -1

    async def call(self, path: str, metadata: Iterable[tuple[str, str | bytes]], message: bytes = b"") -> None:
        """Sends a small request. Returns when the server has begun its response."""
        self.begin(path, metadata, len(message), message, _END_STREAM)
        await self.wait_for(_HEADERS)

    def begin(
        self, path: str, metadata: Iterable[tuple[str, str | bytes]], size: int, beginning: bytes, flags: int = 0
    ) -> None:
        """Opens a call, and sends up to 16,000 bytes of a request of this size."""
        self._stream += 2
        self._writer.write(headers_frame(self._stream, path, metadata))
        self._writer.write(data_frame(self._stream, struct.pack(">BI", 0, size) + beginning, flags))

    async def wait_for(self, wanted: int) -> None:
        """Skips frames up to one of this type."""
        kind = None
        while kind != wanted:
            length, kind, _, _ = _HEAD.unpack(await self._reader.readexactly(_HEAD.size))
            await self._reader.readexactly(int.from_bytes(length))


@asynccontextmanager
async def http2_connection(
    address: str, *, window_bytes: int, source: str = "127.0.0.1"
) -> AsyncIterator[Http2Connection]:
    """The server may send no more than `window_bytes` of each response."""
    host, _, port = address.rpartition(":")
    reader, writer = await asyncio.open_connection(host, int(port), local_addr=(source, 0))
    try:
        connection = Http2Connection(reader, writer)
        writer.write(PREFACE + settings(window_bytes))
        await connection.wait_for(_SETTINGS)
        writer.write(_frame(_SETTINGS, _ACK, 0, b""))
        yield connection
    finally:
        writer.close()


def _frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    return _HEAD.pack(len(payload).to_bytes(3), kind, flags, stream) + payload


def _text(value: str | bytes) -> bytes:
    """A short literal of HPACK. gRPC wants bytes in Base64."""
    data = base64.b64encode(value) if isinstance(value, bytes) else value.encode()
    assert len(data) < 255
    return bytes([len(data)] if len(data) < 127 else [127, len(data) - 127]) + data
