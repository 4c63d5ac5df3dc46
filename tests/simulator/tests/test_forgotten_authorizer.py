"""While ACLs are stored, a node whose file lacks authorizer.class.name does not start."""

import asyncio

import pytest
from klamm.client import (
    AccessControlEntry,
    AccessControlFilter,
    AsyncAdmin,
    Operation,
    PatternType,
    Permission,
    ResourceType,
)
from klamm.node.security.authorization import STANDARD_AUTHORIZER
from klamm.proto.errors import KafkaConfigurationError
from simulator.worlds.cluster import ClusterWorld, Node, simulate
from simulator.worlds.reported_problems import as_client, start

pytestmark = pytest.mark.job("security")

LINE = "authorizer.class.name"
CHECKED = {LINE: STANDARD_AUTHORIZER, "super.users": "User:ANONYMOUS"}
TURNED_OFF = {LINE: "none"}
ACL = AccessControlEntry(
    ResourceType.TOPIC, PatternType.LITERAL, "orders", "User:shop", "*", Operation.READ, Permission.ALLOW
)
SETTLE_S = 20  # of simulated time


def write_files(world: ClusterWorld, lines: dict[str, str]) -> None:
    world.broker_properties = dict(lines)
    world.controller_settings = dict(lines)


async def stop(world: ClusterWorld, *nodes: Node) -> None:
    for node in nodes:
        node.request_stop()
    await world.until(lambda: not any(node.running for node in nodes), "the nodes have stopped")


async def restart(world: ClusterWorld, lines: dict[str, str], *nodes: Node) -> None:
    await stop(world, *nodes)
    write_files(world, lines)
    for node in nodes:
        node.start()
    await asyncio.sleep(SETTLE_S)


async def change_acl(world: ClusterWorld, *, is_stored: bool) -> None:
    """Creates or deletes the cluster's only ACL through broker 1."""

    async def change() -> None:
        async with AsyncAdmin(bootstrap_servers=world.bootstrap_servers) as admin:
            await (admin.create_acls([ACL]) if is_stored else admin.delete_acls([AccessControlFilter()]))

    await as_client(world, change())


async def start_with_an_acl(world: ClusterWorld) -> None:
    write_files(world, CHECKED)
    await start(world)
    await change_acl(world, is_stored=True)


def is_refused(node: Node) -> bool:
    return not node.running and isinstance(node.exit_error, KafkaConfigurationError) and LINE in str(node.exit_error)


@pytest.mark.hole("66-broker")
def test_a_broker_starts_only_with_the_line_and_a_refusal_leaves_its_logs_clean() -> None:
    async def main(world: ClusterWorld) -> None:
        await start_with_an_acl(world)
        broker = world.brokers[2]
        for lines in (CHECKED, TURNED_OFF):
            await restart(world, {}, broker)
            assert is_refused(broker)
            await restart(world, lines, broker)
            assert broker.serving and broker.server is not None
            assert broker.server._log_dirs.previous_broker_epoch is not None

    simulate(1, main)


@pytest.mark.hole("66-controller")
def test_a_controller_starts_only_with_the_line() -> None:
    async def main(world: ClusterWorld) -> None:
        await start_with_an_acl(world)
        controller = world.controllers[2]
        for lines in (CHECKED, TURNED_OFF):
            await restart(world, {}, controller)
            assert is_refused(controller)
            await restart(world, lines, controller)
            assert controller.running

    simulate(1, main)


def test_controllers_that_all_lose_the_line_do_not_become_active() -> None:
    async def main(world: ClusterWorld) -> None:
        await start_with_an_acl(world)
        broker = world.brokers[1].server
        assert broker is not None
        controllers = world.controllers.values()
        for controller in controllers:
            controller.kill()
        epoch = broker.components.metadata.image.controller_epoch
        await restart(world, {}, *controllers)
        assert any(map(is_refused, controllers))
        assert broker.components.metadata.image.controller_epoch == epoch

    simulate(1, main)


@pytest.mark.parametrize("is_stored", [True, False])
def test_what_has_changed_while_a_node_was_down_counts(is_stored: bool) -> None:
    async def main(world: ClusterWorld) -> None:
        await start_with_an_acl(world)
        await change_acl(world, is_stored=not is_stored)
        nodes = (world.brokers[3], world.controllers[3])
        await stop(world, *nodes)
        await change_acl(world, is_stored=is_stored)
        await restart(world, {}, *nodes)
        assert [is_refused(node) for node in nodes] == [is_stored] * 2
        assert [node.running for node in nodes] == [not is_stored] * 2

    simulate(1, main)


def test_running_nodes_outlive_the_first_acl_until_their_next_start() -> None:
    async def main(world: ClusterWorld) -> None:
        await start(world)
        await stop(world, world.brokers[2], world.brokers[3])
        await restart(world, CHECKED, world.brokers[1])
        await restart(world, {}, world.brokers[2])
        await change_acl(world, is_stored=True)
        await asyncio.sleep(SETTLE_S)
        assert world.brokers[2].serving
        assert all(controller.running for controller in world.controllers.values())

        nodes = (world.brokers[2], world.controllers[2])
        await restart(world, {}, *nodes)
        assert all(map(is_refused, nodes))

    simulate(1, main)
