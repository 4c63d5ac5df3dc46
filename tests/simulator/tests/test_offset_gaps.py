"""Everything that reads a log passes the gap of a restore (rule 51). `worlds/restore.py` does this for the bucket."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest
from klamm.client import AsyncAdmin, NewTopic
from klamm.client.operations.archive.topic_restore import TopicRestore
from klamm.proto.copies import COPY_OF
from simulator.lone_client import simulate_client
from simulator.worlds.cluster import ClusterWorld
from simulator.worlds.folder_backup import ORDERS, Operator

Test = Callable[[Operator, ClusterWorld], Awaitable[None]]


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


async def gaps(me: Operator) -> tuple[range, ...]:
    (topic,) = await me.admin.describe_topics(["orders"])
    return topic.partitions[0].gaps


async def restart_all(world: ClusterWorld) -> None:
    for node in world.brokers.values():
        node.kill()
        node.start()
    await world.until(lambda: all(node.serving for node in world.brokers.values()), "the brokers serve")


@pytest.mark.rules("51")
def test_each_restore_of_one_backup_continues_past_the_one_before(tmp_path: Path) -> None:
    async def test(me: Operator, _: ClusterWorld) -> None:
        await me.write(range(2))
        await me.back_up_and_delete()
        newest = 10**9
        for _attempt in range(2):
            await me.restore()
            await me.write(range(3))
            written = await offsets(me)
            assert written[:2] == [0, 1]
            assert written[2] > newest
            newest = written[-1]
            await me.admin.delete_topics(["orders"])

    run(tmp_path, test)


@pytest.mark.rules("51")
@pytest.mark.parametrize("count", [2, 0])
def test_backups_followers_and_restarts_pass_gaps(count: int, tmp_path: Path) -> None:
    async def test(me: Operator, world: ClusterWorld) -> None:
        await me.write(range(count))
        for number in range(3):
            me.folder = tmp_path / str(number)
            before = await me.back_up_and_delete()
            await me.restore()
            assert await me.restore() == 0
            await restart_all(world)
            assert await me.log() == before
            await me.write([number])
        assert await offsets(me) == [*range(count), *(gap.stop for gap in await gaps(me))]

    run(tmp_path, test, brokers=2, min_insync_replicas="2")


def test_a_restore_that_is_interrupted_after_its_gap_resumes(tmp_path: Path) -> None:
    alter = TopicRestore._alter

    async def never_open(restore: TopicRestore, settings: dict[str, str | None]) -> None:
        if settings == {COPY_OF: None}:
            raise InterruptedError
        await alter(restore, settings)

    async def test(me: Operator, _: ClusterWorld) -> None:
        await me.write(range(2))
        before = await me.back_up_and_delete()
        with pytest.MonkeyPatch.context() as patch, pytest.raises(InterruptedError):
            patch.setattr(TopicRestore, "_alter", never_open)
            await me.restore()
        await me.restore()
        assert await me.log() == before
        await me.write([2])

    run(tmp_path, test)


@pytest.mark.rules("51")
def test_compaction_passes_a_gap(tmp_path: Path) -> None:
    async def test(me: Operator, world: ClusterWorld) -> None:
        await me.write([0, 1])
        await me.back_up_and_delete()
        await me.restore()
        await me.write([1, *range(2, 12)])
        await asyncio.sleep(60)  # for the cleaner, in simulated time
        await restart_all(world)
        (gap,) = await gaps(me)
        assert await offsets(me) == [0, *range(gap.stop, gap.stop + 11)]

    run(tmp_path, test, cleanup_policy="compact", segment_bytes="1024", min_cleanable_dirty_ratio="0.01")


@pytest.mark.rules("51")
def test_a_queue_does_not_count_a_gap(tmp_path: Path) -> None:
    async def test(me: Operator, _: ClusterWorld) -> None:
        async def lag() -> int | None:
            return (await me.admin.list_share_group_offsets("workers"))[ORDERS].lag

        await me.admin.alter_share_group_offsets("workers", {ORDERS: 0})
        await me.write([0])
        await me.back_up_and_delete()
        await me.restore()
        assert await lag() == 1
        await me.write([1])
        assert await lag() == 2
        await me.admin.delete_records({ORDERS: -1})
        assert (await me.admin.list_share_group_offsets("workers"))[ORDERS].deleted == 2

    run(tmp_path, test)


@pytest.mark.rules("51")
def test_a_gap_does_not_count_as_dead_letters(tmp_path: Path) -> None:
    async def test(me: Operator, _: ClusterWorld) -> None:
        await me.admin.ensure_queue("orders")
        await me.back_up_and_delete()
        await me.admin.delete_topics(["dlq.orders", "orders.delayed", "orders.ladder"])
        await me.restore()
        (topic,) = await me.admin.describe_topics(["dlq.orders"])
        assert topic.partitions[0].gaps
        assert await me.admin.count_dead_letters("orders") == 0

    run(tmp_path, test)
