"""Controllers that are lost, or come back as old copies, and `klamm recover` (rule 43), in a simulated cluster."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from pathlib import Path
from typing import TypeVar

import pytest
from klamm.broker.membership.metadata_store import COPY_FILE, POSITION_FILE
from klamm.client import AsyncAdmin, AsyncProducer, ConfigResource, ConfigResourceType, NewTopic
from klamm.cluster.image import MetadataImage
from klamm.controller.config import ControllerConfig
from klamm.controller.raft.quorum_folder import format_joining
from klamm.controller.recovery.folders import survey_controller, write_recovered
from klamm.controller.recovery.plan import RecoveryPlan, plan_recovery
from klamm.deploy.node.survey import controller_folder, survey_brokers
from klamm.proto.problems_pb2 import ProblemKind
from klamm.proto.recovery_pb2 import Survey
from simulator.damage.injector import BROKER_FOLDER, CONTROLLER_FOLDER
from simulator.topic_creation import create_topics
from simulator.worlds.cluster import ClusterWorld, ControllerNode, Node, simulate

T = TypeVar("T")


class Cluster:
    """A simulated cluster, and what its operator can do."""

    def __init__(self, world: ClusterWorld) -> None:
        self.world = world
        self.controllers = list(world.controllers.values())
        self.brokers = list(world.brokers.values())

    async def start(self) -> None:
        self.world.start()
        await self.create("orders")
        await self.write("orders")

    async def as_client(self, work: Callable[[], Awaitable[T]]) -> T:
        async def run() -> T:
            return await work()

        task: asyncio.Task[T] = self.world.client("client", 1).run(lambda: self.world.loop.create_task(run()))
        await self.world.until(task.done, "a client is done")
        return task.result()

    async def admin(self, call: Callable[[AsyncAdmin], Awaitable[object]]) -> None:
        async def work() -> None:
            async with AsyncAdmin(bootstrap_servers=self.world.bootstrap_servers) as admin:
                await call(admin)

        await self.as_client(work)

    async def create(self, name: str, replicas: int = 3) -> None:
        await self.world.until(lambda: any(broker.serving for broker in self.brokers), "a broker serves")
        topic = NewTopic(name, 1, replicas, topic_configs={"retention.ms": "3600000"})
        await self.as_client(lambda: create_topics(self.world.bootstrap_servers, [topic]))

    async def write(self, name: str) -> None:
        """One record from a new idempotent producer."""

        async def work() -> None:
            async with AsyncProducer(bootstrap_servers=self.world.bootstrap_servers) as producer:
                await producer.send_and_wait(name, b"record")

        await self.as_client(work)

    async def change_leaders(self, times: int) -> None:
        for _ in range(times):
            leader = self.world.brokers[self.image().topics["orders"].partitions[0].leader or 0]
            await self.stop([leader])
            leader.start()
            await self.in_sync()
            await self.write("orders")

    async def stop(self, nodes: Iterable[Node]) -> None:
        for node in nodes:
            node.request_stop()
            await self.world.until(lambda node=node: not node.running, "it stops")  # type: ignore[misc]

    def image(self) -> MetadataImage:
        return max((node.server.image for node in self.controllers if node.server), key=lambda each: each.end_offset)

    async def in_sync(self, replicas: int = 3) -> None:
        def is_done() -> bool:
            partitions = [each for _, each in self.image().partitions()]
            return bool(partitions) and all(len(each.isr) == replicas for each in partitions)

        await asyncio.sleep(0.5)
        await self.world.until(is_done, "the replicas are in sync")
        await asyncio.sleep(0.5)

    def log_ends(self, name: str) -> list[int]:
        managers = [broker.server._log_manager for broker in self.brokers if broker.server]
        return [
            log.log_end_offset for each in managers for log in each.logs.values() if log.topic_partition.topic == name
        ]

    def problems(self) -> set[tuple[int, str]]:
        servers = [node.server for node in self.controllers if node.server]
        return {(each.kind, each.topic) for server in servers for each in server._problems.current()}

    async def refused(self) -> None:
        await self.world.until(lambda: (ProblemKind.CONTROLLERS_BEHIND, "") in self.problems(), "they are refused")

    def forget_metadata(self) -> None:
        """The brokers' folders become like those of a version that kept no metadata."""
        for broker in self.brokers:
            for name in (COPY_FILE, POSITION_FILE):
                broker.disk.overwrite(f"{BROKER_FOLDER}/{name}", None)

    def recover(self, controllers: Iterable[int], brokers: Iterable[int]) -> RecoveryPlan:
        world, survey = self.world, Survey()
        for number in brokers:
            survey.brokers.extend(survey_brokers(world.broker_config(number), world.brokers[number].disk))
        folders = [
            controller_folder(ControllerConfig.parse(world.controller_properties(each)), world.controllers[each].disk)
            for each in controllers
        ]
        survey.controllers.extend(map(survey_controller, folders))
        plan = plan_recovery(survey)
        write_recovered(plan, folders, "0" * 16)
        return plan


