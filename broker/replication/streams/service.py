"""The leader's end of replication streams: service Replication, one `LeaderSession` for each follower's stream.

An idle stream costs nothing: its sender sleeps until a partition wakes it. Records that a slow follower has not read
stay in the log, not in memory: the next message is built only when the last one was taken.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping
from typing import TYPE_CHECKING, Any, Final, Protocol, override

import grpc.aio

from ....base.background import start_awaited
from ....base.clock import Clock
from ....node.process.time_slice import TimeSlice
from ....proto import replication_pb2_grpc
from ....proto.errors import ErrorCode
from ....proto.identifiers import BrokerEpoch, BrokerId
from ....proto.replication_pb2 import (
    DESCRIPTOR,
    FetchRangeRequest,
    FetchRangeResponse,
    HighWatermarksRequest,
    HighWatermarksResponse,
    ReplicaFetchRequest,
    ReplicaFetchResponse,
)
from ....transport.local_sockets import widen_local_sockets
from ...log.reading.read_threads import ReadThreads
from ..repair.source import serve_range
from ..rules.replication_quota import ReplicationQuota
from .leader_session import LeaderSession

if TYPE_CHECKING:
    from ..leader_replica import PartitionKey
    from ..partition import Partition

logger = logging.getLogger(__name__)

REGISTRATION_SECONDS: Final = 5.0
"""How long a stream waits for the metadata with the registration of its follower. They are usually there."""


type PartitionOf = Callable[[str, int], "Partition | None"]
_NONE: Final = -1


class ServerStream(Protocol):
    """The leader's end of one stream."""

    async def read(self) -> ReplicaFetchRequest | None:
        """Returns the next message; None once the follower is gone."""

    async def write(self, response: bytes, /) -> None:
        """Returns once the transport has taken the message, an encoded `ReplicaFetchResponse`."""


