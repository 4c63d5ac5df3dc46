"""Sends Kafka's Produce requests, in any version, to a `OneBroker`."""

from datetime import timedelta
from typing import Any
from uuid import UUID

from harness.kafka_client import KafkaClient, part
from harness.kafka_handlers import versions_of
from harness.kafka_listener import OneBroker
from harness.record_batches import record_batch

SECOND = timedelta(seconds=1)
VERSIONS = versions_of("produce")
NEWEST = VERSIONS[-1]


def topic_data(broker: OneBroker, version: int, topics: dict[str, dict[int, bytes | None]]) -> tuple[Any, ...]:
    """Returns a request's field of this name. `topics` holds the batches, by topic name and partition number."""
    data = []
    for name, records in topics.items():
        partitions = tuple(
            part("produce", version, "PartitionProduceData", index=number, records=batch)
            for number, batch in records.items()
        )
        known = broker.cluster.image.topics.get(name)
        naming = {"name": name} if version < 13 else {"topic_id": known.topic_id if known else UUID(int=99)}
        data.append(part("produce", version, "TopicProduceData", partition_data=partitions, **naming))
    return tuple(data)


async def produce(
    broker: OneBroker,
    client: KafkaClient,
    topics: dict[str, dict[int, bytes | None]],
    version: int = NEWEST,
    acks: int = 1,
    transactional_id: str | None = None,
    timeout: timedelta = SECOND,
) -> list[Any]:
    """Returns the outcome of each partition."""
    response = await client.call(
        "produce",
        version,
        transactional_id=transactional_id,
        acks=acks,
        timeout=timeout,
        topic_data=topic_data(broker, version, topics),
    )
    if version < 13:
        assert [topic.name for topic in response.responses] == list(topics)
    return [partition for topic in response.responses for partition in topic.partition_responses]


def batch(*values: bytes, **fields: Any) -> bytes:
    return bytes(record_batch(values or (b"value",), timestamps=1_700_000_000_000, **fields))
