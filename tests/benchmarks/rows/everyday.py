"""What a broker's other work costs, apart from producing and consuming in bulk. All clients are confluent-kafka's."""

from __future__ import annotations

import json
import random
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from functools import wraps
from statistics import mean
from typing import Any, Final

from benchmarks import loads, usage
from benchmarks.row import Sample, Work
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, OffsetSpec

COST: Final = "processor time"
RUNS: Final = 3
_SEGMENT_MS: Final = 600_000
_WAIT_S: Final = 120
_EVENTS: Final = [
    json.dumps({"id": number, "user": f"user-{number}", "page": "/cart", "trace": uuid.uuid4().hex}).encode()
    for number in range(5000)
]


def _cheapest(run: Callable[[Work], float]) -> Callable[[Work], Iterator[Sample]]:
    """Makes a row of a function that returns a cost in microseconds."""

    @wraps(run)
    def row(work: Work) -> Iterator[Sample]:
        costs = []
        for _ in range(RUNS):
            costs.append(run(work))
            work.delete_topics()
        yield Sample(COST, min(costs), "CPU µs")

    row.__doc__ = f"{run.__doc__} The cheapest of {RUNS} runs counts, so that Java has compiled this work."
    return row


class _Meter:
    """Measures the broker's processor time from its creation."""

    def __init__(self, work: Work) -> None:
        self._pids = work.pids()
        self._began_s = usage.processor_seconds(self._pids)

    def microseconds_per(self, count: int) -> float:
        return 1e6 * (usage.processor_seconds(self._pids) - self._began_s) / count


@_cheapest
def compressed(work: Work) -> float:
    """The broker's cost for each of a million small records in zstd batches. The topic is compacted, so the broker must
    check their keys."""
    topic = work.topic(1)
    _configure(work, "topic", topic, "cleanup.policy", "compact")
    count = work.count(1_000_000)
    meter = _Meter(work)
    _fill(work, topic, count, "zstd")
    return meter.microseconds_per(count)


@_cheapest
def compaction(work: Work) -> float:
    """The broker's cost for each record of one compaction: a million records with 300,000 keys, in lz4 batches."""
    count = work.count(1_000_000)
    topic = _dirty_topic(work, count)
    admin = loads.admin(work.servers)
    meter = _Meter(work)
    _configure(work, "topic", topic, "cleanup.policy", "compact")
    _until_compacted(admin, topic, lambda: time.sleep(0.2))
    return meter.microseconds_per(count)


def beside_compaction(work: Work) -> Iterator[Sample]:
    """A producer waits for one record at a time, while the broker compacts 3 million records of another topic. The
    slowdown divides the mean time of these writes by that of 5,000 writes just before."""
    dirty_topic = _dirty_topic(work, work.count(3_000_000))
    topic = work.topic(1)
    producer = _producer(work)
    admin = loads.admin(work.servers)

    def write_seconds(count: int) -> float:
        began = time.monotonic()
        for _ in range(count):
            producer.produce(topic, _EVENTS[0])
            _flush(producer)
        return (time.monotonic() - began) / count

    write_seconds(work.count(20_000))  # to warm up
    at_rest = write_seconds(work.count(5000))
    beside: list[float] = []
    _configure(work, "topic", dirty_topic, "cleanup.policy", "compact")
    began = time.monotonic()
    _until_compacted(admin, dirty_topic, lambda: beside.append(write_seconds(200)))
    yield Sample("duration", time.monotonic() - began, "s")
    yield Sample("slowdown of other writes", mean(beside) / at_rest, "times")


@_cheapest
def one_by_one(work: Work) -> float:
    """The broker's cost for a record that is sent alone, and reaches one waiting consumer."""
    return _tail(work, work.times(4000), partition_count=1, consumer_count=1)


@_cheapest
def fan_out(work: Work) -> float:
    """The broker's cost for a record that is sent alone, and reaches 30 waiting consumers."""
    return _tail(work, work.times(500), partition_count=1, consumer_count=30)


@_cheapest
def wide_consumer(work: Work) -> float:
    """The broker's cost for a record that is sent alone, and reaches a consumer of 200 partitions. librdkafka names all
    of them in each fetch."""
    return _tail(work, work.times(600), partition_count=200, consumer_count=1)


@_cheapest
def commits(work: Work) -> float:
    """The broker's cost for a commit of 12 partitions, whose response the consumer waits for."""
    partitions = _started_partitions(work, 12)
    count = work.times(3000)
    with closing(_consumer_of(work, partitions)) as consumer:
        consumer.commit(asynchronous=False)
        meter = _Meter(work)
        for offset in range(count):
            offsets = [TopicPartition(name.topic, name.partition, offset) for name in partitions]
            consumer.commit(offsets=offsets, asynchronous=False)
        return meter.microseconds_per(count)


@_cheapest
def small_transactions(work: Work) -> float:
    """The broker's cost for a transaction with two records and one committed offset."""
    partitions = _started_partitions(work, 2)
    topic = partitions[0].topic
    count = work.times(500)
    producer = _producer(work, {"transactional.id": uuid.uuid4().hex, "retry.backoff.ms": 1})
    with closing(_consumer_of(work, partitions)) as consumer:
        consumer.unassign()
        group = consumer.consumer_group_metadata()
        producer.init_transactions()
        meter = _Meter(work)
        for offset in range(count):
            producer.begin_transaction()
            for name in partitions:
                producer.produce(topic, _EVENTS[0], partition=name.partition)
            producer.send_offsets_to_transaction([TopicPartition(topic, 0, offset)], group)
            producer.commit_transaction()
        return meter.microseconds_per(count)


