"""One topic, through nothing but Kafka's protocol, so that the same steps work with Apache Kafka and with Klamm."""

import asyncio
from collections.abc import Iterable, Mapping
from contextlib import closing
from datetime import timedelta
from functools import partial
from typing import Any, Final

from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition
from contract.kafka_clients import create_topic, read_confluent
from harness.kafka_client import KafkaClient, part
from harness.record_batches import YESTERDAY_MS, record_batch
from harness.waiting import wait_for

LATEST, EARLIEST, MAX_TIMESTAMP, EARLIEST_LOCAL, LATEST_TIERED, EARLIEST_PENDING = range(-1, -7, -1)
TIERED: Final = {"remote.storage.enable": "true", "local.retention.bytes": "1"}
SEGMENT_BYTES: Final = 1 << 20  # Kafka allows no less
BATCH: Final = 5
SEGMENT: Final = 100
"""The number of records in a batch, and in a full segment."""
_VALUE_BYTES: Final = 10_000
_TOPIC: Final = 2  # as the type of a resource
_TIMEOUT: Final = timedelta(seconds=15)


def value_of(number: int) -> bytes:
    return (b"%d" % number).ljust(_VALUE_BYTES)


def time_of(number: int) -> int:
    """A second for each record, except that record 152 is the newest of all."""
    return YESTERDAY_MS + 1000 * (10_000 if number == 152 else number)


