"""Tiered topics in a simulated cluster, as clients and operators see them."""

import asyncio
import io
import itertools
from contextlib import suppress
from random import Random
from typing import Any, Final
from unittest.mock import Mock, patch

import pytest
from harness.kafka_handlers import request_of
from kio.serial import entity_writer
from klamm.broker.bucket.object_list import ObjectList, read_unlisted_footer
from klamm.broker.bucket.objects import Name
from klamm.broker.bucket.store import DamagedObjectError, Listed
from klamm.broker.kafka.context import RequestContext
from klamm.broker.kafka.handlers import fetch, list_offsets
from klamm.broker.membership.metadata_store import COPY_FILE
from klamm.broker.security.identity import ClientIdentity
from klamm.broker.tiering.tiering import Tiering
from klamm.client import (
    AsyncAdmin,
    AsyncProducer,
    AsyncShareConsumer,
    ClientQuota,
    ConfigResource,
)
from klamm.operations.verify.cluster import verify
from klamm.proto.errors import CorruptRecordError, ErrorCode, InvalidConfigurationError, KafkaError
from klamm.proto.problems_pb2 import ProblemKind
from klamm.proto.records.batch import batches
from simulator.damage.lost_quorum import recover, recover_from_brokers
from simulator.machine.bucket import SimulatedBucket
from simulator.worlds.cluster import NO_SYNCS
from simulator.worlds.tiered_topic import KEPT, TIERED, T, Tiered, with_topic

EPOCH_POSITION: Final = 12  # of the leader epoch in a batch; the CRC does not cover it


def test_consumers_and_look_ups_see_the_history_also_under_a_new_leader() -> None:
    async def scenario(it: Tiered) -> None:
        await it.write(60)
        for _ in range(2):
            local_start, uploaded = it.leader.log.log_start_offset, it.leader.bucket.record.end_offset
            assert 40 < local_start <= uploaded < 60
            assert await it.read() == list(range(60))
            special = [await it.offset(each) for each in (-1, -2, -3, -4, -5, -6)]
            assert special == [60, 0, 7, local_start, uploaded - 1, uploaded]
            assert [await it.offset(it.time_of(each)) for each in (0, 6, 30)] == [0, 6, 7]
            await it.change_leader()
        await it.write(20)
        epoch_ends = [it.leader.end_offset_for_epoch(each) for each in (0, 1)]  # type: ignore[arg-type]
        assert it.leader.log.log_start_offset > 60 and epoch_ends == [(0, 60), (0, 60)]
        assert not it.problems()

    with_topic(scenario)


def test_aborted_records_stay_hidden_wherever_a_read_begins() -> None:
    async def scenario(it: Tiered) -> None:
        async with AsyncProducer(bootstrap_servers=it.world.bootstrap_servers, transactional_id="x") as producer:
            for number in range(12):
                await producer.begin_transaction()
                for _ in range(1 + number % 3 * 4):  # some transactions span three objects
                    await (await producer.send("t", b"%0100d" % number))
                await (producer.abort_transaction() if number % 2 else producer.commit_transaction())
        await asyncio.sleep(15)
        assert it.leader.log.log_start_offset > 50
        expected = [number for number in range(0, 12, 2) for _ in range(1 + number % 3 * 4)]
        for max_bytes in (1, 400, 100_000):
            assert await it.read(isolation_level="read_committed", max_partition_fetch_bytes=max_bytes) == expected

    with_topic(scenario, brokers=1)


def test_while_the_bucket_is_down_writes_go_on_and_the_disk_keeps_them() -> None:
    async def scenario(it: Tiered) -> None:
        await it.write(30)
        uploaded, it.world.bucket.is_down = it.leader.bucket.record.end_offset, True
        await it.write(30)
        await asyncio.sleep(30)
        assert it.leader.log.log_start_offset == uploaded and ProblemKind.UPLOADS_BEHIND in it.problems()
        assert await it.read() == []
        it.world.bucket.is_down = False
        await asyncio.sleep(30)
        assert it.leader.log.log_start_offset > 40 and await it.read() == list(range(60)) and not it.problems()

    with_topic(scenario, brokers=1)


