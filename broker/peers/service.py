"""The Forwarding service of proto/forwarding.proto. It passes each request of another broker to its handler."""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final, Protocol, override

import grpc
from google.protobuf.message import DecodeError

from ...base.background import start_awaited, start_task
from ...proto import forwarding_pb2_grpc
from ...proto.errors import KafkaError, NetworkError, UnknownServerError, UnsupportedVersionError
from ...proto.forwarding_pb2 import ForwardedRequest, ForwardedResponse
from ...transport.cancellation import end_tasks
from ...transport.ended_calls import Context
from .frames import FrameWriter, read_messages

logger = logging.getLogger(__name__)

IN_FLIGHT_MAX: Final = 1_000
"""While a stream has this many requests of limited kinds in progress, it is not read, and gRPC slows its sender."""


class Closeable(Protocol):
    def close(self) -> None: ...


type Held = dict[str, Closeable]
"""State that handlers keep for one calling broker, by name. It is closed when the stream of that broker ends."""
type Handler = Callable[[ForwardedRequest, Held], Awaitable[ForwardedResponse]]
"""It raises KafkaError for a request that fails."""


class ForwardingService(forwarding_pb2_grpc.ForwardingServicer):
    """One instance serves all brokers, including its own."""

    def __init__(self) -> None:
        self._handlers: dict[str, Handler] = {}
        self._limited: set[str] = set()
        self._closing = asyncio.Event()

    def add(self, **handlers: Handler) -> None:
        """Adds handlers, by the names of the requests' contents."""
        self._handlers.update(handlers)

    def add_limited(self, **handlers: Handler) -> None:
        """Adds handlers whose requests count towards `IN_FLIGHT_MAX`.

        They must finish soon without further requests, because a stream at its limit does not read cancellations.
        """
        self._handlers.update(handlers)
        self._limited.update(handlers)

    def close(self) -> None:
        """Ends all streams, also those that are opened later: gRPC would wait for them before it stops."""
        self._closing.set()

    async def respond(self, request: ForwardedRequest, held: Held) -> ForwardedResponse:
        """Answers a forwarded request. A failure is reported in the response, and not raised."""
        content = request.WhichOneof("content") or ""
        try:
            if content not in self._handlers:
                raise UnsupportedVersionError(
                    "another broker cannot serve this request; give all brokers the same version, and the same bucket "
                    "if the cluster has one"
                )
            return await self._handlers[content](request, held)
        except KafkaError as error:
            return ForwardedResponse(error_code=error.error_code, error_message=str(error))
        except Exception:  # outermost: the other broker would wait in vain
            logger.exception("forwarded_request_failed content=%s", content)
            return ForwardedResponse(error_code=UnknownServerError.error_code)

    @override
    async def Forward(  # type: ignore[override]  # the stub knows generators only; grpc.aio serves both forms
        self, request_iterator: object, context: Context
    ) -> None:
        writer = FrameWriter()
        held: Held = {}
        in_flight: dict[int, asyncio.Task[None]] = {}
        ends = (
            start_task(self._read_until_broken(context, writer, held, in_flight), name="forward-reader"),
            start_task(writer.run(context), name="forward-writer"),
            start_awaited(self._closing.wait()),
        )
        try:
            await asyncio.wait(ends, return_when=asyncio.FIRST_COMPLETED)
        finally:
            try:
                await end_tasks(*ends, *in_flight.values())
            finally:
                for holding in held.values():
                    holding.close()

    async def _read_until_broken(
        self, context: Context, writer: FrameWriter, held: Held, in_flight: dict[int, asyncio.Task[None]]
    ) -> None:
        try:
            await self._read(context, writer, held, in_flight)
        except (NetworkError, DecodeError, grpc.RpcError, grpc.aio.BaseError) as error:
            logger.info("forwarding_stream_broken error=%r", error)

    async def _read(
        self, context: Context, writer: FrameWriter, held: Held, in_flight: dict[int, asyncio.Task[None]]
    ) -> None:
        unnumbered = 0
        slots = asyncio.Semaphore(IN_FLIGHT_MAX - 1)  # a request takes its slot after it has started
        async for message in read_messages(context):
            request = ForwardedRequest.FromString(message)
            if request.cancel:
                if request.cancel in in_flight:
                    in_flight[request.cancel].cancel()
                continue
            unnumbered -= 1
            key = request.number or unnumbered
            task = in_flight[key] = start_task(self._reply(request, writer, held), name="forward-request")
            task.add_done_callback(partial(in_flight.pop, key))
            if request.WhichOneof("content") in self._limited:
                task.add_done_callback(lambda _: slots.release())
                await slots.acquire()

    async def _reply(self, request: ForwardedRequest, writer: FrameWriter, held: Held) -> None:
        response = await self.respond(request, held)
        if request.number:
            response.number = request.number
            writer.send(response)
