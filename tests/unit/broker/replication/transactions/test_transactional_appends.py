"""The first batch of a transaction in a partition waits for the coordinator."""

import asyncio
from collections.abc import Awaitable, Callable
from random import Random
from typing import Any

import pytest
from harness.virtual_loop import VirtualLoop, run_virtual
from klamm.broker.replication.batches import batch_preparation
from klamm.broker.replication.partition_request import PartitionProduce
from klamm.broker.replication.transactions.joins import RESPONSE_TIMEOUT_SECONDS
from klamm.broker.replication.transactions.verification import AddedPartition, ProducerTransaction, VerificationRequest
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import BrokerId, LeaderEpoch, ProducerEpoch, ProducerId, TopicPartition
from simulator.worlds.transactional_replicas import V1, V2, TransactionalReplicas

type Test = Callable[[TransactionalReplicas], Awaitable[None]]
PARTITION = TopicPartition("t", 0)
V1_ABORTABLE = ProducerTransaction("id", adds_partitions=False)


def simulated(test: Test, *, partitions: int = 1, **configs: str) -> None:
    """Runs a test on a cluster of three, whose first broker leads."""

    async def main(loop: VirtualLoop) -> None:
        cluster = TransactionalReplicas(loop, Random(7))
        await cluster.start()
        await cluster.create(partitions=partitions, **configs)
        await test(cluster)
        await cluster.stop()
        assert not cluster.errors

    run_virtual(main)


async def soon(cluster: TransactionalReplicas, questions: int = 1) -> None:
    """Waits until the coordinator was asked so often."""
    await cluster.until(lambda: len(cluster.coordinator.questions) == questions)


def tell(
    cluster: TransactionalReplicas, *, decision: int, coordinator_epoch: int = 3, producer: int = 7, epoch: int = 0
) -> None:
    """The coordinator tells the leader that the partition belongs to a transaction."""
    notice = AddedPartition(ProducerId(producer), ProducerEpoch(epoch), LeaderEpoch(coordinator_epoch), decision)
    manager = cluster.brokers[BrokerId(1)].manager
    assert manager is not None
    manager.appender.partition_added(PARTITION, cluster.image.topics["t"].topic_id, notice)


def test_only_the_first_batch_of_a_transaction_waits_for_the_coordinator() -> None:
    async def test(cluster: TransactionalReplicas) -> None:
        offsets = [(await cluster.send(1, sequence)).base_offset for sequence in range(3)]
        assert offsets == [0, 1, 2]
        topic_ids = (cluster.image.topics["t"].topic_id,)
        assert cluster.coordinator.questions == [
            VerificationRequest("id", ProducerId(7), ProducerEpoch(0), (PARTITION,), True, topic_ids, LeaderEpoch(-1))
        ]
        assert await cluster.mark(1) is ErrorCode.NONE
        assert (await cluster.send(1, 0, epoch=1, transaction=V1)).base_offset == 4
        assert cluster.coordinator.questions[1:] == [
            VerificationRequest("id", ProducerId(7), ProducerEpoch(1), (PARTITION,), False, topic_ids, LeaderEpoch(0))
        ]

    simulated(test)


def test_the_partitions_of_a_request_share_one_question_and_have_errors_of_their_own() -> None:
    async def test(cluster: TransactionalReplicas) -> None:
        cluster.coordinator.errors[TopicPartition("t", 1)] = ErrorCode.INVALID_PRODUCER_ID_MAPPING
        outcomes = await cluster.produce(1, *[cluster.batch(0)] * 3)
        assert [outcome.error for outcome in outcomes] == [
            ErrorCode.NONE,
            ErrorCode.INVALID_PRODUCER_ID_MAPPING,
            ErrorCode.NONE,
        ]
        [question] = cluster.coordinator.questions
        assert question.partitions == tuple(TopicPartition("t", number) for number in range(3))

    simulated(test, partitions=3)


@pytest.mark.rules("T12")
def test_what_arrives_while_the_first_batch_is_checked_follows_it_in_order() -> None:
    async def test(cluster: TransactionalReplicas) -> None:
        cluster.coordinator.held.add(7)
        sent = [asyncio.ensure_future(cluster.send(1, sequence)) for sequence in range(5)]
        await soon(cluster)
        # Other producers do not wait, with a transaction or without.
        assert (await cluster.send(1, 0, producer=8)).base_offset == 0
        assert (await cluster.send(1, 0, producer=9, transactional=False, transaction=None)).base_offset == 1
        assert not any(future.done() for future in sent)
        cluster.coordinator.let_go(7)
        assert [(await future).base_offset for future in sent] == [2, 3, 4, 5, 6]
        assert [question.producer_id for question in cluster.coordinator.questions] == [7, 8]

    simulated(test)


