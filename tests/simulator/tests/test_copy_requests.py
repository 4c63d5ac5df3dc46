"""A topic that is a copy, as the SDK sees it in a simulated cluster."""

import asyncio
from collections.abc import Awaitable, Callable

import pytest
from harness.keyed_logs import keyed_batch
from klamm.client import AsyncAdmin, AsyncConsumer, AsyncProducer, ConfigResource, ConfigResourceType, NewTopic
from klamm.client.structs import AbortTransactionSpec
from klamm.operations.transactions import state_of
from klamm.proto.copies import COPY_OF
from klamm.proto.errors import (
    InvalidConfigurationError,
    InvalidRecordError,
    KafkaError,
    KafkaStorageError,
    PolicyViolationError,
    UnsupportedForMessageFormatError,
)
from klamm.proto.identifiers import LeaderEpoch, ProducerEpoch, ProducerId, TopicId, TopicPartition
from klamm.proto.records.batch import filler, set_offset_and_epoch
from klamm.proto.records.transaction_marker import TransactionMarker, encode_marker
from simulator.worlds.cluster import ClusterWorld, simulate

COPY = TopicPartition("t", 0)
FOREIGN_EPOCH = 77


def batch(offset: int, count: int = 1, producer_id: int = -1) -> bytes:
    """Each record has its offset as key and value, and as its time a thousand more."""
    pairs = [(b"%d" % each, b"%d" % each) for each in range(offset, offset + count)]
    producer = {"producer_id": producer_id, "producer_epoch": 3, "sequence": 5, "transactional": True}
    return bytes(
        keyed_batch(pairs, base_offset=offset, leader_epoch=FOREIGN_EPOCH, timestamp=1000 + offset, **producer)
    )


def marker(offset: int, producer_id: int, *, commits: bool) -> bytes:
    ending = TransactionMarker(ProducerId(producer_id), ProducerEpoch(3), LeaderEpoch(FOREIGN_EPOCH), commits)
    data = encode_marker(ending, 1000 + offset)
    set_offset_and_epoch(data, offset, FOREIGN_EPOCH)
    return bytes(data)


class Copy:
    def __init__(self, world: ClusterWorld, admin: AsyncAdmin, topic_id: TopicId) -> None:
        self.world, self.admin, self.topic_id = world, admin, topic_id

    async def append(self, expected_end: int, *batches: bytes, start_offset: int = 0) -> int:
        data = b"".join(batches)
        return await self.admin.append_copy(COPY, self.topic_id, expected_end, data, start_offset=start_offset)

    def consumer(self, group_id: str | None = None) -> AsyncConsumer:
        return AsyncConsumer(
            bootstrap_servers=self.world.bootstrap_servers,
            group_id=group_id,
            isolation_level="read_committed",
            auto_offset_reset="earliest",
        )

    async def read(self, group_id: str | None = None) -> list[int]:
        async with self.consumer(group_id) as consumer:
            consumer.assign([COPY])
            offsets: list[int] = []
            while records := (await consumer.getmany(timeout_ms=2000)).get(COPY):
                offsets += [record.offset for record in records]
                assert all(record.value == b"%d" % record.offset for record in records)
            return offsets

    async def set_source(self, source: str | None) -> None:
        await self.admin.alter_configs([ConfigResource(ConfigResourceType.TOPIC, "t", {COPY_OF: source})])
        await asyncio.sleep(0.1)  # for the brokers to learn it, in simulated time

    async def restart_brokers(self) -> None:
        for broker in self.world.brokers.values():
            broker.kill()
            broker.start()
        await self.world.until(lambda: all(each.serving for each in self.world.brokers.values()), "they start")


def play(story: Callable[[Copy], Awaitable[None]], brokers: int = 1, **settings: str) -> None:
    async def client(world: ClusterWorld) -> None:
        async with AsyncAdmin(bootstrap_servers=world.bootstrap_servers, request_timeout_ms=10_000) as admin:
            configs = {COPY_OF: "source", **{key.replace("_", "."): value for key, value in settings.items()}}
            [created] = await admin.create_topics([NewTopic("t", 1, brokers, topic_configs=configs)])
            await story(Copy(world, admin, created.topic_id))

    async def main(world: ClusterWorld) -> None:
        world.broker_properties["log.retention.check.interval.ms"] = "500"
        world.start()
        await world.until(lambda: all(broker.serving for broker in world.brokers.values()), "the brokers start")
        await world.client("copier", 1).run(lambda: world.loop.create_task(client(world)))
        assert not world.failures

    simulate(1, main, controllers=1, brokers=brokers)


