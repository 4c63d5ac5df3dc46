"""A large record on real brokers: through both listeners, to a follower, into a backup and back."""

import asyncio
from contextlib import closing
from pathlib import Path
from random import Random

import confluent_kafka
from harness.waiting import WAIT_S
from klamm.client import Admin, NewTopic, Producer
from klamm.client.arguments import FOR_ANY_RECORD
from klamm.deploy.local import LocalCluster
from klamm.operations.archive.backup import back_up
from klamm.operations.archive.restore import restore
from klamm.proto.identifiers import GRPC_MESSAGE_BYTES_MAX


def test_a_record_that_is_larger_than_any_grpc_request(tmp_path: Path) -> None:
    value = Random(0).randbytes(GRPC_MESSAGE_BYTES_MAX + 1)
    limits = {"max.message.bytes": "50000000", "min.insync.replicas": "2"}
    with LocalCluster(2, 1) as cluster, Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        servers = cluster.bootstrap_servers
        admin.create_topics([NewTopic("large", 1, 2, topic_configs=limits)])
        with Producer(bootstrap_servers=servers, **FOR_ANY_RECORD) as producer:
            assert producer.send("large", value).get().offset == 0
        asyncio.run(back_up(tmp_path, ["large"], bootstrap_servers=servers))
        admin.delete_topics(["large"])
        assert asyncio.run(restore(tmp_path, ["large"], bootstrap_servers=servers)).records == 1
        settings = {"bootstrap.servers": cluster.kafka_bootstrap_servers, "group.id": "readers"}
        with closing(confluent_kafka.Consumer(settings)) as consumer:
            consumer.assign([confluent_kafka.TopicPartition("large", 0, 0)])
            record = consumer.poll(WAIT_S)
            is_intact = record is not None and record.value() == value  # pytest would take long to show a difference
            assert is_intact
