"""A simulated cluster with a bucket and one tiered topic, for scripted tests."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Any, Final

from klamm.broker.bucket.objects import Name
from klamm.broker.replication.partition import Partition
from klamm.client import AsyncAdmin, AsyncConsumer, AsyncProducer, ConfigResource, NewTopic
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import TopicPartition
from klamm.proto.problems import is_fault
from simulator.worlds.cluster import BrokerNode, ClusterWorld, simulate

T: Final = TopicPartition("t", 0)
TIERED: Final = {"remote.storage.enable": "true", "local.retention.bytes": "1000", "segment.bytes": "1000"}
KEPT: Final = {**TIERED, "local.retention.bytes": "-1"}  # the disk keeps all records too
BUCKET: Final = {"remote.log.storage.url": "file:///bucket", "log.retention.check.interval.ms": "1000"}


class Tiered:
    """A cluster with the topic `t`. Each record has its number as its value."""

    def __init__(self, world: ClusterWorld, admin: AsyncAdmin) -> None:
        self.world, self.admin = world, admin
        self.count = 0

    def replica(self, node: BrokerNode) -> Partition:
        assert node.server is not None
        found = node.server.components.replica_manager.partitions.get(*T)
        assert found is not None
        return found

    @property
    def leader_node(self) -> BrokerNode:
        return next(each for each in self.world.brokers.values() if each.serving and self.replica(each).leader)

    @property
    def leader(self) -> Partition:
        return self.replica(self.leader_node)

    def object_keys(self) -> list[str]:
        topic_id = self.leader.topic_id_partition.topic_id
        names = {key: Name.of(key) for key in self.world.bucket.objects}
        return sorted(key for key, name in names.items() if name and name.partition.topic_id == topic_id)

    def problems(self) -> set[int]:
        servers = [each.server for each in self.world.brokers.values() if each.serving and each.server]
        kinds = {it.kind for each in servers for it in each.components.replica_manager.partitions.problems.current()}
        return set(filter(is_fault, kinds))

    async def write(self, count: int, *, settles: bool = True) -> None:
        async with AsyncProducer(bootstrap_servers=self.world.bootstrap_servers) as producer:
            for number in range(self.count, self.count + count):
                await (
                    await producer.send(
                        "t", b"%0100d" % number, key=b"%d" % (number % 3), timestamp_ms=self.time_of(number)
                    )
                )
        self.count += count
        if settles:
            await asyncio.sleep(15)

    def time_of(self, number: int) -> int:
        return 1_700_000_000_000 + (10_000 if number == 7 else number)

    @asynccontextmanager
    async def consumer(self, **arguments: Any) -> AsyncIterator[AsyncConsumer]:
        servers = self.world.bootstrap_servers
        arguments.setdefault("isolation_level", "read_uncommitted")
        async with AsyncConsumer(bootstrap_servers=servers, auto_offset_reset="earliest", **arguments) as consumer:
            consumer.assign([T])
            yield consumer

    async def read(self, **arguments: Any) -> list[int]:
        async with self.consumer(**arguments) as consumer:
            values: list[int] = []
            while records := (await consumer.getmany(timeout_ms=5_000)).get(T):
                values += [int(record.value) for record in records]
            return values

    async def offset(self, timestamp: int) -> int | None:
        server = self.leader_node.server
        assert server is not None
        outcome = await server.components.replica_manager.list_offset(T, timestamp, None)
        assert outcome.error is ErrorCode.NONE, outcome
        return outcome.offset

    async def configure(self, settings: dict[str, str | None]) -> None:
        await self.admin.alter_configs([ConfigResource("topic", "t", settings)])
        await asyncio.sleep(5)

    def damage_batch(self, node: BrokerNode, offset: int) -> None:
        path = self.replica(node).log.segments.containing(offset).path
        node.disk.flip_bit(path, 8 * node.disk.contents()[path].index(b"%0100d" % offset))

    async def change_leader(self) -> None:
        node = self.leader_node
        node.kill()
        await asyncio.sleep(10)
        node.start()
        await asyncio.sleep(10)


def with_topic(
    scenario: Callable[[Tiered], Awaitable[None]], settings: dict[str, str] = TIERED, brokers: int = 3
) -> None:
    """Starts a cluster, creates the topic `t` with a replica on each broker, and runs the scenario as a client."""

    async def as_client(world: ClusterWorld) -> None:
        async with AsyncAdmin(bootstrap_servers=world.bootstrap_servers) as admin:
            await admin.create_topics([NewTopic("t", 1, brokers, {}, {"retention.ms": "-1", **settings})])
            await scenario(Tiered(world, admin))

    async def main(world: ClusterWorld) -> None:
        world.broker_properties |= BUCKET
        world.network.is_digested = False
        world.start()
        await world.until(lambda: all(broker.serving for broker in world.brokers.values()), "the brokers serve")
        await world.client("client", 1).run(lambda: world.loop.create_task(as_client(world)))
        assert not world.failures

    simulate(1, main, controllers=1, brokers=brokers)
