"""One TakeJobs call, which makes a share consumer a member of its group for as long as it lasts."""

import asyncio
import math
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Self, cast

import grpc
import grpc.aio

from ...base.background import start_task
from ...proto import records_pb2 as pb
from ...proto.broker_pb2 import MetadataRequest
from ...proto.errors import KafkaError, NetworkError, RequestTimedOutError
from ...transport.cancellation import end_tasks
from ..network.system_clock import SystemClock
from ..network.transport import Channels, translate
from ..network.transport import call as single_call
from ..structs import BrokerAddress


class JobStream:
    """A stream that has joined the group. It lives on one event loop."""

    def __init__(self, stub: Any, address: BrokerAddress, subscription: pb.Subscription, log_in_at_s: float) -> None:
        self.address = address
        self.subscription = subscription
        self.log_in_at_s = log_in_at_s  # before its login ends, by the event loop's clock
        self.progress_at_ms = -math.inf  # when a piece of a large response last arrived
        self._call = stub.TakeJobs(on_progress=self._note_progress, wait_for_ready=False)
        self._requests: asyncio.Queue[pb.TakeJobsRequest | None] = asyncio.Queue()
        self._abort_error: KafkaError | None = None

    @classmethod
    async def join(
        cls, channels: Channels, address: BrokerAddress, subscription: pb.Subscription, timeout_ms: float
    ) -> Self:
        """Returns when no record that is written from now on can be missed.

        :raises KafkaError: the broker refuses, cannot be reached, or does not respond in time
        """
        stub = channels.stub(address)
        if channels.logs_in:  # unlike a stream, a single call logs in if that is due, and again if it is refused
            await single_call(stub.GetMetadata, MetadataRequest(), timeout_ms)
        stream = cls(stub, address, subscription, _next_login_s(channels, address))
        try:
            async with asyncio.timeout(timeout_ms / 1000):
                with suppress(grpc.RpcError, asyncio.InvalidStateError):  # reading tells why
                    await stream._call.write(pb.TakeJobsRequest(subscription=subscription))
                await stream._read()  # the first response confirms that the consumer has joined
        except BaseException as error:
            stream._call.cancel()
            stream._call = None  # it refers back to the stream, and that cycle would keep the connection open
            if isinstance(error, TimeoutError):
                raise RequestTimedOutError(f"{address} did not let the consumer join in time") from None
            raise
        return stream

    async def log_in_again(self, channels: Channels, timeout_ms: float) -> None:
        """Keeps the stream and its locks beyond the end of its login.

        :raises KafkaError: the login has failed
        """
        self.send(pb.TakeJobsRequest(login_token=await channels.new_token(self.address, timeout_ms)))
        self.log_in_at_s = _next_login_s(channels, self.address)

    def send(self, request: pb.TakeJobsRequest) -> None:
        self._requests.put_nowait(request)

    def leave(self) -> None:
        """Closes this side after the requests so far. The broker then ends the stream."""
        self._requests.put_nowait(None)

    def abort(self, error: KafkaError) -> None:
        """Ends the stream now. `run` returns the error."""
        self._abort_error = self._abort_error or error
        if self._call is not None:
            self._call.cancel()

    async def run(self, on_response: Callable[[pb.TakeJobsResponse], None]) -> KafkaError:
        """Sends and receives until the stream ends, and returns the reason."""
        writer = start_task(self._write(), name="job-writer")
        try:
            while True:
                on_response(await self._read())
        except KafkaError as error:
            return self._abort_error or error
        except asyncio.CancelledError:  # also how gRPC reports that this side has cancelled the call
            if self._abort_error is None:
                raise
            return self._abort_error
        finally:
            self._call.cancel()
            await end_tasks(writer)
            self._call = None  # it would keep the connection open until the next garbage collection

    def _note_progress(self) -> None:
        self.progress_at_ms = SystemClock().monotonic_ms()

    async def _read(self) -> pb.TakeJobsResponse:
        try:
            response = await self._call.read()
        except grpc.RpcError as error:
            raise translate(error) from None
        if response is grpc.aio.EOF:
            raise NetworkError(f"{self.address} has ended the stream")
        return cast("pb.TakeJobsResponse", response)

    async def _write(self) -> None:
        with suppress(grpc.RpcError, asyncio.InvalidStateError):  # the stream has ended, and reading tells why
            while (request := await self._requests.get()) is not None:
                await self._call.write(request)
            await self._call.done_writing()


def _next_login_s(channels: Channels, address: BrokerAddress) -> float:
    """Returns when to renew the login. That is earlier than for other clients, because a late login loses all locks."""
    return (asyncio.get_running_loop().time() + channels.renew_at_s(address)) / 2
