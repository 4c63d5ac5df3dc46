"""A row for share groups."""

from collections.abc import Iterator
from typing import Final

from benchmarks import loads
from benchmarks.row import RATE, Sample, Work
from confluent_kafka import Producer
from contract.share_consumers import configure_group

RECORD_SIZE: Final = 100
FROM_THE_START: Final = {"share.auto.offset.reset": "earliest"}


def share_group(work: Work) -> Iterator[Sample]:
    """One confluent-kafka member of a new share group takes 500,000 records of 100 B from one partition, which has
    batches of 500. Each poll accepts the records of the one before. The rate runs from the first record to the last
    accept. This is done twice, and the second run counts. The client must get exactly the records that were sent."""
    count = work.count(500_000)
    topic = _filled_topic(work, count)
    for run in range(2):
        group = f"{topic}-{run}"
        configure_group(work.servers, group, FROM_THE_START)
        rate, received = loads.run(loads.program("share_client", work.servers, topic, group, count))
        if received != count:
            raise loads.ClientError(f"a share consumer got {received:.0f} of {count} records")
    yield Sample("throughput", rate, RATE)


def _filled_topic(work: Work, count: int) -> str:
    topic = work.topic(1)
    batching = {"batch.num.messages": 500, "linger.ms": 100, "queue.buffering.max.messages": count}
    producer = Producer({"bootstrap.servers": work.servers, "enable.idempotence": True, **batching})
    for _ in range(count):
        producer.produce(topic, bytes(RECORD_SIZE), partition=0)
    producer.flush(loads.CLIENT_SECONDS_MAX)
    loads.check_count(work.servers, topic, 1, count)
    return topic