@pytest.mark.rules("T11")
@pytest.mark.parametrize(
    ("transaction", "error"),
    [
        (V1, ErrorCode.INVALID_TXN_STATE),
        (V1_ABORTABLE, ErrorCode.TRANSACTION_ABORTABLE),
        (V2, ErrorCode.TRANSACTION_ABORTABLE),
    ],
)
def test_a_marker_between_the_check_and_the_append_keeps_the_batch_out(
    transaction: ProducerTransaction, error: ErrorCode
) -> None:
    """Nobody would end the transaction that the batch would open (KAFKA-14884)."""

    async def test(cluster: TransactionalReplicas) -> None:
        cluster.coordinator.held.add(7)
        sent = asyncio.ensure_future(cluster.send(1, 0, transaction=transaction))
        await soon(cluster)
        assert await cluster.mark(1, epoch=0, version=1, commits=False) is ErrorCode.NONE
        cluster.coordinator.let_go(7)
        assert (await sent).error is error
        replica = cluster.replica(1)
        assert (replica.log.log_end_offset, replica.last_stable_offset) == (1, 1)
        assert (await cluster.send(1, 0, transaction=transaction)).base_offset == 1  # after another question

    simulated(test)


def test_the_marker_of_a_transaction_does_not_disturb_the_check_of_the_next_one() -> None:
    """A client may go on as soon as the commit is decided. The coordinator answers once all markers are written."""

    async def test(cluster: TransactionalReplicas) -> None:
        assert (await cluster.send(1, 0)).base_offset == 0
        cluster.coordinator.held.add(7)
        following = asyncio.ensure_future(cluster.send(1, 0, epoch=1))
        await soon(cluster, 2)
        assert await cluster.mark(1, epoch=1) is ErrorCode.NONE
        cluster.coordinator.let_go(7)
        assert (await following).base_offset == 2

    simulated(test)


@pytest.mark.rules("T10")
def test_a_batch_that_comes_after_the_marker_of_its_epoch_is_refused_without_a_question() -> None:
    async def test(cluster: TransactionalReplicas) -> None:
        assert (await cluster.send(1, 0)).base_offset == 0
        assert await cluster.mark(1, epoch=1) is ErrorCode.NONE
        assert (await cluster.send(1, 1)).error is ErrorCode.INVALID_PRODUCER_EPOCH
        assert len(cluster.coordinator.questions) == 1
        assert cluster.replica(1).log.log_end_offset == 2
        assert (await cluster.send(1, 0)).error is ErrorCode.INVALID_PRODUCER_EPOCH  # not even a repeated one

    simulated(test)


@pytest.mark.rules("T11")
def test_a_marker_while_a_batch_is_prepared_keeps_it_out(monkeypatch: pytest.MonkeyPatch) -> None:
    prepared = asyncio.Event()
    prepared.set()

    async def to_thread(do: Callable[..., Any], *arguments: Any) -> Any:
        await prepared.wait()
        return do(*arguments)

    monkeypatch.setattr(batch_preparation, "in_thread", to_thread)

    async def test(cluster: TransactionalReplicas) -> None:
        assert (await cluster.send(1, 0, transaction=V1)).base_offset == 0
        prepared.clear()
        sent = [
            asyncio.ensure_future(cluster.send(1, 1, b"x" * 1_000_000, transaction=V1)),
            asyncio.ensure_future(cluster.send(1, 0, b"x" * 1_000_000, producer=8, transaction=V1)),
        ]
        await soon(cluster, 2)
        await asyncio.sleep(0.1)
        assert await cluster.mark(1, epoch=0, version=1) is ErrorCode.NONE
        assert await cluster.mark(1, producer=8, epoch=0, version=1) is ErrorCode.NONE
        prepared.set()
        assert [(await future).error for future in sent] == [ErrorCode.INVALID_TXN_STATE] * 2
        assert cluster.replica(1).log.log_end_offset == 3

    simulated(test, compression_type="gzip")


