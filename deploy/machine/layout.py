"""The layout of a local cluster: its nodes with their names, ports, folders and configuration.

    <folder>/controller-1/{node.properties, log.txt, data/}     one folder per node, for a cluster in a temporary
    <folder>/broker-1/{node.properties, log.txt, data/}         folder as well as for that of `klamm up`

The numbers of brokers and of controllers start at 1 by default. In combined mode, a broker and a controller with the
same number are one process:

    <folder>/node-1/{node.properties, log.txt, data/, metadata/}

An instance of the schema registry is started like a node, but is only a client of the brokers, and has no data:

    <folder>/registry-1/{node.properties, log.txt}

A bucket for which no URL was given is `<folder>/bucket/`. A rehearsed restore keeps its own objects there.
"""

import os
import re
import tempfile
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final, Literal, Self

from ...base.bucket_url import BucketUrl
from ...base.text_files import read_text
from ...proto.errors import KafkaConfigurationError
from ...transport.node_network import PATH_BYTES_MAX, TCP, NodeNetwork
from . import security_files
from .errors import ClusterStateError
from .folder_trust import check_owner
from .properties import properties_text
from .settings import (
    AUTHORIZER,
    BUCKET_ENABLE,
    BUCKET_URL,
    METRICS_TOKEN_FILE,
    NO_AUTHORIZER,
    REHEARSAL_DIR,
    STANDS_IN_FOR_KAFKA,
)

Role = Literal["controller", "broker", "registry"]
CONTROLLER: Final = "controller"
BROKER: Final = "broker"
REGISTRY: Final = "registry"
COMBINED: Final = "node"
LOG_FILE: Final = "log.txt"
CONFIG_FILE: Final = "node.properties"
STATE_FILE: Final = "cluster.json"
"""Only a cluster of `klamm up` has this file in its folder."""
BUCKET_FOLDER: Final = "bucket"
_LONG_PROCESS: Final = f"{CONTROLLER}-99"

SMALL_CLUSTER_CONFIG: Final[Mapping[str, str]] = {"offsets.topic.num.partitions": "5"}
"""Settings that suit brokers on one machine better than the defaults.

With 50 partitions of __consumer_offsets, the first consumer of a group would wait for 150 replicas.
"""


@dataclass(frozen=True, slots=True)
class NodeSpec:
    """A node of a cluster, which may or may not be running."""

    role: Role
    node_id: int
    host: str
    port: int
    folder: Path
    kafka_port: int | None = None  # None for controllers
    is_combined: bool = False  # True if the broker and the controller with this number are one process
    http_port: int | None = None  # for metrics, the same for both roles of one process

    @property
    def name(self) -> str:
        """The name for users, such as "broker-1"."""
        return f"{self.role}-{self.node_id}"

    @property
    def process(self) -> str:
        """The name of its process: its own name, or "node-1" if it shares the process."""
        return f"{COMBINED}-{self.node_id}" if self.is_combined else self.name

    @property
    def address(self) -> str:
        """The gRPC address, such as "127.0.0.1:9192"."""
        return self.at(self.port)

    @property
    def kafka_address(self) -> str | None:
        """The address for Kafka clients, such as "127.0.0.1:9092", or None."""
        return None if self.kafka_port is None else self.at(self.kafka_port)

    @property
    def ports(self) -> tuple[int, ...]:
        """All ports that it listens on."""
        return tuple(port for port in (self.port, self.kafka_port, self.http_port) if port is not None)

    def at(self, port: int) -> str:
        """Returns the address of one of its ports."""
        return f"[{self.host}]:{port}" if ":" in self.host else f"{self.host}:{port}"

    @property
    def was_closed(self) -> bool:
        """True if a broker that is down has closed its logs cleanly. The file has the same name as in Kafka."""
        return (self.data_folder / ".kafka_cleanshutdown").exists()

    @property
    def config_path(self) -> Path:
        """The configuration file of the node."""
        return self.folder / CONFIG_FILE

    @property
    def log_path(self) -> Path:
        """The log file. It covers all starts of the node, but those of `klamm up` rotate it."""
        return self.folder / LOG_FILE

    @property
    def data_folder(self) -> Path:
        """The folder with the partitions of a broker, or with the Raft journal and snapshots of a controller."""
        return self.folder / ("metadata" if self.is_combined and self.role == CONTROLLER else "data")


