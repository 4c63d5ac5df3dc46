"""Consecutive ports that are free."""

import socket
from pathlib import Path
from random import SystemRandom


def free_range(count: int) -> int:
    """Finds this many consecutive free ports, and returns the first.

    They lie below those that the kernel gives to outgoing connections, or a connection of another test might take one
    before it is used.
    """
    try:
        first_of_kernel = int(Path("/proc/sys/net/ipv4/ip_local_port_range").read_text(encoding="ascii").split()[0])
    except OSError:
        first_of_kernel = 32_768
    while True:
        first = SystemRandom().randrange(10_000, max(first_of_kernel, 11_000) - count)
        if all(_is_free(first + step) for step in range(count)):
            return first


def _is_free(port: int) -> bool:
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True