def test_a_damaged_object_stops_its_readers_until_it_is_given_up() -> None:
    async def scenario(it: Tiered) -> None:
        await it.write(60)
        key = it.object_keys()[2]
        it.world.bucket.objects[key] = it.world.bucket.objects[key][:400]
        name = Name.of(key)
        assert name is not None
        async with it.consumer() as consumer:
            assert [(await consumer.getone()).offset for _ in range(name.base_offset)] == list(range(name.base_offset))
            with pytest.raises(CorruptRecordError):
                await consumer.getone()
        await asyncio.sleep(2)
        assert it.problems() == {ProblemKind.BUCKET_DAMAGED, ProblemKind.BACKUP_BEHIND}
        await it.admin.delete_records({T: name.end_offset + 1})
        await asyncio.sleep(5)
        assert await it.read() == list(range(name.end_offset + 1, 60)) and not it.problems()

    with_topic(scenario, brokers=1)


def test_a_damaged_object_is_uploaded_again_while_the_disk_has_its_records() -> None:
    async def scenario(it: Tiered) -> None:
        await it.write(12)
        first, second = it.object_keys()
        del it.world.bucket.objects[second]
        await it.world.until(
            lambda: second not in {each.key for each in it.leader.bucket.record.newest}, "a repair", 600
        )
        assert it.leader.bucket.record.newest[0].key != second and first in it.object_keys()
        await it.configure({"local.retention.ms": "1"})
        await asyncio.sleep(10)
        assert it.leader.log.log_start_offset == 12 and await it.read() == list(range(12))

    with_topic(scenario, KEPT, brokers=1)


def test_a_long_repair_ends_although_every_third_put_fails() -> None:
    async def scenario(it: Tiered) -> None:
        await it.write(60)
        bucket, puts = it.world.bucket, itertools.count()

        async def put(key: str, data: bytes) -> None:
            bucket.garbled = Name.of(key) is not None and next(puts) % 3 == 2
            await SimulatedBucket.put(bucket, key, data)

        first = it.object_keys()[0]
        del bucket.objects[first]
        with patch.object(bucket, "put", put):
            await it.world.until(lambda: ProblemKind.BUCKET_DAMAGED in it.problems(), "the scrub", 6_000)
            await it.world.until(lambda: not it.problems(), "a repair", 600)
        await it.configure({"local.retention.ms": "1"})
        await asyncio.sleep(10)
        assert it.leader.log.log_start_offset == 60 and await it.read() == list(range(60))

    with_topic(scenario, KEPT, brokers=1)


def test_retention_counts_both_tiers_once_and_turning_it_off_drops_the_history() -> None:
    async def scenario(it: Tiered) -> None:
        await it.write(60)
        record_bytes = it.leader.log.size_bytes / (60 - it.leader.log.log_start_offset)
        await it.configure({"retention.bytes": "5000"})
        start = it.leader.start_offset
        assert 5_000 <= (60 - start) * record_bytes < 6_000 and await it.read() == list(range(start, 60))
        with pytest.raises(InvalidConfigurationError):
            await it.configure({"remote.storage.enable": None})
        await it.configure({"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"})
        await it.configure({"remote.storage.enable": "true"})
        assert await it.read() == list(range(it.leader.log.log_start_offset, 60))

    with_topic(scenario, brokers=1)


