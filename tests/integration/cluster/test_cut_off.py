"""A node of a local cluster can be cut off from the others while it runs: the others go on, and it can do no harm."""

import socket
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import confluent_kafka
import pytest
from harness.raw_client import raw_broker
from harness.record_batches import YESTERDAY_MS, record_batch
from harness.waiting import WAIT_MS, WAIT_S
from klamm.client import Admin, Consumer, NewTopic, Producer, TopicPartition
from klamm.deploy.local import LocalCluster
from klamm.deploy.machine.errors import NodeStateError
from klamm.proto.errors import KafkaError


@pytest.fixture
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(brokers=3, controllers=3, combined=True) as cluster:
        yield cluster


@pytest.mark.rules("10")
def test_a_leader_that_is_cut_off_acknowledges_nothing_and_is_replaced(cluster: LocalCluster) -> None:
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_topics([NewTopic("letters", 1, 3)])
    leader = cluster.leader_of("letters")
    assert leader is not None
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        producer.send("letters", b"before").get()
        cluster.cut_off(leader)
        with pytest.raises(NodeStateError, match="already"):
            cluster.cut_off(leader)
        assert cluster.pid_of(leader) and not cluster.is_running(leader)
        with raw_broker(cluster, leader) as deceived, ThreadPoolExecutor() as pool:
            # This client does not hear of the new leader.
            lost = pool.submit(
                deceived.produce, "letters", bytes(record_batch([b"lost"], timestamps=YESTERDAY_MS)), timeout_ms=1_500
            )
            producer.send("letters", b"during").get()
            assert lost.result().error_code
        assert cluster.wait_until(lambda: cluster.leader_of("letters") not in (None, leader), what="a new leader")
        cluster.reconnect(leader)
        with pytest.raises(NodeStateError, match="not cut off"):
            cluster.reconnect(leader)
        assert cluster.wait_until(lambda: _isr(cluster) == {1, 2, 3}, what="the whole ISR")
        producer.send("letters", b"after").get()
    with Consumer(bootstrap_servers=cluster.bootstrap_servers, consumer_timeout_ms=WAIT_MS) as consumer:
        consumer.assign([TopicPartition("letters", 0)])
        consumer.seek_to_beginning()
        assert [next(consumer).value for _ in range(3)] == [b"before", b"during", b"after"]


def test_the_connections_of_a_node_are_closed_when_cut_off_returns(cluster: LocalCluster) -> None:
    """Otherwise a leader could still replicate and acknowledge the next record."""
    with socket.socket(socket.AF_UNIX) as peer:
        peer.connect(str(cluster.layout.network.socket_path(cluster.layout.node(1).port)))
        assert peer.recv(1_000)  # gRPC's greeting shows that the node has accepted the connection
        cluster.cut_off(1)
        with pytest.raises(BrokenPipeError):
            peer.send(b"P")


def _isr(cluster: LocalCluster) -> set[int]:
    partition = cluster.partition("letters")
    return set() if partition is None else set(partition.isr)


def test_a_broker_that_knows_it_is_cut_off_sends_its_clients_away(cluster: LocalCluster) -> None:
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_topics([NewTopic("parcels", 1, 3)])
    leader = cluster.leader_of("parcels")
    assert leader is not None
    node, other = cluster.layout.node(leader), cluster.layout.node(leader % 3 + 1)
    kafka = confluent_kafka.Consumer({"bootstrap.servers": node.kafka_address, "group.id": "kafka", "log_level": 0})
    kafka.assign([confluent_kafka.TopicPartition("parcels", 0, 0)])
    # Its fetch waits at the old leader for longer than this test does.
    waiting = {"fetch_max_wait_ms": 200_000, "request_timeout_ms": 300_000, "consumer_timeout_ms": 90_000}
    with (
        closing(kafka),
        Consumer(bootstrap_servers=node.address, **waiting) as consumer,  # type: ignore[arg-type]
        Producer(bootstrap_servers=other.address) as producer,
    ):
        consumer.assign([TopicPartition("parcels", 0)])
        consumer.seek_to_beginning()
        producer.send("parcels", b"before").get()
        assert next(consumer).value == b"before" and kafka.poll(WAIT_S) is not None
        cluster.cut_off(leader)
        producer.send("parcels", b"after").get()
        assert next(consumer).value == b"after"
        assert (message := kafka.poll(60)) is not None and message.value() == b"after"
    with (
        Admin(bootstrap_servers=node.address, request_timeout_ms=1_000) as admin,
        pytest.raises(KafkaError, match="cut off"),
    ):
        admin.list_topics()
    with Admin(bootstrap_servers=node.address, client_id="klamm-status") as admin:
        assert "parcels" in admin.list_topics()
    cluster.reconnect(leader)
    cluster.wait_until(lambda: (found := cluster.partition("parcels")) and len(found.isr) == 3, what="the whole ISR")
    with Admin(bootstrap_servers=node.address) as admin:
        assert "parcels" in admin.list_topics()
