"""Reads old records from all replicas, as consumers do. The other clients only read at the ends of the logs, so most
damage would meet no reader. The oracles see the responses."""

import asyncio
from contextlib import suppress
from random import Random
from typing import Final

from klamm.broker.bucket.downloading import BROKER
from klamm.broker.replication import offset_lookup
from klamm.broker.replication.batches.batch_search import BatchSearch, UnsearchedBatch
from klamm.broker.replication.partition import Partition
from klamm.broker.replication.partition_request import Fetch, FetchOutcome, PartitionFetch
from klamm.proto.identifiers import Offset
from simulator.oracles.sight import replicas
from simulator.worlds.cluster import WALL_BEGIN_MS, BrokerNode, ClusterWorld

_ALL_BYTES: Final = 1 << 20


def read(node: BrokerNode, replica: Partition, offset: int, max_bytes: int = _ALL_BYTES) -> FetchOutcome:
    """One fetch under read_committed, in the broker's process and without the network."""
    assert node.server is not None and node.process is not None
    request = PartitionFetch(replica.topic, None, replica.topic_id_partition.partition, None, Offset(offset), max_bytes)
    fetch = Fetch([request], 0, 0, max_bytes, read_committed=True, from_any_replica=True)
    fetch.reads.disable()  # an oracle cannot wait for a thread
    outcome: FetchOutcome = node.process.run(node.server.components.replica_manager.reader.read, fetch)[0]
    return outcome


def look_up(node: BrokerNode, replica: Partition, timestamp: int) -> None:
    """Asks for the first offset at or after a time."""
    assert node.process is not None
    with suppress(UnsearchedBatch):
        node.process.run(offset_lookup._list_offset, replica, timestamp, True, False, BatchSearch(), BROKER)


async def keep_reading(world: ClusterWorld) -> None:
    """Reads at random places until it is cancelled. In some runs it is so slow that the scrub finds damage first."""
    random = Random(f"{world.seed} auditor")
    pause_s = random.choice((0.02, 0.1, 2.0))
    began_s = world.loop.now_s
    while True:
        await asyncio.sleep(pause_s)
        node = random.choice(list(world.brokers.values()))
        if node.serving and node.process is not None and not node.process.paused and (found := replicas(node)):
            replica = random.choice(found)
            offset = random.choice((0, random.randint(0, replica.high_watermark)))
            read(node, replica, offset, random.choice((100, 2_000)))
            if replica.leader is not None:
                look_up(node, replica, WALL_BEGIN_MS + int(random.uniform(began_s, world.loop.now_s) * 1000))