@pytest.mark.mutant("new_replica_waits_for_the_bucket")
def test_a_new_replica_skips_the_history_and_knows_its_producers() -> None:
    async def scenario(it: Tiered) -> None:
        await it.write(5, settles=False)
        await it.write(55)
        it.world.bucket.is_down = True
        node = it.world.add_broker()
        node.start()
        await it.world.until(lambda: node.serving, "the new broker serves")
        await it.admin.alter_partition_reassignments({T: [1, node.broker_id]})
        await asyncio.sleep(10)
        new, old = it.replica(node), it.leader
        assert new.in_isr and old.log.log_start_offset == 0 < old.bucket.record.end_offset == new.log.log_start_offset
        assert (
            len(new.log.derived.producers) == 2
            and new.log.derived.producers.encode() == old.log.derived.producers.encode()
        )
        it.world.bucket.is_down = False
        await it.admin.alter_partition_reassignments({T: [node.broker_id]})
        await asyncio.sleep(10)
        async with it.consumer() as consumer:
            assert [(await consumer.getone()).offset for _ in range(60)] == list(range(60))

    with_topic(scenario, KEPT, brokers=1)


def test_a_leader_that_has_lost_uploaded_records_goes_on_after_them() -> None:
    async def scenario(it: Tiered) -> None:
        await it.write(20)
        await it.configure({"segment.ms": "1000"})
        node, path = it.leader_node, it.leader.log.segments.active.path
        node.fail_power()
        assert b"%0100d" % 19 in node.disk.contents()[path], "a retry of an uploaded batch would be written twice"
        node.disk.overwrite(path, b"")
        node.start()
        await asyncio.sleep(30)
        await it.write(1)
        assert it.leader.log.log_start_offset == 20 and await it.read() == list(range(21))

    with_topic(scenario, {"remote.storage.enable": "true", "flush.messages": NO_SYNCS}, brokers=1)


@pytest.mark.rules("17")
def test_a_power_failure_does_not_cost_the_producers_of_the_history() -> None:
    async def scenario(it: Tiered) -> None:
        await it.write(1, settles=False)
        await it.write(30)
        it.leader_node.disk.sync_folder(it.leader.log.directory)  # otherwise the deleted segments come back
        with patch.object(it.world.disk_random, "random", return_value=0.0):  # what is not synced is lost
            (node := it.leader_node).fail_power()
        node.start()
        await asyncio.sleep(5)
        assert it.leader.log.log_start_offset > 0 and len(it.leader.log.derived.producers) == 2

    with_topic(scenario, TIERED | {"flush.messages": NO_SYNCS}, brokers=1)


def test_the_copy_of_a_compacted_topic_does_not_grow() -> None:
    async def scenario(it: Tiered) -> None:
        await it.write(200)
        await asyncio.sleep(60)
        assert it.leader.bucket.history is not None
        listed = it.leader.bucket.history.object_list()
        assert listed.record.end_offset > 190 and not listed.record.is_tiered
        assert sum(each.records_bytes for each in listed.blocks_from(0)) <= 2 * it.leader.log.size_bytes < 200 * 100 / 2

    with_topic(scenario, {"cleanup.policy": "compact", "segment.bytes": "1000"}, brokers=1)


async def set_policy(it: Tiered, policy: str) -> None:
    async with AsyncAdmin(bootstrap_servers=it.world.bootstrap_servers) as admin:
        await admin.alter_configs([ConfigResource("TOPIC", "t", {"cleanup.policy": policy})])
    await it.world.until(lambda: it.leader.config.compacted == (policy == "compact"), "the leader knows the policy")


