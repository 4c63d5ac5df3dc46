"""Clients that write in transactions: the SDK's producer and aiokafka's, which speaks the older protocol.

Each writes a few records to some partitions, often commits an offset with them, and ends the transaction, mostly with a
commit. The ledger has what it asked for and what it was told. When a process crashes, its successor has the same
transactional id, and so takes over from it.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable
from functools import partial
from random import Random
from typing import Any, Final

from aiokafka import TopicPartition as KafkaTopicPartition
from aiokafka.errors import IllegalOperation
from aiokafka.errors import KafkaError as ForeignError
from aiokafka.structs import OffsetAndMetadata as KafkaOffsetAndMetadata
from klamm.client import AsyncProducer, ProducerFencedError, TopicPartition
from klamm.client.structs import ConsumerGroupMetadata, OffsetAndMetadata
from klamm.proto.errors import KafkaError
from simulator.kafka_clients import KafkaProducer, client_options, random_of, running_client
from simulator.ledger import Place, Send, Transaction
from simulator.worlds.cluster import ClusterWorld

GROUP: Final = "transactional"
TOPICS: Final = ("t", "t", "compacted")
TIMEOUTS_MS: Final = (1_500, 4_000)
_PAUSES_S: Final = (0.05, 0.5, 1.5)

type Acked = Callable[[Any], None]
type Write = Callable[[str, bytes, bytes, Acked], Awaitable[None]]
"""Sends a value with a key to a topic, and has the callback called with the record's metadata when it is acked."""


class Writer:
    """What the clients of both protocols do in a transaction."""

    def __init__(self, world: ClusterWorld, name: str) -> None:
        self.world = world
        self.name = name
        self.transactional_id = name.rstrip("'")  # a successor has another apostrophe
        self.random: Random = random_of(world, name)
        self._place = Place(TOPICS[0], 0)

    async def write(self, transaction: Transaction, write: Write) -> None:
        """Sends some records, without waiting for their acks."""
        ledger, random = self.world.ledger, self.random
        for number in range(random.choice((1, 1, 3))):
            topic = random.choice(TOPICS)
            key = b"k%d" % random.randrange(8)
            value = f"{transaction.name}={number}".encode()
            send = ledger.sent_in(transaction, self.name, Place(topic, -1), value, key)
            await write(topic, value, key, partial(self._acked, send))

    def _acked(self, send: Send, record: Any) -> None:
        self.world.ledger.acked(send, record.partition, record.offset)

    async def pause(self) -> None:
        await asyncio.sleep(self.random.choice(_PAUSES_S))


async def transactional_producer(world: ClusterWorld, name: str, stop: asyncio.Event) -> None:
    """The SDK's producer. It is closed, and not replaced, when another one has taken over its transactional id."""
    writer = Writer(world, name)
    while not stop.is_set():
        producer = AsyncProducer(
            bootstrap_servers=world.bootstrap_servers, linger_ms=1, transactional_id=writer.transactional_id,
            transaction_timeout_ms=writer.random.choice(TIMEOUTS_MS), max_block_ms=20_000,
        )  # fmt: skip
        await producer.start()
        try:
            while not stop.is_set():
                await _transact(writer, producer)
                await writer.pause()
        except ProducerFencedError:
            pass  # the process that has taken over goes on
        finally:
            await producer.close(60)


async def _transact(writer: Writer, producer: AsyncProducer) -> None:
    """One transaction. :raises ProducerFencedError: another producer has taken over."""
    ledger, random = writer.world.ledger, writer.random
    try:
        await producer.begin_transaction()
    except ProducerFencedError:
        raise
    except KafkaError:
        return
    transaction = ledger.begins(writer.transactional_id)
    commits = random.random() < 0.8

    async def send(topic: str, value: bytes, key: bytes, acked: Acked) -> None:
        (await producer.send(topic, value, key)).add_callback(acked)

    try:
        await writer.write(transaction, send)
        if random.random() < 0.5:
            offsets = {TopicPartition("t", 0): OffsetAndMetadata(len(ledger.transactions), transaction.name)}
            await producer.send_offsets_to_transaction(offsets, ConsumerGroupMetadata(GROUP))
            transaction.offsets[Place("t", 0)] = len(ledger.transactions)
        ledger.asks(transaction, commits=commits)
        await (producer.commit_transaction() if commits else producer.abort_transaction())
        transaction.confirmed = commits
    except ProducerFencedError:
        raise
    except KafkaError:
        await _abort(transaction, producer)


async def _abort(transaction: Transaction, producer: AsyncProducer) -> None:
    """Ends a transaction that has failed. The next `begin_transaction` does so if this fails, too."""
    try:
        is_aborted = await producer.abort_transaction()
    except ProducerFencedError:
        raise
    except KafkaError:
        return
    transaction.confirmed = is_aborted is False


async def kafka_transactional_producer(world: ClusterWorld, name: str, stop: asyncio.Event) -> None:
    """aiokafka's producer. After any failure a new one takes over, which ends what the last one has left."""
    writer = Writer(world, name)
    options = client_options(world, name) | {
        "transactional_id": writer.transactional_id,
        "transaction_timeout_ms": writer.random.choice(TIMEOUTS_MS),
    }
    while not stop.is_set():
        async with running_client(lambda: KafkaProducer(**options), stop) as producer:
            while producer is not None and not stop.is_set() and await _kafka_transact(writer, producer):
                await writer.pause()


async def _kafka_transact(writer: Writer, producer: KafkaProducer) -> bool:
    """One transaction. False: the producer cannot be used any more."""
    ledger, random = writer.world.ledger, writer.random
    transaction = ledger.begins(writer.transactional_id)
    commits = random.random() < 0.8

    async def send(topic: str, value: bytes, key: bytes, acked: Acked) -> None:
        # Without its own timestamp the record would get the real machine's time.
        future = await producer.send(topic, value, key, timestamp_ms=int(time.time() * 1000))
        future.add_done_callback(lambda done: acked(done.result()) if done.exception() is None else None)

    try:
        await producer.begin_transaction()
        await writer.write(transaction, send)
        if random.random() < 0.5:
            offset = KafkaOffsetAndMetadata(len(ledger.transactions), transaction.name)
            await producer.send_offsets_to_transaction({KafkaTopicPartition("t", 0): offset}, GROUP)
            transaction.offsets[Place("t", 0)] = offset.offset
        ledger.asks(transaction, commits=commits)
        await (producer.commit_transaction() if commits else producer.abort_transaction())
    except ForeignError, IllegalOperation, AssertionError:  # an error has come in between
        return False
    transaction.confirmed = commits
    return True
