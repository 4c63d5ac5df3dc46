"""A store may refuse to delete single objects, or list slowly. The sweep then does what it can, and is reported."""

import asyncio
from collections.abc import AsyncIterator, Callable

import pytest
from klamm.broker.bucket.objects import Name
from klamm.broker.bucket.round_objects import RESTORE_POINTS, restore_point_names
from klamm.broker.bucket.store import BucketError, Listed
from klamm.deploy.node.lineage import take_over
from klamm.proto.problems_pb2 import ProblemKind
from simulator.machine.bucket import SimulatedBucket
from simulator.worlds.bucket_backup import Cluster, numbered, run
from simulator.worlds.restore import machine_of, restore_points_of, start
from simulator.worlds.tiered_topic import TIERED

pytestmark = [pytest.mark.rules("B6"), pytest.mark.job("recovery")]


def lock(cluster: Cluster, is_locked: Callable[[str], bool]) -> None:
    def refuse(kind: str, key: str) -> None:
        if kind == "delete" and is_locked(key):
            raise BucketError("403 RetentionPolicyNotMet")

    cluster.bucket.on_call = refuse


async def write_history(cluster: Cluster) -> str:
    """Returns the key of a restore point that needs objects, its own tail, and the tail of the one before."""
    await cluster.create(TIERED)
    await cluster.write(range(30))
    await asyncio.sleep(12)
    for number in (30, 31):
        await cluster.write(range(number, number + 1))
        await cluster.back_up()
    last = restore_points_of(cluster.world).last
    assert last is not None
    assert not last.name.is_full
    assert len(last.state.tails) > 1
    return last.name.key


async def delete_topic(cluster: Cluster) -> None:
    await cluster.admin(lambda admin: admin.delete_topics(["t"]))
    for number in range(4):
        await cluster.create(name=f"other-{number}")
        await asyncio.sleep(40)


def test_the_sweep_goes_on_after_a_refusal_and_is_reported_until_that_ends() -> None:
    async def scenario(cluster: Cluster) -> None:
        await write_history(cluster)
        await cluster.write(range(32, 300))
        await asyncio.sleep(30)
        keys = sorted(filter(Name.of, cluster.bucket.objects))
        for number in range(40):  # several batches of deletes
            cluster.bucket.objects[f"{keys[0][:-2]}{number:02}"] = b""
        lock(cluster, lambda key: key == keys[0])
        await delete_topic(cluster)
        assert list(filter(Name.of, cluster.bucket.objects)) == keys[:1]
        [problem] = cluster.problems(ProblemKind.SWEEP_FAILS)
        assert problem.traits.is_fault
        assert "RetentionPolicyNotMet" in problem.message

        lock(cluster, lambda _: False)
        await cluster.world.until(lambda: not cluster.problems(ProblemKind.SWEEP_FAILS), "the problem ends")
        assert keys[0] not in cluster.bucket.objects

    run(scenario, retention_ms=30_000)


def test_a_restore_point_that_cannot_be_deleted_keeps_all_that_it_needs() -> None:
    async def scenario(cluster: Cluster) -> None:
        locked_key = await write_history(cluster)
        lock(cluster, lambda key: key == locked_key)
        await delete_topic(cluster)
        names = restore_point_names(cluster.bucket.objects)
        assert names[0].key == locked_key
        assert len(names) <= 3
        assert cluster.problems(ProblemKind.SWEEP_FAILS)

        restored = await cluster.restored(at_ms=names[0].time_ms)
        assert await restored.values() == numbered(range(32))

    run(scenario, retention_ms=30_000)


def test_so_does_a_restore_point_of_a_cluster_that_was_taken_over() -> None:
    async def scenario(old: Cluster) -> None:
        locked_key = await write_history(old)
        lock(old, lambda key: key == locked_key)
        new = old.lose()
        plan = (await machine_of(new.world).restore()).plan
        await take_over(old.bucket, plan.cluster_id)
        await start(new.world)
        await delete_topic(new)
        assert new.problems(ProblemKind.SWEEP_FAILS)

        restored = await new.restored(cluster_id=plan.old_cluster_id)
        assert await restored.values() == numbered(range(32))

    run(scenario, retention_ms=30_000)


def test_a_slow_listing_does_not_delay_the_restore_points(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(cluster: Cluster) -> None:
        async def list_slowly(prefix: str) -> AsyncIterator[Listed]:
            if prefix.endswith(RESTORE_POINTS):
                await asyncio.sleep(70)
            async for listed in SimulatedBucket.list(cluster.bucket, prefix):
                yield listed

        await cluster.create()
        monkeypatch.setattr(cluster.bucket, "list", list_slowly)
        for number in range(30):
            await cluster.write(range(number, number + 1))
            await asyncio.sleep(5)
            assert not cluster.is_behind()

    run(scenario)
