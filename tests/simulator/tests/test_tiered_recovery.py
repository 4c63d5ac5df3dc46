"""After `klamm recover`, the metadata may know less than the bucket has, until the leader has listed its objects."""

import asyncio

import pytest
from klamm.broker.bucket.objects import Name
from klamm.broker.bucket.store import BucketError, Listed
from klamm.proto.errors import KafkaTimeoutError
from klamm.proto.problems_pb2 import ProblemKind
from klamm.proto.records.batch import Buffer
from simulator.damage.lost_quorum import metadata_copies, recover_from_copies
from simulator.machine.bucket import SimulatedBucket
from simulator.worlds.bucket_backup import Cluster, numbered, run
from simulator.worlds.tiered_topic import KEPT, TIERED, T, Tiered, with_topic

NOT_TIERED = {"segment.bytes": "1000"}


async def forget_uploads(it: Tiered, new_settings: dict[str, str] | None = None) -> None:
    """Writes 30 records with two producers. A recovery then forgets `new_settings` and the uploads of the last 20.

    The bucket stays down, so the leader cannot find the forgotten objects yet.
    """
    await it.write(10)
    old_copies = metadata_copies(it.world)
    if new_settings:
        await it.configure(dict(new_settings))
    await it.write(20)
    replica = it.leader
    uploaded_below = replica.bucket.record.end_offset
    it.world.bucket.is_down = True
    recover_from_copies(it.world, old_copies)
    await it.world.until(lambda: replica.bucket.record.end_offset < uploaded_below, "the broker has the old metadata")
    await it.world.until(lambda: replica.leader is not None, "the broker leads again")


@pytest.mark.rules("B11")
def test_forgotten_uploads_are_reported_as_behind_and_not_as_lost() -> None:
    async def scenario(it: Tiered) -> None:
        await forget_uploads(it)
        assert it.leader.bucket.record.end_offset < it.leader.log.log_start_offset
        await it.world.until(lambda: ProblemKind.UPLOADS_BEHIND in it.problems(), "the status shows the outage")
        assert ProblemKind.BUCKET_DAMAGED not in it.problems()

        it.world.bucket.is_down = False
        await it.world.until(lambda: not it.problems(), "the objects are found")
        assert await it.read() == list(range(30))

    with_topic(scenario, brokers=1)


@pytest.mark.rules("17")
@pytest.mark.parametrize("forgets_tiering", [False, True])
def test_a_new_replica_knows_the_producers_of_forgotten_uploads(forgets_tiering: bool) -> None:
    async def scenario(it: Tiered) -> None:
        await forget_uploads(it, TIERED if forgets_tiering else None)
        leader = it.leader
        assert leader.bucket.record.end_offset < leader.log.log_start_offset

        node = it.world.add_broker()
        node.start()
        await it.world.until(lambda: node.serving, "the new broker serves")
        await it.admin.alter_partition_reassignments({T: [1, node.broker_id]})
        await it.world.until(lambda: leader.replication_factor == 2, "the new replica is in sync")
        producers = it.replica(node).log.derived.producers
        assert len(producers) == 2
        assert producers.encode() == leader.log.derived.producers.encode()

    with_topic(scenario, NOT_TIERED if forgets_tiering else TIERED, brokers=1)


@pytest.mark.rules("B5")
def test_no_records_are_deleted_while_it_is_unknown_whether_their_topic_is_tiered() -> None:
    async def scenario(it: Tiered) -> None:
        await forget_uploads(it, KEPT)
        assert not it.leader.config.tiered
        with pytest.raises(KafkaTimeoutError):  # it would leave a gap between the objects and the disk
            await it.admin.delete_records({T: 29}, timeout_ms=3_000)
        assert it.leader.log.log_start_offset == 0

        it.world.bucket.is_down = False
        await it.configure({**KEPT, "retention.ms": "-1"})
        await it.admin.delete_records({T: 29})
        assert await it.read() == [29]

    with_topic(scenario, NOT_TIERED, brokers=1)


