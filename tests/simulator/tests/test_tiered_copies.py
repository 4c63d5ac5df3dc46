"""A copy can be tiered. `make simulate WORLD=tiered_copies` runs many more histories."""

import asyncio

import pytest
from harness.record_batches import record_batch
from klamm.proto.copies import COPY_OF
from simulator.worlds.tiered_copies import play
from simulator.worlds.tiered_topic import TIERED, T, Tiered, with_topic


@pytest.mark.rules("48")
@pytest.mark.job("long", keep=1)
@pytest.mark.parametrize("seed", range(6))
def test_a_tiered_copy_keeps_its_history_in_the_bucket(seed: int) -> None:
    play(seed)


def test_a_copy_can_be_larger_than_the_disk() -> None:
    async def scenario(cluster: Tiered) -> None:
        disk = cluster.leader_node.disk
        disk.capacity = disk.used + 1_000_000
        await asyncio.sleep(10)  # until the broker has measured it
        topic_id = cluster.leader.topic_id_partition.topic_id
        for offset in range(0, 1_000, 2):
            values = [b"%03000d" % number for number in range(offset, offset + 2)]
            await cluster.admin.append_copy(T, topic_id, offset, bytes(record_batch(values, base_offset=offset)))
        assert await cluster.read() == list(range(1_000))

    with_topic(scenario, {**TIERED, COPY_OF: "source", "segment.bytes": "100000"}, brokers=1)
