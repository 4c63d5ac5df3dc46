"""Programs that each make one mistake with a real client. A function is named after the warning that it must get."""

import asyncio
import contextlib
import socket
import struct
import subprocess
import sys
from collections.abc import Iterator
from datetime import timedelta
from typing import Any

import confluent_kafka
import kafka
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
from aiokafka import TopicPartition as AioPartition
from confluent_kafka.admin import AdminClient, NewTopic  # type: ignore[attr-defined]
from harness.kafka_client import KafkaClient
from harness.kafka_handlers import request_of
from harness.librdkafka import FREQUENT_METADATA
from harness.waiting import WAIT_S
from klamm.client import Producer
from klamm.testing import Kit


def settings_of(klamm: Kit, more: dict[str, object]) -> dict[str, Any]:
    quick = {"client.id": "shop", "retry.backoff.ms": 10, "reconnect.backoff.ms": 10, "log_level": 0}
    return {**klamm.client_settings("confluent-kafka"), **quick, **{k.replace("_", "."): v for k, v in more.items()}}


def producer_of(klamm: Kit, **settings: object) -> Any:
    return confluent_kafka.Producer(settings_of(klamm, settings))


@contextlib.contextmanager
def consumer_of(klamm: Kit, **settings: object) -> Iterator[Any]:
    usual = {"group_id": "billing", "auto_offset_reset": "earliest", "enable_auto_commit": False}
    usual |= FREQUENT_METADATA
    consumer: Any = confluent_kafka.Consumer(settings_of(klamm, {**usual, "fetch_wait_max_ms": 50, **settings}))
    with contextlib.closing(consumer):
        consumer.subscribe(["orders"])
        yield consumer


def read(klamm: Kit, consumer: Any, count: int) -> Iterator[Any]:
    for _ in range(count):
        yield klamm.wait_until(lambda: [message for message in [consumer.poll(0.1)] if message is not None])[0]


def commit(consumer: Any, offset: int) -> None:
    consumer.commit(offsets=[confluent_kafka.TopicPartition("orders", 0, offset)], asynchronous=False)


def seed(klamm: Kit, count: int) -> None:
    klamm.topic("orders").seed([str(number) for number in range(count)])


def refused_records(klamm: Kit) -> None:
    klamm.topic("prices", settings={"cleanup.policy": "compact"})
    producer = producer_of(klamm)
    producer.produce("prices", "no key")
    producer.flush(WAIT_S)


def duplicate_records(klamm: Kit) -> None:
    klamm.topic("orders")
    klamm.on("Produce").error("REQUEST_TIMED_OUT", after_work=True)
    producer = producer_of(klamm)
    producer.produce("orders", "1")
    producer.flush(WAIT_S)


def weak_acks(klamm: Kit) -> None:
    with Producer(**klamm.client_settings("klamm"), client_id="shop", acks=1) as producer:
        producer.send("orders", b"1")


def key_in_two_partitions(klamm: Kit) -> None:
    klamm.topic("prices", partitions=3)
    with contextlib.closing(kafka.KafkaProducer(**klamm.client_settings("kafka-python"))) as first:
        for number in range(10):
            first.send("prices", b"1", key=b"%d" % number)
        first.flush()
    second = producer_of(klamm, compression_type="lz4")
    for number in range(10):
        second.produce("prices", None, key=str(number))
    second.flush(WAIT_S)


def producer_per_record(klamm: Kit) -> None:
    klamm.topic("orders")
    for number in range(12):
        producer = producer_of(klamm)
        producer.produce("orders", str(number))
        producer.flush(WAIT_S)


def incomplete_transaction(klamm: Kit) -> None:
    klamm.topic("orders", settings={"max.message.bytes": 1000})

    async def write() -> None:
        settings = klamm.client_settings("aiokafka")
        async with AIOKafkaProducer(**settings, client_id="shop", transactional_id="t") as producer:
            await producer.begin_transaction()
            await producer.send_and_wait("orders", b"small")
            refused = await producer.send("orders", bytes(2000))
            await producer.commit_transaction()
            assert refused.exception()

    asyncio.run(write())


