"""A topic that is a copy, on a real cluster: large batches, Kafka's clients, and where operators see it."""

from __future__ import annotations

import pytest
from harness.keyed_logs import keyed_batch
from harness.klamm_command import run_klamm
from kafka import KafkaProducer
from kafka.errors import PolicyViolationError
from klamm.client import Admin, Consumer, NewTopic, ShareConsumer
from klamm.deploy.local import LocalCluster
from klamm.proto.copies import COPY_OF
from klamm.proto.identifiers import TopicPartition
from klamm.proto.records.batch import filler

pytestmark = pytest.mark.integration


def create(admin: Admin, topic: str, batches: bytes, start_offset: int) -> int:
    [created] = admin.create_topics([NewTopic(topic, 1, 3, topic_configs={COPY_OF: "source"})])
    return admin.append_copy(TopicPartition(topic, 0), created.topic_id, 0, batches, start_offset=start_offset)


def test_a_copy_can_be_read_and_verified_but_not_written(plain_cluster: LocalCluster, fresh_topic: str) -> None:
    servers, pair = plain_cluster.bootstrap_servers, (b"k", b"v")
    batches = keyed_batch([pair] * 3, base_offset=10) + filler(15, 17, 0) + keyed_batch([pair], base_offset=20)
    with Admin(bootstrap_servers=servers) as admin:
        assert create(admin, fresh_topic, bytes(batches), 11) == 21
        admin.ensure_queue(fresh_topic, topics=[fresh_topic], delays=False)
    with ShareConsumer(fresh_topic, group_id=fresh_topic, bootstrap_servers=servers) as worker:
        for offset in (11, 12, 20):
            with next(worker) as job:
                assert job.record.offset == offset
    producer = KafkaProducer(bootstrap_servers=plain_cluster.kafka_bootstrap_servers)
    with pytest.raises(PolicyViolationError):
        producer.send(fresh_topic, b"new").get(30)
    producer.close()
    for command in (("status",), ("topics", "describe", fresh_topic), ("verify", fresh_topic)):
        done = run_klamm(*command, environment={"KLAMM_BOOTSTRAP_SERVERS": servers}, is_known=True)
        assert done.returncode == 0 and ("read-only" in done.stdout + done.stderr or command[0] == "verify"), done


@pytest.mark.full
def test_a_batch_above_the_limit_of_grpc_is_copied(plain_cluster: LocalCluster, fresh_topic: str) -> None:
    value = bytes(40 << 20)
    with Admin(bootstrap_servers=plain_cluster.bootstrap_servers) as admin:
        assert create(admin, fresh_topic, bytes(keyed_batch([(None, value)], base_offset=5)), 5) == 6
    with Consumer(
        fresh_topic, bootstrap_servers=plain_cluster.bootstrap_servers, auto_offset_reset="earliest"
    ) as reader:
        record = next(iter(reader))
    assert (record.offset, record.value == value) == (5, True)
