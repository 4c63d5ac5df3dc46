"""Finds out whether a broker that does not respond is dead, or only cannot be reached.

The kernel refuses connections to the port of a process that has ended. Anything else proves nothing: a machine that is
off or cut off does not answer at all. A firewall can give a wrong answer, so no acknowledged record depends on it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from ..transport.node_network import NodeNetwork
from .broker import Endpoint


async def refuses_connections(
    network: NodeNetwork, endpoint: Endpoint, on_open: Callable[[], None] | None = None
) -> bool:
    """Returns True if nobody listens at this address of a node. Sends no bytes; the caller limits the time.

    :param on_open: called if the connection is accepted, which is then kept until the other side ends it. A process
        that is dying does so at once, and so does a proxy in front of a dead one.
    """
    loop = asyncio.get_running_loop()
    protocol = _Connection()
    try:
        if network.socket_dir is None:
            transport, _ = await loop.create_connection(lambda: protocol, endpoint.host, endpoint.port)
        else:
            transport, _ = await loop.create_unix_connection(lambda: protocol, str(network.socket_path(endpoint.port)))
    except (OSError, ValueError, OverflowError) as error:  # the latter two: a host or a port that cannot exist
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

    def connection_lost(self, exc: Exception | None) -> None:
        self.ended.set()