def open_transaction(klamm: Kit) -> None:
    klamm.topic("orders")
    producer = producer_of(klamm, transactional_id="t")
    producer.init_transactions(WAIT_S)
    for commits in (True, False):
        producer.begin_transaction()
        producer.produce("orders", "1")
        producer.flush(WAIT_S)
        if commits:
            producer.commit_transaction(WAIT_S)


def output_outside_transaction(klamm: Kit) -> None:
    seed(klamm, 2)
    klamm.topic("invoices")
    plain, producer = producer_of(klamm, enable_idempotence=True), producer_of(klamm, transactional_id="t")
    producer.init_transactions(WAIT_S)
    with consumer_of(klamm) as consumer:
        for message in read(klamm, consumer, 2):
            producer.begin_transaction()
            plain.produce("invoices", message.value())
            plain.flush(WAIT_S)
            offsets = [confluent_kafka.TopicPartition("orders", 0, message.offset() + 1)]
            producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata(), WAIT_S)
            producer.commit_transaction(WAIT_S)


def aborted_records_read(klamm: Kit) -> None:
    klamm.topic("orders").seed(["1"], aborted=True)
    with consumer_of(klamm, isolation_level="read_uncommitted") as consumer:
        next(read(klamm, consumer, 1))


def records_skipped(klamm: Kit) -> None:
    seed(klamm, 5)
    with consumer_of(klamm, auto_offset_reset="latest") as consumer:
        klamm.wait_until(lambda: consumer.poll(0.05) or klamm.requests("Fetch"))


def reset_after_refused_offset_fetch(klamm: Kit) -> None:
    seed(klamm, 5)
    klamm.group("billing").coordinator()
    klamm.on("OffsetFetch").error("COORDINATOR_LOAD_IN_PROGRESS", whole_response=True)

    async def start() -> None:
        settings = klamm.client_settings("aiokafka")
        async with AIOKafkaConsumer(**settings, client_id="shop", group_id="billing") as consumer:
            consumer.assign([AioPartition("orders", 0)])
            await klamm.aio.wait_until(lambda: klamm.requests("Fetch"))

    asyncio.run(start())


def commit_before_delivery(klamm: Kit) -> None:
    seed(klamm, 3)
    klamm.topic("invoices")
    klamm.on("OffsetCommit").delay(0.01)  # longer than the step of timestamps
    producer = producer_of(klamm, linger_ms=60_000)
    with consumer_of(klamm) as consumer:
        for message in read(klamm, consumer, 3):
            producer.produce("invoices", message.value())
        consumer.commit(asynchronous=False)
        producer.flush(WAIT_S)


def commit_after_refused_produce(klamm: Kit) -> None:
    seed(klamm, 3)
    klamm.topic("invoices")
    klamm.on("Produce", nth=2).error("MESSAGE_TOO_LARGE")
    producer = producer_of(klamm)
    with consumer_of(klamm) as consumer:
        for message in read(klamm, consumer, 3):
            producer.produce("invoices", message.value())
            producer.flush(WAIT_S)
            consumer.commit(message, asynchronous=False)


def commit_of_last_offset(klamm: Kit) -> None:
    seed(klamm, 5)
    with consumer_of(klamm) as consumer:
        for message in read(klamm, consumer, 5):
            commit(consumer, message.offset())


def commit_beyond_fetched(klamm: Kit) -> None:
    seed(klamm, 1)
    with consumer_of(klamm) as consumer:
        commit(consumer, next(read(klamm, consumer, 1)).offset() + 2)


def commit_per_record(klamm: Kit) -> None:
    seed(klamm, 108)
    with consumer_of(klamm) as consumer:
        for message in read(klamm, consumer, 108):
            consumer.commit(message, asynchronous=False)


