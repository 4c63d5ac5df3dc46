"""Rows for Klamm alone: what a cluster costs while nothing happens, when it is new and with 10,000 partitions."""

from __future__ import annotations

import time
from collections.abc import Collection, Iterator
from typing import Final

import psutil
from benchmarks.compare import loads
from benchmarks.compare.acks_everywhere import Partition
from benchmarks.compare.row import PARTITIONS, Sample, Work
from benchmarks.compare.rows_cost import MB, processor_seconds
from benchmarks.compare.rows_many import PATIENCE_SECONDS
from klamm.client import Admin, NewTopic, Producer

TOPICS: Final = 1000
PARTITIONS_OF_EACH: Final = 10
TOPICS_PER_REQUEST: Final = 100
SETTLE_SECONDS: Final = 10.0
IDLE_SECONDS: Final = 20.0
START: Final = "processor time until the first record"
ALL_NODES: Final = "idle processor time of all nodes"
BUSIEST: Final = "idle processor time of the busiest node"
LARGEST: Final = "resident memory of the largest node"
UNITS: Final = {ALL_NODES: "% of a core", BUSIEST: "% of a core", LARGEST: "MB"}


def new_cluster(work: Work) -> Iterator[Sample]:
    """A new cluster of three brokers: the processor time that its start has taken. Then it gets a topic of 6 partitions
    with 3 replicas, is left alone for 10 s, and is watched for 20 s."""
    yield Sample(START, processor_seconds(work.cluster.pids()))
    work.topic(PARTITIONS, 3)
    yield from _idle(work)


def many_topics(work: Work) -> Iterator[Sample]:
    """A new cluster of three brokers; 1,000 topics of 10 partitions with 3 replicas each, created and written to by the
    SDK with acks=all. The cluster is left alone for 10 s and watched for 20 s. A broker is killed, and the producer
    writes to each partition that it led. The broker starts again, and at the end all nodes are shut down cleanly."""
    yield from _many_topics(work, 3)


def many_topics_unreplicated(work: Work) -> Iterator[Sample]:
    """As the row "topics", with one replica of each partition. No broker is killed."""
    yield from _many_topics(work, 1)


def _many_topics(work: Work, replication_factor: int) -> Iterator[Sample]:
    names, servers = [f"topic-{number}" for number in range(work.times(TOPICS))], work.local.bootstrap_servers
    every = [(name, number) for name in names for number in range(PARTITIONS_OF_EACH)]
    with (
        Admin(bootstrap_servers=servers) as admin,
        Producer(bootstrap_servers=servers, delivery_timeout_ms=int(1000 * PATIENCE_SECONDS)) as producer,
    ):
        began = time.monotonic()
        for first in range(0, len(names), TOPICS_PER_REQUEST):
            some = names[first : first + TOPICS_PER_REQUEST]
            admin.create_topics([NewTopic(name, PARTITIONS_OF_EACH, replication_factor) for name in some])
        yield Sample("create", time.monotonic() - began)
        yield Sample("a first record in each partition", _write_each(producer, every, time.monotonic()))
        yield Sample("another record in each partition", _write_each(producer, every, time.monotonic()))
        yield from _idle(work)
        if replication_factor > 1:
            yield from _fail_over(work, admin, producer, names)
    began = time.monotonic()
    work.cluster.stop()
    yield Sample("clean shutdown of all nodes", time.monotonic() - began)


def _fail_over(work: Work, admin: Admin, producer: Producer, names: list[str]) -> Iterator[Sample]:
    active = work.cluster.active_controller()
    killed = max(broker for broker in work.cluster.addresses if broker != active)
    topics = admin.describe_topics(names)
    led = [(each.topic, each.partition) for topic in topics for each in topic.partitions if each.leader == killed]
    began = time.monotonic()
    work.cluster.kill(killed)
    yield Sample("failover", _write_each(producer, led, began))
    watcher, began = loads.admin(work.servers), time.monotonic()
    work.cluster.start_node(killed)
    loads.wait_until(
        lambda: loads.in_sync(watcher, names, PARTITIONS_OF_EACH, 3),
        what="all replicas in sync",
        timeout_s=PATIENCE_SECONDS,
        each_s=0.5,  # each question costs the description of all partitions
    )
    yield Sample("start of that broker to all replicas in sync", time.monotonic() - began)


def _write_each(producer: Producer, partitions: Collection[Partition], began: float) -> float:
    """The seconds from `began` until each partition has acknowledged a record."""
    for future in [producer.send(name, b"record", partition=number) for name, number in partitions]:
        future.get(PATIENCE_SECONDS)
    return time.monotonic() - began


def _idle(work: Work) -> Iterator[Sample]:
    time.sleep(SETTLE_SECONDS * work.scale)
    pids = work.cluster.pids()
    before, began = {pid: processor_seconds([pid]) for pid in pids}, time.monotonic()
    time.sleep(IDLE_SECONDS * work.scale)
    shares = [100 * (processor_seconds([pid]) - before[pid]) / (time.monotonic() - began) for pid in pids]
    yield Sample(ALL_NODES, sum(shares))
    yield Sample(BUSIEST, max(shares))
    yield Sample(LARGEST, max(psutil.Process(pid).memory_info().rss for pid in pids) / MB)
