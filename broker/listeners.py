"""The listeners of a broker: their names, their addresses, and how clients authenticate at each.

GRPC and GRPC_EXTERNAL are for Klamm's clients, and NODES for other brokers (`transport/node_network.py`). All others
are for Kafka clients, and their names are free.

How a listener is protected is in `listener.security.protocol.map` (KIP-103).
Settings for TLS and SASL apply to all listeners, or to one, which takes precedence:
`listener.name.<name in lower case>.<setting>`.
"""

import ssl
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import KW_ONLY, dataclass, field, replace
from typing import Final

from ..cluster.config_key import parse_int
from ..node.security.principal_rules import DEFAULT_RULES, PrincipalRule
from ..node.settings.config_errors import ConfigErrors
from ..node.settings.kafka_names import KAFKA_BROKER_SETTINGS, PROTOCOL_MAP
from ..node.settings.nearest_name import nearest_name, with_nearest_names
from ..node.settings.node_config import Address, ConfigDefinition, ConfigValues
from ..node.settings.node_network_keys import NodeNetworkConfig
from ..node.settings.node_protection_keys import PROTOCOL, prefix_of
from ..node.settings.setting import build, derived_from, key_of, keys_of, same_setting, setting, view
from ..node.settings.tls_keys import (
    CLIENT_AUTH,
    KEYSTORE_KEY,
    KEYSTORE_LOCATION,
    PrincipalConfig,
    TlsConfig,
    UnusableTlsError,
    tls_config,
)
from ..node.settings.unknown_keys import is_of_security, warn
from ..proto.errors import KafkaConfigurationError
from ..proto.identifiers import GRPC_LISTENER, GRPC_LISTENERS, KAFKA_LISTENER, NODES_LISTENER
from ..transport.node_identity import NodeRole
from ..transport.node_network import NodeNetwork
from ..transport.node_protection import stores_for_nobody
from ..transport.tls.certificates import TlsFiles
from .host_limits import OVERRIDES, limits_by_address, parse_overrides
from .security.sasl.config import ENABLED_MECHANISMS, MECHANISMS, MechanismConfig, OAuthConfig, SaslConfig, sasl_config

QUEUED_REQUEST_BYTES: Final = 256 * 1024 * 1024
DEFAULT_LISTENERS: Final[Mapping[str, Address]] = {
    GRPC_LISTENER: Address("127.0.0.1", 9192),
    KAFKA_LISTENER: Address("127.0.0.1", 9092),
}
LISTENER_PREFIX: Final = "listener.name."
_NODES_PORT: Final = 9392  # in advice
_OF_NODES: Final = frozenset(key.name for key in keys_of(NodeNetworkConfig) if key.name.startswith(LISTENER_PREFIX))
_ANYWHERE: Final = frozenset({"0.0.0.0", "::"})
_INT_MAX: Final = 2**31 - 1
_LOGIN_SECONDS_MAX: Final = 10.0
_NO_LIMIT: Final = 2**40
"""Stands in for a limit that is switched off: a terabyte, or 34 years in milliseconds."""


def _parse_limit(*, minimum: int, unlimited: tuple[int, ...]) -> Callable[[str], int]:
    """Returns a parser for a limit, which also takes the numbers with which Kafka switches it off."""
    parse = parse_int(minimum=minimum)
    return lambda text: int(text) if text.strip() in map(str, unlimited) else parse(text)


def _limit(value: int) -> int:
    return value if value > 0 else _NO_LIMIT


@dataclass(frozen=True, slots=True)
class ListenerSecurity:
    """How a listener is protected. By default not at all."""

    tls: TlsConfig | None = derived_from(TlsConfig, default_factory=lambda: None)
    _: KW_ONLY
    principal_rules: tuple[PrincipalRule, ...] = derived_from(PrincipalConfig, default_factory=lambda: DEFAULT_RULES)
    sasl: SaslConfig | None = derived_from(SaslConfig, default_factory=lambda: None)
    closed: tuple[str, ...] = ()  # what it refuses because a setting cannot be honoured, a line each

    def without_stores(self) -> ListenerSecurity:
        """Returns these settings without the key store and the trust store, to compare them."""
        return replace(self, tls=self.tls and replace(self.tls, files=TlsFiles()))


@dataclass(frozen=True, slots=True)
class ListenerConfig:
    """One listener."""

    listen: Address
    advertised: Address | None = None  # None: the listen address, with the port that was bound
    name: str = KAFKA_LISTENER
    security: ListenerSecurity = ListenerSecurity()
    connection_rate_max: int = _INT_MAX  # new ones per second
    connections_max: int = _INT_MAX