@_cheapest
def monitoring(work: Work) -> float:
    """The broker's cost for one round of a lag exporter: the metadata, end offsets and commits of 500 partitions."""
    partitions = _started_partitions(work, 500)
    count = work.times(150)
    admin = loads.admin(work.servers)
    with closing(_consumer_of(work, partitions)) as consumer:
        consumer.commit(asynchronous=False)
        consumer.unassign()
        meter = _Meter(work)
        for _ in range(count):
            admin.list_topics()
            ends = admin.list_offsets(dict.fromkeys(partitions, OffsetSpec.latest()))
            assert {end.result().offset for end in ends.values()} == {1}
            assert {commit.offset for commit in consumer.committed(partitions)} == {1}
        return meter.microseconds_per(count)


@_cheapest
def short_lived(work: Work) -> float:
    """The broker's cost for a client that connects, sends one record and ends."""
    topic = work.topic(1)
    count = work.times(300)
    meter = _Meter(work)
    for _ in range(count):
        producer = _producer(work, {"enable.idempotence": False})
        producer.produce(topic, _EVENTS[0])
        _flush(producer)
    return meter.microseconds_per(count)


def _tail(work: Work, count: int, *, partition_count: int, consumer_count: int) -> float:
    partitions = _started_partitions(work, partition_count)
    producer = _producer(work)
    with ExitStack() as stack:
        consumers = [stack.enter_context(closing(_consumer_of(work, partitions))) for _ in range(consumer_count)]
        meter = _Meter(work)
        for number in range(count):
            event = _EVENTS[number % len(_EVENTS)]
            producer.produce(partitions[0].topic, event, partition=number % partition_count)
            for consumer in consumers:
                record = consumer.poll(_WAIT_S)
                assert record is not None and record.value() == event
        return meter.microseconds_per(count)


def _producer(work: Work, settings: dict[str, Any] | None = None) -> Producer:
    def fail(error: object, _: object) -> None:
        raise loads.ClientError(f"a record was not stored: {error}")

    defaults = {"bootstrap.servers": work.servers, "log_level": 2, "linger.ms": 0, "enable.idempotence": True}
    return Producer({**defaults, "on_delivery": fail, "delivery.report.only.error": True, **(settings or {})})


def _flush(producer: Producer) -> None:
    if producer.flush(_WAIT_S):
        raise loads.ClientError("some records were not acknowledged in time")


def _started_partitions(work: Work, count: int) -> list[TopicPartition]:
    """Returns the beginnings of a new topic's partitions, which have one record each."""
    topic = work.topic(count)
    producer = _producer(work, {"enable.idempotence": False})
    for partition in range(count):
        producer.produce(topic, b"first", partition=partition)
    _flush(producer)
    return [TopicPartition(topic, partition, 0) for partition in range(count)]


def _consumer_of(work: Work, partitions: list[TopicPartition]) -> Consumer:
    """Returns a consumer that has read the first record of each partition."""
    settings = {"bootstrap.servers": work.servers, "log_level": 2, "enable.auto.commit": False}
    consumer = Consumer({**settings, "group.id": uuid.uuid4().hex})
    consumer.assign(partitions)
    assert len(consumer.consume(len(partitions), _WAIT_S)) == len(partitions)
    return consumer


def _fill(work: Work, topic: str, count: int, compression: str) -> None:
    """Sends records with random keys. The first key comes again at the end, so that compaction removes offset 0."""
    producer = _producer(work, {"compression.type": compression, "batch.size": 1 << 16, "linger.ms": 50})
    chance = random.Random(1)
    key_count = work.count(300_000)
    for number in range(count):
        key = b"%d" % chance.randrange(key_count) if 0 < number < count - 1 else b"first"
        producer.produce(topic, _EVENTS[number % len(_EVENTS)], key)
        if not number % 50_000:
            _flush(producer)
    _flush(producer)


def _dirty_topic(work: Work, count: int) -> str:
    """Returns a topic whose records are compacted as soon as it gets that policy."""
    _configure(work, "broker", "1", "log.cleaner.backoff.ms", "200")
    topic = work.topic(1)
    _configure(work, "topic", topic, "segment.ms", str(_SEGMENT_MS))
    _fill(work, topic, count, "lz4")
    producer = _producer(work, {"enable.idempotence": False})
    producer.produce(topic, b"begins a segment", b"last", timestamp=time.time_ns() // 10**6 + 2 * _SEGMENT_MS)
    _flush(producer)
    return topic


def _until_compacted(admin: AdminClient, topic: str, step: Callable[[], object]) -> None:
    """Repeats a step until the topic's first record is gone."""
    name = TopicPartition(topic, 0)
    deadline = time.monotonic() + _WAIT_S
    while time.monotonic() < deadline:
        step()
        if admin.list_offsets({name: OffsetSpec.for_timestamp(1)})[name].result().offset > 0:
            return
    raise loads.ClientError(f"{topic} was not compacted in time")


def _configure(work: Work, kind: str, name: str, setting: str, value: str) -> None:
    admin = loads.admin(work.servers)
    entry = ConfigEntry(setting, value, incremental_operation=AlterConfigOpType.SET)
    resource = ConfigResource(kind, name, incremental_configs=[entry])
    admin.incremental_alter_configs([resource])[resource].result()
