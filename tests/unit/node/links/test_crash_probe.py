"""Only a refused connection counts as a sign that a broker's process is gone."""

import asyncio
import socket
import tempfile
from pathlib import Path

import pytest
from klamm.cluster.broker import Endpoint
from klamm.node.links.crash_probe import refuses_connections
from klamm.transport.node_network import TCP, NodeNetwork


def test_a_port_is_closed_unless_somebody_listens() -> None:
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        endpoint = Endpoint(*bound.getsockname())
        assert asyncio.run(refuses_connections(TCP, endpoint))
        bound.listen()
        assert not asyncio.run(refuses_connections(TCP, endpoint))


async def test_a_connection_that_is_accepted_is_kept_until_the_other_side_ends_it() -> None:
    accepted: asyncio.Queue[asyncio.StreamWriter] = asyncio.Queue()
    opened = asyncio.Event()
    async with await asyncio.start_server(lambda _, writer: accepted.put_nowait(writer), "127.0.0.1") as server:
        probe = asyncio.create_task(refuses_connections(TCP, Endpoint(*server.sockets[0].getsockname()), opened.set))
        writer = await accepted.get()
        await opened.wait()
        assert not probe.done()
        writer.close()
        assert not await probe


def test_the_socket_that_a_killed_node_leaves_behind_is_closed() -> None:
    with tempfile.TemporaryDirectory() as folder:  # pytest's folders have paths that are too long for sockets
        network, endpoint = NodeNetwork(Path(folder)), Endpoint("127.0.0.1", 9192)
        assert not asyncio.run(refuses_connections(network, endpoint)), "a missing socket proves nothing"
        with socket.socket(socket.AF_UNIX) as bound:
            bound.bind(str(network.socket_path(endpoint.port)))
            bound.listen()
            assert not asyncio.run(refuses_connections(network, endpoint))
        assert asyncio.run(refuses_connections(network, endpoint))


@pytest.mark.parametrize("endpoint", [Endpoint("x" * 70, 9192), Endpoint("127.0.0.1", 70_000)])
def test_an_address_that_cannot_exist_proves_nothing(endpoint: Endpoint) -> None:
    assert not asyncio.run(refuses_connections(TCP, endpoint))
