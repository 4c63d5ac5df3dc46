"""Quotas: limits for users, client ids and addresses, and which of them applies to a client.

KIP-13, KIP-55, KIP-124, KIP-546 and KIP-612.
"""

from collections.abc import Iterable, Mapping
from typing import Final

from ...proto import security_pb2
from ...proto.access_control import is_address
from .acls import normal_host

USER: Final = "user"
CLIENT_ID: Final = "client-id"
IP: Final = "ip"

PRODUCER_BYTE_RATE: Final = "producer_byte_rate"
CONSUMER_BYTE_RATE: Final = "consumer_byte_rate"
REQUEST_PERCENTAGE: Final = "request_percentage"
CONTROLLER_MUTATION_RATE: Final = "controller_mutation_rate"
CONNECTION_CREATION_RATE: Final = "connection_creation_rate"

CLIENT_QUOTAS: Final = frozenset({PRODUCER_BYTE_RATE, CONSUMER_BYTE_RATE, REQUEST_PERCENTAGE, CONTROLLER_MUTATION_RATE})
INTEGER_QUOTAS: Final = frozenset({PRODUCER_BYTE_RATE, CONSUMER_BYTE_RATE, CONNECTION_CREATION_RATE})
"""The quotas whose values must be integers."""

type QuotaEntity = tuple[tuple[str, str | None], ...]
"""The clients that a quota applies to: (type, name) sorted by type. The name None is the default of its type."""
type Quotas = Mapping[QuotaEntity, Mapping[str, float]]
"""All quotas of a cluster. No inner mapping is empty."""


def entity_of(parts: Iterable[security_pb2.QuotaEntityPart]) -> QuotaEntity:
    return tuple(sorted(((part.type, part.name if part.HasField("name") else None) for part in parts), key=_order))


def _order(part: tuple[str, str | None]) -> tuple[str, str]:
    return part[0], part[1] or ""


def entity_parts(entity: QuotaEntity) -> list[security_pb2.QuotaEntityPart]:
    return [security_pb2.QuotaEntityPart(type=kind, name=name) for kind, name in entity]


def quota_of_client(quotas: Quotas, user: str, client_id: str, key: str) -> tuple[QuotaEntity, float] | None:
    """Returns the limit that applies to a client, and who shares it; None: no limit.

    A default is a limit for each user or client id, not for all of them together, so it returns their own names.

    :param user: the name of the principal, without "User:"
    """
    client = (CLIENT_ID, client_id)
    who = (USER, user)
    every_client = (CLIENT_ID, None)
    everybody = (USER, None)
    for entity, sharers in (
        ((client, who), (client, who)),
        ((every_client, who), (client, who)),
        ((who,), (who,)),
        ((client, everybody), (client, who)),
        ((every_client, everybody), (client, who)),
        ((everybody,), (who,)),
        ((client,), (client,)),
        ((every_client,), (client,)),
    ):
        limit = quotas.get(entity, {}).get(key)
        if limit is not None:
            return sharers, limit
    return None


class ConnectionRates:
    """How many connections a second each address may open."""

    def __init__(self, quotas: Quotas) -> None:
        """Goes through all quotas, so callers keep it for as long as these do not change."""
        self._rates: dict[str | None, float] = {}
        for entity, limits in quotas.items():
            limit = limits.get(CONNECTION_CREATION_RATE)
            if limit is not None and entity[0][0] == IP:
                name = entity[0][1]
                # Quotas have addresses as they were written, such as 0:0:0:0:0:0:0:1 by Java.
                host = None if name is None else normal_host(name)
                self._rates[host] = min(limit, self._rates.get(host, limit))

    def of(self, host: str) -> float | None:
        """Returns the limit for a host, or None if it has none. `host` has the form of `normal_host`."""
        return self._rates.get(host, self._rates.get(None))


def address_mistake(quotas: Iterable[security_pb2.ClientQuota]) -> str | None:
    """Describes the first new quota whose address is none, if there is one. It would never apply.

    Apache Kafka refuses it, too, but looks up names of hosts.
    """
    for quota in quotas:
        for part in quota.entity if quota.HasField("value") else ():
            if part.type == IP and part.HasField("name") and not is_address(part.name):
                return f"{part.name[:80]!r} is no IP address; quotas know no names of hosts and no networks"
    return None
