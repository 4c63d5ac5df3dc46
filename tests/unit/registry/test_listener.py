"""The bounds on the registry's connections, and its stop."""

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from pathlib import Path
from typing import Any

import pytest
from harness.kafka_listener import soon
from klamm.registry import listener
from klamm.registry.settings import RegistrySettings
from klamm.transport.http_limits import EXCHANGE
from klamm.transport.node_identity import NodeName, NodeRole
from klamm.transport.tls.authority import CertificateAuthority
from starlette.responses import Response

GET = b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n"
type Send = Callable[[bytes], Awaitable[asyncio.StreamReader]]


async def echo(scope: Any, receive: Any, send: Any) -> None:
    while (await receive()).get("more_body"):
        pass
    await Response(f"from {scope['client'][0]}.")(scope, receive, send)


@asynccontextmanager
async def serving(app: Any = echo, **properties: str) -> AsyncIterator[tuple[listener.Listeners, Send]]:
    given = {key.replace("_", "."): value for key, value in properties.items()}
    listeners = listener.Listeners(RegistrySettings.from_properties({"listeners": "http://127.0.0.1:0", **given}))
    listeners.hold()
    listeners.serve(app)
    async with AsyncExitStack() as stack, asyncio.timeout(30):
        stack.push_async_callback(listeners.stop)

        async def send(data: bytes) -> asyncio.StreamReader:
            reader, writer = await asyncio.open_connection(*listeners.urls[0].address)
            stack.callback(lambda: writer.transport.abort())  # keeps the writer, which closes when it is collected
            writer.write(data)
            return reader

        yield listeners, send


async def until_closed(reader: asyncio.StreamReader) -> bytes:
    with suppress(ConnectionResetError):
        return await reader.read()
    return b""


