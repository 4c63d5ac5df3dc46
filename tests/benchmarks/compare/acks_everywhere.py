"""A record with acks=all in each of thousands of partitions, as soon as that can be had: for row 10.

All that a broker leads go in one produce request, as Java's producer sends them. librdkafka, with which other rows
produce, has one partition in each request; Apache Kafka serves the requests of a connection one by one and waits for
the followers in between, so that would measure the client.
"""

from __future__ import annotations

import socket
import struct
import time
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from datetime import timedelta
from typing import BinaryIO, Final

from benchmarks.compare import loads
from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient
from harness.kafka_client import KEYS, decode_response, encode, encode_header, part, request
from harness.record_batches import record_batch

VERSION: Final = 9
AGAIN_SECONDS: Final = 0.1
"""As long as Java's producer waits before it asks again."""
RESPONSE_SECONDS_MAX: Final = 30
"""How long a broker may wait for the followers, as Java's producer has it. It still answers then."""
SILENCE_SECONDS_MAX: Final = 2 * RESPONSE_SECONDS_MAX
METADATA_SECONDS_MAX: Final = 10

Partition = tuple[str, int]
Address = tuple[str, int]


def record_in_each(
    servers: str, addresses: Mapping[int, Address], partitions: Iterable[Partition], patience_s: float
) -> None:
    """Returns when a record is acked (all) in each. Some may have got more than one: an ack can be lost.

    Each broker has one request at a time, with all that it leads and that has no record yet. `addresses` are those of
    the brokers by their ids. Five thousand partitions are 400 KB; either side takes 100 MB, and Klamm 100,000 elements.

    :raises ClientError: one was not in time.
    """
    admin, deadline, again = loads.admin(servers), time.monotonic() + patience_s, 0.0
    left = set(partitions)
    """Neither acked nor on their way."""
    asked: dict[Future[set[Partition]], int] = {}
    """By what comes back of a request, the broker that has it."""
    with ThreadPoolExecutor(len(addresses)) as threads:
        while left or asked:
            now = time.monotonic()
            if now >= deadline:
                raise loads.ClientError(
                    f"no record was acked within {patience_s:g} s in {len(left)} partitions or more"
                )
            if left and now >= again:
                for leader, led in _by_leader(admin, left).items():
                    if leader in addresses and leader not in asked.values():
                        asked[threads.submit(_produce, addresses[leader], led)] = leader
                        left -= led
                again = time.monotonic() + AGAIN_SECONDS
            pause = max(0.0, (again if left else deadline) - time.monotonic())
            if not asked:
                time.sleep(pause)
                continue
            for answered in wait(asked, pause, FIRST_COMPLETED).done:
                del asked[answered]
                left |= answered.result()


def _by_leader(admin: AdminClient, partitions: Iterable[Partition]) -> dict[int, set[Partition]]:
    """Those whose leader is known, by its id. One that nobody leads has -1."""
    by_leader: dict[int, set[Partition]] = defaultdict(set)
    try:
        topics = admin.list_topics(timeout=METADATA_SECONDS_MAX).topics
    except KafkaException:
        return by_leader  # nobody answers yet
    for name, number in partitions:
        known = topics[name].partitions if name in topics else {}
        if number in known:
            by_leader[known[number].leader].add((name, number))
    return by_leader


def _produce(address: Address, partitions: Collection[Partition]) -> set[Partition]:
    """One request; returns those in which its record was not acked, for whatever reason."""
    unacked = set(partitions)
    try:
        with socket.create_connection(address, timeout=SILENCE_SECONDS_MAX) as connection:
            connection.sendall(_frame(partitions))
            with connection.makefile("rb") as responses:
                (size,) = struct.unpack(">i", _read(responses, 4))
                response = _read(responses, size)
    except OSError:
        return unacked  # it is gone, which the metadata will tell in time
    for topic in decode_response("produce", VERSION, response[4:]).responses:
        unacked -= {(topic.name, each.index) for each in topic.partition_responses if each.error_code == 0}
    return unacked


def _read(responses: BinaryIO, size: int) -> bytes:
    """:raises ConnectionError: the broker closed before."""
    data = responses.read(size)
    if len(data) < size:
        raise ConnectionError("no whole answer")
    return data


def _frame(partitions: Iterable[Partition]) -> bytes:
    """A produce request with one record for each."""
    records = bytes(record_batch([b"record"], timestamps=int(1000 * time.time())))
    by_topic = defaultdict(list)
    for name, number in partitions:
        by_topic[name].append(part("produce", VERSION, "PartitionProduceData", index=number, records=records))
    topics = tuple(
        part("produce", VERSION, "TopicProduceData", name=name, partition_data=tuple(data))
        for name, data in by_topic.items()
    )
    timeout = timedelta(seconds=RESPONSE_SECONDS_MAX)
    message = request("produce", VERSION, transactional_id=None, acks=-1, timeout=timeout, topic_data=topics)
    body = encode_header(KEYS["produce"], VERSION, 1, "bench", flexible=True) + encode(message)
    return struct.pack(">i", len(body)) + body
