"""The small objects of a quiet partition are merged, and nothing is lost on the way (rule B15)."""

import asyncio
from random import Random
from typing import Final, cast
from unittest.mock import patch

import pytest
from klamm.broker.bucket.objects import Name
from klamm.broker.bucket.rehearsal_store import RehearsalStore
from klamm.broker.bucket.round_objects import restore_point_names
from klamm.broker.bucket.store import BucketError
from klamm.broker.tiering.pins import Pins
from klamm.broker.tiering.sweep import sweep
from klamm.client import AsyncProducer
from klamm.cluster.features import FIRST_METADATA_VERSION, MERGED_OBJECTS_VERSION
from klamm.proto.problems_pb2 import ProblemKind
from klamm.proto.records.batch import Buffer
from simulator.damage.lost_quorum import recover, recover_from_brokers
from simulator.machine.bucket import SimulatedBucket
from simulator.worlds.bucket_backup import Cluster, numbered, run
from simulator.worlds.cluster import Node
from simulator.worlds.restore import empty_cluster, machine_of, start
from simulator.worlds.tiered_topic import Tiered, with_topic

pytestmark = pytest.mark.job("recovery")

# Each record is uploaded at once, and then leaves the disk.
QUIET: Final = {"remote.storage.enable": "true", "local.retention.ms": "1", "retention.ms": "-1"}


def listed_ranges(it: Tiered) -> list[tuple[int, int]]:
    """Returns the first offset and the end offset of each object that the partition lists."""
    history = it.leader.bucket.history
    assert history is not None
    return [(entry.base_offset, entry.blocks[-1].end_offset) for entry in history.object_list().objects]


async def wait_for_upload(it: Tiered) -> None:
    await it.world.until(lambda: it.leader.bucket.record.end_offset == it.leader.log.log_end_offset, "an upload")


async def upload_one_by_one(it: Tiered, count: int) -> None:
    for _ in range(count):
        await it.write(1, settles=False)
        await wait_for_upload(it)


