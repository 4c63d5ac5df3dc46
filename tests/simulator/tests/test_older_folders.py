"""Nodes that start from older copies of their folders leave the bucket alone until `klamm recover`."""

import asyncio
from random import Random
from unittest.mock import AsyncMock, PropertyMock, patch

import pytest
from klamm.broker.bucket.objects import Name
from klamm.broker.bucket.store import BucketError
from klamm.broker.tiering.inventory import Inventory
from klamm.client import AsyncProducer, ConfigResource, NewTopic
from klamm.cluster.image import MetadataImage
from klamm.proto.errors import PolicyViolationError
from klamm.proto.problems_pb2 import ProblemKind
from simulator.damage.lost_quorum import folder_copies, recover_from_brokers, start_from_copies
from simulator.worlds.bucket_backup import Cluster, numbered, run
from simulator.worlds.restore import as_client, restore_points_of
from simulator.worlds.tiered_topic import T

QUIET = {"remote.storage.enable": "true", "local.retention.ms": "1", "retention.ms": "-1"}
SMALL_SEGMENTS = {"segment.bytes": "1000", "retention.ms": "-1"}


async def wait_for_broker(cluster: Cluster) -> None:
    await cluster.world.until(lambda: cluster.world.brokers[1].serving, "the broker serves")


async def restart(cluster: Cluster) -> None:
    for node in cluster.world.nodes:
        node.kill()
    cluster.world.start()
    await wait_for_broker(cluster)


async def write_slowly(cluster: Cluster, numbers: range) -> None:
    """Leaves time to upload each record, and to merge it with the earlier ones."""
    for number in numbers:
        await cluster.write(range(number, number + 1))
        await asyncio.sleep(3)
    await cluster.back_up()
    await asyncio.sleep(3)


async def recover(cluster: Cluster) -> None:
    recover_from_brokers(cluster.world, Random(0))
    await asyncio.sleep(30)
    assert not cluster.problems(ProblemKind.BUCKET_AHEAD)


@pytest.mark.rules("B6")
@pytest.mark.job("recovery")
@pytest.mark.parametrize("lost_count", [0, 6])
def test_the_bucket_is_left_alone_until_the_recovery(lost_count: int) -> None:
    """With no lost record, the first start already moves the end of the metadata past the last restore point."""

    async def scenario(cluster: Cluster) -> None:
        await cluster.create(QUIET)
        await write_slowly(cluster, range(2))
        copies = folder_copies(cluster.world)
        await cluster.create(name="newer")
        await write_slowly(cluster, range(100, 100 + lost_count))
        objects = dict(cluster.bucket.objects)

        start_from_copies(copies)
        await wait_for_broker(cluster)
        for _ in range(3):
            with pytest.raises(PolicyViolationError, match="newer state"):
                await cluster.write(range(1))
            await asyncio.sleep(10)
            [problem] = cluster.problems(ProblemKind.BUCKET_AHEAD)
            assert problem.traits.is_fault
            assert "klamm recover" in problem.message
            assert not cluster.problems(ProblemKind.BUCKET_DAMAGED)
            await restart(cluster)
        assert cluster.bucket.objects == objects

        await recover(cluster)
        await write_slowly(cluster, range(2, 4))
        assert await cluster.values() == numbered(range(4))

    run(scenario, retention_ms=1_000)


@pytest.mark.rules("B6")
@pytest.mark.job("recovery")
def test_older_folders_without_a_marker_put_no_probe() -> None:
    """A recovery can forget the marker."""

    async def scenario(cluster: Cluster) -> None:
        await cluster.create(QUIET)
        await write_slowly(cluster, range(2))
        copies = folder_copies(cluster.world)
        await write_slowly(cluster, range(100, 102))
        objects = dict(cluster.bucket.objects)

        with patch.object(MetadataImage, "bucket_marker", PropertyMock(return_value="")):
            start_from_copies(copies)
            await wait_for_broker(cluster)
            await cluster.world.until(lambda: bool(cluster.problems(ProblemKind.BUCKET_AHEAD)), "the status shows it")
        assert cluster.bucket.objects == objects

    run(scenario, retention_ms=1_000)


