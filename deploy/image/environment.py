"""Translates the environment variables of a container into the configuration file of a node.

The variables are those of the images of Apache Kafka and Confluent: each setting is `KAFKA_` and its name in capitals,
with `_` for a dot, `__` for an underscore and `___` for a hyphen. `CLUSTER_ID` is the name of the quorum. A mounted
`server.properties` can have the rest; variables come first.

Without any setting the result is a complete cluster with one node. What a container needs and Kafka's files leave out
is added: listeners on all interfaces, and for each of them an address that clients can use.

The names that Klamm does not share with Kafka are translated later, as in every `server.properties`
(node/settings/kafka_properties.py). This module handles only the names that exist in these images, and
`other_images.py` those of other images.
"""

import itertools
import re
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Final, NamedTuple, override

import javaproperties

from ...controller.config import QUORUM_ID, VOTERS
from ...node.process.folder_owner import META_PROPERTIES
from ...node.settings.config_errors import ConfigErrors
from ...node.settings.kafka_names import PROTOCOL_MAP, SECURITY_PROTOCOLS
from ...node.settings.kafka_properties import CONTROLLER_LISTENER, metadata_folder
from ...node.settings.node_config import Address, parse_properties
from ...node.settings.node_network_keys import SOCKET_DIR, NodeNetworkConfig
from ...node.settings.setting import keys_of
from ...proto.errors import KafkaConfigurationError
from ...proto.identifiers import GRPC_LISTENER, GRPC_LISTENERS, KAFKA_LISTENER, NODES_LISTENER
from ..machine.properties import properties_text
from .first_topics import FirstTopic, take_first_topics
from .other_images import command_refusals, translate_old_settings, unknown_image_refusals, with_apaches_names
from .security_variables import Files, FirstUser, translate_security, without_security_variables
from .zookeeper import Row, replace_zookeeper

DATA_FOLDER: Final = "/var/lib/kafka/data"
RUN_FOLDER: Final = "/dev/shm/klamm"
"""The folder for the configuration file and the sockets. It is writable even if the root file system is not."""
INSIDE_LISTENER: Final = "INSIDE"
"""The listener for clients in other containers, which cannot use the address for clients outside."""

_PREFIX: Final = "KAFKA_"
_OUTSIDE: Final = "localhost"
_ANYWHERE: Final = "0.0.0.0"
_PLAINTEXT: Final = "PLAINTEXT"
_PORTS: Final = {KAFKA_LISTENER: 9092, INSIDE_LISTENER: 29092, GRPC_LISTENER: 9192}
_CONTROLLER_PORT: Final = 9292
HTTP_PORT: Final = 9404
_ROLES: Final = "broker,controller"
_LOOPBACK_VOTER: Final = re.compile(r"[0-9]+@(localhost|127\.[0-9.]+|\[::1\]):[0-9]+", re.ASCII)
_FIXED_VOTER: Final = re.compile(r"[0-9]+@(localhost|[0-9.]+|\[.+\]):[0-9]+", re.ASCII)  # its IP address cannot change
_OF_NODES: Final = frozenset(key.name for key in keys_of(NodeNetworkConfig))

_LOG_LEVEL: Final = "KAFKA_LOG4J_ROOT_LOGLEVEL"
_LEVELS: Final = {
    **dict.fromkeys(("ALL", "TRACE", "DEBUG"), "DEBUG"),
    "INFO": "INFO",
    **dict.fromkeys(("WARN", "WARNING"), "WARNING"),
    **dict.fromkeys(("ERROR", "FATAL", "OFF"), "ERROR"),
}
_OF_JAVA: Final = re.compile(r"KAFKA_(VERSION|(.*_)?OPTS|JMX_.*|(TOOLS_)?LOG4J_.*)")
_OF_SERVICES: Final = re.compile(r"KAFKA_(.*_)?(SERVICE_HOST|SERVICE_PORT(_.*)?|PORT_[0-9]+_(TCP|UDP).*)")
_SERVICE_ADDRESS: Final = ("tcp://", "udp://")
"""The variables that Kubernetes sets in each container for a Service whose name begins with "kafka"."""
_CONTINUATION: Final = re.compile(r"(\\\\)|\\\r?\n[ \t]*")
_MEANT_EMPTY: Final = ("_SSL_ENDPOINT_IDENTIFICATION_ALGORITHM", "_LOG_CLEANUP_POLICY")
"""An empty value turns off the check of host names, or the deletion of old records."""