def test_the_bucket_loses_a_deleted_key_even_if_compaction_was_on_only_between_two_uploads() -> None:
    async def scenario(it: Tiered) -> None:
        world = it.world

        async def bucket_has_the_key() -> bool:
            listed = await ObjectList.load(world.bucket, it.leader.bucket.record, None)
            return any(b"12 Mill Lane" in world.bucket.objects[entry.key] for entry in listed.objects)

        async with AsyncProducer(bootstrap_servers=world.bootstrap_servers) as producer:
            await producer.send_and_wait("t", b"12 Mill Lane", key=b"ann")
            for number in range(20):
                await producer.send_and_wait("t", bytes(100), key=b"%d" % number)
            await world.until(lambda: it.leader.bucket.record.end_offset > 0, "the key is uploaded")
            assert await bucket_has_the_key()
            world.bucket.is_down = True
            await set_policy(it, "compact")
            tombstone = await producer.send_and_wait("t", None, key=b"ann")
            while it.leader.log.state.removed_below <= tombstone.offset:
                await producer.send_and_wait("t", bytes(100), key=b"busy")
                await asyncio.sleep(1)
        await set_policy(it, "delete")
        world.bucket.is_down = False
        await world.until(lambda: it.leader.bucket.record.end_offset > tombstone.offset, "the uploads go on")
        assert not await bucket_has_the_key()

    with_topic(scenario, {"segment.bytes": "1000", "delete.retention.ms": "1"}, brokers=1)


@pytest.mark.parametrize("later_policy", ["compact", "delete"])
def test_the_bucket_never_lacks_a_compacted_record_and_also_the_one_that_replaced_it(later_policy: str) -> None:
    async def scenario(it: Tiered) -> None:
        it.world.bucket.is_down = True
        async with AsyncProducer(bootstrap_servers=it.world.bootstrap_servers) as producer:
            for number in range(60):  # each segment keeps some of its records
                await producer.send_and_wait("t", bytes(100), key=b"%d" % (number * (number % 2)))
        await it.world.until(lambda: it.leader.log.compaction.cleaned_to > 50, "it is compacted")
        await set_policy(it, later_policy)
        it.world.bucket.is_down = False
        await it.world.until(lambda: bool(it.leader.bucket.record.newest), "an upload is committed")
        assert it.leader.bucket.record.end_offset >= it.leader.log.compaction.cleaned_to

    with_topic(scenario, {"cleanup.policy": "compact", "segment.bytes": "1000"}, brokers=1)


@pytest.mark.rules("B2")
def test_the_bucket_gets_a_compacted_record_back_if_an_unclean_election_loses_its_successor() -> None:
    async def scenario(it: Tiered) -> None:
        world = it.world

        async def write_and_fill_segments(value: bytes, other_keys: range) -> None:
            async with AsyncProducer(bootstrap_servers=world.bootstrap_servers) as producer:
                await producer.send_and_wait("t", value, key=b"key")
                for number in other_keys:
                    await producer.send_and_wait("t", bytes(100), key=b"%d" % number)

        async def bucket_has(value: bytes) -> bool:
            listed = await ObjectList.load(world.bucket, it.leader.bucket.record, None)
            return any(value in world.bucket.objects[entry.key] for entry in listed.objects)

        world.bucket.is_down = True  # until compaction has removed the first value
        await write_and_fill_segments(b"first value", range(20))
        leader = it.leader_node
        [follower] = [node for node in world.brokers.values() if node is not leader]
        shared_end = it.replica(follower).log.log_end_offset
        follower.kill()
        await write_and_fill_segments(b"second value", range(20, 30))
        await world.until(lambda: it.leader.log.compaction.cleaned_to > shared_end, "the log is compacted")
        world.bucket.is_down = False
        await world.until(lambda: it.leader.bucket.record.end_offset > shared_end, "the second value is uploaded")
        assert not await bucket_has(b"first value")

        leader.kill()
        follower.start()
        await world.until(lambda: follower.serving and it.replica(follower).leader is not None, "the follower leads")
        await world.until(lambda: it.leader.bucket.record.end_offset == shared_end, "the bucket follows the new leader")
        assert await bucket_has(b"first value")

    settings = {
        "cleanup.policy": "compact",
        "segment.bytes": "1000",
        "min.cleanable.dirty.ratio": "0.01",
        "min.insync.replicas": "1",
        "unclean.leader.election.enable": "true",
    }
    with_topic(scenario, settings, brokers=2)


