"""Finds out whether a broker whose stream has broken is dead, or has only lost its connection.

The kernel refuses connections to the port of a process that has ended. Anything else proves nothing: a machine that is
off or cut off does not answer at all. Then the broker gets its grace (sessions.py). A wrong answer, for example from a
firewall, costs that grace. No acked record depends on when a broker is fenced.
"""

from __future__ import annotations

import asyncio

from ..cluster.broker import Endpoint
from ..transport.node_network import NodeNetwork


async def refuses_connections(network: NodeNetwork, endpoint: Endpoint) -> bool:
    """True if nobody listens at this address of a node. Sends no bytes; the caller limits the time."""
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
