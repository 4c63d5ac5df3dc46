"""Workers of the SDK in a whole cluster, with one attempt for each job: whatever the cluster does, none is archived."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any
from unittest.mock import Mock, patch

import pytest
from klamm.client import AsyncAdmin, AsyncProducer, AsyncShareConsumer, ConfigResource, Job, NewTopic
from simulator.worlds.cluster import BrokerNode, ClusterWorld, simulate

WORKERS = 6
LONGER_THAN_A_LOCK_S = 12


class Queue:
    """The jobs are in a partition whose leader is not the coordinator. The workers use all brokers."""

    def __init__(self, world: ClusterWorld) -> None:
        self.world = world
        self.servers: Any = {"bootstrap_servers": world.bootstrap_servers}
        self.workers = [AsyncShareConsumer("jobs", group_id="g", **self.servers) for _ in range(WORKERS)]

    async def start(self) -> None:
        settings = {"share.delivery.count.limit": "1", "share.record.lock.duration.ms": "10000"}
        async with AsyncAdmin(**self.servers) as admin:
            await admin.alter_configs([ConfigResource("GROUP", "g", settings)])
            for worker in self.workers:
                await worker.start()
            ids = sorted(self.world.brokers, key=self._is_coordinator)
            await admin.create_topics([NewTopic("jobs", -1, -1, {n: ids[n:] + ids[:n] for n in range(3)})])
        self.leader, *self.others = (self.world.brokers[each] for each in ids)

    def _is_coordinator(self, broker_id: int) -> bool:
        server = self.world.brokers[broker_id].server
        return server is not None and server.components.groups.coordinator_of("g") == broker_id

    async def take(self) -> list[Job]:
        """Writes a job for each worker, and returns them when all have begun."""
        async with AsyncProducer(**self.servers) as producer:
            for number in range(WORKERS):
                await producer.send("jobs", b"%d" % number, partition=0)
        return [await anext(worker) for worker in self.workers]


def run(test: Callable[[Queue], Awaitable[None]]) -> None:
    async def client(world: ClusterWorld) -> None:
        queue = Queue(world)
        await queue.start()
        await test(queue)

    async def main(world: ClusterWorld) -> None:
        world.broker_properties["group.share.min.record.lock.duration.ms"] = "10000"
        world.start()
        await world.until(lambda: all(broker.serving for broker in world.brokers.values()), "the brokers start")
        with (
            patch("klamm.client.share.runtime.loop_thread", lambda: Mock(loop=world.loop, is_inherited=False)),
            patch("klamm.client.share.runtime._open", set()),
        ):
            task = world.client("client", 1).run(lambda: world.loop.create_task(client(world)))
            await world.until(task.done, "the client ends", 200)
        task.result()
        assert not world.failures

    simulate(1, main)


async def restart(world: ClusterWorld, broker: BrokerNode) -> None:
    broker.request_stop()
    await world.until(lambda: not broker.running, "it stops")
    broker.start()
    await asyncio.sleep(4)


async def kill(world: ClusterWorld, broker: BrokerNode) -> None:
    broker.kill()
    await restart(world, broker)


async def pause(world: ClusterWorld, broker: BrokerNode) -> None:
    broker.pause()
    await asyncio.sleep(2 * LONGER_THAN_A_LOCK_S)
    broker.resume()
    await asyncio.sleep(4)


async def pause_with_controllers(world: ClusterWorld, broker: BrokerNode) -> None:
    for node in (broker, *world.controllers.values()):
        node.pause()
    await asyncio.sleep(LONGER_THAN_A_LOCK_S)
    for node in world.nodes:
        node.resume()
    await asyncio.sleep(4)


async def reset_links(world: ClusterWorld, broker: BrokerNode) -> None:
    assert broker.server is not None
    for _, _, link in broker.server.components.forwarder.links._streams.values():
        link._end("reset")
    await asyncio.sleep(1)


def slow(*faults: Any) -> list[Any]:
    return [pytest.param(fault, marks=pytest.mark.job("queues")) for fault in faults]


@pytest.mark.rules("S9")
@pytest.mark.parametrize("fault", [restart, *slow(kill, pause, reset_links)])
def test_a_job_whose_leader_stays_is_not_interrupted(fault: Any) -> None:
    async def test(queue: Queue) -> None:
        jobs = await queue.take()
        queue.workers[0].stop_taking()
        for broker in queue.others:
            await fault(queue.world, broker)
        await asyncio.sleep(LONGER_THAN_A_LOCK_S)
        for job in jobs:
            await job.accept()
            assert not job.is_lost

    run(test)


@pytest.mark.rules("S9")
@pytest.mark.parametrize("fault", slow(restart, kill, pause, pause_with_controllers))
def test_a_fault_of_the_leader_costs_no_attempt(fault: Any) -> None:
    async def test(queue: Queue) -> None:
        jobs = await queue.take()
        await fault(queue.world, queue.leader)
        await asyncio.sleep(LONGER_THAN_A_LOCK_S)
        lost = [(worker, job.accept()) for worker, job in zip(queue.workers, jobs, strict=True) if job.is_lost]
        done = [job for job in jobs if not job.is_lost] + [await anext(worker) for worker, _ in lost]
        for job in done:
            await job.accept()
        assert len({job.value for job in done}) == WORKERS

    run(test)


@pytest.mark.rules("S10")
@pytest.mark.parametrize("fault", [restart, *slow(kill)])
def test_running_jobs_keep_their_locks_while_each_broker_is_replaced(fault: Any) -> None:
    async def test(queue: Queue) -> None:
        jobs = await queue.take()
        async with AsyncShareConsumer("jobs", group_id="g", **queue.servers) as idle_worker:
            waiting = asyncio.create_task(idle_worker.poll(600_000))
            for broker in (queue.leader, *queue.others):
                await fault(queue.world, broker)
            await asyncio.sleep(LONGER_THAN_A_LOCK_S)
            assert not waiting.done()
            waiting.cancel()
        for job in jobs:
            await job.accept()
            assert not job.is_lost

    run(test)


@pytest.mark.rules("S10")
@pytest.mark.parametrize("fault", slow(restart, kill))
def test_an_accept_during_an_election_is_stored_by_the_new_leader(fault: Any) -> None:
    async def test(queue: Queue) -> None:
        jobs = await queue.take()
        striking = asyncio.create_task(fault(queue.world, queue.leader))
        await asyncio.sleep(0.2)  # the new leader waits for a second
        await asyncio.gather(*(job.accept() for job in jobs))
        await striking

    run(test)


@pytest.mark.job("queues")
def test_jobs_keep_coming_while_a_follower_has_a_slow_link() -> None:
    """It stays in sync, so each write of the coordinator takes longer than the shortest lease."""

    async def test(queue: Queue) -> None:
        world = queue.world
        hosts, slow_host, delay_s = (
            {it.host for it in world.brokers.values()},
            queue.others[0].host,
            world.network.delay_s,
        )

        def delay(*ends: str) -> float:
            return 0.6 if slow_host in ends and hosts.issuperset(ends) else delay_s(*ends)

        with patch.object(world.network, "delay_s", delay):
            for _ in range(3):
                async with asyncio.timeout(30):  # of simulated time
                    await asyncio.gather(*(job.accept() for job in await queue.take()))

    run(test)
