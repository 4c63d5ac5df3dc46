"""Objects that the bucket has lost are noticed and replaced, and erased records leave it (rules B6 and B11)."""

import asyncio

import pytest
from klamm.broker.bucket.round_objects import restore_point_names
from klamm.client import AsyncProducer, ConfigResource
from klamm.controller.recovery.plan import RecoveryError
from klamm.deploy.node.lineage import only_cluster
from klamm.deploy.node.restore_check import check_restore
from klamm.proto.problems_pb2 import ProblemKind
from simulator.worlds.bucket_backup import Cluster, numbered, run
from simulator.worlds.restore import as_client, restore_points_of
from simulator.worlds.tiered_topic import TIERED, T

SMALL_SEGMENTS = {"segment.bytes": "1000"}
COMPACTED = {**SMALL_SEGMENTS, "cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0"}


async def check(cluster: Cluster) -> None:
    await check_restore(cluster.bucket, await only_cluster(cluster.bucket))


async def configure(cluster: Cluster, settings: dict[str, str]) -> None:
    await cluster.admin(lambda admin: admin.alter_configs([ConfigResource("topic", "t", dict(settings))]))


def keys_with(cluster: Cluster, part: str) -> list[str]:
    return sorted(key for key in cluster.bucket.objects if part in key)


def claims_a_state(cluster: Cluster) -> bool:
    return restore_points_of(cluster.world).current_ms is not None


@pytest.mark.rules("B11")
@pytest.mark.job("recovery", keep=1)
@pytest.mark.parametrize("loss", ["one object", "truncated", "all objects", "a tail", "the restore point"])
def test_what_the_bucket_has_lost_is_uploaded_again(loss: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("klamm.broker.tiering.tiering._SCRUB_MS", 10**9)  # it would find the loss by chance

    async def scenario(cluster: Cluster) -> None:
        await cluster.create(on=2)
        await configure(cluster, SMALL_SEGMENTS)
        await cluster.write(range(33))
        await asyncio.sleep(15)
        await cluster.write(range(33, 34))
        await asyncio.sleep(15)
        await check(cluster)
        keys = keys_with(cluster, "/logs/")
        lost_keys = {
            "all objects": keys,
            "a tail": keys_with(cluster, "/tail-")[-1:],
            "the restore point": keys_with(cluster, "/round-"),
        }
        for key in lost_keys.get(loss, keys[1:2]):
            data = cluster.bucket.objects.pop(key)
            if loss == "truncated":
                cluster.bucket.objects[key] = data[:50]
        with pytest.raises(RecoveryError):
            await check(cluster)

        await asyncio.sleep(45)
        await check(cluster)
        assert claims_a_state(cluster)
        assert not cluster.is_behind()
        assert await (await cluster.restored()).values() == numbered(range(34))

    run(scenario, brokers=2)


@pytest.mark.rules("B11")
def test_no_state_is_claimed_until_an_emptied_bucket_is_filled_again() -> None:
    async def scenario(cluster: Cluster) -> None:
        await cluster.create(on=2)
        await configure(cluster, SMALL_SEGMENTS)
        await cluster.write(range(30))
        await asyncio.sleep(12)
        (marker,) = keys_with(cluster, "/markers/")
        cluster.bucket.objects = {}
        await asyncio.sleep(6)
        assert not claims_a_state(cluster)
        assert cluster.is_behind()

        cluster.bucket.delay_s = 0.5
        cluster.bucket.objects[marker] = b"any object"
        await cluster.world.until(lambda: claims_a_state(cluster) or not cluster.is_behind(), "the backup is complete")
        assert await (await cluster.restored()).values() == numbered(range(30))

    run(scenario, brokers=2)


@pytest.mark.job("recovery")
@pytest.mark.parametrize("remedy", ["put back", "trim"])
def test_lost_history_fails_the_status_and_the_check_until_the_operator_acts(remedy: str) -> None:
    async def scenario(cluster: Cluster) -> None:
        await cluster.create(on=2)
        await configure(cluster, TIERED)
        await cluster.write(range(50))
        await asyncio.sleep(15)
        lost = {key: cluster.bucket.objects.pop(key) for key in keys_with(cluster, "/logs/")[:3]}
        await asyncio.sleep(60)
        assert not claims_a_state(cluster)
        with pytest.raises(RecoveryError, match="t-0"):
            await check(cluster)

        (problem,) = cluster.problems(ProblemKind.BUCKET_DAMAGED)
        if remedy == "trim":
            await cluster.admin(lambda admin: admin.delete_records({T: problem.end_offset}))
        else:
            cluster.bucket.objects |= lost
        await asyncio.sleep(60)
        assert claims_a_state(cluster)
        await check(cluster)

    run(scenario, brokers=2)


def test_the_check_writes_nothing_and_does_not_settle_for_an_older_restore_point() -> None:
    async def scenario(cluster: Cluster) -> None:
        await cluster.create(SMALL_SEGMENTS)
        await cluster.write(range(30))
        await asyncio.sleep(15)
        cluster.lose()
        cluster.bucket.calls.clear()
        await check(cluster)
        assert cluster.bucket.calls.keys() == {"get", "list"}

        key = keys_with(cluster, "/logs/")[0]
        cluster.bucket.objects[key] = b"?" + cluster.bucket.objects[key][1:]
        with pytest.raises(RecoveryError, match="t-0"):
            await check(cluster)
        first = restore_point_names(cluster.bucket.objects)[0]
        await check_restore(cluster.bucket, first.cluster_id, first.time_ms)

    run(scenario)


@pytest.mark.rules("B6")
@pytest.mark.job("recovery", keep=1)
@pytest.mark.parametrize("afterwards", ["idle", "restart", "no longer compacted", "tiered"])
def test_an_erased_value_leaves_the_bucket_within_twice_the_retention(
    afterwards: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("klamm.broker.tiering.restore_points.FULL_EVERY_MS", 5_000)

    async def scenario(cluster: Cluster) -> None:
        async def write(value: bytes | None, customers: range) -> None:
            async with AsyncProducer(bootstrap_servers=cluster.world.bootstrap_servers) as producer:
                await producer.send_and_wait("t", value, b"erased")
                for customer in customers:
                    await producer.send_and_wait("t", bytes(100), b"%d" % customer)

        def has_value() -> bool:
            return any(b"home address" in data for data in cluster.bucket.objects.values())

        await cluster.create(COMPACTED)
        await as_client(cluster.world, write(b"home address", range(20)))
        await asyncio.sleep(3)
        await as_client(cluster.world, write(None, range(20, 30)))
        await asyncio.sleep(20)
        assert has_value()
        if afterwards == "restart":
            cluster.world.brokers[1].kill()
            cluster.world.brokers[1].start()
        elif afterwards != "idle":
            await configure(cluster, {"cleanup.policy": "delete"})
        if afterwards == "tiered":
            await configure(cluster, TIERED)

        await asyncio.sleep(110)
        assert not has_value()
        keys = keys_with(cluster, "/logs/")
        await asyncio.sleep(50)
        assert keys_with(cluster, "/logs/") == keys  # an unchanged log is not uploaded again
        await check(cluster)

    run(scenario, retention_ms=40_000)
