"""The HTTP server of a node answers standard clients, and bears all others."""

import asyncio
import contextlib
import sys
from collections.abc import Callable, Coroutine, Iterator
from typing import Any

import pytest
from klamm.node.monitoring import http_listener
from klamm.node.monitoring.config import MonitoringConfig
from klamm.node.monitoring.http_listener import CONNECTIONS_MAX, HttpListener, HttpListenerError
from klamm.node.monitoring.metrics import Family, Kind, Sample, gauge, label
from klamm.node.monitoring.metrics_access import OPEN_METRICS, MetricsAccess
from klamm.node.monitoring.monitor import Monitor
from klamm.node.process.scheduler import Scheduler
from klamm.node.settings.node_config import Address

ANYWHERE = Address("127.0.0.1", 0)


class Node:
    """A node with a partition count that tests can set."""

    def __init__(self) -> None:
        self.partitions = 1
        self.missing: str | None = None

    def metrics(self) -> Iterator[Family]:
        yield gauge("klamm_test", "A test.", 1)
        yield Family("size", Kind.GAUGE, "Bytes.", (Sample(n, label("partition", n)) for n in range(self.partitions)))

    def not_ready(self) -> str | None:
        return self.missing


async def run(
    node: Node, test: Callable[[Address], Coroutine[Any, Any, None]], access: MetricsAccess = OPEN_METRICS
) -> None:
    """Calls `test` with the address at which the node's pages are served."""

    listener = HttpListener(node, access)
    async with asyncio.timeout(30):
        await test(await listener.start(ANYWHERE))
    await listener.stop()


async def ask(address: Address, request: bytes) -> tuple[str, str]:
    """Returns the head and the body as they come."""
    reader, writer = await asyncio.open_connection(*address)
    writer.write(request)
    head, _, body = (await reader.read()).decode().partition("\r\n\r\n")
    writer.close()
    return head, body


async def status_of(address: Address, path: str, method: str = "GET") -> str:
    head, _ = await ask(address, f"{method} {path} HTTP/1.1\r\nHost: x\r\n\r\n".encode())
    return head.split(" ", 1)[1].split("\r\n", 1)[0]


async def test_pages() -> None:
    node = Node()

    async def test(address: Address) -> None:
        assert await status_of(address, "/metrics?x=1") == "200 OK"
        assert await status_of(address, "/healthz") == "200 OK"
        assert await status_of(address, "/readyz") == "200 OK"
        assert await status_of(address, "/") == "404 Not Found"
        assert await status_of(address, "/metrics", "POST") == "405 Method Not Allowed"
        node.missing = "the broker is starting"
        head, body = await ask(address, b"GET /readyz HTTP/1.0\r\n\r\n")
        assert head.startswith("HTTP/1.1 503 ") and body == "the broker is starting\n"
        assert await status_of(address, "/healthz") == "200 OK"
        head, body = await ask(address, b"HEAD /healthz HTTP/1.1\r\n\r\n")
        assert head.startswith("HTTP/1.1 200 ") and not body

    await run(node, test)


async def test_some_metrics_by_name() -> None:
    async def test(address: Address) -> None:
        _, body = await ask(address, b"GET /metrics?name[]=size&name%5B%5D=other HTTP/1.0\r\n\r\n")
        assert 'size{partition="0"} 0' in body and "klamm_test" not in body

    await run(Node(), test)


@pytest.mark.job("slow")
async def test_other_tasks_run_while_a_large_response_is_made(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Scheduler, "slice_seconds", lambda _: 0)  # every piece ends its time slice
    node = Node()
    node.partitions = 50_000

    async def test(address: Address) -> None:
        response = asyncio.create_task(ask(address, b"GET /metrics HTTP/1.0\r\n\r\n"))
        turns = 0
        while not response.done():
            await asyncio.sleep(0)
            turns += 1
        _, body = await response
        assert body.count("\n") == 50_000 + 5
        assert turns > 500  # one for each piece of 100 samples

    await run(node, test)


@pytest.mark.parametrize(
    "damaged", [b"", b"\x16\x03\x01\x02\x00\x01\r\n\r\n", b"GET\r\n\r\n", b"\r\n\r\n", b"GET /" + b"x" * 20_000]
)
async def test_damaged_requests_harm_nobody_else(damaged: bytes) -> None:
    async def test(address: Address) -> None:
        reader, writer = await asyncio.open_connection(*address)
        writer.write(damaged)
        writer.write_eof()
        with contextlib.suppress(ConnectionResetError):  # it did not read all of it
            await reader.read()
        writer.close()
        assert await status_of(address, "/healthz") == "200 OK"

    await run(Node(), test)


