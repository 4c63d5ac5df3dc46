"""The first interceptor at the gRPC port: counts each call and its messages against the budgets of its user.

gRPC has received a request before the broker sees it, so waiting would free nothing: one that does not fit is refused.
Only a produce request that is known in advance can wait: its stream has announced it, or it has a call of its own.
Compressed requests are decompressed here, when a method reads them. So that never happens before a login.
The same goes for requests in pieces (`transport/pieces.py`): they are joined here, and counted while they grow.
"""

import asyncio
import inspect
import zlib
from collections.abc import AsyncGenerator, Awaitable, Callable
from typing import Any, Final, NamedTuple, override

import grpc
import grpc.aio

from ...node.process.scheduler import RunQueue, running_scheduler
from ...node.process.time_slice import TimeSlice
from ...proto.broker_pb2 import ProduceRequest
from ...proto.errors import InvalidRequestError, MessageSizeTooLargeError, ThrottlingQuotaExceededError
from ...proto.identifiers import GRPC_MESSAGE_BYTES_MAX, USUAL_BATCH_BYTES_MAX
from ...transport.ended_calls import end_call, on_call_end, read_next, read_single
from ...transport.pieces import PIECE_BYTES_KEY, Pace, PieceStream, is_frame
from .client_memory import COPIES, GrpcConnection, GrpcMemory
from .errors import Context, abort_with

SMALL_BYTES_MAX: Final = 4096
"""Smaller messages are part of what a call costs. So a user whose share is used up can still send heartbeats."""
_CALL_OVERHEAD_BYTES: Final = 1024
_MESSAGE_OVERHEAD_BYTES: Final = 192
_BYTES_PER_OVERHEAD_BYTE: Final = 256
"""What a socket receives besides messages: headers, the frames of HTTP/2 and TLS, and the updates of windows."""
_PRODUCE_STREAM: Final = "/klamm.v1.Broker/ProduceStream"
_SINGLE_PRODUCES: Final = ("/klamm.v1.Broker/Produce", "/klamm.records.v1.Records/Publish")
_EXPECTED_PRODUCE_BYTES: Final = 1024 * 1024
"""A single produce request counts as this much until it has arrived. It is the default limit of Kafka's producers."""
_FETCH_STREAM: Final = "/klamm.v1.Broker/FetchStream"
_WITH_RECORDS: Final = (
    *_SINGLE_PRODUCES,
    _PRODUCE_STREAM,
    _FETCH_STREAM,
    "/klamm.v1.Broker/Fetch",
    "/klamm.v1.Broker/AppendCopy",
    "/klamm.v1.Broker/AppendLargeCopy",
    "/klamm.records.v1.Records/Read",
    "/klamm.records.v1.Records/TakeJobs",
)
_LOGINS: Final = ("/klamm.v1.Broker/Login", "/klamm.records.v1.Records/Login")
_OF_NODES: Final = ("/klamm.v1.Forwarding/", "/klamm.v1.Links/", "/klamm.v1.Replication/")
"""In a cluster without security, other brokers call these at the port for clients. They are never refused."""
_COMPRESSED: Final = (b"\x1f", b"\x78")
"""The first byte of gzip and of deflate; gRPC does not say which messages are compressed. In Protobuf, the one is not
valid, and the other would be a number in field 15, which no request has."""
_PIECE_BYTES: Final = 1024
"""It grows to 1 MiB at most."""
_SIZE_DIGITS_MAX: Final = 10


class _Method(NamedTuple):
    handler: Any
    behaviour: Callable[..., Any]
    is_generator: bool
    is_limited: bool
    keeps_requests: bool  # until the call ends; otherwise each only until the next is read
    keeps_responses: bool  # each until the next one; otherwise only until it is sent
    is_single_produce: bool
    run_queue: RunQueue | None  # None: it carries records, or is for other nodes


class MemoryGuard(grpc.aio.ServerInterceptor):
    """Serves every request as a stream, so that it is read only when its call has been counted."""

    def __init__(self, memory: GrpcMemory) -> None:
        self._memory = memory
        self._methods: dict[str, _Method] = {}

    @override
    async def intercept_service(
        self,
        continuation: Callable[[grpc.HandlerCallDetails], Awaitable[grpc.RpcMethodHandler[Any, Any] | None]],
        handler_call_details: grpc.HandlerCallDetails,
    ) -> grpc.RpcMethodHandler[Any, Any] | None:
        name = handler_call_details.method
        method = self._methods.get(name)
        if method is None:
            handler: Any = await continuation(handler_call_details)
            if handler is None:
                return None
            behaviour = handler.unary_unary or handler.stream_unary or handler.unary_stream or handler.stream_stream
            method = _Method(
                handler,
                behaviour,
                is_generator=inspect.isasyncgenfunction(behaviour),
                is_limited=not name.startswith(_OF_NODES),
                keeps_requests=name != _PRODUCE_STREAM,
                keeps_responses=handler.response_streaming and name != _FETCH_STREAM,
                is_single_produce=name in _SINGLE_PRODUCES,
                run_queue=_run_queue_of(name),
            )
            self._methods[name] = method
        piece_bytes = _piece_bytes_of(handler_call_details)
        if piece_bytes is not None:
            paced = _PacedCall(self._memory, method, piece_bytes)
            return grpc.stream_stream_rpc_method_handler(paced.serve, paced.decode)
        call = _Call(self._memory, method)
        if method.handler.response_streaming:
            return grpc.stream_stream_rpc_method_handler(call.serve, call.decode, call.encode)
        return grpc.stream_unary_rpc_method_handler(call.serve, call.decode, call.encode)