@pytest.mark.rules("B2")
@pytest.mark.job("recovery")
def test_records_taken_while_the_bucket_was_down_are_not_replaced_by_those_of_the_lost_history() -> None:
    """Both histories have the same offsets in the same leader epoch."""

    async def scenario(cluster: Cluster) -> None:
        await cluster.create(QUIET)
        await write_slowly(cluster, range(2))
        copies = folder_copies(cluster.world)
        start_from_copies(copies)
        await wait_for_broker(cluster)
        await write_slowly(cluster, range(100, 104))

        cluster.bucket.is_down = True
        start_from_copies(copies)
        await wait_for_broker(cluster)
        await cluster.write(range(2, 8))
        cluster.bucket.is_down = False
        await cluster.world.until(lambda: bool(cluster.problems(ProblemKind.BUCKET_AHEAD)), "the status shows it")

        await recover(cluster)
        assert await cluster.values() == numbered(range(8))

    run(scenario, retention_ms=1_000)


@pytest.mark.rules("B6")
@pytest.mark.job("recovery")
def test_a_running_broker_deletes_nothing_once_it_lists_an_unknown_restore_point() -> None:
    """That is what a machine finds if it resumes from a snapshot of its memory."""

    async def scenario(cluster: Cluster) -> None:
        await cluster.create(QUIET)
        await write_slowly(cluster, range(1))
        last = restore_points_of(cluster.world).last
        assert last is not None
        cluster.bucket.objects[last.name._replace(number=last.name.number + 100).key] = b""
        delete_count = cluster.bucket.calls["delete"]
        await asyncio.sleep(15)
        assert cluster.problems(ProblemKind.BUCKET_AHEAD)
        assert cluster.bucket.calls["delete"] == delete_count

    run(scenario, retention_ms=1_000)


@pytest.mark.rules("B11")
@pytest.mark.job("recovery")
def test_objects_that_the_lost_history_has_merged_are_not_reported_as_lost(monkeypatch: pytest.MonkeyPatch) -> None:
    """The recovered metadata list them until the leader has found the merged object."""
    monkeypatch.setattr("klamm.broker.tiering.tiering._SCRUB_MS", 1_000)

    async def scenario(cluster: Cluster) -> None:
        def refuse_listing(kind: str, key: str) -> None:
            if kind == "list" and "/logs/" in key:
                raise BucketError("slow down")

        await cluster.create(QUIET)
        await write_slowly(cluster, range(2))
        copies = folder_copies(cluster.world)
        merged_keys = set(filter(Name.of, cluster.bucket.objects))
        await write_slowly(cluster, range(100, 106))
        assert merged_keys - cluster.bucket.objects.keys()

        start_from_copies(copies)
        await wait_for_broker(cluster)
        cluster.bucket.on_call = refuse_listing
        await recover(cluster)
        assert not cluster.problems(ProblemKind.BUCKET_DAMAGED)
        cluster.bucket.on_call = lambda *_: None
        assert await cluster.values() == numbered(range(2))

    run(scenario, retention_ms=1_000)


async def write_keys(cluster: Cluster, keys: list[int]) -> None:
    """Writes a record for each key, with the key as its value."""

    async def work() -> None:
        async with AsyncProducer(bootstrap_servers=cluster.world.bootstrap_servers) as producer:
            for key in keys:
                await producer.send_and_wait("t", b"%0100d" % key, key=b"%d" % key)

    await as_client(cluster.world, work())
    await asyncio.sleep(5)


@pytest.mark.rules("B2")
@pytest.mark.job("recovery")
@pytest.mark.parametrize("policy", ["compact", "delete"])
def test_a_backup_keeps_the_record_that_the_lost_history_has_compacted_away(policy: str) -> None:
    """The first object of the lost history lacks only that record, so its last batch matches the log."""

    async def scenario(cluster: Cluster) -> None:
        await cluster.create(SMALL_SEGMENTS | {"cleanup.policy": policy, "min.cleanable.dirty.ratio": "0.01"})
        await write_keys(cluster, list(range(8)))
        await cluster.back_up()
        await asyncio.sleep(3)
        copies = folder_copies(cluster.world)

        resource = ConfigResource("topic", "t", {"cleanup.policy": "compact"})
        await cluster.admin(lambda admin: admin.alter_configs([resource]))
        await write_keys(cluster, [0] * 50)
        await asyncio.sleep(60)
        assert [name.base_offset for name in map(Name.of, cluster.bucket.objects) if name].count(0) > 1

        cluster.bucket.is_down = True
        start_from_copies(copies)
        await wait_for_broker(cluster)
        cluster.bucket.is_down = False
        await recover(cluster)
        await cluster.back_up()
        restored = await cluster.restored()
        assert await restored.values() == numbered(range(8))

    run(scenario)


