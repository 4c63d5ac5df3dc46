"""Answers that a leader gives only after the other replicas have confirmed that they still follow it."""

import asyncio

import pytest
from harness.three_replicas import fetch, isolate, led, manager, partition, produce, simulated, topic
from klamm.broker.replication.leader_replica import LeaderReplica
from klamm.broker.replication.partition_request import EpochEndOffsetOutcome
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import TopicPartition
from simulator.worlds.replicas import ReplicaWorld


def leader_of(cluster: ReplicaWorld, number: int) -> LeaderReplica:
    leader = partition(cluster, number).leader
    assert leader is not None
    return leader


async def deposed(cluster: ReplicaWorld) -> None:
    """Broker 1 led. It can reach neither the controllers nor the other brokers, but clients can reach it. Another
    broker leads now, and has committed past broker 1's log end."""
    await topic(cluster)
    await produce(cluster, 1, b"a")
    isolate(cluster, 1, 2, 3)
    isolate(cluster, 1, 0)
    await cluster.until(lambda: led(cluster, 2) or led(cluster, 3))
    assert led(cluster, 1), "it does not know"


def new_leader(cluster: ReplicaWorld) -> int:
    return 2 if led(cluster, 2) else 3


@pytest.mark.mutant("deposed_leader_sends_readers_back")
@pytest.mark.rules("15")
def test_a_deposed_leader_does_not_have_a_reader_begin_again() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await deposed(cluster)
        await produce(cluster, new_leader(cluster), b"b", b"c")
        # Even right after the controllers have confirmed that the broker is alive.
        assert manager(cluster, 1).in_touch()
        assert (await fetch(cluster, new_leader(cluster), 3)).error is ErrorCode.NONE
        assert (await fetch(cluster, 1, 3)).error is ErrorCode.NOT_LEADER_OR_FOLLOWER
        assert (await fetch(cluster, 1, 0)).records, "what it has was committed"

    simulated(test)


@pytest.mark.rules("15")
def test_a_deposed_leader_does_not_say_that_the_epoch_of_its_successor_never_was() -> None:
    """librdkafka forgets the epoch of a leader that the old one does not list, and resets after such a response."""

    async def test(cluster: ReplicaWorld) -> None:
        await deposed(cluster)
        successor = new_leader(cluster)
        epoch = leader_of(cluster, successor).leader_epoch

        async def ask(number: int, epoch: int) -> EpochEndOffsetOutcome:
            return await manager(cluster, number).epoch_end_offset(TopicPartition("t", 0), epoch, None)

        assert await ask(1, epoch) == EpochEndOffsetOutcome(ErrorCode.NOT_LEADER_OR_FOLLOWER)
        assert (await ask(1, leader_of(cluster, 1).leader_epoch)).end_offset == 1
        assert await ask(successor, epoch + 1) == EpochEndOffsetOutcome(ErrorCode.NONE), "it is of another cluster"

    simulated(test)


@pytest.mark.rules("15")
def test_a_deposed_leader_does_not_tell_a_producer_that_its_acked_batches_are_missing() -> None:
    """librdkafka returns to an old leader if that does not list the new one, and stops for good after such an error."""

    async def test(cluster: ReplicaWorld) -> None:
        await deposed(cluster)
        for number, sequence in ((1, 0), (new_leader(cluster), 0), (new_leader(cluster), 1)):
            await produce(cluster, number, producer_id=7, base_sequence=sequence)
        for _ in range(3):
            assert (await produce(cluster, 1, producer_id=7, base_sequence=2)).error.retriable
        assert not leader_of(cluster, 1)._confirmations.waiting, "requests that have timed out are forgotten"
        waiting = asyncio.create_task(produce(cluster, 1, producer_id=7, base_sequence=2, timeout_ms=600_000))
        await asyncio.sleep(1)
        cluster.reconnect_all()
        assert (await waiting).error is ErrorCode.NOT_LEADER_OR_FOLLOWER
        assert (await produce(cluster, new_leader(cluster), producer_id=7, base_sequence=2)).error is ErrorCode.NONE

    simulated(test)


def test_a_leader_that_is_followed_says_that_an_offset_is_out_of_range() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        await produce(cluster, 1, b"a")
        assert (await fetch(cluster, 1, 5)).error is ErrorCode.OFFSET_OUT_OF_RANGE
        assert (await fetch(cluster, 1, 1)).error is ErrorCode.NONE
        # Records may arrive while it waits for that.
        asked = asyncio.create_task(fetch(cluster, 1, 2))
        await asyncio.sleep(0)
        assert not asked.done()
        await produce(cluster, 1, b"b", b"c")
        assert (await asked).error is ErrorCode.NONE

    simulated(test)