def test_a_leader_that_was_replaced_during_the_check_appends_nothing() -> None:
    async def test(cluster: TransactionalReplicas) -> None:
        cluster.coordinator.held.add(7)
        sent = asyncio.ensure_future(cluster.send(1, 0))
        await soon(cluster)
        cluster.fence(cluster.brokers[1].broker_id)  # type: ignore[index]
        await cluster.until(lambda: cluster.leads(2))
        await cluster.until(lambda: len(cluster.partition("t", 0).isr) == 3)
        cluster.elect_preferred()
        await cluster.until(lambda: cluster.leads(1) and cluster.partition("t", 0).leader == 1)
        cluster.coordinator.let_go(7)
        # It leads again, but there may have been a marker meanwhile.
        assert (await sent).error is ErrorCode.NOT_LEADER_OR_FOLLOWER
        assert cluster.replica(1).log.log_end_offset == 0
        assert (await cluster.send(1, 0)).base_offset == 0
        assert len(cluster.coordinator.questions) == 2

    simulated(test)


def test_a_new_leader_goes_on_with_the_transaction_in_its_log() -> None:
    async def test(cluster: TransactionalReplicas) -> None:
        assert (await cluster.send(1, 0)).base_offset == 0
        await cluster.brokers[1].kill()  # type: ignore[index]
        await cluster.until(lambda: cluster.leads(2))
        assert (await cluster.send(2, 1)).base_offset == 1
        assert len(cluster.coordinator.questions) == 1

    simulated(test)


def test_a_coordinator_that_does_not_answer_makes_the_producer_send_again() -> None:
    async def test(cluster: TransactionalReplicas) -> None:
        cluster.coordinator.held.add(7)
        began = cluster.loop.time()
        sent = [asyncio.ensure_future(cluster.send(1, sequence)) for sequence in range(3)]
        assert [(await future).error for future in sent] == [ErrorCode.NOT_ENOUGH_REPLICAS] * 3
        assert cluster.loop.time() - began < 2 * RESPONSE_TIMEOUT_SECONDS  # the later ones are not asked about
        assert len(cluster.coordinator.questions) == 1
        cluster.coordinator.let_go(7)
        await asyncio.sleep(1)
        assert cluster.replica(1).log.log_end_offset == 0  # the late answer allows nothing
        # T12: the second batch is not taken before the first has come again.
        assert (await cluster.send(1, 1)).error is ErrorCode.NOT_ENOUGH_REPLICAS
        assert [(await cluster.send(1, sequence)).base_offset for sequence in range(3)] == [0, 1, 2]

    simulated(test)


@pytest.mark.rules("T12")
def test_a_client_that_disconnects_during_the_check_leaves_no_gap() -> None:
    async def test(cluster: TransactionalReplicas) -> None:
        cluster.coordinator.held.add(7)
        first = asyncio.ensure_future(cluster.send(1, 0, transaction=V1))
        await soon(cluster)
        second = asyncio.ensure_future(cluster.send(1, 1, transaction=V1))
        await asyncio.sleep(0.1)
        first.cancel()
        await asyncio.sleep(0.1)
        cluster.coordinator.let_go(7)
        # T12: the first leader of a partition takes unknown producers at any sequence, but not this one.
        assert (await second).error is ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
        assert cluster.replica(1).log.log_end_offset == 0
        assert [(await cluster.send(1, sequence)).base_offset for sequence in (0, 1)] == [0, 1]

    simulated(test)


def test_a_broker_that_stops_refuses_requests_that_wait_for_a_coordinator() -> None:
    async def test(cluster: TransactionalReplicas) -> None:
        cluster.coordinator.held.add(7)
        sent = asyncio.ensure_future(cluster.send(1, 0))
        await soon(cluster)
        manager = cluster.manager(1)
        await manager.appender.shutdown()
        assert (await sent).error is ErrorCode.NOT_LEADER_OR_FOLLOWER

    simulated(test)


