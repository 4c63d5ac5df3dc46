"""Runs one of the programs of rows/ordinary.py, first to warm up and then to measure.

    python ordinary_client.py PROGRAM SDK|confluent-kafka|aiokafka SERVERS TOPIC WARM_UP COUNT NODE_PID...

It prints the µs for one record: the elapsed time, its own processor time, and that of the nodes.
"""

import asyncio
import resource
import subprocess
import sys
import time
from collections.abc import Generator, Iterator
from contextlib import closing
from itertools import islice
from typing import Any

PROGRAM, LIBRARY, SERVERS, TOPIC = sys.argv[1:5]
WARM_UP, COUNT, *NODE_PIDS = map(int, sys.argv[5:])
GROUP = f"{TOPIC}-{LIBRARY}"
TASKS = 50
RECORDS = [(b"customer-%d" % number, b"x" * (60 + number % 80)) for number in range(1000)]


class Sdk:
    def __init__(self) -> None:
        from klamm.client import Producer

        self._producer = Producer(bootstrap_servers=SERVERS)

    def send_many(self, count: int) -> None:
        for key, value in records(count):
            self._producer.send(TOPIC, value, key)
        self._producer.flush()

    def send_and_wait(self, key: bytes, value: bytes) -> None:
        self._producer.send(TOPIC, value, key).get()

    def values(self) -> Generator[bytes | None]:
        from klamm.client import Consumer

        with Consumer(TOPIC, bootstrap_servers=SERVERS, group_id=GROUP, auto_offset_reset="earliest") as consumer:
            for record in consumer:
                yield record.value

    def jobs(self) -> Generator[bytes | None]:
        from klamm.client import ShareConsumer

        with ShareConsumer(TOPIC, bootstrap_servers=SERVERS, group_id=GROUP) as worker:
            for job in worker:
                with job:
                    value = job.value
                yield value

    def script(self) -> str:
        return (
            "from klamm.client import Producer\n"
            f"with Producer(bootstrap_servers={SERVERS!r}) as producer:\n"
            f"    producer.send({TOPIC!r}, b'x')"
        )


class Confluent:
    def __init__(self) -> None:
        from confluent_kafka import Producer

        self._settings: dict[str, Any] = {"bootstrap.servers": SERVERS, "enable.idempotence": True}
        self._producer = Producer({**self._settings, "queue.buffering.max.messages": 0})  # 0 means no limit

    def send_many(self, count: int) -> None:
        for key, value in records(count):
            self._producer.produce(TOPIC, value, key)
            self._producer.poll(0)
        self._producer.flush()

    def send_and_wait(self, key: bytes, value: bytes) -> None:
        self._producer.produce(TOPIC, value, key)
        self._producer.flush()

    def values(self) -> Generator[bytes | None]:
        from confluent_kafka import Consumer

        settings = {"bootstrap.servers": SERVERS, "group.id": GROUP, "auto.offset.reset": "earliest"}
        with closing(Consumer({**settings, "fetch.queue.backoff.ms": 10})) as consumer:
            consumer.subscribe([TOPIC])
            while True:
                message = consumer.poll()
                assert message is not None and message.error() is None
                yield message.value()

    def jobs(self) -> Generator[bytes | None]:
        from confluent_kafka import ShareConsumer

        settings = {"bootstrap.servers": SERVERS, "group.id": GROUP, "share.acknowledgement.mode": "explicit"}
        with ShareConsumer({**settings, "log_level": 4}) as worker:
            worker.subscribe([TOPIC])
            while True:
                for message in worker.poll(1.0):
                    assert message.error() is None
                    value = message.value()
                    worker.acknowledge(message)
                    yield value

    def script(self) -> str:
        return (
            "from confluent_kafka import Producer\n"
            f"producer = Producer({self._settings!r})\n"
            f"producer.produce({TOPIC!r}, b'x')\n"
            "producer.flush()"
        )


def async_producer() -> Any:
    if LIBRARY == "SDK":
        from klamm.client import AsyncProducer

        return AsyncProducer(bootstrap_servers=SERVERS)
    from aiokafka import AIOKafkaProducer

    return AIOKafkaProducer(bootstrap_servers=SERVERS, enable_idempotence=True)


def records(count: int) -> Iterator[tuple[bytes, bytes]]:
    return (RECORDS[number % len(RECORDS)] for number in range(count))


def clocks() -> tuple[float, float, float]:
    children = resource.getrusage(resource.RUSAGE_CHILDREN)
    own_s = time.process_time() + children.ru_utime + children.ru_stime
    nodes_s = sum(time.clock_gettime(~pid << 3 | 2) for pid in NODE_PIDS)  # see usage.py
    return time.perf_counter(), own_s, nodes_s


def phases() -> Iterator[int]:
    """Yields the number of records for the warm-up and for the measurement, and then prints the result."""
    yield WARM_UP
    before = clocks()
    yield COUNT
    print(*(1e6 * (end - start) / COUNT for start, end in zip(before, clocks(), strict=True)))


async def web() -> None:
    async def handle(requests: Iterator[tuple[bytes, bytes]]) -> None:
        for key, value in requests:
            await producer.send_and_wait(TOPIC, value, key)

    async with async_producer() as producer:
        for count in phases():
            requests = records(count)
            await asyncio.gather(*(handle(requests) for _ in range(TASKS)))


def send_and_wait(client: Sdk | Confluent) -> None:
    for count in phases():
        for key, value in records(count):
            client.send_and_wait(key, value)


def round_trip(client: Sdk | Confluent) -> None:
    with closing(client.values()) as values:
        for count in phases():
            for key, value in records(count):
                client.send_and_wait(key, value)
                assert next(values) == value


def bulk(client: Sdk | Confluent) -> None:
    for count in phases():
        client.send_many(count)


def backlog(client: Sdk | Confluent) -> None:
    take_all(client.values())


def worker(client: Sdk | Confluent) -> None:
    take_all(client.jobs())


def take_all(values: Generator[bytes | None]) -> None:
    with closing(values):
        for count in phases():
            assert sum(1 for _ in islice(values, count)) == count


def script(client: Sdk | Confluent) -> None:
    for count in phases():
        for _ in range(count):
            subprocess.run([sys.executable, "-P", "-c", client.script()], check=True)


if PROGRAM == "web":
    asyncio.run(web())
else:
    programs = {program.__name__: program for program in (send_and_wait, round_trip, bulk, backlog, worker, script)}
    programs[PROGRAM](Sdk() if LIBRARY == "SDK" else Confluent())