@dataclass(frozen=True, slots=True)
class GrpcLimits:
    """The limits for the connections of Klamm's own clients."""

    connections_per_ip_max: int | None = None  # None: no limit
    per_ip_overrides: Mapping[str, int] = field(default_factory=dict, kw_only=True)
    unauthenticated_per_ip_max: int = setting(
        "max.connections.per.ip.before.login",
        500,
        parse_int(minimum=1, maximum=_INT_MAX),
        "The number of connections from one IP address whose clients have not logged in yet. Further Kafka "
        "connections wait for their turn. Those to the listener GRPC are counted apart, and closed within seconds.",
    )
    login_seconds_max: float = _LOGIN_SECONDS_MAX

    @classmethod
    def from_values(cls, values: ConfigValues, *, is_for_nodes: bool, **fields: float) -> GrpcLimits:
        """Reads these settings of a file. If other brokers use the listener, no limit must keep followers out."""
        if is_for_nodes:
            return build(cls, values, **fields)
        given = view(KafkaConfig, values)
        per_ip_max = None if given.connections_per_ip_max == _INT_MAX else given.connections_per_ip_max
        return build(cls, values, connections_per_ip_max=per_ip_max, per_ip_overrides=given.per_ip_overrides, **fields)


@dataclass(frozen=True, slots=True)
class KafkaConfig:
    """The listeners for Kafka clients, and the limits that they share."""

    listeners: tuple[ListenerConfig, ...]
    request_bytes_max: int = setting(
        "socket.request.max.bytes",
        104_857_600,
        parse_int(minimum=1024, maximum=_INT_MAX),
        "The largest request that a Kafka client may send. The broker disconnects a client that sends a larger one.",
    )
    queued_request_bytes_max: int = setting(
        "queued.max.request.bytes",
        QUEUED_REQUEST_BYTES,
        _parse_limit(minimum=1024, unlimited=(-1, 0)),
        "The memory for Kafka requests that arrive or wait to be processed, over all connections. One user gets at "
        "most half of it. Beyond its share, the broker stops reading a user's large requests until others are done. "
        "A [memory limit](../security/memory.md#run-with-a-memory-limit) may reduce the default. With -1 or 0, there "
        "is no limit.",
        convert=_limit,
    )
    connections_idle_ms_max: int = setting(
        "connections.max.idle.ms",
        600_000,
        _parse_limit(minimum=1, unlimited=(-1,)),
        "Kafka connections that are idle for this long are closed. With -1, they stay open.",
        convert=_limit,
    )
    connections_max: int = setting(
        "max.connections",
        20_000,
        parse_int(minimum=0, maximum=_INT_MAX),
        "The number of Kafka connections that may be open at the same time. One user gets at most nine tenths of "
        "them. A further connection is closed at once, unless a user who has far more can give up its least active "
        "one. With the prefix listener.name.NAME., it limits one listener.",
    )
    connections_per_ip_max: int = setting(
        "max.connections.per.ip",
        _INT_MAX,
        parse_int(minimum=0, maximum=_INT_MAX),
        "The number of Kafka connections that may be open from one IP address. Further connections are closed at "
        "once. Connections to the listener GRPC are counted apart and closed within seconds, unless other brokers "
        "use it, too.",
    )
    per_ip_overrides: Mapping[str, int] = setting(
        OVERRIDES,
        "",
        parse_overrides,
        "Other limits for some hosts, such as `10.0.0.7:500,proxy:2000`. Names are resolved when settings are read.",
        convert=limits_by_address,
    )
    connection_rate_max: int = setting(
        "max.connection.creation.rate",
        _INT_MAX,
        parse_int(minimum=0, maximum=_INT_MAX),
        "How many Kafka connections per second the broker accepts; 0 counts as 1. Those beyond it wait for their turn. "
        "With the prefix listener.name.NAME., it limits one listener. Limits for single addresses are quotas: "
        "connection_creation_rate.",
    )
    unauthenticated_per_ip_max: int = same_setting(GrpcLimits, "unauthenticated_per_ip_max")
    login_seconds_max: float = _LOGIN_SECONDS_MAX
    timeout_factor: float = 1.0  # see NodeNetwork


