"""A consumer of the topic `orders` in each library, which prints the values until it gets SIGTERM.

It has its library's defaults: it commits automatically, also when it closes, and a position that is out of range makes
it skip to the end without a word. Only `auto.offset.reset` is an argument, for groups that have no committed offset.
"""

import asyncio
import signal
import sys
from contextlib import closing
from threading import Event
from typing import Any

TOPIC = "orders"
_stopping = Event()


def _print(value: Any) -> None:
    print(value.decode(), flush=True)


def _print_all(polled: Any) -> None:
    for records in polled.values():
        for record in records:
            _print(record.value)


def _poll(consumer: Any) -> None:
    with closing(consumer):
        while not _stopping.is_set():
            _print_all(consumer.poll(300))


def _sdk(servers: str, group: str, reset: str) -> None:
    from klamm.client import Consumer

    _poll(Consumer(TOPIC, bootstrap_servers=servers, group_id=group, auto_offset_reset=reset))


def _kafka_python(servers: str, group: str, reset: str) -> None:
    from kafka import KafkaConsumer

    consumer = KafkaConsumer(
        TOPIC, bootstrap_servers=servers, group_id=group, auto_offset_reset=reset, reconnect_backoff_max_ms=500
    )
    consumer.partitions_for_topic(TOPIC)  # kafka-python 3.0.13 can hang otherwise
    _poll(consumer)


def _confluent(servers: str, group: str, reset: str) -> None:
    from confluent_kafka import Consumer, KafkaError, KafkaException

    config = {"bootstrap.servers": servers, "group.id": group, "group.protocol": "consumer", "auto.offset.reset": reset}
    with closing(Consumer(config)) as consumer:
        consumer.subscribe([TOPIC])
        while not _stopping.is_set():
            message = consumer.poll(0.3)
            if message is None:
                continue
            error = message.error()
            if error is None:
                _print(message.value())
            elif error.code() == KafkaError._FATAL:
                raise KafkaException(error)


def _aiokafka(servers: str, group: str, reset: str) -> None:
    from aiokafka import AIOKafkaConsumer

    async def read() -> None:
        async with AIOKafkaConsumer(
            TOPIC, bootstrap_servers=servers, group_id=group, auto_offset_reset=reset
        ) as consumer:
            while not _stopping.is_set():
                _print_all(await consumer.getmany(timeout_ms=300))

    asyncio.run(read())


LIBRARIES = {"sdk": _sdk, "kafka-python": _kafka_python, "confluent-kafka": _confluent, "aiokafka": _aiokafka}

if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: _stopping.set())
    library, address, reset = sys.argv[1:]
    LIBRARIES[library](address, library, reset)
