"""Rows 4 to 6, 8 and 9: how long users wait."""

from __future__ import annotations

import subprocess
import time
from collections.abc import Callable, Iterator
from functools import partial
from typing import Final

from benchmarks.compare import loads
from benchmarks.compare.row import Sample, Work
from benchmarks.compare.topic_creation import create_first
from confluent_kafka import Producer
from contract.kafka_tools import KafkaTools

LATENCY_CLIENT: Final = loads.BENCHMARKS / "compare" / "latency_client.py"
JAVA_CLIENT: Final = LATENCY_CLIENT.with_name("FailoverClient.java")
RATE: Final = 1000
LEADER_KILLS: Final = 2
CONNECTED_SECONDS: Final = 0.5
CONTROLLER_KILLS: Final = 1


def latency(work: Work) -> Iterator[Sample]:
    """Three brokers, a topic of one partition with 3 replicas. One confluent-kafka producer (acks=all, linger 0, at
    most 5 requests in flight, as in the Java producer) sends 1,000 records of 100 B per second for 10 s. Each record
    holds the time at which it was handed to the producer. A consumer with default settings, in another process,
    measures how old each record is when it arrives. The first second does not count, and a run of 4 s comes before.
    Every record must arrive. The sample of a round is the percentile over its 10,000 records. More partitions or more
    requests in flight would make Kafka slower: it handles one request of a connection at a time, and the producer could
    not collect the records that wait into larger batches."""
    _percentiles(work, 3)
    percentiles = _percentiles(work, 10)
    for name, value in zip(("median", "99th percentile", "99.9th percentile"), percentiles, strict=True):
        yield Sample(name, value)


def _percentiles(work: Work, seconds: int) -> list[float]:
    """In ms, over the records of this many seconds after the first."""
    topic, count = work.topic(1, 3), work.count(seconds * RATE)
    arguments = (work.servers, topic, 1, count, RATE)
    clients = [loads.ClientProcess(LATENCY_CLIENT, what, *arguments) for what in ("receive", "send")]
    try:
        for client in clients:
            client.await_ready()
        for client in clients:
            client.go()
        percentiles = clients[0].numbers()
        clients[1].numbers()
    finally:
        for client in clients:
            client.end()
    loads.check_count(work.servers, topic, 1, count + RATE)
    return percentiles


def one_record_requests(work: Work) -> Iterator[Sample]:
    """One broker. Produce requests (version 9, acks=1) with one record of 100 B each, written to plain sockets: 30,000
    requests with 32 in flight over 4 connections, then 6,000 requests with 1 in flight on one connection. The time runs
    from the first request to the last response. Each part runs twice, and the second run counts. At the end the broker
    must have as many records as were sent."""
    for connections, in_flight, requests in ((4, 32, 30_000), (1, 1, 6_000)):
        topic, count, seconds = work.topic(connections), work.count(requests), 0.0
        for _ in range(2):
            arguments = (work.servers, topic, count, connections, in_flight)
            (seconds,) = loads.run(loads.ONE_RECORD_REQUESTS, *arguments)
        loads.check_count(work.servers, topic, connections, 2 * (count + connections))
        yield Sample(f"{in_flight} in flight", count / seconds)


def start(work: Work) -> Iterator[Sample]:
    """A new cluster of three brokers whose folders exist already (Kafka's are formatted). The time runs from the start
    of the processes until a client has created a topic with 3 replicas and has the acknowledgement (acks=all) of a
    record in it. The client tries to connect every 10 ms, and tries to create the topic again whenever that is refused.
    """
    yield Sample("start to first acked record", work.start_seconds)


def leader_failover(work: Work) -> Iterator[Sample]:
    """Three brokers with default settings, a topic of 3 partitions with 3 replicas, all in sync. A leader is killed
    with kill -9, and a confluent-kafka producer at once sends a record with acks=all to its partition. The producer was
    connected before and retries every 10 to 50 ms. The time runs from the kill to the acknowledgement. The nodes are
    controllers too, so the row picks a leader that is not the active controller. Then the node starts again, and the
    row waits until all replicas are in sync. This happens twice in each round. At the end every acknowledged record
    must be there."""
    topic = work.topic(3, 3)
    producer = Producer({"bootstrap.servers": work.servers, "acks": "all", **loads.IMPATIENT})
    for seconds in kill_leaders(work, topic, partial(loads.acked_record, producer, topic)):
        yield Sample("kill to next acked record", seconds)


