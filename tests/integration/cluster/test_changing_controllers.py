"""Controllers are added, replaced and removed while brokers use them (KIP-853), in real processes."""

import asyncio
import shutil
import socket
from collections.abc import Callable, Coroutine
from contextlib import ExitStack, suppress
from itertools import count
from pathlib import Path

import pytest
from harness.fake_controllers import until
from harness.waiting import WAIT_MS, wait_for
from integration.controller_processes import ControllerProcess, ControllerProcesses
from integration.partitionless_broker import PartitionlessBroker
from klamm.client import Admin, NewTopic
from klamm.controller import format as format_command
from klamm.deploy.local import LocalCluster
from klamm.proto.command_pb2 import AddControllerCommand, Command, RemoveControllerCommand
from klamm.proto.errors import ErrorCode


class Growing:
    """A quorum that begins with controller 0; 1 and 2 have an address, and join later. Their files name the quorum in
    both ways.
    """

    def __init__(self, folder: Path, first: ControllerProcesses, stack: ExitStack) -> None:
        reserved = [stack.enter_context(socket.socket()) for _ in range(2)]
        for each in reserved:
            each.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            each.bind(("127.0.0.1", 0))
        ports = [first.nodes[0].port, *(each.getsockname()[1] for each in reserved)]
        voters = ",".join(f"{node_id}@127.0.0.1:{port}" for node_id, port in enumerate(ports))
        self.nodes = first.nodes
        quorum = {
            1: f"controller.quorum.voters={voters}\n",
            2: f"controller.quorum.bootstrap.servers=127.0.0.1:{ports[0]}\nlisteners=CONTROLLER://127.0.0.1:{ports[2]}\n",
        }
        for node_id, known in quorum.items():
            config = (
                f"node.id={node_id}\n{known}controller.quorum.id=test\n"
                f"metadata.log.dir={folder / f'controller-{node_id}'}\n"
            )
            self.nodes.append(ControllerProcess(node_id, folder, ports[node_id], config, is_forked=True))

    def join(self, node_id: int) -> None:
        """Starts a controller with an empty disk."""
        node = self.nodes[node_id]
        assert format_command.main(["join", "--config", str(node.config_path)]) == 0
        node.start()
        node.wait_ready()

    def lose_disk(self, node_id: int) -> None:
        self.nodes[node_id].kill()
        shutil.rmtree(self.nodes[node_id].data_folder)


async def submit(broker: PartitionlessBroker, command: Command) -> None:
    response = await broker.client.submit(command, timeout_ms=WAIT_MS)
    assert response.error_code == ErrorCode.NONE, response.error_message


async def add(broker: PartitionlessBroker, node_id: int) -> None:
    await submit(broker, Command(add_controller=AddControllerCommand(controller_id=node_id)))


async def remove(broker: PartitionlessBroker, node_id: int) -> None:
    await submit(broker, Command(remove_controller=RemoveControllerCommand(controller_id=node_id)))


async def voters(broker: PartitionlessBroker) -> set[int]:
    await broker.client.tracker.active(timeout_ms=WAIT_MS)
    response = await broker.client.describe_quorum()
    assert response is not None
    return {node.controller_id for node in response.nodes}


async def under_load(broker: PartitionlessBroker, work: Callable[[], Coroutine[None, None, None]]) -> set[str]:
    """Creates topics while the work is done. Returns those that were acknowledged."""
    created: set[str] = set()

    async def create() -> None:
        for number in count():
            name = f"topic-{number}"
            response = await broker.create_topic(name, timeout_ms=WAIT_MS)
            assert response.error_code == ErrorCode.NONE, response.error_message
            assert response.create_topics.topics[0].error_code == ErrorCode.NONE
            created.add(name)

    load = asyncio.create_task(create())
    try:
        await work()
        seen = len(created)
        await until(lambda: load.done() or len(created) > seen)
    finally:
        load.cancel()
        with suppress(asyncio.CancelledError):
            await load
    return created