@pytest.mark.rules("B5", "B6")
@pytest.mark.job("recovery")
@pytest.mark.parametrize("is_swept", [False, True])
@pytest.mark.parametrize(
    "settings",
    [{}, {"remote.storage.enable": "true"}, {"remote.storage.enable": "true", "local.retention.bytes": "1000"}],
    ids=["not tiered", "all on the disk", "part on the disk"],
)
def test_a_recovery_lists_no_objects_that_the_lost_history_has_deleted(
    settings: dict[str, str], is_swept: bool
) -> None:
    """It keeps the records that the disk or the bucket still has, because their deletion may have been a mistake."""

    async def scenario(cluster: Cluster) -> None:
        await cluster.create(SMALL_SEGMENTS | settings)
        await cluster.write(range(13))
        await asyncio.sleep(15)
        await cluster.back_up()
        await asyncio.sleep(3)
        copies = folder_copies(cluster.world)
        old_keys = set(filter(Name.of, cluster.bucket.objects))
        server = cluster.world.brokers[1].server
        assert server is not None
        partition = server.components.replica_manager.partitions.get(*T)
        assert partition is not None
        disk_start = partition.log.log_start_offset
        assert (disk_start > 0) == ("local.retention.bytes" in settings)

        await cluster.write(range(13, 30))
        await cluster.admin(lambda admin: admin.delete_records({T: 30}))
        await cluster.write(range(30, 40))
        await asyncio.sleep(15)
        await cluster.back_up()
        await asyncio.sleep(15)
        assert old_keys.isdisjoint(cluster.bucket.objects) == is_swept

        start_from_copies(copies)
        await wait_for_broker(cluster)
        with patch.object(Inventory, "take", AsyncMock()):  # it would find and repair some of the missing objects
            await recover(cluster)
            await cluster.back_up()
        expected = numbered(range(disk_start if is_swept else 0, 13))
        restored = await cluster.restored()
        assert await asyncio.wait_for(restored.values(), 60) == expected
        assert not restored.problems(ProblemKind.BUCKET_DAMAGED)

    run(scenario, retention_ms=1_000 if is_swept else 86_400_000)


def logs_of(cluster: Cluster, *numbers: int) -> dict:
    brokers = [cluster.world.brokers[number] for number in numbers]
    return {node: files for node, files in folder_copies(cluster.world).items() if node in brokers}


@pytest.mark.rules("B6")
@pytest.mark.job("recovery")
@pytest.mark.parametrize("brokers", [1, 3])
@pytest.mark.parametrize("is_bucket_late", [False, True])
def test_logs_that_went_back_without_their_metadata_are_noticed(brokers: int, is_bucket_late: bool) -> None:
    """With three brokers, the last one goes back, and the first one makes the restore points."""

    async def scenario(cluster: Cluster) -> None:
        await cluster.create({"retention.ms": "-1"}, on=brokers)
        await write_slowly(cluster, range(2))
        copies = logs_of(cluster, brokers)
        await write_slowly(cluster, range(100, 102))

        def has_lost_record() -> bool:
            return any(b"%0100d" % 101 in data for data in cluster.bucket.objects.values())

        cluster.bucket.is_down = is_bucket_late
        start_from_copies(copies)
        await asyncio.sleep(30)
        if is_bucket_late:
            await cluster.write(range(2, 8))
            assert any("older copies" in each.message for each in cluster.problems(ProblemKind.BUCKET_UNAVAILABLE))
            cluster.bucket.is_down = False
        for _ in range(2):
            await asyncio.sleep(60)
            assert cluster.problems(ProblemKind.BUCKET_AHEAD)
            with pytest.raises(PolicyViolationError, match="newer state"):
                await cluster.write(range(1))
            assert has_lost_record()
            await restart(cluster)

        await recover(cluster)
        end = 8 if is_bucket_late else 2
        await write_slowly(cluster, range(end, end + 2))
        assert await cluster.values() == numbered(range(end + 2))

    run(scenario, brokers, retention_ms=1_000)


@pytest.mark.rules("B6")
@pytest.mark.job("recovery")
@pytest.mark.parametrize("cause", ["follower", "no syncs"])
def test_a_shorter_log_need_not_have_gone_back(cause: str) -> None:
    async def scenario(cluster: Cluster) -> None:
        if cause == "follower":
            await cluster.admin(lambda admin: admin.create_topics([NewTopic("t", -1, -1, {0: [1, 2, 3]})]))
        else:
            await cluster.create({"flush.messages": "1000"}, on=3)
        await write_slowly(cluster, range(2))
        copies = logs_of(cluster, 3)
        await write_slowly(cluster, range(2, 4))
        start_from_copies(copies)
        for _ in range(60):
            await asyncio.sleep(1)
            assert not cluster.problems(ProblemKind.BUCKET_AHEAD)
        await write_slowly(cluster, range(4, 5))

    run(scenario, 3)