def _run_queue_of(method_name: str) -> RunQueue | None:
    if method_name in _WITH_RECORDS or method_name.startswith(_OF_NODES):
        return None
    scheduler = running_scheduler()
    return scheduler.logins if method_name in _LOGINS else scheduler.requests


def _piece_bytes_of(call: grpc.HandlerCallDetails) -> int | None:
    """Returns the size of the first pieces that the client wants, or None if it knows no pieces."""
    for key, value in call.invocation_metadata or ():
        if key == PIECE_BYTES_KEY and value.isdigit() and len(value) <= _SIZE_DIGITS_MAX:
            return int(value)
    return None


class _Call:
    __slots__ = (
        "_connection",
        "_correct_reservation",
        "_has_ended",
        "_memory",
        "_method",
        "_request_bytes",
        "_response_bytes",
    )

    def __init__(self, memory: GrpcMemory, method: _Method) -> None:
        self._memory = memory
        self._method = method
        self._request_bytes = 0
        self._response_bytes = 0
        self._has_ended = False
        self._correct_reservation: Callable[[int], None] | None = None
        self._connection: GrpcConnection

    async def serve(self, _: object, context: Context) -> Any:
        connection = self._connection = self._memory.of(context.peer())
        if not self._method.is_limited:
            return await self._serve(context)
        return await connection.run_timed(self._serve, context, self._method.run_queue)

    async def _serve(self, context: Context) -> Any:
        method = self._method
        calls = self._memory.calls
        connection = self._connection
        connection.overhead_bytes += _CALL_OVERHEAD_BYTES
        if not method.is_limited:
            calls.add(connection, connection.user, 1)
        elif connection.is_expelled or not calls.take(connection, connection.user, 1):
            message = f"too many calls of {connection.user} are under way; try again"
            await end_call(context, grpc.StatusCode.UNAVAILABLE, message)
        # gRPC holds a call until its client has taken the response.
        on_call_end(context, self._end)
        try:
            if method.is_limited:
                await connection.wait_for_turn()
            if method.is_single_produce:
                async with self._memory.reserve_arrival(connection.user, _EXPECTED_PRODUCE_BYTES) as correct:
                    self._correct_reservation = correct
                    return await self._run_method(context)
            return await self._run_method(context)
        except (InvalidRequestError, MessageSizeTooLargeError, ThrottlingQuotaExceededError) as error:
            await abort_with(context, error)

    async def _run_method(self, context: Context) -> Any:
        method = self._method
        request = self._requests(context) if method.handler.request_streaming else await read_single(context)
        if method.run_queue is not None and not method.run_queue.is_free():
            await method.run_queue.next_turn()
        if not method.is_generator:
            return await method.behaviour(request, context)
        async for response in method.behaviour(request, context):
            await self._write(context, response)
            del response  # an idle stream must not keep it
            if not method.keeps_responses:
                self._release_response()
        return None

    async def _write(self, context: Context, response: Any) -> None:
        await context.write(response)

    async def _requests(self, context: Context) -> AsyncGenerator[Any]:
        announced_bytes = 0
        while True:
            if announced_bytes:
                async with self._memory.reserve_arrival(self._connection.user, announced_bytes):
                    request = await read_next(context)
            else:
                request = await read_next(context)
            if request is grpc.aio.EOF:
                return
            if isinstance(request, ProduceRequest):
                announced_bytes = request.announced_bytes
            yield request
            del request  # an idle stream must not keep its last one
            if self._request_bytes and not self._method.keeps_requests:
                self._release_request()
            if self._method.is_limited:
                await self._connection.wait_for_turn()

    def decode(self, data: bytes) -> Any:
        """Returns the request, or a coroutine for it if it is compressed.

        :raises ThrottlingQuotaExceededError: the request does not fit into the share of its user
        """
        self._count_received(len(data))
        if not self._fits(len(data)):
            del data  # the traceback would keep it
            raise self._no_room()
        return self._decompress(data) if data.startswith(_COMPRESSED) and self._method.is_limited else self._parse(data)

    def _count_received(self, size: int) -> None:
        self._connection.message_bytes += size
        self._connection.overhead_bytes += size // _BYTES_PER_OVERHEAD_BYTE + _MESSAGE_OVERHEAD_BYTES

    async def _decompress(self, data: bytes) -> Any:
        """Counts the request while it grows. Those of one user take turns, so they get no more time by being many."""
        connection = self._connection
        stream = zlib.decompressobj(wbits=32 + zlib.MAX_WBITS)
        plain = bytearray()
        try:
            async with self._memory.decompressing.setdefault(connection.user, asyncio.Lock()):
                await connection.wait_for_turn()
                time_slice = TimeSlice(has_records=self._method.run_queue is None)
                for start in range(0, len(data), _PIECE_BYTES):
                    plain += stream.decompress(data[start : start + _PIECE_BYTES])
                    if len(plain) > GRPC_MESSAGE_BYTES_MAX:
                        raise MessageSizeTooLargeError(
                            f"uncompressed, a request may have {GRPC_MESSAGE_BYTES_MAX} bytes"
                        )
                    if not self._fits(len(plain)):
                        raise self._no_room()
                    if stream.eof:
                        await time_slice.end()  # the user's next request must not follow without a break
                        return self._parse(bytes(plain))
                    await time_slice.pause()
            raise zlib.error("it ends early")
        except zlib.error as error:
            raise InvalidRequestError(f"the request cannot be decompressed: {error}") from None
        finally:
            del data, plain  # a traceback would keep them

    def _fits(self, size: int) -> bool:
        """Counts a request of this size, or returns False."""
        if size > SMALL_BYTES_MAX and size > self._request_bytes and self._method.is_limited and not self._has_ended:
            if not self._memory.take_request(self._connection, size - self._request_bytes):
                return False
            self._request_bytes = size
        return True

    def _no_room(self) -> ThrottlingQuotaExceededError:
        held = f"the requests of {self._connection.user} take too much memory at this broker"
        return ThrottlingQuotaExceededError(f"nothing was done: {held}; try again when some have ended")

    def _parse(self, data: bytes) -> Any:
        if self._correct_reservation is not None:
            self._correct_reservation(len(data))
        deserialize = self._method.handler.request_deserializer
        return data if deserialize is None else deserialize(data)

    def encode(self, response: Any) -> bytes:
        """Serializes a response, and counts it in place of the one before."""
        handler = self._method.handler
        data: bytes = response if handler.response_serializer is None else handler.response_serializer(response)
        size = len(data)
        self._connection.overhead_bytes += size // _BYTES_PER_OVERHEAD_BYTE + _MESSAGE_OVERHEAD_BYTES
        if (size > SMALL_BYTES_MAX or self._response_bytes) and self._method.is_limited and not self._has_ended:
            counted = min(size, USUAL_BATCH_BYTES_MAX) * (1 if self._method.keeps_responses else COPIES - 1)
            self._connection.count_unsent(counted - self._response_bytes)
            self._response_bytes = counted
        return data

    def _release_request(self) -> None:
        self._memory.requests.add(self._connection, self._connection.user, -self._request_bytes)
        self._request_bytes = 0

    def _release_response(self) -> None:
        if self._response_bytes:
            self._connection.count_unsent(-self._response_bytes)
            self._response_bytes = 0

    def _end(self, _: object) -> None:
        self._has_ended = True
        self._memory.calls.add(self._connection, self._connection.user, -1)
        if self._request_bytes:
            self._release_request()
        self._release_response()


