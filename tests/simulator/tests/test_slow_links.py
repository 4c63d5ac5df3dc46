"""A cluster with slow links elects, replicates and commits."""

import asyncio
from unittest.mock import Mock, patch

import pytest
from harness.every_commit import commit_one_of_each_kind
from simulator.mutants import MUTANTS
from simulator.run import run_plan
from simulator.schedule import SLOW_LINK_SETTINGS, draw, with_slow_links
from simulator.worlds.cluster import ClusterWorld, simulate

pytestmark = pytest.mark.job("network")


@pytest.mark.parametrize("round_trip_ms", SLOW_LINK_SETTINGS)
def test_everything_is_committed_although_the_links_of_clients_are_slow_too(round_trip_ms: int) -> None:
    async def main(world: ClusterWorld) -> None:
        world.network.delays_ms = (round_trip_ms / 2,)
        world.controller_settings |= SLOW_LINK_SETTINGS[round_trip_ms]
        world.start()
        await world.until(lambda: all(broker.serving for broker in world.brokers.values()), "the brokers start")
        await world.until(
            lambda: all(broker.server and broker.server.not_ready() is None for broker in world.brokers.values()),
            "the brokers are ready",
        )
        work = commit_one_of_each_kind(world.bootstrap_servers)
        task = world.client("client", 1).run(lambda: world.loop.create_task(work))
        with patch("klamm.client.share.runtime.loop_thread", lambda: Mock(loop=world.loop, is_inherited=False)):
            await world.until(task.done, "the client ends", 300)
        task.result()
        assert not world.failures

    simulate(1, main)


@pytest.mark.rules("32", "33", "34", "35")
@pytest.mark.job("cluster", keep=1)
@pytest.mark.parametrize("round_trip_ms", SLOW_LINK_SETTINGS)
def test_a_cluster_makes_progress_on_slow_links(round_trip_ms: int) -> None:
    outcome = run_plan(with_slow_links(draw(1, ("quorum", "kills")), round_trip_ms))
    assert outcome.error is None, outcome.transcript
    assert outcome.acked


@pytest.mark.rules("33")
def test_a_broker_that_never_finds_a_slow_controller_is_noticed() -> None:
    with next(each for each in MUTANTS if each.name == "slow_controller_is_never_found").planted():
        assert run_plan(with_slow_links(draw(1), 400)).error is not None


def test_the_wait_for_replicas_follows_the_setting_for_slow_networks() -> None:
    """The links between the brokers become so slow that one round trip is longer than any default limit."""

    async def main(world: ClusterWorld) -> None:
        world.broker_properties |= {
            "socket.connection.setup.timeout.ms": "40000",
            "offsets.commit.timeout.ms": "40000",
            "replica.lag.time.max.ms": "120000",
        }
        world.start()
        await world.until(lambda: all(broker.serving for broker in world.brokers.values()), "the brokers start")
        await asyncio.sleep(1)
        hosts, delay_s = {broker.host for broker in world.brokers.values()}, world.network.delay_s
        work = commit_one_of_each_kind(world.bootstrap_servers)
        task = world.client("client", 1).run(lambda: world.loop.create_task(work))
        with (
            patch("klamm.client.share.runtime.loop_thread", lambda: Mock(loop=world.loop, is_inherited=False)),
            patch.object(world.network, "delay_s", lambda *ends: 3.0 if hosts.issuperset(ends) else delay_s(*ends)),
        ):
            await world.until(task.done, "the client ends", 900)
        task.result()
        assert not world.failures

    simulate(1, main)
