"""A broker and a controller lose their link or their connection, while both keep running."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable

import pytest
from klamm.client import AsyncAdmin, NewTopic
from klamm.cluster.image import MetadataImage
from klamm.proto.identifiers import BrokerId
from simulator.machine.network import End, Impairment
from simulator.worlds.cluster import CONTROLLER_PORT, BrokerNode, ClusterWorld, ControllerNode, Node, simulate

LASTING_S = 45
"""Long enough for many hand-overs, if the role went round in a circle."""


def run(script: Callable[[ClusterWorld], Awaitable[None]], *, round_trip_ms: int = 0, **shape: int) -> None:
    async def create_topic(world: ClusterWorld) -> None:
        async with AsyncAdmin(bootstrap_servers=world.bootstrap_servers) as admin:
            await admin.create_topics([NewTopic("t", replica_assignments={0: [1, 2, 3]})])

    async def main(world: ClusterWorld) -> None:
        world.network.between_nodes_ms = round_trip_ms / 2
        world.start()
        await world.until(lambda: all(broker.serving for broker in world.brokers.values()), "the brokers start")
        await world.client("client", 1).run(lambda: world.loop.create_task(create_topic(world)))
        await asyncio.sleep(5)
        await script(world)
        assert not world.failures

    simulate(1, main, **shape)


def active(world: ClusterWorld) -> ControllerNode:
    (node,) = (node for node in world.controllers.values() if node.server and node.server._controller.is_active)
    return node


def standbys(world: ClusterWorld) -> list[ControllerNode]:
    return [node for node in world.controllers.values() if node is not active(world)]


def image(node: ControllerNode | BrokerNode) -> MetadataImage:
    assert node.server is not None
    return node.server.image if isinstance(node, ControllerNode) else node.server.components.metadata.image


def fenced(node: ControllerNode | BrokerNode) -> set[int]:
    return {broker_id for broker_id, broker in image(node).brokers.items() if broker.fenced}


def break_links(world: ClusterWorld, node: Node, others: Iterable[Node], directions: str = "to and from") -> None:
    for other in others:
        if "to" in directions:
            world.network.break_link(node.host, other.host)
        if "from" in directions:
            world.network.break_link(other.host, node.host)


def controller_connections(world: ClusterWorld, broker: BrokerNode) -> list[End]:
    """Returns the broker's connections to the active controller: that of its session, and that of its probes."""
    wanted = (broker.host, active(world).host, CONTROLLER_PORT)
    return [end for end in world.network.connections() if (end.host, end.peer.host, end.peer.port) == wanted]


async def hands_over_once(world: ClusterWorld, lost_ids: Iterable[int], directions: str) -> None:
    before = active(world)
    epoch = image(before).controller_epoch
    lost = set(lost_ids)
    break_links(world, before, [world.brokers[broker_id] for broker_id in lost], directions)
    await world.until(lambda: fenced(before) == lost, "the lost brokers are fenced")
    assert active(world) is before
    await world.until(lambda: not fenced(before), "the brokers are unfenced")
    await asyncio.sleep(LASTING_S)
    assert active(world) is not before
    assert image(before).controller_epoch == epoch + 1
    assert not fenced(before)


@pytest.mark.rules("52")
@pytest.mark.mutant("half_connected_controller_stays")
def test_a_controller_that_loses_two_brokers_of_four_hands_over() -> None:
    run(lambda world: hands_over_once(world, (1, 2), "to and from"), brokers=4)


@pytest.mark.rules("52")
@pytest.mark.parametrize(("lost_ids", "directions"), [((1,), "to"), ((1, 2, 3), "from")])
def test_so_does_one_whose_links_fail_in_one_direction(lost_ids: tuple[int, ...], directions: str) -> None:
    run(lambda world: hands_over_once(world, lost_ids, directions))


@pytest.mark.rules("52")
@pytest.mark.mutant("role_goes_round")
def test_the_role_stays_if_each_controller_lacks_another_broker() -> None:
    async def script(world: ClusterWorld) -> None:
        before = active(world)
        epoch = image(before).controller_epoch
        for controller, broker in zip([before, *standbys(world)], world.brokers.values(), strict=True):
            break_links(world, controller, [broker])
        await asyncio.sleep(LASTING_S)
        assert (image(before).controller_epoch, fenced(before)) == (epoch, {1})

    run(script)


@pytest.mark.rules("52")
def test_brokers_that_die_hang_or_flap_cause_no_hand_over() -> None:
    async def script(world: ClusterWorld) -> None:
        before = active(world)
        epoch = image(before).controller_epoch
        world.brokers[1].kill()
        world.brokers[2].pause()
        for _ in range(5):
            break_links(world, world.brokers[3], world.controllers.values())
            await asyncio.sleep(3.1)
            world.network.reconnect()
            await asyncio.sleep(3)
        assert (image(before).controller_epoch, fenced(before)) == (epoch, {1, 2})

    run(script)


