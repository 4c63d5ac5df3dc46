"""Rows that measure how long clients wait for a cluster that starts, loses a node, or restarts."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from benchmarks import loads, wire
from benchmarks.row import Sample, Work
from benchmarks.wire import Partition
from confluent_kafka import Producer
from confluent_kafka.cimpl import NewTopic

LEADER_KILLS: Final = 2
MANY_TOPICS: Final = 50
PARTITIONS_OF_EACH: Final = 100
RECOVERY_SECONDS_MAX: Final = 900.0


def start(work: Work) -> Iterator[Sample]:
    """A new cluster of three brokers whose folders exist already (Kafka's are formatted). The time runs from the start
    of the processes until a client has created a topic with 3 replicas and has the acknowledgement (acks=all) of a
    record in it. The client tries to connect every 10 ms, and tries to create the topic again whenever that is refused.
    """
    yield Sample("start to first acked record", work.start_seconds, "s")


def leader_failover(work: Work) -> Iterator[Sample]:
    """Three brokers with default settings, a topic of 3 partitions with 3 replicas, all in sync. A leader is killed
    with kill -9, and a confluent-kafka producer at once sends a record with acks=all to its partition. The producer was
    connected before and retries every 10 to 50 ms. The time runs from the kill to the acknowledgement. The nodes are
    controllers too, so the row picks a leader that is not the active controller. Then the node starts again, and the
    row waits until all replicas are in sync. This happens twice in each round. At the end every acknowledged record
    must be there."""
    topic, admin, acked = work.topic(3, 3), loads.admin(work.servers), [0, 0, 0]
    producer = Producer({"bootstrap.servers": work.servers, "acks": "all", **loads.QUICK_RETRIES})
    for _ in range(LEADER_KILLS):
        _wait_until_recovered(work, topic)
        for number in range(3):
            loads.acked_record(producer, topic, number)
            acked[number] += 1
        active = work.cluster.active_controller()
        partition, leader = next(each for each in loads.leaders(admin, topic).items() if each[1] != active)
        began = time.monotonic()
        work.cluster.kill(leader)
        loads.acked_record(producer, topic, partition)
        yield Sample("kill to next acked record", time.monotonic() - began, "s")
        acked[partition] += 1
        work.cluster.start_node(leader)
    _wait_until_recovered(work, topic)
    if (found := loads.end_offsets(work.servers, topic, range(3))) != acked:
        raise loads.ClientError(f"the partitions have {found} records, {acked} were acked")


def controller_failover(work: Work) -> Iterator[Sample]:
    """Three brokers with default settings. The active controller is killed with kill -9. From then on, each surviving
    broker gets a request every 100 ms to create another topic (1 partition, 1 replica). Each request has a plain socket
    of its own and waits for its response. The time runs from the kill to the first success. The active controller is
    also a broker, but the others can create topics without it. Then the node starts again. This happens once in each
    round."""
    topic = work.topic(3, 3)
    _wait_until_recovered(work, topic)
    # The client's first request imports modules for half a second, which must not be measured.
    wire.create_any_topic(list(work.cluster.addresses.values()), f"{topic}-before")
    active = work.cluster.active_controller()
    survivors = [address for broker, address in work.cluster.addresses.items() if broker != active]
    began = time.monotonic()
    work.cluster.kill(active)
    created = wire.create_any_topic(survivors, f"{topic}-after")
    yield Sample("kill to next created topic", time.monotonic() - began, "s")
    work.cluster.start_node(active)
    _wait_until_in_sync(work, [created], 1, 1)
    _wait_until_recovered(work, topic)


def many_partitions(work: Work) -> Iterator[Sample]:
    """A new cluster of three brokers; 50 topics of 100 partitions with 3 replicas each, which makes 15,000 replicas.
    Create: from the first of 50 requests, sent one after another, until every partition has acknowledged a record with
    acks=all. Failover: from the kill -9 of a broker that is not the active controller until every partition that it led
    has acknowledged a record. Restart: the killed broker has come back, all replicas are in sync, and all nodes have
    been shut down cleanly; then from the start of their processes until every partition has acknowledged a record. The
    records are written over plain sockets. All partitions that a broker leads share one request, as with the Java
    producer, and refused records are sent again after 100 ms. librdkafka would send thousands of requests, and Kafka
    handles one at a time, each after the followers have the last one. At the end no partition may have fewer records
    than it acknowledged."""
    names = [f"many-{number}" for number in range(work.times(MANY_TOPICS))]
    every = [(name, number) for name in names for number in range(PARTITIONS_OF_EACH)]
    # The client's first request imports modules for half a second, which must not be measured.
    _record_in_each(work, [(work.topic(1, 3), 0)])

    admin, began = loads.admin(work.servers), time.monotonic()
    for name in names:
        topic = NewTopic(name, num_partitions=PARTITIONS_OF_EACH, replication_factor=3)
        admin.create_topics([topic], request_timeout=60, operation_timeout=60)[name].result()
    _record_in_each(work, every)
    yield Sample("create", time.monotonic() - began, "s")
    _wait_until_in_sync(work, names, PARTITIONS_OF_EACH, 3)

    killed = max(work.cluster.addresses.keys() - {work.cluster.active_controller()})
    led = [(name, number) for name in names for number, who in loads.leaders(admin, name).items() if who == killed]
    if not led:
        raise loads.ClientError(f"broker {killed} leads no partition")
    del admin  # it would keep reconnecting while the nodes are down
    began = time.monotonic()
    work.cluster.kill(killed)
    _record_in_each(work, led)
    yield Sample("failover", time.monotonic() - began, "s")
    work.cluster.start_node(killed)
    _wait_until_in_sync(work, names, PARTITIONS_OF_EACH, 3)

    work.cluster.stop()
    began = time.monotonic()
    work.cluster.start()
    _record_in_each(work, every)
    yield Sample("restart", time.monotonic() - began, "s")
    _check_counts(work, names, Counter([*every, *led, *every]))


def _record_in_each(work: Work, partitions: Iterable[Partition]) -> None:
    wire.record_in_each(work.servers, work.cluster.addresses, partitions, RECOVERY_SECONDS_MAX)


def _check_counts(work: Work, names: Iterable[str], acked: Counter[Partition]) -> None:
    """A partition can have more records than it acknowledged, because the client retries after a lost response."""
    for name in names:
        for number, found in enumerate(loads.end_offsets(work.servers, name, range(PARTITIONS_OF_EACH))):
            if found < acked[name, number]:
                raise loads.ClientError(f"{name}-{number} has {found} records, {acked[name, number]} were acked")


def _wait_until_recovered(work: Work, topic: str) -> None:
    _wait_until_in_sync(work, [topic], 3, 3)
    loads.wait_until(work.cluster.quorum_is_caught_up, what="all controllers")


def _wait_until_in_sync(work: Work, names: Sequence[str], partitions: int, replication_factor: int) -> None:
    admin = loads.admin(work.servers)
    loads.wait_until(
        lambda: loads.in_sync(admin, names, partitions, replication_factor),
        what="all replicas to be in sync",
        timeout_s=RECOVERY_SECONDS_MAX,
        poll_s=loads.POLL_SECONDS * len(names),  # each response describes all partitions
    )
