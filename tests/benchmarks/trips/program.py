"""A test suite in small: `python program.py BROKERS TRIPS KIND PACKAGES` makes trips, and prints their times as JSON.

A trip is a new cluster, one record produced and read in a group by confluent-kafka with default settings, and the end
of the cluster. The trips follow each other without a pause, so what a cluster does ahead or behind is paid for.

It runs with the Python of any build, so it imports nothing of the benchmarks. PACKAGES is a folder with
confluent-kafka, which an earlier build does not have.
"""

from __future__ import annotations

import json
import sys
import time
from typing import Any


def trip(brokers: int, arguments: dict[str, Any]) -> dict[str, float]:
    """The seconds of each step. Those of the first start include importing Klamm."""
    from confluent_kafka import Consumer, Producer

    times = [time.perf_counter()]
    from klamm.deploy.local import LocalCluster

    with LocalCluster(brokers, brokers, **arguments) as cluster:
        times.append(time.perf_counter())
        address = {"bootstrap.servers": cluster.kafka_bootstrap_servers}
        producer = Producer(address)
        producer.produce("orders", b"first")
        assert producer.flush(30) == 0
        times.append(time.perf_counter())
        consumer = Consumer({**address, "group.id": "billing", "auto.offset.reset": "earliest"})
        consumer.subscribe(["orders"])
        record = consumer.poll(30)
        assert record is not None and record.value() == b"first", record and record.error()
        times.append(time.perf_counter())
        consumer.close()
        del producer, consumer
        times.append(time.perf_counter())
    times.append(time.perf_counter())
    steps = ("start", "produce", "consume", "close the clients", "end")
    return {step: after - before for step, before, after in zip(steps, times, times[1:], strict=False)}


if __name__ == "__main__":
    size, count, kind, packages = sys.argv[1:]
    sys.path.append(packages)
    print(json.dumps([trip(int(size), {"testing": True} if kind == "testing" else {}) for _ in range(int(count))]))
