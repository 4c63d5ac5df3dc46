"""Combined nodes that are stopped at any time and in any order.

Each hands over the partitions that it leads, and finds a majority of the controllers for it.
"""

import asyncio
from pathlib import Path
from random import Random

import pytest
from harness.fake_file_system import FakeFileSystem
from harness.memory_disk import MemoryDisk
from klamm.client import NewTopic
from klamm.controller.active_controller import ActiveController
from klamm.controller.raft.quorum_folder import format_new
from klamm.deploy.node.combined import CombinedNode, Disks
from klamm.deploy.node.config import CombinedConfig
from simulator.topic_creation import create_topics
from simulator.worlds.cluster import CONTROLLER_PORT, GRPC_PORT, KAFKA_PORT, ClusterWorld, Node, simulate

NUMBERS = (1, 2, 3)


class Combined(Node):
    """A machine that runs a combined node."""

    def __init__(self, world: ClusterWorld, number: int) -> None:
        super().__init__(world, f"node-{number}", _host(number))
        self.number = number
        self.broker_disk = FakeFileSystem()
        self.controller_disk = MemoryDisk(Random(number))
        format_new(Path("/simulated/controller"), "simulated", file_system=self.controller_disk)
        self.node: CombinedNode | None = None
        self.serving = False
        self.failure: Exception | None = None

    async def _run(self, stop: asyncio.Event) -> None:
        disks = Disks(self.broker_disk, self.controller_disk)
        node = self.node = CombinedNode(CombinedConfig.parse(_config(self.number)), disks=disks)
        await node.start_or_stop()
        self.serving = True
        stopping = asyncio.create_task(stop.wait())
        stopping.add_done_callback(lambda _: node.request_stop())
        try:
            await node.wait_for_stop()
        except OSError:
            stopping.cancel()
        await node.stop()
        self.failure = node.failure

    @property
    def controller(self) -> ActiveController:
        """The part of its controller that takes commands."""
        assert self.node is not None and self.node._controller is not None
        return self.node._controller._controller

    @property
    def has_stopped_cleanly(self) -> bool:
        """True if the next start would see a clean shutdown."""
        return "/simulated/broker/.kafka_cleanshutdown" in self.broker_disk.files


def _host(number: int) -> str:
    return f"10.0.0.{number}"


def _config(number: int) -> str:
    host = _host(number)
    listeners = f"CONTROLLER://{host}:{CONTROLLER_PORT},GRPC://{host}:{GRPC_PORT},KAFKA://{host}:{KAFKA_PORT}"
    voters = ",".join(f"{each}@{_host(each)}:{CONTROLLER_PORT}" for each in NUMBERS)
    return (
        f"node.id={number}\nlisteners={listeners}\ncontroller.quorum.voters={voters}\n"
        "controller.quorum.id=simulated\nmetadata.log.dir=/simulated/controller\nlog.dirs=/simulated/broker\n"
    )


async def _started(world: ClusterWorld) -> list[Combined]:
    nodes = [Combined(world, number) for number in NUMBERS]
    for node in nodes:
        node.start()
    await world.until(lambda: all(node.serving for node in nodes), "the nodes start")
    await _create(world, nodes, "t")
    return nodes


async def _create(world: ClusterWorld, nodes: list[Combined], topic: str) -> None:
    async def create() -> None:
        await create_topics(",".join(f"{node.host}:{GRPC_PORT}" for node in nodes), [NewTopic(topic, 6, 3)])

    creation: asyncio.Task[None] = world.client(f"founder of {topic}", 251).run(
        lambda: world.loop.create_task(create())
    )
    await world.until(creation.done, "a topic is made")
    creation.result()


@pytest.mark.job("long", keep=2)
@pytest.mark.parametrize("seed", range(12))
def test_all_are_stopped_and_each_hands_over(seed: int) -> None:
    async def main(world: ClusterWorld) -> None:
        random = Random(seed)
        world.network.delays_ms = random.choice(((0.2, 1.0), (1.0, 30.0), (1.0, 100.0)))
        nodes = await _started(world)
        random.shuffle(nodes)
        began_s = world.loop.time()
        for node in nodes:
            node.request_stop()
            await asyncio.sleep(random.choice((0.0, 0.001, 0.02, 0.3, 1.5)))
        await world.until(lambda: not any(node.running for node in nodes), "all stop")
        assert not world.failures and not any(node.failure for node in nodes)
        assert all(node.has_stopped_cleanly for node in nodes)
        assert world.loop.time() - began_s < 20, "a broker waited in vain for a majority"

    simulate(seed, main, brokers=0, controllers=0)