@pytest.mark.rules("52")
def test_a_broker_that_takes_long_to_close_its_logs_causes_no_hand_over(monkeypatch: pytest.MonkeyPatch) -> None:
    """Its heartbeats have ended by then. If the standbys still heard it, each would seem better than the active one."""

    async def script(world: ClusterWorld) -> None:
        before = active(world)
        epoch = image(before).controller_epoch
        broker = world.brokers[1]
        assert broker.server is not None
        close_logs = broker.server._close_logs

        async def close_slowly(clean: bool) -> None:
            await asyncio.sleep(LASTING_S)
            await close_logs(clean)

        monkeypatch.setattr(broker.server, "_close_logs", close_slowly)
        broker.request_stop()
        await asyncio.sleep(LASTING_S)
        assert image(before).controller_epoch == epoch

    run(script)


@pytest.mark.rules("52")
@pytest.mark.mutant("metadata_only_from_the_active_controller")
def test_a_broker_learns_from_a_standby_that_it_is_fenced_and_stays_out_of_touch() -> None:
    async def script(world: ClusterWorld) -> None:
        controller = active(world)
        stale, current = standbys(world)
        broker = world.brokers[1]
        assert broker.server is not None
        components = broker.server.components
        break_links(world, controller, [broker, stale])
        break_links(world, current, [world.brokers[2]])  # so it is no better than the active controller
        await world.until(lambda: fenced(broker) == {1}, "the broker learns that it is fenced")
        assert image(broker).topics["t"].partitions[0].leader == BrokerId(2)
        assert not components.isolation.is_isolated(), "its clients did not have to wait for that"

        world.brokers[3].kill()
        await world.until(lambda: fenced(broker) == {1, 3}, "the broker keeps up")
        await world.until(components.isolation.is_isolated, "the broker knows that it is isolated")
        assert not components.lifecycle.heartbeats.is_in_touch

        world.network.reconnect()
        await world.until(lambda: fenced(broker) == {3}, "the broker is back")
        assert active(world) is controller

    run(script)


@pytest.mark.rules("52")
def test_a_broker_leaves_a_standby_that_has_become_stale() -> None:
    async def script(world: ClusterWorld) -> None:
        controller = active(world)
        first, second = standbys(world)
        broker = world.brokers[1]
        break_links(world, broker, [controller, second])
        for standby in (first, second):
            break_links(world, standby, [world.brokers[2]])
        await world.until(lambda: fenced(broker) == {1}, "the broker reads from the first standby")
        world.network.reconnect([(broker.host, second.host), (second.host, broker.host)])
        break_links(world, first, [controller, second])
        world.brokers[3].kill()
        await world.until(lambda: fenced(broker) == {1, 3}, "the broker reads from the second standby")

    run(script)


async def stays_unfenced(world: ClusterWorld, fault: Callable[[End], None]) -> None:
    end_offset = image(active(world)).end_offset
    for _ in range(3):
        for connection in controller_connections(world, world.brokers[1]):
            fault(connection)
        await asyncio.sleep(7.2)
    assert image(active(world)).end_offset == end_offset


@pytest.mark.rules("52")
@pytest.mark.mutant("silent_connection_is_kept")
def test_a_forgotten_connection_fences_nobody() -> None:
    run(lambda world: stays_unfenced(world, lambda end: world.network.strand(end, 5, 0)), round_trip_ms=80)


@pytest.mark.rules("52")
@pytest.mark.mutant("reset_taken_for_a_crash")
def test_a_connection_that_is_reset_fences_nobody() -> None:
    run(lambda world: stays_unfenced(world, world.network.reset), round_trip_ms=200)


def test_metadata_that_delays_all_responses_on_a_narrow_link_arrives() -> None:
    async def create_topics(world: ClusterWorld) -> None:
        assignments = {partition: [2, 3] for partition in range(100)}
        async with AsyncAdmin(bootstrap_servers=world.bootstrap_servers) as admin:
            await admin.create_topics([NewTopic("large", replica_assignments=assignments)])

    async def script(world: ClusterWorld) -> None:
        broker = world.brokers[1]
        for controller in world.controllers.values():
            world.network.impair(controller.host, broker.host, Impairment(bytes_per_s=1_500))
        await world.client("client", 2).run(lambda: world.loop.create_task(create_topics(world)))
        await world.until(lambda: "large" in image(broker).topics, "the broker has the topic")

    run(script)
