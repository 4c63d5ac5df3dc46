"""Reads the `server.properties` of Apache Kafka as Klamm's own configuration file.

Kafka's names for the same thing are translated: `broker.id`, `log.retention.hours`, `listeners=PLAINTEXT://:9092`.
A node says once, in its log, what it made of such a file (`Translation.remarks`). Settings that have no translation
stay as they are, for the node's own keys or for `unknown_keys.py`.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from ...proto.errors import KafkaConfigurationError
from ...proto.identifiers import GRPC_EXTERNAL_LISTENER, GRPC_LISTENER, KAFKA_LISTENER, NODES_LISTENER
from ...transport.node_identity import NodeRole
from .added_listeners import LOOPBACK_HOST, AddedListeners
from .config_errors import ConfigErrors
from .jaas_keys import JAAS_FILE, read_jaas_file
from .kafka_names import PROTOCOL_MAP, SECURITY_PROTOCOLS, TIMES
from .misspelt_protection import refuse_misspelt_protection
from .node_listeners import MECHANISM_KEYS, copy_protection, protect_nodes
from .node_network_keys import KEY_STORE
from .node_protection_keys import ENDPOINT_IDENTIFICATION, PROTOCOL, prefix_of
from .providers import PROVIDERS, with_provided_values

CONTROLLER_LISTENER: Final = "CONTROLLER"
_OWN_LISTENERS: Final = frozenset({GRPC_LISTENER, KAFKA_LISTENER, NODES_LISTENER, CONTROLLER_LISTENER})
_NOT_FOR_KAFKA: Final = (_OWN_LISTENERS - {KAFKA_LISTENER}) | {GRPC_EXTERNAL_LISTENER}
_PLAINTEXT: Final = "PLAINTEXT"
_PROTECTED: Final = SECURITY_PROTOCOLS - {_PLAINTEXT}
_OF_LISTENERS: Final = frozenset({"listeners", "advertised.listeners", PROTOCOL_MAP})
_LOOPBACK: Final = re.compile(r"localhost|127\.[0-9.]+|\[?::1\]?", re.IGNORECASE | re.ASCII)
_INTER_BROKER_PROTOCOL: Final = "security.inter.broker.protocol"
_RUNS_CODE: Final = ("engine.factory.class", "principal.builder.class")
"""These may check more than Klamm does, and stay to be refused."""

_RENAMED: Final = {"broker.id": "node.id", "log.dir": "log.dirs"}
_NUMBER: Final = re.compile(r"-?[0-9]{1,19}", re.ASCII)

_DURATIONS: Final = frozenset(name for _, others in TIMES for name, _ in others)
TRANSLATED: Final = frozenset(
    {*_RENAMED, *_DURATIONS, PROVIDERS, "controller.listener.names", "inter.broker.listener.name", "process.roles"}
    | {_INTER_BROKER_PROTOCOL, JAAS_FILE, ENDPOINT_IDENTIFICATION.name, *MECHANISM_KEYS.values()}
)
"""The settings that are honoured without being declared."""
_ZOOKEEPER: Final = "zookeeper.connect"
_VOTERS: Final = "controller.quorum.voters"
_SERVERS: Final = "controller.quorum.bootstrap.servers"
_REMEMBERED: Final = TRANSLATED | {PROTOCOL_MAP, _VOTERS, "broker.session.timeout.ms"}


@dataclass(frozen=True, slots=True)
class Translation:
    """The settings under Klamm's names, and what a node should say about them, a line each."""

    properties: dict[str, str]
    remarks: tuple[str, ...] = ()
    written: Mapping[str, str] = field(default_factory=dict, compare=False)
    """Lines that a broker's settings no longer have in this form, and that DescribeConfigs needs."""


def from_kafka(properties: Mapping[str, str], roles: frozenset[str], errors: ConfigErrors | None = None) -> Translation:
    """Translates the settings of a node with these roles: "broker", "controller" or both.

    Klamm's own names pass unchanged, so that every configuration file can go through here.

    With `errors`, it adds its own to them, and leaves out what they are about. The caller then has to check them.

    :raises KafkaConfigurationError: a setting of Kafka has a value that Klamm cannot follow
    """
    collected = ConfigErrors() if errors is None else errors
    settings = with_provided_values(properties, collected)
    refuse_misspelt_protection(settings, _named_listeners(settings), collected)
    if settings.get("broker.id") == "-1":  # Kafka's default
        del settings["broker.id"]
    written = {name: value for name, value in {**properties, **settings}.items() if name in _REMEMBERED}
    remarks = ["broker.id is deprecated, as in Apache Kafka 4.4: use node.id"] if "broker.id" in settings else []
    for kafkas, own in _RENAMED.items():
        if kafkas in settings:
            value = settings.pop(kafkas)
            with collected.about():
                if kafkas == "broker.id" and settings.get(own, value) != value:
                    raise KafkaConfigurationError(f"{kafkas}={value}, but {own}={settings[own]}: remove one of them")
            settings.setdefault(own, value)
    if "broker" in roles:
        _translate_times(settings, collected)
    with collected.about(*_OF_LISTENERS):
        _translate_listeners(settings, roles, remarks)
    for name in _OF_LISTENERS & collected.faulty:
        settings.pop(name, None)
    with collected.about(_VOTERS, _SERVERS):
        _check_quorum_is_named(settings)
    _translate_quorum(settings, roles)
    protection = "SSL" if KEY_STORE.name in settings else settings.get(prefix_of(NodeRole.BROKER) + PROTOCOL.name)
    if protection is not None:
        written[_INTER_BROKER_PROTOCOL] = protection  # a file can also ask for it through a listener
    if errors is None:
        collected.check()
    return Translation(settings, tuple(remarks), written)