def _put_back(node: ControllerNode, copy: dict[str, bytes]) -> None:
    node.kill()
    node.disk.lose_folder(CONTROLLER_FOLDER)
    for path, content in copy.items():
        node.disk.overwrite(path, content)


def _run(scenario: Callable[[Cluster], Awaitable[None]], controllers: int = 1) -> None:
    async def main(world: ClusterWorld) -> None:
        cluster = Cluster(world)
        await cluster.start()
        await scenario(cluster)
        assert not world.failures

    simulate(1, main, controllers=controllers)


@pytest.mark.parametrize("brokers", ["run on", "restart", "restart without stored metadata"])
def test_rule_43_an_old_copy_of_the_controllers_is_refused_and_then_recovered(brokers: str) -> None:
    async def scenario(cluster: Cluster) -> None:
        (controller,) = cluster.controllers
        copy = controller.disk.contents()
        await cluster.change_leaders(4)
        await cluster.create("later")
        await cluster.write("later")
        await cluster.in_sync()
        if brokers != "run on":
            await cluster.stop(cluster.brokers)
        if "without" in brokers:
            cluster.forget_metadata()
        _put_back(controller, copy)
        for node in cluster.world.nodes:
            if not node.running:
                node.start()
        await cluster.refused()
        end_offset = cluster.image().end_offset
        await asyncio.sleep(0 if brokers == "run on" else 65)  # longer than a start waits for controllers
        assert cluster.image().end_offset == end_offset, "it has decided something"
        assert all(broker.running for broker in cluster.brokers)
        assert (cluster.log_ends("orders"), cluster.log_ends("later")) == ([5] * 3, [1] * 3)

        controller.kill()
        cluster.recover([1], [1, 2, 3])
        controller.start()
        await cluster.in_sync()
        await cluster.write("orders")  # a producer id that is given out again would make it pass for a repetition
        await cluster.write("later")
        assert (cluster.log_ends("orders"), cluster.log_ends("later")) == ([6] * 3, [2] * 3)
        lost = ("orders", "later") if "without" in brokers else ()
        assert cluster.problems() == {(ProblemKind.SETTINGS_LOST, name) for name in lost}
        assert cluster.image().topic_config("later").retention_ms == (-1 if lost else 3_600_000)

    _run(scenario)


def test_rule_43_another_history_is_refused_although_it_is_longer() -> None:
    async def scenario(cluster: Cluster) -> None:
        (controller,) = cluster.controllers
        copy = controller.disk.contents()
        controller.kill()
        controller.start()
        await cluster.create("later")
        await cluster.stop(cluster.brokers)
        end_offset = cluster.image().end_offset
        _put_back(controller, copy)
        controller.start()
        cluster.world.add_broker().start()  # it has seen nothing, so that the old copy goes on in the same epoch
        cluster.brokers = [cluster.world.brokers[4]]
        await asyncio.sleep(5)
        while cluster.image().end_offset <= end_offset:
            await cluster.create(f"other-{cluster.image().end_offset}", replicas=1)
        cluster.world.brokers[1].start()
        await cluster.refused()
        assert any("/later-0/" in path for path in cluster.world.brokers[1].disk.contents())

    _run(scenario)