@pytest.mark.job("main-paths")
@pytest.mark.rules("31")
async def test_a_quorum_grows_is_repaired_and_shrinks_under_load(tmp_path: Path) -> None:
    with ExitStack() as stack:
        first = stack.enter_context(ControllerProcesses(tmp_path, 1))
        growing = Growing(tmp_path, first, stack)
        broker = PartitionlessBroker(1, first.addresses[:1])  # it is never told of the others
        await broker.start()

        async def work() -> None:
            for node_id in (1, 2):
                growing.join(node_id)
                await add(broker, node_id)
            assert await voters(broker) == {0, 1, 2}
            growing.lose_disk(2)
            await remove(broker, 2)
            growing.join(2)
            await add(broker, 2)
            await remove(broker, 0)  # the active one, and the only one in the broker's configuration
            growing.nodes[0].kill()
            assert await voters(broker) == {1, 2}
            await remove(broker, 1)
            growing.nodes[1].kill()
            assert await voters(broker) == {2}

        try:
            created = await under_load(broker, work)
            growing.nodes[2].kill()
            growing.nodes[2].start()
            growing.nodes[2].wait_ready()
            other = PartitionlessBroker(2, [("127.0.0.1", growing.nodes[2].port)])
            await other.start()
            try:
                assert created
                assert created <= set(other.image.topics)
            finally:
                await other.stop()
        finally:
            await broker.stop()


def test_a_controller_that_was_formatted_as_new_by_mistake_joins_all_the_same(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    async def join(node_id: int) -> None:
        broker = PartitionlessBroker(1, first.addresses[:1])
        await broker.start()
        try:
            await add(broker, node_id)
            assert await voters(broker) == {0, node_id}
        finally:
            await broker.stop()

    with ExitStack() as stack:
        first = stack.enter_context(ControllerProcesses(tmp_path, 1))
        _, node, other = Growing(tmp_path, first, stack).nodes
        assert format_command.main(["new", "--config", str(other.config_path)]) == 1
        assert "format join" in capsys.readouterr().err
        other.config_path.write_text(f"process.roles=controller\n{other.config_path.read_text()}")  # as for Kafka
        assert format_command.main(["new", "--config", str(other.config_path)]) == 1
        assert "controller 0 runs at 127.0.0.1" in capsys.readouterr().err
        assert format_command.main(["new", "--config", str(node.config_path)]) == 1
        assert "not one of its voters [0]" in capsys.readouterr().err
        # Without the configuration file, nobody can be asked.
        assert format_command.main(["new", "--data-folder", str(node.data_folder), "--quorum-id", "test"]) == 0
        node.start()
        wait_for(lambda: "raft_refused peer=0" in node.log())
        assert "join --set-aside --config" in node.log()
        node.kill()
        assert format_command.main(["join", "--config", str(node.config_path)]) == 1
        assert "join --set-aside" in capsys.readouterr().err
        assert format_command.main(["join", "--set-aside", "--config", str(node.config_path)]) == 0
        node.start()
        node.wait_ready()
        asyncio.run(join(1))


def test_a_controller_of_a_local_cluster_gives_up_its_vote_and_gets_it_back() -> None:
    with (
        LocalCluster(brokers=1, controllers=3) as cluster,
        Admin(bootstrap_servers=cluster.bootstrap_servers) as admin,
    ):
        active = cluster.wait_until(cluster.active_controller)
        number = int(active.rpartition("-")[2])
        admin.remove_controller(number)
        cluster.wait_until(lambda: cluster.active_controller() not in (None, active))
        cluster.wait_until(lambda: cluster.describe().healthy)
        admin.create_topics([NewTopic("without-it", 1)])
        admin.add_controller(number)
        quorum = admin.describe_cluster().quorum
        assert quorum is not None and len(quorum.nodes) == 3