@pytest.mark.rules("48")
def test_batches_keep_their_offsets_and_a_retry_doubles_nothing() -> None:
    async def story(copy: Copy) -> None:
        first = batch(0, 3), batch(5, 2), batch(7, 2, 0), marker(9, 0, commits=False), filler(10, 12, FOREIGN_EPOCH)
        assert [await copy.append(0, *first), await copy.append(0, *first), await copy.append(-1)] == [12, 12, 12]
        assert await copy.read("group") == [0, 1, 2, 5, 6]
        far = batch(22 + 2**31), batch(2**33 - 2), batch(2**33)  # neither a flipped bit nor a damaged tail
        assert await copy.append(12, batch(20, 1, 0), marker(21, 0, commits=True), *far) == 2**33 + 1
        await copy.restart_brokers()
        assert await copy.read("group") == [20, 22 + 2**31, 2**33 - 2, 2**33]
        async with copy.consumer() as consumer:
            found = (await consumer.offsets_for_times({COPY: 1003}))[COPY]
            assert found is not None and found.offset == 5
        damaged = batch(2**34)[:-1] + b"?"
        for wrong in (damaged, batch(2**34)[:-1], batch(2**33), batch(2**33 + 1, 2), batch(2**62)):
            with pytest.raises(InvalidRecordError):
                await copy.append(2**33 + 1, batch(2**33 + 1), wrong)
        with pytest.raises(UnsupportedForMessageFormatError):
            await copy.append(2**33 + 1, bytes(16) + b"\1" + bytes(50))
        copy.world.brokers[1].disk.capacity = copy.world.brokers[1].disk.used
        with pytest.raises(KafkaStorageError):
            await copy.append(2**33 + 1, batch(2**33 + 1))
        assert await copy.append(-1) == 2**33 + 1

    play(story, retention_ms="1", max_message_bytes="10", segment_bytes="300")


@pytest.mark.rules("48")
@pytest.mark.job("recovery", keep=1)
@pytest.mark.parametrize("start", [24, 5 * 2**31, 2**40])
def test_a_copy_jumps_to_the_start_of_its_source(start: int) -> None:
    async def story(copy: Copy) -> None:
        assert await copy.append(0, start_offset=7) == 7
        assert await copy.append(7, batch(7, 2, 0)) == 9  # its marker is among the offsets that are left out
        assert await copy.append(9, batch(start - 4, 6), start_offset=start) == start + 2
        for _ in range(2):
            assert await copy.read() == [start, start + 1]
            async with copy.consumer() as consumer:
                found = (await consumer.offsets_for_times({COPY: 0}))[COPY]
                assert found is not None and found.offset == start
            await copy.restart_brokers()
        assert await copy.admin.delete_records({COPY: start + 1}) == {COPY: start + 1}

    play(story, 2, cleanup_policy="compact")


@pytest.mark.rules("48")
def test_a_new_producer_is_not_mistaken_for_a_copied_one() -> None:
    async def story(copy: Copy) -> None:
        # Kafka's first producers. With one of their ids, the first record of a new one would look like a retry.
        theirs = [
            bytes(keyed_batch([(None, b"%d" % each)], base_offset=each, producer_id=each, producer_epoch=0, sequence=0))
            for each in range(50)
        ]
        assert await copy.append(0, *theirs) == 50
        await copy.set_source(None)
        async with AsyncProducer(bootstrap_servers=copy.world.bootstrap_servers) as producer:
            assert (await producer.send_and_wait("t", b"50")).offset == 50
        assert await copy.read() == list(range(51))

    play(story, retention_ms="-1")


@pytest.mark.rules("48")
def test_nobody_else_writes_to_a_copy_until_it_is_promoted() -> None:
    async def story(copy: Copy) -> None:
        admin, servers = copy.admin, copy.world.bootstrap_servers
        await admin.ensure_delays("t")
        for transactional_id, delay in ((None, None), ("id", None), (None, 5)):
            async with AsyncProducer(bootstrap_servers=servers, transactional_id=transactional_id) as producer:
                with pytest.raises(KafkaError, match="klamm migrate promote t"):
                    if transactional_id:
                        await producer.begin_transaction()
                    await producer.send_and_wait("t", b"0", delay=delay)
        await admin.abort_transaction(AbortTransactionSpec(COPY, 5, 0, 0))  # as a coordinator would after the refusal
        assert await copy.append(0, batch(0, 1, 0), marker(1, 0, commits=True), batch(2, 1, 0), batch(3)) == 4
        assert await copy.read() == [0]
        [open_one] = await admin.list_open_transactions()
        assert state_of(open_one) == "copied" and (await admin.describe_topics(["t"]))[0].is_copy
        await admin.abort_transaction(open_one.abort_spec)
        with pytest.raises(InvalidConfigurationError):
            await copy.set_source("another")
        await copy.set_source(None)
        with pytest.raises(InvalidConfigurationError):
            await copy.set_source("source")
        with pytest.raises(PolicyViolationError):
            await copy.append(5, batch(5))
        async with AsyncProducer(bootstrap_servers=servers) as producer:
            await producer.send_and_wait("t", b"5")
        assert await copy.read() == [0, 3, 5]
        assert not (await admin.describe_topics(["t"]))[0].is_copy
        foreign, own = sorted(each.producer_id for each in (await admin.describe_producers([COPY]))[COPY])
        assert foreign == 0 and 2**32 <= own < 2**53

    play(story, retention_ms="-1")
