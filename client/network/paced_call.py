"""The SDK's calls that carry records. Their large messages go in pieces; `transport/pieces.py` explains why and how.

Whoever waits for such a call counts its timeout from the last progress, and not from the request.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import grpc
import grpc.aio
from google.protobuf.message import Message

from ...proto.errors import NetworkError, RequestTimedOutError
from ...transport.cancellation import end_tasks
from ...transport.channels import RESPONSE_BYTES_MAX
from ...transport.login_metadata import Metadata
from ...transport.pieces import PIECE_BYTES_KEY, Pace, PieceStream
from .fixture_guard import FixtureGuard


class PacedCall:
    """A streaming call. It has the methods of gRPC's own, and also takes requests that are already serialized."""

    def __init__(
        self,
        call: Any,
        response_type: type[Message],
        pace: Pace,
        on_progress: Callable[[int], None],
        guard: FixtureGuard,
    ) -> None:
        self.pace = pace
        self.cancel = call.cancel
        self.code = call.code
        self.details = call.details
        self.initial_metadata = call.initial_metadata
        self._call = call
        self._guard = guard
        self._response_type = response_type
        self._pieces = PieceStream(pace, call, RESPONSE_BYTES_MAX, on_progress)

    async def write(self, request: Message | bytes) -> None:
        if self._guard.refusal() is not None:  # the stream is older than the test, and opening the next one will raise
            await self.done_writing()
            raise asyncio.InvalidStateError("the call has ended")
        await self._pieces.write(request if isinstance(request, bytes) else request.SerializeToString())

    async def done_writing(self) -> None:
        await self._pieces.stop_receipts()
        await self._call.done_writing()

    async def read(self) -> Any:
        data = await self._pieces.complete(await self._call.read())
        return data if data is grpc.aio.EOF else self._response_type.FromString(data)


class PacedMethod:
    """A method of one broker. `stream` or `single` takes its place in a stub."""

    def __init__(
        self,
        channel: grpc.aio.Channel,
        path: str,
        response_type: type[Message],
        on_progress: Callable[[], None],
        guard: FixtureGuard,
    ) -> None:
        """Prepares the method. `on_progress` is called whenever a piece of any of its calls has crossed the link."""
        self._method: Any = channel.stream_stream(path)  # on the wire, a single message is a stream too
        self._response_type = response_type
        self._on_progress = on_progress
        self._guard = guard
        self._pace_of_singles = Pace()  # each call is too short to find the pace by itself

    def stream(
        self, *, on_progress: Callable[[], None] = lambda: None, metadata: Metadata = (), **options: Any
    ) -> PacedCall:
        """Opens a stream. `on_progress` is called whenever one of its pieces has crossed the link."""
        return self._open(Pace(), on_progress, metadata, options)

    async def single(
        self, request: Message | list[Message], *, timeout: float | None = None, metadata: Metadata = (), **options: Any
    ) -> Any:
        """Sends one request or several, and returns the response.

        :param timeout: how long the call may go without progress, in seconds
        :raises RequestTimedOutError: it has made no progress for that long
        :raises grpc.RpcError: the broker refuses it, or cannot be reached
        """
        now_s = asyncio.get_running_loop().time
        try:
            async with asyncio.timeout(timeout) as silence:

                def extend() -> None:
                    if timeout is not None and not silence.expired():
                        silence.reschedule(now_s() + timeout)

                call = self._open(self._pace_of_singles, extend, metadata, options)
                return await _exchange(call, request if isinstance(request, list) else [request])
        except TimeoutError:
            self._pace_of_singles = Pace()  # the link may have become narrower
            raise RequestTimedOutError("no response in time") from None

    def _open(
        self, pace: Pace, on_progress: Callable[[], None], metadata: Metadata, options: dict[str, Any]
    ) -> PacedCall:
        def note_progress(_: int) -> None:
            self._on_progress()
            on_progress()

        call = self._method(metadata=(*metadata, (PIECE_BYTES_KEY, str(pace.incoming_bytes))), **options)
        return PacedCall(call, self._response_type, pace, note_progress, self._guard)


async def _exchange(call: PacedCall, requests: list[Message]) -> Any:
    async def write() -> None:
        with suppress(grpc.RpcError, asyncio.InvalidStateError):  # the call has ended, and reading tells why
            for request in requests:
                await call.write(request)

    writer = asyncio.create_task(write())
    try:
        response = await call.read()
    finally:
        call.cancel()
        await end_tasks(writer)
    if response is grpc.aio.EOF:
        raise NetworkError("the broker ended the call without a response")
    return response