def test_a_small_disk_warns_of_its_backlog_at_once_also_on_a_follower() -> None:
    async def scenario(it: Tiered) -> None:
        await it.write(1)
        it.world.bucket.delay_s = 60
        await it.write(60)
        assert ProblemKind.UPLOADS_BEHIND not in it.problems()
        follower = next(each for each in it.world.brokers.values() if each is not it.leader_node)
        follower.disk.capacity = follower.disk.used + 50_000
        await asyncio.sleep(10)
        assert ProblemKind.UPLOADS_BEHIND in it.problems()
        it.world.bucket.delay_s = 0.01
        await asyncio.sleep(90)
        assert ProblemKind.UPLOADS_BEHIND not in it.problems()

    with_topic(scenario)


def test_replicas_that_begin_at_different_offsets_are_equal() -> None:
    async def scenario(it: Tiered) -> None:
        node = next(each for each in it.world.brokers.values() if each.broker_id == 3)
        node.kill()
        await asyncio.sleep(15)
        await it.write(60)
        await it.configure({"local.retention.bytes": "-1"})
        node.start()
        await asyncio.sleep(10)
        await it.write(20)
        assert it.replica(node).log.log_start_offset > it.leader.log.log_start_offset
        [found] = (await verify(["t"], bootstrap_servers=it.world.bootstrap_servers)).partitions
        assert (found.ok, found.end_offset) == (True, 80)
        record, local_start = it.leader.bucket.record, it.leader.log.log_start_offset
        assert await it.admin.describe_tiers([T]) == {T: (0, local_start, record.end_offset, record.size_bytes)}

    with_topic(scenario)


@pytest.mark.parametrize("hides_epoch", [False, True])
def test_a_sole_replica_reads_from_the_bucket_what_is_damaged_on_its_disk(hides_epoch: bool) -> None:
    async def scenario(it: Tiered) -> None:
        await it.write(2, settles=False)
        await it.change_leader()
        await it.write(1, settles=False)
        await it.configure({"segment.ms": "1000"})
        await it.configure({"segment.ms": None})
        await it.write(2, settles=False)
        node, folder = it.leader_node, it.leader.log.directory
        assert (it.leader.log.log_start_offset, it.leader.bucket.record.end_offset) == (0, 3)
        it.damage_batch(node, 2)
        node.kill()
        if hides_epoch:  # the log then seems to differ from the bucket
            node.disk.overwrite(f"{folder}/leader-epoch-checkpoint", None)
        node.start()
        await asyncio.sleep(10)
        await it.write(10)
        assert await it.read() == list(range(15)) and it.leader.bucket.record.end_offset > 9 and not it.problems()

    with_topic(scenario, KEPT, brokers=1)


async def start_log_where_bucket_ends(it: Tiered) -> None:
    """Leaves offsets 0 to 2 only in the bucket and 3 to 5 only on the disk. Their epoch has several bits set."""
    while it.leader.leader_epoch is None or it.leader.leader_epoch.bit_count() < 2:
        await it.change_leader()
    await it.write(3, settles=False)
    await it.configure({"segment.ms": "1000", "local.retention.ms": "1"})
    await asyncio.sleep(10)
    await it.configure({"segment.ms": None, "local.retention.ms": None})
    await it.write(3)
    assert it.leader.log.log_start_offset == it.leader.bucket.record.end_offset == 3


async def restart_with_epoch_zero(it: Tiered, batch_count: int, *, keeps_checkpoint: bool) -> None:
    """Restarts the leader, and sets the epoch of the first batches of its active segment to 0 while it is down."""
    node, log = it.leader_node, it.leader.log
    path = log.segments.active.path
    await log.flush()
    await asyncio.sleep(10)
    node.kill()
    data = bytearray(node.disk.contents()[path])
    for position, _ in list(batches(bytes(data)))[:batch_count]:
        data[position + EPOCH_POSITION : position + EPOCH_POSITION + 4] = bytes(4)
    node.disk.overwrite(path, bytes(data))
    if not keeps_checkpoint:
        node.disk.overwrite(f"{log.directory}/leader-epoch-checkpoint", None)
    node.start()
    await asyncio.sleep(10)


