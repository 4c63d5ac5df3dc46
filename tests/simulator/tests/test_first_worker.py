"""The first worker of a queue that nobody has set up, in a cluster that refuses the setup."""

from __future__ import annotations

import asyncio
from unittest.mock import Mock

import pytest
from klamm.client import AsyncShareConsumer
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
