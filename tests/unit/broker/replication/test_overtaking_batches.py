"""Rule 17: if a batch of an idempotent producer is refused, its later batches wait until the refused one has come
again.

librdkafka has five requests in flight. If a later batch got OUT_OF_ORDER_SEQUENCE_NUMBER, librdkafka would write its
unanswered batches under a new producer epoch. If a later batch were acked, it would count the refused one as written.
"""

import asyncio
from collections.abc import Awaitable, Callable
from random import Random

import pytest
from harness.record_batches import record_batch
from harness.virtual_loop import VirtualLoop, run_virtual
from klamm.broker.replication.partition import Partition
from klamm.broker.replication.partition_request import PartitionProduce, ProduceOutcome
from klamm.broker.replication.refused_batches import FORGOTTEN_AFTER_MS, GIVEN_UP_AFTER_MS
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import MAX_TOPIC_NAME_LENGTH
from simulator.worlds.replicas import ReplicaWorld

type Test = Callable[[ReplicaWorld], Awaitable[None]]


def simulated(test: Test, **configs: str) -> None:
    """Runs a test on a cluster of three with one partition, which the first broker leads."""

    async def main(loop: VirtualLoop) -> None:
        cluster = ReplicaWorld(loop, Random(7))
        await cluster.start()
        cluster.create_topic("t", [[1, 2, 3]], **configs)
        await cluster.until(lambda: all(replica(cluster, number) for number in (1, 2, 3)) and leads(cluster, 1))
        await test(cluster)
        await cluster.stop()
        assert not cluster.errors

    run_virtual(main)


def replica(cluster: ReplicaWorld, number: int) -> Partition | None:
    manager = cluster.brokers[number].manager  # type: ignore[index]
    return None if manager is None else manager.partitions.get("t", 0)


def leads(cluster: ReplicaWorld, number: int) -> bool:
    found = replica(cluster, number)
    return found is not None and found.leader is not None


async def produce(cluster: ReplicaWorld, number: int, sequence: int, *, epoch: int = 0) -> ProduceOutcome:
    records = bytes(
        record_batch(timestamps=cluster.now_ms, producer_id=7, producer_epoch=epoch, base_sequence=sequence)
    )
    manager = cluster.brokers[number].manager  # type: ignore[index]
    assert manager is not None
    [outcome] = await manager.appender.produce([PartitionProduce("t", None, 0, None, records)], -1, 60_000)
    return outcome


async def lose_the_isr(cluster: ReplicaWorld) -> None:
    for other in (2, 3):
        cluster.break_link(1, other, break_streams=False)
    # A follower lags only if there is a new record to copy.
    manager = cluster.brokers[1].manager  # type: ignore[index]
    assert manager is not None
    records = bytes(record_batch(timestamps=cluster.now_ms))
    await manager.appender.produce([PartitionProduce("t", None, 0, None, records)], -1, 60_000)
    assert cluster.partition("t", 0).isr == (1,)


async def find_the_isr(cluster: ReplicaWorld) -> None:
    cluster.reconnect_all()
    await cluster.until(lambda: len(cluster.partition("t", 0).isr) == 3)


@pytest.mark.rules("17")
def test_what_overtakes_a_batch_refused_for_a_small_isr_is_refused_likewise() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        assert (await produce(cluster, 1, 0)).base_offset == 0
        await lose_the_isr(cluster)
        # A retry of a written batch is refused as well, but it is not the missing one.
        for sequence in (0, 1, 2):
            assert (await produce(cluster, 1, sequence)).error is ErrorCode.NOT_ENOUGH_REPLICAS
        await find_the_isr(cluster)
        for sequence in (3, 4):
            assert (await produce(cluster, 1, sequence)).error is ErrorCode.NOT_ENOUGH_REPLICAS
        offsets = [(await produce(cluster, 1, sequence)).base_offset for sequence in range(5)]
        assert offsets == [0, 2, 3, 4, 5]
        assert (await produce(cluster, 1, 6)).error is ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER

    simulated(test)


@pytest.mark.rules("17")
def test_nothing_is_taken_of_a_new_producer_before_its_first_batch_that_was_refused() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await lose_the_isr(cluster)
        assert (await produce(cluster, 1, 0)).error is ErrorCode.NOT_ENOUGH_REPLICAS
        await find_the_isr(cluster)
        assert (await produce(cluster, 1, 1)).error is ErrorCode.NOT_ENOUGH_REPLICAS
        assert [(await produce(cluster, 1, sequence)).base_offset for sequence in (0, 1)] == [1, 2]

    simulated(test)


