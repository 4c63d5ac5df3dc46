"""A port that a process holds before it accepts connections there.

On Linux, clients are refused at once and try another server, instead of waiting for an answer.
"""

import socket

from ...transport.keepalive import enable_keepalive


def hold_port(host: str, port: int) -> list[socket.socket]:
    """Binds a port at every address of the host, and does not listen. With port 0 the kernel chooses one.

    The connections that the sockets accept later have TCP's keepalive.

    :raises OSError: another process listens there, the port is not allowed, or the host is not this machine's
    """
    addresses = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
    held: list[socket.socket] = []
    try:
        for family, kind, protocol, _, address in dict.fromkeys(addresses):
            bound = socket.socket(family, kind, protocol)
            held.append(bound)
            bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            if family == socket.AF_INET6:
                bound.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
            enable_keepalive(bound)
            bound.bind((address[0], port, *address[2:]))
            port = bound.getsockname()[1]
    except OSError:
        release_port(held)
        raise
    return held


def release_port(held: list[socket.socket]) -> None:
    """Closes the sockets, and forgets them."""
    while held:
        held.pop().close()
