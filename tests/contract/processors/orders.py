"""The input of the processors. Each order is a unique word, because offsets are used again after a disaster."""

import itertools
import threading
from collections import Counter
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Final

from harness.waiting import WAIT_S
from klamm.client import Admin, Consumer, ConsumerRecord, Producer, TopicPartition
from klamm.deploy.local import LocalCluster

ORDERS: Final = "orders"
PARTITIONS: Final = 2
_CUSTOMERS: Final = 4
_PACE_S: Final = 0.1


def send(cluster: LocalCluster, word: str, numbers: Iterable[int]) -> set[str]:
    """Sends one order for each number, to the customers in turn, and returns the orders."""
    sends = {}
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        for number in numbers:
            order = f"{word}-{number}"
            customer = number % _CUSTOMERS
            sends[order] = producer.send(ORDERS, order.encode(), key=b"%d" % customer, partition=customer % PARTITIONS)
        for sent in sends.values():
            sent.get(WAIT_S)
    return set(sends)


@contextmanager
def steady_orders(cluster: LocalCluster, word: str) -> Iterator[set[str]]:
    """Sends orders during the block. Afterwards, the set has them all."""
    orders: set[str] = set()
    ended = threading.Event()
    numbers = itertools.takewhile(lambda _: not ended.wait(_PACE_S), itertools.count())
    with ThreadPoolExecutor(1) as thread:
        sending = thread.submit(send, cluster, word, numbers)
        try:
            yield orders
        finally:
            ended.set()
        orders.update(sending.result())


def committed_records(cluster: LocalCluster, topic: str) -> list[ConsumerRecord[bytes]]:
    """Returns the records of a topic, up to its first open transaction."""
    partitions = [TopicPartition(topic, number) for number in range(PARTITIONS)]
    records: list[ConsumerRecord[bytes]] = []
    with Consumer(
        bootstrap_servers=cluster.bootstrap_servers, isolation_level="read_committed", auto_offset_reset="earliest"
    ) as consumer:
        consumer.assign(partitions)
        ends = consumer.end_offsets(partitions)
        while any(consumer.position(partition) < end for partition, end in ends.items()):
            records.extend(itertools.chain.from_iterable(consumer.poll(timeout_ms=100).values()))
    return records


def orders_in(cluster: LocalCluster) -> set[str]:
    return {record.value.decode() for record in committed_records(cluster, ORDERS)}


def orders_after_offsets_of(cluster: LocalCluster, group: str) -> Counter[str]:
    """Counts the orders that a group has yet to read, in all its topics. These include a repartition topic."""
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        commits = admin.list_consumer_group_offsets(group)
    orders: Counter[str] = Counter()
    for topic in {partition.topic for partition in commits}:
        for record in committed_records(cluster, topic):
            if record.offset >= commits[TopicPartition(topic, record.partition)].offset:
                orders[record.value.decode()] += 1
    return orders
