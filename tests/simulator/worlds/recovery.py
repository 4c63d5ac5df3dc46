"""A whole cluster whose controllers are lost or come back as old copies, and whose operator recovers it (rule 43).

The oracles of the large world take the metadata log for one history that only grows. So this world has its own: each
acknowledged record must be on every replica in the end, once, and no process may end.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from random import Random

from klamm.broker.membership.metadata_store import COPY_FILE, POSITION_FILE
from klamm.client import AsyncAdmin, AsyncProducer, NewTopic
from klamm.cluster.image import MetadataImage
from klamm.controller.config import ControllerConfig
from klamm.controller.recovery.folders import survey_controller, write_recovered
from klamm.controller.recovery.plan import RecoveryPlan, plan_recovery
from klamm.deploy.node.survey import controller_folder, survey_brokers
from klamm.proto.problems_pb2 import ProblemKind
from klamm.proto.recovery_pb2 import Survey
from simulator.damage.injector import BROKER_FOLDER, CONTROLLER_FOLDER
from simulator.oracles.breach import Breach
from simulator.topic_creation import create_topics
from simulator.worlds.cluster import WALL_BEGIN_MS, ClusterWorld, ControllerNode, Node, simulate


class Cluster:
    """A simulated cluster, and what its operator can do."""

    def __init__(self, world: ClusterWorld) -> None:
        self.world = world
        self.controllers = list(world.controllers.values())
        self.brokers = list(world.brokers.values())
        self.written: dict[str, int] = {}  # acknowledged records by topic

    async def start(self) -> None:
        self.world.start()
        await self.create("orders")
        await self.write("orders")

    async def as_client[T](self, work: Callable[[], Awaitable[T]]) -> T:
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
        self.written[name] = self.written.get(name, 0) + 1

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
        managers = [broker.server._log_dirs for broker in self.brokers if broker.server]
        return [
            log.log_end_offset for each in managers for log in each.logs.values() if log.topic_partition.topic == name
        ]

    def problems(self) -> set[tuple[int, str]]:
        """What the controllers report, but for the notices about how the simulated cluster was set up."""
        servers = [node.server for node in self.controllers if node.server]
        reported = {(each.kind, each.topic) for server in servers for each in server._problems.current()}
        return reported - {(ProblemKind.OPEN_TO_NODES, ""), (ProblemKind.SINGLE_CONTROLLER, "")}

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
        plan = plan_recovery(survey, now_ms=WALL_BEGIN_MS + int(world.loop.now_s * 1000))
        write_recovered(plan, folders, "0" * 16)
        return plan


def put_back(node: ControllerNode, copy: dict[str, bytes]) -> None:
    """Kills a controller, and gives it these files."""
    node.kill()
    node.disk.lose_folder(CONTROLLER_FOLDER)
    for path, content in copy.items():
        node.disk.overwrite(path, content)


def run(scenario: Callable[[Cluster], Awaitable[None]], controllers: int = 1, seed: int = 1) -> list[str]:
    """Runs a scenario in a cluster with the topic "orders", which has one record. Returns the events."""

    async def main(world: ClusterWorld) -> list[str]:
        cluster = Cluster(world)
        with world.transcript.attached_to_errors():
            await cluster.start()
            await scenario(cluster)
            assert not world.failures, world.failures
        return world.transcript.lines

    return simulate(seed, main, controllers=controllers)


def play(seed: int) -> list[str]:
    """Runs one random history, and returns its events. :raises Breach: it breaks the rule"""
    random = Random(seed)

    async def scenario(cluster: Cluster) -> None:
        for _ in range(random.choice((1, 1, 2))):
            copies = [node.disk.contents() for node in cluster.controllers]
            await _go_on(cluster, random)
            await _lose_controllers(cluster, copies, random)
            cluster.recover(cluster.world.controllers, cluster.world.brokers)
            await _start_all(cluster, random)
            await cluster.in_sync()
            for name in list(cluster.written):
                await cluster.write(name)
            await asyncio.sleep(0.5)
            _check_records(cluster)

    try:
        return run(scenario, random.choice((1, 3)), seed)
    except AssertionError as error:
        if isinstance(error, Breach):
            raise
        raise Breach(43, str(error)) from error


async def _go_on(cluster: Cluster, random: Random) -> None:
    """Some things happen that an earlier copy of the controllers does not know."""
    await cluster.change_leaders(random.randint(1, 3))
    if random.random() < 0.7:
        name = f"topic-{len(cluster.written)}"
        await cluster.create(name)
        await cluster.write(name)
    await asyncio.sleep(random.choice((0, 0, 1.5)))


async def _lose_controllers(cluster: Cluster, copies: list[dict[str, bytes]], random: Random) -> None:
    """In the end no controller runs."""
    restarted = random.sample(cluster.brokers, random.choice((0, 1, 3, 3)))
    forgets = len(restarted) == len(cluster.brokers) and random.random() < 0.3
    if forgets:  # only leader epochs can tell then, and an old copy raises its own a little by fencing the brokers
        await cluster.change_leaders(4)
    for node in (*cluster.controllers, *restarted):
        node.kill()
    if forgets:
        cluster.forget_metadata()
    if random.random() < 0.3:
        for controller in cluster.controllers[random.randint(0, 1) :]:
            controller.disk.wipe()
        return
    for controller, copy in zip(cluster.controllers, copies, strict=True):
        put_back(controller, copy)
    await _start_all(cluster, random)
    await cluster.refused()
    await asyncio.sleep(random.choice((0, 3)))
    for controller in cluster.controllers:
        controller.kill()


async def _start_all(cluster: Cluster, random: Random) -> None:
    down = [node for node in cluster.world.nodes if not node.running]
    for node in random.sample(down, len(down)):
        node.start()
        await asyncio.sleep(random.choice((0, 0.1, 1)))


def _check_records(cluster: Cluster) -> None:
    for name, count in cluster.written.items():
        if (ends := cluster.log_ends(name)) != [count] * len(cluster.brokers):
            raise Breach(43, f"{count} records of {name} were acknowledged, and its logs end at {ends}")
