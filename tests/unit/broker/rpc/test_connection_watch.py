"""Connections to a real gRPC server are closed if there are too many of an address, or if they do not log in."""

import asyncio
import socket
from collections.abc import Awaitable, Callable
from contextlib import ExitStack
from typing import Any

import grpc
import pytest
from harness.fake_clock import FakeClock
from harness.http2_connection import PREFACE, settings
from harness.kafka_listener import soon
from klamm.broker.listeners import GrpcLimits
from klamm.broker.replication.large_responses import LargeResponses
from klamm.broker.rpc.client_memory import GrpcMemory
from klamm.broker.rpc.connection_watch import ConnectionWatch, local_addresses
from klamm.transport.channels import broker_server, client_channel, open_port

LATE_S = GrpcLimits().login_seconds_max


def memory() -> GrpcMemory:
    return GrpcMemory(LargeResponses(FakeClock()))


class Watched:
    """A server with one method, which counts as a login."""

    def __init__(self, watch: ConnectionWatch, host: str, port: int, exits: ExitStack) -> None:
        self._host = host
        self.watch = watch
        self.port = port
        self._exits = exits

    async def connect(self, host: str = "127.0.0.1") -> socket.socket:
        """Returns when the server has accepted the connection."""
        connection = self._exits.enter_context(socket.create_connection(("127.0.0.1", self.port), 20, (host, 0)))
        connection.sendall(PREFACE + settings())  # after that, gRPC waits for calls without end
        assert await asyncio.to_thread(connection.recv, 1)
        connection.setblocking(False)
        return connection

    async def look(self, now_s: float = 0.0) -> None:
        await self.watch.look(await local_addresses(self._host, self.port), now_s)

    async def only_closed(self, closed: list[socket.socket], others: list[socket.socket]) -> None:
        await soon(lambda: all(map(is_closed, closed)))
        assert not any(map(is_closed, others))


def is_closed(connection: socket.socket) -> bool:
    try:
        while connection.recv(4096):
            pass
    except BlockingIOError:
        return False
    except ConnectionResetError:
        pass
    return True


async def run(watch: ConnectionWatch, test: Callable[[Watched], Awaitable[None]], host: str = "127.0.0.1") -> None:
    async def log_in(_: bytes, context: Any) -> bytes:
        watch.logged_in(context.peer())
        return str(context.peer()).encode()

    server = broker_server()
    methods: Any = {"Login": grpc.unary_unary_rpc_method_handler(log_in)}
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("test", methods)])
    port = open_port(server, f"{host}:0")
    await server.start()
    try:
        with ExitStack() as exits:
            await test(Watched(watch, host, port, exits))
    finally:
        await server.stop(0)


@pytest.mark.parametrize("host", ["127.0.0.1", "localhost"])
async def test_a_client_that_does_not_log_in_in_time_is_disconnected(host: str) -> None:
    async def test(watched: Watched) -> None:
        async with client_channel(f"{host}:{watched.port}") as channel:
            log_in: Any = channel.unary_unary("/test/Login")
            peer, early = await log_in(b""), await watched.connect()
            await watched.look()
            later = await watched.connect()
            await watched.look(LATE_S - 1)
            await watched.only_closed([], [early, later])
            await watched.look(LATE_S)
            await watched.only_closed([early], [later])
            await watched.look(100 * LATE_S)
            await watched.only_closed([later], [])
            assert await log_in(b"") == peer, "the connection with a login is still the same"

    await run(ConnectionWatch(GrpcLimits(), memory(), has_logins=True), test, host)


async def test_of_too_many_unauthenticated_connections_of_an_address_the_oldest_are_closed() -> None:
    async def test(watched: Watched) -> None:
        old = [await watched.connect() for _ in range(2)]
        await watched.look()
        staying = [await watched.connect(host) for host in ("127.0.0.1", "127.0.0.1", "127.0.0.2")]
        await watched.look()
        await watched.only_closed(old, staying)

    await run(ConnectionWatch(GrpcLimits(unauthenticated_per_ip_max=2), memory(), has_logins=True), test)


async def test_of_too_many_connections_of_an_address_the_newest_are_closed() -> None:
    async def test(watched: Watched) -> None:
        staying = [await watched.connect(host) for host in ("127.0.0.1", "127.0.0.1", "127.0.0.2")]
        await watched.look()
        third = await watched.connect()
        await watched.look(100 * LATE_S)
        await watched.only_closed([third], staying)

    await run(ConnectionWatch(GrpcLimits(connections_per_ip_max=2), memory(), has_logins=False), test)


@pytest.mark.parametrize("has_same_port", [False, True])
async def test_other_sockets_of_the_process_are_left_alone(has_same_port: bool) -> None:
    async def test(watched: Watched) -> None:
        address = ("127.0.0.2", watched.port) if has_same_port else ("127.0.0.1", 0)
        with socket.create_server(address) as other, socket.create_connection(other.getsockname()) as client:
            with other.accept()[0]:
                client.setblocking(False)
                refused = await watched.connect()
                await watched.look()
                await watched.only_closed([refused], [client])
            await watched.connect()  # the port itself is still open

    await run(ConnectionWatch(GrpcLimits(connections_per_ip_max=0), memory(), has_logins=False), test)


async def test_a_client_that_is_expelled_is_disconnected_in_spite_of_a_login() -> None:
    async def test(watched: Watched) -> None:
        connections = [await watched.connect() for _ in range(2)]
        peers = [f"ipv4:127.0.0.1:{each.getsockname()[1]}" for each in connections]
        for peer in peers:
            watched.watch.logged_in(peer)
        watched.watch._memory.expel(peers[0])
        await watched.look()
        await watched.only_closed(connections[:1], connections[1:])

    await run(ConnectionWatch(GrpcLimits(), memory(), has_logins=True), test)


@pytest.mark.buffers("grpc_connections")
async def test_one_address_cannot_keep_all_connections() -> None:
    async def test(watched: Watched) -> None:
        watched.watch.places.limit = 20
        staying = [await watched.connect(host) for host in ("127.0.0.2", *18 * ["127.0.0.1"])]
        await watched.look()
        newest = await watched.connect()
        await watched.look(1.0)
        await watched.only_closed([newest], staying)

    await run(ConnectionWatch(GrpcLimits(), memory(), has_logins=False), test)


async def test_a_connection_that_has_ended_is_forgotten() -> None:
    known = memory()

    async def test(watched: Watched) -> None:
        staying, leaving = await watched.connect(), await watched.connect()
        peers = [known.of(f"ipv4:127.0.0.1:{each.getsockname()[1]}").peer for each in (staying, leaving)]
        leaving.close()
        async with asyncio.timeout(60):
            while peers[1] in known.connections:
                await watched.look()
        assert list(known.connections) == peers[:1]

    await run(ConnectionWatch(GrpcLimits(), known, has_logins=False), test)


def test_a_client_is_gone_once_it_has_closed_its_end_even_if_the_server_has_not_noticed() -> None:
    watch = ConnectionWatch(GrpcLimits(), memory(), has_logins=False)
    with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()) as client:
        watch._addresses = [server.getsockname()]
        with server.accept()[0] as accepted:
            assert asyncio.run(watch.open_peers()) == {client.getsockname()}
            client.close()
            assert accepted.recv(1) == b""
            assert asyncio.run(watch.open_peers()) == set()
