"""Clusters that were restored from one another share a bucket, and destroy nothing that another needs (rule B13)."""

import asyncio
import time
from typing import Any

import pytest
from klamm.broker.bucket.round_objects import OWNS, encode, restore_point_names
from klamm.client import ConfigResource
from klamm.cluster.features import METADATA_VERSION
from klamm.cluster.records import cluster_record
from klamm.controller.recovery.plan import RecoveryError
from klamm.deploy.node.lineage import take_over
from klamm.proto.errors import PolicyViolationError
from klamm.proto.problems_pb2 import ProblemKind
from klamm.proto.rounds_pb2 import Round
from simulator.worlds.bucket_backup import Cluster, numbered, run
from simulator.worlds.restore import empty_cluster, machine_of, restore_points_of, start
from simulator.worlds.tiered_topic import TIERED, T

NO_UPLOADS = {"remote.log.copy.disable": "true", "local.retention.bytes": "-2"}


def id_of(cluster: Cluster) -> str:
    return restore_points_of(cluster.world)._bucket.prefix.removesuffix("/")


def keys_under(cluster: Cluster, prefix: str) -> list[str]:
    return [key for key in cluster.bucket.objects if key.startswith(prefix)]


async def write_history(cluster: Cluster) -> None:
    await cluster.create(TIERED)
    await cluster.write(range(30))
    await asyncio.sleep(12)


async def delete_topic(cluster: Cluster) -> None:
    await cluster.admin(lambda admin: admin.delete_topics(["t"]))


async def replace(cluster: Cluster, **arguments: Any) -> Cluster:
    successor = cluster.lose()
    restored = await machine_of(successor.world).restore(**arguments)
    await take_over(cluster.bucket, restored.plan.cluster_id)
    await start(successor.world)
    return successor


async def restore_beside(cluster: Cluster) -> Cluster:
    copy = Cluster(empty_cluster(cluster.world, 7, range(7, 8)))
    await machine_of(copy.world).restore()
    await start(copy.world)
    return copy