_LIMITS_OF_ONE_LISTENER: Final = ("connection_rate_max", "connections_max")
_OF_ONE_LISTENER: Final = ConfigDefinition(keys_of(ListenerSecurity), role="broker")
_OF_ONE_MECHANISM: Final = frozenset(key.name for key in (*keys_of(MechanismConfig), *keys_of(OAuthConfig)))
_AFTER_PREFIX: Final = frozenset(
    (*_OF_ONE_LISTENER.keys, *(key_of(KafkaConfig, name).name for name in _LIMITS_OF_ONE_LISTENER))
) | {f"{mechanism.lower()}.{key}" for mechanism in MECHANISMS for key in _OF_ONE_MECHANISM}


def read_listeners(
    listeners: Mapping[str, Address],
    advertised: Mapping[str, Address],
    controllers: Iterable[Address],
    protocol_map: str,
    properties: Mapping[str, str],
    remarks: list[str],
    errors: ConfigErrors,
) -> dict[str, ListenerConfig]:
    """Returns all listeners by name. `properties` are the lines of the file. Adds to `remarks` what has no effect.

    Each one that could not work gets an error in `errors`, and is left out.

    :raises KafkaConfigurationError: the list of listeners cannot be used as a whole
    """
    if GRPC_LISTENER not in listeners:
        raise KafkaConfigurationError(f"listeners: add {GRPC_LISTENER}://host:port; brokers use it for replication")
    for message in _advertised_errors(advertised, listeners, controllers):
        errors.add(message)
    special = _special_properties(properties, listeners, remarks, errors)
    protocols = _protocols([name for name in listeners if name != NODES_LISTENER], protocol_map)
    remarks += _unused(properties, protocols)
    for name, protocol in protocols.items():
        remarks += _unused(special[name], {name: protocol})
    configs = {}
    for name, address in listeners.items():
        with errors.about():
            limits = {} if name in GRPC_LISTENERS else _limits(name, special[name])
            security = ListenerSecurity()
            if name in protocols:
                security = _security(name, protocols[name], properties, special[name])
            for line in security.closed:
                warn(line, properties, errors)
            configs[name] = ListenerConfig(address, advertised.get(name), name, security, **limits)
    return configs


def check_grpc_listener(grpc: ListenerConfig, network: NodeNetwork) -> None:
    """Checks the security settings of a gRPC listener.

    :raises KafkaConfigurationError: it is protected in a way that gRPC does not have, or that locks out brokers.
    """
    security = grpc.security
    if security.sasl is not None and security.tls is None and not security.sasl.allows_plain_without_tls:
        raise KafkaConfigurationError(
            f"listener {grpc.name}: without TLS, even a login by SCRAM yields a token that is sent as it is, and "
            f"whoever reads it can act as the user; use SASL_SSL in {PROTOCOL_MAP}. To allow it all the same, set "
            f"{key_of(SaslConfig, 'allows_plain_without_tls').name}=true"
        )
    if security.tls is not None and security.tls.client_auth is ssl.CERT_OPTIONAL:
        raise KafkaConfigurationError(
            f"listener {grpc.name}: with gRPC, ssl.client.auth must be none or required; set "
            f"{LISTENER_PREFIX}{grpc.name.lower()}.{CLIENT_AUTH.name}"
        )
    if security.tls is not None:
        _check_grpc_tls(grpc.name, security.tls)
    is_for_nodes = grpc.name == GRPC_LISTENER and not (network.is_closed or NodeRole.BROKER in network.protections)
    if (security.tls or security.sasl) and is_for_nodes:
        raise KafkaConfigurationError(
            f"listener {grpc.name}: other brokers use it, too, and cannot log in there; give them a listener "
            f"{NODES_LISTENER} and certificates (docs/security/index.md), or on one machine node.socket.dir"
        )


def _check_grpc_tls(name: str, tls: TlsConfig) -> None:
    """Refuses a choice of TLS versions or ciphers.

    gRPC for Python has no way to choose versions and ciphers. An operator who sets them would expect others to be
    refused.
    """
    versions = "TLSv1.2,TLSv1.3"
    for key, is_given, wanted in (
        (key_of(TlsConfig, "versions"), tls.versions != TlsConfig(tls.files).versions, versions),
        (key_of(TlsConfig, "ciphers"), tls.ciphers.is_chosen, ""),
    ):
        if is_given:
            raise KafkaConfigurationError(
                f"listener {name}: {key.name} has no effect with gRPC, which accepts {versions} with its own "
                f"cipher suites; if that is right, set {LISTENER_PREFIX}{name.lower()}.{key.name}={wanted}"
            )