def test_a_transaction_has_one_producer() -> None:
    async def test(cluster: TransactionalReplicas) -> None:
        for other in (cluster.batch(0, producer=8), cluster.batch(0, epoch=1)):
            outcomes = await cluster.produce(1, cluster.batch(0), other)
            assert [outcome.error for outcome in outcomes] == [ErrorCode.INVALID_PRODUCER_ID_MAPPING] * 2
        assert not cluster.coordinator.questions
        plain = cluster.batch(0, transactional=False, producer=9)
        assert [outcome.error for outcome in await cluster.produce(1, cluster.batch(0), plain)] == [ErrorCode.NONE] * 2
        mixed = await cluster.send(1, 1, transactional=False)
        assert mixed.error is ErrorCode.INVALID_TXN_STATE  # its transaction is open

    simulated(test, partitions=2)


def test_a_batch_that_would_be_refused_anyway_is_no_question_for_the_coordinator() -> None:
    async def test(cluster: TransactionalReplicas) -> None:
        flipped = bytearray(cluster.batch(0))
        flipped[-1] ^= 1
        control = bytearray(cluster.batch(0))
        control[22] |= 0x20
        for batch, error in (
            (bytes(flipped), ErrorCode.CORRUPT_MESSAGE),
            (b"junk", ErrorCode.CORRUPT_MESSAGE),
            (cluster.batch(0, b"x" * 2_000), ErrorCode.MESSAGE_TOO_LARGE),
            (cluster.batch(0, producer=-1), ErrorCode.INVALID_RECORD),
        ):
            [outcome] = await cluster.produce(1, batch)
            assert outcome.error is error, outcome
        assert not cluster.coordinator.questions

    simulated(test, max_message_bytes="1000")


def test_a_transactional_batch_needs_a_transactional_id() -> None:
    async def test(cluster: TransactionalReplicas) -> None:
        assert (await cluster.send(1, 0, transaction=None)).error is ErrorCode.INVALID_TXN_STATE

    simulated(test)


# --- coordinators that write their own state -----------------------------------------------------------------


def test_a_coordinator_joins_a_transaction_before_it_writes_in_it() -> None:
    async def test(cluster: TransactionalReplicas) -> None:
        appender = cluster.manager(1).appender
        topic_id = cluster.replica(1).topic_id_partition.topic_id

        async def append(epoch: int = 0) -> ErrorCode:
            request = PartitionProduce("t", None, 0, None, cluster.batch(0, epoch=epoch), is_own_state=True)
            future = appender.produce([request], -1, 1_000)
            assert isinstance(future, asyncio.Future)
            return (await future)[0].error

        async def join(epoch: int = 0, leader_epoch: int = 0) -> ErrorCode:
            return await appender.join_transaction(
                PARTITION, topic_id, LeaderEpoch(leader_epoch), V2, ProducerId(7), ProducerEpoch(epoch)
            )

        assert await append() is ErrorCode.INVALID_TXN_STATE
        assert await asyncio.gather(join(), join()) == [ErrorCode.NONE] * 2
        assert len(cluster.coordinator.questions) == 1
        assert [await append(), await append(), await join()] == [ErrorCode.NONE] * 3  # each batch has sequence 0
        assert await cluster.mark(1, epoch=1) is ErrorCode.NONE
        assert await append() is await join() is ErrorCode.INVALID_PRODUCER_EPOCH
        assert await append(1) is ErrorCode.INVALID_TXN_STATE
        assert await join(1) is ErrorCode.NONE
        assert await cluster.mark(1, epoch=2) is ErrorCode.NONE  # before anything was written
        assert await append(1) is ErrorCode.INVALID_PRODUCER_EPOCH
        cluster.coordinator.errors[PARTITION] = ErrorCode.CONCURRENT_TRANSACTIONS
        assert await join(2) is ErrorCode.CONCURRENT_TRANSACTIONS
        assert await join(2, leader_epoch=5) is ErrorCode.UNKNOWN_LEADER_EPOCH

    simulated(test)


# --- markers -------------------------------------------------------------------------------------------------


def test_a_marker_is_answered_once_all_replicas_in_sync_have_it_and_so_is_a_repeated_one() -> None:
    async def test(cluster: TransactionalReplicas) -> None:
        assert (await cluster.send(1, 0)).base_offset == 0
        for other in (2, 3):
            cluster.break_link(1, other, break_streams=False)
        first, again = cluster.mark(1), cluster.mark(1)
        assert cluster.replica(1).log.log_end_offset == 2
        await asyncio.sleep(0.1)
        assert not first.done() and not again.done()
        assert cluster.replica(1).last_stable_offset == 0
        cluster.reconnect_all()
        assert [await first, await again] == [ErrorCode.NONE] * 2
        assert cluster.replica(1).last_stable_offset == 2

    simulated(test)