@dataclass(frozen=True, slots=True)
class NodeSettings:
    """A configuration file, with the remarks to log about it."""

    text: str
    roles: frozenset[str]
    remarks: tuple[str, ...] = ()
    refusals: tuple[str, ...] = ()  # reasons not to start, besides those that the node finds in the file
    first_users: tuple[FirstUser, ...] = ()
    first_topics: tuple[FirstTopic, ...] = ()
    log_level: str = "INFO"


def node_settings(
    environment: Mapping[str, str],
    *,
    mounted: str = "",
    read_secret: Callable[[str], str] = lambda path: "",
    data_folder: str = DATA_FOLDER,
    exists: Callable[[str], bool] = lambda path: False,
    run_folder: str = RUN_FOLDER,
    find_voters: Callable[[Row, str], tuple[int, ...]] = lambda row, folder: (),
) -> NodeSettings:
    """Translates the variables of a container.

    :param mounted: the text of a mounted `server.properties`
    :param read_secret: returns the text of a file with a password
    :param data_folder: the default of `log.dirs`
    :param exists: tells whether there is a file at a path
    :param run_folder: the default for the folder with the node's sockets
    :param find_voters: looks for the other brokers of a ZooKeeper; it also gets the folder of the controller
    :raises KafkaConfigurationError: the mounted file or a variable cannot be read
    """
    of_file = ConfigErrors()
    settings = parse_properties(mounted, of_file)
    remarks = list(of_file.take_remarks())
    settings |= named_settings(with_apaches_names(without_security_variables(environment)), remarks)
    unknown_image = unknown_image_refusals(settings, environment)
    translate_old_settings(settings, environment, read_secret)
    first_topics = take_first_topics(settings, environment)
    first_users = translate_security(settings, environment, Files(read_secret, exists), remarks)
    if not {"log.dir", "log.dirs"} & settings.keys():
        settings["log.dirs"] = _folder_with_data(data_folder, exists, remarks)
    hostname = environment.get("HOSTNAME", "")
    of_zookeeper = replace_zookeeper(
        settings, hostname, remarks, lambda row: find_voters(row, metadata_folder(settings))
    )
    refusals = (*command_refusals(environment, exists), *unknown_image, *of_zookeeper)
    has_voters = VOTERS.name in settings
    has_socket_dir = SOCKET_DIR.name in settings
    roles = _complete(settings, environment, hostname, run_folder)
    if has_voters and not has_socket_dir and SOCKET_DIR.name in settings:
        remarks.append(
            "no other node can join, because the only voter has a loopback address; to add nodes, name this one's host "
            "in KAFKA_CONTROLLER_QUORUM_VOTERS"
        )
    text = properties_text(dict(sorted(settings.items())))
    log_level = log_level_of(_LOG_LEVEL, environment.get(_LOG_LEVEL, ""), remarks)
    return NodeSettings(text, roles, tuple(remarks), refusals, first_users, first_topics, log_level)


def _folder_with_data(on_volume: str, exists: Callable[[str], bool], remarks: list[str]) -> str:
    """Chooses the data folder. A node that has data in the default folder stays there, whatever was mounted since."""

    def has_data(folder: str) -> bool:
        return exists(f"{folder}/{META_PROPERTIES}")

    if on_volume == DATA_FOLDER or not has_data(DATA_FOLDER):
        return on_volume
    if has_data(on_volume):
        raise KafkaConfigurationError(f"{DATA_FOLDER} and {on_volume} both have data; choose one with KAFKA_LOG_DIRS")
    remarks.append(
        f"the volume at {on_volume} is not used, because this node's data are in {DATA_FOLDER}; stop the node and move "
        "them there, or set KAFKA_LOG_DIRS"
    )
    return DATA_FOLDER


def log_level_of(variable: str, value: str, remarks: list[str]) -> str:
    """Returns the level of Python's logging for that of log4j."""
    level = value.strip("\"' ").upper() or "INFO"
    if level not in _LEVELS:
        remarks.append(f"{variable}={level} has no effect; use DEBUG, INFO, WARN or ERROR")
    return _LEVELS.get(level, "INFO")


def _complete(
    settings: dict[str, str], environment: Mapping[str, str], hostname: str, run_folder: str
) -> frozenset[str]:
    """Adds what a container needs. Returns the roles of the node."""
    if settings.get("broker.id", "-1") == "-1":  # with ZooKeeper, this value meant an automatic id
        settings.pop("broker.id", None)
        settings.setdefault("node.id", _node_id(settings, hostname))
    roles = frozenset(
        role.strip() for role in settings.setdefault("process.roles", _default_roles(settings)).split(",")
    )
    if "controller" in roles:
        _name_quorum(settings, environment)
    if "broker" in roles:
        _complete_listeners(settings, roles, hostname)
        if _is_only_voter(settings, roles):
            _keep_default_grpc_port(settings)
        if _is_alone(settings, roles):
            settings.setdefault(SOCKET_DIR.name, run_folder)
    if "controller" in roles:
        _add_controller_listener(settings)
    settings.setdefault("http.listener", f"{_ANYWHERE}:{HTTP_PORT}")
    return roles


