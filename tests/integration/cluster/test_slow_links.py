"""Real nodes whose links are slow: each message between them passes a proxy that delays it."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import closing, suppress
from functools import partial
from pathlib import Path

import pytest
from harness.every_commit import commit_one_of_each_kind
from klamm.client import AsyncAdmin, AsyncProducer, NewTopic
from klamm.deploy.local import LocalCluster
from klamm.deploy.machine import node_sockets

_SETUP_ROUND_TRIPS = 2
"""What TCP and TLS would take before the first byte of gRPC."""


async def carry(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, delay_s: float) -> None:
    loop = asyncio.get_running_loop()
    chunks: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue()

    async def deliver() -> None:
        while (chunk := await chunks.get())[1] and not writer.is_closing():
            await asyncio.sleep(chunk[0] - loop.time())
            writer.write(chunk[1])
        writer.close()

    delivering = asyncio.create_task(deliver())
    with suppress(OSError):
        while data := await reader.read(65_536):
            chunks.put_nowait((loop.time() + delay_s, data))
    chunks.put_nowait((0.0, b""))
    await delivering


async def relay(target: Path, round_trip_s: float, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    try:
        await asyncio.sleep(_SETUP_ROUND_TRIPS * round_trip_s)
        far_reader, far_writer = await asyncio.open_unix_connection(target)
        with closing(far_writer):
            delay_s = round_trip_s / 2
            await asyncio.gather(carry(reader, far_writer, delay_s), carry(far_reader, writer, delay_s))
    except (OSError, asyncio.CancelledError):
        pass  # the node does not listen yet, or the test ends
    finally:
        writer.close()


def run_on_slow_links(
    cluster: LocalCluster, round_trip_s: float, work: Callable[[str], Awaitable[None]], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Starts the cluster, and calls `work` with its bootstrap servers."""
    link, proxies = node_sockets._link, dict[Path, asyncio.Server]()

    async def listen(socket: Path) -> None:
        if socket not in proxies:
            proxies[socket] = await asyncio.start_unix_server(partial(relay, socket, round_trip_s), f"{socket}s")

    def link_to_proxy(loop: asyncio.AbstractEventLoop, path: Path, target: str) -> None:
        if target.startswith("../"):  # from one node to another
            asyncio.run_coroutine_threadsafe(listen(path.parent.parent / path.name), loop).result()
            target += "s"
        link(path, target)

    async def main() -> None:
        monkeypatch.setattr(node_sockets, "_link", partial(link_to_proxy, asyncio.get_running_loop()))
        try:
            await asyncio.to_thread(cluster.start)
            async with asyncio.timeout(240):
                await work(cluster.bootstrap_servers)
        finally:
            await asyncio.to_thread(cluster.__exit__, None, None, None)
            for proxy in proxies.values():
                proxy.close()

    asyncio.run(main())


def test_brokers_find_a_slow_controller_and_replicate(monkeypatch: pytest.MonkeyPatch) -> None:
    async def write(servers: str) -> None:
        async with AsyncAdmin(bootstrap_servers=servers) as admin:
            await admin.create_topics([NewTopic("slow", 1, 2)])
        async with AsyncProducer(bootstrap_servers=servers) as producer:
            assert (await producer.send_and_wait("slow", b"record")).offset == 0

    run_on_slow_links(LocalCluster(brokers=2, controllers=1, spare=False), 0.4, write, monkeypatch)


@pytest.mark.parametrize(("round_trip_s", "settings"), [(0.4, {}), (1.2, {"broker.session.timeout.ms": 10_000})])
def test_a_cluster_with_slow_links_elects_replicates_and_commits(
    round_trip_s: float, settings: dict[str, int], monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = LocalCluster(brokers=3, controllers=3, combined=True, settings=settings, spare=False)
    run_on_slow_links(cluster, round_trip_s, commit_one_of_each_kind, monkeypatch)
