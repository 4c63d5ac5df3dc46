"""Brokers with a small memory limit."""

import asyncio
from unittest.mock import Mock

from simulator.run import run_script
from simulator.schedule import MEMORY_LIMITS_MIB, draw
from simulator.worlds.cluster import BrokerNode, ClusterWorld


def test_the_seeds_draw_each_limit_and_none() -> None:
    assert {draw(seed).memory_limit_mib for seed in range(50)} == {None, *MEMORY_LIMITS_MIB}


def test_every_rule_holds_while_fetches_wait_for_memory_and_their_leader_dies() -> None:
    """The simulated clients' own responses are too small to fill even the smallest budget."""

    async def script(world: ClusterWorld) -> None:
        slow_consumer = Mock(idle_since=world.loop.time)
        budgets = {}
        for broker in world.brokers.values():
            assert broker.server is not None
            responses = budgets[broker] = broker.server.components.kafka_context.unsent_responses
            responses.set(slow_consumer, "other", responses.limit)
            assert responses.must_wait("anybody")

        def pauses(broker: BrokerNode) -> int:
            return budgets[broker].actions["paused"]

        await world.until(lambda: any(map(pauses, budgets)), "a fetch waits")
        busiest = max(budgets, key=pauses)
        busiest.kill()
        del budgets[busiest]
        await asyncio.sleep(2)
        for broker, responses in budgets.items():
            assert broker.process is not None
            responses.release(slow_consumer)
            broker.process.run(responses.settle)

    run_script(script, memory_limit_mib=256, has_damage=False)
