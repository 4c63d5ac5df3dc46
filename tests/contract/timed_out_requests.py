"""Sends each request of a transactional producer after its transaction has timed out, to Klamm or to Apache Kafka.

The cluster must have one broker. Of each API, one version is from before KIP-890, and one is the newer protocol.
"""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, Final

from harness.kafka_client import KafkaClient, part
from harness.kafka_handlers import request_of
from harness.record_batches import record_batch
from klamm.proto.errors import ErrorCode

OF_KAFKA: Final = {
    "the first Metadata": "UNKNOWN_TOPIC_OR_PARTITION",
    "an abort without partitions": "INVALID_TXN_STATE",
    "Produce 9": "INVALID_PRODUCER_EPOCH",
    "Produce 12": "INVALID_PRODUCER_EPOCH",
    "AddPartitionsToTxn": "PRODUCER_FENCED",
    "AddOffsetsToTxn": "PRODUCER_FENCED",
    "TxnOffsetCommit 3": "INVALID_PRODUCER_EPOCH",
    "TxnOffsetCommit 5": "INVALID_PRODUCER_EPOCH",
    "commit 3": "PRODUCER_FENCED",
    "abort 3": "PRODUCER_FENCED",
    "commit 5": "INVALID_TXN_STATE",
    "abort 5": "NONE",
    "InitProducerId": "NONE",
}
"""The responses of Apache Kafka 4.4.0. test_beside_apache_kafka.py checks them."""

_RETRIED: Final = {"COORDINATOR_LOAD_IN_PROGRESS", "COORDINATOR_NOT_AVAILABLE", "NOT_COORDINATOR"}
_RETRIED.update({"CONCURRENT_TRANSACTIONS", "UNKNOWN_TOPIC_OR_PARTITION", "NOT_LEADER_OR_FOLLOWER"})


async def responses(address: str, name: str) -> dict[str, str]:
    """The error of each request. `name` is used for a new topic, a group and a transactional id."""
    host, port = address.split(":")
    async with KafkaClient.connect(host, int(port)) as client:
        producer = _Producer(client, name)
        asked = await producer.call("metadata", 9, topics=[{"name": name}], allow_auto_topic_creation=True)
        found = {"the first Metadata": _error(asked.topics[0])}
        for key_type in (0, 1):
            await _decided(producer.find_coordinator, key_type)
        assert await _decided(producer.init) == "NONE"
        found["an abort without partitions"] = await _decided(producer.end, 3, False)
        assert await _decided(producer.add_partition) == "NONE"
        while not await producer.is_aborted():  # noqa: ASYNC110 - a broker sends no event
            await asyncio.sleep(0.05)
        return found | {
            "Produce 9": await _decided(producer.produce, 9),
            "Produce 12": await _decided(producer.produce, 12),
            "AddPartitionsToTxn": await _decided(producer.add_partition),
            "AddOffsetsToTxn": await _decided(producer.add_offsets),
            "TxnOffsetCommit 3": await _decided(producer.commit_offsets, 3),
            "TxnOffsetCommit 5": await _decided(producer.commit_offsets, 5),
            "commit 3": await _decided(producer.end, 3, True),
            "abort 3": await _decided(producer.end, 3, False),
            "commit 5": await _decided(producer.end, 5, True),
            "abort 5": await _decided(producer.end, 5, False),
            "InitProducerId": await _decided(producer.init),
        }


async def _decided(send: Callable[..., Awaitable[str]], *arguments: object) -> str:
    while (error := await send(*arguments)) in _RETRIED:  # noqa: ASYNC110 - as clients retry
        await asyncio.sleep(0.05)
    return error


def _error(response: Any) -> str:
    return ErrorCode(response.error_code.value).name


@dataclass
class _Producer:
    client: KafkaClient
    name: str
    producer_id: int = -1
    producer_epoch: int = -1

    @property
    def _identity(self) -> dict[str, Any]:
        return {"transactional_id": self.name, "producer_id": self.producer_id, "producer_epoch": self.producer_epoch}

    async def call(self, api: str, version: int, **fields: Any) -> Any:
        return await self.client.call(api, version, request_of(api, version, **fields))

    async def find_coordinator(self, key_type: int) -> str:
        return _error(await self.call("find_coordinator", 3, key=self.name, key_type=key_type))

    async def init(self) -> str:
        response = await self.call("init_producer_id", 4, **self._identity, transaction_timeout=100)
        self.producer_id, self.producer_epoch = response.producer_id, response.producer_epoch
        return _error(response)

    async def is_aborted(self) -> bool:
        response = await self.call("list_transactions", 0, state_filters=("CompleteAbort",))
        return any(each.transactional_id == self.name for each in response.transaction_states)

    async def add_partition(self) -> str:
        fields = {**self._identity, "topics": [{"name": self.name, "partitions": (0,)}]}
        response = await self.call("add_partitions_to_txn", 3, **{f"v3_and_below_{k}": v for k, v in fields.items()})
        return ErrorCode(response.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code).name

    async def add_offsets(self) -> str:
        return _error(await self.call("add_offsets_to_txn", 3, **self._identity, group_id=self.name))

    async def commit_offsets(self, version: int) -> str:
        topics = [{"name": self.name, "partitions": [{"partition_index": 0, "committed_offset": 1}]}]
        response = await self.call("txn_offset_commit", version, **self._identity, group_id=self.name, topics=topics)
        return _error(response.topics[0].partitions[0])

    async def produce(self, version: int) -> str:
        batch = record_batch(
            producer_id=self.producer_id, producer_epoch=self.producer_epoch, base_sequence=0, transactional=True
        )
        data = (part("produce", version, "PartitionProduceData", index=0, records=bytes(batch)),)
        topics = (part("produce", version, "TopicProduceData", name=self.name, partition_data=data),)
        response = await self.client.call(
            "produce", version, transactional_id=self.name, acks=-1, timeout=timedelta(seconds=10), topic_data=topics
        )
        return _error(response.responses[0].partition_responses[0])

    async def end(self, version: int, commits: bool) -> str:
        return _error(await self.call("end_txn", version, **self._identity, committed=commits))
