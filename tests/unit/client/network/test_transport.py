"""The client's gRPC channels over real sockets."""

from __future__ import annotations

import asyncio
import contextlib
from typing import Any

import grpc.aio
import pytest
from harness.fake_broker import FakeCluster
from klamm.client.network import transport
from klamm.client.structs import BrokerAddress
from klamm.proto.broker_pb2 import MetadataRequest
from klamm.proto.errors import NetworkError, UnknownServerError
from klamm.transport import channels


class Relay:
    """Forwards bytes. Its current connections can be silenced, as by a firewall that has forgotten them."""

    def __init__(self, target_port: int) -> None:
        self._target_port = target_port
        self._passing = asyncio.Event()
        self._passing.set()
        self._tasks: set[asyncio.Task[None]] = set()
        self._writers: list[asyncio.StreamWriter] = []
        self.port = 0

    async def __aenter__(self) -> Relay:
        self._server = await asyncio.start_server(self._pass_on, "127.0.0.1", 0)
        self.port = self._server.sockets[0].getsockname()[1]
        return self

    async def __aexit__(self, *_: object) -> None:
        self._server.close()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        for writer in self._writers:
            writer.transport.abort()

    def silence(self) -> None:
        self._passing.clear()
        self._passing = asyncio.Event()  # for new connections
        self._passing.set()

    async def _pass_on(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        passing = self._passing
        there_reader, there_writer = await asyncio.open_connection("127.0.0.1", self._target_port)
        self._writers += [writer, there_writer]
        for source, target in ((reader, there_writer), (there_reader, writer)):
            self._tasks.add(asyncio.create_task(_copy(source, target, passing)))


async def _copy(source: asyncio.StreamReader, target: asyncio.StreamWriter, passing: asyncio.Event) -> None:
    with contextlib.suppress(ConnectionError):
        while data := await source.read(65_536):
            await passing.wait()
            target.write(data)
    target.close()


async def is_answered(stub: Any) -> bool:
    try:
        await transport.call(stub.GetMetadata, MetadataRequest(), 20_000)
    except NetworkError:
        return False
    return True


def test_a_connection_that_died_silently_is_replaced(monkeypatch: pytest.MonkeyPatch) -> None:
    # The usual pings, but sooner. The relay's kernel acknowledges them, so TCP's own time-out (keepalive_timeout_ms)
    # does not apply, but the one for the ping's answer does.
    options = {name: 100 if name == "grpc.keepalive_time_ms" else value for name, value in channels.CLIENT_OPTIONS}
    monkeypatch.setattr(channels, "CLIENT_OPTIONS", (*options.items(), ("grpc.http2.ping_timeout_ms", 500)))

    async def main() -> None:
        async with FakeCluster(1) as cluster, Relay(cluster.brokers[0].port) as relay:
            channels = transport.Channels("test")
            try:
                stub = channels.stub(BrokerAddress("127.0.0.1", relay.port))
                assert await is_answered(stub)
                relay.silence()
                async with asyncio.timeout(15):
                    while not await is_answered(stub):
                        pass
            finally:
                await channels.close()

    asyncio.run(main())


@pytest.mark.parametrize("details", ["Received RST_STREAM with error code 2", "Internal error from Core"])
def test_a_stream_that_ends_while_the_client_writes_is_a_broken_connection(details: str) -> None:
    """grpcio 1.86 may say so in place of the broker's own status: 62 times of 6,000."""
    error = grpc.aio.AioRpcError(grpc.StatusCode.INTERNAL, grpc.aio.Metadata(), grpc.aio.Metadata(), details=details)
    assert type(transport.translate(error)) is NetworkError


def test_other_internal_errors_are_the_brokers() -> None:
    error = grpc.aio.AioRpcError(grpc.StatusCode.INTERNAL, grpc.aio.Metadata(), grpc.aio.Metadata(), details="oops")
    assert type(transport.translate(error)) is UnknownServerError
