"""What the launcher reads is what was sent, or nothing."""

import os
import socket
import struct
import threading

import pytest
from klamm.deploy.machine.launch_order import STARTED, LaunchOrder, write_status

ORDER = LaunchOrder(
    ["python", "-P", "-m", "klamm.broker"], "/tmp/folder", {"A": "1", "NOT_UTF_8": os.fsdecode(b"\xff")}
)


def test_an_order_arrives_with_its_descriptors() -> None:
    ours, theirs = socket.socketpair()
    read, written = os.pipe()
    with ours, theirs:
        ORDER.send(ours, stdout=written, stderr=written, status_fd=written)
        received = LaunchOrder.receive(theirs)
        assert received is not None
        order, descriptors = received
        assert order == ORDER
        for number, descriptor in enumerate(descriptors):
            assert write_status(descriptor, STARTED, number)
            os.close(descriptor)
    os.close(written)
    with os.fdopen(read, "rb") as status_pipe:
        assert status_pipe.read() == b"started 0\nstarted 1\nstarted 2\n"


def test_an_order_may_be_longer_than_the_buffer_of_the_socket() -> None:
    long = LaunchOrder(ORDER.command, ORDER.folder, {"LONG": "x" * 2_000_000})
    ours, theirs = socket.socketpair()
    with ours, theirs:
        sending = threading.Thread(target=long.send, args=[ours], kwargs={"stdout": 0, "stderr": 0, "status_fd": 0})
        sending.start()
        received = LaunchOrder.receive(theirs)
        sending.join()
    assert received is not None
    assert received[0] == long
    for descriptor in received[1]:
        os.close(descriptor)


@pytest.mark.parametrize(
    ("sent", "descriptors"),
    [
        (b"", 0),
        (b"\0\0", 3),
        (struct.pack("!I", 10) + b"{}", 3),
        (struct.pack("!I", 2) + b"{}", 0),
        (struct.pack("!I", 2**32 - 1) + b"{}", 3),
    ],
    ids=["nothing", "half a length", "half an order", "no descriptors", "longer than any order"],
)
def test_a_malformed_order_ends_the_stream(sent: bytes, descriptors: int) -> None:
    ours, theirs = socket.socketpair()
    before = len(os.listdir("/proc/self/fd"))
    with theirs:
        with ours:
            if sent:
                socket.send_fds(ours, [sent], [0] * descriptors)
        assert LaunchOrder.receive(theirs) is None
        assert len(os.listdir("/proc/self/fd")) <= before


def test_write_status_returns_false_if_the_pipe_is_closed() -> None:
    read, written = os.pipe()
    os.close(read)
    assert not write_status(written, STARTED, 1)
    os.close(written)
