"""DeleteRecords: the log start moves on the leader, the followers follow, and the answer waits for them."""

import asyncio

import pytest
from harness.keyed_logs import keyed_batch
from harness.three_replicas import delete, manager, partition, produce, simulated, topic
from klamm.broker.replication.partition_request import PartitionProduce
from klamm.broker.replication.record_deletion import RecordDeletion, RecordDeletionOutcome
from klamm.node.process import scheduler
from klamm.proto.command_pb2 import Command, DeleteTopicsCommand, TopicReference
from klamm.proto.delays import BINDING, DELIVER_AFTER, LADDER_SUFFIX, REQUIRED_SETTINGS
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import BrokerId, Offset, TopicPartition
from simulator.worlds.replicas import ReplicaWorld


async def topic_with_records(cluster: ReplicaWorld, count: int = 10, name: str = "t", **configs: str) -> None:
    cluster.create_topic(name, [[1, 2, 3]], **configs)
    await cluster.until(
        lambda: (
            all(manager(cluster, number).partitions.get(name, 0) for number in (1, 2, 3))
            and getattr(manager(cluster, 1).partitions.get(name, 0), "leader", None)
        )
    )
    for _ in range(count):
        records = bytes(keyed_batch(((b"key", b"value"),), timestamp=cluster.now_ms))
        await manager(cluster, 1).appender.produce([PartitionProduce(name, None, 0, None, records)], -1, 1_000)


def log_starts(cluster: ReplicaWorld) -> list[int]:
    managers = [broker.manager for broker in cluster.brokers.values()]
    replicas = [None if found is None else found.partitions.get("t", 0) for found in managers]
    return [-1 if replica is None else replica.log.log_start_offset for replica in replicas]


def test_all_replicas_begin_later_when_it_is_answered() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic_with_records(cluster)
        assert await delete(cluster, 4) == RecordDeletionOutcome(ErrorCode.NONE, Offset(4))
        assert log_starts(cluster) == [4, 4, 4]
        assert await delete(cluster, 2) == RecordDeletionOutcome(ErrorCode.NONE, Offset(4))  # it never decreases
        assert await delete(cluster, -1) == RecordDeletionOutcome(ErrorCode.NONE, Offset(10))
        assert log_starts(cluster) == [10, 10, 10]

    simulated(test)


@pytest.mark.parametrize("has_syncs", [True, False])
def test_deleted_records_stay_deleted_if_all_brokers_die_right_after_the_answer(has_syncs: bool) -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic_with_records(cluster, flush_messages="1" if has_syncs else str(2**63 - 1))
        assert await delete(cluster, 4) == RecordDeletionOutcome(ErrorCode.NONE, Offset(4))
        brokers = cluster.brokers.values()
        if has_syncs:  # so the disks keep nothing else
            for number, broker in cluster.brokers.items():
                synced = broker.disk.files[partition(cluster, number).log.state.path].durable
                assert synced == partition(cluster, number).log.state.stored.encode()
        await asyncio.gather(*(each.fail_power(has_synced=True) if has_syncs else each.kill() for each in brokers))
        for broker in brokers:
            await broker.start()
            assert [log.log_start_offset for log in broker.log_manager.logs.values()] == [4]

    simulated(test)


@pytest.mark.parametrize("number", [1, 3])
def test_the_answer_waits_for_the_sync_of_the_leader_and_of_a_follower(number: int) -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic_with_records(cluster, flush_messages="1")
        log = partition(cluster, number).log
        await log._syncer.pause(log.unsynced)
        deletion = asyncio.ensure_future(delete(cluster, 4))
        await cluster.until(lambda: log_starts(cluster) == [4, 4, 4])
        await asyncio.sleep(1)
        assert not deletion.done()
        log._syncer.resume(log.unsynced)
        assert await deletion == RecordDeletionOutcome(ErrorCode.NONE, Offset(4))

    simulated(test)


@pytest.mark.parametrize("offset", [-2, 11, 2**62])
def test_what_is_not_committed_cannot_be_deleted(offset: int) -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic_with_records(cluster)
        assert await delete(cluster, offset) == RecordDeletionOutcome(ErrorCode.OFFSET_OUT_OF_RANGE)
        assert log_starts(cluster) == [0, 0, 0]

    simulated(test)


def test_a_follower_a_compacted_topic_and_an_internal_topic_are_refused() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic_with_records(cluster, 1)
        await topic_with_records(cluster, 1, "c", cleanup_policy="compact")
        await topic_with_records(cluster, 1, "both", cleanup_policy="compact,delete")
        await topic_with_records(cluster, 1, "kept", cleanup_policy="")
        errors = [
            (await delete(cluster, 1, number=2)).error,
            (await delete(cluster, 1, name="unknown")).error,
            (await delete(cluster, 1, partition=7)).error,
            (await delete(cluster, 1, name="c")).error,
            (await delete(cluster, 1, name="__consumer_offsets")).error,
            (await delete(cluster, 1, name="both")).error,
            (await delete(cluster, 1, name="kept")).error,
        ]
        assert errors == [
            ErrorCode.NOT_LEADER_OR_FOLLOWER,
            ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
            ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
            ErrorCode.POLICY_VIOLATION,
            ErrorCode.INVALID_TOPIC_EXCEPTION,
            ErrorCode.NONE,
            ErrorCode.NONE,
        ]

    simulated(test)


