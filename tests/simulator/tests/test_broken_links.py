"""Whole clusters in which links break or nodes die, and what the nodes then report (rule 44)."""

import asyncio
import re
from random import Random

import pytest
from klamm.client.network.problems import problem_list
from klamm.operations.status.problems import subject_of
from klamm.proto.broker_pb2 import DescribeClusterResponse
from klamm.proto.problems_pb2 import ProblemKind
from simulator.faults import image_of, reconnect
from simulator.oracles.sight import problems_of
from simulator.run import run_script
from simulator.worlds.cluster import ClusterWorld, Node

pytestmark = [pytest.mark.rules("44"), pytest.mark.job("network")]

type Links = set[tuple[str, str]]


def named_in(message: str) -> list[str]:
    return re.findall(r"((?:broker|controller)-\d+) at ", message)


def reported(world: ClusterWorld) -> Links:
    """Returns the links that the nodes have among their own problems, and so in their metrics."""
    return {
        (node.name, target)
        for node in world.nodes
        for problem in problems_of(node)
        if problem.kind == ProblemKind.LINK_BROKEN
        for target in named_in(problem.message)
    }


def shown(world: ClusterWorld, *broker_ids: int) -> Links:
    """Returns the links that a client sees if it asks these brokers."""
    servers = [server for broker_id in broker_ids if (server := world.brokers[broker_id].server) is not None]
    responses = [DescribeClusterResponse(links=server.components.link_watch.reports()) for server in servers]
    faults = problem_list(None, responses).faults
    return {(subject_of(fault), target) for fault in faults for target in named_in(fault.message)}


def break_links(world: ClusterWorld, one: Node, other: Node) -> None:
    world.network.break_link(one.host, other.host)
    world.network.break_link(other.host, one.host)


@pytest.mark.mutant("link_reports_not_passed_on")
def test_links_of_every_kind_are_named_by_every_broker_until_they_work_again() -> None:
    async def script(world: ClusterWorld) -> None:
        await world.until(lambda: all(node.serving for node in world.brokers.values()), "all serve")
        active, standby, other_standby = sorted(
            world.controllers.values(), key=lambda node: node.name != f"controller-{image_of(world).controller_id}"
        )
        first, second, third = world.brokers.values()
        both_ways = [(first, second), (standby, other_standby)]
        one_way = [(first, standby), (third, active)]  # controllers do not connect to brokers
        for source, target in (*both_ways, *one_way):
            break_links(world, source, target)
        expected = {(source.name, target.name) for source, target in (*both_ways, *one_way)}
        expected |= {(target.name, source.name) for source, target in both_ways}

        def all_see(links: Links) -> bool:
            return reported(world) == links and all(shown(world, broker_id) == links for broker_id in world.brokers)

        await world.until(lambda: all_see(expected), "the links are named", 20)
        reconnect(world, Random(0))
        await world.until(lambda: all_see(set()), "no link is named", 20)

    run_script(script)


@pytest.mark.mutant("dead_node_is_a_broken_link")
def test_a_node_that_is_dead_paused_or_back_again_is_no_broken_link() -> None:
    async def script(world: ClusterWorld) -> None:
        async def stays_quiet(seconds: int) -> None:
            for _ in range(4 * seconds):
                await asyncio.sleep(0.25)
                assert not reported(world) | shown(world, 1, 2)

        await world.until(lambda: all(node.serving for node in world.brokers.values()), "all serve")
        await stays_quiet(3)
        broker = world.brokers[3]
        controller = next(iter(world.controllers.values()))
        broker.kill()
        controller.pause()
        await stays_quiet(14)
        broker.start()
        controller.resume()
        await stays_quiet(8)

    run_script(script)


def test_a_broker_that_has_lost_all_links_is_named_to_a_client_that_asks_both_sides() -> None:
    async def script(world: ClusterWorld) -> None:
        await world.until(lambda: all(node.serving for node in world.brokers.values()), "all serve")
        alone = world.brokers[3]
        others = [node for node in world.nodes if node is not alone]
        for node in others:
            break_links(world, alone, node)
        expected = {(alone.name, node.name) for node in others} | {("broker-1", alone.name), ("broker-2", alone.name)}
        await world.until(lambda: shown(world, 1, 3) == expected, "its links are named", 20)
        assert not shown(world, 1) | reported(world)
        reconnect(world, Random(0))

    run_script(script)
