"""The connections that Klamm's listeners accept have TCP's keepalive."""

import socket
import sys
from collections.abc import Callable

import pytest
from klamm.cli.console import listen
from klamm.node.process.held_port import hold_port
from klamm.transport.keepalive import IDLE_S_MAX, enable_keepalive

if sys.platform == "darwin":
    IDLE_OPTION = socket.TCP_KEEPALIVE
else:
    IDLE_OPTION = socket.TCP_KEEPIDLE


def idle_s_of_a_connection(listening: socket.socket) -> int:
    listening.listen()
    with socket.create_connection(listening.getsockname()), listening.accept()[0] as accepted:
        assert accepted.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
        return accepted.getsockopt(socket.IPPROTO_TCP, IDLE_OPTION)


@pytest.mark.parametrize("bind", [lambda *address: hold_port(*address)[0], listen], ids=["held port", "console"])
def test_an_accepted_connection_has_keepalive(bind: Callable[[str, int], socket.socket]) -> None:
    with bind("127.0.0.1", 0) as listening:
        assert 0 < idle_s_of_a_connection(listening) <= IDLE_S_MAX


def test_a_shorter_idle_time_stays() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listening:
        listening.setsockopt(socket.IPPROTO_TCP, IDLE_OPTION, 5)
        enable_keepalive(listening)
        assert idle_s_of_a_connection(listening) == 5