def named_settings(environment: Mapping[str, str], remarks: list[str]) -> dict[str, str]:
    """Returns the settings among the variables, by their names in a configuration file.

    An empty variable sets nothing, unless it is one of `_MEANT_EMPTY`.
    """
    given = {name: value for name, value in environment.items() if value.strip() or name.endswith(_MEANT_EMPTY)}
    given = {name: value for name, value in given.items() if name.startswith(_PREFIX)}
    ours = {name: value for name, value in given.items() if name != _LOG_LEVEL and not _is_of_service(name, value)}
    of_java = sorted(name for name in ours if _OF_JAVA.fullmatch(name))
    if of_java:
        remarks.append(f"these variables are for Java, and have no effect in Klamm: {', '.join(of_java)}")
    names = [name for name in ours if name not in of_java]
    return {setting_name(name.removeprefix(_PREFIX)): unescaped(name, ours[name]) for name in names}


def _is_of_service(name: str, value: str) -> bool:
    return value.startswith(_SERVICE_ADDRESS) or _OF_SERVICES.fullmatch(name) is not None


def setting_name(variable: str) -> str:
    """Returns the setting that a variable names, such as log.dirs for `LOG_DIRS`.

    As in both images, three underscores are a hyphen, and two an underscore.
    """
    name = variable.lower().replace("_", ".")
    return name.replace("...", "-").replace("..", "_")


def unescaped(variable: str, text: str) -> str:
    """Resolves Java's escapes. The images copy a value into a properties file unchanged, so escapes work in variables,
    too.
    """
    try:
        return javaproperties.unescape(_CONTINUATION.sub(r"\1", text)).strip()
    except javaproperties.InvalidUEscapeError:
        raise KafkaConfigurationError(f"{variable}: write a backslash as two") from None


def _name_quorum(settings: dict[str, str], environment: Mapping[str, str]) -> None:
    named = (settings.pop("cluster.id", "") or environment.get("CLUSTER_ID", "")).strip().strip("\"'")
    if named:
        settings.setdefault(QUORUM_ID.name, named.rstrip("="))  # Kafka takes its Base64 with padding, too
    if VOTERS.name not in settings and "controller.quorum.bootstrap.servers" not in settings:
        names = _controller_names(settings)
        port = next((port for name, _, port in _parts(settings.get("listeners", "")) if name.upper() in names), "")
        taken = {
            listener.port for listener in _parts(settings.get("listeners") or settings.get("advertised.listeners", ""))
        }
        free = next(port for port in itertools.count(_CONTROLLER_PORT) if str(port) not in taken)
        settings[VOTERS.name] = f"{settings.get('node.id') or settings['broker.id']}@127.0.0.1:{port or free}"


def _node_id(settings: Mapping[str, str], hostname: str) -> str:
    """Returns the default node id. In a cluster, it is the number at the end of the host name, as in the pods klamm-0
    and klamm-1 of a StatefulSet.
    """
    ordinal = re.search(r"-([0-9]+)$", hostname.partition(".")[0])
    return ordinal[1] if ordinal and "," in settings.get(VOTERS.name, "") else "1"


def _default_roles(settings: Mapping[str, str]) -> str:
    """Returns the default roles. A node that is not one of several voters, such as a pod added to a StatefulSet, is
    only a broker.
    """
    voters = [voter.partition("@")[0].strip() for voter in settings.get(VOTERS.name, "").split(",")]
    return "broker" if len(voters) > 1 and (settings.get("node.id") or settings["broker.id"]) not in voters else _ROLES


def _controller_names(settings: Mapping[str, str]) -> list[str]:
    return [name.strip().upper() for name in settings.get("controller.listener.names", CONTROLLER_LISTENER).split(",")]


def _is_only_voter(settings: Mapping[str, str], roles: frozenset[str]) -> bool:
    return "controller" in roles and "," not in settings.get(VOTERS.name, "")


def _is_alone(settings: Mapping[str, str], roles: frozenset[str]) -> bool:
    """Returns True if no other node can join, because the only controller is reached at a loopback address.

    The two roles then talk through a socket, so that nobody who reaches a port can pose as a node.
    """
    voters = settings.get(VOTERS.name, "")
    is_closed = _OF_NODES.isdisjoint(settings) and NODES_LISTENER not in settings["listeners"].upper()
    return len(roles) == 2 and is_closed and _LOOPBACK_VOTER.fullmatch(voters) is not None