@pytest.mark.rules("17")
def test_what_overtakes_a_batch_that_came_before_the_leadership_is_refused_likewise() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        assert (await produce(cluster, 1, 0)).base_offset == 0
        await cluster.brokers[1].kill()  # type: ignore[index]
        assert (await produce(cluster, 2, 1)).error is ErrorCode.NOT_LEADER_OR_FOLLOWER
        await cluster.until(lambda: leads(cluster, 2))
        assert (await produce(cluster, 2, 2)).error is ErrorCode.NOT_LEADER_OR_FOLLOWER
        assert [(await produce(cluster, 2, sequence)).base_offset for sequence in (1, 2)] == [1, 2]

    simulated(test)


@pytest.mark.rules("17")
def test_a_batch_that_another_leader_took_meanwhile_is_not_waited_for() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        assert (await produce(cluster, 2, 0)).error is ErrorCode.NOT_LEADER_OR_FOLLOWER
        assert (await produce(cluster, 1, 0)).base_offset == 0
        await cluster.brokers[1].kill()  # type: ignore[index]
        await cluster.until(lambda: leads(cluster, 2))
        assert (await produce(cluster, 2, 1)).base_offset == 1

    simulated(test)


@pytest.mark.rules("17")
def test_a_batch_that_its_producer_gave_up_is_not_waited_for() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        assert (await produce(cluster, 1, 0)).base_offset == 0
        await lose_the_isr(cluster)
        assert (await produce(cluster, 1, 1)).error is ErrorCode.NOT_ENOUGH_REPLICAS
        await find_the_isr(cluster)
        assert (await produce(cluster, 1, 2)).error is ErrorCode.NOT_ENOUGH_REPLICAS
        await asyncio.sleep(FORGOTTEN_AFTER_MS / 1000)
        assert (await produce(cluster, 1, 2)).error is ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
        assert (await produce(cluster, 1, 0, epoch=1)).base_offset == 2

    simulated(test)


@pytest.mark.rules("17")
def test_a_new_producer_epoch_waits_for_nothing_of_the_one_before() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await lose_the_isr(cluster)
        assert (await produce(cluster, 1, 3)).error is ErrorCode.NOT_ENOUGH_REPLICAS
        await find_the_isr(cluster)
        assert [(await produce(cluster, 1, sequence, epoch=1)).base_offset for sequence in range(6)] == [*range(1, 7)]

    simulated(test)


@pytest.mark.rules("17")
def test_a_later_leader_has_a_batch_that_comes_too_early_come_again() -> None:
    """librdkafka continues with the next leader while the last one still owes it answers."""

    async def test(cluster: ReplicaWorld) -> None:
        assert (await produce(cluster, 1, 0)).base_offset == 0
        for other in (0, 2, 3):
            cluster.break_link(1, other, break_streams=False)
        await cluster.until(lambda: leads(cluster, 2))
        for sequence in (3, 4):
            assert (await produce(cluster, 2, sequence)).error is ErrorCode.NOT_ENOUGH_REPLICAS
        for sequence in (1, 2, 3, 4):
            assert (await produce(cluster, 2, sequence)).base_offset == sequence
        cluster.reconnect_all()

    simulated(test)


@pytest.mark.rules("17")
def test_the_first_batch_to_be_retried_gets_the_error_for_a_gap() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        assert (await produce(cluster, 1, 0)).base_offset == 0
        await cluster.brokers[1].kill()  # type: ignore[index]
        await cluster.until(lambda: leads(cluster, 2))
        for error in (ErrorCode.NOT_ENOUGH_REPLICAS, ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER) * 2:
            assert (await produce(cluster, 2, 5)).error is error
        assert (await produce(cluster, 2, 2, epoch=1)).error is ErrorCode.NOT_ENOUGH_REPLICAS
        assert (await produce(cluster, 2, 0, epoch=1)).base_offset == 1

    simulated(test)


@pytest.mark.rules("17")
def test_a_first_leader_says_at_once_that_something_is_missing() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        assert (await produce(cluster, 1, 0)).base_offset == 0
        assert (await produce(cluster, 1, 2)).error is ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER

    simulated(test)


