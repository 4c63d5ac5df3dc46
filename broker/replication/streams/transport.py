"""The interface through which a follower reaches leaders, and its gRPC implementation. Tests replace it."""

import asyncio
from collections.abc import Callable
from typing import Any, Final, Protocol

import grpc
import grpc.aio

from ....cluster.broker import Endpoint
from ....node.process.memory_scale import MEMORY_SCALE
from ....proto.errors import NetworkError
from ....proto.replication_pb2 import FetchRangeRequest, FetchRangeResponse, ReplicaFetchRequest, ReplicaFetchResponse
from ....proto.replication_pb2_grpc import ReplicationStub
from ....transport.channels import WINDOW_BYTES, replica_channel, window_for
from ....transport.node_network import TCP, NodeNetwork

_RANGE_SECONDS: Final = 30.0
"""Enough for a large batch. A broker that is down or isolated fails sooner, because it takes no connection."""
RECEIVE_BUFFERS_BYTES_MAX: Final = 128 * 1024 * 1024
"""For the windows of the streams from all leaders. A memory limit reduces it, like the broker's other buffers."""


class ReplicaStream(Protocol):
    """The follower's end of one stream. Every call raises NetworkError once the stream is broken."""

    async def connected(self) -> None:
        """Returns once the leader can be reached: before, it is not worth saying anything."""

    async def write(self, request: ReplicaFetchRequest, /) -> None: ...

    async def read(self) -> ReplicaFetchResponse: ...

    async def close(self) -> None:
        """Ends the stream; never raises."""


class ReplicaTransport(Protocol):
    """Opens streams to leaders, and asks any replica for a range of its log."""

    @property
    def window_bytes(self) -> int:
        """How many bytes a stream accepts before they are read."""

    def open(self, endpoint: Endpoint) -> ReplicaStream: ...

    async def fetch_range(self, endpoint: Endpoint, request: FetchRangeRequest) -> FetchRangeResponse:
        """Fetches a range of records from another replica.

        :raises NetworkError: there was no answer in time.
        """


class _GrpcReplicaStream:
    """One stream over a channel of its own."""

    def __init__(self, endpoint: Endpoint, network: NodeNetwork, window_bytes: int) -> None:
        self._channel = replica_channel(str(endpoint), network, window_bytes=window_bytes)
        stub: Any = ReplicationStub(self._channel)  # the channel decides whether calls are awaited
        self._call = stub.Replicate()

    async def connected(self) -> None:
        try:
            await self._call.wait_for_connection()
        except grpc.aio.AioRpcError as error:
            raise NetworkError(_reason(error)) from error

    async def write(self, request: ReplicaFetchRequest, /) -> None:
        try:
            await self._call.write(request)
        except (grpc.aio.AioRpcError, grpc.aio.UsageError, asyncio.InvalidStateError) as error:
            raise NetworkError(_reason(error)) from error

    async def read(self) -> ReplicaFetchResponse:
        try:
            message = await self._call.read()
        except grpc.aio.AioRpcError as error:
            raise NetworkError(_reason(error)) from error
        if not isinstance(message, ReplicaFetchResponse):
            raise NetworkError("the leader ended the stream")
        return message

    async def close(self) -> None:
        self._call.cancel()
        await self._channel.close()


class GrpcReplicaTransport:
    """Streams over gRPC."""

    def __init__(
        self,
        network: NodeNetwork = TCP,
        receive_buffer_bytes: int = WINDOW_BYTES,
        count_brokers: Callable[[], int] = lambda: 1,
    ) -> None:
        """Creates the transport.

        :param receive_buffer_bytes: the value of replica.socket.receive.buffer.bytes
        :param count_brokers: returns how many brokers and workers the cluster has, including this one
        """
        self._network = network
        self._receive_buffer_bytes = receive_buffer_bytes
        self._count_brokers = count_brokers

    @property
    def window_bytes(self) -> int:
        """The window of a new stream. It cannot shrink later, so it leaves room for a stream from every broker."""
        leaders_max = max(1, self._count_brokers() - 1)
        share_bytes = MEMORY_SCALE.of(RECEIVE_BUFFERS_BYTES_MAX) // leaders_max
        return window_for(min(self._receive_buffer_bytes, share_bytes))

    def open(self, endpoint: Endpoint) -> ReplicaStream:
        return _GrpcReplicaStream(endpoint, self._network, self.window_bytes)

    async def fetch_range(self, endpoint: Endpoint, request: FetchRangeRequest) -> FetchRangeResponse:
        channel = replica_channel(str(endpoint), self._network)  # repairs are rare, so none is kept open
        try:
            stub: Any = ReplicationStub(channel)
            response: FetchRangeResponse = await stub.FetchRange(request, timeout=_RANGE_SECONDS)
        except grpc.aio.AioRpcError as error:
            raise NetworkError(_reason(error)) from error
        finally:
            await channel.close()
        return response


def _reason(error: Exception) -> str:
    if isinstance(error, grpc.aio.AioRpcError):
        return f"{error.code().name}: {error.details()}"
    return f"{type(error).__name__}: {error}"
