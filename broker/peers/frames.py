"""Messages on a stream between two brokers. Small ones share a frame, which saves most of gRPC's cost for each."""

import asyncio
import logging
from collections.abc import AsyncGenerator, Iterable, Iterator
from typing import Any, Final

import grpc
import grpc.aio

from ...proto.errors import NetworkError
from ...proto.forwarding_pb2 import ForwardingFrame
from ...proto.identifiers import GRPC_MESSAGE_BYTES_MAX, RECORD_BATCH_BYTES_MAX

logger = logging.getLogger(__name__)

FRAME_BYTES: Final = 2 * 1024 * 1024
"""The target size of a frame. No frame is more than twice as large."""
_MESSAGE_BYTES_MAX: Final = RECORD_BATCH_BYTES_MAX + GRPC_MESSAGE_BYTES_MAX


class FrameWriter:
    """Sends messages in their order. Those that arrive during a write are batched into the next."""

    def __init__(self) -> None:
        self._unsent: list[bytes] = []
        self._has_unsent = asyncio.Event()

    def send(self, message: Any) -> None:
        self._unsent.append(message.SerializeToString())
        self._has_unsent.set()

    async def run(self, stream: Any) -> None:
        """Ends at the first failure, which the reader of the stream sees, too."""
        try:
            while True:
                await self._has_unsent.wait()
                self._has_unsent.clear()
                unsent, self._unsent = self._unsent, []
                for frame in frames_of(unsent):
                    await stream.write(frame)
                del unsent, frame  # they may be large, and the next message may take a long time to come
        except (grpc.RpcError, grpc.aio.BaseError, asyncio.InvalidStateError) as error:
            logger.debug("forwarding_frame_unsent error=%s", error)


def frames_of(messages: Iterable[bytes]) -> Iterator[ForwardingFrame]:
    """Yields the frames that carry these messages."""
    gathered: list[bytes] = []
    size_bytes = 0
    for message in messages:
        if gathered and size_bytes + len(message) > FRAME_BYTES:
            yield ForwardingFrame(messages=gathered)
            gathered = []
            size_bytes = 0
        start = 0
        while len(message) - start > FRAME_BYTES:
            yield ForwardingFrame(piece=message[start : start + FRAME_BYTES])
            start += FRAME_BYTES
        gathered.append(message[start:])
        size_bytes += len(message) - start
    if gathered:
        yield ForwardingFrame(messages=gathered)


async def read_messages(stream: Any) -> AsyncGenerator[bytes]:
    """Yields the messages of a stream, until it ends.

    :raises NetworkError: one is larger than any broker sends.
    """
    pieces = bytearray()
    while isinstance(frame := await stream.read(), ForwardingFrame):
        pieces += frame.piece
        if len(pieces) > _MESSAGE_BYTES_MAX:
            raise NetworkError(f"a forwarded message has more than {_MESSAGE_BYTES_MAX} bytes")
        for message in frame.messages:
            if pieces:
                message = b"".join((pieces, message))
                pieces = bytearray()
            yield message
