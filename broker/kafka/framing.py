"""Splits the bytes of a connection into requests, each preceded by its length in four bytes. Pure.

All connections read into one shared buffer, so an idle connection needs none. A request that takes more than one read
gets its own buffer. That buffer grows with the bytes received, never with the length claimed.
"""

import struct
from collections.abc import Sequence
from typing import Final

from ...proto.kafka_types import WireError

LENGTH_BYTES: Final = 4
SHARED_BUFFER_BYTES: Final = 256 * 1024
_LENGTH: Final = struct.Struct(">i")
_FIRST_BYTES: Final = 4096
_GROWTH: Final = 4
_SMALL_BYTES_MAX: Final = _GROWTH * _FIRST_BYTES


class FrameReader:
    """Reads the requests of one connection. Put bytes into `buffer()`, then call `received` with their number."""

    __slots__ = ("_begun", "_bytes_max", "_filled", "_frame", "_limit_key", "_shared", "_size", "error", "refused")

    def __init__(self, shared: memoryview, bytes_max: int) -> None:
        """Creates the reader. `shared` belongs to this reader only between `buffer` and `received`."""
        self._shared = shared
        self.set_limit(bytes_max, "socket.request.max.bytes")
        self._begun = b""  # the bytes after the last complete request, if fewer than a length takes
        self._frame: bytearray | None = None  # an incomplete request: `_filled` of its `_size` bytes have arrived
        self._filled = 0
        self._size = 0
        self.error: WireError | None = None  # once set, no more requests can be found
        self.refused = b""  # the invalid length that caused `error`, as received

    def set_limit(self, bytes_max: int, key: str) -> None:
        """Sets the size of the largest request, and the name of the setting that says so."""
        self._bytes_max = bytes_max
        self._limit_key = key

    @property
    def held_bytes(self) -> int:
        """The memory that an incomplete request takes."""
        return 0 if self._frame is None else len(self._frame)

    @property
    def claimed_bytes(self) -> int:
        """The size of an incomplete request. 0 if it is small, or if so little of it has arrived that its buffer is."""
        is_large = self._frame is not None and self._size > _SMALL_BYTES_MAX and self._filled >= _FIRST_BYTES
        return self._size if is_large else 0

    def buffer(self) -> memoryview:
        """Returns the buffer for the next bytes."""
        if self._frame is not None:
            return memoryview(self._frame)[self._filled :]
        if self._begun:
            self._shared[: len(self._begun)] = self._begun
            return self._shared[len(self._begun) :]
        return self._shared

    def received(self, count: int) -> Sequence[bytearray]:
        """Takes the next `count` bytes, and returns the requests that they complete, without their lengths.

        If a length is invalid, this sets `error`: the requests returned are then the last ones.
        """
        if self.error is not None:
            return ()
        if self._frame is None:
            return self._split(len(self._begun) + count)
        self._filled += count
        if self._filled == self._size:
            frame, self._frame = self._frame, None
            return (frame,)
        if self._filled == len(self._frame):
            self._grow(self._frame)
        return ()

    def _split(self, end: int) -> list[bytearray]:
        """Takes the requests out of the shared buffer, which holds bytes up to `end`."""
        shared = self._shared
        frames: list[bytearray] = []
        position = 0
        while end - position >= LENGTH_BYTES:
            start = position + LENGTH_BYTES
            size: int = _LENGTH.unpack_from(shared, position)[0]
            if not 0 <= size <= self._bytes_max:
                self.refused = bytes(shared[position:start])
                self.error = WireError(f"the request has {size} bytes, but {self._limit_key} is {self._bytes_max}")
                return frames
            position = start + size
            if position > end:
                self._begin(shared[start:end], size)
                return frames
            frames.append(bytearray(shared[start:position]))
        self._begun = bytes(shared[position:end])
        return frames

    def _begin(self, part: memoryview, size: int) -> None:
        self._begun = b""
        self._size = size
        self._filled = len(part)
        self._frame = bytearray(min(size, max(_GROWTH * len(part), _FIRST_BYTES)))
        self._frame[: len(part)] = part

    def _grow(self, frame: bytearray) -> None:
        # A new buffer, as the event loop may still hold the old one, which then cannot be resized.
        self._frame = bytearray(min(self._size, _GROWTH * len(frame)))
        self._frame[: len(frame)] = frame