# --- listeners -----------------------------------------------------------------------------------------------------


class _Listener(NamedTuple):
    name: str
    host: str
    port: str

    @override
    def __str__(self) -> str:
        return f"{self.name}://{self.host}:{self.port}"


def _parts(text: str) -> list[_Listener]:
    """Returns the listeners in `listeners` or `advertised.listeners`. The node checks their form later."""
    pieces = (part.strip().partition("://") for part in text.split(",") if part.strip())
    return [_Listener(name, host, port) for name, _, address in pieces for host, _, port in (address.rpartition(":"),)]


def _default_listeners(settings: dict[str, str], *, has_inside: bool) -> list[_Listener]:
    """Returns the listeners for a container that names none. No added listener may bypass the protection of another.

    A listener for Kafka clients that is missing from the protocol map gets the protection of one that is in it. GRPC is
    then left to the node, which opens it only to this container.
    """
    protocols = _protocols(settings)
    names = [name for name in _PORTS if has_inside or name != INSIDE_LISTENER]
    model = _first_protected(_PORTS, protocols)
    for name in [name for name in names if name not in protocols] if model else ():
        if name == GRPC_LISTENER:
            names.remove(name)
            settings.setdefault("inter.broker.listener.name", KAFKA_LISTENER)
        else:
            _protect_like(model, name, settings)
    return [_Listener(name, _ANYWHERE, str(_PORTS[name])) for name in names]


def _protocols(settings: Mapping[str, str]) -> dict[str, str]:
    """Returns the protocol of each listener by name. As in Kafka, a listener may also be named after its protocol."""
    pairs = (part.upper().partition(":") for part in settings.get(PROTOCOL_MAP, "").split(","))
    return {name: name for name in SECURITY_PROTOCOLS} | {name.strip(): protocol.strip() for name, _, protocol in pairs}


def _first_protected(names: Iterable[str], protocols: Mapping[str, str]) -> str | None:
    return next((name for name in names if protocols.get(name, _PLAINTEXT) != _PLAINTEXT), None)


def _protect_like(model: str | None, name: str, settings: dict[str, str]) -> None:
    """Gives a listener the protocol and the settings of another one; without one, PLAINTEXT."""
    protocol = _PLAINTEXT if model is None else _protocols(settings)[model]
    settings[PROTOCOL_MAP] = ",".join(filter(None, (settings.get(PROTOCOL_MAP), f"{name}:{protocol}")))
    if model is not None:
        source, target = (f"listener.name.{listener.lower()}." for listener in (model, name))
        for key in [key for key in settings if key.startswith(source)]:
            settings.setdefault(target + key.removeprefix(source), settings[key])


def _complete_listeners(settings: dict[str, str], roles: frozenset[str], hostname: str) -> None:
    """Lets each listener accept connections from outside the container, and gives it an address to tell clients."""
    advertised = {listener.name.upper(): listener for listener in _parts(settings.get("advertised.listeners", ""))}
    listeners = _parts(settings.get("listeners", ""))
    own_name = hostname or _OUTSIDE
    if not listeners and advertised:  # as both images do
        listeners = [listener._replace(host=_ANYWHERE) for listener in advertised.values()]
    elif not listeners:
        is_alone = _is_only_voter(settings, roles)
        listeners = _default_listeners(settings, has_inside=is_alone and bool(hostname))  # or one address serves all
        for listener in listeners if is_alone and hostname else ():
            if listener.name != INSIDE_LISTENER:
                advertised[listener.name] = listener._replace(host=_OUTSIDE)
    controllers = _controller_names(settings)
    for_clients = []
    for at, (name, host, port) in enumerate(listeners):
        if name.upper() in controllers:
            continue
        listeners[at] = _Listener(name, host or _ANYWHERE, port)
        given = advertised.pop(name.upper(), None)
        if given is not None:
            for_clients.append(given._replace(host=given.host or own_name))
        elif listeners[at].host == _ANYWHERE:
            for_clients.append(_Listener(name, own_name, port))
    names = [listener.name.upper() for listener in listeners if listener.name.upper() not in controllers]
    if INSIDE_LISTENER in names and INSIDE_LISTENER not in (protocols := _protocols(settings)):
        _protect_like(_first_protected(names, protocols), INSIDE_LISTENER, settings)
    settings["listeners"] = ",".join(map(str, listeners))
    settings["advertised.listeners"] = ",".join(map(str, (*for_clients, *advertised.values())))


