"""Access control entries, as the SDK has them too, and how addresses are compared."""

import ipaddress
from functools import lru_cache

from ...proto.access_control import (
    ANONYMOUS,
    ANYTHING,
    CLUSTER_NAME,
    EVERYBODY,
    SUPPORTED_OPERATIONS,
    USER_PREFIX,
    AccessControlEntry,
    AccessControlFilter,
    Operation,
    PatternType,
    Permission,
    ResourceType,
    network_of,
)

__all__ = [
    "ANONYMOUS",
    "ANYTHING",
    "CLUSTER_NAME",
    "EVERYBODY",
    "SUPPORTED_OPERATIONS",
    "USER_PREFIX",
    "AccessControlEntry",
    "AccessControlFilter",
    "Operation",
    "PatternType",
    "Permission",
    "ResourceType",
    "is_in_network",
    "normal_host",
]


@lru_cache(maxsize=1000)
def normal_host(host: str) -> str:
    """Returns an address in the form in which hosts are compared: "/::FFFF:10.0.0.1" and "10.0.0.1" are the same."""
    text = host.removeprefix("/").partition("%")[0]
    try:
        address = ipaddress.ip_address(text)
    except ValueError:
        return text
    mapped = address.ipv4_mapped if isinstance(address, ipaddress.IPv6Address) else None
    return str(mapped or address)


@lru_cache(maxsize=10_000)
def is_in_network(host: str, pattern: str) -> bool:
    """Returns whether `pattern` is a network such as 10.0.0.0/8 that has this host.

    `host` has the form of `normal_host`.
    """
    network = network_of(pattern)
    try:
        return network is not None and ipaddress.ip_address(host) in network
    except ValueError:  # a client without an address
        return False
