"""A user logs in with a client of Kafka, and may do what the ACLs say: no more, and no less."""

from collections.abc import Iterator
from typing import Any

import pytest
from confluent_kafka import Consumer, KafkaError, Producer
from harness.klamm_command import run_klamm
from harness.waiting import WAIT_S
from klamm.client import NewTopic
from klamm.client.admin import Admin
from klamm.deploy.local import LocalCluster

pytestmark = pytest.mark.job("security")


SETTINGS = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",  # at the listener GRPC, which asks nobody; Kafka clients must log in
}
LOGINS = {"listener.security.protocol.map": "KAFKA:SASL_PLAINTEXT"}


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    brokers = SETTINGS | LOGINS
    with LocalCluster(1, 1, combined=True, broker_config=brokers, controller_config=SETTINGS) as started:
        with Admin(bootstrap_servers=started.bootstrap_servers) as admin:
            admin.create_topics([NewTopic("orders", 1), NewTopic("payments", 1)])
        klamm(started, "users", "set", "ann", answer="a-long-secret\n")
        yield started


def klamm(cluster: LocalCluster, *arguments: str, answer: str = "") -> None:
    done = run_klamm(*arguments, "--bootstrap-servers", cluster.bootstrap_servers, answer=answer)
    assert done.returncode == 0, done.stdout + done.stderr


def as_ann(cluster: LocalCluster, **more: Any) -> dict[str, Any]:
    return {
        "bootstrap.servers": cluster.kafka_bootstrap_servers,
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": "SCRAM-SHA-512",
        "sasl.username": "ann",
        "sasl.password": "a-long-secret",
        **more,
    }


def written(producer: Producer, topic: str) -> int | None:
    """The code of the error, if there was one."""
    errors: list[KafkaError | None] = []
    producer.produce(topic, b"value", on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(WAIT_S) == 0
    return None if errors[0] is None else errors[0].code()


def test_a_producer_and_a_consumer_get_along_with_the_permissions_of_their_roles(cluster: LocalCluster) -> None:
    klamm(cluster, "acls", "add", "--allow-principal", "User:ann", "--producer", "--topic", "orders")
    producer = Producer(
        as_ann(cluster, **{"enable.idempotence": True})
    )  # which needs no permission of its own for that
    assert written(producer, "orders") is None
    assert written(producer, "payments") == KafkaError.TOPIC_AUTHORIZATION_FAILED

    consumer = Consumer(as_ann(cluster, **{"group.id": "shop", "auto.offset.reset": "earliest"}))
    consumer.subscribe(["orders"])
    try:
        refused = consumer.poll(WAIT_S)
        assert refused is not None and refused.error().code() == KafkaError.GROUP_AUTHORIZATION_FAILED
        role = ("--consumer", "--topic", "orders", "--group", "shop")
        klamm(cluster, "acls", "add", "--allow-principal", "User:ann", *role)
        messages = (consumer.poll(30) for _ in range(10))
        assert next(message.value() for message in messages if message and not message.error()) == b"value"
        consumer.commit(asynchronous=False)
    finally:
        consumer.close()
