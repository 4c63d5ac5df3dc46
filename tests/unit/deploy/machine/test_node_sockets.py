"""`cut_off` waits until the node can no longer replicate records. The tests act for the node while it waits."""

import signal
import socket
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import Mock, patch

import pytest
from klamm.deploy.machine import polling
from klamm.deploy.machine.layout import ClusterLayout, directory_of, lay_out, local_network
from klamm.deploy.machine.node_process import ProcessIdentity, ProcessState
from klamm.deploy.machine.node_sockets import connect, cut_off, remove_sockets
from klamm.transport.local_sockets import cut_self_off

BROKER_PORT = 9192


def broker_directory(layout: ClusterLayout) -> Path:
    assert layout.network.socket_dir is not None
    return directory_of(layout.network.socket_dir, layout.node(1).process)


@pytest.fixture
def layout(tmp_path: Path) -> Iterator[ClusterLayout]:
    """A cluster without processes, in which the socket of broker 1 listens."""
    network = local_network(tmp_path)
    layout = lay_out(
        tmp_path, host="127.0.0.1", controller_ports=[9292], broker_ports=[BROKER_PORT], quorum_id="q", network=network
    )
    connect(layout, layout.nodes)
    with socket.create_server(f"{broker_directory(layout)}/{BROKER_PORT}", family=socket.AF_UNIX):
        yield layout
    remove_sockets(network)


def test_cut_off_returns_only_when_the_node_has_closed_its_connections(layout: ClusterLayout) -> None:
    process = Mock(ProcessIdentity)
    process.state.return_value = ProcessState.RUNNING

    def handle_signal(_seconds: float) -> None:
        process.send.assert_called_once_with(signal.SIGUSR2)
        cut_self_off(broker_directory(layout))

    with patch.object(polling, "pause", side_effect=handle_signal) as pause:
        cut_off(layout, layout.node(1), process)
    pause.assert_called_once()


def test_cut_off_does_not_wait_for_a_node_that_has_ended(layout: ClusterLayout) -> None:
    process = Mock(ProcessIdentity)
    process.state.return_value = ProcessState.DOWN
    with patch.object(polling, "pause", side_effect=AssertionError("cut_off waits for a node that has ended")):
        cut_off(layout, layout.node(1), process)
