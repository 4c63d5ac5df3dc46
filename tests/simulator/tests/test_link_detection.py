"""What replication and elections do with the table of links, in whole clusters with the default timeouts."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from itertools import combinations

import pytest
from klamm.broker import components
from klamm.broker.detection.link_targets import link_targets
from klamm.client import AsyncAdmin, AsyncProducer, NewTopic
from klamm.cluster.image import PartitionImage
from klamm.node.links import link_table
from klamm.node.links.link import LinkState
from simulator.faults import image_of
from simulator.machine.network import Impairment
from simulator.worlds.cluster import ClusterWorld, Node, simulate

pytestmark = [pytest.mark.rules("33", "38"), pytest.mark.job("network")]

LAG_TIME_S = 10
"""The default of replica.lag.time.max.ms. The simulated clock decides, so these tests can tell sooner from later."""
type Script = Callable[[ClusterWorld, AsyncProducer], Awaitable[None]]


def run(script: Script, *, brokers: dict[str, str] | None = None, controllers: dict[str, str] | None = None) -> None:
    """Runs the script in a client, once broker 1 leads the topic "t" and both followers have a record."""

    async def client(world: ClusterWorld) -> None:
        async with AsyncAdmin(bootstrap_servers=world.bootstrap_servers) as admin:
            await admin.create_topics([NewTopic("t", replica_assignments={0: [1, 2, 3]})])
        async with AsyncProducer(bootstrap_servers=world.bootstrap_servers) as producer:
            await producer.send_and_wait("t", b"first")
            await asyncio.sleep(5)
            await script(world, producer)

    async def main(world: ClusterWorld) -> None:
        world.broker_properties |= brokers or {}
        world.controller_settings |= controllers or {}
        world.start()
        await world.until(lambda: all(broker.serving for broker in world.brokers.values()), "the brokers start")
        await asyncio.sleep(1)
        task = world.client("client", 1).run(lambda: world.loop.create_task(client(world)))
        await world.until(task.done, "the client ends", 300)
        task.result()
        assert not world.failures

    simulate(1, main)


def state_of(world: ClusterWorld) -> PartitionImage:
    return image_of(world).topics["t"].partitions[0]


def break_links(world: ClusterWorld, pairs: Iterable[tuple[Node, Node]]) -> None:
    for one, other in pairs:
        world.network.break_link(one.host, other.host)
        world.network.break_link(other.host, one.host)


def separate_leader_from(world: ClusterWorld, *broker_ids: int) -> None:
    break_links(world, [(world.brokers[1], world.brokers[broker_id]) for broker_id in broker_ids])


def has_broken_links(world: ClusterWorld) -> bool:
    tables = (broker.server.components.links for broker in world.brokers.values() if broker.server is not None)
    return any(link.state is LinkState.BROKEN for table in tables for link in table.links.values())


async def write_s(world: ClusterWorld, producer: AsyncProducer, size_bytes: int = 10) -> float:
    """Writes a record, and returns how much simulated time that took."""
    began_s = world.loop.now_s
    await producer.send_and_wait("t", bytes(size_bytes))
    return world.loop.now_s - began_s


@pytest.fixture(params=["regular", "rare, as in a large cluster", "only on demand, as in a local cluster"])
def probes(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if request.param.startswith("rare"):
        monkeypatch.setattr(link_table, "PROBES_PER_SECOND_MAX", 0.02)
    elif request.param.startswith("only"):
        local_targets = partial(link_targets, worker_of=None, is_local=True)
        monkeypatch.setattr(components, "link_targets", lambda *arguments, **_: local_targets(*arguments))


@pytest.mark.usefixtures("probes")
def test_a_follower_behind_a_broken_link_leaves_the_isr_early_and_returns() -> None:
    async def script(world: ClusterWorld, producer: AsyncProducer) -> None:
        epoch = state_of(world).leader_epoch
        separate_leader_from(world, 3)
        assert await write_s(world, producer) < LAG_TIME_S / 2
        assert (set(state_of(world).isr), state_of(world).leader_epoch) == ({1, 2}, epoch)
        world.network.reconnect()
        await world.until(lambda: len(state_of(world).isr) == 3 and not has_broken_links(world), "it is in sync again")

    run(script)


@pytest.mark.usefixtures("probes")
def test_a_follower_leaves_the_isr_early_if_only_its_own_connections_are_blocked() -> None:
    async def script(world: ClusterWorld, producer: AsyncProducer) -> None:
        epoch = state_of(world).leader_epoch
        world.network.reject(world.brokers[3].host, world.brokers[1].host)
        assert await write_s(world, producer) < LAG_TIME_S / 2
        assert (set(state_of(world).isr), state_of(world).leader_epoch) == ({1, 2}, epoch)
        world.network.reconnect()
        await world.until(lambda: len(state_of(world).isr) == 3 and not has_broken_links(world), "it is in sync again")

    run(script)


@pytest.mark.usefixtures("probes")
def test_a_leader_whose_port_is_blocked_gives_way_before_it_drops_its_followers() -> None:
    async def script(world: ClusterWorld, producer: AsyncProducer) -> None:
        for broker_id in (2, 3):
            world.network.reject(world.brokers[broker_id].host, world.brokers[1].host)
        assert await write_s(world, producer) < LAG_TIME_S
        assert state_of(world).leader in (2, 3)
        assert {2, 3} <= set(state_of(world).isr)

    run(script)


def test_an_operator_who_sets_the_lag_time_gets_all_of_it() -> None:
    async def script(world: ClusterWorld, producer: AsyncProducer) -> None:
        separate_leader_from(world, 3)
        assert await write_s(world, producer) >= LAG_TIME_S

    run(script, brokers={"replica.lag.time.max.ms": str(1000 * LAG_TIME_S)})


@pytest.mark.usefixtures("probes")
@pytest.mark.parametrize("is_idle", [False, True])
def test_a_leader_that_loses_its_followers_gives_way_before_it_drops_them(is_idle: bool) -> None:
    async def script(world: ClusterWorld, producer: AsyncProducer) -> None:
        separate_leader_from(world, 2, 3)
        if is_idle:
            await world.until(lambda: state_of(world).leader in (2, 3), "it gives way", LAG_TIME_S)
        assert await write_s(world, producer) < LAG_TIME_S
        assert state_of(world).leader in (2, 3)

    run(script)


def test_rare_heartbeats_still_prove_that_the_leader_runs(monkeypatch: pytest.MonkeyPatch) -> None:
    local_targets = partial(link_targets, worker_of=None, is_local=True)
    monkeypatch.setattr(components, "link_targets", lambda *arguments, **_: local_targets(*arguments))

    async def script(world: ClusterWorld, _: AsyncProducer) -> None:
        separate_leader_from(world, 2, 3)
        await world.until(lambda: state_of(world).leader in (2, 3), "it gives way", 15)

    run(script, brokers={"broker.heartbeat.interval.ms": "4000"}, controllers={"broker.session.timeout.ms": "18000"})


@pytest.mark.usefixtures("probes")
def test_a_leader_that_loses_only_jumbo_frames_gives_way() -> None:
    async def script(world: ClusterWorld, producer: AsyncProducer) -> None:
        for follower in (2, 3):
            world.network.impair(world.brokers[1].host, world.brokers[follower].host, Impairment(largest_bytes=8_900))
        assert await write_s(world, producer, 20_000) < LAG_TIME_S
        assert state_of(world).leader in (2, 3)

    run(script)


def test_a_deposed_leader_stays_unreachable_while_other_links_return() -> None:
    async def script(world: ClusterWorld, producer: AsyncProducer) -> None:
        separate_leader_from(world, 2, 3)
        await write_s(world, producer)
        controllers = list(world.controllers.values())
        (active,) = (node.server for node in controllers if node.server and node.server._controller.is_active)
        standby = next(node for node in controllers if node.server is not active)
        followers = [world.brokers[2], world.brokers[3]]
        break_links(world, [(follower, standby) for follower in followers])
        await asyncio.sleep(5)
        world.network.reconnect(
            way for follower in followers for way in [(follower.host, standby.host), (standby.host, follower.host)]
        )
        for _ in range(100):
            await asyncio.sleep(0.1)
            assert 1 in active._recovery.unreachable_brokers

    run(script)


@pytest.mark.mutant("forgotten_stream_is_kept")
def test_a_follower_replaces_a_stream_that_a_firewall_has_forgotten() -> None:
    async def script(world: ClusterWorld, producer: AsyncProducer) -> None:
        before = state_of(world)
        hosts = {broker.host for broker in world.brokers.values()}
        for end in world.network.connections():
            if end.host in hosts and end.peer.host in hosts:
                for way in (end.way, end.peer.way):
                    way.not_before(world.loop.now_s + 1_000)
        assert await write_s(world, producer) < LAG_TIME_S / 3
        assert state_of(world) == before

    run(script)


@pytest.mark.parametrize("stall_s", [2.5, 3.2, 3.9, 6.5])
@pytest.mark.parametrize("broker_id", [1, 3])
def test_a_broker_that_stalls_within_its_session_keeps_its_role(broker_id: int, stall_s: float) -> None:
    async def script(world: ClusterWorld, producer: AsyncProducer) -> None:
        before = state_of(world)
        for _ in range(4):
            world.brokers[broker_id].pause()
            writing = asyncio.ensure_future(write_s(world, producer))
            await asyncio.sleep(stall_s)
            world.brokers[broker_id].resume()
            await writing
            await asyncio.sleep(0.3)
        await asyncio.sleep(5)
        assert state_of(world) == before

    run(script, controllers={"broker.session.timeout.ms": "9000"})


@pytest.mark.parametrize("gap_s", [0.0, 0.4, 1.5])
def test_links_that_return_one_by_one_after_an_outage_are_not_broken(gap_s: float) -> None:
    """The links to the controllers return first, and bring the proof that every broker has been running."""

    async def script(world: ClusterWorld, producer: AsyncProducer) -> None:
        before = state_of(world)
        between_brokers = list(combinations(world.brokers.values(), 2))
        others = [pair for pair in combinations(world.nodes, 2) if pair not in between_brokers]
        break_links(world, [*others, *between_brokers])
        writing = asyncio.ensure_future(write_s(world, producer))
        await asyncio.sleep(4)
        for pairs in (others, between_brokers[:1], between_brokers[1:]):
            world.network.reconnect(
                way for one, other in pairs for way in [(one.host, other.host), (other.host, one.host)]
            )
            await asyncio.sleep(gap_s)
            assert not has_broken_links(world)
        await writing
        await asyncio.sleep(5)
        assert state_of(world) == before

    run(script, controllers={"broker.session.timeout.ms": "9000"})