@pytest.mark.job("simulator")
@pytest.mark.rules("B15")
@pytest.mark.parametrize("settings", [QUIET, {}, {"cleanup.policy": "compact"}], ids=["tiered", "plain", "compacted"])
def test_small_uploads_leave_few_objects(settings: dict[str, str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("klamm.broker.tiering.rules.WAIT_MS_MAX", 1)

    async def scenario(it: Tiered) -> None:
        await upload_one_by_one(it, 11)
        assert listed_ranges(it) == [(0, 8), (8, 10), (10, 11)]
        assert len(it.object_keys()) == 11, "restore points still need the replaced objects"
        if settings is QUIET:
            await it.world.until(lambda: it.leader.log.log_start_offset == 11, "the records have left the disk")
        assert await it.read() == list(range(11))
        assert [await it.offset(it.time_of(number)) for number in (3, 10)] == [3, 7]

    with_topic(scenario, settings, brokers=1)


@pytest.mark.rules("B15")
@pytest.mark.mutant("merge_before_the_upgrade")
def test_nothing_is_merged_while_the_cluster_can_be_rolled_back(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("klamm.controller.active_controller.METADATA_VERSION", FIRST_METADATA_VERSION)

    async def scenario(it: Tiered) -> None:
        await upload_one_by_one(it, 3)
        assert listed_ranges(it) == [(0, 1), (1, 2), (2, 3)]

        await it.admin.update_features(MERGED_OBJECTS_VERSION)
        await upload_one_by_one(it, 1)
        assert listed_ranges(it) == [(0, 4)]
        assert await it.read() == list(range(4))

    with_topic(scenario, QUIET, brokers=1)


@pytest.mark.rules("B7", "B15")
@pytest.mark.mutant("merge_forgets_earlier_aborts")
def test_a_merged_object_keeps_its_aborted_transactions_and_leader_epochs() -> None:
    async def scenario(it: Tiered) -> None:
        for number in range(4):
            if number == 2:
                await it.change_leader()
            async with AsyncProducer(bootstrap_servers=it.world.bootstrap_servers, transactional_id="x") as producer:
                await producer.begin_transaction()
                await producer.send_and_wait("t", b"%0100d" % number)
                await (producer.commit_transaction() if number % 2 else producer.abort_transaction())
            await asyncio.sleep(4)

        assert listed_ranges(it) == [(0, 8)] and it.leader.log.log_start_offset == 8
        [merged] = it.leader.bucket.record.newest
        assert [(block.leader_epoch > 0, block.end_offset) for block in merged.blocks] == [(False, 4), (True, 8)]
        for max_bytes in (1, 100_000):
            assert await it.read(isolation_level="read_committed", max_partition_fetch_bytes=max_bytes) == [1, 3]

    with_topic(scenario, QUIET, brokers=1)


@pytest.mark.rules("B2", "B15")
@pytest.mark.mutant("merge_trusts_its_download")
def test_a_damaged_object_is_reported_and_does_not_stop_uploads_or_later_merges() -> None:
    async def scenario(it: Tiered) -> None:
        await upload_one_by_one(it, 1)
        await it.world.until(lambda: it.leader.log.log_start_offset == 1, "the record has left the disk")
        objects = it.world.bucket.objects
        [key] = it.object_keys()
        objects[key] = objects[key].replace(b"%0100d" % 0, b"%0100d" % 9)

        await upload_one_by_one(it, 4)
        assert listed_ranges(it) == [(0, 1), (1, 5)]
        assert ProblemKind.BUCKET_DAMAGED in it.problems()

    with_topic(scenario, QUIET, brokers=1)


@pytest.mark.rules("B15")
def test_deleted_records_are_not_uploaded_again() -> None:
    async def scenario(it: Tiered) -> None:
        await upload_one_by_one(it, 2)
        await it.admin.delete_records({("t", 0): 1})
        await upload_one_by_one(it, 2)
        assert listed_ranges(it) == [(0, 2), (2, 4)]

    with_topic(scenario, QUIET, brokers=1)


@pytest.mark.rules("B6", "B15")
def test_records_that_compaction_has_seen_are_not_merged(monkeypatch: pytest.MonkeyPatch) -> None:
    """A merged object is new, so the removed records in it would stay for another remote.log.backup.retention.ms."""
    monkeypatch.setattr("klamm.broker.tiering.rules.WAIT_MS_MAX", 1)

    async def scenario(it: Tiered) -> None:
        await upload_one_by_one(it, 1)
        with patch.object(it.leader.log.compaction, "cleaned_to", 1):
            await upload_one_by_one(it, 1)
        assert listed_ranges(it) == [(0, 1), (1, 2)]

    with_topic(scenario, {"cleanup.policy": "compact"}, brokers=1)


@pytest.mark.rules("B1", "B15")
@pytest.mark.parametrize("call_count", [1, 2, 3], ids=["download", "put", "read back"])
def test_a_kill_during_a_merge_loses_nothing(call_count: int) -> None:
    async def scenario(it: Tiered) -> None:
        await upload_one_by_one(it, 1)
        await it.world.until(lambda: it.leader.log.log_start_offset == 1, "the record has left the disk")
        node = it.leader_node
        keys = []

        def kill_at_the_call(_: str, key: str) -> None:
            if Name.of(key):
                keys.append(key)
                if len(keys) == call_count:
                    it.world.loop.call_later(it.world.bucket.delay_s / 4, node.kill)

        it.world.bucket.on_call = kill_at_the_call
        await it.write(1, settles=False)
        await it.world.until(lambda: not node.running, "the kill")
        node.start()
        await asyncio.sleep(15)
        assert listed_ranges(it) == [(0, 2)] and it.leader.log.log_start_offset == 2
        assert await it.read() == [0, 1] and not it.problems()

    with_topic(scenario, QUIET, brokers=1)


@pytest.mark.rules("B3", "B6", "B14", "B15")
@pytest.mark.parametrize("may_delete", [True, False])
def test_each_restore_point_outlasts_the_merges_after_it(may_delete: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("klamm.broker.tiering.restore_points.FULL_EVERY_MS", 1)
    monkeypatch.setattr("klamm.broker.tiering.sweep._SWEEP_MS_MAX", 1_000)

    async def scenario(it: Cluster) -> None:
        async def put_once(key: str, data: Buffer) -> None:
            assert key not in it.bucket.objects
            await SimulatedBucket.put(it.bucket, key, data)

        async def refuse(key: str) -> None:
            raise BucketError(f"{key} is locked")

        def ranges_in_bucket() -> list[tuple[int, int]]:
            names = [name for key in it.bucket.objects if (name := Name.of(key))]
            return sorted((name.base_offset, name.end_offset) for name in names)

        monkeypatch.setattr(it.bucket, "put", put_once)
        if not may_delete:
            monkeypatch.setattr(it.bucket, "delete", refuse)
        await it.create(QUIET)
        times_ms = []
        for number in range(4):
            await it.write(range(number, number + 1))
            await asyncio.sleep(3)
            await it.back_up()
            times_ms.append(max(name.time_ms for name in restore_point_names(list(it.bucket.objects))))
        await asyncio.sleep(3)
        every_range = [(0, 1), (0, 2), (0, 4), (2, 3)]
        assert ranges_in_bucket() == every_range

        for count, time_ms in enumerate(times_ms, 1):
            other = Cluster(empty_cluster(it.world, 10 + count, range(10 + count, 11 + count)))
            other.bucket = other.world.bucket = SimulatedBucket()  # a copy, so that no pin keeps the original's objects
            other.bucket.objects = dict(it.bucket.objects)
            await machine_of(other.world).restore(at_ms=time_ms)
            await start(other.world)
            assert await other.values() == numbered(range(count))
            other.lose()

        await asyncio.sleep(60)
        assert ranges_in_bucket() == ([(0, 4)] if may_delete else every_range)
        assert await (await it.restored()).values() == numbered(range(4))

    run(scenario, retention_ms=40_000)


@pytest.mark.rules("B13", "B15")
@pytest.mark.mutant("rehearsal_copies_nothing")
@pytest.mark.parametrize("is_rehearsal", [True, False])
def test_a_restored_cluster_keeps_the_history_that_the_original_merges(
    is_rehearsal: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("klamm.broker.tiering.restore_points.FULL_EVERY_MS", 1)
    monkeypatch.setattr("klamm.broker.tiering.sweep._SWEEP_MS_MAX", 1_000)

    async def scenario(it: Cluster) -> None:
        await it.create(QUIET)
        for number in range(7):  # this leaves three objects, which is one more than the metadata name
            await it.write(range(number, number + 1))
            await asyncio.sleep(3)
        await it.back_up()

        other = Cluster(empty_cluster(it.world, 10, range(10, 11)))
        if is_rehearsal:
            other.world.bucket = cast(SimulatedBucket, RehearsalStore(it.bucket, SimulatedBucket()))
        await machine_of(other.world).restore()

        await it.write(range(7, 8))
        await asyncio.sleep(60)
        ranges = {(name.base_offset, name.end_offset) for key in it.bucket.objects if (name := Name.of(key))}
        assert (0, 8) in ranges and ((0, 4) in ranges) is not is_rehearsal, "only a pin keeps the replaced objects"

        with patch("klamm.broker.bucket.bucket.open_store", lambda *_: other.world.bucket):
            await start(other.world)
        await asyncio.sleep(120)  # long enough to look for missing objects
        assert not other.problems(ProblemKind.BUCKET_DAMAGED)
        assert await other.values() == numbered(range(7))

    run(scenario, retention_ms=10_000)


@pytest.mark.rules("B11", "B15")
def test_a_lost_merged_object_costs_only_the_records_that_have_left_the_disk() -> None:
    async def scenario(it: Tiered) -> None:
        await upload_one_by_one(it, 1)
        await it.world.until(lambda: it.leader.log.log_start_offset == 1, "the record has left the disk")
        await it.configure({"local.retention.ms": "-1", "segment.ms": "1000"})
        await upload_one_by_one(it, 1)
        [merged] = it.leader.bucket.record.newest
        del it.world.bucket.objects[merged.key]
        await it.world.until(lambda: ProblemKind.BUCKET_DAMAGED in it.problems(), "the loss is found", 600)

        [problem] = Cluster(it.world).problems(ProblemKind.BUCKET_DAMAGED)
        await it.admin.delete_records({("t", 0): problem.end_offset})  # as the problem advises
        await it.world.until(lambda: not it.problems(), "a repair", 600)
        assert listed_ranges(it) == [(1, 2)] and await it.read() == [1]

    with_topic(scenario, QUIET, brokers=1)


@pytest.mark.rules("B5", "B6", "B15")
@pytest.mark.mutant("recovery_forgets_a_merged_front")
@pytest.mark.parametrize("is_swept_first", [True, False])
@pytest.mark.parametrize(("known_count", "is_tiered"), [(3, True), (11, True), (3, False)])
def test_a_recovery_from_a_stale_broker_keeps_its_history(
    known_count: int, is_tiered: bool, is_swept_first: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The survivor knows only objects that were replaced, and its log ends within the object that replaced them."""
    monkeypatch.setattr("klamm.broker.tiering.rules.WAIT_MS_MAX", 1)

    async def scenario(it: Tiered) -> None:
        await upload_one_by_one(it, known_count)
        await asyncio.sleep(60)
        lost = it.leader_node
        [survivor] = [node for node in it.world.brokers.values() if node is not lost]
        assert it.replica(survivor).log.log_start_offset == (known_count if is_tiered else 0)
        survivor.kill()
        await asyncio.sleep(15)
        await upload_one_by_one(it, 1)
        assert listed_ranges(it)[-1] == (known_count - 3, known_count + 1)
        assert lost.server is not None
        horizon = lost.server.components.replica_manager.partitions.image

        async def delete_replaced_objects() -> None:
            server = it.leader_node.server
            assert server is not None and server.components.tiering is not None
            assert await sweep(server.components.tiering.bucket, horizon, Pins(), lambda: horizon)

        if is_swept_first:
            await delete_replaced_objects()
        lost.kill()
        del it.world.brokers[lost.broker_id]
        recover_from_brokers(it.world, Random(0))
        survivor.start()
        await asyncio.sleep(60)
        if not is_swept_first:
            await delete_replaced_objects()  # by a broker that has not yet learned of the recovery

        listed_keys = {entry.key for entry in it.leader.bucket.record.newest}
        assert listed_keys and listed_keys <= set(it.object_keys())
        assert await it.read() == list(range(known_count))
        await upload_one_by_one(it, 1)
        await asyncio.sleep(15)
        assert await it.read() == [*range(known_count), known_count + 1]
        assert ProblemKind.BUCKET_DAMAGED not in it.problems()

    with_topic(scenario, {**(QUIET if is_tiered else {}), "min.insync.replicas": "1"}, brokers=2)


async def write_one_by_one(it: Cluster, numbers: range) -> None:
    for number in numbers:
        await it.write(range(number, number + 1))
        await asyncio.sleep(3)


async def recover_from_folders(it: Cluster, copies: dict[Node, dict[str, bytes]]) -> None:
    """Puts old files back on the disks of all nodes, runs `klamm recover`, and starts the nodes."""
    for node, files in copies.items():
        node.kill()
        for path in node.disk.contents() | files:
            node.disk.overwrite(path, files.get(path))
    it.world.damage.is_quorum_lost = True
    recover(it.world, Random(0))
    await start(it.world)


@pytest.mark.rules("B15")
def test_an_old_copy_of_all_folders_gets_its_history_back_with_a_recovery(monkeypatch: pytest.MonkeyPatch) -> None:
    """The copy lists objects that were merged and deleted after it was taken."""
    monkeypatch.setattr("klamm.broker.tiering.restore_points.FULL_EVERY_MS", 1)
    monkeypatch.setattr("klamm.broker.tiering.sweep._SWEEP_MS_MAX", 1_000)

    async def scenario(it: Cluster) -> None:
        await it.create(QUIET)
        await write_one_by_one(it, range(3))
        await asyncio.sleep(15)
        copies = {node: node.disk.contents() for node in it.world.nodes}
        copied_keys = set(filter(Name.of, it.bucket.objects))
        await write_one_by_one(it, range(3, 5))
        await asyncio.sleep(60)
        assert not copied_keys & it.bucket.objects.keys()

        await recover_from_folders(it, copies)
        await asyncio.sleep(15)
        assert not it.problems(ProblemKind.BUCKET_DAMAGED)
        assert await it.values() == numbered(range(3))
        await write_one_by_one(it, range(3, 6))
        await asyncio.sleep(60)
        assert await it.values() == numbered(range(6))
        assert await (await it.restored()).values() == numbered(range(6))

    run(scenario, retention_ms=10_000)


@pytest.mark.parametrize("merges", [True, False])
def test_the_same_copy_of_all_folders_can_be_recovered_twice(merges: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    """The bucket has the restore points and objects of the first recovery, of which the second one knows nothing."""
    monkeypatch.setattr("klamm.broker.tiering.restore_points.FULL_EVERY_MS", 1)
    monkeypatch.setattr("klamm.broker.tiering.sweep._SWEEP_MS_MAX", 1_000)
    if not merges:
        monkeypatch.setattr("klamm.broker.tiering.uploader.MERGED_OBJECTS_VERSION", 99)

    async def scenario(it: Cluster) -> None:
        await it.create(QUIET)
        await write_one_by_one(it, range(3))
        await asyncio.sleep(15)
        copies = {node: node.disk.contents() for node in it.world.nodes}
        for count in (7, 20):
            await recover_from_folders(it, copies)
            await write_one_by_one(it, range(3, count))
            await asyncio.sleep(30)
            assert not it.problems(ProblemKind.BUCKET_DAMAGED)
            assert await it.values() == numbered(range(count))
        assert await (await it.restored()).values() == numbered(range(20))

    run(scenario, retention_ms=10_000)


def test_a_second_recovery_does_not_take_the_records_of_the_first_for_its_own() -> None:
    """Both write other records at the same offsets, so only the leader epoch tells their objects apart."""

    async def scenario(it: Cluster) -> None:
        await it.create(QUIET)
        await write_one_by_one(it, range(3))
        await asyncio.sleep(15)
        copies = {node: node.disk.contents() for node in it.world.nodes}
        await recover_from_folders(it, copies)
        await write_one_by_one(it, range(103, 106))

        it.bucket.is_down = True  # so that the records arrive before the leader looks for objects to adopt
        await recover_from_folders(it, copies)
        await write_one_by_one(it, range(3, 6))
        it.bucket.heal()
        await asyncio.sleep(60)
        assert await it.values() == numbered(range(6))

    run(scenario)
