"""Nothing is left in the nodes' memory or on their disks of topics, groups and clients that have come and gone."""

import asyncio
import gc
from collections import Counter
from collections.abc import Awaitable, Callable
from typing import Final

import pytest
from klamm.client import AsyncAdmin, ConfigResource, ConfigResourceType
from klamm.node.process.census import table_sizes
from klamm.proto.errors import GroupIdNotFoundError
from simulator.worlds.cluster import ClusterWorld, simulate

from campaigns.soak.churn import EXPIRING_BROKER, PREFIX, RETAINED, Churn

ROUNDS: Final = 10
BOUNDED: Final = {
    # These are only pruned at a certain size or age, which takes more rounds. Their unit tests check that.
    "ActiveController.commit_seconds",
    "Callers._callers",
    "ClientWarnings._commits",
    "CommitTopics._deletions",
    "EncodedTopics._encoded",
    "LastConnection._attempts",
    "LateCommits._last",
    "MetadataDescriptions._known",
    "OpenTransactions._ended",
    "TransactionGuards._marked",
    # `ConnectionWatch` removes these. It looks at real sockets, so it does not run in the simulator.
    "GrpcConnection.address",
    "GrpcMemory.connections",
    # Those caches hold the images of deleted topics.
    "PartitionImage.evidence",
    "PartitionImage.isr",
    "PartitionImage.replicas",
    "TopicImage.partitions",
    # There is one histogram for each API that was used.
    "Histogram._counts",
    # These are logs, which are truncated at the size that a setting gives.
    "Journal._entries",
    "Journal._offsets",
    "MetadataLog._ends",
    "MetadataLog._records",
}
"""The tables that may have grown. Add one only if it has a small limit, and never keeps growing for hours."""


def with_churn(scenario: Callable[[ClusterWorld, AsyncAdmin, Churn], Awaitable[None]]) -> None:
    async def as_client(world: ClusterWorld) -> None:
        connection = {"bootstrap_servers": world.bootstrap_servers}
        async with AsyncAdmin(bootstrap_servers=world.bootstrap_servers) as admin:
            churn = Churn(admin, connection, world.kafka_bootstrap_servers, len(world.brokers))
            await churn.prepare()
            await scenario(world, admin, churn)

    async def main(world: ClusterWorld) -> None:
        world.broker_properties |= {**EXPIRING_BROKER, "max.incremental.fetch.session.cache.slots": "2"}
        world.network.is_digested = False
        world.start()
        await world.until(lambda: all(broker.serving for broker in world.brokers.values()), "the brokers serve")
        await world.client("churn", 1).run(lambda: world.loop.create_task(as_client(world)))
        assert not world.failures

    simulate(1, main, controllers=1, brokers=2)


def test_no_table_and_no_folder_keeps_what_has_gone() -> None:
    async def scenario(world: ClusterWorld, _: AsyncAdmin, churn: Churn) -> None:
        sizes: list[Counter[str]] = []
        for first in (1, 1 + ROUNDS):
            for number in range(first, first + ROUNDS):
                await churn.run_round(number)
            await asyncio.sleep(50)  # the sessions of members that have not left
            await churn.sweep()
            await asyncio.sleep(80)  # producer ids and transactional ids
            world.loop.tasks = [task for task in world.loop.tasks if not task.done()]
            world.network._ends = {end: None for end in world.network._ends if end.open}  # it drops them only later
            gc.collect()
            sizes.append(table_sizes(gc.get_objects()))
        assert churn.counts == {"completed": 2 * ROUNDS} and not any(await churn.leftovers())
        grown = {name: count for name, count in (sizes[1] - sizes[0]).items() if count >= ROUNDS // 2}
        assert "MetadataLog._records" in grown, "the census sees nothing"
        assert {name: count for name, count in grown.items() if name not in BOUNDED} == {}
        folders = {folder for broker in world.brokers.values() for folder in broker.disk.folders}
        assert [folder for folder in folders if PREFIX in folder and RETAINED not in folder] == []

    with_churn(scenario)


def test_deleting_a_group_that_has_only_settings_removes_them() -> None:
    async def scenario(_: ClusterWorld, admin: AsyncAdmin, __: Churn) -> None:
        settings = {"share.auto.offset.reset": "earliest"}
        await admin.alter_configs([ConfigResource(ConfigResourceType.GROUP, name, settings) for name in "ab"])
        await admin.delete_consumer_groups(["a"])
        await asyncio.sleep(1)
        assert [each.name for each in await admin.list_config_resources([ConfigResourceType.GROUP])] == ["b"]
        with pytest.raises(GroupIdNotFoundError):
            await admin.delete_consumer_groups(["a"])

    with_churn(scenario)
