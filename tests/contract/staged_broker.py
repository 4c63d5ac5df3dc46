"""A broker in the test's own process, for real client libraries: the test decides when each fault happens.

Broker 1 is real. Broker 2 is only registered, so that it can lead partitions and fail. Clients reach each of them
through a `Gate`, which forwards requests to broker 1 and can hold back those that produce.
"""

import asyncio
import struct
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from pathlib import Path
from typing import Final, NamedTuple

from harness.kafka_client import TIMEOUT_SECONDS, KafkaClient
from harness.kafka_listener import HOST, OneBroker, serving, soon
from klamm.proto.identifiers import Offset
from klamm.proto.records.batch import RecordBatchHeader, batches

_PRODUCE_KEY: Final = b"\0\0"


class Held(NamedTuple):
    """A produce request that has not reached the broker, and the connection of its client."""

    request: bytes
    client: asyncio.StreamWriter


class Gate:
    """The advertised port of a broker."""

    def __init__(self) -> None:
        self.port = 0
        self.target = 0
        self.holds_produce = False
        self._held: asyncio.Queue[Held] = asyncio.Queue()
        self._connections: set[asyncio.Task[None]] = set()

    @asynccontextmanager
    async def opened(self) -> AsyncIterator[None]:
        def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            self._connections.add(asyncio.create_task(self._serve(reader, writer)))

        server = await asyncio.start_server(accept, HOST, 0)
        self.port = server.sockets[0].getsockname()[1]
        try:
            yield
        finally:
            server.close()
            for connection in self._connections:
                connection.cancel()
            await asyncio.gather(*self._connections, return_exceptions=True)

    async def next_held(self) -> Held:
        return await asyncio.wait_for(self._held.get(), TIMEOUT_SECONDS)

    async def deliver(self, held: Held) -> bytes:
        """Hands the request to the broker. Returns the response, which the client does not have yet."""
        async with KafkaClient.connect(HOST, self.target) as broker:
            broker.send_bytes(held.request)
            return await _read_frame(broker.reader)

    async def _serve(self, reader: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
        try:
            async with KafkaClient.connect(HOST, self.target) as broker:
                with suppress(asyncio.IncompleteReadError, ConnectionError):
                    while True:
                        request = await _read_frame(reader)
                        if request[4:6] == _PRODUCE_KEY and self.holds_produce:
                            self._held.put_nowait(Held(request, client))
                            continue
                        broker.send_bytes(request)
                        client.write(await _read_frame(broker.reader))
        finally:
            client.close()


async def _read_frame(reader: asyncio.StreamReader) -> bytes:
    size = await reader.readexactly(4)
    return size + await reader.readexactly(struct.unpack(">i", size)[0])


class Stage:
    """The broker and the gates. Broker 1 applies metadata only when the test calls `broker.replay`."""

    def __init__(self, broker: OneBroker, gates: dict[int, Gate], port: int) -> None:
        self.broker = broker
        self.cluster = broker.cluster
        self.gates = gates
        self.port = port  # of the listener itself
        self.servers = f"{HOST}:{gates[1].port}"

    def librdkafka(self, **config: object) -> dict[str, object]:
        """The configuration of a client. Underscores in the keywords stand for dots."""
        own = {key.replace("_", "."): value for key, value in config.items()}
        return {"bootstrap.servers": self.servers, "broker.address.family": "v4", "log_level": 0, **own}

    async def create_state_topic(self, name: str) -> None:
        """Creates the topic of a coordinator on broker 1, and waits until it is loaded."""
        await self.broker.create_topic(name, [1], cleanup_policy="compact")
        coordinator = self.broker.groups if name == "__consumer_offsets" else self.broker.transactions.coordinator
        await soon(lambda: list(coordinator._active_shards()))

    async def hand_over(self, topic: str) -> None:
        """Broker 1 takes over partition 0 from broker 2, which stays registered."""
        assert not self.cluster.reassign(topic, 0, [1]).error_code
        self.cluster.report_intact(topic, 0, 1)
        await self.broker.replay()

    def stored(self, topic: str) -> list[RecordBatchHeader]:
        """The batches in partition 0."""
        replica = self.broker.replica_manager.partitions.get(topic, 0)
        assert replica is not None
        data = replica.log.read(Offset(0), max_bytes=1 << 20, end_offset=replica.log.log_end_offset)
        return [header for _, header in batches(data)]


@asynccontextmanager
async def staged(folder: Path) -> AsyncIterator[Stage]:
    async with AsyncExitStack() as stack:
        gates = {1: Gate(), 2: Gate()}
        for gate in gates.values():
            await stack.enter_async_context(gate.opened())
        broker = OneBroker(folder, ("", ""), kafka_ports={number: gate.port for number, gate in gates.items()})
        stack.push_async_callback(broker.stop)
        await broker.transactions.coordinator.start()
        served = await stack.enter_async_context(serving(broker.context))
        for gate in gates.values():
            gate.target = served.port
        yield Stage(broker, gates, served.port)
        assert broker.failures == []