def _keep_default_grpc_port(settings: dict[str, str]) -> None:
    """Puts gRPC on the port that the SDK tries by default, unless the container uses that port for something else.

    The node would choose the same hosts, but derive the port from one for Kafka clients. Beside a protected listener,
    gRPC is still left to the node, which opens it only to this container (node/settings/added_listeners.py).
    """
    listeners = {listener.name.upper(): listener for listener in _parts(settings["listeners"])}
    advertised = {listener.name.upper(): listener for listener in _parts(settings["advertised.listeners"])}
    not_for_kafka = {*_controller_names(settings), *GRPC_LISTENERS, NODES_LISTENER}
    for_kafka = [name for name in listeners if name not in not_for_kafka]
    if not for_kafka or GRPC_LISTENER in listeners | advertised or _first_protected(for_kafka, _protocols(settings)):
        return

    port = str(_PORTS[GRPC_LISTENER])
    keys_with_ports = ("listeners", "advertised.listeners", "http.listener", VOTERS.name)
    if any(re.search(rf":{port}\b", settings.get(key, "")) for key in keys_with_ports):
        return

    inter_broker = _inter_broker_name(settings)
    model = inter_broker if inter_broker in for_kafka else for_kafka[0]
    if Address(listeners[model].host.strip("[]"), 0).is_loopback:  # such a port cannot be published
        return
    _append(settings, "listeners", _Listener(GRPC_LISTENER, listeners[model].host, port))
    if model in advertised:
        _append(settings, "advertised.listeners", _Listener(GRPC_LISTENER, advertised[model].host, port))


def _add_controller_listener(settings: dict[str, str]) -> None:
    """Lets a controller listen on all interfaces, unless `listeners` names it or its voter has a fixed address.

    By default, it listens at the IP address that its name has at the start, and a running container can get another.
    A voter that is given by its IP address stays there: in the host's network, other interfaces may be public.
    """
    names = _controller_names(settings)
    if any(listener.name.upper() in names for listener in _parts(settings.get("listeners", ""))):
        return
    node_id = settings.get("node.id") or settings["broker.id"]
    voters = map(str.strip, settings.get(VOTERS.name, "").split(","))
    own_voter = next((voter for voter in voters if voter.startswith(f"{node_id}@")), None)
    if own_voter is None or _FIXED_VOTER.fullmatch(own_voter):
        return
    _remove_unused_controller_protocol(settings)
    port = own_voter.rpartition(":")[2]
    _append(settings, "listeners", _Listener(names[0] or CONTROLLER_LISTENER, _ANYWHERE, port))


def _remove_unused_controller_protocol(settings: dict[str, str]) -> None:
    """Keeps a controller that replaces ZooKeeper as well protected as the brokers.

    Kafka opened no port for the entry CONTROLLER in such a file's protocol map, so it must not apply to an added one.
    """
    had_no_controllers = "zookeeper.connect" in settings and not settings.get("controller.listener.names")
    if had_no_controllers and _first_protected([_inter_broker_name(settings)], _protocols(settings)):
        pairs = settings.get(PROTOCOL_MAP, "").split(",")
        kept = [pair for pair in pairs if pair.partition(":")[0].strip().upper() != CONTROLLER_LISTENER]
        settings[PROTOCOL_MAP] = ",".join(kept)


def _inter_broker_name(settings: Mapping[str, str]) -> str:
    name = settings.get("inter.broker.listener.name") or settings.get("security.inter.broker.protocol") or _PLAINTEXT
    return name.upper()


def _append(settings: dict[str, str], key: str, listener: _Listener) -> None:
    settings[key] = f"{settings[key]},{listener}" if settings.get(key) else str(listener)


def is_protected(settings: Mapping[str, str]) -> bool:
    """Returns True if a listener for clients has TLS or logins, and no listener for Kafka clients is open.

    `settings` holds the node's settings.
    """
    controllers = _controller_names(settings)
    names = [
        listener.name.upper()
        for listener in _parts(settings.get("listeners", ""))
        if listener.name.upper() not in controllers
    ]
    return _first_protected(names, _protocols(settings)) is not None and open_listener(settings) is None


def open_listener(settings: Mapping[str, str]) -> str | None:
    """Returns the host:port at which a program in the container reaches its node without TLS or login.

    `settings` holds the node's settings.
    """
    protocols = _protocols(settings)
    others = {*_controller_names(settings), *GRPC_LISTENERS, NODES_LISTENER}
    for name, host, port in _parts(settings.get("listeners", "")):
        if name.upper() not in others and protocols.get(name.upper(), _PLAINTEXT) == _PLAINTEXT:
            return f"{'127.0.0.1' if host == _ANYWHERE else host}:{port}"
    return None