def test_a_follower_that_hangs_is_waited_for_until_it_is_out_of_the_isr() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        await produce(cluster, 1, b"a")
        isolate(cluster, 3, 1, 2)
        # Nothing is appended at that time, and the controllers believe that the broker is well.
        assert await leader_of(cluster, 1).still_leads(lambda: False)
        assert 3 not in leader_of(cluster, 1).state.isr.committed

    simulated(test)


def test_if_nobody_answers_it_is_not_known() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await deposed(cluster)
        leader = leader_of(cluster, 1)
        began = cluster.loop.time()
        assert not await leader.still_leads(lambda: True)
        assert cluster.loop.time() > began
        assert not leader._confirmations.waiting, "nobody waits any more"

    simulated(test)


def test_a_leader_that_is_alone_in_sync_needs_nobody() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, replicas=(1,))
        assert (await fetch(cluster, 1, 5)).error is ErrorCode.OFFSET_OUT_OF_RANGE
        assert await leader_of(cluster, 1).still_leads(lambda: False)

    simulated(test)


def test_a_leader_that_is_alone_in_sync_and_out_of_touch_sends_nobody_back() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, replicas=(1,))
        await produce(cluster, 1, b"a")
        cluster.brokers[1].in_touch = False  # type: ignore[index]
        assert (await fetch(cluster, 1, 5)).error is ErrorCode.NOT_LEADER_OR_FOLLOWER, "an election may be unclean"
        assert (await fetch(cluster, 1, 0)).records

    simulated(test)


def test_a_leader_that_cannot_serve_its_followers_does_not_hold_their_silence_against_them() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        isolate(cluster, 1, 2, 3)
        leader = leader_of(cluster, 1)
        leader.confirm(lambda _: None)
        assert all(follower.asked for follower in leader.state.followers.values())
        leader.resign(ErrorCode.NOT_LEADER_OR_FOLLOWER)
        assert not any(follower.asked for follower in leader.state.followers.values())

    simulated(test)


def test_under_min_isr_all_replicas_confirm_it_or_the_controllers_just_responded() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, **{"min.insync.replicas": "2"})
        await produce(cluster, 1, b"a")
        for number in (2, 3):
            await cluster.brokers[number].kill()  # type: ignore[index]
        await cluster.until(lambda: leader_of(cluster, 1).state.under_min_isr)
        # One of those may be eligible, and may lead again without this leader's knowledge.
        assert leader_of(cluster, 1).state.possible_successors == {2, 3}
        assert not await leader_of(cluster, 1).still_leads(lambda: False)
        assert await leader_of(cluster, 1).still_leads(lambda: True)

    simulated(test)


def test_waiters_are_notified_when_the_leadership_ends() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await deposed(cluster)
        asked = asyncio.create_task(leader_of(cluster, 1).still_leads(lambda: True))
        await asyncio.sleep(0)
        cluster.reconnect_all()
        assert not await asked
        await cluster.until(lambda: not led(cluster, 1))

    simulated(test)


@pytest.mark.rules("4")
def test_a_lower_minimum_moves_nothing_of_a_leader_that_the_same_metadata_depose() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        await produce(cluster, 1, b"a")
        isolate(cluster, 1, 2, 3)
        assert (await produce(cluster, 1, b"b")).error is not ErrorCode.NONE
        await cluster.until(lambda: leader_of(cluster, 1).state.under_min_isr)
        await produce(cluster, 1, b"never committed", acks=1)
        before = partition(cluster, 1).high_watermark
        isolate(cluster, 1, 0)
        await cluster.until(lambda: led(cluster, 2) or led(cluster, 3))
        cluster.configure("t", {"min.insync.replicas": "1"})
        advanced: list[int] = []
        confirmed: list[bool] = []
        deposed_leader = leader_of(cluster, 1)
        deposed_leader._high_watermark_advanced = advanced.append  # type: ignore[method-assign, assignment]
        deposed_leader.confirm(confirmed.append)
        cluster.reconnect_all()
        await cluster.until(lambda: not led(cluster, 1))
        assert (advanced, confirmed) == ([], [False])
        assert partition(cluster, 1).config.min_insync_replicas == 1
        assert partition(cluster, 1).high_watermark >= before

    simulated(test)