@pytest.mark.job("slow")
def test_a_producer_that_goes_on_though_it_is_out_of_order_is_taken_after_a_minute() -> None:
    """aiokafka fails batch after batch, and never begins a new producer epoch."""

    async def test(cluster: ReplicaWorld) -> None:
        await cluster.brokers[1].kill()  # type: ignore[index]
        await cluster.until(lambda: leads(cluster, 2))
        sequence = 1  # its first batch was given up because there was no leader
        while (await produce(cluster, 2, sequence)).error is ErrorCode.NOT_ENOUGH_REPLICAS:
            outcome = await produce(cluster, 2, sequence)
            if outcome.error is ErrorCode.NONE:
                break
            assert outcome.error is ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
            sequence += 1
            await asyncio.sleep(1)
        assert sequence >= GIVEN_UP_AFTER_MS // 1_000
        assert (await produce(cluster, 2, sequence + 1)).error is ErrorCode.NONE
        assert (await produce(cluster, 2, sequence + 3)).error is ErrorCode.NOT_ENOUGH_REPLICAS, "it is known now"

    simulated(test)


def test_of_a_topic_that_can_never_be_nothing_is_remembered() -> None:
    """A request may contain invalid topic names that are almost as long as itself."""

    async def test(cluster: ReplicaWorld) -> None:
        manager = cluster.brokers[1].manager  # type: ignore[index]
        assert manager is not None
        records = bytes(record_batch(timestamps=cluster.now_ms, producer_id=7, base_sequence=0))
        for length, remembered in ((MAX_TOPIC_NAME_LENGTH + 1, 0), (MAX_TOPIC_NAME_LENGTH, 1)):
            [outcome] = await manager.appender.produce(
                [PartitionProduce("x" * length, None, 0, None, records)], -1, 1_000
            )
            assert outcome.error is ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
            assert len(manager.appender._workarounds._refused_batches) == remembered

    simulated(test)


async def delete_the_topic(cluster: ReplicaWorld) -> None:
    cluster.delete_topic("t")
    await cluster.until(lambda: not any(replica(cluster, number) for number in (1, 2, 3)))


async def create_the_topic(cluster: ReplicaWorld, leader: int) -> None:
    cluster.create_topic("t", [[leader, *sorted({1, 2, 3} - {leader})]])
    await cluster.until(lambda: all(replica(cluster, number) for number in (1, 2, 3)) and leads(cluster, leader))


@pytest.mark.parametrize("refused_as", [ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.NOT_LEADER_OR_FOLLOWER])
def test_a_batch_that_went_into_an_earlier_topic_of_the_name_costs_one_retry(refused_as: ErrorCode) -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await delete_the_topic(cluster)
        if refused_as is ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
            assert (await produce(cluster, 1, 0)).error is refused_as
        await create_the_topic(cluster, leader=2)
        if refused_as is ErrorCode.NOT_LEADER_OR_FOLLOWER:
            assert (await produce(cluster, 1, 0)).error is refused_as
        assert (await produce(cluster, 2, 0)).base_offset == 0
        await delete_the_topic(cluster)
        await create_the_topic(cluster, leader=1)
        # Not the old error: with it, a client would take the new topic for missing.
        assert [(await produce(cluster, 1, each)).error for each in (1, 2)] == [ErrorCode.NOT_ENOUGH_REPLICAS] * 2
        assert [(await produce(cluster, 1, each)).base_offset for each in (1, 2)] == [0, 1]

    simulated(test)


@pytest.mark.rules("17")
def test_nothing_overtakes_a_batch_that_was_refused_before_its_topic_was_created() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await delete_the_topic(cluster)
        assert (await produce(cluster, 1, 5)).error is ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        await create_the_topic(cluster, leader=1)
        for sequence in (6, 7):
            assert (await produce(cluster, 1, sequence)).error.retriable
        assert [(await produce(cluster, 1, each)).base_offset for each in (5, 6, 7)] == [0, 1, 2]

    simulated(test)


@pytest.mark.rules("17")
@pytest.mark.job("slow")
def test_a_producer_that_gave_up_in_an_earlier_topic_of_the_name_leaves_no_gap_in_the_next() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await cluster.brokers[1].kill()  # type: ignore[index]
        await cluster.until(lambda: leads(cluster, 2))
        await produce(cluster, 2, 1)
        assert (await produce(cluster, 2, 1)).error is ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
        await cluster.brokers[1].start()  # type: ignore[index]
        await asyncio.sleep(GIVEN_UP_AFTER_MS / 1000)
        await delete_the_topic(cluster)
        await create_the_topic(cluster, leader=1)
        await cluster.brokers[1].kill()  # type: ignore[index]
        await cluster.until(lambda: leads(cluster, 2))
        assert (await produce(cluster, 2, 3)).error is ErrorCode.NOT_ENOUGH_REPLICAS

    simulated(test)
