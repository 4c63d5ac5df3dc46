"""Reads `max.connections.per.ip.overrides`: the connection limits for individual hosts."""

import socket
from collections.abc import Mapping
from typing import Final

from ..cluster.config_key import parse_int
from ..cluster.security.acls import normal_host
from ..proto.errors import KafkaConfigurationError

OVERRIDES: Final = "max.connections.per.ip.overrides"
_parse_limit: Final = parse_int(minimum=0, maximum=2**31 - 1)


def parse_overrides(text: str) -> str:
    """Checks the form `host:limit,host:limit`, and returns the text.

    :raises ValueError: it has another
    """
    _limits(text)
    return text


def limits_by_address(text: str) -> Mapping[str, int]:
    """Returns the limit for each address of the hosts. It may wait for DNS.

    :raises KafkaConfigurationError: a host has no address
    """
    limits: dict[str, int] = {}
    for host, limit in _limits(text).items():
        try:
            addresses = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
        except OSError, ValueError:
            raise KafkaConfigurationError(f"{OVERRIDES}: the host {host} is not known; write its IP address") from None
        limits |= {normal_host(str(address[4][0])): limit for address in addresses}
    return limits


def _limits(text: str) -> dict[str, int]:
    limits = {}
    for part in filter(None, map(str.strip, text.split(","))):
        host, _, limit = part.rpartition(":")
        if not host:
            raise ValueError("must have the form host:limit,host:limit")
        limits[host.strip("[] ")] = _parse_limit(limit.strip())
    return limits