def _translate_times(settings: dict[str, str], errors: ConfigErrors) -> None:
    for own, others in TIMES:
        for name, unit_ms in others:
            text = settings.pop(name, None)
            if text is None or settings.get(own):  # an empty line sets nothing, and must not hide this one
                continue
            with errors.about():
                if not _NUMBER.fullmatch(text):
                    raise KafkaConfigurationError(f"{name}={text}: must be a whole number")
                settings[own] = text if text.startswith("-") else str(int(text) * unit_ms)


# --- listeners -----------------------------------------------------------------------------------------------------


def _translate_listeners(settings: dict[str, str], roles: frozenset[str], remarks: list[str]) -> None:
    """Gives Kafka's listeners Klamm's names where it has its own, and adds those that Kafka does not have."""
    protocols = _protocols(settings.pop(PROTOCOL_MAP, ""))
    controllers = [name.strip().upper() for name in settings.pop("controller.listener.names", "").split(",")]
    by_protocol = settings.pop(_INTER_BROKER_PROTOCOL, "")
    between_brokers = (settings.pop("inter.broker.listener.name", "") or by_protocol).upper()
    lacks_grpc = GRPC_LISTENER not in _names(settings.get("listeners", ""))
    is_kafkas = "listeners" in settings and (
        _is_kafkas(settings["listeners"]) or (lacks_grpc and bool(between_brokers))
    )
    between_brokers = between_brokers or (_PLAINTEXT if lacks_grpc else "")  # Kafka's default
    has_no_controllers = not controllers[0] and CONTROLLER_LISTENER not in _names(settings.get("listeners", ""))
    if _ZOOKEEPER in settings and has_no_controllers and protocols.get(between_brokers, between_brokers) in _PROTECTED:
        protocols.pop(CONTROLLER_LISTENER, None)  # Kafka opened no port for this entry, so it must not weaken one here
    _translate_security(settings, roles, remarks, protocols, controllers[0] or CONTROLLER_LISTENER, between_brokers)
    if is_kafkas:
        _translate_names(settings, roles, remarks, protocols, set(controllers), between_brokers)
    if "broker" in roles:
        names = set(_names(settings.get("listeners", ""))) or {GRPC_LISTENER, KAFKA_LISTENER}
        kept = [f"{name}:{protocol}" for name, protocol in protocols.items() if name in names - {CONTROLLER_LISTENER}]
        if any(not pair.endswith(f":{_PLAINTEXT}") or pair.partition(":")[0] not in _OWN_LISTENERS for pair in kept):
            settings[PROTOCOL_MAP] = ",".join(kept)


def _translate_security(
    settings: dict[str, str],
    roles: frozenset[str],
    remarks: list[str],
    protocols: Mapping[str, str],
    controller: str,
    between_brokers: str,
) -> None:
    """Reads the JAAS file, and gives the nodes the protection of Kafka's listeners for them."""
    for_nodes = {NodeRole.CONTROLLER: controller} | ({NodeRole.BROKER: between_brokers} if "broker" in roles else {})
    for_clients = _names(settings.get("listeners", "")) or list(protocols) if "broker" in roles else []
    used = {name: protocols.get(name, name) for name in (*for_clients, *for_nodes.values())}
    used = {name: protocol if protocol in _PROTECTED else _PLAINTEXT for name, protocol in used.items()}
    read_jaas_file(settings, [name for name, protocol in used.items() if protocol.startswith("SASL")], remarks)
    listeners = {role: (name, used[name]) for role, name in for_nodes.items()}
    protect_nodes(settings, listeners, remarks, is_sole_voter=_is_sole_voter(settings, roles))
    if _ZOOKEEPER in settings and controller not in protocols and not _is_reached_by_loopback(settings):
        copy_protection(settings, NodeRole.BROKER, NodeRole.CONTROLLER)  # there, the controller was one of the brokers
    if used[controller] != _PLAINTEXT:  # they have served their purpose
        spent = (f"listener.name.{controller.lower()}.", *(() if "broker" in roles else ("ssl.", "sasl.")))
        for name in [name for name in settings if name.startswith(spent) and not name.endswith(_RUNS_CODE)]:
            del settings[name]


