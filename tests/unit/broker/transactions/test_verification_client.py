"""A leader's question reaches the coordinator wherever it is, and is answered within bounds."""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from typing import Any

import pytest
from harness.metadata_cluster import MetadataCluster, cluster_of
from harness.virtual_loop import VirtualClock, VirtualLoop, run_virtual
from klamm.broker.coordination.keys import partition_of
from klamm.broker.replication.transactions.verification import VerificationRequest
from klamm.broker.transactions.marker_writer import EndedTransaction
from klamm.broker.transactions.verification_client import BUSY_MS_MAX, WAIT_MS_MAX, VerificationClient
from klamm.proto.errors import ErrorCode, NetworkError
from klamm.proto.identifiers import BrokerId, ProducerEpoch, ProducerId, TopicPartition

OWN = BrokerId(1)
type Response = Callable[[VerificationRequest], Awaitable[Sequence[ErrorCode]]]


def question(epoch: int = 0, transactional_id: str = "t", partitions: int = 2) -> VerificationRequest:
    wanted = [TopicPartition("a", number) for number in range(partitions)]
    return VerificationRequest(transactional_id, ProducerId(7), ProducerEpoch(epoch), wanted, True)


def answering(*errors: ErrorCode) -> Response:
    async def result(asked: VerificationRequest) -> Sequence[ErrorCode]:
        return errors if len(errors) == len(asked.partitions) else errors[:1] * len(asked.partitions)

    return result


class Asking:
    """A client on broker 1. `answer` is what the coordinator says, on whichever broker it is."""

    def __init__(self, loop: VirtualLoop, cluster: MetadataCluster) -> None:
        self.clock = VirtualClock(loop)
        self.cluster = cluster
        self.asked: list[BrokerId] = []
        self.response: Response = answering(ErrorCode.NONE)
        self.client = VerificationClient(
            broker_id=OWN,
            coordinator=lambda asked: self.ask(OWN, asked),
            peers=self,
            image=lambda: self.cluster.image,
            clock=self.clock,
        )

    async def ask(self, broker_id: BrokerId, asked: VerificationRequest) -> Sequence[ErrorCode]:
        self.asked.append(broker_id)
        topic = self.cluster.image.topics["__transaction_state"]
        if topic.partitions[partition_of(asked.transactional_id, len(topic.partitions))].leader != broker_id:
            return [ErrorCode.NOT_COORDINATOR] * len(asked.partitions)
        return await self.response(asked)

    async def check_partitions(
        self, broker_id: BrokerId, asked: VerificationRequest, timeout_ms: int
    ) -> Sequence[ErrorCode]:
        assert broker_id != OWN, "it asks itself over the network"
        return await self.ask(broker_id, asked)

    async def write_markers(
        self, broker_id: BrokerId, transactions: Sequence[EndedTransaction], timeout_ms: int
    ) -> Sequence[ErrorCode]:
        raise AssertionError


def asking(test: Callable[[Asking], Coroutine[Any, Any, None]], coordinator: int = 2) -> None:
    """Runs a test whose coordinator is this broker, and if that is fenced, the next one."""

    async def main(loop: VirtualLoop) -> None:
        cluster = cluster_of(1, 2, 3)
        brokers = [1, 2, 3]
        cluster.create_topic(
            "__transaction_state", assignments=[brokers[coordinator - 1 :] + brokers[: coordinator - 1]]
        )
        await test(Asking(loop, cluster))

    run_virtual(main)


@pytest.mark.parametrize("coordinator", [1, 2])
def test_the_coordinator_is_asked_once_and_without_the_network_if_it_is_this_broker(coordinator: int) -> None:
    async def test(it: Asking) -> None:
        it.response = answering(ErrorCode.NONE, ErrorCode.INVALID_TXN_STATE)
        assert await it.client.check(question()) == [ErrorCode.NONE, ErrorCode.INVALID_TXN_STATE]
        assert it.asked == [coordinator]

    asking(test, coordinator)


