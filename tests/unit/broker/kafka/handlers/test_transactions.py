"""Transactions in the requests of producers and consumers: Produce, Fetch and DescribeProducers, in every version."""

from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
from harness.kafka_client import KafkaClient, part
from harness.kafka_handlers import versions_of
from harness.kafka_listener import OneBroker, one_broker, run_as_a_broker_does
from harness.record_batches import record_batch
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import LeaderEpoch, ProducerEpoch, ProducerId, TopicPartition
from klamm.proto.records.transaction_marker import TransactionMarker
from simulator.worlds.transactional_replicas import ObedientCoordinator

PRODUCE_VERSIONS = versions_of("produce")
FETCH_VERSIONS = versions_of("fetch")


def run(tmp_path: Path, test: Any) -> None:
    async def main() -> None:
        coordinator = ObedientCoordinator()
        async with one_broker(tmp_path, verifier=coordinator) as (broker, served), served.client() as client:
            await broker.create_topic("t")
            await test(broker, client, coordinator)

    run_as_a_broker_does(main())


async def produce(
    broker: OneBroker, client: KafkaClient, version: int, batch: bytes, transactional_id: str | None = "id"
) -> Any:
    """Returns the outcome of the only partition."""
    data = (part("produce", version, "PartitionProduceData", index=0, records=batch),)
    naming: dict[str, Any] = {"name": "t"}
    if version >= 13:
        naming = {"topic_id": broker.cluster.image.topics["t"].topic_id}
    response = await client.call(
        "produce",
        version,
        transactional_id=transactional_id,
        acks=-1,
        timeout=timedelta(seconds=20),
        topic_data=(part("produce", version, "TopicProduceData", partition_data=data, **naming),),
    )
    return response.responses[0].partition_responses[0]


def batch(producer_id: int, sequence: int = 0, epoch: int = 0) -> bytes:
    return bytes(
        record_batch(
            timestamps=1_700_000_000_000,
            producer_id=producer_id,
            producer_epoch=epoch,
            base_sequence=sequence,
            transactional=True,
        )
    )


async def end(broker: OneBroker, producer_id: int, *, commits: bool) -> None:
    marker = TransactionMarker(ProducerId(producer_id), ProducerEpoch(1), LeaderEpoch(3), commits)
    appender = broker.replica_manager.appender
    assert await appender.append_marker(TopicPartition("t", 0), None, marker, 2, 20_000) is ErrorCode.NONE


def test_every_version_of_produce_writes_in_transactions_by_its_own_rules(tmp_path: Path) -> None:
    async def test(broker: OneBroker, client: KafkaClient, coordinator: ObedientCoordinator) -> None:
        for offset, version in enumerate(PRODUCE_VERSIONS):
            outcome = await produce(broker, client, version, batch(version))
            assert (outcome.error_code, outcome.base_offset) == (0, offset)
            assert coordinator.questions[-1].adds == (version >= 12)  # older clients add the partition
        assert {question.transactional_id for question in coordinator.questions} == {"id"}
        for response, errors in (
            (ErrorCode.INVALID_TXN_STATE, {10: 48, 11: 120, 12: 120}),
            (ErrorCode.CONCURRENT_TRANSACTIONS, {10: 19, 11: 19, 12: 51}),
            (ErrorCode.INVALID_PRODUCER_EPOCH, {10: 47, 11: 47, 12: 47}),
            (ErrorCode.NOT_ENOUGH_REPLICAS, {10: 19, 11: 19, 12: 19}),
        ):
            coordinator.errors[TopicPartition("t", 0)] = response
            for version in PRODUCE_VERSIONS:
                outcome = await produce(broker, client, version, batch(100 + version))
                assert outcome.error_code == errors[min(max(version, 10), 12)], (response, version)
        without = await produce(broker, client, PRODUCE_VERSIONS[-1], batch(1), transactional_id=None)
        assert without.error_code == ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED

    run(tmp_path, test)


@pytest.mark.parametrize("isolation", [0, 1])
def test_every_version_of_fetch_names_the_aborted_transactions(tmp_path: Path, isolation: int) -> None:
    async def test(broker: OneBroker, client: KafkaClient, _: ObedientCoordinator) -> None:
        newest = PRODUCE_VERSIONS[-1]
        for producer_id in (9, 8, 7):
            assert not (await produce(broker, client, newest, batch(producer_id))).error_code
        await end(broker, 8, commits=False)
        await end(broker, 9, commits=False)
        for version in FETCH_VERSIONS:
            partition = await fetch(broker, client, version, isolation)
            assert (partition.high_watermark, partition.last_stable_offset) == (5, 2)
            found = partition.aborted_transactions
            if isolation:
                assert [(each.producer_id, each.first_offset) for each in found] == [(9, 0), (8, 1)]
            else:
                assert found is None  # an empty list would mean read_committed

    run(tmp_path, test)


async def fetch(broker: OneBroker, client: KafkaClient, version: int, isolation: int) -> Any:
    """Returns what the answer says of the only partition."""
    wanted: dict[str, Any] = {"partition": 0, "fetch_offset": 0, "partition_max_bytes": 1 << 20}
    naming: dict[str, Any] = {"topic": "t"}
    if version >= 13:
        naming = {"topic_id": broker.cluster.image.topics["t"].topic_id}
    topics = (
        part(
            "fetch", version, "FetchTopic", partitions=(part("fetch", version, "FetchPartition", **wanted),), **naming
        ),
    )
    fields: dict[str, Any] = {"replica_id": -1} if version < 15 else {}
    if version >= 7:
        fields |= {"session_id": 0, "session_epoch": -1, "forgotten_topics_data": ()}
    if version >= 11:
        fields["rack_id"] = ""
    response = await client.call(
        "fetch",
        version,
        max_wait=timedelta(0),
        min_bytes=1,
        max_bytes=1 << 20,
        isolation_level=isolation,
        topics=topics,
        **fields,
    )
    return response.responses[0].partitions[0]


def test_describe_producers_shows_open_transactions(tmp_path: Path) -> None:
    async def test(broker: OneBroker, client: KafkaClient, _: ObedientCoordinator) -> None:
        for sequence in range(3):
            assert not (await produce(broker, client, PRODUCE_VERSIONS[-1], batch(7, sequence))).error_code
        assert not (await produce(broker, client, PRODUCE_VERSIONS[-1], batch(8))).error_code
        await end(broker, 7, commits=True)
        topic = part("describe_producers", 0, "TopicRequest", name="t", partition_indexes=(0,))
        response = await client.call("describe_producers", 0, topics=(topic,))
        shown = {
            each.producer_id: (each.producer_epoch, each.coordinator_epoch, each.current_txn_start_offset)
            for each in response.topics[0].partitions[0].active_producers
        }
        assert shown == {7: (1, 3, -1), 8: (0, -1, 3)}

    run(tmp_path, test)