def check_nodes_listener(listeners: Mapping[str, Address], network: NodeNetwork) -> None:
    """Checks that protected nodes have a listener of their own.

    Clients have no certificate of a node, so a port for both cannot ask for one.

    :raises KafkaConfigurationError: there is no such listener, or it could not be used
    """
    is_protected = network.certificates is not None or NodeRole.BROKER in network.protections
    if is_protected and NODES_LISTENER not in listeners:
        wanted = Address(listeners[GRPC_LISTENER].host if GRPC_LISTENER in listeners else "0.0.0.0", _NODES_PORT)
        raise KafkaConfigurationError(
            f"listeners: add {NODES_LISTENER}://{wanted}; with certificates or passwords, brokers connect to each "
            "other there"
        )
    if network.socket_dir is not None and NODES_LISTENER in listeners:
        raise KafkaConfigurationError(
            f"listeners: remove {NODES_LISTENER}; with node.socket.dir, brokers reach each other without a port"
        )


# --- addresses -----------------------------------------------------------------------------------------------------


def _advertised_errors(
    advertised: Mapping[str, Address], listeners: Mapping[str, Address], controllers: Iterable[Address]
) -> Iterator[str]:
    for name in advertised:
        if name not in listeners:
            yield (f"advertised.listeners: {name} must also be in listeners")
    elsewhere = next((address for address in controllers if not address.is_loopback), None)
    for name, listen in listeners.items():
        address = advertised.get(name, listen)
        if address.host in _ANYWHERE:
            port = address.port or (DEFAULT_LISTENERS[name].port if name in DEFAULT_LISTENERS else _NODES_PORT)
            yield (
                f"listeners: clients cannot connect to {address.host}; tell them the address of {name} with "
                f"advertised.listeners={name}://<this machine's address>:{port}"
            )
        elif elsewhere is not None and name not in advertised and address.is_loopback:
            yield (_unreachable_address_message(name, listeners, elsewhere))


def _unreachable_address_message(name: str, listeners: Mapping[str, Address], controller: Address) -> str:
    """Returns the error message for an advertised loopback address, with which others would connect to their own
    machines.
    """
    wanted = ",".join(
        f"{listener}://<this machine's address>:{address.port}" for listener, address in listeners.items()
    )
    address = listeners[name]
    return (
        f"listeners: {name} would be advertised as {address}, which other machines cannot reach, but controller "
        f"{controller} is on another machine. Set listeners={wanted}. To use {address} all the same, set "
        f"advertised.listeners={name}://{address}"
    )


# --- security ------------------------------------------------------------------------------------------------------


def _special_properties(
    properties: Mapping[str, str], listeners: Iterable[str], remarks: list[str], errors: ConfigErrors
) -> dict[str, dict[str, str]]:
    """Returns what the file sets for one listener alone: name of the listener, setting, value."""
    special: dict[str, dict[str, str]] = {name: {} for name in listeners}
    idle = []
    for key, value in properties.items():
        if not key.startswith(LISTENER_PREFIX) or key in _OF_NODES:
            continue
        rest = key.removeprefix(LISTENER_PREFIX)
        # Names may have dots, and then one may begin like another.
        name = max((name for name in special if rest.startswith(f"{name.lower()}.")), key=len, default="")
        own = rest[len(name) + 1 :]
        if rest.startswith(f"{NODES_LISTENER.lower()}.") and name in ("", NODES_LISTENER):
            raise KafkaConfigurationError(f"{key}: for {NODES_LISTENER} there are only {', '.join(sorted(_OF_NODES))}")
        if not name or _is_of_unknown_mechanism(own):
            idle.append(key)
        elif own not in _AFTER_PREFIX:
            shown = with_nearest_names([own], _AFTER_PREFIX)
            text = f"listener {name} has no such setting, so this protects nothing: {shown}"
            meant = None if own in KAFKA_BROKER_SETTINGS else nearest_name(own, _AFTER_PREFIX)
            if meant is not None and is_of_security(meant) and not properties.get(key.removesuffix(own) + meant):
                errors.add(text)
            else:
                warn(text, properties, errors)
        else:
            special[name][own] = value
    if idle:
        names = ", ".join(name.lower() for name in special if name != NODES_LISTENER)
        remarks.append(
            f"these settings have no effect, as in Apache Kafka, because there is no such listener or mechanism: "
            f"{', '.join(sorted(idle))}; the listeners are {names}"
        )
    return special


