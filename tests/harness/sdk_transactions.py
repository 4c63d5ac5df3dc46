"""The SDK's transactional clients in a fake cluster. They copy records from `orders` to `invoices`."""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterator
from itertools import count
from typing import Any
from unittest.mock import patch

from harness.fake_broker import FakeCluster, stored_headers
from harness.fake_orders import fill
from klamm.client import AsyncConsumer, AsyncProducer, KafkaError, TopicPartition
from klamm.proto import broker_pb2 as pb
from klamm.proto.errors import ErrorCode
from klamm.proto.records.codec import read_batch

INPUT, OUTPUT = TopicPartition("orders", 0), TopicPartition("invoices", 0)


class World:
    """A fake cluster, and its clients. The topic "orders" has the numbers from 0 as values."""

    def __init__(self, cluster: FakeCluster) -> None:
        self.cluster = cluster
        self.transactions = cluster.transactions
        self.clients: list[AsyncProducer | AsyncConsumer] = []

    async def producer(self, **arguments: Any) -> AsyncProducer:
        settings = {"bootstrap_servers": self.cluster.bootstrap_servers, "transactional_id": "t", **arguments}
        producer = AsyncProducer(**settings)
        self.clients.append(producer)
        await producer.start()
        return producer

    async def producer_without_id(self, **arguments: Any) -> AsyncProducer:
        """Returns a producer whose request for an id was refused at its start."""
        refusal = pb.InitProducerIdResponse(error_code=ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED)
        with patch.object(self.transactions, "init", return_value=refusal):
            return await self.producer(**arguments)

    async def consumer(self, topic: str = "invoices", **arguments: Any) -> AsyncConsumer:
        settings = {"isolation_level": "read_committed", "auto_offset_reset": "earliest", "heartbeat_interval_ms": 30}
        consumer = AsyncConsumer(topic, bootstrap_servers=self.cluster.bootstrap_servers, **(settings | arguments))
        self.clients.append(consumer)
        await consumer.start()
        return consumer

    def state(self) -> str:
        return self.transactions.by_id["t"].state

    def committed(self) -> list[int]:
        """The values in "invoices" that a reader with read_committed sees, from the log itself."""
        partition = self.cluster.partition(*OUTPUT)
        found: dict[int, list[int]] = {}
        seen = []
        for batch, header in zip(partition.batches, stored_headers(partition), strict=True):
            if header.is_control:
                values = found.pop(header.producer_id, [])
                if (header.producer_id, batch.base_offset) not in {(each[0], each[2]) for each in partition.aborted}:
                    seen += values
            else:
                found.setdefault(header.producer_id, []).extend(
                    int(record.value or b"") for record in read_batch(batch.data)
                )
        return seen


def run(body: Callable[[World], Awaitable[None]], *, records: int = 0) -> None:
    """Runs a test with this many records in `orders`, and then closes its clients."""

    async def main() -> None:
        async with FakeCluster() as cluster:
            cluster.create_topic("orders", 1)
            cluster.create_topic("invoices", 1)
            fill(cluster, 0, records)
            world = World(cluster)
            try:
                async with asyncio.timeout(30):
                    await body(world)
            finally:
                for client in world.clients:
                    with contextlib.suppress(KafkaError):
                        if isinstance(client, AsyncProducer):
                            await client.close(timeout=0)
                        else:
                            await client.close(timeout_ms=100)

    asyncio.run(main())


def lose_patience(producer: AsyncProducer) -> None:
    """The current call has waited for as long as `max_block_ms`."""
    for scope in producer._started_transactions().manager._waiting:
        if not scope.expired():
            scope.reschedule(0)


@contextlib.contextmanager
def silent(world: World, producer: AsyncProducer, call: str = "end", *, is_carried_out: bool = True) -> Iterator[None]:
    """The coordinator carries out these calls or not, and its answers are lost. The producer repeats each once."""
    transactions, requests = world.transactions, count(1)
    carry_out = getattr(transactions, call)

    def lose_response(request: Any) -> Any:
        kind = type(carry_out(request)) if is_carried_out else pb.EndTransactionResponse
        if next(requests) % 2 == 0:
            lose_patience(producer)
        return kind(error_code=ErrorCode.REQUEST_TIMED_OUT)

    setattr(transactions, call, lose_response)
    try:
        yield
    finally:
        setattr(transactions, call, carry_out)


async def copy(world: World, consumer: AsyncConsumer, producer: AsyncProducer, count: int) -> int:
    """The plain loop from the documentation, until all records have a copy. Returns how many blocks were
    not committed.
    """
    repeated = 0
    async with asyncio.timeout(20):
        while len(world.committed()) < count:
            async with producer.transaction(consumer) as transaction:
                for records in (await consumer.poll(50, max_records=7)).values():
                    for record in records:
                        await producer.send("invoices", record.value)
            repeated += not transaction.committed
    return repeated


async def until_assigned(consumer: AsyncConsumer) -> None:
    """The consumer knows where it begins."""
    async with asyncio.timeout(10):
        while not consumer.assignment():
            for partition, records in (await consumer.poll(10)).items():
                consumer.seek(partition, records[0].offset)  # what is polled counts as processed
        await consumer.position(INPUT)
