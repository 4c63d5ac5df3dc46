"""The oracle and the operator of the world `bucket` raise no false alarm, above all after a recovery."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import closing
from typing import Any
from unittest.mock import patch

import pytest
from klamm.broker.replication.partition import Partition
from klamm.broker.tiering.tiering import Tiering
from klamm.client import AsyncAdmin, AsyncProducer
from klamm.proto.identifiers import Offset, TopicPartition
from simulator.damage.lost_quorum import metadata_copies, recover_from_copies
from simulator.oracles.breach import Breach
from simulator.oracles.hooks import Hooks
from simulator.topic_creation import create_topics
from simulator.worlds.bucket import BucketWorld, small_objects
from simulator.worlds.cluster import BrokerNode, ClusterWorld, simulate
from simulator.worlds.restore import read

TIERED = TopicPartition("tiered", 0)


def run(scenario: Callable[[BucketWorld], Awaitable[None]], brokers: int = 1) -> None:
    """Runs a scenario without random faults. The topic `tiered` has one replica, whose disk keeps all records.

    :raises Breach: the oracle has reported it.
    """

    async def as_client(it: BucketWorld) -> None:
        await create_topics(it.world.bootstrap_servers, [it.new_topic("tiered")])
        await write(it)
        await scenario(it)

    async def main(world: ClusterWorld) -> None:
        it = BucketWorld(world, hooks)
        it.is_lossy = False
        it.recovers = True
        it.replicas = 1
        it.min_isr = 1
        it.local = {}
        await it.start()
        await it.as_client(as_client(it))
        it.check()

    with closing(Hooks()) as hooks, small_objects():
        simulate(0, main, controllers=1, brokers=brokers)


def leader(it: BucketWorld) -> Partition:
    replica = it.replica(it.leader("tiered"), "tiered")
    assert replica is not None
    return replica


async def write(it: BucketWorld) -> None:
    """Writes five records, and waits until the bucket has them."""
    async with AsyncProducer(**it.servers) as producer:
        for _ in range(5):
            await producer.send_and_wait("tiered", bytes(100))
    replica = leader(it)
    await it.world.until(lambda: replica.bucket.record.end_offset == replica.log.log_end_offset, "all is uploaded")


async def current_copies(it: BucketWorld) -> dict[BrokerNode, bytes]:
    """Waits until the brokers' copies of the metadata list the newest object, and returns them."""
    key = leader(it).bucket.record.newest[-1].key.encode()
    await it.world.until(lambda: all(key in copy for copy in metadata_copies(it.world).values()), "they are written")
    return metadata_copies(it.world)


async def shrink_disk(it: BucketWorld) -> None:
    """Lets the disk drop all records that the bucket has."""
    replica = leader(it)
    await it.configure("tiered", {"local.retention.ms": "1"})
    await it.world.until(lambda: replica.log.log_start_offset == replica.bucket.record.end_offset, "the disk is empty")


def test_a_disk_may_drop_records_whose_upload_a_recovery_has_forgotten() -> None:
    async def scenario(it: BucketWorld) -> None:
        old_copies = await current_copies(it)
        await write(it)
        it.bucket.is_down = True
        async with AsyncProducer(**it.servers) as producer:
            await producer.send_and_wait("tiered", b"never uploaded")
        log = leader(it).log
        recover_from_copies(it.world, old_copies)
        log.advance_log_start_to(Offset(10))
        assert not it.oracle.breaches
        log.advance_log_start_to(Offset(11))

    with pytest.raises(Breach, match="rule B1:"):
        run(scenario)


def test_an_epoch_may_end_too_late_while_its_objects_are_forgotten_but_never_too_early() -> None:
    async def scenario(it: BucketWorld) -> None:
        old_copies = await current_copies(it)
        await it.kill(it.leader("tiered"))
        await write(it)  # epoch 0 ends at offset 5
        await shrink_disk(it)
        replica = leader(it)
        it.bucket.is_down = True
        recover_from_copies(it.world, old_copies)
        await it.world.until(lambda: replica.bucket.record.end_offset == 5, "the broker has the old metadata")
        await it.world.until(lambda: replica.leader is not None, "the broker leads again")
        it.oracle.check_epoch(replica, 0, end_offset=10)
        assert not it.oracle.breaches
        it.oracle.check_epoch(replica, 0, end_offset=4)

    with pytest.raises(Breach, match="rule B8:"):
        run(scenario)


def test_a_recovery_may_forget_a_trim_before_the_operator_gets_its_response() -> None:
    async def scenario(it: BucketWorld) -> None:
        old_copies = await current_copies(it)
        key = leader(it).topic_id_partition
        delete_records = AsyncAdmin.delete_records

        async def delete_and_recover(*arguments: Any) -> None:
            await delete_records(*arguments)
            recover_from_copies(it.world, old_copies)

        with (
            patch.object(AsyncAdmin, "delete_records", delete_and_recover),
            patch.object(it.random, "choice", return_value="tiered"),
        ):
            await it.trim()
        assert it.oracle.image.remote_log(key).start_offset < it.oracle.trimmed_to["tiered"]

    run(scenario)


def test_a_history_that_was_given_up_before_a_recovery_does_not_count_as_deleted_by_retention() -> None:
    async def scenario(it: BucketWorld) -> None:
        replica = leader(it)
        old_copies = await current_copies(it)
        await shrink_disk(it)
        await it.configure("tiered", {"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"})
        await write(it)
        assert replica.bucket.record.start_offset == 5

        recover_from_copies(it.world, old_copies)
        await it.world.until(lambda: replica.bucket.record.start_offset == 0, "the broker has the old metadata")
        await it.configure("tiered", {"retention.ms": "-1"})
        await it.world.until(lambda: replica.bucket.record.start_offset == 5, "the newer objects are found")
        assert replica.bucket.record.is_tiered

    run(scenario)


def test_a_read_may_need_the_bucket_for_a_record_that_is_damaged_on_the_disk() -> None:
    async def scenario(it: BucketWorld) -> None:
        log = leader(it).log
        segment = log.segments.containing(0)
        it.leader("tiered").disk.flip_bit(segment.path, 8 * (segment.size - 10))
        with patch.object(Tiering, "tick"):  # it would move the log's start past the damage
            records = await read(it.world, TIERED)
        assert list(records[TIERED]) == list(range(5))
        assert log.damage.unrepairable

    run(scenario)


def test_the_operator_turns_compaction_on_again_after_a_recovery_has_lost_the_setting() -> None:
    async def scenario(it: BucketWorld) -> None:
        old_copies = await current_copies(it)
        await create_topics(it.world.bootstrap_servers, [it.new_topic("compacted")])
        recover_from_copies(it.world, old_copies)
        assert it.oracle.image.topic_overrides("compacted")["cleanup.policy"] == "delete"
        await asyncio.wait_for(it.reset_topics(), 30)
        assert it.oracle.image.topic_overrides("compacted")["cleanup.policy"] == "compact"

    run(scenario)


@pytest.mark.parametrize("recovered_replicas", [1, 3])
def test_the_operator_restores_the_number_of_replicas_after_a_recovery(recovered_replicas: int) -> None:
    async def scenario(it: BucketWorld) -> None:
        it.replicas = recovered_replicas
        await create_topics(it.world.bootstrap_servers, [it.new_topic("plain")])
        await it.recover()
        it.replicas = 2
        await asyncio.wait_for(it.reset_topics(), 30)
        assert len(it.oracle.image.topics["plain"].partitions[0].isr) == 2

    run(scenario, brokers=3)
