"""The test network causes the faults that it promises, and its traffic notices a lost record."""

import socket
import subprocess
import sys
from pathlib import Path

import pytest
from harness.network.cluster import Cluster
from harness.network.lab import CLIENT, NAME_SERVERS, Lab
from harness.network.traffic import Traffic
from harness.waiting import WAIT_S
from klamm.client import Admin

PORT = 7
ECHO = f"""
import socketserver
class Echo(socketserver.BaseRequestHandler):
    def handle(self):
        while data := self.request.recv(65536):
            self.request.sendall(data)
server = socketserver.ThreadingTCPServer(("", {PORT}), Echo)
print(flush=True)
server.serve_forever()
"""


def start_echo(lab: Lab, host: int) -> None:
    server = lab.start(host, [sys.executable, "-S", "-c", ECHO], stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
    assert server.stdout is not None
    server.stdout.readline()


def is_echoed(lab: Lab, host: int, *, size: int = 1, timeout_s: float = WAIT_S) -> bool:
    try:
        with socket.create_connection((lab.name(host), PORT), timeout_s) as connection:
            connection.sendall(bytes(size))
            return bool(connection.recv(1))
    except TimeoutError:
        return False


def ask(connection: socket.socket) -> bytes:
    connection.sendall(b"?")
    return connection.recv(1)


def test_each_fault_affects_only_what_it_names_and_then_ends() -> None:
    with Lab(2, names=True) as lab:
        start_echo(lab, 1)
        start_echo(lab, 2)
        for sender, receiver in ((CLIENT, 1), (1, CLIENT)):
            with lab.break_links(sender, receiver, one_way=True):
                assert not is_echoed(lab, 1, timeout_s=0.2)
                assert is_echoed(lab, 2)
        with lab.break_links(CLIENT, 1, port=PORT + 1), lab.impair(CLIENT, 1, largest=1000):
            assert is_echoed(lab, 1, size=900)
            assert not is_echoed(lab, 1, size=1100, timeout_s=0.2)
        with lab.impair(CLIENT, 1, delay_ms=500):
            assert not is_echoed(lab, 1, timeout_s=0.2)
        with lab.impair(CLIENT, 1, mbit=0.01, queue_ms=10_000):
            assert not is_echoed(lab, 1, size=1400, timeout_s=0.5)

        with socket.create_connection((lab.name(1), PORT), WAIT_S) as connection:
            lab.forget(CLIENT, 1, reset=True)
            with pytest.raises(ConnectionResetError):  # the end of the handshake may already have caused the reset
                ask(connection)
        lab.move(1, 31)
        with lab.break_links(CLIENT, NAME_SERVERS[1]):
            assert socket.gethostbyname(lab.name(1)) == "10.77.0.31"
        assert is_echoed(lab, 1)
        with pytest.raises(OSError, match="unreachable"):
            socket.create_connection(("10.77.1.1", PORT), WAIT_S)


def test_the_check_fails_when_an_acknowledged_record_is_gone(tmp_path: Path) -> None:
    with (
        Lab(1) as lab,
        Cluster(lab, tmp_path, controllers=[1], brokers=[1]) as cluster,
        Traffic(cluster) as traffic,
        Admin(**cluster.sdk_settings()) as admin,
    ):
        admin.delete_records({(traffic.topic, 0): 1})
        with pytest.raises(AssertionError, match="a new consumer has read"):
            traffic.check()