def test_rule_43_the_brokers_folders_alone_bring_the_cluster_back() -> None:
    async def scenario(cluster: Cluster) -> None:
        await cluster.change_leaders(1)
        for node in cluster.world.nodes:
            node.kill()
        for controller in cluster.controllers:
            controller.disk.wipe()
        cluster.forget_metadata()
        assert cluster.recover([1, 2, 3], [1, 2, 3]).topics.adopted == ["orders"]
        cluster.world.start()
        await cluster.in_sync()
        await cluster.write("orders")
        assert cluster.log_ends("orders") == [3] * 3
        assert cluster.problems() == {(ProblemKind.SETTINGS_LOST, "orders")}
        await cluster.admin(
            lambda admin: admin.alter_configs(
                [ConfigResource(ConfigResourceType.TOPIC, "orders", {"retention.ms": "-1"})]
            )
        )
        await cluster.world.until(lambda: not cluster.problems(), "the notice ends")

    _run(scenario, controllers=3)


def test_rule_43_the_last_machine_goes_on_alone_and_the_old_quorum_cannot_take_it_back() -> None:
    async def scenario(cluster: Cluster) -> None:
        await cluster.in_sync()
        first, second, last = cluster.controllers
        for node in (*cluster.controllers, *cluster.brokers[:2]):
            node.kill()
        assert cluster.recover([3], [3]).missing_brokers == (1, 2)
        last.start()
        await cluster.in_sync(replicas=1)
        for node in (first, second, *cluster.brokers[:2]):  # a majority of the old voters
            node.start()
        await cluster.in_sync()
        await cluster.write("orders")
        assert cluster.log_ends("orders") == [2] * 3

        first.kill()
        format_joining(Path(CONTROLLER_FOLDER), "simulated", b"1" * 16, set_aside=True, file_system=first.disk)
        first.start()
        await cluster.admin(lambda admin: admin.add_controller(1))
        assert last.server is not None and set(last.server.voters) == {1, 3}

    _run(scenario, controllers=3)


def test_rule_43_a_running_broker_that_the_recovery_has_not_read_deletes_nothing() -> None:
    async def scenario(cluster: Cluster) -> None:
        (controller,) = cluster.controllers
        copy = controller.disk.contents()
        await cluster.stop(cluster.brokers[:2])
        await cluster.create("later", replicas=1)
        await cluster.write("later")
        _put_back(controller, copy)
        cluster.recover([1], [1, 2])
        controller.start()
        files = cluster.brokers[2].disk.contents
        await cluster.world.until(lambda: not any("/later-0/" in path for path in files()), "it takes the history")
        assert any("/later-0." in path and "-stray/" in path for path in files())

    _run(scenario)


def test_rule_43_one_old_copy_among_three_controllers_catches_up() -> None:
    async def scenario(cluster: Cluster) -> None:
        copies = {node: node.disk.contents() for node in cluster.controllers}
        for number, (node, copy) in enumerate(copies.items()):  # one of them leads when it is its turn
            await cluster.create(f"later-{number}")
            _put_back(node, copy)
            node.start()
            await asyncio.sleep(3)
            assert node.server is not None and node.server.image == cluster.image()
        assert len(cluster.image().topics) == 4 and not cluster.problems()

    _run(scenario, controllers=3)


def test_rule_43_an_old_copy_that_makes_a_majority_with_a_lagging_controller_is_refused() -> None:
    async def scenario(cluster: Cluster) -> None:
        leader, lagging, old = sorted(
            cluster.controllers, key=lambda node: node.node_id != cluster.image().controller_id
        )
        lagging.kill()
        copy = old.disk.contents()
        await cluster.create("later")
        await cluster.write("later")
        leader.kill()
        _put_back(old, copy)
        old.start()
        lagging.start()
        await cluster.refused()
        assert cluster.log_ends("later") == [1] * 3

    _run(scenario, controllers=3)
