"""A consumer raises the errors that no retry would fix. Without a group, only its reads can meet them."""

import pytest
from harness.waiting import WAIT_S
from klamm.client import Consumer, Producer, SaslAuthenticationFailedError, TopicPartition
from klamm.testing import LocalCluster

ORDERS = TopicPartition("orders", 0)


def test_reads_outlast_a_renewed_password_and_fail_for_a_removed_user() -> None:
    with LocalCluster(brokers=1, controllers=1, combined=True, secure=True) as cluster:
        password = cluster.add_user("ann")
        cluster.allow("ann", "read", topic="orders")
        reading = {"auto_offset_reset": "earliest", "consumer_timeout_ms": WAIT_S * 1000}
        with (
            Producer(**cluster.client_settings("klamm", "admin")) as producer,
            Consumer("orders", **cluster.client_settings("klamm", "ann"), **reading) as consumer,
        ):
            producer.send("orders", b"tea", partition=0).get()
            assert next(consumer).value == b"tea"

            cluster.add_user("ann", password)
            producer.send("orders", b"milk", partition=0).get()
            assert next(consumer).value == b"milk"

            cluster.remove_user("ann")
            with pytest.raises(SaslAuthenticationFailedError):
                next(consumer)
            with pytest.raises(SaslAuthenticationFailedError):
                consumer.end_offsets([ORDERS])
