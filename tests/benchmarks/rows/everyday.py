"""Single records, and a broker's other work apart from producing and consuming in bulk.

All clients are confluent-kafka's. Each row repeats its run until the result has settled (`Work.settle`).
"""

import itertools
import json
import random
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import closing
from functools import partial
from statistics import mean, median, quantiles
from typing import Any, Final

from benchmarks import loads, usage
from benchmarks.row import KILOBYTE, Sample, Work
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, OffsetSpec

COST: Final = "processor time"
_SEGMENT_MS: Final = 600_000
_WAIT_S: Final = 120
_EVENTS: Final = [
    json.dumps({"id": number, "user": f"user-{number}", "page": "/cart", "trace": uuid.uuid4().hex}).encode()
    for number in range(5000)
]


def latency(work: Work) -> Iterator[Sample]:
    """One thread sends a record of 1 KB to a partition with three replicas, with acks=all and idempotence, and waits
    until its consumer has it. A run has 3,500 records for Kafka, whose warm-up needs that many, and 1,500 for Klamm.
    Runs repeat until their median has settled. The percentiles are those of the last two runs."""
    (partition,) = _started_partitions(work, 1, replication_factor=3)
    producer = _producer(work)
    value = bytes(KILOBYTE)
    count = max(2, work.times(3500 if work.side.is_java else 1500))
    times_ms: list[float] = []

    def median_ms() -> float:
        for _ in range(count):
            began = time.monotonic()
            producer.produce(partition.topic, value)
            record = consumer.poll(_WAIT_S)
            times_ms.append(1000 * (time.monotonic() - began))
            if record is None or record.value() != value:
                raise loads.ClientError("a record has not arrived as it was sent")
        return median(times_ms[-count:])

    with closing(_consumer_of(work, [partition])) as consumer:
        usage.wait_until_quiet(work.pids())
        counted = count * len(work.settle(median_ms))
    _flush(producer)
    loads.check_count(work.servers, partition.topic, 1, 1 + len(times_ms))
    yield Sample("median", median(times_ms[-counted:]), "ms")
    yield Sample("99th percentile", quantiles(times_ms[-counted:], n=100, method="inclusive")[-1], "ms")


def small_records(work: Work) -> Iterator[Sample]:
    """The broker's cost for a record of about 100 bytes with a key, in batches of up to 1 MB, without compression and
    with lz4. A run has 300,000."""
    keys = [b"%d" % number for number in range(50_000)]

    def send(producer: Producer, topic: str) -> None:
        for key, value in zip(keys, itertools.cycle(_EVENTS)):
            producer.produce(topic, value, key)
        _flush(producer)

    for codec in ("none", "lz4"):
        producer = _producer(work, {"linger.ms": 50, "compression.type": codec})
        cost = _settled_cost(work, partial(send, producer, _started_partitions(work, 1)[0].topic), 6)
        yield Sample(f"compression {codec}", cost.value / len(keys), cost.unit)


def commits(work: Work) -> Iterator[Sample]:
    """The broker's cost for a commit of 12 partitions, whose response the consumer waits for. A run has 3,500."""
    partitions = _started_partitions(work, 12)
    offsets = itertools.count()

    def commit() -> None:
        offset = next(offsets)
        positions = [TopicPartition(name.topic, name.partition, offset) for name in partitions]
        consumer.commit(offsets=positions, asynchronous=False)

    with closing(_consumer_of(work, partitions)) as consumer:
        yield _settled_cost(work, commit, 3500)


def small_transactions(work: Work) -> Iterator[Sample]:
    """The broker's cost for a transaction with two records and one committed offset. A run has 600."""
    partitions = _started_partitions(work, 2)
    topic = partitions[0].topic
    offsets = itertools.count()
    producer = _producer(work, {"transactional.id": uuid.uuid4().hex, "retry.backoff.ms": 1})

    def transaction() -> None:
        producer.begin_transaction()
        for name in partitions:
            producer.produce(topic, _EVENTS[0], partition=name.partition)
        producer.send_offsets_to_transaction([TopicPartition(topic, 0, next(offsets))], group)
        producer.commit_transaction()

    with closing(_consumer_of(work, partitions)) as consumer:
        consumer.unassign()
        group = consumer.consumer_group_metadata()
        producer.init_transactions()
        yield _settled_cost(work, transaction, 600)


def monitoring(work: Work) -> Iterator[Sample]:
    """The broker's cost for one round of a lag exporter: the metadata, end offsets and commits of 500 partitions. A run
    has 100 rounds."""
    partitions = _started_partitions(work, 500)
    admin = loads.admin(work.servers)

    def export() -> None:
        admin.list_topics()
        ends = admin.list_offsets(dict.fromkeys(partitions, OffsetSpec.latest()))
        assert {end.result().offset for end in ends.values()} == {1}
        assert {commit.offset for commit in consumer.committed(partitions)} == {1}

    with closing(_consumer_of(work, partitions)) as consumer:
        consumer.commit(asynchronous=False)
        consumer.unassign()
        yield _settled_cost(work, export, 100)


