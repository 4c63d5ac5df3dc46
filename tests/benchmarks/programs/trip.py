"""Imitates a test suite for the row "trip", and prints the seconds of each trip.

python trip.py BROKERS plain|testing TRIPS
"""

import sys
import time

from confluent_kafka import Consumer, Producer


def trip(brokers: int, *, testing: bool) -> float:
    """Starts a cluster, sends one record through it, and ends it."""
    began = time.perf_counter()
    from klamm.deploy.local import LocalCluster  # the first trip pays for this import

    with LocalCluster(brokers, brokers, testing=testing) as cluster:
        address = {"bootstrap.servers": cluster.kafka_bootstrap_servers}
        producer = Producer(address)
        producer.produce("orders", b"first")
        assert producer.flush(30) == 0
        consumer = Consumer({**address, "group.id": "billing", "auto.offset.reset": "earliest"})
        consumer.subscribe(["orders"])
        record = consumer.poll(30)
        assert record is not None and record.value() == b"first", record and record.error()
        consumer.close()
        del producer, consumer
    return time.perf_counter() - began


if __name__ == "__main__":
    size, kind, count = sys.argv[1:]
    print(*(trip(int(size), testing=kind == "testing") for _ in range(int(count))))
