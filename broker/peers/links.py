"""The link to each broker: a stream that is opened when it is first used, or a plain call for this broker itself."""

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import aclosing
from itertools import count
from typing import Any, Protocol

import grpc
import grpc.aio

from ...base.background import start_task
from ...cluster.image import MetadataImage
from ...proto.errors import NetworkError, RequestTimedOutError, error_for
from ...proto.forwarding_pb2 import ForwardedRequest, ForwardedResponse
from ...proto.forwarding_pb2_grpc import ForwardingStub
from ...proto.identifiers import BrokerId
from ...transport.cancellation import end_tasks
from ...transport.channels import peer_channel
from ...transport.node_network import NodeNetwork
from .frames import FrameWriter, read_messages
from .service import ForwardingService, Held


class Link(Protocol):
    """A connection to one broker. The state that it keeps for this broker (`Held`) lasts as long as the link."""

    async def exchange(self, request: ForwardedRequest) -> ForwardedResponse:
        """Sends a request and returns its response. Cancelling the call cancels any unfinished work.

        :raises NetworkError: the outcome is unknown.
        """

    def tell(self, request: ForwardedRequest) -> None:
        """Sends a request that needs no response. It is lost if the link has ended."""


async def ask(link: Link, request: ForwardedRequest, timeout_ms: int) -> ForwardedResponse:
    """Sends a request, and returns its response.

    :raises KafkaError: that of the response. After NetworkError and RequestTimedOutError the outcome is unknown.
    """
    try:
        async with asyncio.timeout(timeout_ms / 1000):
            response = await link.exchange(request)
    except TimeoutError:
        raise RequestTimedOutError(f"a broker has not responded within {timeout_ms} ms") from None
    if response.error_code:
        raise error_for(response.error_code, response.error_message)
    return response


class _OwnLink:
    def __init__(self, service: ForwardingService, spawn: Callable[[Coroutine[Any, Any, Any]], None]) -> None:
        self._service = service
        self._spawn = spawn
        self._held: Held = {}

    async def exchange(self, request: ForwardedRequest) -> ForwardedResponse:
        return await self._service.respond(request, self._held)

    def tell(self, request: ForwardedRequest) -> None:
        self._spawn(self.exchange(request))


class _StreamLink:
    def __init__(self, call: Any) -> None:
        self._call = call
        self._numbers = count(1)
        self._waiting: dict[int, asyncio.Future[ForwardedResponse | None]] = {}  # None: the stream has ended
        self._writer = FrameWriter()
        self.failure = ""  # why the stream has ended
        self._writing = start_task(self._writer.run(call), name="forward-writer", on_failure=self._writer_failed)
        self._reading = start_task(self._read(), name="forward-reader")

    async def exchange(self, request: ForwardedRequest) -> ForwardedResponse:
        if self.failure:
            raise NetworkError(self.failure)
        number = request.number = next(self._numbers)
        result: asyncio.Future[ForwardedResponse | None] = asyncio.get_running_loop().create_future()
        self._waiting[number] = result
        self._writer.send(request)
        try:
            response = await result
        except asyncio.CancelledError:
            self.tell(ForwardedRequest(cancel=number))
            raise
        finally:
            del self._waiting[number]
        if response is None:
            raise NetworkError(self.failure)
        return response

    def tell(self, request: ForwardedRequest) -> None:
        if not self.failure:
            self._writer.send(request)

    async def _read(self) -> None:
        reason = "it was closed"
        try:
            async with aclosing(read_messages(self._call)) as messages:
                async for message in messages:
                    response = ForwardedResponse.FromString(message)
                    result = self._waiting.get(response.number)
                    if result is not None and not result.done():
                        result.set_result(response)
        except grpc.aio.AioRpcError as error:
            reason = error.code().name  # the details have addresses of nodes, which clients need not know
        except NetworkError as error:
            reason = str(error)
        finally:
            self._end(reason)

    def _writer_failed(self, _: Exception) -> None:
        self._end("a request could not be sent")

    def _end(self, reason: str) -> None:
        self.failure = self.failure or f"the connection to another broker has failed: {reason}"
        self._writing.cancel()
        self._call.cancel()
        for result in self._waiting.values():
            if not result.done():
                result.set_result(None)

    async def close(self) -> None:
        self._end("it was closed")
        await end_tasks(self._reading, self._writing)


class Links:
    """The links to all brokers. Each instance has its own streams, so its requests never queue behind another's."""

    def __init__(
        self, broker_id: BrokerId, image: Callable[[], MetadataImage], service: ForwardingService, network: NodeNetwork
    ) -> None:
        self.broker_id = broker_id
        self._image = image
        self._network = network
        self.timeout_factor = network.timeout_factor
        self._own = _OwnLink(service, self.spawn)
        self._streams: dict[BrokerId, tuple[str, grpc.aio.Channel, _StreamLink]] = {}  # with the address
        self._tasks: set[asyncio.Task[Any]] = set()
        self._is_closed = False

    def to(self, broker_id: BrokerId) -> Link:
        """Returns an open link to a broker.

        :raises NetworkError: the broker is not registered, or this one stops.
        """
        if self._is_closed:
            raise NetworkError("the broker is stopping")
        if broker_id == self.broker_id:
            return self._own
        broker = self._image().brokers.get(broker_id)
        if broker is None or broker.endpoint_for_brokers is None:
            raise NetworkError(f"broker {broker_id} is not registered")
        address = str(broker.endpoint_for_brokers)
        known, channel, link = self._streams.get(broker_id, ("", None, None))
        if channel is not None and link is not None:
            if known == address and not link.failure:
                return link
            if known != address:
                self.spawn(_close(channel, link))
        if channel is None or known != address:
            channel = peer_channel(address, self._network)
        link = _StreamLink(ForwardingStub(channel).Forward())
        self._streams[broker_id] = address, channel, link
        return link

    def spawn(self, work: Coroutine[Any, Any, Any]) -> None:
        """Runs work that nobody waits for. `close` ends it."""
        task = start_task(work, name="forward-request")
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def close(self) -> None:
        """Fails all requests in flight to other brokers."""
        self._is_closed = True
        await asyncio.gather(*(_close(channel, link) for _, channel, link in self._streams.values()))
        await end_tasks(*self._tasks)


async def _close(channel: grpc.aio.Channel, link: _StreamLink) -> None:
    await link.close()
    await channel.close()