@pytest.mark.rules("B13")
@pytest.mark.job("recovery", keep=1)
@pytest.mark.parametrize("first_try", ["too late", "too early"])
def test_a_take_over_leaves_time_for_a_second_try(first_try: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("klamm.broker.tiering.restore_points.FULL_EVERY_MS", 0)

    async def scenario(first: Cluster) -> None:
        early_ms = time.time_ns() // 1_000_000
        await write_history(first)
        wanted_ms = time.time_ns() // 1_000_000
        await delete_topic(first)
        await first.back_up()
        second = await replace(first, at_ms=early_ms if first_try == "too early" else None)
        await asyncio.sleep(20)

        third = await replace(second, at_ms=wanted_ms)
        await asyncio.sleep(65)
        assert {name.cluster_id for name in restore_point_names(third.bucket.objects)} == {id_of(third)}
        assert await third.values() == numbered(range(30))

    run(scenario, retention_ms=30_000)


@pytest.mark.rules("B13")
@pytest.mark.job("recovery", keep=1)
@pytest.mark.parametrize("then", ["nothing", "the original is replaced", "the copy is replaced"])
def test_history_stays_for_as_long_as_a_restored_cluster_needs_it(then: str) -> None:
    async def scenario(original: Cluster) -> None:
        await write_history(original)
        history = f"{id_of(original)}/logs/"
        copy = await restore_beside(original)
        await asyncio.sleep(5)
        if then == "the original is replaced":
            original = await replace(original, cluster_id=id_of(original))
        elif then == "the copy is replaced":
            copy = await replace(copy, cluster_id=id_of(copy))
        keys = keys_under(copy, history)
        await delete_topic(original)
        await asyncio.sleep(15)
        assert keys_under(copy, history) == keys
        assert await copy.values() == numbered(range(30))
        (notice,) = original.problems(ProblemKind.HISTORY_PINNED)
        assert id_of(copy) in notice.message

        await copy.admin(lambda admin: admin.delete_records({T: 12}))
        await asyncio.sleep(15)
        assert 0 < len(keys_under(copy, history)) < len(keys)
        await delete_topic(copy)
        await asyncio.sleep(15)
        assert not keys_under(copy, history)
        assert not original.problems(ProblemKind.HISTORY_PINNED)

    run(scenario, retention_ms=0)


@pytest.mark.rules("B6", "B13")
def test_a_copy_with_a_newer_version_keeps_its_history_and_does_not_stop_the_sweep() -> None:
    async def scenario(original: Cluster) -> None:
        await write_history(original)
        history = f"{id_of(original)}/logs/"
        objects = original.bucket.objects
        copy = await restore_beside(original)
        await copy.back_up()
        copy_id = id_of(copy)
        copy.lose()
        for name in restore_point_names(keys_under(original, f"{copy_id}/")):
            newer = Round(records=[cluster_record(copy_id, metadata_version=METADATA_VERSION + 1)])
            objects[name.key] = encode(newer)
        inherited_keys = keys_under(original, history)

        await original.write(range(30, 60))
        await asyncio.sleep(12)
        assert len(keys_under(original, history)) > len(inherited_keys)
        await delete_topic(original)
        await asyncio.sleep(15)
        assert keys_under(original, history) == inherited_keys

    run(scenario, retention_ms=0)


@pytest.mark.job("recovery")
def test_the_first_cluster_can_be_taken_over_after_two_restores() -> None:
    async def scenario(first: Cluster) -> None:
        await write_history(first)
        first_id = id_of(first)
        second = await first.restored()
        await asyncio.sleep(5)
        third = await replace(second, cluster_id=id_of(second))
        await asyncio.sleep(5)
        assert await take_over(third.bucket, id_of(third)) == [first_id]
        with pytest.raises(RecoveryError, match="descends"):
            await take_over(third.bucket, id_of(third), old_id="unrelated")

        assert await take_over(third.bucket, id_of(third), old_id=first_id) == []
        await asyncio.sleep(5)
        assert await third.values() == numbered(range(30))
        await delete_topic(third)
        await asyncio.sleep(15)
        assert keys_under(third, first_id) == [f"{first_id}/replaced"]

    run(scenario, retention_ms=0)


@pytest.mark.rules("B13")
def test_a_cluster_that_wakes_after_a_take_over_refuses_writes_and_leaves_the_bucket_alone() -> None:
    async def scenario(old: Cluster) -> None:
        await old.create()
        await old.write(range(3))
        await old.back_up()
        old_id = id_of(old)
        await replace(old)
        keys = keys_under(old, old_id)

        await start(old.world)
        with pytest.raises(PolicyViolationError, match="replaced"):
            await old.write(range(3, 4))
        await asyncio.sleep(12)
        assert keys_under(old, old_id) == keys
        old.bucket.is_down = True
        await asyncio.sleep(10)
        (problem,) = old.problems(ProblemKind.BUCKET_UNAVAILABLE)
        assert "replaced" in problem.message
        assert await old.values() == numbered(range(3))

    run(scenario)


@pytest.mark.job("recovery")
def test_a_tiered_topic_can_be_left_out_of_a_second_restore() -> None:
    async def scenario(first: Cluster) -> None:
        await write_history(first)
        await first.admin(lambda admin: admin.alter_configs([ConfigResource("TOPIC", "t", NO_UPLOADS)]))
        await first.back_up()
        second = await replace(first)
        await asyncio.sleep(5)
        await second.back_up()
        third = await replace(second, left_out=["t"])
        await third.write(range(30, 31))
        values = await third.values()
        assert values[0] == 0
        assert values[third.restored_end()] == 30

    run(scenario)


def test_the_old_restore_points_stay_if_the_time_of_the_take_over_is_unknown() -> None:
    async def scenario(first: Cluster) -> None:
        await write_history(first)
        first_id = id_of(first)
        second = await replace(first)
        await second.bucket.put(f"{id_of(second)}/{OWNS}{first_id}", b"")
        keys = keys_under(second, first_id)
        assert restore_point_names(keys)

        await asyncio.sleep(65)
        assert keys_under(second, first_id) == keys

    run(scenario, retention_ms=30_000)