def _is_of_unknown_mechanism(key: str) -> bool:
    """Returns True for a key such as gssapi.sasl.jaas.config, or scram.sha.256.sasl.jaas.config from the name of a
    variable.
    """
    mechanism = next(
        (key.removesuffix(f".{suffix}") for suffix in _OF_ONE_MECHANISM if key.endswith(f".{suffix}")), None
    )
    return mechanism is not None and mechanism.upper() not in MECHANISMS


def _limits(name: str, special: dict[str, str]) -> dict[str, int]:
    """Takes the limits of one listener out of its settings. Those for all listeners do not apply to each of them."""
    limits = {}
    for field_name in _LIMITS_OF_ONE_LISTENER:
        key = key_of(KafkaConfig, field_name)
        text = special.pop(key.name, None)
        try:
            limits[field_name] = _INT_MAX if text is None else key.parse(text)
        except ValueError as error:
            raise KafkaConfigurationError(f"{LISTENER_PREFIX}{name.lower()}.{key.name}={text}: {error}") from None
    return limits


def _protocols(listeners: Iterable[str], text: str) -> dict[str, str]:
    """Returns the protocol of each listener."""
    pairs = (part.partition(":") for part in text.split(",") if part.strip())
    given = {name.strip(): protocol.strip() for name, _, protocol in pairs}
    return {name: given.get(name, "PLAINTEXT" if name in DEFAULT_LISTENERS else name) for name in listeners}


def _has_tls(protocol: str) -> bool:
    return protocol.endswith("SSL")


def _has_sasl(protocol: str) -> bool:
    return protocol.startswith("SASL")


def _unused(properties: Mapping[str, str], protocols: Mapping[str, str]) -> Iterator[str]:
    """Remarks on keys and mechanisms that no listener uses: an operator who sets them expects them to protect
    something.
    """
    of_nodes = [properties.get(prefix_of(role) + PROTOCOL.name, "") for role in NodeRole]
    for keys, uses, wanted in (
        ((KEYSTORE_LOCATION, KEYSTORE_KEY), _has_tls, "SSL or SASL_SSL"),
        ((CLIENT_AUTH,), _has_tls, "SSL"),
        ((ENABLED_MECHANISMS,), _has_sasl, "SASL_SSL"),
    ):
        given = next((key.name for key in keys if properties.get(key.name, "none").lower() != "none"), None)
        if given is not None and not any(map(uses, (*protocols.values(), *of_nodes))):
            names = " or ".join(protocols)
            yield f"{given} has no effect, because of {PROTOCOL_MAP}: there, give {names} the protocol {wanted}"


def _security(name: str, protocol: str, properties: Mapping[str, str], special: Mapping[str, str]) -> ListenerSecurity:
    has_tls = _has_tls(protocol)
    has_sasl = _has_sasl(protocol)
    general = {key: value for key, value in properties.items() if key in _OF_ONE_LISTENER.keys}
    if has_sasl:
        general.pop(CLIENT_AUTH.name, None)  # as in Kafka: those who log in need a certificate only if it says so here
    of_mechanisms = {mechanism: _without_prefix(special, f"{mechanism.lower()}.") for mechanism in MECHANISMS}
    own = {
        key: value for key, value in special.items() if not key.startswith(tuple(f"{m.lower()}." for m in MECHANISMS))
    }
    tls = None
    sasl = None
    closed = list[str]()
    try:
        values = _OF_ONE_LISTENER.resolve(general | own)
        try:
            tls = tls_config(values) if has_tls else None
        except UnusableTlsError as error:
            closed.append(f"refuses all clients: {error}")
            tls = TlsConfig(stores_for_nobody(), ssl.CERT_REQUIRED)
        if has_sasl:
            resolved = {
                mechanism: _OF_ONE_LISTENER.resolve(general | own | more) for mechanism, more in of_mechanisms.items()
            }
            sasl = sasl_config(values, resolved, closed, has_tls=has_tls, is_for_kafka=name not in GRPC_LISTENERS)
    except KafkaConfigurationError as error:
        raise KafkaConfigurationError(f"listener {name} ({protocol}): {error}") from None
    lines = tuple(f"listener {name} ({protocol}) {line}" for line in closed)
    return ListenerSecurity(tls, principal_rules=view(PrincipalConfig, values).rules, sasl=sasl, closed=lines)


def _without_prefix(properties: Mapping[str, str], prefix: str) -> dict[str, str]:
    return {key.removeprefix(prefix): value for key, value in properties.items() if key.startswith(prefix)}
