"""Kafka's tool for the controllers: `kafka-metadata-quorum` describes the quorum, and changes it (KIP-853)."""

import re
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest
from contract.kafka_tools import KafkaTools, NoKafkaToolsError
from integration.controller_processes import ControllerProcess
from klamm.controller import format as format_command
from klamm.deploy.local import LocalCluster

pytestmark = [
    pytest.mark.timeout(600),
    pytest.mark.job("java"),
]  # Maven may have to bring the jars first


@pytest.fixture(scope="module")
def tools() -> KafkaTools:
    try:
        return KafkaTools()
    except NoKafkaToolsError as error:
        pytest.skip(str(error))


@pytest.fixture
def over_tcp() -> Iterator[LocalCluster]:
    """In other local clusters, nodes find only those that the cluster has started."""
    with LocalCluster(brokers=1, controllers=1, over_tcp=True) as cluster:
        yield cluster


@pytest.fixture
def joining(over_tcp: LocalCluster, tmp_path: Path) -> Iterator[ControllerProcess]:
    """A second controller, which follows the first. Its file has the settings that Kafka's tool reads."""
    first = over_tcp.layout.controllers[0]
    with socket.socket() as reserved:
        reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reserved.bind(("127.0.0.1", 0))
        port = reserved.getsockname()[1]
        config = (
            "process.roles=controller\nnode.id=9\ncontroller.listener.names=CONTROLLER\n"
            f"listeners=CONTROLLER://127.0.0.1:{port}\nmetadata.log.dir={tmp_path / 'controller-9'}\n"
            f"controller.quorum.bootstrap.servers={first.address},127.0.0.1:1\n"
            f"controller.quorum.id={over_tcp.layout.quorum_id}\n"
        )
        node = ControllerProcess(9, tmp_path, port, config, is_forked=True)
        assert format_command.main(["join", "--config", str(node.config_path)]) == 0
        node.start()
        try:
            node.wait_ready()
            yield node
        finally:
            node.kill()


def test_the_tool_adds_a_controller_and_removes_it(
    tools: KafkaTools, over_tcp: LocalCluster, joining: ControllerProcess
) -> None:
    at = ("--bootstrap-server", over_tcp.kafka_bootstrap_servers)
    added = tools.run("kafka-metadata-quorum", "--command-config", str(joining.config_path), *at, "add-controller")
    found = re.search(r"Added controller 9 with directory id (\S{22}) and endpoints", added)
    assert found is not None, added
    described = tools.run("kafka-metadata-quorum", *at, "describe", "--status")
    voters = next(line for line in described.splitlines() if line.startswith("CurrentVoters:"))
    assert f'"id": 9, "directoryId": "{found[1]}", "endpoints": ["CONTROLLER://127.0.0.1:{joining.port}"]' in voters
    removal = ("remove-controller", "--controller-id", "9", "--controller-directory-id")
    other = tools.call("kafka-metadata-quorum", *at, *removal, "AAAAAAAAAAAAAAAAAAAAAA")
    assert "VoterNotFoundException" in other.stdout + other.stderr
    assert "Removed" in tools.run("kafka-metadata-quorum", *at, *removal, found[1])
    described = tools.run("kafka-metadata-quorum", *at, "describe", "--replication")
    assert re.search(rf"^9\s+{found[1]}\s.*Observer", described, re.MULTILINE)
    assert "-1" not in described.split()  # the times are known
    assert "no longer registered" in tools.run("kafka-cluster", "unregister-controller", *at, "--id", "9")