@pytest.mark.rules("B5", "B6")
@pytest.mark.mutant("sweep_ignores_recoveries")
def test_a_sweep_spares_an_abandoned_upload_that_a_recovery_has_adopted(monkeypatch: pytest.MonkeyPatch) -> None:
    """Two attempts have the same records and generation. The restore points from before the recovery list the other."""
    monkeypatch.setattr("klamm.broker.tiering.restore_points.FULL_EVERY_MS", 1)
    monkeypatch.setattr("klamm.broker.tiering.sweep._SWEEP_MS_MAX", 1_000)
    abandoned: list[str] = []

    def abandoned_last(candidate: tuple[Name, Listed]) -> bool:
        _, listed = candidate
        return listed.key in abandoned

    monkeypatch.setattr("klamm.broker.tiering.stored_objects._upload_order", abandoned_last)  # chance decides otherwise

    async def scenario(it: Cluster) -> None:
        async def lose_first_response(key: str, data: Buffer) -> None:
            await SimulatedBucket.put(it.bucket, key, data)
            if Name.of(key) and not abandoned:
                abandoned.append(key)
                raise BucketError("no answer in time")

        await it.create({"remote.storage.enable": "true", "local.retention.ms": "1", "retention.ms": "-1"})
        await asyncio.sleep(5)
        old_copies = metadata_copies(it.world)
        monkeypatch.setattr(it.bucket, "put", lose_first_response)
        await it.write(range(1))
        await asyncio.sleep(5)
        await it.back_up()
        await asyncio.sleep(10)

        recover_from_copies(it.world, old_copies)
        await asyncio.sleep(20)
        await it.back_up()
        await asyncio.sleep(120)
        assert [key for key in it.bucket.objects if Name.of(key)] == abandoned
        assert await it.values() == numbered(range(1))

    run(scenario, retention_ms=40_000)


@pytest.mark.rules("B6")
@pytest.mark.parametrize("is_deletion_forgotten", [False, True])
def test_a_topic_deleted_before_a_recovery_leaves_the_bucket_unless_it_is_back(
    is_deletion_forgotten: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Only the restore points from before the recovery say that the topic was deleted."""
    monkeypatch.setattr("klamm.broker.tiering.restore_points.FULL_EVERY_MS", 1)
    monkeypatch.setattr("klamm.broker.tiering.sweep._SWEEP_MS_MAX", 1_000)

    async def scenario(it: Cluster) -> None:
        await it.create({"remote.storage.enable": "true", "local.retention.ms": "1", "retention.ms": "-1"})
        await it.write(range(1))
        await asyncio.sleep(15)
        await it.back_up()
        [key] = filter(Name.of, it.bucket.objects)
        old_copies = metadata_copies(it.world)
        await it.admin(lambda admin: admin.delete_topics(["t"]))
        await it.back_up()
        await asyncio.sleep(15)
        assert key in it.bucket.objects

        broker = it.world.brokers[1]
        broker.kill()
        recover_from_copies(it.world, old_copies if is_deletion_forgotten else metadata_copies(it.world))
        broker.start()
        await asyncio.sleep(120)
        assert (key in it.bucket.objects) is is_deletion_forgotten

    run(scenario, retention_ms=40_000)


@pytest.mark.rules("B2")
def test_a_compacted_partition_adopts_objects_that_its_damaged_disk_cannot_replace() -> None:
    async def scenario(it: Tiered) -> None:
        await asyncio.sleep(5)  # until the broker's copy of the metadata has the topic
        old_copies = metadata_copies(it.world)
        await it.write(8)
        keys = it.object_keys()
        it.damage_batch(it.leader_node, 0)
        replica = it.leader

        recover_from_copies(it.world, old_copies)
        await it.world.until(lambda: not replica.bucket.record.newest, "the broker has the old metadata")
        await it.world.until(lambda: bool(replica.bucket.record.newest), "objects are listed again")
        assert [entry.key for entry in replica.bucket.record.newest] == keys

    with_topic(scenario, {"cleanup.policy": "compact", "min.compaction.lag.ms": str(2**60), **NOT_TIERED}, brokers=1)
