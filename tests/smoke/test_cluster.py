"""One secure cluster of real processes does what Klamm is for. tests/integration/ and tests/contract/ go into depth."""

from collections.abc import Iterator
from itertools import islice
from typing import Any

import confluent_kafka
import pytest
from harness.waiting import WAIT_MS, WAIT_S
from klamm.client import (
    Admin,
    Consumer,
    NewTopic,
    Producer,
    SaslAuthenticationFailedError,
    TopicAuthorizationFailedError,
    TopicPartition,
)
from klamm.deploy.local import LocalCluster

VALUES = [b"%d" % number for number in range(100)]


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(secure=True) as started:
        yield started


@pytest.fixture
def settings(cluster: LocalCluster) -> dict[str, Any]:
    """What the SDK needs to log in as the user who may do everything."""
    return cluster.client_settings("klamm", "admin")


@pytest.fixture
def topic(settings: dict[str, Any], request: pytest.FixtureRequest) -> str:
    """A new topic with two partitions of three replicas."""
    with Admin(**settings) as admin:
        admin.create_topics([NewTopic(request.node.name, 2, 3)])
    return str(request.node.name)


def write(topic: str, values: list[bytes], settings: dict[str, Any], partition: int = 0) -> list[int]:
    """Returns the offsets that the values got."""
    with Producer(**settings) as producer:
        sent = [producer.send(topic, value, partition=partition) for value in values]
        return [future.get().offset for future in sent]


def read(topic: str, count: int, settings: dict[str, Any], **more: Any) -> list[bytes]:
    with Consumer(topic, **settings, auto_offset_reset="earliest", consumer_timeout_ms=WAIT_MS, **more) as consumer:
        return [record.value for record in islice(consumer, count)]


def test_the_sdk_reads_what_a_kafka_client_wrote(cluster: LocalCluster, settings: dict[str, Any], topic: str) -> None:
    producer = confluent_kafka.Producer(cluster.client_settings("confluent-kafka", "admin"))
    for value in VALUES:
        producer.produce(topic, value, partition=0)
    assert producer.flush(WAIT_S) == 0
    assert read(topic, len(VALUES), settings) == VALUES


def test_a_group_goes_on_at_its_committed_offset(settings: dict[str, Any], topic: str) -> None:
    write(topic, VALUES, settings)
    assert read(topic, 40, settings, group_id="readers") == VALUES[:40]
    with Admin(**settings) as admin:
        assert admin.list_consumer_group_offsets("readers")[TopicPartition(topic, 0)].offset == 40
    assert read(topic, 60, settings, group_id="readers") == VALUES[40:]


def test_a_committed_transaction_is_read_and_an_aborted_one_is_not(settings: dict[str, Any], topic: str) -> None:
    with Producer(**settings, transactional_id="writer") as producer:
        with pytest.raises(LookupError), producer.transaction():
            producer.send(topic, b"aborted", partition=0).get()
            raise LookupError
        with producer.transaction():
            producer.send(topic, b"committed", partition=0)
            producer.send(topic, b"committed", partition=1)
    assert read(topic, 2, settings, isolation_level="read_committed") == [b"committed", b"committed"]
    assert b"aborted" in read(topic, 3, settings, isolation_level="read_uncommitted")


def test_a_client_needs_its_password_and_a_permission(cluster: LocalCluster, topic: str) -> None:
    as_app = cluster.client_settings("klamm")
    with pytest.raises(SaslAuthenticationFailedError):
        write(topic, [b"refused"], as_app | {"sasl_plain_password": "wrong"})
    with pytest.raises(TopicAuthorizationFailedError):
        write(topic, [b"refused"], as_app)
    cluster.allow("app", "write", topic=topic)
    assert write(topic, [b"taken"], as_app) == [0]


@pytest.mark.rules("3")
def test_acked_records_outlive_their_leader(cluster: LocalCluster, settings: dict[str, Any], topic: str) -> None:
    assert write(topic, VALUES[:50], settings) == list(range(50))
    leader = cluster.wait_until(lambda: cluster.leader_of(topic, 0))
    cluster.kill(leader)
    try:
        assert write(topic, VALUES[50:], settings) == list(range(50, 100))
        assert read(topic, len(VALUES), settings) == VALUES
    finally:
        cluster.start_node(leader)
    cluster.wait_until(lambda: cluster.describe().healthy)
