"""The gRPC service of a test cluster: each request goes through the agent on its way to the real method.

Where a fault closes a connection of Kafka's protocol, it ends the call or the stream here, with the status that
gRPC gives for a broken connection. The other calls on the connection go on.
"""

import asyncio
import time
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import aclosing
from dataclasses import replace
from functools import partial
from typing import Any, Final, NoReturn, cast, override

import grpc

from ...base.background import start_awaited
from ...cluster.security.acls import ANONYMOUS
from ...faults.agent.agent import ActiveFault, Agent, Stream
from ...faults.agent.call import Call
from ...faults.seen_request import SeenRequest
from ...proto import broker_pb2
from ...proto.client_warnings.libraries import SDK_SOFTWARE
from ...proto.errors import ErrorCode
from ...proto.kafka_types import ConnectionDropError
from ...transport.ended_calls import end_call
from ..access.view import ClientView
from ..replication.partition_request import ProduceOutcome
from ..rpc.errors import Context
from ..rpc.fetch_stream import FetchStream
from ..rpc.peer import client_id, peer_address
from ..rpc.service import Append, BrokerService, produce_of
from .grpc_calls import Outcomes, ProduceCall, StreamedFetchCall, UnaryCall
from .grpc_context import DetachedContext, EndedCall
from .grpc_messages import APIS, GrpcApi
from .plain_calls import AcknowledgeCall, WholeCall

type _Call = UnaryCall | ProduceCall | WholeCall | AcknowledgeCall
_DROP: Final[Outcomes] = (ProduceOutcome(ErrorCode.NETWORK_EXCEPTION),)
_DROP_RESPONSE: Final = broker_pb2.ProduceResponse()
"""These two stand for `ConnectionDropError`, so that it waits in line behind the responses of a produce stream."""


class ServiceWithFaults(BrokerService):
    """Takes the arguments of `BrokerService` after the agent."""

    def __init__(self, agent: Agent, *parts: Any, **named_parts: Any) -> None:
        super().__init__(*parts, **named_parts)
        self._agent = agent
        self._throttles: dict[str, tuple[ActiveFault, float]] = {}  # by peer: see `Stream.throttle`
        for name, api in APIS.items():
            setattr(self, name, self._with_faults(api, getattr(self, name)))

    def ignores(self, context: Context) -> bool:
        return self._agent.ignores(client_id(context)) or context.peer().startswith("unix:")

    def _with_faults(self, api: GrpcApi, method: Callable[..., Awaitable[Any]]) -> Callable[..., Awaitable[Any]]:
        async def serve(request: Any, context: Context) -> Any:
            if self.ignores(context):
                return await method(request, context)
            client = None if api.name == "SaslAuthenticate" else self._parts.seen_by(context)
            detached = DetachedContext(context)
            call = UnaryCall(api, request, lambda passed_on: method(passed_on, detached))
            return await self._respond(api.name, call, client, context)

        return serve

    @override
    async def _fetch_on(
        self, stream: FetchStream, client: ClientView, context: Context, request: broker_pb2.FetchRequest, /
    ) -> broker_pb2.FetchResponse:
        fetch = partial(super()._fetch_on, stream, client, context)
        if self.ignores(context):
            return await fetch(request)
        call = StreamedFetchCall(request, stream.positions, fetch)
        response: broker_pb2.FetchResponse = await self._respond("Fetch", call, client, context)
        return response

    async def _respond(self, api: str, call: UnaryCall, client: ClientView | None, context: Context) -> Any:
        """Returns the response under the faults, or ends the call."""
        try:
            response = await self.serve(self._agent.stream(), api, call, client, context)
        except ConnectionDropError:
            await drop_connection(context)
        if isinstance(response, EndedCall):
            await end_call(context, response.status, response.message, response.metadata)
        return response

    def serve(
        self, stream: Stream, api: str, call: _Call, client: ClientView | None, context: Context, **more: Any
    ) -> asyncio.Future[Any]:
        """Serves a call under the faults, as `Stream.serve` does. `more` are fields of `SeenRequest`."""
        peer = context.peer()
        request = SeenRequest(
            began=time.monotonic(),
            answered=None,
            outcome="pending",
            broker=self._agent.broker_id,
            connection=peer_address(peer)[1],
            api=api,
            version=None,
            client=client_id(context),
            library=SDK_SOFTWARE if client_id(context) else "",
            user=None if client is None or client.client.principal == ANONYMOUS else client.client.user,
            **call.fields(),
        )
        if more:
            request = replace(request, client=more.pop("client_id", "") or request.client, **more)
        stream.throttle = self._throttles.get(peer)
        response = stream.serve(request, cast(Call[Any], call))
        response.add_done_callback(lambda _: self._keep_throttle(peer, stream))
        return response

    def _keep_throttle(self, peer: str, stream: Stream) -> None:
        """Remembers the stream's throttle for its peer.

        Each call is a stream of its own, but a throttle holds for the whole connection.
        """
        now = time.monotonic()
        if stream.throttle is not None and stream.throttle[1] > self._throttles.get(peer, (None, now))[1]:
            self._throttles = {name: throttle for name, throttle in self._throttles.items() if throttle[1] > now}
            self._throttles[peer] = stream.throttle

    # --- produce ---------------------------------------------------------------------------------------------

    @override
    async def Produce(self, request: broker_pb2.ProduceRequest, context: Context) -> broker_pb2.ProduceResponse:
        response = await super().Produce(request, context)
        return await drop_connection(context) if response is _DROP_RESPONSE else response

    @override
    async def ProduceStream(
        self, requests: AsyncIterator[broker_pb2.ProduceRequest], context: Context
    ) -> AsyncIterator[broker_pb2.ProduceResponse]:
        responses = cast(AsyncGenerator[broker_pb2.ProduceResponse], super().ProduceStream(requests, context))
        async with aclosing(responses):
            async for response in responses:
                yield await drop_connection(context) if response is _DROP_RESPONSE else response

    @override
    def _appender_for(self, client: ClientView, context: Context, /) -> Append:
        append = super()._appender_for(client, context)
        if self.ignores(context):
            return append
        return partial(self._serve_produce, self._agent.stream(), append, client, context)

    def _serve_produce(
        self, stream: Stream, append: Append, client: ClientView, context: Context, request: broker_pb2.ProduceRequest
    ) -> Awaitable[Outcomes]:
        response = self.serve(stream, "Produce", ProduceCall(request, append, self._refuse_batch), client, context)
        task = start_awaited(_or_drop(response))
        task.add_done_callback(lambda _: response.cancel())  # also if the task is cancelled before its first step
        return task

    def _refuse_batch(self, batch: broker_pb2.PartitionProduceRequest, error: ErrorCode) -> ProduceOutcome:
        return self._parts.replica_manager.appender.refuse(produce_of(batch), error, error.message)

    @override
    def _produce_response(
        self, client: ClientView, request: broker_pb2.ProduceRequest, outcomes: Outcomes
    ) -> broker_pb2.ProduceResponse:
        return _DROP_RESPONSE if outcomes is _DROP else super()._produce_response(client, request, outcomes)


async def _or_drop(response: Awaitable[Outcomes]) -> Outcomes:
    try:
        return await response
    except ConnectionDropError:
        return _DROP


async def drop_connection(context: Context) -> NoReturn:
    """Ends a call as a broken connection would."""
    await end_call(context, grpc.StatusCode.UNAVAILABLE, "a test has closed the connection")
