"""What a node does and reports while other nodes are away."""

from __future__ import annotations

import asyncio

import pytest
from simulator.worlds.cluster import ClusterWorld, simulate
from simulator.worlds.reported_problems import start

pytestmark = pytest.mark.job("recovery")


@pytest.mark.parametrize("stopped_controllers", [(1, 2), (1, 2, 3)])
def test_a_broker_that_starts_without_a_quorum_keeps_waiting(stopped_controllers: tuple[int, ...]) -> None:
    async def main(world: ClusterWorld) -> None:
        await start(world)
        controllers = [world.controllers[number] for number in stopped_controllers]
        for node in (*controllers, *world.brokers.values()):
            node.kill()
        broker = world.brokers[1]
        broker.start()
        await asyncio.sleep(130)
        assert broker.running
        assert not broker.serving

        for controller in controllers:
            controller.start()
        await world.until(lambda: broker.serving, "the broker serves")
        assert not world.failures

    simulate(1, main)