def test_one_after_another_is_stopped_and_started_and_the_others_go_on() -> None:
    async def main(world: ClusterWorld) -> None:
        nodes = await _started(world)
        for node in nodes:
            began_s = world.loop.time()
            node.request_stop()
            await world.until(lambda node=node: not node.running, "it stops")  # type: ignore[misc]
            assert node.has_stopped_cleanly
            assert world.loop.time() - began_s < 3, "it waited for brokers that need it no more"
            node.serving = False
            node.start()
            await world.until(lambda node=node: node.serving, "it starts")  # type: ignore[misc]
            await asyncio.sleep(2)  # an operator waits until its broker is unfenced
        assert not world.failures and not any(node.failure for node in nodes)

    simulate(1, main, brokers=0, controllers=0)


def test_the_last_node_alive_does_not_wait_for_a_majority_that_is_gone() -> None:
    async def main(world: ClusterWorld) -> None:
        nodes = await _started(world)
        for node in nodes[:2]:
            node.kill()
        began_s = world.loop.time()
        nodes[2].request_stop()
        await world.until(lambda: not nodes[2].running, "it stops")
        assert nodes[2].has_stopped_cleanly
        assert world.loop.time() - began_s < 15

    simulate(1, main, brokers=0, controllers=0)


@pytest.mark.parametrize("seed", range(3))
def test_a_node_whose_controller_fails_hands_over_to_the_others(seed: int) -> None:
    async def main(world: ClusterWorld) -> None:
        nodes = await _started(world)
        node = nodes[seed]
        began_s = world.loop.time()
        node.controller_disk.failure = OSError("no such device")
        await _create(world, nodes, "u")
        await world.until(lambda: not node.running, "it stops")
        assert isinstance(node.failure, OSError)
        assert node.has_stopped_cleanly
        assert world.loop.time() - began_s < 10

    simulate(seed, main, brokers=0, controllers=0)


@pytest.mark.parametrize("all_ports_refuse", [False, True])
def test_a_new_controller_fences_only_the_broker_that_died_with_the_old_one(
    monkeypatch: pytest.MonkeyPatch, all_ports_refuse: bool
) -> None:
    async def firewall(*_: object) -> bool:
        return True

    if all_ports_refuse:
        monkeypatch.setattr("klamm.controller.server.refuses_connections", firewall)

    async def main(world: ClusterWorld) -> None:
        nodes = await _started(world)
        await asyncio.sleep(2)
        (lost,) = (node for node in nodes if node.controller.is_active)
        survivor = next(node for node in nodes if node is not lost).controller
        lost.kill()
        for _ in range(100):  # half a session
            await asyncio.sleep(0.01)
            fenced = {broker.broker_id for broker in survivor.image.brokers.values() if broker.fenced}
            assert fenced <= {lost.number}
        assert fenced == {lost.number}

    simulate(1, main, brokers=0, controllers=0)


def test_an_election_fences_nobody_behind_a_firewall_that_rejects_the_controllers(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def firewall(*_: object) -> bool:
        return True

    monkeypatch.setattr("klamm.controller.server.refuses_connections", firewall)

    async def main(world: ClusterWorld) -> None:
        world.network.delays_ms = (60.0, 80.0)  # the brokers need longer than the grace to find the new controller
        nodes = await _started(world)
        await asyncio.sleep(2)
        (active,) = (node for node in nodes if node.controller.is_active)
        before = active.controller.image
        assert active.node is not None and active.node._controller is not None
        assert active.node._controller._raft.hand_over() is not None
        await asyncio.sleep(5)
        assert active.controller.image.controller_epoch > before.controller_epoch
        assert active.controller.image.topics == before.topics

    simulate(1, main, brokers=0, controllers=0)