@dataclass(frozen=True, slots=True)
class ClusterLayout:
    """All nodes of a cluster, controllers first, and additional settings for them."""

    folder: Path
    nodes: tuple[NodeSpec, ...]
    broker_config: Mapping[str, str]
    controller_config: Mapping[str, str]
    quorum_id: str
    racks: tuple[str, ...] = ()
    network: NodeNetwork = TCP  # how the nodes reach each other
    is_secure: bool = False  # clients need TLS and a login (security_files.py)
    is_testing: bool = False  # the brokers take faults and commands from a control server
    registries: tuple[NodeSpec, ...] = ()  # the instances of the schema registry, which are not among `nodes`
    cluster_config: Mapping[str, str] = field(default_factory=dict)  # what `klamm up` sets in the running cluster
    has_stored_settings: bool = False  # they are kept in the folder, as by `klamm up`, and not given at each start

    @property
    def members(self) -> tuple[NodeSpec, ...]:
        """Everything that runs: the nodes, and then the instances of the schema registry."""
        return (*self.nodes, *self.registries)

    @property
    def registry_urls(self) -> tuple[str, ...]:
        """The URL of each instance of the schema registry."""
        return tuple(f"{self.registry_scheme}://{registry.address}" for registry in self.registries)

    @property
    def registry_scheme(self) -> str:
        """How clients reach the schema registry: "http" or "https"."""
        return "https" if self.is_secure else "http"

    def with_registries(self, ports: Sequence[int]) -> Self:
        """Returns the same layout with an instance of the schema registry at each port."""
        registries = tuple(
            NodeSpec(REGISTRY, number, self.nodes[0].host, port, self.folder / f"{REGISTRY}-{number}")
            for number, port in enumerate(ports, start=1)
        )
        return replace(self, registries=registries)

    @property
    def has_own_bucket(self) -> bool:
        """True if the cluster has a bucket for which no URL was given. It is in the cluster's folder."""
        return BUCKET_URL not in self.broker_config and self.broker_config.get(BUCKET_ENABLE, "").lower() == "true"

    @property
    def is_rehearsal(self) -> bool:
        """True if the cluster only reads its bucket, and writes to one in its own folder."""
        rehearsal_folder = self.broker_config.get(REHEARSAL_DIR)
        return rehearsal_folder == str(self.folder.resolve() / BUCKET_FOLDER)

    @property
    def bucket_url(self) -> str | None:
        """The URL of the cluster's bucket, or None if it has none."""
        return (self.folder / BUCKET_FOLDER).as_uri() if self.has_own_bucket else self.broker_config.get(BUCKET_URL)

    def create_bucket(self) -> None:
        """Creates a bucket that is a folder. Brokers never do, because a missing folder may be a missing mount."""
        if self.is_rehearsal:
            (self.folder / BUCKET_FOLDER).mkdir(mode=0o700, parents=True, exist_ok=True)
            return
        with suppress(ValueError):  # there is no URL, or the brokers will say what is wrong with it
            if (url := BucketUrl.parse(self.bucket_url or "")).scheme == "file":
                Path(url.path).mkdir(mode=0o700, parents=True, exist_ok=True)

    @property
    def control_socket(self) -> Path:
        """Where the brokers of a test cluster find the control server. Only the cluster's user can reach it."""
        return (self.network.socket_dir or _socket_dir(self.folder)) / "kit"

    @property
    def controllers(self) -> tuple[NodeSpec, ...]:
        """The controllers, by id."""
        return tuple(node for node in self.nodes if node.role == CONTROLLER)

    @property
    def brokers(self) -> tuple[NodeSpec, ...]:
        """The brokers, by id."""
        return tuple(node for node in self.nodes if node.role == BROKER)

    @property
    def is_combined(self) -> bool:
        """True if brokers and controllers share processes."""
        return any(node.is_combined for node in self.nodes)

    @property
    def asks_for_logins(self) -> bool:
        """True if the brokers protect their port for Klamm's clients."""
        return self.is_secure or "GRPC:S" in self.broker_config.get(
            "listener.security.protocol.map", ""
        ).upper().replace(" ", "")

    @property
    def bootstrap_servers(self) -> str:
        """The gRPC addresses of all brokers, as a comma-separated list for Klamm clients."""
        return ",".join(node.address for node in self.brokers)

    @property
    def kafka_bootstrap_servers(self) -> str:
        """The Kafka addresses of all brokers, as a comma-separated list for Kafka clients."""
        return ",".join(node.kafka_address for node in self.brokers if node.kafka_address is not None)

    @property
    def http_ports(self) -> list[int]:
        """The ports for metrics: one for each process, those with a broker first."""
        return [*dict.fromkeys(n.http_port for n in (*self.brokers, *self.controllers) if n.http_port is not None)]

    @property
    def metrics_urls(self) -> tuple[str, ...]:
        """Where Prometheus can read the metrics of each process, those with a broker first."""
        return tuple(f"http://{self.nodes[0].at(port)}/metrics" for port in self.http_ports)

    @property
    def checks_acls(self) -> bool:
        """True if the brokers have an authorizer."""
        return self._authorizer(BROKER) not in ("", NO_AUTHORIZER)

    @property
    def metrics_token_path(self) -> Path | None:
        """The file with the token that the metrics need, or None if they need none."""
        if given := self.broker_config.get(METRICS_TOKEN_FILE) or self.controller_config.get(METRICS_TOKEN_FILE):
            return Path(given)
        has_authorizer = self.checks_acls or self._authorizer(CONTROLLER) not in ("", NO_AUTHORIZER)
        return security_files.metrics_token_path(self.folder) if has_authorizer else None

    @property
    def metrics_headers(self) -> dict[str, str]:
        """The headers for a request to one of `metrics_urls`, once the cluster has started."""
        path = self.metrics_token_path
        return {} if path is None else {"Authorization": f"Bearer {read_text(path, KafkaConfigurationError).strip()}"}

    @property
    def controller_addresses(self) -> tuple[str, ...]:
        """The addresses of all controllers."""
        return tuple(node.address for node in self.controllers)

    def tcp_address(self, node: NodeSpec) -> str | None:
        """Returns the node's gRPC address, or None for a controller that listens only on a Unix socket."""
        return None if node.role == CONTROLLER and self.network.socket_dir is not None else node.address

    def node(self, name: int | str) -> NodeSpec:
        """Returns the node with this name. A number or digits mean a broker id.

        :raises KeyError: there is no such node
        """
        wanted = f"{BROKER}-{name}" if isinstance(name, int) or name.isdigit() else name
        for node in self.members:
            if node.name == wanted:
                return node
        raise KeyError(f"there is no node {wanted!r}; the nodes are {', '.join(node.name for node in self.members)}")

    def in_process_of(self, node: NodeSpec) -> tuple[NodeSpec, ...]:
        """Returns the node, and the other node that shares its process, if there is one."""
        return tuple(member for member in self.members if member.process == node.process)

    def config_text(self, node: NodeSpec) -> str:
        """Returns the content of the configuration file for the node's process."""
        if node.role == REGISTRY:
            return properties_text(self._registry_config(node))
        config: dict[str, str] = {}
        for member in self.in_process_of(node):
            listeners = [*filter(None, (config.get("listeners"),))]
            config.update(self._config(member))
            config["listeners"] = ",".join((*listeners, config["listeners"]))
        if node.is_combined:
            config["process.roles"] = f"{BROKER},{CONTROLLER}"
        counts_voters = len(self.controllers) != len(self.brokers) and node.is_combined
        if len(self.controllers) > 1 and (counts_voters or len(self.brokers) < min(3, len(self.controllers))):
            config.setdefault("default.replication.factor", str(min(3, len(self.brokers))))
        if self.broker_config or self.controller_config:  # a misspelt setting would make a test check something else
            config.setdefault("config.strict.enable", "true")
        # Nobody can have forgotten the authorizer in these cases, so the node may start although there are ACLs.
        if self.has_stored_settings or self._authorizer(BROKER) or self._authorizer(CONTROLLER):
            config.setdefault(AUTHORIZER, NO_AUTHORIZER)
        if self.metrics_token_path is not None:
            config.setdefault(METRICS_TOKEN_FILE, str(self.metrics_token_path))
        return properties_text(config)

    def _authorizer(self, role: Role) -> str:
        """Returns a role's value of `authorizer.class.name`. As in a node's file, an empty one counts as missing."""
        given = (self.broker_config if role == BROKER else self.controller_config).get(AUTHORIZER, "").strip()
        return given or (security_files.PERMISSIONS[AUTHORIZER] if self.is_secure else "")

    def _registry_config(self, node: NodeSpec) -> dict[str, str]:
        is_stand_in = self.is_testing and self.broker_config.get(STANDS_IN_FOR_KAFKA) != "false"
        return {
            "listeners": f"{self.registry_scheme}://{node.address}",
            "bootstrap.servers": self.bootstrap_servers,
            "http.listener": "none",
            "kafkastore.topic.replication.factor": str(min(3, len(self.brokers))),  # as for the brokers' own topics
            # With a protocol, it does not read the file of KLAMM_CLIENT_CONFIG, which may be for another cluster.
            "security.protocol": "PLAINTEXT",
            **({"schema.refuse.wrong.values": "false"} if is_stand_in else {}),  # as Confluent's
            **(security_files.registry_config(self.folder) if self.is_secure else {}),
        }

    def _config(self, node: NodeSpec) -> dict[str, str]:
        http = "none" if node.http_port is None else node.at(node.http_port)
        config: dict[str, str] = {"node.id": str(node.node_id), "http.listener": http}
        if self.network.socket_dir is not None:
            config["node.socket.dir"] = str(directory_of(self.network.socket_dir, node.process))
        if node.role == CONTROLLER:
            config["controller.quorum.id"] = self.quorum_id
            config["controller.quorum.voters"] = ",".join(f"{c.node_id}@{c.address}" for c in self.controllers)
            config["listeners"] = f"CONTROLLER://{node.address}"
            config["metadata.log.dir"] = str(node.data_folder)
            if self.is_secure:
                config.update(security_files.PERMISSIONS)
            config.update(self.controller_config)
        else:
            config["controller.quorum.bootstrap.servers"] = ",".join(self.controller_addresses)
            kafka = "" if node.kafka_address is None else f",KAFKA://{node.kafka_address}"
            config["listeners"] = f"GRPC://{node.address}{kafka}"
            config["log.dirs"] = str(node.data_folder)
            if self.racks:
                config["broker.rack"] = self.racks[(node.node_id - self.brokers[0].node_id) % len(self.racks)]
            # The default is the number of registered brokers at the first use, which could be one at the first start.
            for state_topic in ("offsets.topic", "transaction.state.log"):
                config[f"{state_topic}.replication.factor"] = str(min(3, len(self.brokers)))
            if self.is_secure:
                config.update(security_files.broker_config(self.folder))
            if self.bucket_url is not None:
                config[BUCKET_URL] = self.bucket_url
            config.update({**SMALL_CLUSTER_CONFIG, **self.broker_config})
        config.pop(AUTHORIZER, None)
        if authorizer := self._authorizer(node.role):
            config[AUTHORIZER] = authorizer
        return config


