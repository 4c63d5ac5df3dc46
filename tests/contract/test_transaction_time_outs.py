"""What Kafka's client libraries tell their users after a transaction that took too long."""

import asyncio

import pytest
from aiokafka import AIOKafkaProducer
from aiokafka.errors import ProducerFenced
from confluent_kafka import KafkaError, KafkaException, Producer
from contract.timed_out_requests import OF_KAFKA, responses
from harness.waiting import PROMPT_S, WAIT_S, wait_for
from kafka import KafkaProducer
from kafka.errors import ProducerFencedError
from klamm.client import Admin
from klamm.deploy.local import LocalCluster

TIMEOUT_MS = 2_000
"""Long enough for the first record on a busy machine."""


@pytest.mark.rules("T26")
def test_requests_after_a_time_out_get_the_responses_of_apache_kafka(one_broker: LocalCluster, name: str) -> None:
    fixed_after_4_4_0 = {"commit 5": "PRODUCER_FENCED"}  # KAFKA-20785
    assert asyncio.run(responses(one_broker.kafka_bootstrap_servers, name)) == OF_KAFKA | fixed_after_4_4_0


@pytest.mark.rules("T26")
def test_each_library_reports_that_its_producer_is_fenced(plain_cluster: LocalCluster, name: str) -> None:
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
    assert confluent.flush(WAIT_S) == 0
    python.begin_transaction()
    python.send(name, b"late").get(timeout=WAIT_S)
    await aio.begin_transaction()
    await aio.send_and_wait(name, b"late")
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        wait_for(
            lambda: len(admin.list_transactions(["CompleteAbort"], transactional_id_pattern=f"{name}-.*")) == 3,
            timeout_s=PROMPT_S,
        )

    with pytest.raises(KafkaException) as raised:
        confluent.commit_transaction()
    assert raised.value.args[0].fatal() and raised.value.args[0].code() == KafkaError._FENCED
    with pytest.raises(ProducerFencedError):
        python.commit_transaction()
    python.close(timeout=0)
    with pytest.raises(ProducerFenced):
        await aio.commit_transaction()
    await aio.stop()


@pytest.mark.rules("T23")
def test_a_producer_of_librdkafka_that_was_replaced_stops_permanently(servers: str, name: str) -> None:
    """Even if its successor has written nothing yet."""
    config = {"bootstrap.servers": servers, "transactional.id": name}
    producer, successor = Producer(config), Producer(config)
    producer.init_transactions()
    producer.begin_transaction()
    producer.produce(name, b"first")
    assert producer.flush(WAIT_S) == 0
    successor.init_transactions()
    producer.produce(name, b"second")
    with pytest.raises(KafkaException) as raised:
        producer.commit_transaction()
    assert raised.value.args[0].fatal()
    assert raised.value.args[0].code() == KafkaError._FENCED