def _is_sole_voter(settings: Mapping[str, str], roles: frozenset[str]) -> bool:
    return len(roles) == 2 and "," not in (settings.get(_VOTERS) or settings.get(_SERVERS, ""))


def _is_reached_by_loopback(settings: Mapping[str, str]) -> bool:
    """Returns True if that is the address of the only controller. No certificate need have this name."""
    return _LOOPBACK.fullmatch(settings.get(_VOTERS, "").partition("@")[2].rpartition(":")[0]) is not None


def _names(listeners: str) -> list[str]:
    return [part.partition("://")[0].strip().upper() for part in listeners.split(",") if part.strip()]


def _named_listeners(settings: Mapping[str, str]) -> set[str]:
    """Returns the listeners that the node has or calls, before they are renamed."""
    controllers = _names(settings.get("controller.listener.names", ""))
    return {*_names(settings.get("listeners", "")), *controllers, GRPC_LISTENER, KAFKA_LISTENER, CONTROLLER_LISTENER}


def _translate_names(
    settings: dict[str, str],
    roles: frozenset[str],
    remarks: list[str],
    protocols: dict[str, str],
    controllers: set[str],
    between_brokers: str,
) -> None:
    own_names = _own_names(settings["listeners"], protocols, controllers)
    listeners = _renamed(settings["listeners"], "listeners", own_names)
    advertised = _renamed(settings.get("advertised.listeners", ""), "advertised.listeners", own_names)
    advertised.pop(CONTROLLER_LISTENER, None)  # a controller is reached at its address in controller.quorum.voters
    if "controller" not in roles:
        listeners.pop(CONTROLLER_LISTENER, None)
    host, port = listeners.get(CONTROLLER_LISTENER, ("", ""))
    if port and not host:
        if "," in settings.get(_VOTERS, "") or (_VOTERS in settings and not _is_reached_by_loopback(settings)):
            # Not its address among the voters: that may be a published port, or a name with a loopback address.
            listeners[CONTROLLER_LISTENER] = ("0.0.0.0", port)
        else:  # it is alone on this machine, and listens where it looks for itself
            del listeners[CONTROLLER_LISTENER]
    clients = [name for name in listeners if name not in _NOT_FOR_KAFKA]
    if clients and "broker" in roles:
        for name in clients:
            _complete(name, listeners, advertised, remarks)
        # Other brokers find this one where those of Kafka would: the address for clients may lead them elsewhere.
        inner = own_names.get(between_brokers, "")
        added = AddedListeners(settings, listeners, advertised, protocols, remarks)
        added.add(clients, inner, is_sole_voter=_is_sole_voter(settings, roles))
    for key, named in (("listeners", listeners), ("advertised.listeners", advertised)):
        settings.pop(key, None)
        if named:
            settings[key] = ",".join(f"{name}://{host}:{port}" for name, (host, port) in named.items())


def _complete(
    name: str, listeners: dict[str, tuple[str, str]], advertised: Mapping[str, tuple[str, str]], remarks: list[str]
) -> None:
    """Fills in the host of a listener, which Kafka lets one leave out."""
    host, port = listeners[name]
    if host:
        return
    # In Kafka this means every interface. Klamm also needs an advertised address that others can use.
    advertised_host, _ = advertised.get(name, ("", ""))
    host = "0.0.0.0" if advertised_host and not _LOOPBACK.fullmatch(advertised_host) else LOOPBACK_HOST
    listeners[name] = (host, port)
    if host == LOOPBACK_HOST:
        shown = _PLAINTEXT if name == KAFKA_LISTENER else name
        remarks.append(
            f"listeners names no host for port {port}, so only this machine can connect; for others, set "
            f"advertised.listeners={shown}://<this machine's address>:{port}"
        )


def _is_kafkas(listeners: str) -> bool:
    """Returns True if a listener has one of Kafka's names, or no host for controllers, which Kafka allows."""
    parts = [part.strip().upper() for part in listeners.split(",")]
    return any(
        ("://" in part and part.partition("://")[0] not in _OWN_LISTENERS)
        or part.startswith(f"{CONTROLLER_LISTENER}://:")
        for part in parts
    )


