"""A correct service in each library: it reads orders, writes invoices, and commits. All client ids are the defaults.

A function serves until `stop` is set, and raises if a record cannot be written. `running` then runs it again.
"""

import asyncio
import contextlib
import threading
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

import aiokafka
import confluent_kafka
import kafka
from harness.librdkafka import FREQUENT_METADATA
from klamm import client
from klamm.testing import Kit

type Serve = Callable[[Kit, threading.Event], None]
_READING: dict[str, Any] = {
    "group_id": "billing",
    "auto_offset_reset": "earliest",
    "enable_auto_commit": False,
    "isolation_level": "read_committed",
    "fetch_max_wait_ms": 100,
    "heartbeat_interval_ms": 200,
}


def _confluent_clients(klamm: Kit, reading: dict[str, Any], writing: dict[str, Any]) -> tuple[Any, Any]:
    common = {**klamm.client_settings("confluent-kafka"), "log_level": 0}
    usual = {"group.id": "billing", "auto.offset.reset": "earliest", "enable.auto.commit": False}
    consumer = confluent_kafka.Consumer({**common, **usual, **FREQUENT_METADATA, "fetch.wait.max.ms": 100, **reading})
    consumer.subscribe(["orders"])
    return consumer, confluent_kafka.Producer({**common, "enable.idempotence": True, **writing})


def with_confluent(klamm: Kit, stop: threading.Event) -> None:
    consumer, producer = _confluent_clients(klamm, {"heartbeat.interval.ms": 200}, {})
    errors: list[Any] = []
    with contextlib.closing(consumer):
        while not stop.is_set():
            if (message := consumer.poll(0.05)) is not None and not message.error():
                producer.produce("invoices", message.value(), on_delivery=lambda error, _: errors.append(error))
                if producer.flush(30) or any(errors):
                    raise RuntimeError(errors)
                consumer.commit(message, asynchronous=False)


def with_confluent_in_the_background(klamm: Kit, stop: threading.Event) -> None:
    """It never waits: a record's offset is stored on delivery, and committed by a timer. It uses KIP-848."""
    reading = {"enable.auto.commit": True, "enable.auto.offset.store": False, "auto.commit.interval.ms": 20}
    consumer, producer = _confluent_clients(klamm, {**reading, "group.protocol": "consumer"}, {})

    def delivered(message: Any, error: Any, _: Any) -> None:
        if error:
            raise RuntimeError(error)
        with contextlib.suppress(confluent_kafka.KafkaException):  # the partition may have gone to another member
            consumer.store_offsets(message)

    with contextlib.closing(consumer):
        while not stop.is_set():
            if (message := consumer.poll(0.01)) is not None and not message.error():
                producer.produce("invoices", message.value(), on_delivery=partial(delivered, message))
            producer.poll(0)


def with_confluent_in_transactions(klamm: Kit, stop: threading.Event) -> None:
    name = f"billing-{threading.get_ident()}"
    consumer, producer = _confluent_clients(klamm, {"heartbeat.interval.ms": 200}, {"transactional.id": name})
    with contextlib.closing(consumer):
        producer.init_transactions(30)
        while not stop.is_set():
            if messages := [each for each in consumer.consume(5, 0.05) if not each.error()]:
                producer.begin_transaction()
                for message in messages:
                    producer.produce("invoices", message.value())
                offsets = consumer.position(consumer.assignment())
                producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata(), 30)
                producer.commit_transaction(30)


def _like_kafka_python(consumer: Any, producer: Any, stop: threading.Event) -> None:
    with contextlib.closing(consumer), contextlib.closing(producer):
        while not stop.is_set():
            # kafka-python 3.0 can stall if a poll ends while it joins its group again, so polls are not short.
            if records := [record for batch in consumer.poll(500).values() for record in batch]:
                for future in [producer.send("invoices", record.value) for record in records]:
                    future.get(30)
                consumer.commit()


def with_kafka_python(klamm: Kit, stop: threading.Event) -> None:
    settings = klamm.client_settings("kafka-python")
    consumer = kafka.KafkaConsumer("orders", **settings, **_READING)
    consumer.partitions_for_topic("orders")  # kafka-python 3.0.13 can hang otherwise
    _like_kafka_python(consumer, kafka.KafkaProducer(**settings), stop)


def with_the_sdk(klamm: Kit, stop: threading.Event) -> None:
    settings = klamm.client_settings("klamm")
    _like_kafka_python(client.Consumer("orders", **settings, **_READING), client.Producer(**settings), stop)


def with_aiokafka(klamm: Kit, stop: threading.Event) -> None:
    async def serve() -> None:
        settings = klamm.client_settings("aiokafka")
        async with (
            aiokafka.AIOKafkaConsumer("orders", **settings, **_READING) as consumer,
            aiokafka.AIOKafkaProducer(**settings, enable_idempotence=True) as producer,
        ):
            while not stop.is_set():
                for partition, batch in (await consumer.getmany(timeout_ms=50)).items():
                    await asyncio.gather(*[await producer.send("invoices", record.value) for record in batch])
                    await consumer.commit({partition: batch[-1].offset + 1})

    asyncio.run(serve())


SERVICES: list[Serve] = [
    with_confluent,
    with_confluent_in_the_background,
    with_confluent_in_transactions,
    with_kafka_python,
    with_aiokafka,
    with_the_sdk,
]


@contextlib.contextmanager
def running(klamm: Kit, serve: Serve) -> Iterator[None]:
    """Runs a service in a thread, and again after each error, as a supervisor would."""
    stop = threading.Event()

    def supervise() -> None:
        while not stop.is_set():
            with contextlib.suppress(Exception):
                serve(klamm, stop)

    thread = threading.Thread(target=supervise, daemon=True)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join(60)
