"""Nodes on one machine reach each other through sockets that nobody else can use."""

import asyncio
import socket
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc
from grpc_health.v1.health import aio as health
from klamm.transport import channels
from klamm.transport.node_network import PATH_BYTES_MAX, TCP, NodeNetwork, SocketDirectoryError

ADDRESS = "127.0.0.1:9292"


@pytest.fixture
def folder() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="klamm-", dir="/tmp") as parent:  # pytest's own folders have long paths
        yield Path(parent) / "sockets"


def test_an_address_is_the_same_with_and_without_sockets(folder: Path) -> None:
    assert TCP.target(ADDRESS) == ADDRESS
    assert NodeNetwork(folder).target(ADDRESS) == f"unix:{folder}/9292"
    assert NodeNetwork(folder).target("[::1]:9293") == f"unix:{folder}/9293"
    assert NodeNetwork(folder).is_closed
    assert not TCP.is_closed


async def test_nodes_find_each_other_and_a_second_one_does_not_take_the_place_of_the_first(folder: Path) -> None:
    network = NodeNetwork(folder)
    server = channels.node_server()
    servicer = health.HealthServicer()
    health_pb2_grpc.add_HealthServicer_to_server(servicer, server)
    assert channels.open_node_port(server, ADDRESS, network) == 9292
    await servicer.set("", health_pb2.HealthCheckResponse.SERVING)
    await server.start()
    request = health_pb2.HealthCheckRequest()
    try:
        for open_channel in (
            channels.controller_channel,
            channels.replica_channel,
            channels.peer_channel,
            channels.raft_channel,
        ):
            async with open_channel(ADDRESS, network) as channel:
                response = await health_pb2_grpc.HealthStub(channel).Check(request, timeout=20)
                assert response.status == health_pb2.HealthCheckResponse.SERVING
        with channels.observer_channel(ADDRESS, network) as blocking:
            await asyncio.to_thread(health_pb2_grpc.HealthStub(blocking).Check, request, timeout=20)
        with pytest.raises(SocketDirectoryError, match="another process listens there"):
            await asyncio.to_thread(channels.open_node_port, channels.node_server(), ADDRESS, network)
    finally:
        await server.stop(None)
    left_behind = socket.socket(socket.AF_UNIX)
    left_behind.bind(str(folder / "9292"))
    left_behind.close()  # as after a kill: the name is there, and nobody listens
    successor = channels.node_server()
    assert channels.open_node_port(successor, ADDRESS, network) == 9292
    await successor.start()
    await successor.stop(None)


def test_a_directory_that_others_may_enter_is_refused(folder: Path) -> None:
    folder.mkdir(mode=0o755)
    folder.chmod(0o755)
    with pytest.raises(SocketDirectoryError, match="chmod 700"):
        NodeNetwork(folder).prepare(9292)
    folder.chmod(0o700)
    assert NodeNetwork(folder).prepare(9292) == 9292
    assert NodeNetwork(folder).prepare(0) == 65_535  # a free one
    (folder / "65535").touch()
    assert NodeNetwork(folder).prepare(0) == 65_534
    with pytest.raises(SocketDirectoryError, match="too long"):
        NodeNetwork(Path("/tmp") / ("x" * PATH_BYTES_MAX)).prepare(9292)


def test_only_a_missing_socket_shows_that_nobody_listens(tmp_path: Path) -> None:
    (tmp_path / "9292").touch()
    (tmp_path / "9293").symlink_to("nothing")
    assert [NodeNetwork(tmp_path).lacks_socket(f"127.0.0.1:{port}") for port in (9292, 9293, 9294)] == [
        False,
        True,
        True,
    ]
    assert not NodeNetwork().lacks_socket("127.0.0.1:9294")
