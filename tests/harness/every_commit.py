"""Commits one thing of each kind through the SDK, in a real or a simulated cluster."""

from klamm.client import (
    AsyncAdmin,
    AsyncConsumer,
    AsyncProducer,
    AsyncShareConsumer,
    ConfigResource,
    NewTopic,
    TopicPartition,
)

PARTITIONS = 3
"""With three brokers, some of them are led by another broker than the coordinators."""


async def commit_one_of_each_kind(servers: str) -> None:
    """A transaction, an offset and accepted jobs, all with three replicas."""
    async with AsyncAdmin(bootstrap_servers=servers) as admin:
        await admin.create_topics([NewTopic("slow", PARTITIONS, 3)])
    async with AsyncProducer(bootstrap_servers=servers, transactional_id="slow") as producer:
        await producer.begin_transaction()
        for number in range(PARTITIONS):
            await producer.send("slow", b"job", partition=number)
        await producer.commit_transaction()
    async with AsyncConsumer(
        "slow",
        bootstrap_servers=servers,
        group_id="readers",
        auto_offset_reset="earliest",
        enable_auto_commit=False,
        isolation_level="read_committed",
    ) as consumer:
        read: set[TopicPartition] = set()
        while len(read) < PARTITIONS:
            read.update(await consumer.poll(1_000))
        await consumer.commit()
        assert await consumer.committed(TopicPartition("slow", 0))
    async with AsyncAdmin(bootstrap_servers=servers) as admin:
        await admin.alter_configs([ConfigResource("GROUP", "workers", {"share.auto.offset.reset": "earliest"})])
    async with AsyncShareConsumer("slow", bootstrap_servers=servers, group_id="workers") as worker:
        for _ in range(PARTITIONS):
            await (await anext(worker)).accept()