def _own_names(listeners: str, protocols: Mapping[str, str], controllers: set[str]) -> dict[str, str]:
    """Returns Klamm's name for each listener. Names are free, but a single one without TLS and SASL is called KAFKA.

    So the brokers of a cluster agree on the name, whatever their files call it.
    """
    own_names = {name: CONTROLLER_LISTENER if name in controllers else name for name in _names(listeners)}
    if GRPC_EXTERNAL_LISTENER in own_names and GRPC_EXTERNAL_LISTENER not in protocols:
        raise KafkaConfigurationError(
            f"listeners: {GRPC_EXTERNAL_LISTENER} has no default protocol; add {GRPC_EXTERNAL_LISTENER}:SASL_SSL to "
            f"{PROTOCOL_MAP}, or {GRPC_EXTERNAL_LISTENER}:PLAINTEXT if it is meant to be open"
        )
    free = [name for name, own in own_names.items() if own != KAFKA_LISTENER and own not in _NOT_FOR_KAFKA]
    for name in free:
        if protocols.get(name, name) not in SECURITY_PROTOCOLS:
            raise KafkaConfigurationError(
                f"listeners: unknown listener {name}; Kafka clients connect to {KAFKA_LISTENER}://host:port, other "
                f"brokers and Klamm clients to {GRPC_LISTENER}://host:port. To use another name, add {name}:PLAINTEXT, "
                f"or another protocol than PLAINTEXT, to {PROTOCOL_MAP}"
            )
    if len(free) == 1 and KAFKA_LISTENER not in own_names and protocols.get(free[0], free[0]) == _PLAINTEXT:
        own_names[free[0]] = KAFKA_LISTENER
    return own_names


def _renamed(text: str, key: str, own_names: Mapping[str, str]) -> dict[str, tuple[str, str]]:
    """Returns the host and port of each listener, by Klamm's name for it."""
    renamed: dict[str, tuple[str, str]] = {}
    for part in filter(None, map(str.strip, text.split(","))):
        name, separator, address = part.partition("://")
        host, colon, port = address.rpartition(":")
        if not separator or not colon:
            raise KafkaConfigurationError(f"{key}: {part!r} must have the form NAME://host:port")
        own = own_names.get(name.upper(), name.upper())
        if own in renamed:
            raise KafkaConfigurationError(
                f"{key}: {part} is a second listener {own}; remove it or give it another name"
            )
        renamed[own] = (host, port)
    return renamed


def _protocols(text: str) -> dict[str, str]:
    """Reads the NAME:PROTOCOL pairs of `listener.security.protocol.map`."""
    protocols: dict[str, str] = {}
    for part in filter(None, map(str.strip, text.split(","))):
        name, _, protocol = (word.strip().upper() for word in part.partition(":"))
        if not name or protocol not in SECURITY_PROTOCOLS:
            raise KafkaConfigurationError(
                f"{PROTOCOL_MAP}: {part!r} must have the form NAME:PROTOCOL; the protocols are "
                f"{', '.join(sorted(SECURITY_PROTOCOLS))}"
            )
        protocols[name] = protocol
    return protocols


# --- the quorum ----------------------------------------------------------------------------------------------------


def _check_quorum_is_named(settings: Mapping[str, str]) -> None:
    if _ZOOKEEPER in settings and _VOTERS not in settings and _SERVERS not in settings:
        raise KafkaConfigurationError(
            f"{_ZOOKEEPER}: Klamm has controllers instead of ZooKeeper. Give all nodes the same list of one or three "
            f"of them, such as {_VOTERS}=1@host1:9093, and start those as combined nodes (docs/operations/index.md)"
        )


def _translate_quorum(settings: dict[str, str], roles: frozenset[str]) -> None:
    """Translates the voters and the bootstrap servers into the setting that the node's roles need.

    Kafka's brokers and controllers may both name the quorum in either way.
    """
    for name in (_VOTERS, _SERVERS):
        if settings.get(name) == "":
            del settings[name]
    voters = settings.get(_VOTERS)
    servers = settings.get(_SERVERS)
    if "controller" not in roles:
        if voters is not None:
            settings.pop(_VOTERS)
            addresses = (part.rpartition("@")[2].strip() for part in voters.split(","))
            settings.setdefault(_SERVERS, ",".join(addresses))
        return
    if voters is None and servers is not None and "," not in servers and "node.id" in settings:
        # A single controller is the whole quorum. With more of them, only the file can tell which id is at which host.
        settings[_VOTERS] = f"{settings['node.id']}@{servers.strip()}"
        settings.pop(_SERVERS)
    if "metadata.log.dir" not in settings and "log.dirs" in settings:
        if "broker" in roles:
            settings["metadata.log.dir"] = metadata_folder(settings)
        else:
            settings["metadata.log.dir"] = settings.pop("log.dirs").partition(",")[0].strip()


def metadata_folder(settings: Mapping[str, str]) -> str:
    """Returns the folder of the controller of a node with both roles."""
    first = settings.get("log.dirs", settings.get("log.dir", "")).partition(",")[0].strip()
    return settings.get("metadata.log.dir") or first.rstrip("/") + "/metadata"
