"""A stream processor on librdkafka reads its changelog until its position has reached the end."""

import asyncio
from pathlib import Path

import pytest
from confluent_kafka import Consumer, TopicPartition
from klamm.client import Admin, NewTopic, Producer
from klamm.deploy.local import LocalCluster
from klamm.operations.archive.backup import back_up
from klamm.operations.archive.restore import restore


@pytest.mark.job("recovery")
@pytest.mark.rules("51")
def test_librdkafka_reaches_the_end_of_a_restored_transactional_changelog(tmp_path: Path) -> None:
    with LocalCluster(1, 1, combined=True) as cluster, Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        servers = cluster.bootstrap_servers
        admin.create_topics([NewTopic("changelog", 1, 1, topic_configs={"cleanup.policy": "compact"})])
        with Producer(bootstrap_servers=servers, transactional_id="counter") as producer:
            producer.init_transactions()
            producer.begin_transaction()
            producer.send("changelog", b"1", b"count")
            producer.commit_transaction()
        cluster.wait_until(lambda: not admin.list_open_transactions())
        asyncio.run(back_up(tmp_path, bootstrap_servers=servers))
        admin.delete_topics(["changelog"])
        assert asyncio.run(restore(tmp_path, bootstrap_servers=servers)).ends == {"changelog": (2,)}

        partition = TopicPartition("changelog", 0, 0)
        values = []
        with Consumer({"bootstrap.servers": cluster.kafka_bootstrap_servers, "group.id": "counter"}) as consumer:
            consumer.assign([partition])

            def has_reached_the_end() -> bool:
                if (message := consumer.poll(0.05)) is not None:
                    values.append(message.value())
                return bool(consumer.position([partition])[0].offset == 2)

            cluster.wait_until(has_reached_the_end)
        assert values == [b"1"]
