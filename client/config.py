"""The checked settings that all clients have. The `config.py` of `produce`, `consume` and `share` add to them.

They are checked when a client is created. For an invalid value, KafkaConfigurationError names the argument, its value
and what is allowed.
"""

import os
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, ClassVar, Final

from .arguments import (
    CommonArguments,
    Servers,
    checked_values,
    invalid,
)
from .environment import BOOTSTRAP_SERVERS_VARIABLE
from .security import Security, check_security
from .structs import BrokerAddress

LOOPBACK_HOSTS: Final = ("localhost", "127.0.0.1", "::1")
DEFAULT_BOOTSTRAP_SERVERS: Final = "127.0.0.1:9192,127.0.0.1:9193,127.0.0.1:9194"
_ONLY_FOR_COMPATIBILITY: Final = ("api_version", "loop", "ssl_context")


class FoundServers(str):
    """Addresses that were read from the environment earlier. A client treats them as if it had read them itself."""

    __slots__ = ()


def parse_bootstrap_servers(servers: Servers) -> tuple[BrokerAddress, ...]:
    """Reads "host:port,host:port" or a list of such. None means the environment variable, or the defaults."""
    if servers is None:
        servers = os.environ.get(BOOTSTRAP_SERVERS_VARIABLE) or DEFAULT_BOOTSTRAP_SERVERS
    entries = servers.split(",") if isinstance(servers, str) else list(servers)
    addresses = tuple(_parse_address(entry) for entry in entries if not isinstance(entry, str) or entry.strip())
    if not addresses:
        raise invalid("bootstrap_servers", servers, "at least one host:port")
    return addresses


def _parse_address(entry: object) -> BrokerAddress:
    if isinstance(entry, str):
        scheme, separator, _ = entry.strip().partition("://")
        if separator:
            raise invalid("bootstrap_servers", entry, f"host:port, without {scheme}{separator}")
        host, _, port = entry.strip().rpartition(":")
        host = host.removeprefix("[").removesuffix("]")
        if host and port.isascii() and port.isdigit() and 0 < int(port) < 65536:
            return BrokerAddress(host, int(port))
    raise invalid("bootstrap_servers", entry, f"host:port for each broker, as in {DEFAULT_BOOTSTRAP_SERVERS}")


@dataclass(frozen=True, slots=True)
class CommonConfig(Security):
    """The checked arguments that all clients have."""

    kind: ClassVar[str] = "admin client"

    bootstrap_servers: tuple[BrokerAddress, ...]
    client_id: str
    request_timeout_ms: int
    receive_buffer_bytes: int | None
    has_own_servers: bool = field(default=True, kw_only=True)  # False if they come from the environment or the default


def admin_config(arguments: Mapping[str, Any]) -> CommonConfig:
    """Checks the arguments of an admin client.

    :raises KafkaConfigurationError: names the argument that is not valid
    """
    return CommonConfig(**common_values("Admin", CommonArguments, arguments))


def common_values(client: str, declaration: type, arguments: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the value of each argument, after the checks that all clients share."""
    values = checked_values(client, declaration, arguments)
    servers = values["bootstrap_servers"]
    values["has_own_servers"] = servers is not None and not isinstance(servers, FoundServers)
    values["bootstrap_servers"] = parse_bootstrap_servers(servers)
    for name in _ONLY_FOR_COMPATIBILITY:
        del values[name]
    check_security(values)
    return values
