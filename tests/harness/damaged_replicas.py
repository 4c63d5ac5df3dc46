"""A replicated partition whose batches a test can damage, to see them repaired."""

from collections.abc import Callable, Coroutine
from random import Random
from typing import Any

from harness.fetching import fetch_from
from harness.record_batches import record_batch
from harness.virtual_loop import VirtualLoop, run_virtual
from klamm.broker.replication.partition import Partition
from klamm.broker.replication.partition_request import FetchOutcome, PartitionFetch, PartitionProduce
from klamm.broker.replication.replica_manager import ReplicaManager
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import BrokerId, Offset
from klamm.proto.records.batch import batches
from simulator.worlds.replicas import ReplicaWorld

COUNT = 10
SIZE = len(record_batch([b"value"]))


class Replicas:
    """The partition t-0, with one record in each of its batches. Broker 1 leads at first."""

    def __init__(self, world: ReplicaWorld) -> None:
        self.world = world

    def manager(self, number: int) -> ReplicaManager:
        manager = self.world.brokers[BrokerId(number)].manager
        assert manager is not None
        return manager

    def __getitem__(self, number: int) -> Partition:
        partition = self.manager(number).partitions.get("t", 0)
        assert partition is not None
        return partition

    def leads(self, number: int) -> bool:
        manager = self.world.brokers[BrokerId(number)].manager
        partition = None if manager is None else manager.partitions.get("t", 0)
        return partition is not None and partition.leader is not None

    def file(self, number: int) -> bytearray:
        broker = self.world.brokers[BrokerId(number)]
        return broker.disk.files[broker.segment("t", 0)].data

    def damage(self, number: int, *offsets: int) -> None:
        for offset in offsets:
            self.file(number)[offset * SIZE + 65] ^= 1

    def problems(self, number: int) -> list[int]:
        return [problem.kind for problem in self[number].host.problems.current()]

    async def produce(self, number: int = 1, acks: int = -1) -> ErrorCode:
        request = PartitionProduce("t", None, 0, None, bytes(record_batch([b"value"], timestamps=self.world.now_ms)))
        return (await self.manager(number).appender.produce([request], acks, 1_000))[0].error

    async def fetch(self, offset: int, number: int = 1) -> FetchOutcome:
        request = PartitionFetch("t", None, 0, None, Offset(offset), 1 << 20, None)
        return (await fetch_from(self.manager(number).reader, [request], 0, 1, 1 << 20))[0]

    async def offsets(self, offset: int = 0, number: int = 1) -> list[int]:
        records = (await self.fetch(offset, number)).records
        return [header.base_offset for _, header in batches(records) if header.record_count]


def simulated(
    test: Callable[[Replicas], Coroutine[Any, Any, None]], brokers: tuple[int, ...] = (1, 2, 3), **configs: str
) -> None:
    """Runs a test on a partition that has `COUNT` records on each of these brokers."""

    async def main(loop: VirtualLoop) -> None:
        world = ReplicaWorld(loop, Random(7))
        await world.start()
        replicas = Replicas(world)
        world.create_topic("t", [list(brokers)], retention_ms="-1", **configs)
        await world.until(lambda: all(replicas.manager(number).partitions.get("t", 0) for number in brokers))
        for _ in range(COUNT):
            assert await replicas.produce() is ErrorCode.NONE
        await test(replicas)
        await world.stop()
        assert not world.errors

    run_virtual(main)
