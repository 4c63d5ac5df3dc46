"""A restore or a failover can lose the newest schemas, whose ids a running producer still knows."""

import asyncio
from collections.abc import Iterator
from typing import Any

import pytest
from confluent_kafka.serialization import StringSerializer
from harness.fake_broker import FakeCluster
from harness.serialization import canned_registry
from klamm.client import AsyncProducer, Producer, SchemaRegistryError
from klamm.schemas import Registry

pytestmark = pytest.mark.job("slow")

SCHEMA = r'{"subject": "orders-value", "id": 1, "version": 1, "schema": "\"string\""}'


def avro_serializer(to_avro: Any = None) -> Any:
    """The imports need packages that the quick tests do not install."""
    from confluent_kafka.schema_registry import SchemaRegistryClient
    from confluent_kafka.schema_registry.avro import AvroSerializer

    return AvroSerializer(SchemaRegistryClient.new_client({"url": "mock://"}), '"string"', to_avro)


@pytest.fixture(params=["klamm", "confluent"])
def with_schemas(request: pytest.FixtureRequest) -> Iterator[dict[str, Any]]:
    if request.param == "confluent":
        yield {"value_serializer": avro_serializer()}
        return
    with canned_registry(200, SCHEMA) as url:
        yield {"value_type": str, "value_schema": "latest", "registry": Registry(url)}


def restore(cluster: FakeCluster) -> None:
    """The restored cluster has the same addresses and topic ids, and higher leader epochs."""
    cluster.cluster_id = "restored"
    cluster.move_leader("orders", 0, to=0)


async def test_a_producer_with_schema_ids_follows_a_new_leader_but_not_a_new_cluster(with_schemas: Any) -> None:
    async with FakeCluster() as cluster:
        [partition] = cluster.create_topic("orders")
        async with AsyncProducer(bootstrap_servers=cluster.bootstrap_servers, **with_schemas) as producer:
            await producer.send_and_wait("orders", "tea")
            cluster.move_leader("orders", 0, to=1)
            await producer.send_and_wait("orders", "milk")
            restore(cluster)
            for item in ("rice", "salt"):
                with pytest.raises(SchemaRegistryError):
                    await producer.send_and_wait("orders", item)
        assert partition.end_offset == 2


async def test_any_other_producer_follows_a_new_cluster() -> None:
    async with FakeCluster() as cluster:
        [partition] = cluster.create_topic("orders")
        cluster.create_topic("refunds")
        servers = cluster.bootstrap_servers
        async with AsyncProducer(bootstrap_servers=servers, value_serializer=StringSerializer()) as producer:
            await producer.send_and_wait("orders", "tea")
            restore(cluster)
            await producer.send_and_wait("refunds", "tea")  # which needs metadata, and so shows the new id
            await producer.send_and_wait("orders", "milk")
        assert partition.end_offset == 2


@pytest.mark.parametrize("is_blocking", [False, True], ids=["asyncio", "blocking"])
async def test_a_restore_just_after_the_first_schema_was_registered_is_noticed(is_blocking: bool) -> None:
    def send_blocking(**arguments: Any) -> None:
        with Producer(**arguments) as producer:
            producer.send("orders", "tea").get()

    async def send(**arguments: Any) -> None:
        async with AsyncProducer(**arguments) as producer:
            await producer.send_and_wait("orders", "tea")

    async with FakeCluster() as cluster:
        [partition] = cluster.create_topic("orders")

        def to_avro(value: str, _: object) -> Any:
            restore(cluster)
            return value

        serializer = avro_serializer(to_avro)
        arguments = {"bootstrap_servers": cluster.bootstrap_servers, "value_serializer": serializer}
        with pytest.raises(SchemaRegistryError):
            await (asyncio.to_thread(send_blocking, **arguments) if is_blocking else send(**arguments))
        assert partition.end_offset == 0
