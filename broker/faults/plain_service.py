"""The gRPC service Records of a test cluster. As in `grpc_service.py`, each request goes through the agent."""

from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import aclosing
from functools import partial
from typing import Any, cast, override

from ...faults.agent.agent import Agent
from ...proto import records_pb2 as pb
from ...proto.kafka_types import ConnectionDropError
from ...transport.ended_calls import end_call, read
from ..rpc.errors import Context
from ..rpc.records import RecordsService
from .grpc_context import DetachedContext, EndedCall
from .grpc_service import ServiceWithFaults, drop_connection
from .job_stream import JobStream
from .plain_calls import WholeCall, publish_call, read_call


class RecordsWithFaults(RecordsService):
    """Takes the arguments of `RecordsService` after the agent."""

    def __init__(self, agent: Agent, broker: ServiceWithFaults, *parts: Any) -> None:
        super().__init__(broker, *parts)
        self._agent = agent
        self._faults = broker

    @override
    async def Publish(self, request: pb.PublishRequest, context: Context) -> pb.PublishResponse:
        response: pb.PublishResponse = await self._unary("Produce", publish_call, super().Publish, request, context)
        return response

    @override
    async def Read(self, request: pb.ReadRequest, context: Context) -> pb.ReadResponse:
        response: pb.ReadResponse = await self._unary("Fetch", read_call, super().Read, request, context)
        return response

    async def _unary(
        self,
        api: str,
        call_of: Callable[..., WholeCall],
        method: Callable[..., Awaitable[Any]],
        request: Any,
        context: Context,
    ) -> Any:
        if self._faults.ignores(context):
            return await method(request, context)
        call = call_of(request, partial(method, request, DetachedContext(context)))
        try:
            response = await self._faults.serve(
                self._agent.stream(), api, call, self._broker.parts.seen_by(context), context
            )
        except ConnectionDropError:
            await drop_connection(context)
        if isinstance(response, EndedCall):
            await end_call(context, response.status, response.message, response.metadata)
        return response

    @override
    async def TakeJobs(
        self, requests: AsyncIterator[pb.TakeJobsRequest], context: Context
    ) -> AsyncIterator[pb.TakeJobsResponse]:
        detached = cast(Context, DetachedContext(context))
        real: Any = partial(super().TakeJobs, context=detached)
        serve = partial(self._faults.serve, client=self._broker.parts.seen_by(context), context=detached)
        try:
            async with read(self._with_logins(requests, context)) as arriving:
                responses: AsyncGenerator[pb.TakeJobsResponse] = (
                    real(arriving)
                    if self._faults.ignores(context)
                    else JobStream(self._agent, serve, real).responses(arriving)
                )
                async with aclosing(responses):
                    async for response in responses:
                        yield response
        except ConnectionDropError:
            await drop_connection(context)
        except EndedCall as ended:
            await end_call(context, ended.status, ended.message, ended.metadata)