def process_count(*, brokers: int, controllers: int, combined: bool) -> int:
    """Returns how many processes such a cluster has."""
    return max(brokers, controllers) if combined else brokers + controllers


def local_network(folder: Path) -> NodeNetwork:
    """Returns the network for the nodes of a cluster in this folder: sockets that only its user can reach.

    They are in the folder itself, unless its path is too long for them.
    """
    return NodeNetwork(_socket_dir(folder))


def _socket_dir(folder: Path) -> Path:
    inside = folder.absolute() / "sockets"
    # Each process has a directory in it.
    if directory_of(inside, _LONG_PROCESS) != inside:
        return inside
    import hashlib  # imported here, so that few starts wait for it

    name = hashlib.sha256(os.fsencode(folder.resolve())).hexdigest()[:16]
    outside = Path(tempfile.gettempdir()) / f"klamm-sockets-{os.geteuid()}-{name}"
    if directory_of(outside, _LONG_PROCESS) != outside or outside.is_dir():
        return outside
    return Path("/tmp") / outside.name  # the temporary folder of macOS has a long path itself


def check_folder(folder: Path) -> None:
    """Checks that the folder can hold a cluster.

    :raises ClusterStateError: others can change the folder, or its path cannot be used in a broker's settings
    """
    check_owner(folder)
    if "," in str(folder.absolute()):
        raise ClusterStateError(
            f"{folder.absolute()}: the path must not contain a comma, because log.dirs is a comma-separated list"
        )