class _PacedCall(_Call):
    """A call whose client sends and takes large messages in pieces. Its method sees only complete ones."""

    __slots__ = ("_is_joining", "_pace", "_pieces")

    def __init__(self, memory: GrpcMemory, method: _Method, piece_bytes: int) -> None:
        super().__init__(memory, method)
        self._pace = Pace()
        self._pace.note_receipt(piece_bytes, asyncio.get_running_loop().time())
        self._is_joining = False
        self._pieces: PieceStream | None = None  # while the method runs

    @override
    async def _run_method(self, context: Context) -> None:
        pieces = PieceStream(self._pace, context, GRPC_MESSAGE_BYTES_MAX, self._count_pieces)
        self._pieces = pieces
        try:
            response = await super()._run_method(context)
            if self._method.handler.response_streaming:
                return
            await self._write(context, response)
            del response
            # The client ends such a call. If the broker did, a receipt could fail, and gRPC would drop the rest.
            self._is_joining = True
            while pieces.has_sent_pieces and await context.read() is not grpc.aio.EOF:
                pass
        finally:
            self._pieces = None  # it leads to the context, which leads back here

    @override
    async def _write(self, _: Context, response: Any) -> None:
        assert self._pieces is not None
        await self._pieces.write(self.encode(response))

    @override
    def decode(self, data: bytes) -> Any:
        """Returns the request, or a coroutine for it if it needs further reads. Those get their frames as they are."""
        if not self._is_joining and not is_frame(data):
            return super().decode(data)
        self._count_received(len(data))
        return data if self._is_joining else self._join(data)

    async def _join(self, data: bytes) -> Any:
        self._is_joining = True
        try:
            request: Any = grpc.aio.EOF if self._pieces is None else await self._pieces.complete(data)
            if request is grpc.aio.EOF:
                return request
            self._count_pieces(len(request))  # after a receipt, it may have come in one piece
            return self._parse(request)
        finally:
            self._is_joining = False
            request = data = b""  # a traceback would keep them

    def _count_pieces(self, held_bytes: int) -> None:
        if not self._fits(held_bytes):
            raise self._no_room()
