"""A copier fills a tiered copy in a whole cluster, while brokers and the bucket fail (rule 48).

The source is that of `copies.py`, and all its records are older than the copy's retention. In the end the disks must
have dropped the history, and consumers must get the source's records: from the copy, and after its promotion.
"""

import asyncio
from contextlib import suppress
from random import Random
from typing import Final

from klamm.client import AsyncAdmin, ConfigResource, NewTopic
from klamm.proto.copies import COPY_OF
from klamm.proto.errors import KafkaError
from klamm.proto.identifiers import TopicId, TopicPartition
from simulator.oracles.breach import Breach
from simulator.schedule import BUCKET_SETTINGS
from simulator.topic_creation import create_topics
from simulator.worlds.bucket import small_objects
from simulator.worlds.cluster import ClusterWorld, simulate
from simulator.worlds.copies import Source
from simulator.worlds.restore import frequent_uploads, read

COPY: Final = TopicPartition("copy", 0)
_EARLIEST_LOCAL: Final = -4
_SETTINGS: Final = {
    COPY_OF: "source",
    "remote.storage.enable": "true",
    "segment.bytes": "1000",
    "retention.ms": "1000",
    "retention.bytes": "1000",
    "local.retention.bytes": "300",
}


class TieredCopyWorld:
    """One history."""

    def __init__(self, world: ClusterWorld) -> None:
        self._world = world
        self._random = Random(f"{world.seed} tiered copies")
        self._source = Source(self._random, has_gaps=self._random.random() < 0.5)
        self._end = -1  # of the copy
        self.story = world.transcript.lines
        self.fault_count = self._random.randint(2, 5)

    async def play(self) -> None:
        world = self._world
        await create_topics(world.bootstrap_servers, [NewTopic(COPY.topic, 1, 2, topic_configs=_SETTINGS)])
        async with AsyncAdmin(bootstrap_servers=world.bootstrap_servers) as admin, asyncio.timeout(300):
            [topic] = await admin.describe_topics([COPY.topic])
            faults = asyncio.create_task(self._inject_faults(admin))
            while not faults.done():
                if self._random.random() < 0.03:
                    self._source.delete_old_records()
                await self._copy_more(admin, topic.topic_id)
            faults.result()
            history_end = self._source.end
            for _ in range(20):
                await self._copy_more(admin, topic.topic_id)
            await self._wait_for_local_start(admin, history_end)
            await self._compare()

            promoted = {COPY_OF: None, "retention.ms": "-1", "retention.bytes": "-1"}
            await admin.alter_configs([ConfigResource("topic", COPY.topic, promoted)])
            await self._compare()

    async def _copy_more(self, admin: AsyncAdmin, topic_id: TopicId) -> None:
        source = self._source
        source.grow()
        while self._end < source.end:
            await asyncio.sleep(0.1)
            try:
                batches = source.read(self._end, 6)
                self._end = await admin.append_copy(COPY, topic_id, self._end, batches, start_offset=source.start)
            except KafkaError as error:
                if not error.retriable:
                    raise

    async def _inject_faults(self, admin: AsyncAdmin) -> None:
        world = self._world
        for _ in range(self.fault_count):
            await asyncio.sleep(self._random.choice((0.1, 1.0)))
            fault = self._random.choice(("kill", "outage", "reassign"))
            replicas = self._random.sample(sorted(world.brokers), 2)
            world.transcript.note(f"fault {fault} {replicas}")
            broker = world.brokers[replicas[0]]
            if fault == "kill":
                broker.kill()
            elif fault == "outage":
                world.bucket.is_down = True
            else:
                with suppress(KafkaError):
                    await admin.alter_partition_reassignments({COPY: replicas})
            await asyncio.sleep(self._random.choice((0.1, 2.0)))
            world.bucket.is_down = False
            if not broker.running:
                broker.start()

    async def _wait_for_local_start(self, admin: AsyncAdmin, offset: int) -> None:
        for _ in range(60):
            await asyncio.sleep(0.5)
            local_start = (await admin.list_offsets({COPY: _EARLIEST_LOCAL}))[COPY]
            if local_start is not None and local_start.offset > offset:
                return
        raise Breach(48, f"the disk of a tiered copy still has offset {offset}")

    async def _compare(self) -> None:
        source = self._source
        copied = (await read(self._world, COPY))[COPY]
        offsets = {offset for offset in (*copied, *source.records) if offset >= source.start}
        if differing := [offset for offset in offsets if copied.get(offset) != source.records.get(offset)]:
            raise Breach(48, f"the copy differs from its source at offset {min(differing)}")
        for name, error in self._world.failures:
            raise Breach(0, f"{name} has failed: {error!r}") from error


def play(seed: int) -> TieredCopyWorld:
    """Runs one seed. An error has the story as a note."""

    async def main(world: ClusterWorld) -> TieredCopyWorld:
        world.broker_properties |= {**BUCKET_SETTINGS, "log.retention.check.interval.ms": "400"}
        world.network.is_digested = False
        world.start()
        await world.until(lambda: all(broker.serving for broker in world.brokers.values()), "the brokers serve")
        played = TieredCopyWorld(world)
        try:
            await world.client("copier", 1).run(asyncio.create_task, played.play())
        except Exception as error:
            error.add_note("\n".join(played.story))
            raise
        return played

    with small_objects(), frequent_uploads(seed):
        return simulate(seed, main, controllers=1, brokers=3)
