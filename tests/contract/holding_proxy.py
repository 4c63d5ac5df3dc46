"""A proxy between Kafka clients and one broker that drops connections, and can hold up a single request on its way.

The client of a request that is held up sees its connection closed, connects again and repeats the request. The broker
sees nothing until the request is released. Then it comes over the old connection, as from a slow network.
"""

import asyncio
import contextlib
import struct
from collections.abc import Awaitable
from concurrent.futures import ThreadPoolExecutor
from types import TracebackType
from typing import Final, NamedTuple, Self

from harness.waiting import WAIT_S

HOST: Final = "127.0.0.1"
_SIZE: Final = struct.Struct(">i")
_HEAD: Final = struct.Struct(">ihhi")  # of a request: size, API key, version, correlation id


class _Held(NamedTuple):
    frame: bytes
    broker: asyncio.StreamWriter
    answered: asyncio.Event


class HoldingProxy:
    """Lives in a thread of its own. Set `target` to the port of the broker before the first client connects."""

    def __init__(self) -> None:
        self.port = 0
        self.target = 0
        self.held_count = 0
        self._awaited_key: int | None = None
        self._held: _Held | None = None
        self._clients: set[asyncio.StreamWriter] = set()
        self._loop = asyncio.new_event_loop()
        self._thread = ThreadPoolExecutor(1)

    def __enter__(self) -> Self:
        self._ended = self._thread.submit(self._loop.run_forever)
        self._server = self._run(asyncio.start_server(self._serve, HOST, 0))
        self.port = self._server.sockets[0].getsockname()[1]
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._run(self._close())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._ended.result(WAIT_S)
        self._thread.shutdown()
        self._loop.close()

    def _run[A](self, work: Awaitable[A]) -> A:
        async def run() -> A:
            return await work

        return asyncio.run_coroutine_threadsafe(run(), self._loop).result(WAIT_S)

    # --- for tests -------------------------------------------------------------------------------------------

    def disconnect(self) -> None:
        """Closes all connections."""
        self._run(self._disconnect())

    def hold_up(self, api_key: int) -> None:
        """The next request of this kind will be held up."""
        self._awaited_key = api_key

    def release(self) -> None:
        """Delivers the request that was held up, and returns when the broker has answered it."""
        self._run(self._release())

    # --- in the thread ---------------------------------------------------------------------------------------

    async def _disconnect(self) -> None:
        for client in self._clients:
            client.transport.abort()

    async def _release(self) -> None:
        held, self._held = self._held, None
        assert held is not None, "no request was held up"
        held.broker.write(held.frame)
        async with asyncio.timeout(WAIT_S):
            await held.answered.wait()
        held.broker.close()

    async def _close(self) -> None:
        self._server.close()
        await self._disconnect()
        if self._held is not None:
            self._held.broker.close()
        others = asyncio.all_tasks() - {asyncio.current_task()}
        await asyncio.wait(others, timeout=WAIT_S) if others else None

    async def _serve(self, client_reader: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
        self._clients.add(client)
        broker_reader, broker = await asyncio.open_connection(HOST, self.target)
        awaited: dict[bytes, asyncio.Event] = {}
        responses = asyncio.create_task(_return_responses(broker_reader, client, awaited))
        try:
            while True:
                frame = await _read_frame(client_reader)
                if _HEAD.unpack_from(frame)[1] == self._awaited_key:
                    self._awaited_key = None
                    answered = awaited[frame[8:12]] = asyncio.Event()
                    self._held = _Held(frame, broker, answered)
                    self.held_count += 1
                    break
                broker.write(frame)
        except asyncio.IncompleteReadError, ConnectionError:
            broker.close()
        self._clients.discard(client)
        client.transport.abort()
        await responses


async def _return_responses(
    broker: asyncio.StreamReader, client: asyncio.StreamWriter, awaited: dict[bytes, asyncio.Event]
) -> None:
    """Ends with the connection to the broker. `awaited` has events for some answers, by correlation id."""
    with contextlib.suppress(asyncio.IncompleteReadError, ConnectionError):
        while True:
            frame = await _read_frame(broker)
            if frame[4:8] in awaited:
                awaited[frame[4:8]].set()
            if not client.is_closing():
                client.write(frame)
    client.close()


async def _read_frame(reader: asyncio.StreamReader) -> bytes:
    """:raises IncompleteReadError: the connection is closed."""
    size = await reader.readexactly(_SIZE.size)
    return size + await reader.readexactly(_SIZE.unpack(size)[0])
