"""Rows about object storage. Klamm's bucket is in Garage, an S3 server, whose processor time does not count."""

from __future__ import annotations

import re
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Final

from benchmarks import loads, perf_tools
from benchmarks.apache_kafka import tiered_storage
from benchmarks.row import KILOBYTE, PARTITIONS, Sample, Work
from benchmarks.usage import processor_seconds, wait_until_quiet
from contract.kafka_clients import create_topic
from contract.tiered_topic import EARLIEST_LOCAL, EARLIEST_PENDING, Topic
from harness.s3_servers import Garage
from harness.slow_proxy import slow_proxy
from klamm.client import Admin, NewTopic

DELAY_MS: Final = 200
RESTORE_POINT_SECONDS: Final = 11
"""Within this time, the bucket gets a copy of every record."""
_OBJECT_RECORDS: Final = 34_000  # fewer wait for others to share their object
_TIERED: Final = {"remote.storage.enable": "true"}
_PROMPT: Final = {"log.retention.check.interval.ms": "1000", "remote.log.manager.task.interval.ms": "1000"}


def catch_up(work: Work) -> Iterator[Sample]:
    """One broker. confluent-kafka reads 100 MB from one partition that is only in the bucket, and each call to the
    store takes 200 ms. Kafka ships no plug-in, so it has one of ours, which stores in a folder and has no cache. A
    plug-in that reads ahead, such as Aiven's, would be faster."""
    with _cluster(work, 1, _PROMPT, DELAY_MS) as it:
        count = _fill_bucket(it, "history", 100_000)
        yield Sample("throughput", loads.consume(it.servers, "history", count, 1) * KILOBYTE / 1e6, "MB/s")


def read_cost(work: Work) -> Iterator[Sample]:
    """One broker. confluent-kafka reads 300 MB from the disk, and as much from the bucket. The broker is restarted
    before, so that the growth of its peak memory (RSS) during the second read is that of the downloads."""
    with _cluster(work, 1, _PROMPT) as it:
        count = _fill_bucket(it, "remote", 300_000)
        create_topic(it.servers, "local", **{"remote.log.copy.disable": "true"})
        loads.produce(it.servers, "local", count - 1, 1, KILOBYTE, "all")
        it.cluster.stop()
        it.cluster.start()
        client = loads.admin(it.servers)
        loads.wait_until(lambda: loads.in_sync(client, ["local", "remote"], 1, 1), what="the restart")
        (pid,), costs, peaks = it.klamm.node_pids(), [], []
        for topic in ("local", "remote"):
            with _processor_time(it) as seconds:
                loads.consume(it.servers, topic, count, 1)
            costs.append(seconds() / (count * KILOBYTE / 1e9))
            peaks.append(int(re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())[0]) * 1024 / 1e6)
    yield Sample("from the disk", costs[0], "CPU s/GB")
    yield Sample("from the bucket", costs[1], "CPU s/GB")
    yield Sample("ratio", costs[1] / costs[0], "times")
    yield Sample("more memory", peaks[1] - peaks[0], "MB")


def replace_replica(work: Work) -> Iterator[Sample]:
    """Three brokers. A partition of 300 MB moves from brokers 1 and 2 to brokers 1 and 3. With a bucket, the topic is
    tiered. The time runs from the request until the move is complete."""

    def measure(it: Work, has_bucket: bool) -> Iterator[Sample]:
        with Admin(bootstrap_servers=it.klamm.sdk_servers) as admin:
            admin.create_topics([NewTopic("moved", -1, -1, {0: [1, 2]}, _TIERED if has_bucket else {})])
            loads.produce(it.servers, "moved", it.count(300_000), 1, KILOBYTE, "all")
            if has_bucket:
                topic, least = Topic(it.servers, "moved"), it.count(300_000) - _OBJECT_RECORDS
                loads.wait_until(lambda: topic.offsets(EARLIEST_PENDING)[0] >= least, what="the uploads", poll_s=0.2)
                time.sleep(RESTORE_POINT_SECONDS)
            with _processor_time(it) as seconds:
                began = time.monotonic()
                admin.alter_partition_reassignments({("moved", 0): [1, 3]})
                loads.wait_until(lambda: not admin.list_partition_reassignments(), what="the move", poll_s=0.02)
                took = time.monotonic() - began
            if sorted(admin.describe_topics(["moved"])[0].partitions[0].isr) != [1, 3]:
                raise loads.ClientError("the partition has not moved")
        yield Sample("time", took, "s")
        yield Sample("processor time", seconds(), "s")

    return _with_and_without(work, measure)