@pytest.mark.rules("T26")
@pytest.mark.parametrize(
    ("error", "expected"),
    [
        (ErrorCode.PRODUCER_FENCED, ErrorCode.INVALID_PRODUCER_EPOCH),
        (ErrorCode.INVALID_PRODUCER_EPOCH, ErrorCode.INVALID_PRODUCER_EPOCH),
        (ErrorCode.INVALID_PRODUCER_ID_MAPPING, ErrorCode.INVALID_PRODUCER_ID_MAPPING),
        (ErrorCode.TRANSACTION_ABORTABLE, ErrorCode.INVALID_TXN_STATE),
    ],
)
def test_a_decision_is_returned_at_once_as_an_error_of_produce(error: ErrorCode, expected: ErrorCode) -> None:
    async def test(it: Asking) -> None:
        it.response = answering(error)
        assert await it.client.check(question()) == [expected] * 2
        assert len(it.asked) == 1

    asking(test)


@pytest.mark.parametrize(
    ("error", "expected", "limit_ms"),
    [
        (ErrorCode.CONCURRENT_TRANSACTIONS, ErrorCode.CONCURRENT_TRANSACTIONS, BUSY_MS_MAX),
        (ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, ErrorCode.NOT_ENOUGH_REPLICAS, WAIT_MS_MAX),
        (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.NOT_ENOUGH_REPLICAS, WAIT_MS_MAX),
        (ErrorCode.UNKNOWN_SERVER_ERROR, ErrorCode.NOT_ENOUGH_REPLICAS, WAIT_MS_MAX),
    ],
)
def test_v6_an_error_that_may_pass_is_waited_out_within_bounds(
    error: ErrorCode, expected: ErrorCode, limit_ms: int
) -> None:
    async def test(it: Asking) -> None:
        it.response = answering(error)
        began_ms = it.clock.monotonic_ms()
        assert await it.client.check(question()) == [expected] * 2
        assert it.clock.monotonic_ms() - began_ms <= limit_ms
        assert 2 < len(it.asked) < 10

        asked = len(it.asked)

        async def later(about: VerificationRequest) -> Sequence[ErrorCode]:
            passed = len(it.asked) > asked + 2
            return [ErrorCode.NONE if passed else error] * len(about.partitions)

        it.response = later
        assert await it.client.check(question()) == [ErrorCode.NONE] * 2

    asking(test)


def test_a_coordinator_that_hangs_or_is_unreachable_is_given_up_in_time() -> None:
    async def test(it: Asking) -> None:
        async def hang(_: VerificationRequest) -> Sequence[ErrorCode]:
            await asyncio.sleep(3_600)
            raise AssertionError

        async def dropped(_: VerificationRequest) -> Sequence[ErrorCode]:
            raise NetworkError("the answer was lost")

        for result in (hang, dropped):
            it.response = result
            began_ms = it.clock.monotonic_ms()
            assert await it.client.check(question()) == [ErrorCode.NOT_ENOUGH_REPLICAS] * 2
            assert it.clock.monotonic_ms() - began_ms <= WAIT_MS_MAX

    asking(test)


def test_the_question_follows_the_coordinator_to_its_next_broker() -> None:
    async def test(it: Asking) -> None:
        async def move(_: VerificationRequest) -> Sequence[ErrorCode]:
            it.response = answering(ErrorCode.NONE)
            it.cluster.fence(2)
            raise NetworkError("it was killed")

        it.response = move
        assert await it.client.check(question()) == [ErrorCode.NONE] * 2
        assert it.asked == [2, 3]

    asking(test)


def test_without_a_coordinator_the_producer_sends_again() -> None:
    async def test(it: Asking) -> None:
        it.cluster.delete_topic("__transaction_state")
        assert await it.client.check(question()) == [ErrorCode.NOT_ENOUGH_REPLICAS] * 2

    asking(test)


def test_v7_a_question_gives_way_to_one_of_a_newer_epoch() -> None:
    async def test(it: Asking) -> None:
        async def load(about: VerificationRequest) -> Sequence[ErrorCode]:
            error = ErrorCode.NONE if len(it.asked) > 10 else ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
            return [error] * len(about.partitions)

        it.response = load
        old, other, new = (
            asyncio.ensure_future(it.client.check(asked))
            for asked in (question(0), question(0, "another id"), question(1))
        )
        await asyncio.sleep(0.05)
        late = await it.client.check(question(0))
        assert late == await old == [ErrorCode.INVALID_PRODUCER_EPOCH] * 2
        assert await new == await other == [ErrorCode.NONE] * 2
        assert await it.client.check(question(0)) == [ErrorCode.NONE] * 2  # nobody is in its way any more

    asking(test)
