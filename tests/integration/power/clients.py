"""A program whose clients write in every way that Klamm acknowledges, until it is killed.

Its arguments are the bootstrap servers and the URL of the registry. Each client counts from 0, and prints a line such
as "commit 7" once that step is acknowledged. They die with the power, because a later write could hide a lost one.
"""

import itertools
import os
import sys
import threading
import traceback
from collections.abc import Callable, Iterator
from functools import partial
from typing import Final

from klamm.client import Consumer, OffsetAndMetadata, Producer, ShareConsumer, TopicPartition
from klamm.schemas.registry_client import RegistryClient, RegistrySettings

INPUT: Final = TopicPartition("acks-all", 0)
DELAY_S_MAX: Final = 4


def schema_of(number: int) -> str:
    return f'{{"type":"fixed","name":"Item","size":{number + 1}}}'


def records(servers: str, topic: str, **options: object) -> Iterator[None]:
    with Producer(bootstrap_servers=servers, **options) as producer:
        for number in itertools.count():
            producer.send(topic, b"%d" % number).get()
            yield


def transactions(servers: str) -> Iterator[None]:
    with Producer(bootstrap_servers=servers, transactional_id="service") as producer:
        producer.init_transactions()
        for number in itertools.count():
            with producer.transaction():
                producer.send("results", b"%d" % number)
                producer.send_offsets_to_transaction({INPUT: OffsetAndMetadata(number + 1, "", -1)}, "service")
            yield


def commits(servers: str) -> Iterator[None]:
    with Consumer(bootstrap_servers=servers, group_id="readers") as consumer:
        for number in itertools.count():
            consumer.commit({INPUT: OffsetAndMetadata(number + 1, "", -1)})
            yield


def jobs(servers: str) -> Iterator[None]:
    with (
        Producer(bootstrap_servers=servers) as producer,
        ShareConsumer("jobs", group_id="workers", bootstrap_servers=servers) as queue,
    ):
        for number in itertools.count():
            producer.send("jobs", b"%d" % number).get()
            job = next(queue)
            assert job.value == b"%d" % number
            job.accept().get()
            yield


def delays(servers: str) -> Iterator[None]:
    """At any time, some records are in the inbox, some in the ladder, and some have arrived."""
    with Producer(bootstrap_servers=servers) as producer:
        for number in itertools.count():
            producer.send("reminders", b"%d" % number, delay=1 + number % DELAY_S_MAX).get()
            yield


def schemas(url: str) -> Iterator[None]:
    registry = RegistryClient(RegistrySettings(url=url))
    for number in itertools.count():
        registry.request("POST", f"/subjects/item-{number}/versions", {"schema": schema_of(number)})
        yield


def clients(servers: str, registry_url: str) -> dict[str, Callable[[], Iterator[None]]]:
    """Returns the clients by their names. Each yields after an acknowledgement."""
    return {
        "acks-all": partial(records, servers, "acks-all"),
        "acks-1": partial(records, servers, "acks-1", acks=1, enable_idempotence=False),
        "transaction": partial(transactions, servers),
        "commit": partial(commits, servers),
        "job": partial(jobs, servers),
        "delay": partial(delays, servers),
        "schema": partial(schemas, registry_url),
    }


def _run(name: str, client: Callable[[], Iterator[None]]) -> None:
    try:
        for number, _ in enumerate(client()):
            os.write(sys.stdout.fileno(), f"{name} {number}\n".encode())
    except Exception:  # noqa: BLE001 - the test sees that the program has ended
        traceback.print_exc()
        os._exit(1)


if __name__ == "__main__":
    threads = [threading.Thread(target=_run, args=each) for each in clients(*sys.argv[1:]).items()]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
