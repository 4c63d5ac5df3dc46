"""Every kind of channel reaches every kind of server, and nothing else in the source opens a channel or a port."""

import asyncio
import re
import struct
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import grpc
import grpc.aio
import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc
from grpc_health.v1.health import aio as health
from harness.repository import PACKAGES
from klamm.proto.errors import ERROR_CODE_KEY
from klamm.transport import channels

ROOT = Path(__file__).resolve().parents[3]
OPENS = re.compile(r"\b(insecure|secure)_channel\(|\badd_(insecure|secure)_port\(|\bgrpc\.(aio\.)?server\(")


@pytest.mark.job("slow")
def test_no_other_module_opens_channels_or_ports() -> None:
    found = {
        str(path.relative_to(ROOT))
        for folder in PACKAGES
        for path in (ROOT / folder).rglob("*.py")
        if not path.name.endswith("_pb2_grpc.py") and OPENS.search(path.read_text())
    }
    assert found == {"transport/channels.py"}


@pytest.mark.parametrize("new_server", [channels.broker_server, channels.controller_server])
async def test_every_channel_reaches_every_server(new_server: Callable[[], Any]) -> None:
    server = new_server()
    servicer = health.HealthServicer()
    health_pb2_grpc.add_HealthServicer_to_server(servicer, server)
    address = channels.address_of("127.0.0.1", channels.open_port(server, "127.0.0.1:0"))
    await servicer.set("", health_pb2.HealthCheckResponse.SERVING)
    await server.start()
    request = health_pb2.HealthCheckRequest()
    try:
        for open_channel in (
            channels.client_channel,
            channels.controller_channel,
            channels.replica_channel,
            channels.raft_channel,
        ):
            async with open_channel(address) as channel:
                response = await health_pb2_grpc.HealthStub(channel).Check(request, timeout=20)
                assert response.status == health_pb2.HealthCheckResponse.SERVING
        with channels.observer_channel(address) as blocking:
            response = await asyncio.to_thread(health_pb2_grpc.HealthStub(blocking).Check, request, timeout=20)
            assert response.status == health_pb2.HealthCheckResponse.SERVING
    finally:
        await server.stop(None)


@pytest.mark.parametrize("compression", [grpc.Compression.Gzip, grpc.Compression.Deflate])
async def test_grpc_itself_decompresses_no_message(compression: grpc.Compression) -> None:
    """Old versions of grpcio decompress a message completely before they check its size."""
    received: list[bytes] = []
    message = bytes(100_000)

    async def echo(request: bytes, _: object) -> bytes:
        received.append(request)
        return request

    async def is_decompressed(call: Awaitable[bytes]) -> bool:
        try:
            return len(await call) >= len(message)
        except grpc.RpcError as error:
            assert error.code() is not grpc.StatusCode.DEADLINE_EXCEEDED
            return False

    async def start(server: grpc.aio.Server) -> str:
        handlers = {"Echo": grpc.unary_unary_rpc_method_handler(echo)}
        server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler("test.Test", handlers),))
        port = server.add_insecure_port("127.0.0.1:0")
        await server.start()
        return f"127.0.0.1:{port}"

    compressing = grpc.aio.server(compression=compression)
    servers = [channels.broker_server(), channels.controller_server()]
    try:
        async with grpc.aio.insecure_channel(await start(servers[0]), compression=compression) as channel:
            assert not await is_decompressed(channel.unary_unary("/test.Test/Echo")(message, timeout=20))
        assert len(received.pop()) < 1_000
        for server in servers[1:]:
            async with grpc.aio.insecure_channel(await start(server), compression=compression) as channel:
                with pytest.raises(grpc.aio.AioRpcError) as refused:
                    await channel.unary_unary("/test.Test/Echo")(message, timeout=20)
                assert refused.value.code() is grpc.StatusCode.UNIMPLEMENTED
                assert "is disabled" in (refused.value.details() or "")
        assert not received
        address = await start(compressing)
        async with grpc.aio.insecure_channel(address) as channel:
            assert await is_decompressed(channel.unary_unary("/test.Test/Echo")(message, timeout=20))
        for open_channel in (
            channels.client_channel,
            channels.controller_channel,
            channels.replica_channel,
            channels.raft_channel,
        ):
            async with open_channel(address) as channel:
                assert not await is_decompressed(channel.unary_unary("/test.Test/Echo")(message, timeout=20))
        with channels.observer_channel(address) as blocking:
            call = blocking.unary_unary("/test.Test/Echo")
            assert not await is_decompressed(asyncio.to_thread(call, message, timeout=20))
    finally:
        for server in (*servers, compressing):
            await server.stop(None)


