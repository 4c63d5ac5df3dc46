"""A leader whose event loop was held up does not blame its followers for that time."""

import asyncio

import pytest
from harness.three_replicas import isolate, produce, simulated, topic
from simulator.worlds.replicas import LAG_MS, ReplicaWorld

pytestmark = pytest.mark.job("slow")


def stall(cluster: ReplicaWorld) -> None:
    """Lets more than the lag time pass, in which no task runs."""
    cluster.loop.now_s += 2 * LAG_MS / 1000


def test_followers_stay_in_the_isr_when_their_leader_wakes_up() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        await produce(cluster, 1, b"before")
        partition_epoch = cluster.partition("t", 0).partition_epoch
        await produce(cluster, 1, b"not copied yet", acks=1)
        stall(cluster)
        assert (await produce(cluster, 1, b"after")).error == 0
        await asyncio.sleep(LAG_MS / 1000)
        assert cluster.partition("t", 0).partition_epoch == partition_epoch

    simulated(test)


def test_a_leader_that_stalls_all_the_time_still_removes_a_silent_follower() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        await produce(cluster, 1, b"before")
        isolate(cluster, 3, 1)
        await produce(cluster, 1, b"not copied", acks=1)
        for _ in range(20):
            stall(cluster)
            await asyncio.sleep(0.001)
        assert 3 not in cluster.partition("t", 0).isr

    simulated(test)
