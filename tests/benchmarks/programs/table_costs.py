"""The program of the rows "table-memory", "upserts" and "json-scans". Each measurement has a process of its own.

python table_costs.py TASK SERVERS COUNT
"""

from __future__ import annotations

import json
import logging
import multiprocessing
import os
import random
import resource
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from typing import Any

from klamm.client import Admin, NewTopic, Producer

CHANGES = 1000
COLUMNS = 27
Records = Iterable[tuple[bytes | None, bytes]]


def order(number: int, chance: random.Random) -> bytes:
    """Returns about 215 bytes of JSON."""
    return (
        b'{"id":%d,"customer":"customer-%d","item":"item-%d","count":%d,"price":%.2f,"country":"DE","paid":true,'
        b'"created":"2026-01-01T10:%02d:%02dZ","address":{"city":"city-%d","zip":"%05d"},"tags":["gift","cold"]}'
    ) % (
        number,
        chance.getrandbits(24),
        chance.getrandbits(14),
        chance.getrandbits(6),
        chance.random() * 1000,
        number // 60 % 60,
        number % 60,
        chance.getrandbits(12),
        chance.getrandbits(16),
    )


def change_events(count: int) -> Records:
    """Yields what Debezium writes with schemas for a table of 27 columns, some of them with logical types."""
    decimal = {"name": "org.apache.kafka.connect.data.Decimal", "parameters": {"scale": "2"}}
    kinds = [
        ({"type": "int64"}, 123456),
        ({"type": "string"}, "some text"),
        ({"type": "bytes", **decimal}, "BNI="),
        ({"type": "int32", "name": "io.debezium.time.Date", "version": 1}, 19782),
        ({"type": "int64", "name": "io.debezium.time.MicroTimestamp", "version": 1}, 1_700_000_000_000_000),
        ({"type": "string", "name": "io.debezium.time.ZonedTimestamp", "version": 1}, "2026-01-01T10:00:00.5Z"),
        ({"type": "double"}, 1.5),
    ]
    columns = {f"column_number_{number}": kinds[number % len(kinds)] for number in range(COLUMNS)}
    fields = [{**kind, "optional": True, "field": name} for name, (kind, _) in columns.items()]
    envelope = [
        *({"type": "struct", "fields": fields, "optional": True, "field": name} for name in ("before", "after")),
        {"type": "struct", "fields": [{"type": "int64", "field": "lsn"}], "field": "source"},
        {"type": "string", "field": "op"},
    ]
    after = {name: value for name, (_, value) in columns.items()}
    payload = {"before": None, "after": after, "source": {"lsn": -1}, "op": "c"}
    record = json.dumps({"schema": {"type": "struct", "fields": envelope}, "payload": payload}, separators=(",", ":"))
    for number in range(count):
        yield None, record.replace("-1}", f"{number}}}").encode()


def new_topic(servers: str, partitions: int, records: Records) -> str:
    topic = f"table-{os.urandom(4).hex()}"
    with Admin(bootstrap_servers=servers) as admin:
        admin.create_topics([NewTopic(topic, partitions, 1)])
    send(servers, topic, records)
    return topic


def send(servers: str, topic: str, records: Records) -> None:
    with Producer(bootstrap_servers=servers, compression_type="zstd", linger_ms=200, batch_size=1 << 18) as producer:
        for key, value in records:
            producer.send(topic, value, key=key)


def alone(work: Callable[..., Any], *arguments: Any) -> Any:
    """Calls a function in a new process."""
    with ProcessPoolExecutor(1, multiprocessing.get_context("forkserver")) as process:
        return process.submit(work, *arguments).result()


def peak_megabytes() -> float:
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / (1e6 if sys.platform == "darwin" else 1e3)


def copy(servers: str, topic: str, folder: str, count: int, upsert: bool = False) -> tuple[float, float]:
    """Runs a sink, and returns its peak memory and its processor time."""
    from klamm.tables import sink

    began = time.process_time()
    progress = sink(topic, folder, upsert=upsert, until_end=True, bootstrap_servers=servers, registry_url="")
    assert (progress.records, progress.bad_records, progress.failures) == (count, 0, 0)
    return peak_megabytes(), time.process_time() - began


def stream(servers: str, topic: str, count: int, runs: int) -> tuple[float, float]:
    """Reads a scan in batches, and returns its peak memory and the best processor time."""
    from klamm.tables import scan

    times = []
    for _ in range(runs):
        began = time.process_time()
        batches = scan(topic, on_error="keep", bootstrap_servers=servers, registry_url="").reader()
        assert sum(map(len, batches)) == count
        times.append(time.process_time() - began)
    return peak_megabytes(), min(times)


def change_often(servers: str, topic: str, folder: str, count: int, commits: int) -> tuple[float, float]:
    """Returns the processor time and the written megabytes for each commit of random upserts."""
    logging.disable()
    chance = random.Random(2)
    first_files = set(Path(folder).rglob("*"))
    sizes = {}
    seconds = 0.0
    for _ in range(commits):
        numbers = chance.sample(range(count), CHANGES)
        send(servers, topic, ((b"%d" % number, order(number, chance)) for number in numbers))
        seconds += copy(servers, topic, folder, CHANGES, upsert=True)[1]
        sizes |= {path: path.stat().st_size for path in set(Path(folder).rglob("*")) - first_files}
    return seconds / commits, sum(sizes.values()) / 1e6 / commits


def memory(servers: str, count: int) -> Iterator[float]:
    chance = random.Random(1)
    topic = new_topic(servers, 24, ((b"%d" % number, order(number, chance)) for number in range(count)))
    with tempfile.TemporaryDirectory() as folder:
        yield from alone(copy, servers, topic, folder, count)
    yield from alone(stream, servers, topic, count, 1)


def upserts(servers: str, count: int, commits: int) -> Iterator[float]:
    chance = random.Random(1)
    topic = new_topic(servers, 1, ((b"%d" % number, order(number, chance)) for number in range(count)))
    with tempfile.TemporaryDirectory() as folder:
        alone(copy, servers, topic, folder, count, True)
        yield from alone(change_often, servers, topic, folder, count, commits)


def json_scans(servers: str, count: int) -> Iterator[float]:
    chance = random.Random(1)
    good = [order(number, chance) for number in range(count)]
    damages: list[Callable[[bytes], bytes]] = [
        lambda record: record[:-20],
        lambda record: record.replace(b'"paid":true', b'"paid":true,,'),
        lambda record: b"\xff" + record,
    ]
    mixed = [record if number % 100 else damages[number % 3](record) for number, record in enumerate(good)]
    for values in (good, mixed):
        topic = new_topic(servers, 3, ((None, value) for value in values))
        yield 1e6 * alone(stream, servers, topic, count, 2)[1] / count
    event_count = count // 5
    yield (
        1e6 * alone(stream, servers, new_topic(servers, 3, change_events(event_count)), event_count, 2)[1] / event_count
    )


if __name__ == "__main__":
    tasks: dict[str, Callable[..., Iterator[float]]] = {"memory": memory, "upserts": upserts, "json_scans": json_scans}
    print(*tasks[sys.argv[1]](sys.argv[2], *map(int, sys.argv[3:])))
