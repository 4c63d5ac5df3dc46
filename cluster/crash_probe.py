"""Finds out whether a broker that does not respond is dead, or only cannot be reached.

The kernel refuses connections to the port of a process that has ended. Anything else proves nothing: a machine that is
off or cut off does not answer at all. A firewall can give a wrong answer, so no acknowledged record depends on it.
"""

from __future__ import annotations

import asyncio

from ..transport.node_network import NodeNetwork
from .broker import Endpoint


async def refuses_connections(network: NodeNetwork, endpoint: Endpoint) -> bool:
    """Returns True if nobody listens at this address of a node. Sends no bytes; the caller limits the time."""
    loop = asyncio.get_running_loop()
    try:
        if network.socket_dir is None:
            transport, _ = await loop.create_connection(asyncio.Protocol, endpoint.host, endpoint.port)
        else:
            transport, _ = await loop.create_unix_connection(asyncio.Protocol, str(network.socket_path(endpoint.port)))
    except (OSError, ValueError, OverflowError) as error:  # the latter two: a host or a port that cannot exist
        return isinstance(error, ConnectionRefusedError)
    transport.close()
    return False