def leader_failover_by_default(work: Work) -> Iterator[Sample]:
    """As row 8, with producers that have their default settings: first confluent-kafka, then the Java client. Their
    connections are at least half a second old at a kill: Klamm does not hold back its answer to a client that has just
    connected."""
    topic = work.topic(3, 3)
    producer = Producer({"bootstrap.servers": work.servers, "log_level": 0})
    for seconds in kill_leaders(work, topic, partial(loads.acked_record, producer, topic), CONNECTED_SECONDS):
        yield Sample("confluent-kafka", seconds)
    del producer
    topic = work.topic(3, 3)
    command = ["java", "-cp", KafkaTools().class_path, str(JAVA_CLIENT), work.servers, topic]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=subprocess.DEVNULL, text=True) as java:
        for seconds in kill_leaders(work, topic, partial(_record_of_java, java), CONNECTED_SECONDS):
            yield Sample("Java", seconds)


def _record_of_java(java: subprocess.Popen[str], partition: int) -> None:
    """:raises ClientError: the record is not acked in the time that the producer allows."""
    assert java.stdout is not None
    print(partition, file=java.stdin, flush=True)
    if java.stdout.readline() != "acked\n":
        raise loads.ClientError("the Java producer has ended without an acknowledgement")


def kill_leaders(work: Work, topic: str, acked_record: Callable[[int], None], rest_s: float = 0.0) -> Iterator[float]:
    """The seconds from each kill until `acked_record` has written to the partition of the killed leader."""
    admin, acked = loads.admin(work.servers), [0, 0, 0]
    for _ in range(LEADER_KILLS):
        await_whole(work, topic, 3)
        for number in range(3):
            acked_record(number)
            acked[number] += 1
        time.sleep(rest_s)
        active = work.cluster.active_controller()
        partition, leader = next((n, who) for n, who in loads.leaders(admin, topic).items() if who != active)
        began = time.monotonic()
        work.cluster.kill(leader)
        acked_record(partition)
        seconds = time.monotonic() - began
        acked[partition] += 1
        work.cluster.start_node(leader)
        yield seconds
    await_whole(work, topic, 3)
    found = loads.end_offsets(work.servers, topic, range(3))
    if found != acked:
        raise loads.ClientError(f"{acked} records were acked, {found} are there")


def controller_failover(work: Work) -> Iterator[Sample]:
    """Three brokers with default settings. The active controller is killed with kill -9. From then on, each surviving
    broker gets a request every 100 ms to create another topic (1 partition, 1 replica). Each request has a plain socket
    of its own and waits for its response. The time runs from the kill to the first success. The active controller is
    also a broker, but the others can create topics without it. Then the node starts again. This happens once in each
    round."""
    topic = work.topic(3, 3)
    for number in range(CONTROLLER_KILLS):
        await_whole(work, topic, 3)
        # What the client imports for its first request takes it half a second, which is nobody's to be measured.
        create_first(list(work.cluster.addresses.values()), f"{topic}-before-{number}")
        active = work.cluster.active_controller()
        living = [address for broker, address in work.cluster.addresses.items() if broker != active]
        began = time.monotonic()
        work.cluster.kill(active)
        name = create_first(living, f"{topic}-after-{number}")
        seconds = time.monotonic() - began
        work.cluster.start_node(active)
        _await_in_sync(work, name, 1, 1)
        yield Sample("kill to next created topic", seconds)
    await_whole(work, topic, 3)


def await_whole(work: Work, topic: str, partitions: int) -> None:
    """Until all replicas of the topic are in sync and all controllers have caught up."""
    _await_in_sync(work, topic, partitions, 3)
    loads.wait_until(work.cluster.quorum_is_whole, what="all controllers")


def _await_in_sync(work: Work, topic: str, partitions: int, replication_factor: int) -> None:
    admin = loads.admin(work.servers)
    loads.wait_until(lambda: loads.in_sync(admin, [topic], partitions, replication_factor), what=f"{topic} in sync")
