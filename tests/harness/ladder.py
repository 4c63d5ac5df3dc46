"""An inbox and a ladder with real movers, on the broker of a `ShareLeader`."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

from harness.share_leader import ShareLeader
from klamm.broker.delays.movers import Movers
from klamm.broker.replication.partition_request import PartitionProduce, ProduceOutcome
from klamm.proto.delays import BINDING, REQUIRED_SETTINGS
from klamm.proto.records.batch import batches
from klamm.proto.records.codec import DecodedRecord, build_batch, new_builder, read_batch


class Ladder:
    """The topic "t", with an inbox and a ladder."""

    def __init__(self, leader: ShareLeader) -> None:
        self.leader, self.cluster, self.replicas = leader, leader.broker.cluster, leader.broker.replica_manager
        self.movers = Movers(self.replicas, leader.forwarder, leader, leader.broker.failures.append)

    async def replay(self) -> None:
        await self.leader.replay()
        self.movers.metadata_applied(self.cluster.image)

    async def send(self, *records: tuple[bytes | None, bytes, Any], compression: int = 0) -> ProduceOutcome:
        """Each is a key, a value, and a delay in ms or a list of headers."""
        builder, now_ms = new_builder(1 << 30), self.leader.wall_ms()
        for index, (key, value, when) in enumerate(records):
            headers = when if isinstance(when, list) else [("a", None), ("deliverAfter", b"%d" % (now_ms + when))]
            builder.append(index, now_ms, key, value, headers)
        request = PartitionProduce("t.delayed", None, 0, None, bytes(build_batch(builder, compression)))
        return (await self.replicas.appender.produce([request], -1, 1_000))[0]

    def records(self, topic: str, number: int) -> list[DecodedRecord]:
        log = self.replicas.partitions.by_name[topic, number].log
        data = bytes(log.view(log.log_start_offset, max_bytes=1 << 24, end_offset=log.log_end_offset))
        return [record for at, header in batches(data) for record in read_batch(data[at : at + header.size_bytes])]

    def arrived(self) -> list[bytes | None]:
        return [record.value for number in (0, 1) for record in self.records("t", number)]

    def stored_bytes(self, topic: str) -> int:
        partitions = self.replicas.partitions.by_name.values()
        return sum(partition.log.size_bytes for partition in partitions if partition.topic == topic)

    def problems(self) -> str:
        return " ".join(each.message for each in self.replicas.partitions.problems.current())

    async def until(self, condition: Callable[[], object]) -> None:
        while not condition() or any(each.is_moving for each in self.movers.all):  # noqa: ASYNC110
            await asyncio.sleep(0.005)

    def skip(self, milliseconds: int) -> None:
        """Ages what is in the logs now."""
        ends = {each.topic_id_partition: each.log.log_end_offset for each in self.replicas.partitions.by_name.values()}
        self.movers.skipped_ms = lambda name, end_offset: milliseconds if end_offset <= ends[name] else 0
        for each in self.movers.all:
            each.wake()


@asynccontextmanager
async def ladder_of(leader: ShareLeader) -> AsyncIterator[Ladder]:
    ladder = Ladder(leader)
    settings: dict[str, Any] = {**REQUIRED_SETTINGS, BINDING: str(leader.partition().topic_id)}
    ladder.cluster.create_topic("t.ladder", assignments=[[1]] * 11, max_message_bytes="100000000", **settings)
    ladder.cluster.create_topic("t.delayed", assignments=[[1]], **settings)
    await ladder.replay()
    try:
        yield ladder
    finally:
        await ladder.movers.stop(finishes_steps=False)
