"""A leader that loses only large messages gives way. One whose followers are slow, or at fault themselves, stays."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from itertools import permutations

import pytest
from klamm.client import AsyncAdmin, AsyncProducer, NewTopic
from klamm.cluster.image import PartitionImage
from simulator.faults import image_of
from simulator.machine.network import Impairment
from simulator.worlds.cluster import ClusterWorld, simulate

pytestmark = pytest.mark.rules("38")
RECORD = bytes(2_000)
FROM_LEADER = [(1, 2), (1, 3)]
TO_LEADER = [(2, 1), (3, 1)]
type Links = Iterable[tuple[int, int]]


def state_of(world: ClusterWorld) -> PartitionImage:
    return image_of(world).topics["t"].partitions[0]


def impair(world: ClusterWorld, links: Links, **limits: int) -> None:
    for source, target in links:
        world.network.impair(world.brokers[source].host, world.brokers[target].host, Impairment(**limits))


def run(script: Callable[[ClusterWorld, AsyncProducer], Awaitable[None]]) -> None:
    """Runs the script in a client, once broker 1 leads the topic "t" and both followers have a record."""

    async def client(world: ClusterWorld) -> None:
        async with AsyncAdmin(bootstrap_servers=world.bootstrap_servers) as admin:
            await admin.create_topics([NewTopic("t", replica_assignments={0: [1, 2, 3]})])
        async with AsyncProducer(bootstrap_servers=world.bootstrap_servers) as producer:
            await producer.send_and_wait("t", RECORD)
            await script(world, producer)

    async def main(world: ClusterWorld) -> None:
        world.start()
        await world.until(lambda: all(broker.serving for broker in world.brokers.values()), "the brokers start")
        await asyncio.sleep(1)
        task = world.client("client", 1).run(lambda: world.loop.create_task(client(world)))
        await world.until(task.done, "the client ends", 300)
        task.result()
        assert not world.failures

    simulate(1, main)


@pytest.mark.mutant("only_small_probes")
@pytest.mark.parametrize("links", [FROM_LEADER, FROM_LEADER + TO_LEADER])
def test_writes_go_on_without_a_leader_that_loses_large_messages(links: Links) -> None:
    async def script(world: ClusterWorld, producer: AsyncProducer) -> None:
        impair(world, links, largest_bytes=1_400)
        sending = asyncio.ensure_future(producer.send_and_wait("t", RECORD))
        await world.until(lambda: state_of(world).leader in (2, 3), "it gives way", 20)
        epoch = state_of(world).leader_epoch
        assert (await sending).offset == 1
        await asyncio.sleep(20)
        await producer.send_and_wait("t", RECORD)
        assert state_of(world).leader_epoch == epoch
        world.network.reconnect()
        await world.until(lambda: len(state_of(world).isr) == 3, "it is in sync again")

    run(script)


@pytest.mark.parametrize(
    "links",
    [
        pytest.param([(1, 3), (3, 1), (2, 3), (3, 2)], id="one follower"),
        pytest.param([(1, 2), (3, 2), (1, 3), (2, 3)], id="both followers"),
        pytest.param(list(permutations((1, 2, 3), 2)), id="all brokers"),
    ],
)
def test_followers_that_lose_large_messages_themselves_depose_nobody(links: Links) -> None:
    async def script(world: ClusterWorld, producer: AsyncProducer) -> None:
        epoch = state_of(world).leader_epoch
        impair(world, links, largest_bytes=1_400)
        sending = asyncio.ensure_future(producer.send_and_wait("t", RECORD))
        await asyncio.sleep(25)
        world.network.reconnect()
        await sending
        assert (state_of(world).leader, state_of(world).leader_epoch) == (1, epoch)

    run(script)


@pytest.mark.job("cluster")
@pytest.mark.parametrize("bytes_per_s", [500, 5_000])
def test_a_leader_on_a_narrow_link_stays_even_if_its_streams_break(bytes_per_s: int) -> None:
    async def script(world: ClusterWorld, producer: AsyncProducer) -> None:
        epoch = state_of(world).leader_epoch
        impair(world, FROM_LEADER + TO_LEADER, bytes_per_s=bytes_per_s)
        for end in world.network.connections():
            if end.peer.host == world.brokers[1].host:
                world.network.reset(end)
        await producer.send_and_wait("t", RECORD)
        await asyncio.sleep(150)  # long enough for a large probe
        assert (state_of(world).leader, state_of(world).leader_epoch) == (1, epoch)

    run(script)
