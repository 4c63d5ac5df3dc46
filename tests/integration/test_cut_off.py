"""A node of a local cluster can be cut off from the others while it runs: the others go on, and it can do no harm."""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness.raw_client import raw_broker
from harness.record_batches import YESTERDAY_MS, record_batch
from klamm.client import Admin, Consumer, NewTopic, Producer, TopicPartition
from klamm.deploy.local import LocalCluster
from klamm.deploy.machine.errors import NodeStateError

pytestmark = pytest.mark.integration


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(brokers=3, controllers=3, combined=True) as cluster:
        yield cluster


def test_rule_10_a_leader_that_is_cut_off_acknowledges_nothing_and_is_replaced(cluster: LocalCluster) -> None:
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
    with Consumer(bootstrap_servers=cluster.bootstrap_servers, consumer_timeout_ms=20_000) as consumer:
        consumer.assign([TopicPartition("letters", 0)])
        consumer.seek_to_beginning()
        assert [next(consumer).value for _ in range(3)] == [b"before", b"during", b"after"]


def _isr(cluster: LocalCluster) -> set[int]:
    partition = cluster.partition("letters")
    return set() if partition is None else set(partition.isr)
