"""The client's end of a connection, without a socket. It talks to the broker's protocol object directly.

It checks that the broker answers each request once, in order, or closes the connection.
"""

import asyncio
import struct
from collections import deque
from collections.abc import Callable, Collection, Iterable, Sequence
from typing import Any, Final

from klamm.broker.kafka.connection import Connection
from klamm.broker.kafka.sasl_login import SaslLogin

PRODUCE_KEY: Final = 0
_RESPONSE: Final = struct.Struct(">ii")
_READ_BYTES_MAX: Final = 64 * 1024
REFUSED: Final = "a valid request has closed the connection"
_NONE: Final = -1, -1
"""For a request without a header, with which the broker closes the connection."""
type Expected = tuple[int, int]
"""Correlation id and API key of a request."""


class Visitor(asyncio.Transport):
    """What the event loop would call a transport. Give it to `connection_made`, then `send`."""

    def __init__(self, protocol: Connection, host: str, port: int, report_violation: Callable[[str], None]) -> None:
        super().__init__()
        self.protocol = protocol
        self.peer = f"{host}:{port}"
        self.expected: deque[Expected] | None = None  # None: the client does not check the responses
        self.valid: Collection[int] = ()  # correlation ids of requests that the broker must answer
        self.on_response: Callable[[bytes], None] | None = None
        self.has_unread_responses = False  # reads no responses
        self.has_ended = False
        self._address = host, port
        self._report_violation = report_violation
        self._loop = asyncio.get_running_loop()
        self._unsent: deque[bytes] = deque()
        self._paused = False
        self._closing = False
        self._unread_bytes = 0
        self._unread_bytes_max = 64 * 1024
        self._writing_paused = False
        protocol.connection_made(self)

    # --- the client ------------------------------------------------------------------------------------------

    def send(self, writes: Iterable[bytes]) -> None:
        """Sends bytes, each item in a segment of its own, as soon as the broker reads."""
        self._unsent.extend(writes)
        self._deliver()

    def _deliver(self) -> None:
        protocol, unsent = self.protocol, self._unsent
        while unsent and not (self._paused or self._closing):
            data = unsent.popleft()
            buffer = protocol.get_buffer(-1)
            size = min(len(buffer), len(data), _READ_BYTES_MAX)
            if size < len(data):
                unsent.appendleft(data[size:])
            buffer[:size] = data[:size]
            try:
                protocol.buffer_updated(size)
            except Exception as error:  # noqa: BLE001  # the event loop would log it, and close the connection
                self._report_violation(f"reading raised {error!r}")
                self.abort()

    @property
    def waits(self) -> bool:
        """True while the broker has something to do for this client."""
        protocol = self.protocol
        return not self._closing and bool(
            self._unsent or protocol._running or protocol._queue or protocol._resting or protocol._throttled_until
        )

    @property
    def login(self) -> SaslLogin:
        """The broker's side of this client's login."""
        assert self.protocol._login is not None
        return self.protocol._login

    @property
    def has_logged_in(self) -> bool:
        """True also if the client has begun to log in again."""
        return self.login._state.is_logged_in or self.login._state.is_renewal

    def leave(self) -> None:
        """Closes the connection from this side."""
        if not self._closing:
            if self.expected and not (self.waits or self.has_unread_responses):
                missing = [key for _, key in self.expected if key != PRODUCE_KEY]  # which may want no response
                if missing:
                    self._report_violation(f"no response to a request for API {missing[0]}")
            self._closing = True
            self.protocol.eof_received()
            self._end(None)

    def _end(self, error: Exception | None) -> None:
        if not self.has_ended:
            self.has_ended = True
            self._unsent.clear()
            self.protocol.connection_lost(error)

    # --- asyncio.Transport -----------------------------------------------------------------------------------

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return self._address if name == "peername" else default

    def is_closing(self) -> bool:
        return self._closing

    def close(self) -> None:
        if not self._closing:
            self._closing = True
            if self.expected and self.expected[0][0] in self.valid and self.expected[0][1] != PRODUCE_KEY:
                self._report_violation(f"{REFUSED}: API {self.expected[0][1]}")
            self._loop.call_soon(self._end, None)

    def abort(self) -> None:
        self.expected = None
        self.close()

    def pause_reading(self) -> None:
        self._paused = True

    def resume_reading(self) -> None:
        self._paused = False
        if self._unsent:
            self._loop.call_soon(self._deliver)

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        self._unread_bytes_max = 64 * 1024 if high is None else high

    def get_write_buffer_size(self) -> int:
        return self._unread_bytes

    def writelines(self, list_of_data: Iterable[Any]) -> None:
        self.write(b"".join(list_of_data))

    def write(self, data: Any) -> None:
        if self._closing:
            return
        if self.has_unread_responses:
            self._unread_bytes += len(data)
            if self._unread_bytes > self._unread_bytes_max and not self._writing_paused:
                self._writing_paused = True
                self.protocol.pause_writing()
        elif self.expected is not None:
            self._read(bytes(data))

    def _read(self, data: bytes) -> None:
        """Takes complete responses: the broker never writes a part of one."""
        position = 0
        while position < len(data):
            size, correlation_id = _RESPONSE.unpack_from(data, position)
            end = position + 4 + size
            if size < 4 or end > len(data):
                self._report_violation(f"a response of {size} bytes, in {len(data) - position} that were written")
                return
            self._take(correlation_id)
            if self.on_response is not None:
                self.on_response(data[position + 4 : end])
            position = end

    def _take(self, correlation_id: int) -> None:
        assert self.expected is not None
        while self.expected:
            wanted, key = self.expected.popleft()
            if wanted == correlation_id:
                return
            if key != PRODUCE_KEY:
                self._report_violation(f"no response to a request for API {key}, but one to a later request")
                return
        self._report_violation("a response that nobody waits for")


def expected_responses(frames: Sequence[bytes]) -> deque[Expected]:
    """Returns the responses that these requests must get. The broker closes the connection where one has no header."""
    return deque(
        (int.from_bytes(frame[4:8], "big", signed=True), int.from_bytes(frame[:2], "big")) if len(frame) >= 8 else _NONE
        for frame in frames
    )
