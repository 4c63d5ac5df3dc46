"""A link with a long round trip between a client and a cluster on this machine.

It listens at the brokers' ports on another loopback address. Brokers tell a client their own address, so the link puts
its address in that place. Both have the same length, which keeps the messages of gRPC and of Kafka's protocol valid.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, closing, suppress
from functools import partial
from typing import Final

BROKER_HOST: Final = "127.0.0.1"
LINK_HOST: Final = "127.0.0.2"


@asynccontextmanager
async def slow_link(servers: str, round_trip_s: float) -> AsyncIterator[str]:
    """Yields the addresses to use in place of `servers`, which must list all brokers."""
    async with asyncio.TaskGroup() as connections, AsyncExitStack() as listeners:

        def accept(port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            connections.create_task(_connect(port, reader, writer, round_trip_s / 2))

        for address in servers.split(","):
            port = int(address.rpartition(":")[2])
            await listeners.enter_async_context(await asyncio.start_server(partial(accept, port), LINK_HOST, port))
        yield servers.replace(BROKER_HOST, LINK_HOST)


async def _connect(port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, delay_s: float) -> None:
    broker_reader, broker_writer = await asyncio.open_connection(BROKER_HOST, port)
    await asyncio.gather(_forward(reader, broker_writer, delay_s), _forward(broker_reader, writer, delay_s))


async def _forward(source: asyncio.StreamReader, target: asyncio.StreamWriter, delay_s: float) -> None:
    loop = asyncio.get_running_loop()
    with closing(target), suppress(ConnectionError):
        while data := await source.read(65_536):
            loop.call_later(delay_s, target.write, data.replace(BROKER_HOST.encode(), LINK_HOST.encode()))
        await asyncio.sleep(delay_s)