class _OpenStream:
    """One follower's stream while it is open."""

    def __init__(self, stream: ServerStream) -> None:
        self.stream: Final = stream
        self.session: LeaderSession | None = None
        self.ended: ErrorCode | None = None
        self._wakeup = asyncio.Event()
        self._timer: asyncio.Handle | None = None
        # The time of the timer by the event loop's clock. uvloop's handle has none if the delay was less than 1 ms.
        self._wakes_at = 0.0

    def wake(self) -> None:
        self._wakeup.set()

    def wake_later(self, delay_ms: int) -> None:
        loop = asyncio.get_running_loop()
        wake_at = loop.time() + delay_ms / 1000
        if self._timer is not None:
            if self._wakes_at <= wake_at:
                return
            self._timer.cancel()
        self._timer = loop.call_at(wake_at, self._release)
        self._wakes_at = wake_at

    def _release(self) -> None:
        self._timer = None
        if self.session is not None:
            self.session.time_passed()

    def end(self, error: ErrorCode) -> None:
        """Makes the sender stop after it has sent this error."""
        self.ended = error
        self.wake()

    async def send(self, session: LeaderSession) -> None:
        """Sends responses as they become ready, until `end`."""
        while self.ended is None:
            await self._wakeup.wait()
            self._wakeup.clear()
            while self.ended is None and (response := session.next_response()) is not None:
                await self.stream.write(response)
        if self.ended is not ErrorCode.NONE:
            await self.stream.write(_refusal(self.ended))

    def close(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        if self.session is not None:
            self.session.close()


class ReplicationStreams:
    """Every follower's stream to this broker, whatever carries it."""

    def __init__(
        self,
        partitions: Mapping[PartitionKey, Partition],
        clock: Clock,
        registered_epoch: Callable[[BrokerId], BrokerEpoch | None],
        high_watermark_delay_ms: int,
        quota: ReplicationQuota | None = None,
        read_threads: ReadThreads | None = None,
    ) -> None:
        """Starts without any stream.

        `registered_epoch` is a broker's epoch as the metadata has it; None if it knows no such broker yet.
        """
        self._partitions = partitions
        self._clock = clock
        self._registered_epoch = registered_epoch
        self._high_watermark_delay_ms = high_watermark_delay_ms
        self._quota = quota or ReplicationQuota(clock)
        self._read_threads = read_threads
        self._open: dict[BrokerId, _OpenStream] = {}
        self._metadata_changed = asyncio.Event()  # set for a moment when the metadata have changed

    async def serve(self, stream: ServerStream) -> None:
        """Serves one stream until it ends."""
        first = await stream.read()
        if first is None:
            return
        broker_id = BrokerId(first.broker_id)
        broker_epoch = BrokerEpoch(first.broker_epoch)
        if not await self._until_registered(broker_id, broker_epoch):
            return
        open_stream = _OpenStream(stream)
        before = self._open.get(broker_id)
        if self._is_stale(broker_id, broker_epoch) or (
            before is not None and before.session is not None and before.session.broker_epoch > broker_epoch
        ):
            await stream.write(_refusal(ErrorCode.STALE_BROKER_EPOCH))
            return
        if before is not None:
            # A follower has one stream: messages of the older one are outdated.
            before.close()
            before.end(ErrorCode.NONE)
        session = LeaderSession(
            broker_id,
            broker_epoch,
            partitions=self._partitions,
            clock=self._clock,
            wake=open_stream.wake,
            wake_later=open_stream.wake_later,
            high_watermark_delay_ms=self._high_watermark_delay_ms,
            quota=self._quota,
            read_threads=self._read_threads,
        )
        open_stream.session = session
        self._open[broker_id] = open_stream
        logger.info("replica_stream_opened follower=%d broker_epoch=%d", broker_id, broker_epoch)
        try:
            self._take(open_stream, session, first)
            await _until_first_ends(self._receive(open_stream, session), open_stream.send(session))
        finally:
            open_stream.close()
            open_stream.session = None  # they refer to each other
            if self._open.get(broker_id) is open_stream:
                del self._open[broker_id]
            logger.info("replica_stream_closed follower=%d broker_epoch=%d", broker_id, broker_epoch)

    async def _receive(self, open_stream: _OpenStream, session: LeaderSession) -> None:
        """Ends only with the follower. When the leader ends the stream, the sender needs time to say why."""
        while (request := await open_stream.stream.read()) is not None:
            if open_stream.ended is None:
                self._take(open_stream, session, request)

    @staticmethod
    def _take(open_stream: _OpenStream, session: LeaderSession, request: ReplicaFetchRequest) -> None:
        if session.accepts(request):
            session.receive(request)
        else:
            logger.warning("replica_stream_refused follower=%d too_many_positions=yes", session.broker_id)
            open_stream.end(ErrorCode.INVALID_REQUEST)

    async def _until_registered(self, broker_id: BrokerId, broker_epoch: BrokerEpoch) -> bool:
        """Waits for the metadata that have this registration. False if they do not come; the follower tries again.

        An epoch that nobody was given must not displace the stream of a real follower.
        """
        try:
            async with asyncio.timeout(REGISTRATION_SECONDS):
                while (registered := self._registered_epoch(broker_id)) is None or registered < broker_epoch:
                    await self._metadata_changed.wait()
        except TimeoutError:
            logger.warning("replica_stream_refused follower=%d broker_epoch=%d registered=no", broker_id, broker_epoch)
            return False
        return True

    def _is_stale(self, broker_id: BrokerId, broker_epoch: BrokerEpoch) -> bool:
        registered = self._registered_epoch(broker_id)
        return registered is not None and registered > broker_epoch

    def serve_range(self, request: FetchRangeRequest) -> FetchRangeResponse:
        """Answers a replica that repairs a damaged range."""
        return serve_range(self._partitions.get((request.topic_id, request.partition)), request)

    def metadata_changed(self) -> None:
        """Refuses followers of an older registration, and looks again at positions that were ahead of this broker."""
        self._metadata_changed.set()
        self._metadata_changed.clear()
        for broker_id, open_stream in tuple(self._open.items()):
            session = open_stream.session
            if session is None:
                continue
            if self._is_stale(broker_id, session.broker_epoch):
                session.close()
                open_stream.end(ErrorCode.STALE_BROKER_EPOCH)
            else:
                session.metadata_changed()

    def close(self) -> None:
        """Ends all streams, because this broker stops leading anything."""
        for open_stream in tuple(self._open.values()):
            open_stream.end(ErrorCode.NONE)


def _refusal(error: ErrorCode) -> bytes:
    return ReplicaFetchResponse(error_code=error).SerializeToString()


async def _until_first_ends(*work: Awaitable[None]) -> None:
    """Runs both until one ends, then stops the other; raises what the one raised."""
    tasks = [start_awaited(awaitable) for awaitable in work]
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in tasks:
            task.cancel()
        results = await asyncio.gather(*tasks, return_exceptions=True)
    for result in results:
        if isinstance(result, Exception):
            raise result


class _GrpcServerStream:
    """A stream over gRPC."""

    def __init__(self, context: grpc.aio.ServicerContext[Any, Any]) -> None:
        self._context = context

    async def read(self) -> ReplicaFetchRequest | None:
        message = await self._context.read()
        return message if isinstance(message, ReplicaFetchRequest) else None

    async def write(self, response: bytes, /) -> None:
        await self._context.write(response)


class ReplicationServicer(replication_pb2_grpc.ReplicationServicer):
    """Service Replication over gRPC."""

    def __init__(self, streams: ReplicationStreams, partition_of: PartitionOf = lambda topic, partition: None) -> None:
        """Creates the servicer. `partition_of` returns this broker's replica of a partition, or None."""
        self._streams = streams
        self._partition_of = partition_of

    def add_to(self, server: grpc.aio.Server) -> None:
        """Adds the service to a server.

        Unlike with the generated function, `Replicate` writes responses that are already encoded.
        """
        service = DESCRIPTOR.services_by_name["Replication"].full_name
        unary = grpc.unary_unary_rpc_method_handler
        handlers: dict[str, Any] = {
            "Replicate": grpc.stream_stream_rpc_method_handler(self.Replicate, ReplicaFetchRequest.FromString),
            "HighWatermarks": unary(
                self.HighWatermarks, HighWatermarksRequest.FromString, HighWatermarksResponse.SerializeToString
            ),
            "FetchRange": unary(self.FetchRange, FetchRangeRequest.FromString, FetchRangeResponse.SerializeToString),
        }
        server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler(service, handlers),))

    @override
    async def HighWatermarks(
        self, request: HighWatermarksRequest, _: grpc.aio.ServicerContext[Any, Any]
    ) -> HighWatermarksResponse:
        """Tells other brokers how far the partitions are that this one leads."""
        response = HighWatermarksResponse()
        time_slice = TimeSlice()
        for name in zip(request.topics, request.partitions, strict=False):
            partition = self._partition_of(*name)
            leader = None if partition is None else partition.leader
            response.high_watermarks.append(_NONE if leader is None else leader.state.high_watermark)
            await time_slice.pause()
        return response

    @override
    async def FetchRange(self, request: FetchRangeRequest, _: grpc.aio.ServicerContext[Any, Any]) -> FetchRangeResponse:
        return self._streams.serve_range(request)

    @override
    async def Replicate(  # type: ignore[override]  # the stub knows generators only; grpc.aio serves both forms
        self, request_iterator: object, context: grpc.aio.ServicerContext[Any, Any]
    ) -> None:
        if context.peer().startswith("unix:"):
            widen_local_sockets()
        await self._streams.serve(_GrpcServerStream(context))
