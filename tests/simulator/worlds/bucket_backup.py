"""A simulated cluster that backs itself up to its bucket, for scripted tests of backups and restores."""

from collections.abc import Awaitable, Callable
from typing import Any

from klamm.client import AsyncAdmin, AsyncProducer, NewTopic
from klamm.proto.identifiers import TopicPartition
from klamm.proto.problems_pb2 import Problem, ProblemKind
from simulator.schedule import AUTHORIZER
from simulator.worlds.cluster import ClusterWorld, simulate
from simulator.worlds.restore import as_client, empty_cluster, machine_of, read, restore_points_of, start
from simulator.worlds.tiered_topic import T


class Cluster:
    """A cluster whose records have their numbers as values."""

    def __init__(self, world: ClusterWorld) -> None:
        self.world, self.bucket = world, world.bucket

    async def admin(self, call: Callable[[AsyncAdmin], Awaitable[Any]]) -> Any:
        async def work() -> Any:
            async with AsyncAdmin(bootstrap_servers=self.world.bootstrap_servers) as admin:
                return await call(admin)

        return await as_client(self.world, work())

    async def create(self, settings: dict[str, str] | None = None, name: str = "t", on: int | None = None) -> None:
        topic = (
            NewTopic(name, 1, 1, {}, settings or {})
            if on is None
            else NewTopic(name, -1, -1, {0: [on]}, settings or {})
        )
        await self.admin(lambda admin: admin.create_topics([topic]))

    async def write(self, numbers: range, topic: str = "t", *, in_one_batch: bool = False) -> None:
        async def work() -> None:
            async with AsyncProducer(bootstrap_servers=self.world.bootstrap_servers, linger_ms=5) as producer:
                for number in numbers:
                    sent = await producer.send(topic, b"%0100d" % number)
                    if not in_one_batch:
                        await sent

        await as_client(self.world, work())

    def restored_end(self, partition: TopicPartition = T) -> int:
        return restore_points_of(self.world)._metadata.image.restores(partition.topic)[-1].end_of(partition.partition)

    async def values(self, partition: TopicPartition = T) -> dict[int, int]:
        found = await as_client(self.world, read(self.world, partition))
        return {offset: int(value) for offset, (_, value) in found[partition].items()}

    async def back_up(self) -> None:
        await self.world.until(lambda: restore_points_of(self.world).is_in_charge, "the first broker is active")
        process = self.world.brokers[min(self.world.brokers)].process
        assert process is not None
        await process.run(self.world.loop.create_task, restore_points_of(self.world).back_up(30_000))

    def lose(self) -> Cluster:
        """Returns other machines, which are empty."""
        for node in self.world.nodes:
            node.kill()
        number = max(self.world.brokers) + 1
        return Cluster(empty_cluster(self.world, number, range(number, number + 1)))

    async def restored(self, **arguments: Any) -> Cluster:
        other = self.lose()
        await machine_of(other.world).restore(**arguments)
        await start(other.world)
        return other

    def problems(self, kind: int) -> list[Problem]:
        servers = [node.server for node in self.world.brokers.values() if node.server is not None]
        reports = [server.components.replica_manager.partitions.problems.current() for server in servers]
        return [problem for report in reports for problem in report if problem.kind == kind]

    def is_behind(self) -> str:
        server = self.world.brokers[1].server
        problems = server.components.replica_manager.partitions.problems.current() if server else ()
        return "".join(each.message for each in problems if each.kind == ProblemKind.BACKUP_BEHIND)


def run(scenario: Callable[[Cluster], Awaitable[None]], brokers: int = 1, retention_ms: int = 86_400_000) -> None:
    """Starts a cluster, waits for its first backup, and runs the scenario."""

    async def main(world: ClusterWorld) -> None:
        world.broker_properties |= {
            "remote.log.storage.url": "file:///bucket",
            "remote.log.backup.retention.ms": str(retention_ms),
            "log.retention.check.interval.ms": "1000",
        }
        world.broker_properties |= AUTHORIZER
        world.controller_settings |= AUTHORIZER
        world.network.is_digested = False
        await start(world)
        await world.until(lambda: restore_points_of(world).last is not None, "the first restore point")
        await scenario(Cluster(world))
        assert not world.failures

    simulate(1, main, controllers=1, brokers=brokers)


def numbered(numbers: range) -> dict[int, int]:
    """Returns what `Cluster.values` gives if each of these records has its number as its offset."""
    return {number: number for number in numbers}
