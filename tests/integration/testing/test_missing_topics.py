"""In a test cluster, a topic that is created on first use is missing at first, as in Kafka."""

from confluent_kafka import KafkaError, Producer
from harness.waiting import WAIT_S
from klamm.client import Admin
from klamm.testing import Kit


def test_a_missing_topic_is_unknown_and_then_takes_records(klamm: Kit) -> None:
    producer = Producer({"bootstrap.servers": klamm.bootstrap_servers})
    producer.produce("orders", b"first")
    assert producer.flush(WAIT_S) == 0
    assert [record.text for record in klamm.topic("orders").records()] == ["first"]

    error = producer.list_topics("missing", WAIT_S).topics["missing"].error
    assert error is not None and error.code() == KafkaError.UNKNOWN_TOPIC_OR_PART
    del producer
    klamm.reset()
    with Admin() as admin:
        assert "missing" not in admin.list_topics()
