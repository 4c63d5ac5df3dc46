"""Both ends of the stream over which one broker sends another its requests about transactions.

A gRPC call costs about twice as much processor time as a request and its response on an open stream, and its first
message arrives later. Each transaction needs several of them, one after another.

Requests have numbers. They are served at the same time, and answered in any order. Each broker opens a stream to those
that it asks, so between two brokers there may be two.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from itertools import count
from typing import Any, Final, Protocol

import grpc
import grpc.aio

from ...proto.errors import NetworkError
from ...proto.transactions_pb2 import TransactionRequest, TransactionResponse
from ...transport.cancellation import end_tasks

logger = logging.getLogger(__name__)

IN_FLIGHT_MAX: Final = 1_000
"""While this many requests of one stream are being served, it is not read, and gRPC holds its sender back."""


class PeerStream:
    """The end of the broker that asks. Lives on one event loop; once it `has_ended`, open another."""

    def __init__(self, call: Any) -> None:
        """`call` is the call of `Converse`, which has just begun."""
        self._call = call
        self._numbers = count(1)
        self._waiting: dict[int, asyncio.Future[TransactionResponse]] = {}
        self._unsent: list[TransactionRequest] = []
        self._has_unsent = asyncio.Event()
        self._failure: NetworkError | None = None
        self._tasks = asyncio.create_task(self._read()), asyncio.create_task(self._write())

    @property
    def has_ended(self) -> bool:
        """True if the stream has broken or was closed."""
        return self._failure is not None

    async def ask(self, request: TransactionRequest, timeout_ms: int) -> TransactionResponse:
        """Sends a request and waits for its response.

        :raises NetworkError: there is none, and nobody knows whether the request has arrived.
        """
        if self._failure is not None:
            raise self._failure
        request.number = next(self._numbers)
        result: asyncio.Future[TransactionResponse] = asyncio.get_running_loop().create_future()
        self._waiting[request.number] = result
        self._unsent.append(request)
        self._has_unsent.set()
        try:
            async with asyncio.timeout(timeout_ms / 1000):
                return await result
        except TimeoutError:
            raise NetworkError(f"DEADLINE_EXCEEDED: no response within {timeout_ms} ms") from None
        finally:
            del self._waiting[request.number]

    def tell(self, request: TransactionRequest) -> None:
        """Sends a request that has no response. It is lost if the stream has ended."""
        if self._failure is None:
            self._unsent.append(request)
            self._has_unsent.set()

    async def _write(self) -> None:
        """Ends at the first failure, which the reader will see, too."""
        try:
            while True:
                await self._has_unsent.wait()
                self._has_unsent.clear()
                unsent, self._unsent = self._unsent, []
                for request in unsent:
                    await self._call.write(request)
        except (grpc.aio.AioRpcError, grpc.aio.UsageError, asyncio.InvalidStateError) as error:
            logger.debug("transaction_request_unsent error=%s", error)

    async def _read(self) -> None:
        failure = NetworkError("the stream was closed")
        try:
            while isinstance(response := await self._call.read(), TransactionResponse):
                result = self._waiting.get(response.number)
                if result is not None and not result.done():
                    result.set_result(response)
        except grpc.aio.AioRpcError as error:
            failure = NetworkError(f"{error.code().name}: {error.details()}")
        finally:
            self._end(failure)

    def _end(self, failure: NetworkError) -> None:
        if self._failure is not None:
            return
        self._failure = failure
        self._tasks[1].cancel()
        for result in self._waiting.values():
            if not result.done():
                result.set_exception(failure)

    async def close(self, reason: str) -> None:
        """Ends the stream. Those who wait for a response get a NetworkError with this reason."""
        self._end(NetworkError(reason))
        self._call.cancel()
        await end_tasks(*self._tasks)


class ServerStream(Protocol):
    """The other end, as gRPC gives it to a server."""

    async def read(self) -> Any:
        """The next request; something else at the end."""

    async def write(self, response: TransactionResponse, /) -> None: ...


class PeerStreamServer:
    """Serves the streams of all brokers that ask this one."""

    def __init__(self, respond: Callable[[TransactionRequest], Awaitable[TransactionResponse]]) -> None:
        self._respond = respond
        self._closing = asyncio.Event()

    def close(self) -> None:
        """Ends all streams, also those that are opened later: gRPC would wait for them before it stops."""
        self._closing.set()

    async def serve(self, stream: ServerStream) -> None:
        """Returns when the stream has ended."""
        in_flight: set[asyncio.Task[None]] = set()
        ends = asyncio.create_task(self._read(stream, in_flight)), asyncio.create_task(self._closing.wait())
        try:
            await asyncio.wait(ends, return_when=asyncio.FIRST_COMPLETED)
        finally:
            tasks = *ends, *in_flight
            await end_tasks(*tasks)

    async def _read(self, stream: ServerStream, in_flight: set[asyncio.Task[None]]) -> None:
        writing = asyncio.Lock()  # gRPC takes one message at a time
        while isinstance(request := await stream.read(), TransactionRequest):
            task = asyncio.create_task(self._reply(stream, request, writing))
            in_flight.add(task)
            task.add_done_callback(in_flight.discard)
            if len(in_flight) >= IN_FLIGHT_MAX:
                await asyncio.wait(in_flight, return_when=asyncio.FIRST_COMPLETED)

    async def _reply(self, stream: ServerStream, request: TransactionRequest, writing: asyncio.Lock) -> None:
        try:
            response = await self._respond(request)
        except Exception:  # outermost: the other broker would wait in vain
            logger.exception("transaction_request_failed content=%s", request.WhichOneof("content"))
            response = TransactionResponse(problem="the broker failed on this request; its log says more")
        if not request.number:
            return
        response.number = request.number
        try:
            async with writing:
                await stream.write(response)
        except (grpc.RpcError, grpc.aio.UsageError, grpc.aio.InternalError) as error:
            logger.debug("transaction_response_unsent error=%s", error)  # the stream has ended
