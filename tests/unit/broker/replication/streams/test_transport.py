"""The follower's end of a stream over real gRPC: however the stream breaks, every call raises the documented error."""

from collections.abc import AsyncIterator
from typing import Any

import grpc
import grpc.aio
import pytest
from klamm.broker.replication.streams.transport import GrpcReplicaTransport
from klamm.cluster.broker import Endpoint
from klamm.node.process.memory_scale import MEMORY_SCALE
from klamm.proto.errors import NetworkError
from klamm.proto.replication_pb2 import ReplicaFetchRequest, ReplicaFetchResponse
from klamm.proto.replication_pb2_grpc import ReplicationServicer, add_ReplicationServicer_to_server


class Leader(ReplicationServicer):
    """Answers once, and then ends the stream in the way that the test chooses."""

    def __init__(self, code: grpc.StatusCode) -> None:
        self._code = code

    async def Replicate(self, requests: AsyncIterator[ReplicaFetchRequest], context: Any) -> AsyncIterator[Any]:
        async for _ in requests:
            yield ReplicaFetchResponse()
            if self._code is not grpc.StatusCode.OK:
                await context.abort(self._code, "enough")
            return


@pytest.mark.parametrize("code", [grpc.StatusCode.OK, grpc.StatusCode.ABORTED])
async def test_every_call_after_the_end_is_a_network_error(code: grpc.StatusCode) -> None:
    server = grpc.aio.server()
    add_ReplicationServicer_to_server(Leader(code), server)
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    stream = GrpcReplicaTransport().open(Endpoint("127.0.0.1", port))
    try:
        await stream.connected()
        await stream.write(ReplicaFetchRequest())
        assert await stream.read() == ReplicaFetchResponse()
        with pytest.raises(NetworkError):
            await stream.read()
        with pytest.raises(NetworkError):
            await stream.write(ReplicaFetchRequest())
        with pytest.raises(NetworkError):
            await stream.read()
    finally:
        await stream.close()
        await server.stop(None)


@pytest.mark.parametrize(
    ("buffer_bytes", "memory_factor", "window_mib"),
    [(-1, 1.0, 1), (102_400, 1.0, 1), (8 << 20, 1.0, 8), (1 << 30, 1.0, 64), (8 << 20, 1 / 16, 4), (8 << 20, 0.001, 1)],
)
def test_the_receive_buffer_raises_the_window_as_far_as_memory_allows(
    buffer_bytes: int, memory_factor: float, window_mib: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(MEMORY_SCALE, "factor", memory_factor)
    transport = GrpcReplicaTransport(receive_buffer_bytes=buffer_bytes, count_brokers=lambda: 3)
    assert transport.window_bytes == window_mib << 20


@pytest.mark.parametrize(("other_brokers", "window_mib"), [(0, 128), (2, 64), (8, 16), (1_000, 1)])
def test_the_windows_for_all_leaders_share_one_budget(other_brokers: int, window_mib: int) -> None:
    transport = GrpcReplicaTransport(receive_buffer_bytes=1 << 30, count_brokers=lambda: 1 + other_brokers)
    assert transport.window_bytes == window_mib << 20
