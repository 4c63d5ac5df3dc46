"""The broker's gRPC service: produce requests that include an internal topic, limits on requests, and stopping."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from types import SimpleNamespace
from typing import Any

import pytest
from harness.grpc_service import Call, Refused, grpc_service
from klamm.broker.groups.group_request import OffsetCommitResult, TransactionOffsetCommitRequest
from klamm.broker.replication.partition_request import ProduceOutcome
from klamm.broker.replication.transactions.verification import ProducerTransaction
from klamm.broker.rpc import admin as grpc_admin
from klamm.broker.rpc import service as broker_service
from klamm.broker.settings.config_description import ConfigSource, DescribedConfig, DescribedResource
from klamm.cluster.topic_names import OFFSETS_TOPIC
from klamm.node.process import scheduler
from klamm.proto import broker_pb2
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import Offset

MIXED = broker_pb2.ProduceRequest(
    request_id=7,
    acks=-1,
    partitions=[
        broker_pb2.PartitionProduceRequest(topic=topic, partition=0, records=b"")
        for topic in ("orders", OFFSETS_TOPIC, "bills")
    ],
)


class Appends:
    """Stands in for the replica manager. The result of its appends is `future`."""

    def __init__(self) -> None:
        self.appender = self
        self.future: asyncio.Future[list[ProduceOutcome]] = asyncio.get_running_loop().create_future()
        self.topics: list[str] = []

    def append(self, requests: Sequence[Any], *_: Any) -> asyncio.Future[list[ProduceOutcome]]:
        self.topics = [request.topic for request in requests]
        return self.future

    def holds(self, *_: Any) -> bool:
        return False


def started() -> tuple[Appends, asyncio.Future[Sequence[ProduceOutcome]]]:
    appends = Appends()
    call: Any = Call()
    service = grpc_service(replica_manager=appends)
    produced = asyncio.ensure_future(service._start_produce(service._parts.seen_by(call).partitions, MIXED))
    assert appends.topics == ["orders", "bills"], "they are appended at once"
    return appends, produced


async def test_the_refusal_of_an_internal_topic_takes_its_place_among_the_answers() -> None:
    appends, produced = started()
    appends.future.set_result([ProduceOutcome(ErrorCode.NONE, base_offset=Offset(number)) for number in (3, 5)])
    outcomes = await produced
    assert [outcome.error for outcome in outcomes] == [0, ErrorCode.INVALID_TOPIC_EXCEPTION, 0]
    assert [outcome.base_offset for outcome in outcomes] == [3, None, 5]


async def test_a_failure_of_the_appends_reaches_a_client_that_asked_for_an_internal_topic_as_well() -> None:
    appends, produced = started()
    appends.future.set_exception(RuntimeError("a bug"))
    async with asyncio.timeout(10):
        with pytest.raises(RuntimeError, match="a bug"):
            await produced
    appends, produced = started()
    appends.future.cancel()
    async with asyncio.timeout(10):
        await asyncio.wait([produced])
    assert produced.cancelled()


async def test_a_cancelled_call_cancels_its_appends() -> None:
    appends, produced = started()
    await asyncio.sleep(0)
    produced.cancel()
    await asyncio.wait([produced])
    assert appends.future.cancelled()


async def test_appends_are_cancelled_even_if_the_client_leaves_at_once() -> None:
    appends, produced = started()
    produced.cancel()
    await asyncio.wait([produced])
    assert appends.future.cancelled()


async def test_a_stop_ends_the_produce_streams_that_clients_keep_open() -> None:
    async def silent() -> AsyncIterator[broker_pb2.ProduceRequest]:
        await asyncio.Event().wait()
        yield MIXED

    service = grpc_service()
    call: Any = Call()

    async def responses() -> list[broker_pb2.ProduceResponse]:
        return [response async for response in service.ProduceStream(silent(), call)]

    streams = [asyncio.create_task(responses()) for _ in range(2)]
    await asyncio.sleep(0)
    await service.shutdown()
    async with asyncio.timeout(10):
        assert await asyncio.gather(*streams) == [[], []]


async def described(resources: int) -> tuple[broker_pb2.DescribeConfigsResponse, int]:
    """Describes this many topics with one long setting. Also returns how many time slices other tasks had."""
    config = DescribedConfig("name", "x" * 1_000_000, ConfigSource.TOPIC, "string", "", read_only=False)
    others_ran = 0

    async def others() -> None:
        nonlocal others_ran
        while True:
            others_ran += 1
            await asyncio.sleep(0)

    configs = SimpleNamespace(describe=lambda *_: DescribedResource(configs=[config]))
    commands: Any = SimpleNamespace(image=lambda: None, configs=configs)
    context: Any = Call()
    service = grpc_service(commands=commands)
    topic = broker_pb2.ConfigResource(resource_name="t")
    request = broker_pb2.DescribeConfigsRequest(resources=[topic] * resources)
    waiting = asyncio.create_task(others())
    try:
        response = await service.DescribeConfigs(request, context)
    finally:
        waiting.cancel()
    return response, others_ran


async def test_others_have_their_turn_while_the_settings_of_many_topics_are_described(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(scheduler.Scheduler, "slice_seconds", lambda _: 0)  # every step ends its time slice
    response, others_ran = await described(5)
    assert len(response.resources) == 5
    assert others_ran >= 5


async def test_settings_that_no_message_could_hold_are_not_gathered() -> None:
    with pytest.raises(Refused, match="ask for fewer"):
        await described(40)


async def test_a_request_names_no_more_than_others_can_wait_for(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(broker_service, "NAMES_PER_REQUEST_MAX", 2)
    monkeypatch.setattr(grpc_admin, "NAMES_PER_REQUEST_MAX", 2)

    context: Any = Call()
    service = grpc_service()
    offset = broker_pb2.PartitionListOffsetsRequest()
    with pytest.raises(Refused, match="3 partitions"):
        await service.ListOffsets(broker_pb2.ListOffsetsRequest(partitions=[offset] * 3), context)
    with pytest.raises(Refused, match="3 topics"):
        await service.GetMetadata(broker_pb2.MetadataRequest(topics=["a", "b", "c"]), context)
    moving = broker_pb2.ListPartitionReassignmentsRequest()
    for number in range(3):
        moving.partitions.add(topic="a", partition=number)
    with pytest.raises(Refused, match="3 partitions"):
        await service.ListPartitionReassignments(moving, context)


async def test_offsets_in_a_transaction_reach_the_groups_and_their_answers_the_client() -> None:
    asked: list[TransactionOffsetCommitRequest] = []

    class Groups:
        async def commit_transaction_offsets(self, request: TransactionOffsetCommitRequest) -> OffsetCommitResult:
            asked.append(request)
            return OffsetCommitResult((ErrorCode.NONE, ErrorCode.TRANSACTION_ABORTABLE))

    call: Any = Call()
    offsets = [broker_pb2.OffsetToCommit(topic="t", partition=number, offset=5) for number in range(2)]
    request = broker_pb2.CommitTransactionOffsetsRequest(
        transactional_id="x",
        producer_id=7,
        producer_epoch=3,
        offsets=broker_pb2.OffsetCommitRequest(group_id="g", generation_id=4, member_id="m", offsets=offsets),
    )
    response = await grpc_service(commands=SimpleNamespace(image=None), groups=Groups()).CommitTransactionOffsets(
        request, call
    )
    (commit,) = asked
    assert (commit.transaction, commit.producer_id, commit.producer_epoch) == (ProducerTransaction("x"), 7, 3)
    assert (commit.offsets.group_id, commit.offsets.generation_or_member_epoch, commit.offsets.member_id) == (
        "g",
        4,
        "m",
    )
    assert [(each.topic, each.partition, each.offset) for each in commit.offsets.offsets] == [
        ("t", 0, 5),
        ("t", 1, 5),
    ]
    errors = [(each.topic, each.partition, each.error_code) for each in response.partitions]
    assert errors == [("t", 0, ErrorCode.NONE), ("t", 1, ErrorCode.TRANSACTION_ABORTABLE)]
