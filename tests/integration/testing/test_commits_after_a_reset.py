"""A test's commits do not depend on earlier tests that used the same topic name."""

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from harness.librdkafka import FREQUENT_METADATA
from harness.waiting import WAIT_MS, WAIT_S
from klamm import client
from klamm.testing import Kit

pytestmark = pytest.mark.klamm_allow_warnings


@pytest.mark.parametrize(("protocol", "in_transaction"), [("classic", True), ("consumer", False)])
def test_a_commit_with_leader_epoch_0_is_stored_in_each_run(klamm: Kit, protocol: str, in_transaction: bool) -> None:
    servers = {"bootstrap.servers": klamm.bootstrap_servers}
    settings = {"group.id": "billing", "auto.offset.reset": "earliest", "enable.auto.commit": "false"}
    for _ in range(2):
        klamm.topic("orders").seed([b"order"])
        with Consumer({**servers, **settings, **FREQUENT_METADATA, "group.protocol": protocol}) as consumer:
            consumer.subscribe(["orders"])
            record = consumer.poll(WAIT_S)
            assert record is not None and record.value() == b"order"
            offsets = [TopicPartition("orders", record.partition() or 0, 1, leader_epoch=0)]
            if in_transaction:
                with Producer({**servers, "transactional.id": "billing"}) as producer:
                    producer.init_transactions(WAIT_S)
                    producer.begin_transaction()
                    producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata(), WAIT_S)
                    producer.commit_transaction(WAIT_S)
            else:
                consumer.commit(offsets=offsets, asynchronous=False)
            (committed,) = consumer.committed([TopicPartition("orders", offsets[0].partition)], WAIT_S)
            assert committed.offset == 1
        klamm.reset()


def test_a_commit_with_a_leader_epoch_from_the_future_does_not_stall_the_next_consumer(klamm: Kit) -> None:
    klamm.topic("orders", partitions=1).seed([b"first", b"second"])
    with client.Consumer(group_id="billing") as tool:
        tool.commit({client.TopicPartition("orders", 0): client.OffsetAndMetadata(1, "", 1_000_000)})
    with client.Consumer("orders", group_id="billing", consumer_timeout_ms=WAIT_MS) as consumer:
        assert next(consumer).value == b"second"
