"""Outgoing responses: each connection writes several together."""

import asyncio
import struct
from collections import deque
from typing import Final

from ...proto.kafka_types import Buffer
from .route import Parts

TOGETHER_BYTES_MAX: Final = 128 * 1024
"""Responses to requests that were read together are sent together, up to this size."""
_JOINED_BYTES_MAX: Final = 16 * 1024
"""Up to this size, responses are copied into one piece. Larger ones are sent in pieces, without a copy."""
_ENCRYPTED_BYTES_MAX: Final = 256 * 1024
"""A transport with TLS gets this much at a time. It encrypts all that it gets at once, into a buffer that never
shrinks, and does not count what it has passed on to the socket's transport."""

_HEADER: Final = struct.Struct(">ii")
_TAGGED_HEADER: Final = struct.Struct(">iib")


class Outbox:
    """The responses of one connection: `add` them in the order of their requests, then `flush`."""

    __slots__ = (
        "_backlog",
        "_backlog_bytes",
        "_bytes",
        "_has_tls",
        "_parts",
        "_transport",
        "flushed_bytes",
        "is_paused",
    )

    def __init__(self, transport: asyncio.Transport) -> None:
        self._transport = transport
        self._parts: list[Buffer] = []
        self._bytes = 0
        self._has_tls = transport.get_extra_info("ssl_object") is not None
        self._backlog: deque[memoryview] = deque()  # flushed, but not yet with the transport; only while it is paused
        self._backlog_bytes = 0
        self.is_paused = False  # the connection sets it when the transport is full
        self.flushed_bytes = 0  # the size of the last flush

    @property
    def unsent_bytes(self) -> int:
        """How much of what was flushed still waits for the client to read."""
        return self._backlog_bytes + self._transport.get_write_buffer_size()

    def add(self, correlation_id: int, tagged: bool, parts: Parts) -> None:
        """Adds a response with this body. `tagged` says whether its header has tagged fields (KIP-482)."""
        size = len(parts[0]) if len(parts) == 1 else sum(map(len, parts))
        if tagged:
            self._parts.append(_TAGGED_HEADER.pack(size + 5, correlation_id, 0))
        else:
            self._parts.append(_HEADER.pack(size + 4, correlation_id))
        self._parts.extend(parts)
        self._bytes += size
        if self._bytes > TOGETHER_BYTES_MAX:
            self.flush()

    def flush(self) -> None:
        """Sends all responses, as fast as the client reads them."""
        if not self._parts:
            return
        parts, self._parts = self._parts, []
        size = self.flushed_bytes = self._bytes
        self._bytes = 0
        if self._transport.is_closing():
            return
        if self._has_tls and (size > _ENCRYPTED_BYTES_MAX or self._backlog):
            self._backlog.extend(map(memoryview, parts))
            self._backlog_bytes += sum(map(len, parts))
            self._write_backlog()
        elif size > _JOINED_BYTES_MAX:
            self._transport.writelines(parts)
        else:
            self._transport.write(b"".join(parts))

    def resume(self) -> None:
        """Continues to send when the transport resumes writing. It may pause again before this returns."""
        self.is_paused = False
        self._write_backlog()

    def close(self) -> None:
        """Closes the transport, after what was flushed."""
        while self._backlog and not self._transport.is_closing():
            self._transport.writelines(self._take())
        if not self._transport.is_closing():  # asyncio cannot abort a TLS transport that was closed twice
            self._transport.close()

    def discard(self) -> None:
        """Frees the memory at once when the connection has ended."""
        self._backlog.clear()
        self._backlog_bytes = 0

    def _write_backlog(self) -> None:
        while self._backlog and not self.is_paused and not self._transport.is_closing():
            self._transport.writelines(self._take())

    def _take(self) -> list[memoryview]:
        pieces: list[memoryview] = []
        room = _ENCRYPTED_BYTES_MAX
        while self._backlog and room:
            piece = self._backlog.popleft()
            if len(piece) > room:
                self._backlog.appendleft(piece[room:])
                piece = piece[:room]
            if piece:
                pieces.append(piece)
            room -= len(piece)
        self._backlog_bytes -= _ENCRYPTED_BYTES_MAX - room
        return pieces