@pytest.mark.job("slow")
async def test_silent_clients_are_disconnected(monkeypatch: pytest.MonkeyPatch) -> None:
    """They cannot keep Prometheus away for longer than a request may take."""
    monkeypatch.setattr(http_listener, "REQUEST_SECONDS_MAX", 0.1)

    async def test(address: Address) -> None:
        silent = [await asyncio.open_connection(*address) for _ in range(CONNECTIONS_MAX + 5)]
        for reader, writer in silent:
            assert await reader.read() == b""
            writer.close()
        assert await status_of(address, "/healthz") == "200 OK"

    await run(Node(), test)


@pytest.mark.hole("16-silent-connections")
async def test_silent_connections_do_not_switch_off_the_health_checks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(http_listener, "REQUEST_SECONDS_MAX", 3_600)

    async def test(address: Address) -> None:
        silent = [await asyncio.open_connection(*address) for _ in range(CONNECTIONS_MAX + 8)]
        assert await status_of(address, "/healthz") == "200 OK"
        assert await silent[0][0].read() == b"", "the oldest was closed"
        for _, writer in silent:
            writer.close()

    await run(Node(), test)


@pytest.mark.buffers("metrics connections")
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has 127.0.0.2 by itself")
async def test_an_address_with_many_connections_displaces_only_its_own(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(http_listener, "REQUEST_SECONDS_MAX", 3_600)

    async def test(address: Address) -> None:
        reader, slow = await asyncio.open_connection(*address, local_addr=("127.0.0.2", 0))
        silent = [await asyncio.open_connection(*address) for _ in range(CONNECTIONS_MAX + 8)]
        assert await silent[7][0].read() == b""
        slow.write(b"GET /healthz HTTP/1.0\r\n\r\n")
        assert (await reader.read()).endswith(b"alive\n")
        for writer in (slow, *(writer for _, writer in silent)):
            writer.close()

    await run(Node(), test)


@pytest.mark.hole("17-metrics-in-browser")
async def test_on_loopback_no_name_of_a_web_site_gets_the_metrics() -> None:
    async def test(address: Address) -> None:
        for host in ("localhost:9404", "127.0.0.1:9404", "[::1]:9404", "host.docker.internal", "www.example.org:9404"):
            _, body = await ask(address, f"GET /metrics HTTP/1.1\r\nHost: {host}\r\n\r\n".encode())
            assert ("klamm_test" in body) == ("example" not in host)

    await run(Node(), test)


async def test_a_taken_port_stops_only_those_who_chose_it() -> None:
    async def test(address: Address) -> None:
        by_default = Monitor(MonitoringConfig(address), Node())
        await by_default.start()
        assert by_default.address == ""
        with pytest.raises(HttpListenerError, match=r"choose another one in http\.listener"):
            await Monitor(MonitoringConfig(address, must_listen=True), Node()).start()

    await run(Node(), test)


async def status_with(address: Address, authorization: str, path: str = "/metrics") -> str:
    head, _ = await ask(address, f"GET {path} HTTP/1.1\r\nauthorization: {authorization}\r\n\r\n".encode())
    return head.split()[1]


async def test_with_acls_the_metrics_need_the_token_that_is_in_the_file_now(tmp_path):
    file = tmp_path / "token"
    file.write_text("first\n")

    async def test(address: Address) -> None:
        head, body = await ask(address, b"GET /metrics HTTP/1.1\r\n\r\n")
        assert "401" in head and "WWW-Authenticate: Bearer" in head
        assert "metrics.token.file" in body and "klamm_test" not in body
        for wrong in ("Bearer firs", "Bearer ", "Basic first", "Bearer f\xefrst"):
            assert await status_with(address, wrong) == "401"
        assert await status_with(address, "Bearer first") == "200"
        file.write_text("second")
        assert await status_with(address, "Bearer first") == "401"
        assert await status_with(address, "bearer second") == "200"

    await run(Node(), test, MetricsAccess(has_authorizer=True, token_file=file))


@pytest.mark.parametrize("name", [None, "missing", "empty"])
async def test_without_a_usable_token_only_the_health_checks_answer(name, tmp_path):
    (tmp_path / "empty").write_text("\n")
    access = MetricsAccess(has_authorizer=True, token_file=name and tmp_path / name)
    assert "metrics.token.file" in access.why_unreadable()

    async def test(address: Address) -> None:
        before_stop = "/metrics?name[]=klamm_needed_replicas"
        for path in ("/healthz", "/readyz", before_stop):
            assert await status_with(address, "", path) == "200"
        for path in ("/metrics", "/metrics?name[]=", f"{before_stop}&name[]=size"):
            assert await status_with(address, "Bearer ", path) == "401"
            assert await status_with(address, "Bearer any", path) == "401"

    await run(Node(), test, access)
