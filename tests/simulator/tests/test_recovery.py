"""Controllers that are lost, or come back as old copies, and `klamm recover` (rule 43), in a simulated cluster."""

import asyncio
import os
from pathlib import Path

import pytest
from klamm.client import ConfigResource, ConfigResourceType
from klamm.controller.raft.quorum_folder import format_joining
from klamm.proto.problems_pb2 import ProblemKind
from simulator.damage.injector import CONTROLLER_FOLDER
from simulator.worlds.recovery import Cluster, play, put_back, run

SEEDS = range(int(os.environ.get("KLAMM_SEEDS", "4")))


@pytest.mark.job("long", keep=2)
@pytest.mark.rules("43")
@pytest.mark.parametrize("seed", SEEDS)
def test_no_record_is_lost_whatever_is_left_of_the_controllers(seed: int) -> None:
    play(seed)


@pytest.mark.rules("43")
@pytest.mark.parametrize("brokers", ["run on", "restart", "restart without stored metadata"])
def test_an_old_copy_of_the_controllers_is_refused_and_then_recovered(brokers: str) -> None:
    async def scenario(cluster: Cluster) -> None:
        (controller,) = cluster.controllers
        copy = controller.disk.contents()
        await cluster.change_leaders(4)
        await cluster.create("later")
        await cluster.write("later")
        await cluster.in_sync()
        if brokers != "run on":
            await cluster.stop(cluster.brokers)
        if "without" in brokers:
            cluster.forget_metadata()
        put_back(controller, copy)
        for node in cluster.world.nodes:
            if not node.running:
                node.start()
        await cluster.refused()
        end_offset = cluster.image().end_offset
        await asyncio.sleep(0 if brokers == "run on" else 65)  # longer than a start waits for controllers
        assert cluster.image().end_offset == end_offset, "it has decided something"
        assert all(broker.running for broker in cluster.brokers)
        assert (cluster.log_ends("orders"), cluster.log_ends("later")) == ([5] * 3, [1] * 3)

        controller.kill()
        cluster.recover([1], [1, 2, 3])
        controller.start()
        await cluster.in_sync()
        await cluster.write("orders")  # a producer id that is given out again would make it pass for a repetition
        await cluster.write("later")
        assert (cluster.log_ends("orders"), cluster.log_ends("later")) == ([6] * 3, [2] * 3)
        lost = ("orders", "later") if "without" in brokers else ()
        assert cluster.problems() == {(ProblemKind.SETTINGS_LOST, name) for name in lost}
        assert cluster.image().topic_config("later").retention_ms == (-1 if lost else 3_600_000)

    run(scenario)


@pytest.mark.rules("43")
def test_another_history_is_refused_although_it_is_longer() -> None:
    async def scenario(cluster: Cluster) -> None:
        (controller,) = cluster.controllers
        copy = controller.disk.contents()
        controller.kill()
        controller.start()
        await cluster.create("later")
        await cluster.stop(cluster.brokers)
        end_offset = cluster.image().end_offset
        put_back(controller, copy)
        controller.start()
        cluster.world.add_broker().start()  # it has seen nothing, so that the old copy goes on in the same epoch
        cluster.brokers = [cluster.world.brokers[4]]
        await asyncio.sleep(5)
        while cluster.image().end_offset <= end_offset:
            await cluster.create(f"other-{cluster.image().end_offset}", replicas=1)
        cluster.world.brokers[1].start()
        await cluster.refused()
        assert any("/later-0/" in path for path in cluster.world.brokers[1].disk.contents())

    run(scenario)


@pytest.mark.rules("43")
def test_the_brokers_folders_alone_bring_the_cluster_back() -> None:
    async def scenario(cluster: Cluster) -> None:
        await cluster.change_leaders(1)
        for node in cluster.world.nodes:
            node.kill()
        for controller in cluster.controllers:
            controller.disk.wipe()
        cluster.forget_metadata()
        assert cluster.recover([1, 2, 3], [1, 2, 3]).topics.adopted == ["orders"]
        cluster.world.start()
        await cluster.in_sync()
        await cluster.write("orders")
        assert cluster.log_ends("orders") == [3] * 3
        assert cluster.problems() == {(ProblemKind.SETTINGS_LOST, "orders")}
        await cluster.admin(
            lambda admin: admin.alter_configs(
                [ConfigResource(ConfigResourceType.TOPIC, "orders", {"retention.ms": "-1"})]
            )
        )
        await cluster.world.until(lambda: not cluster.problems(), "the notice ends")

    run(scenario, controllers=3)


