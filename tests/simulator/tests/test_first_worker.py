"""The first worker of a queue that nobody has set up, if the setup is refused or interrupted."""

import asyncio
from functools import partial
from typing import Any
from unittest.mock import Mock

import pytest
from klamm.client import AsyncAdmin, AsyncShareConsumer, ConfigResource, NewTopic
from klamm.client.admin import queue_setup
from klamm.proto.errors import KafkaTimeoutError
from klamm.transport.cancellation import end_tasks
from simulator.worlds.bucket_backup import Cluster
from simulator.worlds.cluster import ClusterWorld, simulate
from simulator.worlds.restore import as_client, start

pytestmark = pytest.mark.job("queues")

OWN_DEFAULTS = {"group.share.delivery.count.limit": "7", "group.share.record.lock.duration.ms": "20000"}


@pytest.mark.parametrize("defaults", [{}, OWN_DEFAULTS], ids=["usual defaults", "own defaults"])
def test_a_worker_runs_if_no_more_groups_may_have_settings(
    defaults: dict[str, str], monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    async def work(cluster: Cluster) -> None:
        async with AsyncShareConsumer("t", group_id="g", bootstrap_servers=cluster.world.bootstrap_servers) as worker:
            await cluster.write(range(1))
            (await anext(worker)).accept()

    async def main(world: ClusterWorld) -> None:
        thread = Mock(loop=world.loop, is_inherited=False)
        monkeypatch.setattr("klamm.client.share.runtime.loop_thread", lambda: thread)
        monkeypatch.setattr("klamm.client.share.runtime._open", set())
        monkeypatch.setattr("klamm.controller.decisions.configs.GROUPS_WITH_SETTINGS_MAX", 0)
        world.broker_properties |= defaults
        await start(world)
        cluster = Cluster(world)
        await cluster.create()
        await as_client(world, asyncio.wait_for(work(cluster), 120))

    simulate(1, main, controllers=1, brokers=1)
    assert caplog.text.count("klamm queues setup g --topic t") == 1


@pytest.mark.parametrize("hindrance", ["late topic", "late topic and restart", "stopped", "timeout"])
def test_workers_finish_a_setup_that_they_have_begun(hindrance: str, monkeypatch: pytest.MonkeyPatch) -> None:
    list_topics = queue_setup._list_topics
    reached = asyncio.Event()

    async def interrupt_once(*arguments: Any) -> None:
        """Stands for the first step after the group has got its settings."""
        monkeypatch.setattr(queue_setup, "_list_topics", list_topics)
        reached.set()
        if hindrance == "stopped":
            await asyncio.Event().wait()
        raise KafkaTimeoutError("no response")

    async def work(cluster: Cluster) -> None:
        servers = cluster.world.bootstrap_servers
        new_worker = partial(AsyncShareConsumer, "mails", group_id="g", bootstrap_servers=servers)
        async with AsyncAdmin(bootstrap_servers=servers) as admin:
            if not hindrance.startswith("late topic"):
                await admin.create_topics([NewTopic("mails", 1, 1)])
                monkeypatch.setattr(queue_setup, "_list_topics", interrupt_once)
            if hindrance == "stopped":
                first = new_worker()
                starting = asyncio.create_task(first.start())
                await reached.wait()
                await end_tasks(starting)
                await first.close()
            if hindrance == "late topic and restart":
                async with new_worker():
                    pass

            async with new_worker():
                if hindrance.startswith("late topic"):
                    await admin.create_topics([NewTopic("mails", 1, 1)])
                await asyncio.sleep(10)  # of simulated time
                assert "mails.delayed" in await admin.list_topics()
            [entries] = (await admin.describe_configs([ConfigResource("group", "g")])).values()
            assert {entry.name: entry.value for entry in entries}["share.queue.topics"] == "mails"

    async def main(world: ClusterWorld) -> None:
        thread = Mock(loop=world.loop, is_inherited=False)
        monkeypatch.setattr("klamm.client.share.runtime.loop_thread", lambda: thread)
        monkeypatch.setattr("klamm.client.share.runtime._open", set())
        await start(world)
        await as_client(world, asyncio.wait_for(work(Cluster(world)), 60))

    simulate(1, main, controllers=1, brokers=1)
