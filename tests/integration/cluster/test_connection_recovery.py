"""Every kind of gRPC connection follows a name to its new address, notices a silent peer, and survives a slow link."""

import asyncio
import os
import subprocess
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

import grpc
import grpc.aio
import pytest
from harness.own_network import ran_in_own_network
from harness.relay import Relay
from klamm.transport import channels

type NewChannel = Callable[[str], grpc.aio.Channel]
type NewServer = Callable[[], grpc.aio.Server]

KINDS: list[tuple[NewChannel, NewServer]] = [
    (channels.client_channel, channels.broker_server),
    (channels.controller_channel, channels.controller_server),
    (channels.peer_channel, channels.node_server),
    (channels.replica_channel, channels.node_server),
    (channels.raft_channel, channels.controller_server),
]
METHOD = "/test.Test/Call"


async def echo(request: bytes, _: object) -> bytes:
    return request


@asynccontextmanager
async def serving(
    new_server: NewServer, handle: Callable[[bytes, object], Awaitable[bytes]] = echo, address: str = "127.0.0.1:0"
) -> AsyncIterator[int]:
    server = new_server()
    handlers = {"Call": grpc.unary_unary_rpc_method_handler(handle)}
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler("test.Test", handlers),))
    port = channels.open_port(server, address)
    await server.start()
    try:
        yield port
    finally:
        await server.stop(None)


async def check_that_both_sides_notice_silence(new_channel: NewChannel, new_server: NewServer) -> None:
    has_begun = asyncio.Event()
    has_ended = asyncio.Event()

    async def wait_forever(_request: bytes, _: object) -> bytes:
        has_begun.set()
        try:
            return await asyncio.Future[bytes]()
        finally:
            has_ended.set()

    async with (
        serving(new_server, wait_forever) as port,
        Relay(port) as relay,
        new_channel(f"127.0.0.1:{relay.port}") as channel,
    ):
        call = channel.unary_unary(METHOD)(b"")
        await has_begun.wait()
        relay.silence()  # its kernel still acknowledges, like that of a suspended process
        assert await call.code() is grpc.StatusCode.UNAVAILABLE
        await has_ended.wait()


async def check_that_a_large_message_crosses_a_slow_link(new_channel: NewChannel, new_server: NewServer) -> None:
    message = os.urandom(1_000_000)  # it takes longer than a ping may
    async with (
        serving(new_server) as port,
        Relay(port, bytes_per_second=125_000) as relay,
        new_channel(f"127.0.0.1:{relay.port}") as channel,
    ):
        assert await channel.unary_unary(METHOD)(message) == message


async def test_pings_end_a_silent_connection_but_not_a_slow_one() -> None:
    """All cases run side by side, because they wait for the real timeouts."""
    # With gRPC's own timeout for pings, this would take more than a minute.
    async with asyncio.timeout(50), asyncio.TaskGroup() as checks:
        for new_channel, new_server in KINDS:
            checks.create_task(check_that_both_sides_notice_silence(new_channel, new_server))
            checks.create_task(check_that_a_large_message_crosses_a_slow_link(new_channel, new_server))


async def count_failures(channel: grpc.aio.Channel, attempts: int) -> int:
    """Calls ten times a second until a call succeeds, and returns how many have failed."""
    for failures in range(attempts):
        if await channel.unary_unary(METHOD)(b"").code() is grpc.StatusCode.OK:
            return failures
        await asyncio.sleep(0.1)
    return attempts


@pytest.mark.parametrize(
    ("hosts_while_down", "calls_while_down"),
    [
        pytest.param("127.0.1.1 pod", 10, id="name-stays"),
        pytest.param("", 190, id="name-is-gone"),
    ],
)
async def test_a_name_is_followed_to_its_new_address(
    hosts_while_down: str, calls_while_down: int, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    if ran_in_own_network(request):
        return
    hosts = tmp_path / "hosts"
    hosts.write_text("127.0.1.1 pod\n")
    await asyncio.to_thread(subprocess.run, ["mount", "--bind", hosts, "/etc/hosts"], check=True)

    async with AsyncExitStack() as stack:
        opened = [await stack.enter_async_context(new_channel("pod:9192")) for new_channel, _ in KINDS]

        async def failures(attempts: int) -> list[int]:
            return await asyncio.gather(*(count_failures(channel, attempts) for channel in opened))

        async with serving(channels.broker_server, address="127.0.1.1:9192"):
            assert max(await failures(1)) == 0
        hosts.write_text(f"{hosts_while_down}\n")
        assert min(await failures(calls_while_down)) == calls_while_down
        async with serving(channels.broker_server, address="127.0.1.2:9192"):
            hosts.write_text("127.0.1.2 pod\n")
            assert max(await failures(20)) < 20
