"""Checks whether a broker's process has ended, by opening a connection to its port.

When a process has ended, its machine's kernel refuses connections to its port, so a refusal is a quick sign of a crash.
A missing answer proves nothing, because the machine may be off, isolated or only slow. A firewall can refuse
connections to a healthy broker too, so the safety of acknowledged records never depends on this probe.
"""

import asyncio
from collections.abc import Callable
from typing import override

from ...cluster.broker import Endpoint
from ...transport.node_network import NodeNetwork


async def refuses_connections(
    network: NodeNetwork, endpoint: Endpoint, on_open: Callable[[], None] | None = None
) -> bool:
    """Returns True if a connection to this address is refused, and False after any other outcome.

    It sends no data and has no timeout of its own, so the caller must limit the time.

    :param on_open: called when the connection is accepted. If it is given, the function keeps the connection and
        returns only when the other side closes it. A running broker leaves it open, while a dying process closes it at
        once, and so does a proxy in front of a dead one.
    """
    loop = asyncio.get_running_loop()
    protocol = _Connection()
    try:
        if network.socket_dir is None:
            transport, _ = await loop.create_connection(lambda: protocol, endpoint.host, endpoint.port)
        else:
            transport, _ = await loop.create_unix_connection(lambda: protocol, str(network.socket_path(endpoint.port)))
    except (OSError, ValueError, OverflowError) as error:  # the last two mean an invalid host or port
        return isinstance(error, ConnectionRefusedError)
    try:
        if on_open is not None:
            on_open()
            await protocol.ended.wait()
    finally:
        transport.close()
    return False


class _Connection(asyncio.Protocol):
    def __init__(self) -> None:
        self.ended = asyncio.Event()

    @override
    def connection_lost(self, exc: Exception | None) -> None:
        self.ended.set()
