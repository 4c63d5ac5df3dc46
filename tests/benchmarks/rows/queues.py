"""Rows for share groups. docs/use/queues.md quotes them."""

from __future__ import annotations

import uuid
from collections.abc import Iterator, Sequence
from contextlib import closing
from typing import Final

from benchmarks import loads, usage
from benchmarks.apache_kafka import COLLECTOR
from benchmarks.row import RATE, Sample, Work
from confluent_kafka import Producer
from contract.kafka_tools import KafkaTools, compiled
from contract.share_consumers import configure_group

RECORD_SIZE: Final = 100
FROM_THE_START: Final = {"share.auto.offset.reset": "earliest"}


def share_group(work: Work) -> Iterator[Sample]:
    """One member of a new share group takes 500,000 records of 100 B from one partition, which has a replica on each
    broker and batches of 500. Each poll accepts the records of the one before. The rate runs from the first record to
    the last accept. Then confluent-kafka takes 1,000 batches of one record, and waits for each accept before it polls
    again; that run also gives the time to the first record. Each client has default settings and runs twice, and the
    second run counts. It must get exactly the records that were sent."""
    class_path = compiled(loads.PROGRAMS / "ShareClient.java", KafkaTools().class_path)
    java, confluent = ["java", "-Xmx512M", *COLLECTOR, "-cp", class_path, "ShareClient"], loads.program("share_client")
    count = work.count(500_000)
    topic = _filled_topic(work, count, 500)
    for name, client in {"confluent-kafka": confluent, "Java": java}.items():
        yield Sample(name, _consume_twice(work, client, topic, count)[1], RATE)
    count = max(2, work.times(1_000))
    first_record_s, rate = _consume_twice(work, confluent, _filled_topic(work, count, 1), count, "one")
    yield Sample("one at a time", rate, "jobs/s")
    yield Sample("subscribe to first record", first_record_s, "s")


def _filled_topic(work: Work, count: int, batch_records: int) -> str:
    topic = work.topic(1, len(work.cluster.addresses))
    batching = {"batch.num.messages": batch_records, "linger.ms": 100, "queue.buffering.max.messages": count}
    producer = Producer({"bootstrap.servers": work.servers, "enable.idempotence": True, **batching})
    for _ in range(count):
        producer.produce(topic, bytes(RECORD_SIZE), partition=0)
    producer.flush(loads.CLIENT_SECONDS_MAX)
    loads.check_count(work.servers, topic, 1, count)
    return topic


def _consume_twice(work: Work, client: Sequence[str], topic: str, count: int, *options: str) -> tuple[float, float]:
    """Returns the seconds to the first record and the records per second, both of the second run."""
    for _ in range(2):
        group = f"{topic}-{uuid.uuid4().hex[:8]}"
        configure_group(work.servers, group, FROM_THE_START)
        first_record_s, rate, got = loads.run([*client, work.servers, topic, group, str(count), *options])
        if got != count:
            raise loads.ClientError(f"a share consumer got {got:.0f} of {count} records")
    return first_record_s, rate


def jobs(work: Work) -> Iterator[Sample]:
    """One partition has 10,000 jobs of 100 B. 20 workers of the SDK, each in its own process, have joined the group.
    They take the jobs with default settings, and sleep 10 ms for each. The time runs from the first request to the end
    of the last job. Then one worker without prefetching takes 3,000 jobs, and waits until each accept is stored. Each
    job must be done once."""
    count = work.count(10_000)
    seconds, processor_s = _drain(work, count, workers=20, job_ms=10)
    yield Sample("jobs of 10 ms, 20 workers", seconds, "s")
    yield Sample("processor time of these workers", 1000 * processor_s / count, "CPU ms/job")
    count = work.count(3_000)
    yield Sample("one at a time", count / _drain(work, count, workers=1, job_ms=0)[0], "jobs/s")


def waiting(work: Work) -> Iterator[Sample]:
    """Two clusters of one broker each have a topic that is set up for delays. In one, 1,000,000 jobs of 100 B are
    scheduled for 1 to 30 days. One worker of the SDK takes 1,000 due jobs, and waits until each accept is stored; that
    is done seven times on each cluster in turn, and the first time does not count. Memory is the difference of the
    clusters' resident memory (RSS). Last, 2,000 jobs are delayed by 1 to 25 s, and a consumer notes how late they
    arrive. None may be early."""
    count, million = work.count(1_000), work.count(1_000_000)

    def send(to: Work, mode: str, number: int) -> list[float]:
        return loads.run(
            loads.program("delayed_sender", to.klamm.sdk_servers, topics[to], mode, number, python=work.python)
        )

    with closing(work.side.start_cluster(1)) as empty:
        topics = {empty: empty.topic(1), work: work.topic(1)}
        for side, scheduled in ((empty, 0), (work, million)):
            if (found := send(side, "fill", scheduled)) != [scheduled]:
                raise loads.ClientError(f"{found[0]:.0f} of {scheduled} jobs are scheduled")
        usage.wait_until_quiet(work.pids())
        turns = [
            [count / _drain(side, count, workers=1, job_ms=0, topic=topics[side])[0] for side in topics]
            for _ in range(7)
        ]
        memory = [usage.memory(side.pids()).rss_mb for side in topics]
    least, median, most = send(work, "time", 2_000)
    if least < 0:
        raise loads.ClientError(f"a job was {-least:.3f} s early")
    yield Sample("more memory", memory[1] - memory[0], "MB")
    for alone, beside in turns[1:]:
        yield Sample("due jobs, none waiting", alone, "jobs/s")
        yield Sample("due jobs beside the waiting ones", beside, "jobs/s")
        yield Sample("due jobs, beside them / none waiting", beside / alone, "times")
    yield Sample("lateness, median", median, "s")
    yield Sample("lateness, 99th percentile", most, "s")


def _drain(work: Work, count: int, *, workers: int, job_ms: int, topic: str = "") -> tuple[float, float]:
    """Returns the seconds until all jobs are done, and the processor seconds of the workers."""
    topic = topic or work.topic(1)
    configure_group(work.servers, topic, FROM_THE_START)
    [before] = loads.end_offsets(work.servers, topic, [0])
    loads.produce(work.servers, topic, count - 1, 1, RECORD_SIZE, "all", before)  # it sends one more record to connect
    worker = loads.program("job_worker", work.klamm.sdk_servers, topic, job_ms, python=work.python)
    done, began, ended, processor_s = zip(*loads.run_together([worker] * workers), strict=True)
    if sum(done) != count:
        raise loads.ClientError(f"the workers have done {sum(done):g} of {count} jobs")
    return max(ended) - min(began), sum(processor_s)
