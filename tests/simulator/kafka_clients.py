"""Clients of Kafka's protocol: aiokafka's producer and consumer, each in its own simulated process.

They write the cluster's answers into the ledger. A send that aiokafka refused has failed; any other send without an ack
may have happened. After an error from which aiokafka does not recover, they create a new producer or consumer, as a
careful program does. Start them in a process: `process.run(lambda: loop.create_task(kafka_producer(...)))`.
"""

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from contextlib import asynccontextmanager
from random import Random
from typing import Any, Final, Protocol

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, ConsumerRebalanceListener, TopicPartition
from aiokafka.coordinator.assignors.range import RangePartitionAssignor
from aiokafka.coordinator.assignors.roundrobin import RoundRobinPartitionAssignor
from aiokafka.errors import CorruptRecordException, IllegalStateError, KafkaError
from simulator.ledger import Place, Send
from simulator.worlds.cluster import ClusterWorld

KEYS: Final = 8
REQUEST_TIMEOUT_MS: Final = 4_000
SESSION_TIMEOUT_MS: Final = 6_000
_POLL_MS: Final = 200
_AGAIN_S: Final = 0.2
_STOP_S: Final = 120
_STRATEGIES: Final = (RangePartitionAssignor, RoundRobinPartitionAssignor)


class _Client(Protocol):
    async def start(self) -> None: ...

    async def stop(self) -> None: ...


class KafkaProducer(AIOKafkaProducer):  # type: ignore[misc]
    def __del__(self) -> None:
        """Does not complain when the client was killed without closing it."""


class _Consumer(AIOKafkaConsumer):  # type: ignore[misc]
    def __del__(self) -> None:
        """As in the producer."""


async def kafka_producer(
    world: ClusterWorld, name: str, topic: str, stop: asyncio.Event, *, strong: bool = True
) -> None:
    """Bursts of records with a few keys until `stop`, then waits until each is acked or given up.

    `strong` is acks=all and idempotent, otherwise acks=1.
    """
    random = random_of(world, name)
    options = client_options(world, name) | {
        "acks": "all" if strong else 1,
        "enable_idempotence": strong,
        "linger_ms": random.choice((0, 0, 5)),
        "compression_type": random.choice((None, None, "gzip", "snappy", "lz4", "zstd")),
    }
    while not stop.is_set():
        async with running_client(lambda: KafkaProducer(**options), stop) as producer:
            failures: list[BaseException] = []
            while producer is not None and not stop.is_set() and not failures:
                for _ in range(random.choice((1, 1, 3, 10))):
                    await _send(world, producer, name, topic, random, strong, failures)
                await asyncio.sleep(random.choice((0.005, 0.05, 0.2, 0.5)))


async def _send(
    world: ClusterWorld,
    producer: KafkaProducer,
    name: str,
    topic: str,
    random: Random,
    strong: bool,
    failures: list[BaseException],
) -> None:
    key = b"k%d" % random.randrange(KEYS)
    value = b"%s-%d" % (name.encode(), len(world.ledger.sends))
    send = world.ledger.sent(name, Place(topic, -1), value, key, strong=strong)
    try:
        # Without its own timestamp the record would get the real machine's time.
        future = await producer.send(topic, value, key, timestamp_ms=int(time.time() * 1000))
    except KafkaError as error:
        world.ledger.failed(send, repr(error))  # the producer did not accept it
        return
    future.add_done_callback(lambda done: _record_outcome(world, send, done, failures))


def _record_outcome(world: ClusterWorld, send: Send, done: asyncio.Future[Any], failures: list[BaseException]) -> None:
    error = done.exception()
    if error is None:
        world.ledger.acked(send, done.result().partition, done.result().offset)
    else:
        failures.append(error)  # aiokafka leaves a gap in its sequence numbers after a batch that it gave up


async def kafka_assigned_consumer(
    world: ClusterWorld, name: str, topic: str, partition: int, stop: asyncio.Event, *, read_committed: bool = False
) -> None:
    """Reads one partition from its beginning until `stop`, and continues at its position after errors."""
    options = client_options(world, name) | {
        "auto_offset_reset": "earliest",
        "enable_auto_commit": False,
        "isolation_level": "read_committed" if read_committed else "read_uncommitted",
    }
    assigned = TopicPartition(topic, partition)
    next_offset: int | None = None
    while not stop.is_set():
        async with running_client(lambda: _Consumer(**options), stop) as consumer:
            if consumer is None:
                return
            consumer.assign([assigned])
            if next_offset is not None:
                consumer.seek(assigned, next_offset)
            while not stop.is_set():
                try:
                    polled = await _poll(world, consumer, name, read_committed=read_committed)
                except KafkaError:
                    break
                next_offset = polled.get(Place(topic, partition), next_offset)


