"""Sends Kafka's Fetch requests, in any version, to a `OneBroker`."""

from datetime import timedelta
from typing import Any
from uuid import UUID

from harness.kafka_client import KafkaClient, part
from harness.kafka_handlers import versions_of
from harness.kafka_listener import OneBroker
from harness.record_batches import record_batch
from klamm.broker.replication.partition import Partition
from klamm.broker.replication.partition_request import PartitionProduce

VERSIONS = versions_of("fetch")
NEWEST = VERSIONS[-1]
LARGE = 1 << 20


def fetch_topics(broker: OneBroker, version: int, topics: dict[str, dict[int, dict[str, int]]]) -> tuple[Any, ...]:
    out = []
    for name, partitions in topics.items():
        wanted = []
        for number, fields in partitions.items():
            values: dict[str, Any] = {"fetch_offset": 0, "partition_max_bytes": LARGE, **fields}
            if version < 9:
                values.pop("current_leader_epoch", None)
            if version < 12:
                values.pop("last_fetched_epoch", None)
            wanted.append(part("fetch", version, "FetchPartition", partition=number, **values))
        known = broker.cluster.image.topics.get(name)
        naming = {"topic": name} if version < 13 else {"topic_id": known.topic_id if known else UUID(int=99)}
        out.append(part("fetch", version, "FetchTopic", partitions=tuple(wanted), **naming))
    return tuple(out)


def fetch_fields(
    broker: OneBroker,
    topics: dict[str, dict[int, dict[str, int]]],
    version: int = NEWEST,
    *,
    wait_ms: int = 0,
    min_bytes: int = 1,
    max_bytes: int = LARGE,
    session: tuple[int, int] = (0, -1),
    rack: str = "",
    replica_id: int = -1,
    isolation: int = 0,
) -> dict[str, Any]:
    """Returns the fields of a request. `topics` holds the fields of each partition, by topic name and number."""
    fields: dict[str, Any] = {
        "max_wait": timedelta(milliseconds=wait_ms),
        "min_bytes": min_bytes,
        "max_bytes": max_bytes,
        "isolation_level": isolation,
        "topics": fetch_topics(broker, version, topics),
    }
    if version >= 7:
        fields |= {"session_id": session[0], "session_epoch": session[1], "forgotten_topics_data": ()}
    if version >= 11:
        fields["rack_id"] = rack
    if version < 15:
        fields["replica_id"] = replica_id
    elif replica_id >= 0:
        fields["replica_state"] = part("fetch", version, "ReplicaState", replica_id=replica_id)
    return fields


async def fetch(
    broker: OneBroker,
    client: KafkaClient,
    topics: dict[str, dict[int, dict[str, int]]],
    version: int = NEWEST,
    **options: Any,
) -> Any:
    return await client.call("fetch", version, **fetch_fields(broker, topics, version, **options))


def partitions_of(response: Any) -> list[Any]:
    return [partition for topic in response.responses for partition in topic.partitions]


async def fill(broker: OneBroker, name: str, number: int, *values: bytes) -> bytes:
    """Appends a batch, and returns its bytes in the log."""
    records = bytes(record_batch(values, timestamps=1_700_000_000_000))
    [outcome] = await broker.replica_manager.appender.produce(
        [PartitionProduce(name, None, number, None, records)], 1, 1000
    )
    assert not outcome.error and outcome.base_offset is not None
    return bytes(record_batch(values, timestamps=1_700_000_000_000, base_offset=outcome.base_offset))


def replica(broker: OneBroker, name: str = "t", number: int = 0) -> Partition:
    found = broker.replica_manager.partitions.get(name, number)
    assert found is not None
    return found
