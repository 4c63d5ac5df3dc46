"""Nodes on one machine can send large messages at once, and can end their connections."""

import select
import socket
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest
from klamm.transport.local_sockets import close_connections_to_nodes, connected_tcp_ports, widen_local_sockets


def buffer_of(one: socket.socket) -> int:
    return one.getsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF)


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux shows the descriptors of a process in /proc")
def test_unix_sockets_take_more_and_nothing_else_changes(tmp_path: Path) -> None:
    left, right = socket.socketpair(socket.AF_UNIX)
    with left, right, socket.socket(socket.AF_INET) as other, (tmp_path / "file").open("wb") as file:
        before = [buffer_of(one) for one in (left, right, other)]
        widen_local_sockets()
        after = [buffer_of(one) for one in (left, right, other)]
        assert after[0] > before[0] and after[1] > before[1]
        assert after[2] == before[2]
        left.sendall(b"still open")
        assert right.recv(100) == b"still open"
        file.write(b"still open")


CLIENT = """
import socket, sys
with socket.socket(socket.AF_UNIX) as client:
    client.connect(sys.argv[1])
    client.sendall(b"hello")
    print(client.recv(100))
"""


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux shows the descriptors of a process in /proc")
def test_connections_to_other_processes_are_closed_and_no_others() -> None:
    with tempfile.TemporaryDirectory(prefix="klamm-", dir="/tmp") as folder:  # pytest's own folders have long paths
        path = f"{folder}/9192"
        with socket.create_server(path, family=socket.AF_UNIX) as listening, socket.socket(socket.AF_UNIX) as own:
            own.connect(path)
            to_itself, _ = listening.accept()
            with to_itself, subprocess.Popen([sys.executable, "-c", CLIENT, path], stdout=subprocess.PIPE) as other:
                to_other, _ = listening.accept()
                with to_other:
                    assert to_other.recv(100) == b"hello"
                    close_connections_to_nodes(Path(folder, "elsewhere"))
                    to_other.sendall(b"open ")
                    close_connections_to_nodes(Path(folder))
                    assert to_other.recv(100) == b""
                assert other.communicate()[0] == b"b'open '\n"
                own.sendall(b"open")
                assert to_itself.recv(100) == b"open"
            with socket.socket(socket.AF_UNIX) as late:
                late.connect(path)  # it still listens


@pytest.mark.skipif(not hasattr(select, "POLLRDHUP"), reason="only Linux shows an end behind unread bytes")
def test_a_connection_is_closed_even_if_its_last_bytes_are_not_read_yet() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()) as client:
        accepted, (_, port) = server.accept()
        with accepted:
            client.sendall(b"last words")
            assert port in connected_tcp_ports()
            client.close()
            end = select.poll()
            end.register(accepted, select.POLLRDHUP)
            assert end.poll(30_000)
            assert port not in connected_tcp_ports()