@pytest.mark.rules("43")
def test_the_last_machine_goes_on_alone_and_the_old_quorum_cannot_take_it_back() -> None:
    async def scenario(cluster: Cluster) -> None:
        await cluster.in_sync()
        first, second, last = cluster.controllers
        for node in (*cluster.controllers, *cluster.brokers[:2]):
            node.kill()
        assert cluster.recover([3], [3]).missing_brokers == (1, 2)
        last.start()
        await cluster.in_sync(replicas=1)
        for node in (first, second, *cluster.brokers[:2]):  # a majority of the old voters
            node.start()
        await cluster.in_sync()
        await cluster.write("orders")
        assert cluster.log_ends("orders") == [2] * 3

        first.kill()
        format_joining(Path(CONTROLLER_FOLDER), "simulated", b"1" * 16, set_aside=True, file_system=first.disk)
        first.start()
        await cluster.admin(lambda admin: admin.add_controller(1))
        assert last.server is not None and set(last.server.voters) == {1, 3}

    run(scenario, controllers=3)


@pytest.mark.rules("43")
def test_a_running_broker_that_the_recovery_has_not_read_deletes_nothing() -> None:
    async def scenario(cluster: Cluster) -> None:
        (controller,) = cluster.controllers
        copy = controller.disk.contents()
        await cluster.stop(cluster.brokers[:2])
        await cluster.create("later", replicas=1)
        await cluster.write("later")
        put_back(controller, copy)
        cluster.recover([1], [1, 2])
        controller.start()
        files = cluster.brokers[2].disk.contents
        await cluster.world.until(lambda: not any("/later-0/" in path for path in files()), "it takes the history")
        assert any("/later-0." in path and "-stray/" in path for path in files())

    run(scenario)


@pytest.mark.rules("24")
@pytest.mark.parametrize("since", ["nothing", "created again", "recovered"])
def test_a_topic_that_was_deleted_while_a_broker_was_down_goes_unless_the_history_is_new(since: str) -> None:
    async def scenario(cluster: Cluster) -> None:
        (controller,), broker = cluster.controllers, cluster.brokers[2]
        await cluster.create("gone")
        await cluster.write("gone")
        await cluster.stop([broker])
        await cluster.admin(lambda admin: admin.delete_topics(["gone"]))
        if since == "created again":
            await cluster.create("gone")
        elif since == "recovered":
            await cluster.stop([controller])
            cluster.recover([1], [1, 2])
            controller.start()
        broker.start()
        await cluster.world.until(lambda: broker.serving, "the broker serves")
        await asyncio.sleep(70)  # file.delete.delay.ms
        left = {path.split("/")[-2].rpartition("-")[2] for path in broker.disk.contents() if "/gone-0" in path}
        assert left == {"nothing": set(), "created again": {"0"}, "recovered": {"stray"}}[since]

    run(scenario)


@pytest.mark.rules("43")
def test_one_old_copy_among_three_controllers_catches_up() -> None:
    async def scenario(cluster: Cluster) -> None:
        copies = {node: node.disk.contents() for node in cluster.controllers}
        for number, (node, copy) in enumerate(copies.items()):  # one of them leads when it is its turn
            await cluster.create(f"later-{number}")
            put_back(node, copy)
            node.start()
            await asyncio.sleep(3)
            assert node.server is not None and node.server.image == cluster.image()
        assert len(cluster.image().topics) == 4 and not cluster.problems()

    run(scenario, controllers=3)


@pytest.mark.rules("43")
def test_an_old_copy_that_makes_a_majority_with_a_lagging_controller_is_refused() -> None:
    async def scenario(cluster: Cluster) -> None:
        leader, lagging, old = sorted(
            cluster.controllers, key=lambda node: node.node_id != cluster.image().controller_id
        )
        lagging.kill()
        copy = old.disk.contents()
        await cluster.create("later")
        await cluster.write("later")
        leader.kill()
        put_back(old, copy)
        old.start()
        lagging.start()
        await cluster.refused()
        assert cluster.log_ends("later") == [1] * 3

    run(scenario, controllers=3)
