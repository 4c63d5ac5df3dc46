"""Row 10: five thousand partitions."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Final

from benchmarks.compare import loads
from benchmarks.compare.acks_everywhere import Partition, record_in_each
from benchmarks.compare.row import Sample, Work
from benchmarks.compare.rows_cost import processor_seconds
from confluent_kafka.cimpl import NewTopic

TOPICS: Final = 50
PARTITIONS: Final = 100
PATIENCE_SECONDS: Final = 900.0
QUICK_TOPICS: Final = 2


def many_partitions(work: Work) -> Iterator[Sample]:
    """A new cluster of three brokers; 50 topics of 100 partitions with 3 replicas each, which makes 15,000 replicas.
    Create: from the first of 50 requests, sent one after another, until every partition has acknowledged a record with
    acks=all. Failover: from the kill -9 of a broker that is not the active controller until every partition that it led
    has acknowledged a record. Restart: the killed broker has come back, all replicas are in sync, and all nodes have
    been shut down cleanly; then from the start of their processes until every partition has acknowledged a record. The
    records are written over plain sockets. All partitions that a broker leads share one request, as with the Java
    producer, and refused records are sent again after 100 ms. librdkafka would send thousands of requests, and Kafka
    handles one at a time, each after the followers have the last one. At the end no partition may have fewer records
    than it acknowledged. A time that was measured counts even if a later step fails."""
    names, every = _partitions(work)
    # What the client imports for its first request takes it half a second, which is nobody's to be measured.
    _record_in_each(work, [(work.topic(1, 3), 0)])
    yield Sample("create", _create(work, names, every))
    took, led = _fail_over(work, names)
    yield Sample("failover", took)
    work.note(f"{len(led)} partitions failed over")
    _await_in_sync(work, names)
    yield Sample("restart", _restart(work, every))
    _check_counts(work, names, Counter([*every, *led, *every]))


def restart_of_many(work: Work) -> Iterator[Sample]:
    """The restart of row 10 without the failover before it, and the processor time of the new processes until then."""
    names, every = _partitions(work)
    _create(work, names, every)
    yield Sample("until each has acknowledged a record", _restart(work, every))
    yield Sample("processor time of the servers", processor_seconds(work.cluster.pids()))
    _check_counts(work, names, Counter([*every, *every]))


def _partitions(work: Work) -> tuple[list[str], list[Partition]]:
    """The names of the topics, and all their partitions."""
    names = [f"many-{number}" for number in range(max(QUICK_TOPICS, round(TOPICS * work.scale)))]
    return names, [(name, number) for name in names for number in range(PARTITIONS)]


def _restart(work: Work, every: list[Partition]) -> float:
    work.cluster.stop()
    began = time.monotonic()
    work.cluster.start()
    _record_in_each(work, every)
    return time.monotonic() - began


def _create(work: Work, names: list[str], every: list[Partition]) -> float:
    admin = loads.admin(work.servers)
    began = time.monotonic()
    for name in names:
        wanted = NewTopic(name, num_partitions=PARTITIONS, replication_factor=3)
        admin.create_topics([wanted], request_timeout=60, operation_timeout=60)[name].result()
    _record_in_each(work, every)
    took = time.monotonic() - began
    _await_in_sync(work, names)
    return took


def _fail_over(work: Work, names: list[str]) -> tuple[float, list[Partition]]:
    """Returns the seconds and the partitions that the broker led. Starts the broker again, but does not wait for it."""
    admin, active = loads.admin(work.servers), work.cluster.active_controller()
    killed = max(broker for broker in work.cluster.addresses if broker != active)
    led = [(name, number) for name in names for number, who in loads.leaders(admin, name).items() if who == killed]
    if not led:
        raise loads.ClientError(f"broker {killed} leads nothing")
    began = time.monotonic()
    work.cluster.kill(killed)
    _record_in_each(work, led)
    took = time.monotonic() - began
    work.cluster.start_node(killed)
    return took, led


def _record_in_each(work: Work, partitions: Iterable[Partition]) -> None:
    record_in_each(work.servers, work.cluster.addresses, partitions, PATIENCE_SECONDS)


def _await_in_sync(work: Work, names: list[str]) -> None:
    admin = loads.admin(work.servers)
    loads.wait_until(
        lambda: loads.in_sync(admin, names, PARTITIONS, 3),
        what="all replicas in sync",
        timeout_s=PATIENCE_SECONDS,
        each_s=0.5,
    )


def _check_counts(work: Work, names: Iterable[str], acked: Counter[Partition]) -> None:
    """A partition may have more: a record that is sent again after its acknowledgement was lost is there twice.

    :raises ClientError: a partition has fewer records than it acknowledged.
    """
    short = []
    for name in names:
        for number, found in enumerate(loads.end_offsets(work.servers, name, range(PARTITIONS))):
            if found < acked[name, number]:
                short.append(f"{name}-{number} has {found} of {acked[name, number]}")
    if short:
        raise loads.ClientError(f"{len(short)} partitions have fewer records than were acked: {', '.join(short[:3])}")
