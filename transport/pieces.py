"""Sends the large messages of a gRPC call in pieces that suit the link, so that both sides can see them arrive.

gRPC says nothing about a message until it is complete. On a narrow link, a timeout could therefore not tell a large
message from a peer that hangs, and would expire again at each retry. Pings and other calls would wait behind it, too.

So the receiver measures how fast pieces arrive, and tells the sender in receipts how much the link carries in about a
quarter of a second. A smaller message goes as it is, which on a fast link means nearly all of them. Only the time from
a header to its pieces is measured, so neither a long round trip nor a broker that waits looks like a narrow link.

A client asks for this with the metadata `PIECE_BYTES_KEY`, whose value is the size of the first pieces that it wants.
Both sides may then send these frames besides ordinary messages. No Protobuf message begins with their first bytes.

    0x00, 4 bytes   header: the next message has this size, and comes in pieces
    0x01, data      piece: at least `PIECE_BYTES_MIN` of that message, or its end
    0x02, 4 bytes   receipt: pieces have arrived, and the next ones should have this size
"""

import asyncio
import math
import struct
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any, Final

import grpc
import grpc.aio

from ..proto.errors import InvalidRequestError, MessageSizeTooLargeError
from ..proto.identifiers import GRPC_MESSAGE_BYTES_MAX

PIECE_BYTES_KEY: Final = "klamm-piece-bytes"
FIRST_PIECE_BYTES: Final = 32 * 1024
PIECE_BYTES_MIN: Final = 8 * 1024
PIECE_BYTES_MAX: Final = GRPC_MESSAGE_BYTES_MAX - 1024
PIECE_S: Final = 0.25
"""How long a piece should take."""
_PIECES_PER_RESPONSE: Final = 8
MEASUREMENT_VALID_S: Final = 3.0
"""After this time without a receipt, the next large message is measured again, because a link can become narrower."""

_HEADER: Final = b"\x00"
_PIECE: Final = b"\x01"
_RECEIPT: Final = b"\x02"
_NUMBERED: Final = struct.Struct(">cI")


def is_frame(data: bytes) -> bool:
    """Returns True for a header, a piece or a receipt, and False for an ordinary message."""
    return data.startswith((_HEADER, _PIECE, _RECEIPT))


class Pace:
    """The sizes that suit a link, as one of its ends knows them. It reads no clock."""

    def __init__(self) -> None:
        self.incoming_bytes = FIRST_PIECE_BYTES  # of the pieces that this side wants
        self.outgoing_bytes = FIRST_PIECE_BYTES  # of those that the other side wants
        self._receipt_at_s = -math.inf

    @property
    def response_bytes(self) -> int:
        """How much a reader should ask for at a time: it can use none of a response until all of it has arrived."""
        return _PIECES_PER_RESPONSE * self.incoming_bytes

    def note_arrival(self, size_bytes: int, took_s: float) -> None:
        """Notes that this much of a message has arrived in the time since its header."""
        if took_s > PIECE_S:
            self.incoming_bytes = _piece_size(int(size_bytes * PIECE_S / took_s))
        else:  # a quick start proves little, because buffers along the way let a burst through
            self.incoming_bytes = _piece_size(max(self.incoming_bytes, 2 * size_bytes))

    def note_receipt(self, piece_bytes: int, now_s: float) -> None:
        """Notes the size of the pieces that the other side wants."""
        self.outgoing_bytes = _piece_size(piece_bytes)
        self._receipt_at_s = now_s

    def needs_pieces(self, size_bytes: int, now_s: float) -> bool:
        """Returns whether a message of this size must be sent in pieces."""
        is_measured = now_s - self._receipt_at_s < MEASUREMENT_VALID_S
        return size_bytes > self.outgoing_bytes or (size_bytes > FIRST_PIECE_BYTES and not is_measured)


def _piece_size(size_bytes: int) -> int:
    return min(max(PIECE_BYTES_MIN, size_bytes), PIECE_BYTES_MAX)


