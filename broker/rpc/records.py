"""Service Records of proto/records.proto. The rules are in `gateway/`."""

import time
from collections.abc import AsyncGenerator, AsyncIterator, Iterator, Mapping
from contextlib import aclosing, contextmanager
from functools import partial
from typing import override

import grpc

from ...base.clock import Clock
from ...node.monitoring.metrics import Histogram
from ...proto import broker_pb2, records_pb2, records_pb2_grpc
from ...proto.errors import KafkaError
from ...transport.ended_calls import end_call, on_call_end, read
from ..gateway import reading
from ..gateway.caller import Caller
from ..gateway.job_streams import JobStreams
from ..gateway.publishing import Publication, check_publish, failure_of
from ..peers.forwarder import Forwarder
from .errors import Context, abort_with, ending_with
from .service import BrokerService
from .throttling import while_logged_in


class RecordsService(records_pb2_grpc.RecordsServicer):
    """One instance serves a listener. It shares the logins and the budgets of memory with `broker`."""

    def __init__(
        self,
        broker: BrokerService,
        forwarder: Forwarder,
        jobs: JobStreams,
        clock: Clock,
        request_times: Mapping[str, Histogram],
    ) -> None:
        self._broker = broker
        self._forwarder = forwarder
        self._jobs = jobs
        self._clock = clock
        self._request_times = request_times

    @override
    async def Login(self, request: records_pb2.LoginRequest, context: Context) -> records_pb2.LoginResponse:
        """Logs in as the service Broker does, so that clients need no second .proto file."""
        step = await self._broker.Login(broker_pb2.LoginRequest(), context)
        return records_pb2.LoginResponse(
            auth_bytes=step.auth_bytes, token=step.token, lifetime_ms=step.lifetime_ms, exchange_id=step.exchange_id
        )

    @override
    async def Publish(self, request: records_pb2.PublishRequest, context: Context) -> records_pb2.PublishResponse:
        caller = self._caller(context)
        try:
            with self._timed("publish"):
                check_publish(caller, request)
                if (throttle := caller.view.throttle) is not None:
                    await while_logged_in(throttle.before_produce(caller.peer, request.ByteSize()), caller.check_login)
                    check_publish(caller, request)  # the client may have lost the permission during the wait
                response = await Publication(self._forwarder, caller, request, self._clock.wall_ms()).publish()
        except KafkaError as error:
            await abort_with(context, error)
        if not request.allow_partial and (failure := failure_of(response.records)) is not None:
            status, message, metadata = ending_with(failure.error_code, str(failure))
            if not all(record.error_code for record in response.records):
                status = grpc.StatusCode.ABORTED  # no status that invites a retry, which would write records twice
            await end_call(context, status, message, metadata)
        return response

    @override
    async def Read(self, request: records_pb2.ReadRequest, context: Context) -> records_pb2.ReadResponse:
        caller = self._caller(context)
        try:
            with self._timed("read"):
                response = await reading.read(self._forwarder, caller, request)
        except KafkaError as error:
            await abort_with(context, error)
        if response.records:
            self._broker.hold_response(context, caller.peer, response.ByteSize())
        return response

    @override
    async def TakeJobs(
        self, requests: AsyncIterator[records_pb2.TakeJobsRequest], context: Context
    ) -> AsyncIterator[records_pb2.TakeJobsResponse]:
        parts = self._broker.parts
        caller = self._caller(context)
        timed = partial(self._timed, "take_jobs")
        when_done = partial(on_call_end, context)
        try:
            with parts.callers.streaming(context):
                async with (
                    read(self._with_logins(requests, context)) as arriving,
                    aclosing(self._jobs.serve(caller, arriving, when_done, timed)) as responses,
                ):
                    async for response in responses:
                        yield response
        except KafkaError as error:
            await abort_with(context, error)

    async def _with_logins(
        self, requests: AsyncIterator[records_pb2.TakeJobsRequest], context: Context
    ) -> AsyncGenerator[records_pb2.TakeJobsRequest]:
        """Passes the requests on, and accepts the logins among them.

        A stream of jobs can go on with a later login, because a new stream would not have its locks.
        """
        logins = self._broker.parts.logins
        async with read(requests) as arriving:
            async for request in arriving:
                if request.login_token and logins is not None:
                    logins.extend(context, request.login_token)
                yield request

    def _caller(self, context: Context) -> Caller:
        parts = self._broker.parts
        peer = context.peer()
        check_login = (lambda: None) if parts.logins is None else parts.logins.checker(context)
        return Caller(parts.seen_by(context), peer, self._broker.memory.of(peer), check_login)

    @contextmanager
    def _timed(self, name: str) -> Iterator[None]:
        begun_s = time.perf_counter()
        try:
            yield
        finally:
            self._request_times[name].observe(time.perf_counter() - begun_s)