def unused_commits(klamm: Kit) -> None:
    seed(klamm, 5)
    for _ in range(2):
        with consumer_of(klamm) as consumer:
            consumer.unsubscribe()
            consumer.assign([confluent_kafka.TopicPartition("orders", 0, confluent_kafka.OFFSET_BEGINNING)])
            list(read(klamm, consumer, 5))
            commit(consumer, 5)


_EXITS = """
import os, sys, confluent_kafka
settings = {"client.id": "shop", "group.id": "billing", "auto.offset.reset": "earliest"}
consumer = confluent_kafka.Consumer({"bootstrap.servers": sys.argv[1], **settings})
consumer.subscribe(["orders"])
while consumer.poll(0.1) is None:
    pass
print("read", flush=True)
sys.stdin.read()
os._exit(0)
"""


def start_consumer_that_never_closes(klamm: Kit) -> subprocess.Popen[bytes]:
    """It ends with its input."""
    seed(klamm, 1)
    process = subprocess.Popen(
        [sys.executable, "-c", _EXITS, klamm.bootstrap_servers], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    )
    assert process.stdout is not None and process.stdout.readline() == b"read\n"
    return process


def no_leave_group(klamm: Kit) -> None:
    start_consumer_that_never_closes(klamm).communicate(timeout=WAIT_S)


def expired_locks(klamm: Kit) -> None:
    klamm.queue("billing", "orders", lock_s=1)
    seed(klamm, 1)
    settings: Any = {"bootstrap.servers": klamm.bootstrap_servers, "client.id": "shop", "group.id": "billing"}
    with contextlib.closing(confluent_kafka.ShareConsumer(settings)) as consumer:
        consumer.subscribe(["orders"])
        klamm.wait_until(lambda: list(consumer.poll(0.1)))
        klamm.wait_until(klamm.warnings)  # the work that takes too long


def uneven_merge(klamm: Kit) -> None:
    """Joins and leaves as a thread of Kafka Streams does, because no client for Python has streams groups."""
    klamm.topic("orders", partitions=3)
    klamm.topic("returns", partitions=1)
    coordinator = klamm.group("billing").coordinator()
    [port] = [spec.kafka_port for spec in klamm.cluster.layout.brokers if spec.node_id == coordinator]
    join = {
        "rebalance_timeout": timedelta(minutes=5),
        "topology": {"subtopologies": [{"subtopology_id": "0", "source_topics": ["orders", "returns"]}]},
        **dict.fromkeys(("active_tasks", "standby_tasks", "warmup_tasks"), ()),
    }
    leave = {"member_epoch": -1, "topology": None}

    async def join_and_leave() -> bool:
        api = "streams_group_heartbeat"
        async with KafkaClient.connect("127.0.0.1", port, "shop") as client:
            joined = await client.call(api, 0, request_of(api, 0, group_id="billing", member_id="m", **join))
            await client.call(api, 0, request_of(api, 0, group_id="billing", member_id="m", **(join | leave)))
        return bool(joined.active_tasks)

    klamm.wait_until(lambda: asyncio.run(join_and_leave()))


def mistyped_topic(klamm: Kit) -> None:
    seed(klamm, 1)
    settings = klamm.client_settings("kafka-python")
    with contextlib.closing(kafka.KafkaConsumer("ordres", **settings, client_id="shop")) as consumer:
        klamm.wait_until(lambda: consumer.poll(50) or klamm.requests("Fetch"))


def single_replica(klamm: Kit) -> None:
    admin = AdminClient(settings_of(klamm, {}))
    admin.create_topics([NewTopic("orders", 1, 1)])["orders"].result(WAIT_S)


def old_client(klamm: Kit) -> None:
    host, _, port = klamm.bootstrap_servers.split(",")[0].rpartition(":")
    request = struct.pack(">hhih", 1, 0, 1, 4) + b"shop"
    with socket.create_connection((host, int(port)), timeout=WAIT_S) as connection:
        connection.sendall(struct.pack(">i", len(request)) + request)
        assert connection.recv(1) == b""