@pytest.mark.rules("T14")
def test_a_late_marker_of_protocol_1_does_not_end_the_next_transaction() -> None:
    async def test(cluster: TransactionalReplicas) -> None:
        def mark(decision: int, **more: Any) -> asyncio.Future[ErrorCode]:
            return cluster.mark(1, epoch=0, version=1, coordinator_epoch=3, decision=decision, **more)

        assert (await cluster.send(1, 0, transaction=V1)).base_offset == 0
        assert await mark(10) is ErrorCode.NONE
        cluster.coordinator.held.add(7)
        following = asyncio.ensure_future(cluster.send(1, 1, transaction=V1))
        await soon(cluster, 2)
        assert await mark(10) is ErrorCode.NONE  # it does not disturb the check either
        cluster.coordinator.let_go(7)
        assert (await following).base_offset == 2
        for late in (10, 9):
            assert await mark(late, commits=False) is ErrorCode.NONE
        outdated = cluster.mark(1, epoch=0, version=1, coordinator_epoch=2, decision=99)
        assert await outdated is ErrorCode.TRANSACTION_COORDINATOR_FENCED
        assert cluster.replica(1).log.open_transaction(ProducerId(7)) == 0
        assert cluster.replica(1).log.log_end_offset == 3
        assert await mark(11) is ErrorCode.NONE
        assert cluster.replica(1).last_stable_offset == 4

    simulated(test)


def test_a_notified_leader_does_not_ask() -> None:
    async def test(cluster: TransactionalReplicas) -> None:
        assert (await cluster.send(1, 0, transaction=V1)).base_offset == 0
        assert await cluster.mark(1, epoch=0, version=1, coordinator_epoch=3, decision=10) is ErrorCode.NONE
        tell(cluster, decision=12)
        offsets = [(await cluster.send(1, sequence, transaction=V1)).base_offset for sequence in (1, 2)]
        assert offsets == [2, 3]
        assert len(cluster.coordinator.questions) == 1
        assert await cluster.mark(1, epoch=0, version=1, coordinator_epoch=3, decision=14) is ErrorCode.NONE
        assert (await cluster.send(1, 3, transaction=V1)).base_offset == 5
        assert len(cluster.coordinator.questions) == 2

    simulated(test)


@pytest.mark.rules("T9", "T11")
@pytest.mark.parametrize(
    "late",
    [
        pytest.param({"decision": 10}, id="the transaction has ended since"),
        pytest.param({"decision": 12, "coordinator_epoch": 2}, id="another coordinator may have ended it"),
        pytest.param({"decision": 12, "epoch": 1}, id="of another epoch of the producer"),
        pytest.param({"decision": 12, "producer": 8}, id="this leader has written no marker of the producer"),
    ],
)
def test_a_leader_asks_if_the_notification_may_be_late(late: dict[str, int]) -> None:
    async def test(cluster: TransactionalReplicas) -> None:
        assert (await cluster.send(1, 0, transaction=V1)).base_offset == 0
        assert await cluster.mark(1, epoch=0, version=1, coordinator_epoch=3, decision=10) is ErrorCode.NONE
        tell(cluster, **late)
        cluster.coordinator.errors[PARTITION] = ErrorCode.INVALID_TXN_STATE
        refused = await cluster.send(1, 1, producer=late.get("producer", 7), transaction=V1)
        assert refused.error is not ErrorCode.NONE
        assert cluster.replica(1).log.log_end_offset == 2

    simulated(test)


@pytest.mark.rules("T11")
def test_a_marker_after_the_notification_keeps_the_batch_out() -> None:
    async def test(cluster: TransactionalReplicas) -> None:
        assert (await cluster.send(1, 0, transaction=V1)).base_offset == 0
        assert await cluster.mark(1, epoch=0, version=1, coordinator_epoch=3, decision=10) is ErrorCode.NONE
        tell(cluster, decision=12)
        assert await cluster.mark(1, epoch=0, version=1, coordinator_epoch=3, decision=14) is ErrorCode.NONE
        cluster.coordinator.errors[PARTITION] = ErrorCode.INVALID_TXN_STATE
        assert (await cluster.send(1, 1, transaction=V1)).error is ErrorCode.INVALID_TXN_STATE

    simulated(test)