class PieceStream:
    """One side of a call with pieces. One task may write while another one reads."""

    def __init__(self, pace: Pace, call: Any, message_bytes_max: int, on_progress: Callable[[int], None]) -> None:
        """Prepares to send and receive.

        :param call: a client's call or a server's context, whose `read` and `write` take bytes as they are
        :param message_bytes_max: the largest message that the other side may send
        :param on_progress: is called after each piece and receipt that arrives, with the bytes of the incomplete
            message that this side holds. It can raise an error to refuse that message.
        """
        self._pace = pace
        self._call = call
        self._message_bytes_max = message_bytes_max
        self._on_progress = on_progress
        self._now_s = asyncio.get_running_loop().time
        self._writing = asyncio.Lock()  # gRPC takes one write at a time
        self._is_closed = False
        self._reported_bytes = 0  # in the last receipt
        self._reported_at_s = -math.inf
        self.has_sent_pieces = False

    async def write(self, message: bytes) -> None:
        """Writes a message, in pieces if the link needs that. Raises the errors of gRPC."""
        for frame in self._frames(message):
            async with self._writing:
                await self._call.write(frame)

    def _frames(self, message: bytes) -> Iterator[bytes]:
        if not self._pace.needs_pieces(len(message), self._now_s()):
            yield message
            return
        self.has_sent_pieces = True
        yield _NUMBERED.pack(_HEADER, len(message))
        rest = memoryview(message)
        while rest:
            piece = rest[: self._pace.outgoing_bytes]  # a receipt may have changed the size since the last piece
            rest = rest[len(piece) :]
            yield _PIECE + piece

    async def stop_receipts(self) -> None:
        """Returns when no more receipts are written, so that this side of the call can be closed."""
        async with self._writing:
            self._is_closed = True

    async def complete(self, frame: Any) -> Any:
        """Returns the bytes of the next complete message, or `grpc.aio.EOF` if the other side closes before that.

        :param frame: what was just read from the call
        :raises InvalidRequestError: the frames do not make up a message
        :raises MessageSizeTooLargeError: a header announces too much
        """
        while frame is not grpc.aio.EOF and is_frame(frame):
            if frame.startswith(_HEADER):
                return await self._join(_number_in(frame, _HEADER))
            self._take_receipt(frame, 0)
            frame = await self._call.read()
        return frame

    async def _join(self, size_bytes: int) -> Any:
        if size_bytes > self._message_bytes_max:
            raise MessageSizeTooLargeError(f"a message may have {self._message_bytes_max} bytes, not {size_bytes}")
        began_s = self._now_s()
        pieces: list[memoryview] = []
        arrived_bytes = 0
        try:
            while arrived_bytes < size_bytes:
                frame = await self._call.read()
                if frame is grpc.aio.EOF:
                    return frame
                if not frame.startswith(_PIECE):
                    self._take_receipt(frame, arrived_bytes)
                    continue
                piece_bytes = len(frame) - len(_PIECE)
                missing_bytes = size_bytes - arrived_bytes
                if not min(PIECE_BYTES_MIN, missing_bytes) <= piece_bytes <= missing_bytes:
                    raise InvalidRequestError(f"a message lacks {missing_bytes} bytes, but a piece has {piece_bytes}")
                pieces.append(memoryview(frame)[len(_PIECE) :])
                arrived_bytes += piece_bytes
                self._pace.note_arrival(arrived_bytes, self._now_s() - began_s)
                self._on_progress(arrived_bytes)
                await self._maybe_send_receipt(is_complete=arrived_bytes == size_bytes)
            return b"".join(pieces)
        finally:
            pieces.clear()  # a traceback would keep them
            frame = None

    def _take_receipt(self, frame: bytes, held_bytes: int) -> None:
        self._pace.note_receipt(_number_in(frame, _RECEIPT), self._now_s())
        self._on_progress(held_bytes)

    async def _maybe_send_receipt(self, *, is_complete: bool) -> None:
        """Receipts also keep the sender from pinging, which could time out behind its own pieces."""
        wanted_bytes = self._pace.incoming_bytes
        is_due = self._now_s() - self._reported_at_s >= PIECE_S / 2 or wanted_bytes >= 4 * self._reported_bytes
        # A write that is under way may wait for the other side to read, which may in turn wait for this reader.
        if (is_due or is_complete) and not (self._writing.locked() or self._is_closed):
            self._reported_bytes = wanted_bytes
            self._reported_at_s = self._now_s()
            async with self._writing:
                with suppress(grpc.RpcError, grpc.aio.BaseError, asyncio.InvalidStateError):  # the next read says why
                    await self._call.write(_NUMBERED.pack(_RECEIPT, wanted_bytes))


def _number_in(frame: bytes, kind: bytes) -> int:
    if len(frame) != _NUMBERED.size or not frame.startswith(kind):
        raise InvalidRequestError("the pieces of a message are out of order, or a frame between them is not valid")
    return int(_NUMBERED.unpack(frame)[1])
