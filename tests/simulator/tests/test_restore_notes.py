"""A restore notes its ends, and continues there (rule 51)."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest
from klamm.client import AsyncAdmin, ConfigResource, NewTopic, TopicInfo
from klamm.controller import session_driver
from klamm.operations.archive.restore import restore
from klamm.proto.restores import RESTORES, id_floor
from simulator.lone_client import simulate_client
from simulator.worlds import bucket_backup
from simulator.worlds.bucket_backup import Cluster
from simulator.worlds.cluster import ClusterWorld
from simulator.worlds.folder_backup import Operator
from simulator.worlds.restore import machine_of, start
from simulator.worlds.tiered_topic import T

type Test = Callable[[Operator, ClusterWorld], Awaitable[None]]


def run(folder: Path, test: Test, brokers: int = 1, **topic_settings: str) -> None:
    configs = {name.replace("_", "."): value for name, value in topic_settings.items()}

    async def client(settings: dict[str, Any], world: ClusterWorld) -> None:
        await world.until(lambda: all(node.serving for node in world.brokers.values()), "the brokers serve")
        async with AsyncAdmin(**settings) as admin:
            await admin.create_topics([NewTopic("orders", 1, brokers, topic_configs=configs)])
            await test(Operator(settings, admin, folder), world)

    simulate_client(client, brokers)


async def offsets(me: Operator) -> list[int]:
    _, _, records = await me.log()
    return [record[0] for record in records]


async def described(me: Operator) -> TopicInfo:
    (topic,) = await me.admin.describe_topics(["orders"])
    return topic


async def restart_all(world: ClusterWorld) -> None:
    for node in world.brokers.values():
        node.kill()
        node.start()
    await world.until(lambda: all(node.serving for node in world.brokers.values()), "the brokers serve")


@pytest.mark.rules("51")
def test_two_restores_of_one_backup_have_the_same_offsets_but_other_notes_and_epochs(tmp_path: Path) -> None:
    async def test(me: Operator, _: ClusterWorld) -> None:
        await me.write(range(2))
        await me.back_up_and_delete()
        lost_epoch = 10_000
        notes = set()
        for _attempt in range(2):
            await me.restore()
            await me.write(range(3))
            assert await offsets(me) == list(range(5))
            topic = await described(me)
            assert topic.partitions[0].leader_epoch > lost_epoch
            notes.update(topic.restores)
            lost_epoch = topic.partitions[0].leader_epoch + 5  # as if it had elections
            await me.admin.delete_topics(["orders"])
            await asyncio.sleep(10)
        assert [note.ends for note in notes] == [(2,), (2,)]

    run(tmp_path, test)


@pytest.mark.rules("51")
@pytest.mark.parametrize("count", [2, 0])
def test_each_restore_adds_one_note_even_if_it_is_run_again(count: int, tmp_path: Path) -> None:
    async def test(me: Operator, world: ClusterWorld) -> None:
        await me.write(range(count))
        for number in range(2):
            me.folder = tmp_path / str(number)
            before = await me.back_up_and_delete()
            await me.restore()
            await restart_all(world)
            notes = (await described(me)).restores
            again = await restore(me.folder, **me.settings)
            assert again.records == 0
            assert again.ends == {"orders": notes[-1].ends}
            assert (await described(me)).restores == notes
            assert await me.log() == before
            await me.write([number])
        assert await offsets(me) == list(range(count + 2))
        assert [note.ends for note in notes] == [(count,), (count + 1,)]

    run(tmp_path, test, brokers=2, min_insync_replicas="2")


def test_the_closing_marker_of_a_changelog_survives_restarts_and_compaction(tmp_path: Path) -> None:
    async def test(me: Operator, world: ClusterWorld) -> None:
        await me.write(range(2), "commit")
        before = await me.back_up_and_delete()
        await me.restore()
        await restart_all(world)
        assert await me.log() == before
        for _round in range(2):  # the first compaction dates the marker, and the second removes it
            await me.write(range(1, 12))
            await asyncio.sleep(40)
        await restart_all(world)
        first, second, *_ = await offsets(me)
        assert first == 0
        assert second > 3
        assert not (await me.admin.describe_cluster()).problems.faults

    eager = {"segment_bytes": "1024", "min_cleanable_dirty_ratio": "0.01", "delete_retention_ms": "1000"}
    run(tmp_path, test, 1, cleanup_policy="compact", **eager)


@pytest.mark.job("recovery")
@pytest.mark.rules("51")
def test_a_tiered_topic_continues_at_its_end_after_two_restores_of_one_restore_point() -> None:
    async def scenario(lost: Cluster) -> None:
        await lost.create({"remote.storage.enable": "true", "segment.bytes": "1024", "local.retention.ms": "1"})
        await lost.write(range(20))
        await asyncio.sleep(10)
        await lost.back_up()
        assert (await lost.admin(lambda admin: admin.describe_tiers([T])))[T].local_start_offset > 0
        cluster_id = (await lost.admin(lambda admin: admin.describe_cluster())).cluster_id

        cluster = lost
        for first in (100, 200):
            cluster = cluster.lose()
            await machine_of(cluster.world).restore(cluster_id)
            await start(cluster.world)
            await cluster.write(range(first, first + 20))
            await asyncio.sleep(10)  # both restored clusters upload the same offsets
            assert cluster.restored_end() == 20
            assert await cluster.values() == dict(enumerate([*range(20), *range(first, first + 20)]))

    bucket_backup.run(scenario)


@pytest.mark.rules("7", "51")
@pytest.mark.parametrize("replicas", [[1, 2], [2, 1]], ids=["follower", "leader"])
def test_a_note_is_accepted_while_a_broker_leaves_its_partitions_in_steps(
    replicas: list[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    restored_ms = 1_800_000_000_000
    monkeypatch.setattr(session_driver, "SHUTDOWN_STEP_PARTITIONS", 1)

    async def client(settings: dict[str, Any], world: ClusterWorld) -> None:
        await world.until(lambda: all(node.serving for node in world.brokers.values()), "the brokers serve")
        async with AsyncAdmin(**settings) as admin:
            await admin.create_topics([NewTopic("many", replica_assignments={number: [2, 1] for number in range(30)})])
            await admin.create_topics([NewTopic("restored", replica_assignments={0: replicas})])
            await asyncio.sleep(1)
            world.brokers[2].request_stop()
            while 2 in (await admin.describe_topics(["many"], broker_id=1))[0].partitions[0].isr:
                pass
            (topic,) = await admin.describe_topics(["restored"], broker_id=1)
            assert 2 in topic.partitions[0].isr
            await admin.alter_configs([ConfigResource("topic", "restored", {RESTORES: f"{restored_ms}:0"})])
            (topic,) = await admin.describe_topics(["restored"], broker_id=1)
            assert topic.partitions[0].leader_epoch > id_floor(restored_ms)

    simulate_client(client, 2)
