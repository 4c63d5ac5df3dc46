"""What the connections of one listener share."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from ...node.security.principal_rules import DEFAULT_RULES, PrincipalRule
from ..security.sasl.config import SaslConfig
from .connection_limits import ConnectionLimits
from .context import BrokerContext
from .route import Routes, plain_routes
from .unauthenticated_limits import UnauthenticatedLimits

if TYPE_CHECKING:
    from ..security.sasl.mechanisms import Mechanisms


@dataclass(slots=True)
class SaslContext:
    """For a listener whose clients log in by SASL. New settings replace `config` and `mechanisms`, so that they also
    count for clients that log in again on an open connection."""

    config: SaslConfig
    mechanisms: Mechanisms
    unauthenticated: UnauthenticatedLimits
    request_bytes_max: int  # once the client has logged in
    new_login: Callable[..., Any]  # the class `SaslLogin`, which brokers without SASL do not import


@dataclass(frozen=True, slots=True)
class ListenerContext:
    """One for each listener."""

    broker: BrokerContext
    limits: ConnectionLimits
    name: str  # clients are told the addresses that brokers have under this name
    principal_rules: tuple[PrincipalRule, ...] = DEFAULT_RULES
    sasl: SaslContext | None = None
    routes: Callable[[int, int], Routes] = plain_routes  # called for each connection: its id, the client's port