def compaction(work: Work) -> Iterator[Sample]:
    """A producer waits for one record at a time, in runs of 3,500 until their mean time has settled. It goes on while
    the broker compacts 1.5 million records with 150,000 keys in another topic, in lz4 batches. The cleaner looks for
    work every 200 ms, so that it begins at once."""
    dirty_topic = _dirty_topic(work, work.count(1_500_000))
    topic = work.topic(1)
    producer = _producer(work)
    admin = loads.admin(work.servers)

    def write_ms(count: int) -> float:
        began = time.monotonic()
        for _ in range(count):
            producer.produce(topic, _EVENTS[0])
            _flush(producer)
        return 1000 * (time.monotonic() - began) / count

    usage.wait_until_quiet(work.pids())
    yield Sample("a write at rest", mean(work.settle(lambda: write_ms(work.times(3500)))), "ms")
    beside: list[float] = []
    _configure(work, "topic", dirty_topic, "cleanup.policy", "compact")
    began = time.monotonic()
    _until_compacted(admin, dirty_topic, lambda: beside.append(write_ms(200)))
    yield Sample("duration", time.monotonic() - began, "s")
    yield Sample("a write beside it", mean(beside), "ms")


def _settled_cost(work: Work, action: Callable[[], None], repetitions: int) -> Sample:
    """Returns the broker's processor time for one action."""
    pids = work.pids()
    count = work.times(repetitions)

    def microseconds() -> float:
        before = usage.processor_seconds(pids)
        for _ in range(count):
            action()
        return 1e6 * (usage.processor_seconds(pids) - before) / count

    return Sample(COST, mean(work.settle(microseconds)), "CPU µs")


def _producer(work: Work, settings: dict[str, Any] | None = None) -> Producer:
    def fail(error: object, _: object) -> None:
        raise loads.ClientError(f"a record was not stored: {error}")

    defaults = {"bootstrap.servers": work.servers, "log_level": 2, "linger.ms": 0, "enable.idempotence": True}
    return Producer({**defaults, "on_delivery": fail, "delivery.report.only.error": True, **(settings or {})})


def _flush(producer: Producer) -> None:
    if producer.flush(_WAIT_S):
        raise loads.ClientError("some records were not acknowledged in time")


def _started_partitions(work: Work, count: int, replication_factor: int = 1) -> list[TopicPartition]:
    """Returns the beginnings of a new topic's partitions, which have one record each."""
    topic = work.topic(count, replication_factor)
    producer = _producer(work, {"enable.idempotence": False})
    for partition in range(count):
        producer.produce(topic, b"first", partition=partition)
    _flush(producer)
    return [TopicPartition(topic, partition, 0) for partition in range(count)]


def _consumer_of(work: Work, partitions: list[TopicPartition]) -> Consumer:
    """Returns a consumer that has read the first record of each partition."""
    settings = {"bootstrap.servers": work.servers, "log_level": 2, "enable.auto.commit": False}
    consumer = Consumer({**settings, "group.id": uuid.uuid4().hex})
    loads.wait_until(lambda: _has_coordinator(consumer, partitions[0]), what="a group coordinator", poll_s=0.1)
    consumer.assign(partitions)
    assert len(consumer.consume(len(partitions), _WAIT_S)) == len(partitions)
    return consumer


def _has_coordinator(consumer: Consumer, partition: TopicPartition) -> bool:
    """Kafka names the coordinator of a cluster's first group before that broker accepts its requests."""
    try:
        consumer.committed([partition], _WAIT_S)
    except KafkaException as error:
        if error.args[0].name() in ("NOT_COORDINATOR", "COORDINATOR_NOT_AVAILABLE", "COORDINATOR_LOAD_IN_PROGRESS"):
            return False
        raise
    return True


def _fill(work: Work, topic: str, count: int) -> None:
    """Sends records with random keys. The first key comes again at the end, so that compaction removes offset 0."""
    producer = _producer(work, {"compression.type": "lz4", "batch.size": 1 << 16, "linger.ms": 50})
    chance = random.Random(1)
    key_count = work.count(150_000)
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
    _fill(work, topic, count)
    producer = _producer(work, {"enable.idempotence": False})
    producer.produce(topic, b"begins a segment", b"last", timestamp=time.time_ns() // 10**6 + 2 * _SEGMENT_MS)
    _flush(producer)
    return topic


def _until_compacted(admin: AdminClient, topic: str, step: Callable[[], object]) -> None:
    """Repeats a step until the topic's first record is gone."""
    name = TopicPartition(topic, 0)
    deadline = time.monotonic() + loads.CLIENT_SECONDS_MAX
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