def test_a_wrong_epoch_in_the_first_batch_is_no_fork_from_the_bucket() -> None:
    async def scenario(it: Tiered) -> None:
        await start_log_where_bucket_ends(it)
        await restart_with_epoch_zero(it, 1, keeps_checkpoint=True)
        assert await it.read() == list(range(6))

    with_topic(scenario, KEPT, brokers=1)


def test_the_epoch_of_a_damaged_first_batch_is_no_fork_from_the_bucket() -> None:
    async def scenario(it: Tiered) -> None:
        await start_log_where_bucket_ends(it)
        it.damage_batch(it.leader_node, 3)
        await restart_with_epoch_zero(it, 1, keeps_checkpoint=False)
        assert it.leader.log.log_end_offset == 6
        await it.admin.delete_records({T: 4})
        assert await it.read() == [4, 5]

    with_topic(scenario, KEPT, brokers=1)


def test_a_log_that_was_once_compacted_starts_over_after_a_fork_at_its_start() -> None:
    async def scenario(it: Tiered) -> None:
        await start_log_where_bucket_ends(it)
        it.leader.log.state.allow_gaps(6)
        await restart_with_epoch_zero(it, 3, keeps_checkpoint=False)  # as if an earlier leader had written them
        assert it.leader.bucket.is_continued
        await it.write(20)
        assert it.leader.bucket.record.end_offset > 10 and await it.read() == [0, 1, 2, *range(6, 26)]

    with_topic(scenario, KEPT, brokers=1)


@pytest.mark.rules("B2")
def test_a_log_that_starts_after_the_end_of_a_forked_bucket_starts_over() -> None:
    async def scenario(it: Tiered) -> None:
        world = it.world
        first = it.leader_node
        [second] = [node for node in world.brokers.values() if node is not first]
        second.kill()
        await it.write(30)
        assert it.leader.log.log_start_offset > 3
        await it.configure({"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"})

        first.kill()
        second.start()
        await world.until(lambda: second.serving and it.replica(second).leader is not None, "the empty log leads")
        await it.write(3)
        await it.configure({"remote.storage.enable": "true", "segment.ms": "1000"})
        await world.until(lambda: it.leader.bucket.record.end_offset == 3, "the bucket has the fork")

        second.kill()
        first.start()
        await world.until(lambda: first.serving and it.replica(first).leader is not None, "the old log leads")
        assert it.leader.log.log_end_offset == 3
        second.start()
        await it.write(30)
        assert await it.read() == list(range(30, 63))
        assert not it.problems()

    with_topic(scenario, TIERED | {"min.insync.replicas": "1", "unclean.leader.election.enable": "true"}, brokers=2)


def test_damage_on_the_disk_does_not_cost_the_last_copy_of_a_lost_object() -> None:
    async def scenario(it: Tiered) -> None:
        await it.write(30)
        objects, key, history = it.world.bucket.objects, it.object_keys()[0], it.leader.bucket.history
        assert history is not None
        lost_object = objects.pop(key)
        it.damage_batch(it.leader_node, 20)
        history.damaged[next(history.object_list().blocks_from(0))] = "lost"
        await asyncio.sleep(10)  # the repair of the object finds the damage on the disk
        assert it.leader.log.log_start_offset == 0 and it.leader.log.damage.unrepairable
        assert await it.read() == list(range(30))

        objects[key] = lost_object
        await asyncio.sleep(90)
        assert it.leader.log.log_start_offset > 20 and await it.read() == list(range(30)) and not it.problems()

    with_topic(scenario, KEPT, brokers=1)


@pytest.mark.rules("B11")
def test_uploads_that_are_never_committed_are_reported() -> None:
    async def scenario(it: Tiered) -> None:
        await it.write(1)
        with patch.object(Tiering, "commit", return_value=ErrorCode.INVALID_REQUEST):
            await it.configure({"segment.ms": "1000"})
            await asyncio.sleep(45)
            assert it.problems() == {ProblemKind.UPLOADS_BEHIND}

    with_topic(scenario, brokers=1)