@pytest.mark.parametrize(("sent", "number"), [("104", 104), ("many", None), (None, None)])
async def test_the_kafka_error_of_a_call(sent: str | None, number: int | None) -> None:
    async def fail(_: bytes, context: grpc.aio.ServicerContext[bytes, bytes]) -> None:
        await context.abort(grpc.StatusCode.ABORTED, "", () if sent is None else ((ERROR_CODE_KEY, sent),))

    server = channels.broker_server()
    handlers = {"Fail": grpc.unary_unary_rpc_method_handler(fail)}
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler("test.Test", handlers),))
    port = channels.open_port(server, "127.0.0.1:0")
    await server.start()
    async with channels.client_channel(f"127.0.0.1:{port}") as channel:
        with pytest.raises(grpc.aio.AioRpcError) as failed:
            await channel.unary_unary("/test.Test/Fail")(b"", timeout=20)
    assert channels.error_number(failed.value) == number
    await server.stop(None)


async def is_served(stub: Any) -> bool:
    try:
        await stub.Check(health_pb2.HealthCheckRequest(), timeout=20)
    except grpc.aio.AioRpcError:
        return False
    return True


@pytest.mark.parametrize("new_server", [channels.node_server, channels.controller_server])
async def test_a_server_for_nodes_carries_out_a_bounded_number_of_calls(
    new_server: Callable[[], grpc.aio.Server], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(channels, "NODE_CALLS_MAX", 2)

    server = new_server()
    servicer = health.HealthServicer()
    health_pb2_grpc.add_HealthServicer_to_server(servicer, server)
    port = channels.open_port(server, "127.0.0.1:0")
    await server.start()
    async with channels.controller_channel(f"127.0.0.1:{port}") as channel:
        stub: Any = health_pb2_grpc.HealthStub(channel)
        watches = [stub.Watch(health_pb2.HealthCheckRequest()) for _ in range(2)]
        for watch in watches:
            assert await watch.read() is not grpc.aio.EOF
        with pytest.raises(grpc.aio.AioRpcError) as refused:
            await stub.Check(health_pb2.HealthCheckRequest(), timeout=1)
        assert refused.value.code() is grpc.StatusCode.RESOURCE_EXHAUSTED
        watches[0].cancel()
        async with asyncio.timeout(20):  # until the server has noticed
            while not await is_served(stub):
                pass
    await server.stop(None)


@pytest.mark.parametrize(
    ("buffer_bytes", "window_bytes"), [(-1, 1 << 20), (102_400, 1 << 20), (8 << 20, 8 << 20), (2**31 - 1, 1 << 30)]
)
def test_a_receive_buffer_only_raises_the_window(buffer_bytes: int, window_bytes: int) -> None:
    assert channels.window_for(buffer_bytes) == window_bytes


@pytest.mark.parametrize("open_channel", [channels.client_channel, channels.replica_channel])
@pytest.mark.parametrize("window_bytes", [channels.WINDOW_BYTES, channels.WINDOW_BYTES_MAX])
async def test_a_channel_announces_its_window(open_channel: Callable[..., grpc.aio.Channel], window_bytes: int) -> None:
    settings = asyncio.get_running_loop().create_future()

    async def read_settings(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readexactly(len(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"))
        frame_header = await reader.readexactly(9)
        payload = await reader.readexactly(int.from_bytes(frame_header[:3]))
        writer.close()
        if not settings.done():
            settings.set_result(dict(struct.iter_unpack(">HI", payload)))

    async with await asyncio.start_server(read_settings, "127.0.0.1", 0) as server:
        port = server.sockets[0].getsockname()[1]
        async with open_channel(f"127.0.0.1:{port}", window_bytes=window_bytes) as channel:
            channel.get_state(try_to_connect=True)
            initial_window_size = 4  # RFC 9113, section 6.5.2
            assert (await asyncio.wait_for(settings, 20))[initial_window_size] == window_bytes


async def test_a_port_in_use_is_an_error() -> None:
    first, second = channels.broker_server(), channels.controller_server()
    port = channels.open_port(first, "127.0.0.1:0")
    with pytest.raises(RuntimeError):
        channels.open_port(second, f"127.0.0.1:{port}")
    await first.stop(None)
    await second.stop(None)


def test_addresses_of_ipv6_have_brackets() -> None:
    assert channels.address_of("::1", 9092) == "[::1]:9092"
    assert channels.address_of("host", 9092) == "host:9092"
