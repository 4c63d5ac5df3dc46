"""Rows that measure costs: a cluster's memory, a sync, the processor time of a request, and the time of a test."""

import os
import tempfile
import time
from collections.abc import Iterator
from statistics import mean, median

from benchmarks import loads, usage, wire
from benchmarks.row import KILOBYTE, Sample, Work


def memory(work: Work) -> Iterator[Sample]:
    """The memory of all processes of a new cluster of three brokers, after 1,000,000 records of 1 KB have been written
    with three replicas and read once. Pages that several processes share count once (PSS). Klamm's launcher, which has
    forked the nodes, counts too."""
    usage.wait_until_quiet(work.pids())
    yield Sample("after 1 GB", work.memory_mb(), "MB")


def disk(work: Work) -> Iterator[Sample]:
    """The median time of 1,000 appends of 1 KB with fdatasync, in the folder in which the clusters keep their data."""
    os.sync()
    seconds = []
    with tempfile.TemporaryFile(buffering=0) as file:
        for _ in range(work.times(1000)):
            began = time.monotonic()
            file.write(bytes(KILOBYTE))
            os.fdatasync(file)
            seconds.append(time.monotonic() - began)
    yield Sample("sync", 1000 * median(seconds), "ms")


def request_cost(work: Work) -> Iterator[Sample]:
    """The processor time of one broker for each of 100,000 requests with one record of 100 B and acks=1, with 8 in
    flight on one connection. 5,000 requests before them do not count."""
    topic, pids, warm_up, count = work.topic(1), work.pids(), work.count(5_000), work.count(100_000)
    leaders = [(work.cluster.addresses[1], 0)]
    wire.one_record_requests(leaders, topic, warm_up, 8)
    before = usage.processor_seconds(pids)
    wire.one_record_requests(leaders, topic, count, 8)
    seconds = usage.processor_seconds(pids) - before
    loads.check_count(work.servers, topic, 1, warm_up + count + 2)  # each run begins with one more request
    yield Sample("processor time", 1e6 * seconds / count, "CPU µs")


def one_send(work: Work) -> Iterator[Sample]:
    """The processor time of the client and of one broker for a record of 200 B that is sent alone and waited for, with
    acks=all, idempotence and no linger. Klamm's SDK and confluent-kafka each send 5,000 records without a pause, and
    250 with pauses of 20 ms, as a web server would. With pauses, the broker's idle work counts too."""
    topic = work.topic(1)
    for pace, count, pause_s in (("", work.count(5_000), 0), (", 20 ms apart", work.count(250), 0.02)):
        for client, servers in (("klamm", work.klamm.sdk_servers), ("confluent-kafka", work.servers)):
            arguments = (client, servers, topic, count, pause_s, *work.pids())
            python = work.python if client == "klamm" else None
            own, broker = loads.run(loads.program("lone_sender", *arguments, python=python))
            for part, value in (("client", own), ("broker", broker), ("both", own + broker)):
                yield Sample(f"{client}{pace}: {part}", value, "CPU µs")


def trip(work: Work) -> Iterator[Sample]:
    """A trip is a new LocalCluster, one record that confluent-kafka produces and reads in a group with default
    settings, and the end of the cluster. A program makes 8 trips without a pause, so the start of the spare cluster and
    the removal of the old one compete with the test. The first trip includes importing Klamm. About 0.15 s of each trip
    are fixed waits in librdkafka. The clusters have as many controllers as brokers, and are made with and without
    `testing=True`."""
    for brokers, size in ((1, "1 broker"), (3, "3 brokers")):
        for kind in ("plain", "testing"):
            first, *later = loads.run(loads.program("trip", brokers, kind, max(2, work.times(8)), python=work.python))
            yield Sample(f"{size}, {kind}: first", first, "s")
            yield Sample(f"{size}, {kind}: from the second on", mean(later), "s")