@pytest.mark.parametrize(
    ("limit", "data"),
    [
        ("FIRST_REQUEST_S_MAX", GET[:10]),
        ("REQUEST_S_MAX", b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\n{"),
        ("IDLE_S_MAX", GET + GET[:10]),
    ],
)
async def test_a_slow_client_is_disconnected(monkeypatch: pytest.MonkeyPatch, limit: str, data: bytes) -> None:
    for each in ("FIRST_REQUEST_S_MAX", "REQUEST_S_MAX", "IDLE_S_MAX"):
        monkeypatch.setattr(listener, each, 0.05 if each == limit else 1000)

    async with serving() as (listeners, send):
        await until_closed(await send(data))
        assert not listeners.limits.connections.total


def test_endless_headers_are_refused() -> None:
    async def run() -> bytes:
        async with serving() as (_, send):
            return await (await send(GET[:-2] + b"X: " + b"x" * listener.HEAD_BYTES_MAX)).readline()

    assert b" 400 " in asyncio.run(run())


@pytest.mark.buffers("http_connections")
async def test_silent_connections_cannot_keep_a_client_out() -> None:
    async with serving(max_connections="2") as (listeners, send):
        silent = [await send(b"") for _ in range(4)]
        assert b" 200 " in await (await send(GET)).readline()
        assert [await until_closed(each) for each in silent[:3]] == [b""] * 3
        assert listeners.limits.connections.total == 2


@pytest.mark.parametrize(("proxies", "seen"), [("", "127.0.0.1"), ("10.0.0.9", "127.0.0.1"), ("127.0.0.1", "10.1.1.1")])
def test_only_a_trusted_proxy_may_tell_the_clients_address(proxies: str, seen: str) -> None:
    async def run() -> bytes:
        async with serving(trusted_proxies=proxies) as (_, send):
            return await until_closed(await send(GET[:-2] + b"X-Forwarded-For: 10.1.1.1\r\nConnection: close\r\n\r\n"))

    assert asyncio.run(run()).endswith(f"from {seen}.".encode())


async def test_a_connection_that_is_closed_with_unsent_data_ends_without_an_error() -> None:
    body, serving_tasks = bytes(16 << 20), list[asyncio.Task[None]]()

    async def large(scope: Any, receive: Any, send: Any) -> None:
        serving_tasks.extend(listeners._serving)
        scope[EXCHANGE].transport.write(body)  # more than the socket takes at once
        scope[EXCHANGE].transport.close()
        while (await receive())["type"] != "http.disconnect":
            pass

    async with serving(large) as (listeners, send):
        assert len(await until_closed(await send(GET))) == len(body)
        assert await asyncio.gather(*serving_tasks) == [None]


def test_a_request_under_way_is_answered_during_a_stop() -> None:
    async def run() -> bytes:
        has_begun, may_end = asyncio.Event(), asyncio.Event()

        async def slow(scope: Any, receive: Any, send: Any) -> None:
            has_begun.set()
            await may_end.wait()
            await echo(scope, receive, send)

        async with serving(slow) as (listeners, send):
            idle, busy = await send(b""), await send(GET)
            await has_begun.wait()
            stop = asyncio.create_task(listeners.stop())
            await until_closed(idle)
            may_end.set()
            await stop
            return await until_closed(busy)

    assert asyncio.run(run()).endswith(b"from 127.0.0.1.")


async def test_a_port_that_is_taken_is_named() -> None:
    async with serving() as (listeners, _):
        second = listener.Listeners(RegistrySettings.from_properties({"listeners": str(listeners.urls[0])}))
        with pytest.raises(OSError, match=f"cannot listen on {listeners.urls[0]}: .*choose another one"):
            second.hold()


async def connect(stack: AsyncExitStack, listeners: listener.Listeners, host: str, data: bytes) -> asyncio.StreamReader:
    reader, writer = await asyncio.open_connection(*listeners.urls[0].address, local_addr=(host, 0))
    stack.callback(lambda: writer.transport.abort())
    writer.write(data)
    return reader


@pytest.mark.buffers("http_requests")
async def test_unfinished_bodies_of_one_address_leave_room_for_another() -> None:
    post = b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n"

    async with serving() as (listeners, send), AsyncExitStack() as stack:
        requests = listeners.limits.requests
        requests.limit = 100_000
        await connect(stack, listeners, "127.0.0.2", post % 99_999 + bytes(40_000))
        await soon(lambda: requests.total == 40_000)
        assert not await until_closed(await connect(stack, listeners, "127.0.0.2", post % 99_999 + bytes(40_000)))
        assert b" 200 " in await (await send(post % 20_000 + bytes(20_000))).readline()
        await soon(lambda: requests.total == 40_000)


@pytest.mark.buffers("http_responses")
async def test_unread_responses_of_one_address_are_closed_and_another_is_served() -> None:
    body = bytes(16 << 20)

    async with serving(Response(body)) as (listeners, send), AsyncExitStack() as stack:
        responses = listeners.limits.responses
        for _ in range(6):
            await (await connect(stack, listeners, "127.0.0.2", GET)).readline()
        assert responses.actions["closed"] == 2 and responses.total <= responses.limit // 2
        is_intact = (await until_closed(await send(GET[:-2] + b"Connection: close\r\n\r\n"))).endswith(body)
        assert is_intact


@pytest.mark.parametrize("uris", [[], [str(NodeName("orders", NodeRole.BROKER, 1))]], ids=["server", "node"])
def test_only_the_certificate_of_a_node_causes_a_warning(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, uris: list[str]
) -> None:
    authority = CertificateAuthority.create("orders", time.time())
    key_store = tmp_path / "registry.pem"
    key_store.write_bytes(authority.issue("registry", hosts=["127.0.0.1"], uris=uris))
    properties = {"listeners": "https://127.0.0.1:0", "ssl.keystore.location": str(key_store)}
    listener.Listeners(RegistrySettings.from_properties(properties))
    assert ("klamm certs server" in caplog.text) == bool(uris)
