"""A node that catches up over a narrow link does not hold up the writes of topics that are in sync."""

from pathlib import Path

from confluent_kafka import Producer
from harness.network.clients import CONFLUENT
from harness.network.cluster import Cluster
from harness.network.lab import ALL, Lab
from harness.network.traffic import Traffic
from harness.waiting import WAIT_S, wait_for

PARTITIONS = 24
RECORD_BYTES = 100_000
RECORDS = 10 * PARTITIONS


def test_writes_overtake_the_backlog_of_a_restarted_node(tmp_path: Path) -> None:
    """A response can hold a partition's whole backlog, so a write that waited for its turn would arrive after all."""
    settings = {"offsets.topic.num.partitions": 1, "replica.socket.receive.buffer.bytes": 8 * 1024 * 1024}
    with Lab(mtu=9000) as lab, Cluster(lab, tmp_path, settings=settings) as cluster:
        leader = cluster.active_controller()
        other, restarted = (broker for broker in cluster.brokers if broker != leader)
        replicas = [leader, other, restarted]
        cluster.create_topic("backlog", [replicas] * PARTITIONS)
        with Traffic(cluster, CONFLUENT, replicas=[replicas]) as traffic:
            cluster.stop(restarted)
            producer = Producer(cluster.confluent_settings() | {"batch.size": RECORD_BYTES})
            for number in range(RECORDS):
                producer.produce("backlog", bytes(RECORD_BYTES), partition=number % PARTITIONS)
            assert producer.flush(WAIT_S) == 0

            with lab.impair(restarted, ALL, mbit=12):
                before_bytes = lab.counts().delivered_bytes[leader, restarted]
                cluster.start(restarted)
                wait_for(lambda: any(restarted in state.isr for state in cluster.partitions(traffic.topic, leader)))
                for _ in range(3):
                    traffic.wait_for_progress()
                copied_bytes = lab.counts().delivered_bytes[leader, restarted] - before_bytes
                assert copied_bytes < RECORDS * RECORD_BYTES
                cluster.wait_until_in_sync()
            traffic.check()
