"""The client's gRPC channels over real sockets."""

import asyncio
from typing import Any

import grpc.aio
import pytest
from harness.fake_broker import FakeCluster
from harness.relay import Relay
from klamm.client.network import transport
from klamm.client.structs import BrokerAddress
from klamm.proto.broker_pb2 import MetadataRequest
from klamm.proto.errors import NetworkError, UnknownServerError
from klamm.transport import channels


async def is_answered(stub: Any) -> bool:
    try:
        await transport.call(stub.GetMetadata, MetadataRequest(), 20_000)
    except NetworkError:
        return False
    return True


@pytest.mark.job("slow")
async def test_a_connection_that_died_silently_is_replaced(monkeypatch: pytest.MonkeyPatch) -> None:
    # The usual pings, but sooner. The relay's kernel acknowledges them, so TCP's own time-out (keepalive_timeout_ms)
    # does not apply, but the one for the ping's answer does.
    options = {name: 100 if name == "grpc.keepalive_time_ms" else value for name, value in channels.CLIENT_OPTIONS}
    monkeypatch.setattr(channels, "CLIENT_OPTIONS", tuple(options.items()))

    async with FakeCluster(1) as cluster, Relay(cluster.brokers[0].port) as relay:
        connections = transport.Channels("test", setup_timeout_ms=1_000)
        try:
            stub = connections.stub(BrokerAddress("127.0.0.1", relay.port))
            assert await is_answered(stub)
            relay.silence()
            async with asyncio.timeout(15):
                while not await is_answered(stub):
                    pass
        finally:
            await connections.close()


@pytest.mark.parametrize("details", ["Received RST_STREAM with error code 2", "Internal error from Core"])
def test_a_stream_that_ends_while_the_client_writes_is_a_broken_connection(details: str) -> None:
    """grpcio 1.86 may say so in place of the broker's own status: 62 times of 6,000."""
    error = grpc.aio.AioRpcError(grpc.StatusCode.INTERNAL, grpc.aio.Metadata(), grpc.aio.Metadata(), details=details)
    assert type(transport.translate(error)) is NetworkError


def test_other_internal_errors_are_the_brokers() -> None:
    error = grpc.aio.AioRpcError(grpc.StatusCode.INTERNAL, grpc.aio.Metadata(), grpc.aio.Metadata(), details="oops")
    assert type(transport.translate(error)) is UnknownServerError