class Topic:
    """Record n of each partition has `value_of(n)` and `time_of(n)`. Requests go to the partition's leader."""

    def __init__(self, servers: str, name: str) -> None:
        self.servers, self.name = servers, name

    def call(self, api: str, version: int, partition: int | None = 0, /, **fields: Any) -> Any:
        """Without a partition, the request goes to the first broker."""
        return _call(self._leader(partition), api, version, **fields)

    def _leader(self, partition: int | None) -> str:
        def find() -> str | None:
            wanted = (part("metadata", 7, "MetadataRequestTopic", name=self.name),)
            found = _call(first, "metadata", 7, topics=wanted, allow_auto_topic_creation=False)
            ids = [each.leader_id for each in found.topics[0].partitions if each.partition_index == partition]
            return next((f"{each.host}:{each.port}" for each in found.brokers if each.node_id in ids), None)

        first = self.servers.split(",")[0]
        return first if partition is None else str(wait_for(find))

    # --- settings ------------------------------------------------------------------------------------------------

    def create(self, settings: Mapping[str, str] = TIERED, partitions: int = 1) -> Topic:
        create_topic(self.servers, self.name, partitions, **{"segment.bytes": str(SEGMENT_BYTES), **settings})
        return self

    def try_create(self, settings: Mapping[str, str]) -> int:
        """Only validates, as the next two do. Returns the error code."""
        new = partial(part, "create_topics", 7)
        configs = tuple(new("CreatableTopicConfig", name=key, value=value) for key, value in settings.items())
        sizes = {"num_partitions": 1, "replication_factor": 1, "assignments": ()}
        topics = (new("CreatableTopic", name=f"{self.name}-new", configs=configs, **sizes),)
        return int(self.call("create_topics", 7, None, topics=topics, validate_only=True).topics[0].error_code)

    def try_replace(self, settings: Mapping[str, str]) -> int:
        return self._alter("alter_configs", [{"name": key, "value": it} for key, it in settings.items()], True)

    def try_change(self, settings: Mapping[str, str | None], *, validate_only: bool = True) -> int:
        """None deletes a key."""
        changes = [{"name": key, "value": it, "config_operation": int(it is None)} for key, it in settings.items()]
        return self._alter("incremental_alter_configs", changes, validate_only)

    def change(self, settings: Mapping[str, str]) -> None:
        """Returns when the leader has the settings."""
        assert self.try_change(settings, validate_only=False) == 0
        wait_for(lambda: all(self.settings()[key].value == value for key, value in settings.items()))

    def _alter(self, api: str, entries: Iterable[dict[str, Any]], validate_only: bool) -> int:
        configs = tuple(part(api, 1, "AlterableConfig", **each) for each in entries)
        resource = part(api, 1, "AlterConfigsResource", resource_type=_TOPIC, resource_name=self.name, configs=configs)
        return int(self.call(api, 1, None, resources=(resource,), validate_only=validate_only).responses[0].error_code)

    def settings(self, resource_type: int = _TOPIC, name: str = "") -> dict[str, Any]:
        wanted = {"resource_type": resource_type, "resource_name": name or self.name, "configuration_keys": None}
        resources = (part("describe_configs", 4, "DescribeConfigsResource", **wanted),)
        (result,) = self.call("describe_configs", 4, None if name else 0, resources=resources).results
        return {each.name: each for each in result.configs}

    # --- records -------------------------------------------------------------------------------------------------

    def produce(self, batch: bytes, partition: int = 0) -> Any:
        data = (part("produce", 8, "PartitionProduceData", index=partition, records=batch),)
        topics = (part("produce", 8, "TopicProduceData", name=self.name, partition_data=data),)
        response = self.call(
            "produce", 8, partition, transactional_id=None, acks=-1, timeout=_TIMEOUT, topic_data=topics
        )
        (result,) = response.responses[0].partition_responses
        assert not result.error_code, result
        return result

    def write(self, count: int, partition: int = 0) -> Topic:
        end = wait_for(lambda: None if (it := self.list_offset(LATEST, partition)).error_code else it).offset
        for first in range(end, end + count, BATCH):
            numbers = range(first, first + BATCH)
            batch = record_batch([value_of(each) for each in numbers], timestamps=[time_of(each) for each in numbers])
            self.produce(bytes(batch), partition)
        return self

    def fetch(self, offset: int, partition_bytes: int = 1 << 20, *, last_epoch: int = -1, **fields: Any) -> Any:
        place = {"partition": 0, "fetch_offset": offset, "last_fetched_epoch": last_epoch}
        partitions = (part("fetch", 12, "FetchPartition", partition_max_bytes=partition_bytes, **place),)
        topics = (part("fetch", 12, "FetchTopic", topic=self.name, partitions=partitions),)
        fields = {"max_wait": _TIMEOUT, "min_bytes": 1, "forgotten_topics_data": (), **fields}
        return self.call("fetch", 12, topics=topics, **fields).responses[0].partitions[0]

    def read(self, count: int, partitions: int = 1, settings: Mapping[str, Any] | None = None) -> list[list[int]]:
        """Returns the numbers of the first `count` records, by partition, as confluent-kafka reads them."""
        usual = {"group.id": "reader", "auto.offset.reset": "error", "check.crcs": True, "fetch.wait.max.ms": 100}
        with closing(Consumer({"bootstrap.servers": self.servers, **usual, **(settings or {})})) as consumer:
            consumer.assign([TopicPartition(self.name, each, OFFSET_BEGINNING) for each in range(partitions)])
            messages = read_confluent(consumer, count)
        return [[int(it.value() or b"") for it in messages if it.partition() == each] for each in range(partitions)]

    def delete_before(self, offset: int) -> int:
        """Returns the low watermark."""
        partitions = (part("delete_records", 2, "DeleteRecordsPartition", partition_index=0, offset=offset),)
        topics = (part("delete_records", 2, "DeleteRecordsTopic", name=self.name, partitions=partitions),)
        (result,) = self.call("delete_records", 2, topics=topics, timeout=_TIMEOUT).topics[0].partitions
        assert not result.error_code, result
        return int(result.low_watermark)

    # --- offsets -------------------------------------------------------------------------------------------------

    def list_offset(self, timestamp: int, partition: int = 0, version: int = 11) -> Any:
        new = partial(part, "list_offsets", version)
        partitions = (new("ListOffsetsPartition", partition_index=partition, timestamp=timestamp),)
        fields = {"topics": (new("ListOffsetsTopic", name=self.name, partitions=partitions),), "isolation_level": 0}
        fields |= {"timeout": _TIMEOUT} if version >= 10 else {}
        return self.call("list_offsets", version, partition, replica_id=-1, **fields).topics[0].partitions[0]

    def offsets(self, *timestamps: int) -> list[int]:
        results = [self.list_offset(each) for each in timestamps]
        assert not any(each.error_code for each in results), results
        return [each.offset for each in results]

    def await_offset(self, timestamp: int, least: int, partition: int = 0) -> Topic:
        wait_for(lambda: self.list_offset(timestamp, partition).offset >= least)
        return self

    def end_of_epoch(self, epoch: int) -> tuple[int, int]:
        new = partial(part, "offset_for_leader_epoch", 4)
        partitions = (new("OffsetForLeaderPartition", partition=0, leader_epoch=epoch),)
        topics = (new("OffsetForLeaderTopic", topic=self.name, partitions=partitions),)
        (result,) = self.call("offset_for_leader_epoch", 4, replica_id=-1, topics=topics).topics[0].partitions
        assert not result.error_code, result
        return result.leader_epoch, result.end_offset

    def disk_bytes(self) -> list[int]:
        """Returns the size of each replica of partition 0."""
        topics = (part("describe_log_dirs", 4, "DescribableLogDirTopic", topic=self.name, partitions=(0,)),)
        responses = [_call(each, "describe_log_dirs", 4, topics=topics) for each in self.servers.split(",")]
        return [it.partitions[0].partition_size for each in responses for it in each.results[0].topics]


def _call(server: str, api: str, version: int, **fields: Any) -> Any:
    async def call() -> Any:
        host, _, port = server.rpartition(":")
        async with KafkaClient.connect(host, int(port)) as client:
            return await client.call(api, version, **fields)

    return asyncio.run(call())
