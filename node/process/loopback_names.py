"""Warns if a node listens at a host name that stands for a loopback address on its own machine.

Debian and Ubuntu map a machine's own name to 127.0.1.1 in /etc/hosts. Other machines know it by its real address,
where nothing listens. The node does not listen elsewhere on its own, because that could open it to the wrong network.
"""

import asyncio
import logging
import socket
from collections.abc import Callable, Iterable
from ipaddress import ip_address
from typing import Final

from ..settings.node_config import Address

logger = logging.getLogger(__name__)

_WARN_EVERY_S: Final = 30


async def warn_of_loopback_names(addresses: Iterable[Address], is_ready: Callable[[], bool]) -> None:
    """Logs the warning, and repeats it until the node is ready, so that it is at the end of a waiting node's log."""
    names = sorted({address.host for address in addresses if _is_public_name(address)})
    resolved = {name: await _loopback_address(name) for name in names}
    loopbacks = {name: address for name, address in resolved.items() if address is not None}
    while loopbacks:
        for name, address in loopbacks.items():
            logger.warning(
                "listening_on_loopback host=%s address=%s; other machines cannot reach this node. Give the name this "
                "machine's real address in /etc/hosts, or put that address into `listeners`, and restart the node",
                name,
                address,
            )
        await asyncio.sleep(_WARN_EVERY_S)
        if is_ready():
            return


def _is_public_name(address: Address) -> bool:
    """Returns True if the host is a name, and not one that was chosen to keep other machines out."""
    try:
        ip_address(address.host)
    except ValueError:
        return bool(address.host) and not address.is_loopback and not address.host.endswith(".localhost")
    return False


async def _loopback_address(name: str) -> str | None:
    """Returns the address of a name that has only loopback addresses, and otherwise None."""
    try:
        entries = await asyncio.get_running_loop().getaddrinfo(name, None, type=socket.SOCK_STREAM)
    except OSError, UnicodeError:  # opening the listener reports that
        return None
    hosts = [str(socket_address[0]) for *_, socket_address in entries]
    return hosts[0] if hosts and all(ip_address(host).is_loopback for host in hosts) else None
