"""Runs one client against a simulated cluster that has no faults but those which the client causes."""

from collections.abc import Callable, Coroutine
from typing import Any

from .worlds.cluster import ClusterWorld, simulate


def simulate_client(
    client: Callable[[dict[str, Any], ClusterWorld], Coroutine[Any, Any, None]],
    brokers: int = 1,
    timeout_s: float = 300,
) -> None:
    """`client` gets the settings with which it reaches the cluster, and the world."""

    async def main(world: ClusterWorld) -> None:
        world.start()
        await world.until(lambda: all(each.epoch >= 0 for each in world.brokers.values()), "the brokers register")
        work = client({"bootstrap_servers": world.bootstrap_servers}, world)
        task = world.client("operator", 251).run(lambda: world.loop.create_task(work))
        await world.until(task.done, "the operator is done", timeout_s=timeout_s)
        task.result()

    simulate(1, main, brokers=brokers, controllers=1)