def test_a_silent_replica_is_waited_for_until_the_time_is_up_or_it_is_fenced() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic_with_records(cluster)
        cluster.break_link(1, 3, break_streams=True)
        assert await delete(cluster, 4, timeout_ms=300) == RecordDeletionOutcome(ErrorCode.REQUEST_TIMED_OUT, Offset(0))
        assert log_starts(cluster) == [4, 4, 0]
        assert await delete(cluster, 5, timeout_ms=0) == RecordDeletionOutcome(ErrorCode.REQUEST_TIMED_OUT, Offset(0))
        waiting = asyncio.ensure_future(delete(cluster, 6, timeout_ms=60_000))
        await asyncio.sleep(0.1)
        assert not waiting.done()
        await cluster.brokers[BrokerId(3)].kill()
        assert await waiting == RecordDeletionOutcome(ErrorCode.NONE, Offset(6))
        cluster.reconnect_all()
        await cluster.brokers[BrokerId(3)].start()
        await cluster.until(lambda: log_starts(cluster) == [6, 6, 6])

    simulated(test)


def test_waiters_are_notified_when_the_topic_or_the_leadership_goes() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic_with_records(cluster)
        cluster.break_link(1, 3, break_streams=True)
        waiting = asyncio.ensure_future(delete(cluster, 4, timeout_ms=60_000))
        await asyncio.sleep(0.1)
        cluster.submit(Command(delete_topics=DeleteTopicsCommand(topics=[TopicReference(name="t")])))
        assert (await waiting).error is ErrorCode.UNKNOWN_TOPIC_OR_PARTITION

    simulated(test)


@pytest.mark.job("slow")
def test_others_have_their_turn_while_many_partitions_are_truncated(monkeypatch: pytest.MonkeyPatch) -> None:
    async def test(cluster: ReplicaWorld) -> None:
        numbers = range(100)
        cluster.create_topic("t", [[1, 2]] * len(numbers))
        first = manager(cluster, 1)
        await cluster.until(
            lambda: all(getattr(first.partitions.get("t", number), "leader", None) for number in numbers)
        )
        records = bytes(keyed_batch(((b"key", b"value"),), timestamp=cluster.now_ms))
        await first.appender.produce(
            [PartitionProduce("t", None, number, None, records) for number in numbers], -1, 5_000
        )

        def deleted_count() -> int:
            return sum(
                replica.log.log_start_offset for number in numbers if (replica := first.partitions.get("t", number))
            )

        monkeypatch.setattr(scheduler, "TIME_SLICE_SECONDS", 0)  # every step ends its time slice
        wanted = [RecordDeletion(TopicPartition("t", number), 1) for number in numbers]
        deleting = asyncio.ensure_future(first.delete_records(wanted, 60_000))
        for _ in range(3):
            await asyncio.sleep(0)
        assert 0 < deleted_count() < len(numbers)
        assert await deleting == [RecordDeletionOutcome(ErrorCode.NONE, Offset(1))] * len(numbers)

    simulated(test)


def test_a_deletion_that_is_given_up_leaves_no_listener_behind(monkeypatch: pytest.MonkeyPatch) -> None:
    """The deletion may be cancelled at any step."""

    async def test(cluster: ReplicaWorld) -> None:
        numbers = range(5)
        cluster.create_topic("t", [[1, 2]] * len(numbers))
        first = manager(cluster, 1)
        await cluster.until(
            lambda: all(getattr(first.partitions.get("t", number), "leader", None) for number in numbers)
        )
        cluster.break_link(1, 2, break_streams=False)
        leaders = [found.leader for number in numbers if (found := first.partitions.get("t", number)) and found.leader]
        monkeypatch.setattr(scheduler, "TIME_SLICE_SECONDS", 0)
        wanted = [RecordDeletion(TopicPartition("t", number), 0) for number in numbers]
        for leader in leaders:
            leader.log_starts.reported.clear()
        most = 0
        for steps in range(4 * len(numbers)):
            deleting = asyncio.ensure_future(first.delete_records(wanted, 60_000))
            for _ in range(steps):
                await asyncio.sleep(0)
            most = max(most, sum(len(leader.log_starts.listeners) for leader in leaders))
            deleting.cancel()
            await asyncio.wait([deleting])
            assert not any(leader.log_starts.listeners for leader in leaders)
        assert most == len(numbers)

    simulated(test)


@pytest.mark.mutant("replica_joins_without_the_log_start")
@pytest.mark.rules("D3")
def test_a_replica_of_a_ladder_joins_the_isr_only_when_it_has_the_log_start() -> None:
    """The log start says which records were moved. A leader without it would deliver them again."""

    async def test(cluster: ReplicaWorld) -> None:
        ladder = f"t{LADDER_SUFFIX}"
        await topic(cluster)
        settings = {**REQUIRED_SETTINGS, BINDING: str(cluster.image.topics["t"].topic_id)}
        await topic(cluster, ladder, (1, 2, 3), **settings)
        headers = [(DELIVER_AFTER, b"%d" % cluster.now_ms)]
        outcome = await produce(cluster, 1, b"moved", b"waiting", name=ladder, headers=headers, is_own_state=True)
        assert not outcome.error
        cluster.break_link(1, 3, break_streams=True)
        cluster.fence(BrokerId(3))
        await cluster.until(lambda: 3 not in cluster.partition(ladder, 0).isr)
        partition(cluster, 1, ladder).log.advance_log_start_to(Offset(1))
        follower_log = partition(cluster, 3, ladder).log
        assert (follower_log.log_start_offset, follower_log.log_end_offset) == (0, 2)
        await cluster.until(lambda: cluster.image.brokers[BrokerId(3)].active)

        # The controller can now accept the follower long before a response of the leader reaches it.
        cluster.delays_ms = (100.0,)
        cluster.reconnect_all()
        await cluster.until(lambda: 3 in cluster.partition(ladder, 0).isr)
        assert follower_log.log_start_offset == 1

    simulated(test)