def test_a_repeated_marker_of_protocol_1_waits_for_the_replicas_like_the_first() -> None:
    async def test(cluster: TransactionalReplicas) -> None:
        assert (await cluster.send(1, 0, transaction=V1)).base_offset == 0
        for other in (2, 3):
            cluster.break_link(1, other, break_streams=False)
        lost = cluster.mark(1, epoch=0, version=1, decision=10, timeout_ms=50)
        assert await lost is ErrorCode.REQUEST_TIMED_OUT
        repeated = cluster.mark(1, epoch=0, version=1, decision=10)
        await asyncio.sleep(0.1)
        assert not repeated.done()
        cluster.reconnect_all()
        assert await repeated is ErrorCode.NONE
        assert cluster.replica(1).log.log_end_offset == cluster.replica(1).last_stable_offset == 2

    simulated(test)


@pytest.mark.rules("T14")
def test_a_marker_that_was_meant_for_an_earlier_leadership_of_the_broker_is_refused() -> None:
    async def test(cluster: TransactionalReplicas) -> None:
        assert (await cluster.send(1, 0, transaction=V1)).base_offset == 0
        meant = cluster.partition("t", 0).leader_epoch
        cluster.fence(cluster.brokers[1].broker_id)  # type: ignore[index]
        await cluster.until(lambda: cluster.leads(2))
        assert await cluster.mark(2, epoch=0, version=1, decision=10) is ErrorCode.NONE
        await cluster.until(lambda: len(cluster.partition("t", 0).isr) == 3)
        cluster.elect_preferred()
        await cluster.until(lambda: cluster.leads(1) and cluster.partition("t", 0).leader == 1)
        assert (await cluster.send(1, 1, transaction=V1)).base_offset == 2
        late = cluster.mark(1, epoch=0, version=1, decision=10, leader_epoch=meant)
        assert await late is ErrorCode.FENCED_LEADER_EPOCH
        assert cluster.replica(1).log.open_transaction(ProducerId(7)) == 0
        now = cluster.partition("t", 0).leader_epoch
        assert await cluster.mark(1, epoch=0, version=1, decision=11, leader_epoch=now) is ErrorCode.NONE

    simulated(test)


def test_operators_may_end_any_number_of_transactions_of_one_epoch() -> None:
    """Their markers have no number."""

    async def test(cluster: TransactionalReplicas) -> None:
        for sequence, decision in enumerate((10, 0, 0)):
            assert (await cluster.send(1, sequence, transaction=V1)).base_offset == 2 * sequence
            assert await cluster.mark(1, epoch=0, version=decision and 1, decision=decision) is ErrorCode.NONE
            assert cluster.replica(1).last_stable_offset == 2 * sequence + 2

    simulated(test)


def test_a_marker_that_cannot_be_written_says_so_at_once() -> None:
    async def test(cluster: TransactionalReplicas) -> None:
        assert (await cluster.send(1, 0)).base_offset == 0
        not_led = cluster.mark(2)
        assert not_led.done() and await not_led is ErrorCode.NOT_LEADER_OR_FOLLOWER
        assert await cluster.mark(1, epoch=0) is ErrorCode.INVALID_PRODUCER_EPOCH
        assert await cluster.mark(1, coordinator_epoch=5) is ErrorCode.NONE
        fenced = cluster.mark(1, epoch=2, coordinator_epoch=4)
        assert fenced.done() and await fenced is ErrorCode.TRANSACTION_COORDINATOR_FENCED
        for other in (2, 3):
            cluster.break_link(1, other, break_streams=False)
        assert await cluster.mark(1, epoch=2, coordinator_epoch=5) is ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND
        assert await cluster.mark(1, epoch=3, coordinator_epoch=5) is ErrorCode.NOT_ENOUGH_REPLICAS
        cluster.reconnect_all()

    simulated(test)


def test_a_marker_in_a_topic_with_flush_messages_is_on_the_disk_when_it_is_answered() -> None:
    async def test(cluster: TransactionalReplicas) -> None:
        assert (await cluster.send(1, 0)).base_offset == 0
        assert await cluster.mark(1) is ErrorCode.NONE
        assert [cluster.replica(number).log.recovery_point for number in (1, 2, 3)] == [2, 2, 2]

    simulated(test, flush_messages="1")
