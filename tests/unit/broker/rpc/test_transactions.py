"""Transactions over gRPC: Produce, ProduceStream, Fetch and ListOffsets."""

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

from harness.grpc_service import Call, grpc_service
from harness.kafka_listener import OneBroker
from harness.record_batches import record_batch
from klamm.broker.rpc.service import BrokerService
from klamm.cluster.security.acls import ANONYMOUS
from klamm.node.security.authorization import Authorization
from klamm.proto import broker_pb2
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import LeaderEpoch, ProducerEpoch, ProducerId, TopicPartition
from klamm.proto.records.batch import batches
from klamm.proto.records.transaction_marker import TransactionMarker
from simulator.worlds.transactional_replicas import ObedientCoordinator

CALL: Any = Call()
LATEST = -1


def request(producer_id: int, sequence: int = 0, transactional_id: str = "id") -> broker_pb2.ProduceRequest:
    batch = record_batch(
        timestamps=1_700_000_000_000, producer_id=producer_id, base_sequence=sequence, transactional=True
    )
    partition = broker_pb2.PartitionProduceRequest(
        topic="t", partition=0, records=bytes(batch), current_leader_epoch=-1
    )
    return broker_pb2.ProduceRequest(
        acks=-1, timeout_ms=20_000, partitions=[partition], transactional_id=transactional_id
    )


async def fetch(service: BrokerService, isolation_level: Any) -> Any:
    partition = broker_pb2.PartitionFetchRequest(
        topic="t", partition=0, partition_max_bytes=1 << 20, current_leader_epoch=-1, last_fetched_epoch=-1
    )
    wanted = broker_pb2.FetchRequest(
        min_bytes=1, max_bytes=1 << 20, isolation_level=isolation_level, partitions=[partition]
    )
    response = await service.Fetch(wanted, CALL)
    return response.partitions[0]


async def latest(service: BrokerService, isolation_level: Any) -> int:
    partition = broker_pb2.PartitionListOffsetsRequest(
        topic="t", partition=0, timestamp=LATEST, current_leader_epoch=-1
    )
    wanted = broker_pb2.ListOffsetsRequest(isolation_level=isolation_level, partitions=[partition])
    return (await service.ListOffsets(wanted, CALL)).partitions[0].offset


async def test_the_service_writes_and_reads_in_transactions(tmp_path: Path) -> None:
    coordinator = ObedientCoordinator()
    broker = OneBroker(tmp_path, verifier=coordinator)
    await broker.create_topic("t")
    service = grpc_service(replica_manager=broker.replica_manager)

    async def requests() -> AsyncIterator[broker_pb2.ProduceRequest]:
        for sequence in (1, 2):
            yield request(7, sequence)

    single = await service.Produce(request(7), CALL)
    streamed = [response async for response in service.ProduceStream(requests(), CALL)]
    offsets = [response.partitions[0].base_offset for response in (single, *streamed)]
    assert offsets == [0, 1, 2]
    [question] = coordinator.questions
    assert (question.transactional_id, question.adds) == ("id", True)
    refused = await service.Produce(request(8, transactional_id=""), CALL)
    assert refused.partitions[0].error_code == ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED

    committed, everything = broker_pb2.READ_COMMITTED, broker_pb2.READ_UNCOMMITTED
    hidden = await fetch(service, committed)
    assert (hidden.records, hidden.last_stable_offset, hidden.high_watermark) == (b"", 0, 3)
    assert len(list(batches((await fetch(service, everything)).records))) == 3
    assert [await latest(service, committed), await latest(service, everything)] == [0, 3]
    marker = TransactionMarker(ProducerId(7), ProducerEpoch(1), LeaderEpoch(0), commits=False)
    ended = broker.replica_manager.appender.append_marker(TopicPartition("t", 0), None, marker, 2, 20_000)
    assert await ended is ErrorCode.NONE
    shown = await fetch(service, committed)
    assert [(each.producer_id, each.first_offset) for each in shown.aborted_transactions] == [(7, 0)]
    assert not (await fetch(service, everything)).aborted_transactions
    await broker.stop()


async def one_open_transaction(tmp_path: Path) -> OneBroker:
    """Producer 7 has written one batch to partition t-0, in a transaction that is still open."""
    broker = OneBroker(tmp_path, verifier=ObedientCoordinator())
    await broker.create_topic("t")
    written = await grpc_service(replica_manager=broker.replica_manager).Produce(request(7), CALL)
    assert written.partitions[0].error_code == ErrorCode.NONE
    return broker


async def test_nobody_writes_in_a_transaction_without_naming_its_id(tmp_path: Path) -> None:
    """Permissions are asked for the id that a request names (CVE-2018-17196). Producer ids can be guessed."""

    broker = await one_open_transaction(tmp_path)
    service = grpc_service(replica_manager=broker.replica_manager)
    refused = await service.Produce(request(7, 1, transactional_id=""), CALL)
    assert refused.partitions[0].error_code == ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
    assert await latest(service, broker_pb2.READ_UNCOMMITTED) == 1
    await broker.stop()


async def test_the_list_of_open_transactions_names_no_topic_that_the_client_may_not_read(tmp_path: Path) -> None:
    broker = await one_open_transaction(tmp_path)

    async def listed(*super_users: str) -> list[str]:
        service = grpc_service(
            replica_manager=broker.replica_manager,
            authorization=Authorization(enabled=True, super_users=frozenset(super_users)),
            image=broker.context.image,
        )
        response = await service.DescribeProducers(broker_pb2.DescribeProducersRequest(), CALL)
        return [each.topic for each in response.partitions]

    assert await listed(ANONYMOUS) == ["t"]
    assert await listed() == []
    await broker.stop()
