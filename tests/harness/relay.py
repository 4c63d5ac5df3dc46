"""A TCP relay that can be slow, or fall silent."""

import asyncio
import contextlib
import math


class Relay:
    """Forwards bytes. Its current connections can be silenced, as by a firewall that has forgotten them."""

    def __init__(self, target_port: int, bytes_per_second: float = math.inf) -> None:
        self._bytes_per_second = bytes_per_second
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
            self._tasks.add(asyncio.create_task(_copy(source, target, passing, self._bytes_per_second)))


async def _copy(
    source: asyncio.StreamReader, target: asyncio.StreamWriter, passing: asyncio.Event, bytes_per_second: float
) -> None:
    with contextlib.suppress(ConnectionError):
        while data := await source.read(65_536):
            await passing.wait()
            target.write(data)
            await asyncio.sleep(len(data) / bytes_per_second)
    target.close()