def check_broker_config(broker_config: Mapping[str, str] | None) -> None:
    """Checks that the brokers' settings suit a local cluster.

    :raises ClusterStateError: the settings are not for brokers whose ports lie side by side on one machine
    """
    if str((broker_config or {}).get("num.workers", "1")).strip() != "1":
        raise ClusterStateError(
            "num.workers is for brokers that have a machine each; on one machine, start more brokers instead"
        )


def check_new_folder(folder: Path) -> None:
    """Checks the folder of a new cluster.

    Call it before writing anything, so that a refused start leaves nothing behind.

    :raises ClusterStateError: see `check_folder`. Or the folder is, or lies in, the data folder of a broker: an Apache
        Kafka would not start again with it
    """
    check_folder(folder)
    for ancestor in (folder.resolve(), *folder.resolve().parents):
        if (ancestor / "meta.properties").exists():
            raise ClusterStateError(
                f"{ancestor} is the data folder of a broker of Apache Kafka or Klamm; choose a folder elsewhere "
                "for the cluster"
            )


def stored_cluster_ids(layout: ClusterLayout) -> set[str]:
    """Returns the cluster id in the brokers' data folders. There is none if they have not run yet, or are lost."""
    cluster_ids = set()
    for spec in layout.brokers:
        with suppress(FileNotFoundError):
            text = (spec.data_folder / "meta.properties").read_text(encoding="utf-8", errors="replace")
            cluster_ids.update(re.findall(r"^cluster\.id=(.+)", text, re.MULTILINE))
    return cluster_ids


