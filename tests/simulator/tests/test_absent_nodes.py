"""What a node does and reports while other nodes are away."""

import asyncio
from pathlib import Path

import pytest
from klamm.client import NewTopic
from klamm.controller.raft.quorum_folder import readmit
from klamm.deploy.image.before_stop import NEEDED_METRICS, RECOVERY_METRICS
from simulator.damage.injector import CONTROLLER_FOLDER
from simulator.topic_creation import create_topics
from simulator.worlds.cluster import BrokerNode, ClusterWorld, ControllerNode, simulate
from simulator.worlds.reported_problems import as_client, start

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


def need_for(node: BrokerNode | ControllerNode, metrics: tuple[str, ...] = NEEDED_METRICS) -> float:
    """Returns the value that the preStop hook would read from this node."""
    assert node.server is not None
    (family,) = (family for family in node.server.metrics() if family.name in metrics)
    return sum(sample.value for sample in family.samples)


def test_a_broker_is_needed_only_for_partitions_that_miss_a_replica_and_cannot_spare_another() -> None:
    topics = [
        NewTopic("single", replica_assignments={0: [2]}),
        NewTopic("strict", replica_assignments={0: [1, 2]}, topic_configs={"min.insync.replicas": "2"}),
        NewTopic("lax", replica_assignments={0: [1, 2, 3]}, topic_configs={"min.insync.replicas": "1"}),
        NewTopic("elsewhere", replica_assignments={0: [1, 3]}),
    ]

    async def main(world: ClusterWorld) -> None:
        await start(world)
        await as_client(world, create_topics(world.bootstrap_servers, topics))
        await asyncio.sleep(1)
        follower = world.brokers[2]
        assert need_for(follower) == 0

        world.brokers[3].kill()
        await world.until(lambda: need_for(follower) > 0, "the broker is needed")
        assert need_for(follower) == 2  # the partitions of `orders`
        assert need_for(follower, RECOVERY_METRICS) == 0

        world.brokers[3].start()
        await world.until(lambda: need_for(follower) == 0, "the other broker has caught up")

    simulate(1, main)


@pytest.mark.parametrize("needs", [[0], [0, 0], [0, 1, 0], [0, 0, 1, 0, 0]])
def test_a_controller_is_needed_while_others_are_away_and_it_completes_the_majority(needs: list[int]) -> None:
    """The controllers stop one by one, and `needs` is what the remaining ones report before each stop."""

    async def main(world: ClusterWorld) -> None:
        world.start()
        running = list(world.controllers.values())
        for need in needs:
            await asyncio.sleep(5)
            assert {need_for(controller) for controller in running} == {need}
            running.pop().kill()

    simulate(1, main, controllers=len(needs), brokers=0)


def test_a_readmitted_controller_reports_that_it_catches_up_until_it_has_its_vote() -> None:
    async def main(world: ClusterWorld) -> None:
        world.start()
        await asyncio.sleep(5)
        readmitted, absent, other = world.controllers.values()
        readmitted.kill()
        absent.kill()
        await asyncio.sleep(5)
        readmit(Path(CONTROLLER_FOLDER), "simulated", learner_id=1, set_aside=True, file_system=readmitted.disk)
        readmitted.start()
        await asyncio.sleep(5)
        assert need_for(readmitted, RECOVERY_METRICS) == 1
        assert need_for(other, RECOVERY_METRICS) == 0

        absent.start()
        await world.until(lambda: need_for(readmitted, RECOVERY_METRICS) == 0, "the controller has its vote")

    simulate(1, main, brokers=0)
