"""A partition whose log lacks records of the bucket refuses writes and keeps them there. All others go on."""

import asyncio

import pytest
from klamm.proto.errors import PolicyViolationError
from klamm.proto.identifiers import TopicPartition
from klamm.proto.problems_pb2 import ProblemKind
from simulator.damage.lost_quorum import folder_copies, start_from_copies
from simulator.worlds.bucket_backup import Cluster, numbered, run
from simulator.worlds.cluster import NO_SYNCS, BrokerNode
from simulator.worlds.tiered_topic import T

pytestmark = [pytest.mark.rules("B6"), pytest.mark.job("recovery")]

OTHER = TopicPartition("other", 0)
BATCH_BYTES = 170
"""Of one record that `Cluster.write` has sent."""


async def write(cluster: Cluster, numbers: range, topic: str = "t") -> None:
    await cluster.write(numbers, topic)
    await asyncio.sleep(15)


async def start(cluster: Cluster, node: BrokerNode) -> None:
    node.start()
    await cluster.world.until(lambda: node.serving, "the broker serves")
    await asyncio.sleep(15)


async def stop(cluster: Cluster, node: BrokerNode) -> None:
    node.request_stop()
    await cluster.world.until(lambda: not node.running, "the broker has stopped")


def damage_last_batch(node: BrokerNode, position: int, size: int = 4) -> None:
    [path] = [path for path in node.disk.files if "/t-0/" in path and path.endswith(".log")]
    data = bytearray(node.disk.files[path].data)
    assert len(data) % BATCH_BYTES == 0
    at = len(data) - BATCH_BYTES + position
    data[at : at + size] = b"X" * size
    node.disk.overwrite(path, bytes(data))


def in_bucket(cluster: Cluster, number: int) -> bool:
    return any(b"%0100d" % number in data for data in cluster.bucket.objects.values())


async def assert_refuses(cluster: Cluster, lost: int) -> None:
    await asyncio.sleep(20)
    [problem] = cluster.problems(ProblemKind.BUCKET_AHEAD)
    assert (problem.topic, problem.partition) == T
    with pytest.raises(PolicyViolationError, match="newer state"):
        await cluster.write(range(1))
    assert in_bucket(cluster, lost)


@pytest.mark.parametrize(
    ("position", "size"),
    [(100, 4), (4, 4), (8, 4), (23, 4), (57, 4), (-BATCH_BYTES, 2 * BATCH_BYTES)],
    ids=["value", "offset", "length", "last offset", "count", "two batches"],
)
def test_a_loss_that_the_start_has_reported_stops_nothing(position: int, size: int) -> None:
    async def scenario(cluster: Cluster) -> None:
        node = cluster.world.brokers[1]
        await cluster.create()
        await write(cluster, range(4))
        node.kill()
        damage_last_batch(node, position, size)
        await start(cluster, node)
        assert cluster.problems(ProblemKind.RECORDS_LOST)
        assert not cluster.problems(ProblemKind.BUCKET_AHEAD)
        await cluster.write(range(1))
        await cluster.back_up()

    run(scenario)


@pytest.mark.parametrize("position", [100, 23], ids=["value", "last offset"])
def test_a_reported_loss_does_not_explain_later_records(position: int) -> None:
    async def scenario(cluster: Cluster) -> None:
        node = cluster.world.brokers[1]
        await cluster.create()
        await write(cluster, range(4))
        files = folder_copies(cluster.world)[node]
        await write(cluster, range(4, 5))
        start_from_copies({node: files})
        node.kill()
        damage_last_batch(node, position)
        await start(cluster, node)
        await assert_refuses(cluster, 4)

    run(scenario, retention_ms=1_000)


@pytest.mark.parametrize("brokers", [1, 3])
@pytest.mark.parametrize(
    "settings",
    [{}, {"flush.messages": NO_SYNCS}, {"remote.storage.enable": "true"}],
    ids=["plain", "no syncs", "tiered"],
)
def test_only_the_partition_that_went_back_waits_for_the_operator(brokers: int, settings: dict[str, str]) -> None:
    async def scenario(cluster: Cluster) -> None:
        node = cluster.world.brokers[brokers]
        await cluster.create(settings, on=brokers)
        await cluster.create(name="other", on=brokers)
        await write(cluster, range(2))
        await stop(cluster, node)
        files = folder_copies(cluster.world)[node]
        await start(cluster, node)
        await write(cluster, range(100, 102))
        start_from_copies({node: files})
        await assert_refuses(cluster, 101)

        await write(cluster, range(200, 201), "other")
        assert in_bucket(cluster, 200)
        await stop(cluster, node)
        await start(cluster, node)
        await assert_refuses(cluster, 101)
        node.fail_power()
        await asyncio.sleep(30)
        await start(cluster, node)
        await assert_refuses(cluster, 101)

        [problem] = cluster.problems(ProblemKind.BUCKET_AHEAD)
        assert f"`klamm partitions elect-leaders t:0 --election-type unclean --leader {brokers}`" in problem.message
        await cluster.admin(lambda admin: admin.elect_leaders([T], unclean=True, leader=brokers))
        await write(cluster, range(2, 3))
        assert not cluster.problems(ProblemKind.BUCKET_AHEAD)
        await cluster.back_up()
        assert await (await cluster.restored()).values() == numbered(range(3))

    run(scenario, brokers, retention_ms=1_000)


def test_a_restore_has_the_records_that_the_log_lacks_and_the_newer_ones_of_other_partitions() -> None:
    async def scenario(cluster: Cluster) -> None:
        node = cluster.world.brokers[1]
        await cluster.create({"remote.copy.lag.ms": "1000"})
        await cluster.create(name="other")
        await write(cluster, range(2))
        files = folder_copies(cluster.world)[node]
        await write(cluster, range(2, 4))
        start_from_copies({node: files})
        await assert_refuses(cluster, 3)
        await write(cluster, range(2), "other")
        restored = await cluster.restored()
        assert await restored.values() == numbered(range(4))
        assert await restored.values(OTHER) == numbered(range(2))

    run(scenario, retention_ms=1_000)


def test_a_topic_without_syncs_is_judged_after_a_clean_stop_if_only_its_folder_went_back() -> None:
    async def scenario(cluster: Cluster) -> None:
        node = cluster.world.brokers[1]
        await cluster.create({"flush.messages": NO_SYNCS})
        await write(cluster, range(2))
        older = {path: data for path, data in node.disk.contents().items() if "/t-0/" in path}
        await write(cluster, range(100, 102))
        await stop(cluster, node)
        others = {path: data for path, data in node.disk.contents().items() if "/t-0/" not in path}
        start_from_copies({node: others | older})
        await assert_refuses(cluster, 101)

    run(scenario, retention_ms=1_000)


def test_a_power_failure_still_explains_its_loss_after_a_clean_stop() -> None:
    async def scenario(cluster: Cluster) -> None:
        node = cluster.world.brokers[1]
        await cluster.create({"flush.messages": NO_SYNCS})
        await write(cluster, range(2))
        files = folder_copies(cluster.world)[node]
        await write(cluster, range(100, 102))
        cluster.bucket.is_down = True
        start_from_copies({node: files})
        await asyncio.sleep(15)
        await stop(cluster, node)
        cluster.bucket.is_down = False
        await start(cluster, node)
        assert not cluster.problems(ProblemKind.BUCKET_AHEAD)
        await cluster.write(range(2, 3))

    run(scenario)
