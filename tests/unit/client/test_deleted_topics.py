"""A deleted topic does not hold up the commits of a transaction or a service on their other topics."""

import asyncio
from unittest.mock import patch

import pytest
from harness.fake_controllers import until
from harness.fake_orders import fill
from harness.sdk_transactions import INPUT, World, run
from klamm.client import ConsumerRecord, TopicPartition, TransactionAbortableError

pytestmark = pytest.mark.job("slow")

OTHER = TopicPartition("other", 0)


@pytest.mark.parametrize("is_created_again", [False, True])
def test_a_transaction_that_has_read_a_deleted_topic_is_aborted(is_created_again: bool) -> None:
    async def body(world: World) -> None:
        producer = await world.producer()
        consumer = await world.consumer("orders", group_id="g")
        with pytest.raises(TransactionAbortableError, match="orders-0 was deleted"):
            async with producer.transaction(consumer):
                await producer.send("invoices", (await consumer.getone()).value)
                world.cluster.delete_topic("orders")
                if is_created_again:
                    world.cluster.create_topic("orders", 1)
        assert world.committed() == []

    run(body, records=1)


@pytest.mark.parametrize("partition", [OTHER, TopicPartition("orders", 1)])
def test_a_given_offset_of_a_missing_partition_aborts_the_transaction(partition: TopicPartition) -> None:
    async def body(world: World) -> None:
        producer = await world.producer()
        await producer.begin_transaction()
        with pytest.raises(TransactionAbortableError, match=f"{partition} was deleted"):
            await producer.send_offsets_to_transaction({INPUT: 1, partition: 1}, "g")

    run(body)


def test_a_transaction_waits_for_brokers_that_do_not_know_a_new_topic_yet() -> None:
    async def body(world: World) -> None:
        producer = await world.producer()
        consumer = await world.consumer("orders", group_id="g")
        cluster = world.cluster
        async with producer.transaction(consumer) as transaction:
            await producer.send_and_wait("invoices", (await consumer.getone()).value)
            orders = cluster.topics.pop("orders")

            async def catch_up() -> None:
                await until(lambda: "orders" in producer._core.cluster.cache.topic_errors)
                cluster.topics["orders"] = orders

            catching_up = asyncio.create_task(catch_up())
        await catching_up
        assert transaction.committed

    run(body, records=1)


@pytest.mark.parametrize("concurrency", [1, 50])
@pytest.mark.parametrize("transactional_id", ["t", None])
def test_a_service_goes_on_with_its_other_topic(transactional_id: str | None, concurrency: int) -> None:
    async def body(world: World) -> None:
        world.cluster.create_topic("other", 1)
        writer = await world.producer(transactional_id=None)
        await writer.send_and_wait("other", b"-1")
        producer = await world.producer(transactional_id=transactional_id)
        consumer = await world.consumer("orders", group_id="g")
        await consumer.unsubscribe()
        consumer.assign([INPUT, OTHER])  # so no rebalance takes the deleted partition away

        async def handle(record: ConsumerRecord) -> None:
            await producer.send("invoices", record.value)
            if record.topic == "other":
                world.cluster.delete_topic("other")
                await writer.send_and_wait("orders", b"0")

        service = asyncio.create_task(consumer.run(handle, producer, concurrency=concurrency))
        await until(lambda: world.cluster.groups.offsets.get(("g", *INPUT), (0,))[0] == 1)
        consumer.wakeup()
        await service
        if transactional_id is not None:
            assert world.committed() == [0]

    run(body)


def test_a_service_notices_the_deletion_of_a_topic_that_it_does_not_fetch() -> None:
    async def body(world: World) -> None:
        world.cluster.create_topic("other", 1)
        writer = await world.producer(transactional_id=None)
        await writer.send_and_wait("other", b"-1")
        producer = await world.producer()
        consumer = await world.consumer("orders", group_id="g")
        await consumer.unsubscribe()
        consumer.assign([INPUT, OTHER])

        async def handle(record: ConsumerRecord) -> None:
            await producer.send("invoices", record.value)
            if record.topic == "other":
                world.cluster.delete_topic("other")
                await writer.send_and_wait("orders", b"0")

        # With a backlog, the buffer of a partition is full, so no failed fetch makes the consumer ask for metadata.
        with patch.object(consumer._core.fetcher._metadata, "want"):
            service = asyncio.create_task(consumer.run(handle, producer, concurrency=50))
            await until(lambda: world.committed() == [0])
        consumer.wakeup()
        await service

    run(body)


@pytest.mark.parametrize("concurrency", [1, 50])
@pytest.mark.parametrize("transactional_id", ["t", None])
def test_a_service_starts_although_a_topic_was_deleted_before_its_first_commit(
    transactional_id: str | None, concurrency: int
) -> None:
    async def body(world: World) -> None:
        world.cluster.create_topic("other", 1)
        producer = await world.producer(transactional_id=transactional_id)
        consumer = await world.consumer("orders", group_id="g", auto_offset_reset="latest")
        await consumer.unsubscribe()
        consumer.assign([INPUT, OTHER])
        for partition in (INPUT, OTHER):
            await consumer.position(partition)
        world.cluster.delete_topic("other")
        fill(world.cluster, 0, 1)
        service = asyncio.create_task(consumer.run(lambda _: asyncio.sleep(0), producer, concurrency=concurrency))
        await until(lambda: world.cluster.groups.offsets.get(("g", *INPUT), (0,))[0] == 1)
        consumer.wakeup()
        await service

    run(body)