@pytest.mark.rules("B11")
def test_a_former_leader_does_not_report_an_object_that_was_replaced() -> None:
    async def scenario(it: Tiered) -> None:
        await it.write(30)
        node, key = it.leader_node, it.object_keys()[0]
        del it.world.bucket.objects[key]
        with suppress(KafkaError):
            await it.read()
        await asyncio.sleep(2)
        assert it.problems() == {ProblemKind.BUCKET_DAMAGED, ProblemKind.BACKUP_BEHIND}
        node.pause()
        await asyncio.sleep(10)
        await it.write(30)
        await it.admin.delete_records({T: 10})
        node.resume()
        await asyncio.sleep(10)
        assert not it.problems()

    with_topic(scenario)


@pytest.mark.rules("B1")
def test_a_recovery_adopts_no_upload_that_was_stored_damaged() -> None:
    async def scenario(it: Tiered) -> None:
        await it.write(12)
        objects, key = it.world.bucket.objects, it.object_keys()[0]
        objects[key] = b"?" + objects[key][1:]
        with pytest.raises(DamagedObjectError):
            await read_unlisted_footer(it.world.bucket, Listed(key, len(objects[key])))

    with_topic(scenario, brokers=1)


@pytest.mark.rules("B1")
def test_a_repair_keeps_the_history_of_a_topic_that_was_once_compacted() -> None:
    async def scenario(it: Tiered) -> None:
        await it.write(30)
        await it.configure({"local.retention.bytes": "-1"})
        await it.write(20)
        it.leader.log.state.note_removed(it.leader.bucket.record.end_offset)
        key, history = it.object_keys()[-1], it.leader.bucket.history
        assert history is not None
        history.damaged[next(each for each in history.object_list().blocks_from(0) if each.key == key)] = "lost"
        await asyncio.sleep(5)
        assert it.leader.bucket.record.newest[-1].key != key and await it.read() == list(range(50))

    with_topic(scenario, brokers=1)


@pytest.mark.rules("B1")
def test_a_recovery_that_has_lost_the_settings_keeps_the_history_until_somebody_decides() -> None:
    async def scenario(it: Tiered) -> None:
        await it.write(60)
        world, node, keys = it.world, it.leader_node, it.object_keys()
        for each in world.nodes:
            each.kill()
        world.damage.is_quorum_lost = True
        world.controllers[1].disk.wipe()
        node.disk.remove(f"/simulated/broker/{COPY_FILE}")
        recover(world, Random(0))
        for each in world.nodes:
            each.start()
        await asyncio.sleep(20)
        await it.configure({"retention.ms": "-1"})
        await asyncio.sleep(60)
        assert ProblemKind.UPLOADS_BEHIND in it.problems() and it.object_keys() == keys
        await it.configure({"remote.storage.enable": "true"})
        await asyncio.sleep(20)
        assert await it.read() == list(range(60)) and not it.problems()

    with_topic(scenario, brokers=1)


@pytest.mark.rules("B5")
@pytest.mark.parametrize("deleted_by", ["retention", "trim"])
def test_a_recovery_remembers_the_deletion_of_records_that_were_never_uploaded(deleted_by: str) -> None:
    async def scenario(it: Tiered) -> None:
        world = it.world
        await it.write(30)
        uploaded_below = it.leader.bucket.record.end_offset
        with patch("klamm.broker.membership.metadata_store.COPY_PAUSE_S", 1_000):
            await it.configure({"retention.bytes": "8000"})  # the last regular copy of the metadata
            world.bucket.is_down = True
            if deleted_by == "retention":
                await it.write(70)
            else:
                await it.write(10)
                await it.admin.delete_records({T: 35})
        start_offset = it.leader.log.log_start_offset
        assert start_offset > uploaded_below

        recover_from_brokers(world, Random(0))
        world.bucket.is_down = False
        await asyncio.sleep(60)

        assert not it.problems()
        assert it.leader.start_offset == start_offset
        assert await it.read() == list(range(start_offset, it.count))
        await it.write(10)
        assert it.leader.bucket.record.end_offset > it.count - 10

    with_topic(scenario, brokers=1)