def is_node_folder(folder: Path) -> bool:
    """Returns True if a node of a cluster was started in this folder, or if it is empty."""
    return (folder / CONFIG_FILE).is_file() or (folder.is_dir() and not any(folder.iterdir()))


def lay_out(
    folder: Path,
    *,
    host: str,
    controller_ports: Sequence[int],
    broker_ports: Sequence[int],
    quorum_id: str,
    kafka_ports: Sequence[int] = (),
    http_ports: Sequence[int] = (),
    broker_config: Mapping[str, str] | None = None,
    controller_config: Mapping[str, str] | None = None,
    racks: Sequence[str] = (),
    combined: bool = False,
    network: NodeNetwork = TCP,
    secure: bool = False,
    testing: bool = False,
    first_broker_id: int = 1,
) -> ClusterLayout:
    """Returns a layout with one node per port. There must be a Kafka port for each broker, or none at all.

    `http_ports` has one for each process, those with a broker first, or is empty. In combined mode, the ids of
    the controllers start at `first_broker_id` too.
    """
    check_folder(folder)
    check_broker_config(broker_config)
    shared = min(len(controller_ports), len(broker_ports)) if combined else 0

    first_controller_id = first_broker_id if combined else 1

    def folder_of(role: Role, index: int, first_id: int) -> Path:
        return folder / f"{COMBINED if index < shared else role}-{first_id + index}"

    def http_port(process: int) -> int | None:
        return http_ports[process] if http_ports else None

    controllers = tuple(
        NodeSpec(
            CONTROLLER,
            first_controller_id + index,
            host,
            port,
            folder_of(CONTROLLER, index, first_controller_id),
            is_combined=index < shared,
            http_port=http_port(index if index < shared else len(broker_ports) + index - shared),
        )
        for index, port in enumerate(controller_ports)
    )
    kafka: Sequence[int | None] = kafka_ports or [None] * len(broker_ports)
    brokers = tuple(
        NodeSpec(
            BROKER,
            first_broker_id + index,
            host,
            port,
            folder_of(BROKER, index, first_broker_id),
            kafka_port,
            index < shared,
            http_port(index),
        )
        for index, (port, kafka_port) in enumerate(zip(broker_ports, kafka, strict=True))
    )
    nodes = controllers + brokers
    return ClusterLayout(
        folder,
        nodes,
        dict(broker_config or {}),
        dict(controller_config or {}),
        quorum_id,
        tuple(racks),
        network,
        secure,
        testing,
    )


def directory_of(socket_dir: Path, process: str) -> Path:
    """Returns where a process looks for sockets.

    If the path is too long for its own directory, that is the shared one.
    """
    own = socket_dir / process
    return own if len(os.fsencode(own)) + len("/65535") <= PATH_BYTES_MAX else socket_dir