async def kafka_group_member(
    world: ClusterWorld, name: str, group: str, topics: Iterable[str], stop: asyncio.Event
) -> None:
    """A member of a classic group that commits its position from time to time, until `stop`."""
    random = random_of(world, name)
    options = client_options(world, name) | {
        "group_id": group,
        "auto_offset_reset": "earliest",
        "enable_auto_commit": False,
        "session_timeout_ms": SESSION_TIMEOUT_MS,
        "heartbeat_interval_ms": 500,
        # One for the whole group. aiokafka joins once for each strategy, each time with other metadata, so members with
        # two of them start one rebalance after another.
        "partition_assignment_strategy": [random_of(world, group).choice(_STRATEGIES)],
    }
    while not stop.is_set():
        async with running_client(lambda: _Consumer(**options), stop) as consumer:
            if consumer is None:
                return
            ownership = _Ownership(world, group, name, consumer)
            consumer.subscribe(list(topics), listener=ownership)
            try:
                await _take_part(world, name, group, consumer, ownership, random, stop)
            finally:
                ownership.give_up()


async def _take_part(
    world: ClusterWorld,
    name: str,
    group: str,
    consumer: _Consumer,
    ownership: _Ownership,
    random: Random,
    stop: asyncio.Event,
) -> None:
    """Polls and commits until `stop`, or until the consumer is no longer usable."""
    while not stop.is_set():
        try:
            polled = await _poll(world, consumer, name)
        except KafkaError:
            return
        ownership.next_offsets.update({place: at for place, at in polled.items() if place in ownership.held})
        if ownership.next_offsets and random.random() < 0.3:
            await _commit(world, consumer, group, name, dict(ownership.next_offsets))


async def _commit(
    world: ClusterWorld, consumer: _Consumer, group: str, name: str, offsets: Mapping[Place, int]
) -> None:
    began_s = world.loop.time()
    try:
        await consumer.commit({TopicPartition(*place): offset for place, offset in offsets.items()})
    except KafkaError, IllegalStateError:
        return  # removed from the group, or the outcome is unknown
    world.ledger.committed(group, name, offsets, began_s)


class _Ownership(ConsumerRebalanceListener):  # type: ignore[misc]
    """Writes a member's partitions to the ledger. With eager rebalancing, each rebalance first revokes all of them."""

    def __init__(self, world: ClusterWorld, group: str, name: str, consumer: _Consumer) -> None:
        self._world, self._group, self._name, self._consumer = world, group, name, consumer
        self.held: frozenset[Place] = frozenset()
        self.next_offsets: dict[Place, int] = {}

    def on_partitions_revoked(self, revoked: Iterable[TopicPartition]) -> None:
        self.give_up()

    def on_partitions_assigned(self, assigned: Iterable[TopicPartition]) -> None:
        self._hold(frozenset(Place(each.topic, each.partition) for each in assigned))

    def give_up(self) -> None:
        """Notes that the member owns nothing. aiokafka does not call the listener when a consumer stops."""
        if self.held:
            self._hold(frozenset())

    def _hold(self, places: frozenset[Place]) -> None:
        self.held = places
        self.next_offsets.clear()
        self._world.ledger.owns(self._group, self._name, places, self._consumer._coordinator.generation)


async def _poll(
    world: ClusterWorld, consumer: _Consumer, name: str, *, read_committed: bool = False
) -> dict[Place, int]:
    """Returns the offsets after the records that were read. :raises KafkaError: the consumer cannot continue."""
    behind: dict[Place, int] = {}
    try:
        polled = await consumer.getmany(timeout_ms=_POLL_MS)
    except CorruptRecordException as error:
        raise AssertionError(f"{name} was given a record that is corrupt") from error
    for partition, records in polled.items():
        place = Place(partition.topic, partition.partition)
        for record in records:
            world.ledger.polled(name, place, record.offset, record.value, record.key, read_committed=read_committed)
            behind[place] = record.offset + 1
    return behind


@asynccontextmanager
async def running_client[ClientT: _Client](
    make: Callable[[], ClientT], stop: asyncio.Event
) -> AsyncIterator[ClientT | None]:
    """Starts a client that has found the cluster; yields None if `stop` came first."""
    client: ClientT | None = None
    while client is None and not stop.is_set():
        client = make()
        try:
            await client.start()
        except KafkaError:
            await _stop(client)
            client = None
            await asyncio.sleep(_AGAIN_S)
    try:
        yield client
    finally:
        if client is not None:
            await _stop(client)


async def _stop(client: _Client) -> None:
    try:
        # aiokafka's consumer waits for ever in stop() if a rebalance ends in that moment: its fetcher, which just then
        # cancels its own requests, takes the cancellation of itself for one of theirs. A second one gets through.
        async with asyncio.timeout(_STOP_S):
            await client.stop()
    except KafkaError:
        pass  # nobody receives its last messages
    except TimeoutError:
        if not isinstance(client, _Consumer):
            raise


def client_options(world: ClusterWorld, name: str) -> dict[str, Any]:
    return {
        "bootstrap_servers": world.kafka_bootstrap_servers,
        "client_id": name,
        "request_timeout_ms": REQUEST_TIMEOUT_MS,
        "metadata_max_age_ms": 10_000,
    }


def random_of(world: ClusterWorld, name: str) -> Random:
    return Random(f"{world.seed} {name}")