@pytest.mark.hole("54-download-quota")
@pytest.mark.work_for_users("Downloading from the bucket")
@pytest.mark.parametrize("kind", ["look-up", "fetch", "queue"])
def test_downloads_keep_to_the_quota_of_their_client(kind: str, monkeypatch: pytest.MonkeyPatch) -> None:
    async def read_old_records(it: Tiered) -> None:
        settings: Any = {"bootstrap_servers": it.world.bootstrap_servers}
        if kind == "look-up":
            async with AsyncAdmin(**settings) as admin:
                for number in (0, 6):
                    await admin.list_offsets({T: it.time_of(number)})
        elif kind == "fetch":
            await it.read()
        else:
            thread = Mock(loop=it.world.loop, is_inherited=False)
            monkeypatch.setattr("klamm.client.share.runtime.loop_thread", lambda: thread)
            monkeypatch.setattr("klamm.client.share.runtime._open", set())
            async with AsyncShareConsumer("t", group_id="g", **settings) as worker:
                assert await worker.poll(30_000) is not None

    async def scenario(it: Tiered) -> None:
        await it.write(30)
        await it.admin.alter_configs([ConfigResource("group", "g", {"share.auto.offset.reset": "earliest"})])
        await it.admin.alter_client_quotas([ClientQuota({"user": "ANONYMOUS"}, {"consumer_byte_rate": 1})])
        server = it.leader_node.server
        assert server is not None and server.components.tiering is not None
        with suppress(KafkaError):  # the quota makes it time out
            await read_old_records(it)
        assert server.components.kafka_context.quotas.download_wait_ms("ANONYMOUS", "") > 0
        assert len(server.components.tiering.downloads._downloads) <= 1

        await it.admin.alter_client_quotas([ClientQuota({"user": "ANONYMOUS"}, {"consumer_byte_rate": 1e9})])
        assert await it.read() == list(range(30))

    with_topic(scenario, brokers=1)


@pytest.mark.work_for_users("Downloading from the bucket")
@pytest.mark.parametrize("api", ["list_offsets", "fetch"])
def test_downloads_for_a_kafka_client_count_for_its_user_and_client_id(api: str) -> None:
    version = 7

    async def read_old_records(it: Tiered, context: RequestContext) -> None:
        if api == "list_offsets":
            topic = {"name": "t", "partitions": [{"timestamp": it.time_of(0)}]}
            await list_offsets.handle(request_of(api, version, replica_id=-1, topics=[topic]), context)
        else:
            topic = {"topic": "t", "partitions": [{"fetch_offset": 0, "partition_max_bytes": 1_000}]}
            request = request_of(api, version, replica_id=-1, topics=[topic])
            frame = io.BytesIO()
            entity_writer(type(request))(frame, request)
            fetch.handle(bytearray(frame.getvalue()), 0, context)

    async def scenario(it: Tiered) -> None:
        await it.write(30)
        await it.admin.alter_client_quotas(
            [ClientQuota({"user": "ann", "client-id": "old"}, {"consumer_byte_rate": 1})]
        )
        server = it.leader_node.server
        assert server is not None
        broker = server.components.kafka_context
        context = RequestContext(broker, ClientIdentity("User:ann"), version, "old", "/10.0.0.1")
        assert broker.quotas.download_wait_ms("ann", "old") == 0
        await read_old_records(it, context)
        await it.world.until(lambda: broker.quotas.download_wait_ms("ann", "old") > 0, "the download is charged")

    with_topic(scenario, brokers=1)
