"""What Kafka's client libraries tell their users after a transaction that took too long."""

from __future__ import annotations

import asyncio

import pytest
from aiokafka import AIOKafkaProducer
from aiokafka.errors import ProducerFenced
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from harness.waiting import wait_for
from kafka import KafkaProducer
from kafka.errors import ProducerFencedError
from klamm.client import Admin
from klamm.deploy.local import LocalCluster

pytestmark = pytest.mark.integration

TIMEOUT_MS = 2_000
"""Long enough for the first record on a busy machine."""


def test_t26_each_library_says_whether_its_producer_can_go_on(plain_cluster: LocalCluster, name: str) -> None:
    """confluent-kafka aborts and goes on. The others cannot, and raise the error that their users know from Kafka."""
    asyncio.run(_commit_too_late(plain_cluster, name))


async def _commit_too_late(cluster: LocalCluster, name: str) -> None:
    """All three wait for the same time-out."""
    servers = cluster.kafka_bootstrap_servers
    confluent = Producer(
        {
            "bootstrap.servers": servers,
            "transactional.id": f"{name}-confluent-kafka",
            "transaction.timeout.ms": TIMEOUT_MS,
            "message.timeout.ms": TIMEOUT_MS,
        }
    )
    python = KafkaProducer(
        bootstrap_servers=servers, transactional_id=f"{name}-kafka-python", transaction_timeout_ms=TIMEOUT_MS
    )
    aio = AIOKafkaProducer(
        bootstrap_servers=servers, transactional_id=f"{name}-aiokafka", transaction_timeout_ms=TIMEOUT_MS
    )
    confluent.init_transactions()
    python.init_transactions()
    await aio.start()

    confluent.begin_transaction()
    confluent.produce(name, b"late")
    assert confluent.flush(30) == 0
    python.begin_transaction()
    python.send(name, b"late").get(timeout=30)
    await aio.begin_transaction()
    await aio.send_and_wait(name, b"late")
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        wait_for(lambda: len(admin.list_transactions(["CompleteAbort"], transactional_id_pattern=f"{name}-.*")) == 3)

    confluent.produce(name, b"too late")
    with pytest.raises(KafkaException) as raised:
        confluent.commit_transaction()
    assert raised.value.args[0].txn_requires_abort()
    confluent.abort_transaction()
    confluent.begin_transaction()
    confluent.produce(name, b"in time")
    confluent.commit_transaction()
    with pytest.raises(ProducerFencedError):
        python.commit_transaction()
    python.close(timeout=0)
    with pytest.raises(ProducerFenced):
        await aio.commit_transaction()
    await aio.stop()


def test_t38_after_its_abort_a_producer_of_librdkafka_has_the_epoch_that_the_time_out_has_raised(
    cluster: LocalCluster, name: str
) -> None:
    """Otherwise every later transaction fails that begins with offsets, for which librdkafka asks for no new epoch."""
    servers = cluster.kafka_bootstrap_servers
    consumer = Consumer({"bootstrap.servers": servers, "group.id": name})
    producer = Producer({"bootstrap.servers": servers, "transactional.id": name, "transaction.timeout.ms": TIMEOUT_MS})
    offsets, group = [TopicPartition(name, 0, 1)], consumer.consumer_group_metadata()
    producer.init_transactions()
    producer.begin_transaction()
    producer.produce(name, b"late")
    assert producer.flush(30) == 0
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        wait_for(lambda: admin.list_transactions(["CompleteAbort"], transactional_id_pattern=name))
    with pytest.raises(KafkaException) as raised:
        producer.send_offsets_to_transaction(offsets, group)
    assert raised.value.args[0].txn_requires_abort()
    producer.abort_transaction()

    producer.begin_transaction()
    producer.send_offsets_to_transaction(offsets, group)
    producer.commit_transaction()
    assert [each.offset for each in consumer.committed(offsets, timeout=30)] == [1]
    consumer.close()


def test_t23_a_producer_of_librdkafka_that_was_replaced_stops_permanently(servers: str, name: str) -> None:
    """Even if its successor has written nothing yet."""
    config = {"bootstrap.servers": servers, "transactional.id": name}
    producer, successor = Producer(config), Producer(config)
    producer.init_transactions()
    producer.begin_transaction()
    producer.produce(name, b"first")
    assert producer.flush(30) == 0
    successor.init_transactions()
    producer.produce(name, b"second")
    with pytest.raises(KafkaException) as raised:
        producer.commit_transaction()
    assert raised.value.args[0].fatal()
    assert raised.value.args[0].code() == KafkaError._FENCED
