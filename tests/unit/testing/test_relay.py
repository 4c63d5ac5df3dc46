"""A relay at a fixed port serves all of "localhost", or refuses to start."""

import socket
from contextlib import closing

import pytest
from harness.free_ports import free_range
from klamm.deploy.machine.errors import PortInUseError
from klamm.testing.relay import Relay

pytestmark = pytest.mark.parametrize("host", ["127.0.0.1", "::1"])


def listen(host: str, port: int) -> socket.socket:
    try:
        return socket.create_server((host, port), family=socket.AF_INET6 if ":" in host else socket.AF_INET)
    except OSError:
        pytest.skip(f"this machine cannot listen at {host}")


def test_each_address_of_localhost_leads_to_the_broker(host: str) -> None:
    listen(host, 0).close()
    with (
        listen("127.0.0.1", 0) as broker,
        closing(Relay(lambda: [broker.getsockname()[1]], free_range(1))) as relay,
        socket.create_connection((host, relay.port)) as client,
        broker.accept()[0] as accepted,
    ):
        client.sendall(b"x")
        assert accepted.recv(1) == b"x"


def test_a_port_that_is_in_use_at_either_address_is_refused(host: str) -> None:
    with listen(host, port := free_range(1)), pytest.raises(PortInUseError):
        Relay(list, port)
