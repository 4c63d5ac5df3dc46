"""`klamm migrate` beside MirrorMaker 2. docs/internals/performance.md quotes this row."""

from __future__ import annotations

import subprocess
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Final

import psutil
from benchmarks import loads
from benchmarks.apache_kafka import COLLECTOR, ApacheKafka
from benchmarks.row import Sample, Work
from benchmarks.usage import processor_seconds
from confluent_kafka import Producer
from contract.kafka_tools import mirror_maker_jars
from klamm.client import Admin, KafkaError

PARTITIONS: Final = 4
_MIRROR: Final = """
clusters = kafka, klamm
kafka.bootstrap.servers = {source}
klamm.bootstrap.servers = {target}
kafka->klamm.enabled = true
kafka->klamm.topics = orders
replication.factor = 1
config.storage.replication.factor = 1
offset.storage.replication.factor = 1
status.storage.replication.factor = 1
offset-syncs.topic.replication.factor = 1
emit.heartbeats.enabled = false
emit.checkpoints.enabled = false
sync.topic.acls.enabled = false
"""
_FIGURES: Final = (("time of the copy", "s"), ("copier's processor time", "s"), ("copier's peak memory", "MB"))


def beside_mirror_maker(work: Work) -> Iterator[Sample]:
    """Apache Kafka has 1,500,000 records of 100 B in four partitions, in batches of 16 KB. Each tool copies them to one
    broker of Klamm. MirrorMaker has the heap of its start script. The time runs from the first record in the copy to
    the last, so it leaves out the tool's start; processor time and memory (RSS) include it."""
    count, jars = work.count(1_500_000), mirror_maker_jars()
    with closing(ApacheKafka(1)) as kafka, tempfile.TemporaryDirectory() as folder:
        kafka.start()
        loads.create_topic(kafka.servers, "orders", PARTITIONS, 1)
        producer = Producer(
            {"bootstrap.servers": kafka.servers, "batch.size": 16384, "queue.buffering.max.messages": count}
        )
        for number in range(count):
            producer.produce("orders", bytes(100), partition=number % PARTITIONS)
        producer.flush(loads.CLIENT_SECONDS_MAX)
        loads.check_count(kafka.servers, "orders", PARTITIONS, count)
        (file := Path(folder, "mirror.properties")).write_text(
            _MIRROR.format(source=kafka.servers, target=work.servers)
        )
        java = [
            "java",
            "-Xms256M",
            "-Xmx2G",
            *COLLECTOR,
            "-cp",
            f"{jars}/*",
            "org.apache.kafka.connect.mirror.MirrorMaker",
        ]
        theirs = _measure(work, [*java, str(file), "--clusters", "klamm"], "kafka.orders", count)
        klamm = [str(work.python), "-Pc", "from klamm.cli.app import main; main()", "migrate", "copy", "-t", "orders"]
        ours = _measure(
            work, [*klamm, "--from", kafka.servers, "--bootstrap-servers", work.klamm.sdk_servers], "orders", count
        )
    for (figure, unit), own, other in zip(_FIGURES, ours, theirs, strict=True):
        yield Sample(f"{figure}, klamm migrate", own, unit)
        yield Sample(f"{figure}, MirrorMaker", other, unit)
        yield Sample(f"{figure}, klamm migrate / MirrorMaker", own / other, "times")


def _measure(work: Work, command: Sequence[str], topic: str, count: int) -> tuple[float, float, float]:
    ends, began, peak = dict.fromkeys(((topic, number) for number in range(PARTITIONS)), -1), time.monotonic(), 0
    with (
        Admin(bootstrap_servers=work.klamm.sdk_servers) as admin,
        subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as copier,
    ):
        try:
            copied, deadline = 0, began + loads.CLIENT_SECONDS_MAX
            while copied < count:
                if copier.poll() is not None or time.monotonic() > deadline:
                    raise loads.ClientError(f"{command[0]} has copied only {copied} of {count} records")
                time.sleep(0.05)
                asked, peak = time.monotonic(), max(peak, psutil.Process(copier.pid).memory_info().rss)
                if topic in admin.list_topics():
                    copied = sum(each.offset for each in admin.list_offsets(ends).values() if each)
                began = began if copied else asked
            return time.monotonic() - began, processor_seconds([copier.pid]), peak / 1e6
        finally:
            copier.kill()
            with suppress(KafkaError):
                admin.delete_topics([topic])
