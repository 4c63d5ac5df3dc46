"""Brokers ask each other over gRPC: what is sent arrives, and what breaks is a network error."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from types import MappingProxyType
from typing import Any
from uuid import uuid4

import grpc
import grpc.aio
import pytest
from harness.fake_controllers import until
from harness.metadata_cluster import cluster_of
from klamm.broker.peers.links import Links
from klamm.broker.peers.service import IN_FLIGHT_MAX, ForwardingService
from klamm.broker.replication.transactions.verification import AddedPartition, VerificationRequest
from klamm.broker.transactions.marker_writer import EndedTransaction, MarkerWriter
from klamm.broker.transactions.peers import GrpcPeers
from klamm.broker.transactions.requests import TransactionPartition
from klamm.broker.transactions.service import TransactionService
from klamm.cluster.image import Endpoint, MetadataImage
from klamm.proto.errors import ErrorCode, NetworkError
from klamm.proto.forwarding_pb2_grpc import add_ForwardingServicer_to_server
from klamm.proto.identifiers import (
    GRPC_LISTENER,
    PARTITIONS_PER_REQUEST_MAX,
    BrokerId,
    LeaderEpoch,
    ProducerEpoch,
    ProducerId,
    TopicId,
    TopicPartition,
)
from klamm.proto.records.transaction_marker import TransactionMarker
from klamm.transport.node_network import TCP

PEER = BrokerId(2)
MARKER = TransactionMarker(ProducerId(2**40), ProducerEpoch(32_767), LeaderEpoch(5), True, 2**41)


class Broker:
    """The other broker: it notes what it is asked, and refuses partition 1 of every topic."""

    service: TransactionService

    def __init__(self) -> None:
        self.questions: list[VerificationRequest] = []
        self.markers: list[tuple[Any, ...]] = []
        self.added: list[tuple[Any, ...]] = []
        self.asked = asyncio.Event()
        self.resumed = asyncio.Event()
        self.hangs = False
        self.fails = False

    async def check(self, question: VerificationRequest) -> Sequence[ErrorCode]:
        self.questions.append(question)
        self.asked.set()
        if self.fails:
            raise RuntimeError("a bug")
        if self.hangs:
            await self.resumed.wait()
        return [_error(each.partition) for each in question.partitions]

    async def append_marker(
        self,
        name: TopicPartition,
        topic_id: TopicId | None,
        marker: TransactionMarker,
        version: int,
        timeout_ms: int,
        leader_epoch: LeaderEpoch | None,
    ) -> ErrorCode:
        self.markers.append((name, topic_id, marker, version, leader_epoch))
        return _error(name.partition)

    def partition_added(self, name: TopicPartition, topic_id: TopicId | None, added: AddedPartition) -> None:
        self.added.append((name, topic_id, added))

    async def end_group_transaction(self, partition: int, *values: Any) -> ErrorCode:
        self.markers.append((partition, *values))
        return _error(partition)


def _error(partition: int) -> ErrorCode:
    return ErrorCode.NOT_LEADER_OR_FOLLOWER if partition == 1 else ErrorCode.NONE


class RefusingService(ForwardingService):
    """Does not serve the stream."""

    async def Forward(self, request_iterator: object, context: Any) -> None:
        await context.abort(grpc.StatusCode.UNIMPLEMENTED, "Method not found!")


async def peers(
    test: Callable[[GrpcPeers, Broker, Callable[[Endpoint], None]], Awaitable[None]],
    servicer_class: type[ForwardingService] = ForwardingService,
) -> None:
    """Runs a test against a broker 2 that listens on a real port. The last argument gives it another address."""
    broker, server = Broker(), grpc.aio.server()
    seen = replace(MetadataImage.empty(), first_leader_epoch=MARKER.coordinator_epoch)
    writer = MarkerWriter(broker, broker.end_group_transaction, lambda: seen)
    servicer = servicer_class()
    broker.service = TransactionService(servicer, broker.check, writer)
    add_ForwardingServicer_to_server(servicer, server)
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    images: list[MetadataImage] = []

    def listen(endpoint: Endpoint) -> None:
        image = cluster_of(2).image
        registered = replace(image.brokers[PEER], endpoints=MappingProxyType({GRPC_LISTENER: endpoint}))
        images.append(replace(image, brokers={PEER: registered}))

    listen(Endpoint("127.0.0.1", port))
    links = Links(BrokerId(1), lambda: images[-1], ForwardingService(), TCP)
    try:
        await test(GrpcPeers(links), broker, listen)
    finally:
        await links.close()
        servicer.close()
        await server.stop(None)


def question(partitions: int = 3) -> VerificationRequest:
    wanted = [TopicPartition("a", number) for number in range(partitions)]
    topic_ids = (None, *[TopicId(int=9)] * (partitions - 1))
    return VerificationRequest("t", ProducerId(2**40), ProducerEpoch(4), wanted, True, topic_ids, LeaderEpoch(3))


async def test_a_question_and_its_answer_arrive_as_they_were() -> None:
    async def test(client: GrpcPeers, broker: Broker, _: Any) -> None:
        for _ in range(2):
            errors = await client.check_partitions(PEER, question(), 10_000)
            assert errors == [ErrorCode.NONE, ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.NONE]
        assert broker.questions == [question()] * 2

    await peers(test)


async def test_a_broker_without_the_stream_is_a_network_error_so_that_requests_are_repeated() -> None:
    async def test(client: GrpcPeers, broker: Broker, _: Any) -> None:
        with pytest.raises(NetworkError):
            await client.check_partitions(PEER, question(), 10_000)
        assert broker.questions == []

    await peers(test, RefusingService)


async def test_a_request_does_not_wait_for_the_one_before_it() -> None:
    async def test(client: GrpcPeers, broker: Broker, _: Any) -> None:
        broker.hangs = True
        first = asyncio.ensure_future(client.check_partitions(PEER, question(), 60_000))
        await broker.asked.wait()
        broker.hangs = False
        assert len(await client.check_partitions(PEER, question(2), 10_000)) == 2
        assert not first.done()
        await client._links.close()
        with pytest.raises(NetworkError, match="closed"):
            await first

    await peers(test)


async def test_a_stream_is_not_read_while_too_many_of_its_requests_are_in_progress() -> None:
    async def test(client: GrpcPeers, broker: Broker, _: Any) -> None:
        broker.hangs = True
        count = IN_FLIGHT_MAX + 10
        answers = asyncio.gather(*(client.check_partitions(PEER, question(), 60_000) for _ in range(count)))
        await until(lambda: len(broker.questions) >= IN_FLIGHT_MAX)
        assert len(broker.questions) == IN_FLIGHT_MAX
        broker.resumed.set()
        assert len(await answers) == count

    await peers(test)


async def test_a_broker_that_is_stopping_writes_no_markers() -> None:
    async def test(client: GrpcPeers, broker: Broker, _: Any) -> None:
        broker.service.close()
        with pytest.raises(NetworkError):
            await client.write_markers(PEER, [EndedTransaction(MARKER, 2, [TransactionPartition("a", 0)])], 10_000)
        assert broker.markers == []

    await peers(test)


async def test_a_broken_stream_is_replaced_by_the_next_request() -> None:
    async def test(client: GrpcPeers, broker: Broker, listen: Callable[[Endpoint], None]) -> None:
        await client.check_partitions(PEER, question(), 10_000)
        broker.fails = True
        with pytest.raises(NetworkError):
            await client.check_partitions(PEER, question(), 10_000)
        link: Any = client._links.to(PEER)
        link._call.cancel()
        broker.fails = False
        await until(lambda: bool(link.failure))
        assert len(await client.check_partitions(PEER, question(), 10_000)) == 3

    await peers(test)


async def test_markers_arrive_as_they_were_and_those_of_offsets_at_the_group_coordinator() -> None:
    async def test(client: GrpcPeers, broker: Broker, _: Any) -> None:
        topic_id, abort = uuid4(), MARKER._replace(commits=False, decision=0)
        errors = await client.write_markers(
            PEER,
            [
                EndedTransaction(MARKER, 2, [TransactionPartition("a", 0, topic_id), TransactionPartition("b", 1)]),
                EndedTransaction(abort, 0, [TransactionPartition("__consumer_offsets", 9, uuid4())], [LeaderEpoch(0)]),
            ],
            10_000,
        )
        assert errors == [ErrorCode.NONE, ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.NONE]
        assert broker.markers == [
            (TopicPartition("a", 0), topic_id, MARKER, 2, None),
            (TopicPartition("b", 1), None, MARKER, 2, None),
            (9, abort, 0, 0),
        ]

    await peers(test)


async def test_leaders_are_notified_of_partitions_that_were_added() -> None:
    async def test(client: GrpcPeers, broker: Broker, _: Any) -> None:
        added, topic_id = AddedPartition(ProducerId(2**40), ProducerEpoch(4), LeaderEpoch(3), 2**41), uuid4()
        partitions = [TransactionPartition("a", 0, topic_id), TransactionPartition("b", 1)]
        client.tell_added(BrokerId(9), added, partitions)  # it is not registered, so the message is dropped
        client.tell_added(PEER, added, partitions)
        await until(lambda: len(broker.added) == 2)
        assert broker.added == [(TopicPartition("a", 0), topic_id, added), (TopicPartition("b", 1), None, added)]

    await peers(test)


async def test_whatever_breaks_is_a_network_error() -> None:
    async def test(client: GrpcPeers, broker: Broker, listen: Callable[[Endpoint], None]) -> None:
        with pytest.raises(NetworkError, match="not registered"):
            await client.check_partitions(BrokerId(9), question(), 10_000)
        with pytest.raises(NetworkError, match="at most"):
            await client.check_partitions(PEER, question(PARTITIONS_PER_REQUEST_MAX + 1), 10_000)
        with pytest.raises(NetworkError, match="epochs"):
            await client.check_partitions(PEER, question()._replace(producer_epoch=ProducerEpoch(2**15)), 10_000)
        broker.hangs = True
        with pytest.raises(NetworkError, match="not responded"):
            await client.check_partitions(PEER, question(), 50)

    await peers(test)


async def test_a_broker_that_has_moved_is_found_and_calls_to_its_old_address_end() -> None:
    async def test(client: GrpcPeers, broker: Broker, listen: Callable[[Endpoint], None]) -> None:
        broker.hangs = True
        under_way = asyncio.ensure_future(client.check_partitions(PEER, question(), 60_000))
        await broker.asked.wait()
        listen(Endpoint("127.0.0.1", 1))
        with pytest.raises(NetworkError):
            await client.check_partitions(PEER, question(), 200)
        with pytest.raises(NetworkError, match="closed"):
            await under_way

    await peers(test)