def producer_cost(work: Work) -> Iterator[Sample]:
    """Three brokers. kafka-producer-perf-test sends 500,000 records of 1 KB to 6 partitions with 3 replicas. With a
    bucket, the processor time includes the next 11 s, in which the last records are copied."""

    def measure(it: Work, has_bucket: bool) -> Iterator[Sample]:
        topic, count = it.topic(PARTITIONS, 3), it.count(500_000)
        with _processor_time(it) as seconds:
            perf_tools.produce(it.servers, topic, count)
            time.sleep(RESTORE_POINT_SECONDS * has_bucket)
        loads.check_count(it.servers, topic, PARTITIONS, count)
        yield Sample("processor time", seconds() / (count * perf_tools.RECORD_SIZE / 1e9), "CPU s/GB")

    return _with_and_without(work, measure)


def commit_latency(work: Work) -> Iterator[Sample]:
    """As the row "commit", with 3,000 transactions, so that several copies to the bucket fall into that time."""

    def measure(it: Work, _: bool) -> Iterator[Sample]:
        arguments = (it.servers, it.topic(3, 3), 3, it.times(3_000))
        median, percentile_99 = loads.run(loads.program("transactions_client", "latency", *arguments))
        yield Sample("median", median, "ms")
        yield Sample("99th percentile", percentile_99, "ms")

    return _with_and_without(work, measure)


def _with_and_without(work: Work, measure: Callable[[Work, bool], Iterable[Sample]]) -> Iterator[Sample]:
    with closing(work.side.start_cluster(3)) as it:
        it.scale = work.scale
        plain = list(measure(it, False))
    with _cluster(work, 3, {}) as it:
        for without, (figure, value, unit) in zip(plain, measure(it, True), strict=True):
            yield Sample(f"{figure} without a bucket", without.value, unit)
            yield Sample(f"{figure} with a bucket", value, unit)
            yield Sample(f"{figure}, ratio", value / without.value, "times")


@contextmanager
def _cluster(work: Work, brokers: int, settings: Mapping[str, str], delay_ms: int = 0) -> Iterator[Work]:
    """Starts a cluster of this side that has a bucket."""
    with (
        tempfile.TemporaryDirectory() as folder,
        _bucket(work, Path(folder), delay_ms) as bucket,
        closing(work.side.start_cluster(brokers, settings={**settings, **bucket})) as it,
    ):
        it.scale = work.scale
        yield it


@contextmanager
def _bucket(work: Work, folder: Path, delay_ms: int) -> Iterator[Mapping[str, str]]:
    if work.side.python is None:
        yield tiered_storage(folder, delay_ms)
        return
    server = Garage(folder)
    try:
        server.start()
        with slow_proxy(server.port) as proxy:
            proxy.delay_s = delay_ms / 1000
            yield server.settings() | ({"remote.log.storage.endpoint": proxy.url} if delay_ms else {})
    finally:
        server.kill()


def _fill_bucket(it: Work, topic: str, records: int) -> int:
    """Returns the number of the topic's records, once none is on the disk any more."""
    create_topic(it.servers, topic, **_TIERED)
    loads.produce(it.servers, topic, it.count(records), 1, KILOBYTE, "all")
    (count,), tiered = loads.end_offsets(it.servers, topic, [0]), Topic(it.servers, topic)
    tiered.change({"local.retention.ms": "1000"})
    loads.wait_until(lambda: tiered.offsets(EARLIEST_LOCAL) == [count], what="the uploads", poll_s=0.2)
    return count


@contextmanager
def _processor_time(it: Work) -> Iterator[Callable[[], float]]:
    """Yields a function that later returns the seconds which the cluster has used in the block."""
    wait_until_quiet(pids := it.pids())
    before = processor_seconds(pids)
    yield lambda: after - before
    after = processor_seconds(pids)
