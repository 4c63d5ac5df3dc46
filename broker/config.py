"""The settings in a broker's configuration file: Kafka's names, with typed values.

The file may also set defaults for topics (`log.retention.ms`, `message.max.bytes` ...). They apply where neither the
topic nor the cluster-wide configuration sets a value.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final

from ..cluster.process.monitoring.config import HTTP_LISTENER, MONITORING_KEYS, MonitoringConfig
from ..cluster.security.authorization import Authorization
from ..cluster.settings.config_errors import ConfigErrors
from ..cluster.settings.kafka_properties import from_kafka
from ..cluster.settings.node_config import (
    REQUIRED,
    Address,
    ConfigDefinition,
    ConfigValues,
    NodeConfigKey,
    parse_addresses,
    parse_bool,
    parse_int,
    parse_listeners,
    parse_properties,
    parse_text,
    without_process_roles,
)
from ..cluster.settings.node_network_keys import NODE_NETWORK_KEYS, node_network, open_network_remarks
from ..cluster.settings.security_keys import AUTHORIZATION_KEYS, authorization
from ..cluster.settings.setting import build, keys_of
from ..cluster.topic_config import CLUSTER_CONFIG_KEYS, CLUSTER_ONLY_KEYS, TOPIC_CONFIG_KEYS, validate_cluster
from ..proto.errors import KafkaConfigurationError
from ..proto.identifiers import GRPC_LISTENER, NODES_LISTENER, BrokerId, worker_ids
from ..proto.transport.node_identity import NodeRole
from ..proto.transport.node_network import NodeNetwork
from .groups.group_config import GroupConfig
from .listeners import (
    CONNECTION_RATE_MAX,
    DEFAULT_LISTENERS,
    LISTENER_PREFIX,
    PROTOCOLS,
    SECURITY_KEYS,
    UNAUTHENTICATED_PER_IP_MAX,
    GrpcLimits,
    KafkaConfig,
    ListenerConfig,
    ListenerSecurity,
    check_grpc_listener,
    check_nodes_listener,
    client_auth_remarks,
    open_listener_remarks,
    read_listeners,
)
from .log.compaction.cleaner_config import LogCleanerConfig
from .transactions.config import TransactionConfig
from .workers.settings import NUM_WORKERS, check_ports, check_workers, moved, moved_listeners, worker_folder

LEADER_SELECTOR: Final = "org.apache.kafka.common.replica.LeaderSelector"
RACK_AWARE_SELECTOR: Final = "org.apache.kafka.common.replica.RackAwareReplicaSelector"
"""Kafka's class names, so that its configuration files work unchanged."""


def _parse_replica_selector(text: str) -> str:
    if text not in (LEADER_SELECTOR, RACK_AWARE_SELECTOR):
        raise ValueError(f"must be {LEADER_SELECTOR} or {RACK_AWARE_SELECTOR}")
    return text


NODE_ID = NodeConfigKey(
    "node.id",
    parse_int(minimum=0, maximum=2**31 - 1),
    REQUIRED,
    "The id of this broker. It must be unique in the cluster.",
)
LOG_DIRS = NodeConfigKey(
    "log.dirs", parse_text, REQUIRED, "The directory that holds the partitions. Only one directory is supported."
)
LISTENERS = NodeConfigKey(
    "listeners",
    parse_listeners,
    DEFAULT_LISTENERS,
    "The addresses the broker listens on: GRPC://host:port for Klamm clients (required), KAFKA://host:port for Kafka "
    "clients, and NODES://host:port for other brokers. Without NODES, other brokers use GRPC. There may be several "
    "listeners for Kafka clients, with other names: see `listener.security.protocol.map`.",
)
ADVERTISED_LISTENERS: NodeConfigKey[Mapping[str, Address] | None] = NodeConfigKey(
    "advertised.listeners",
    parse_listeners,
    None,
    "The addresses that clients and other brokers are told to connect to, if they differ from `listeners`.",
)
BOOTSTRAP = NodeConfigKey(
    "controller.quorum.bootstrap.servers",
    parse_addresses,
    REQUIRED,
    "The addresses of the controllers, as a comma-separated list of host:port.",
)
RACK = NodeConfigKey(
    "broker.rack",
    parse_text,
    None,
    "The rack of this broker. The replicas of a partition are spread over as many racks as possible.",
)
HEARTBEAT_MS = NodeConfigKey(
    "broker.heartbeat.interval.ms",
    parse_int(minimum=10, maximum=60_000),
    500,
    "The time between two heartbeats to the active controller. The broker sends them more often if "
    "`broker.session.timeout.ms` of the controllers requires it.",
)
STALL_GRACE_MS = NodeConfigKey(
    "broker.stall.grace.ms",
    parse_int(minimum=0, maximum=3_600_000),
    7_000,
    "If the broker's work is held up, for example by a busy disk, it still tells the controllers for this long that it "
    "is alive. After that, `broker.session.timeout.ms` runs. Meanwhile, writes with `acks=all` wait on every "
    "partition that has this broker in its ISR. 0 turns this off.",
)
REPLICA_LAG_MS = NodeConfigKey(
    "replica.lag.time.max.ms",
    parse_int(minimum=100),
    10_000,
    "A follower that has not caught up with the leader for this long is removed from the in-sync replicas (ISR).",
)
CONTROLLED_SHUTDOWN_MS = NodeConfigKey(
    "controlled.shutdown.timeout.ms",
    parse_int(minimum=0),
    30_000,
    "How long a broker that shuts down waits for other brokers to take over its partitions. After that it stops "
    "anyway.",
)
RETENTION_CHECK_MS = NodeConfigKey(
    "log.retention.check.interval.ms",
    parse_int(minimum=1),
    300_000,
    "How often the broker checks for segments that retention has to delete.",
)
RESERVED_BYTES: NodeConfigKey[int | None] = NodeConfigKey(
    "log.min.free.bytes",
    parse_int(minimum=0),
    None,
    "Clients can no longer write when the disk of `log.dirs` has less free space than this. The rest is reserved for "
    "metadata, committed offsets, compaction and retention. Default: a twentieth of the disk, at most 1 GiB.",
)
AUTO_CREATE = NodeConfigKey(
    "auto.create.topics.enable", parse_bool, True, "Whether a missing topic is created when a client first uses it."
)
VALIDATE_RECORDS = NodeConfigKey(
    "record.validation.enable",
    parse_bool,
    True,
    "Whether the broker reads every record that a producer sends, as Apache Kafka does, and refuses batches that "
    "consumers could not read. `false` saves processor time, above all with small or compressed records. But then one "
    "faulty producer can stop all consumers of a partition, and lookups by time and retention go by the times that "
    "producers put into their batches. Compacted topics are always checked.",
)

_INT_MAX: Final = 2**31 - 1

REQUEST_BYTES_MAX = NodeConfigKey(
    "socket.request.max.bytes",
    parse_int(minimum=1024, maximum=_INT_MAX),
    104_857_600,
    "The largest request that a Kafka client may send. The broker disconnects a client that sends a larger one.",
)
QUEUED_REQUEST_BYTES_MAX = NodeConfigKey(
    "queued.max.request.bytes",
    parse_int(minimum=1024),
    268_435_456,
    "The memory for Kafka requests that wait to be processed, over all connections. When it is used up, the broker "
    "stops reading from clients until requests are done.",
)
CONNECTIONS_IDLE_MS = NodeConfigKey(
    "connections.max.idle.ms",
    parse_int(minimum=1),
    600_000,
    "Kafka connections that are idle for this long are closed.",
)
CONNECTIONS_MAX = NodeConfigKey(
    "max.connections",
    parse_int(minimum=0, maximum=_INT_MAX),
    _INT_MAX,
    "The number of Kafka connections that may be open at the same time. Further connections are closed at once.",
)
CONNECTIONS_PER_IP_MAX = NodeConfigKey(
    "max.connections.per.ip",
    parse_int(minimum=0, maximum=_INT_MAX),
    _INT_MAX,
    "The number of Kafka connections that may be open from one IP address. Further connections are closed at once. "
    "Connections to the listener GRPC are counted apart and closed within seconds, unless other brokers use it, too.",
)
FETCH_BYTES_MAX = NodeConfigKey(
    "fetch.max.bytes",
    parse_int(minimum=1024, maximum=_INT_MAX),
    16 * 1024 * 1024,  # not Apache Kafka's 55 MiB: a response is built in memory before it is sent
    "The most data that the broker returns for one Kafka fetch request, whatever the consumer asks for. A single "
    "record batch may exceed it.",
)
FETCH_SESSIONS_MAX = NodeConfigKey(
    "max.incremental.fetch.session.cache.slots",
    parse_int(minimum=0, maximum=_INT_MAX),
    1000,
    "The number of incremental fetch sessions (KIP-227) that the broker keeps. With 0, every fetch request names all "
    "of its partitions.",
)
REPLICA_SELECTOR = NodeConfigKey(
    "replica.selector.class",
    _parse_replica_selector,
    LEADER_SELECTOR,
    f"Which replica consumers read from (KIP-392): the leader ({LEADER_SELECTOR}), or an in-sync one in the consumer's "
    f"rack ({RACK_AWARE_SELECTOR}).",
)

_KEYS: Final = (
    NODE_ID,
    LOG_DIRS,
    LISTENERS,
    ADVERTISED_LISTENERS,
    BOOTSTRAP,
    RACK,
    NUM_WORKERS,
    HEARTBEAT_MS,
    STALL_GRACE_MS,
    REPLICA_LAG_MS,
    CONTROLLED_SHUTDOWN_MS,
    RETENTION_CHECK_MS,
    RESERVED_BYTES,
    AUTO_CREATE,
    VALIDATE_RECORDS,
    REQUEST_BYTES_MAX,
    QUEUED_REQUEST_BYTES_MAX,
    CONNECTIONS_IDLE_MS,
    CONNECTIONS_MAX,
    CONNECTIONS_PER_IP_MAX,
    CONNECTION_RATE_MAX,
    FETCH_BYTES_MAX,
    FETCH_SESSIONS_MAX,
    REPLICA_SELECTOR,
)
STATIC_TOPIC_DEFAULTS: Final = frozenset(key.broker_synonym for key in TOPIC_CONFIG_KEYS.values()) - {""}
BROKER_DEFINITION: Final = ConfigDefinition(
    (
        *_KEYS,
        *keys_of(GroupConfig),
        *keys_of(TransactionConfig),
        *keys_of(LogCleanerConfig),
        *NODE_NETWORK_KEYS,
        *AUTHORIZATION_KEYS,
        *SECURITY_KEYS,
        *MONITORING_KEYS,
        *(
            NodeConfigKey(name, parse_text, None, CLUSTER_CONFIG_KEYS[name].documentation)
            for name in sorted(STATIC_TOPIC_DEFAULTS)
        ),
    ),
    role="broker",
    prefixes=(LISTENER_PREFIX,),
)


@dataclass(frozen=True)
class BrokerConfig:
    """One broker's settings."""

    node_id: BrokerId
    log_dir: Path
    listen: Address
    advertised: Address | None  # None: the listen address, with the port that was bound
    grpc_security: ListenerSecurity
    grpc_limits: GrpcLimits
    listen_for_nodes: Address | None  # None: other brokers connect to the port for clients, or to a socket
    advertised_for_nodes: Address | None
    kafka: KafkaConfig | None  # None: no listener for Kafka clients
    controllers: tuple[Address, ...]
    network: NodeNetwork  # the way to the other nodes
    rack: str | None
    heartbeat_interval_ms: int
    stall_grace_ms: int
    replica_lag_time_max_ms: int
    controlled_shutdown_timeout_ms: int
    retention_check_interval_ms: int
    reserved_bytes: int | None  # free disk space that clients may not use; None: see broker/log/disk_gauge.py
    auto_create_topics: bool
    validates_records: bool
    fetch_bytes_max: int
    fetch_sessions_max: int
    rack_aware_fetch: bool  # consumers read from a replica in their rack (KIP-392)
    groups: GroupConfig
    transactions: TransactionConfig
    log_cleaner: LogCleanerConfig
    authorization: Authorization
    monitoring: MonitoringConfig
    topic_defaults: Mapping[str, str]  # by the broker's names for them
    # The lines of the file, under Klamm's names and without process.roles. They may have passwords.
    properties: Mapping[str, str] = field(repr=False)
    remarks: tuple[str, ...] = ()  # what the log should say about a file of Apache Kafka
    worker_ids: tuple[BrokerId, ...] = ()  # of the processes that this broker starts
    worker_of: BrokerId | None = None  # the broker that has started this one

    @property
    def ports(self) -> dict[str, int]:
        """The ports that it listens on, by the names of their listeners."""
        kafka = () if self.kafka is None else self.kafka.listeners
        addresses = {
            GRPC_LISTENER: self.listen,
            NODES_LISTENER: self.listen_for_nodes,
            **{each.name: each.listen for each in kafka},
            HTTP_LISTENER.name: self.monitoring.listen,
        }
        return {name: address.port for name, address in addresses.items() if address is not None}

    def of_worker(self, worker_id: BrokerId) -> BrokerConfig:
        """The settings of one of its workers, which has an id, a folder and ports of its own."""
        number = self.worker_ids.index(worker_id) + 1
        values = BROKER_DEFINITION.resolve(self.properties, ConfigErrors())
        properties = {name: value for name, value in self.properties.items() if name != NUM_WORKERS.name}
        properties[NODE_ID.name] = str(worker_id)
        properties[LOG_DIRS.name] = str(worker_folder(self.log_dir, number))
        properties[LISTENERS.name] = moved_listeners(values[LISTENERS], number)
        advertised = values[ADVERTISED_LISTENERS] or {}
        if advertised:
            properties[ADVERTISED_LISTENERS.name] = moved_listeners(advertised, number)
        http = None if self.monitoring.listen is None else moved(self.monitoring.listen, number)
        if http is not None and self.monitoring.must_listen:
            properties[HTTP_LISTENER.name] = str(http)
        own = BrokerConfig.from_properties(properties)
        return replace(own, monitoring=replace(own.monitoring, listen=http), worker_of=self.node_id, remarks=())

    @property
    def listeners_with_logins(self) -> tuple[str, ...]:
        """The names of those that use SASL."""
        kafka = () if self.kafka is None else self.kafka.listeners
        securities = {GRPC_LISTENER: self.grpc_security, **{each.name: each.security for each in kafka}}
        return tuple(name for name, security in securities.items() if security.sasl is not None)

    @classmethod
    def load(cls, path: Path) -> BrokerConfig:
        """Reads the file. :raises KafkaConfigurationError: the file cannot be read, or a setting is invalid."""
        try:
            text = path.read_text(encoding="utf-8")
        except (OSError, UnicodeDecodeError) as error:
            raise KafkaConfigurationError(f"cannot read the configuration file {path}: {error}") from error
        return cls.from_properties(parse_properties(text))

    @classmethod
    def from_properties(cls, properties: Mapping[str, str], complaints: ConfigErrors | None = None) -> BrokerConfig:
        """Reads the settings in a file. `complaints` has those about other parts of it.

        :raises KafkaConfigurationError: settings are invalid; names all of them
        """
        told = complaints or ConfigErrors()
        roles = frozenset({"broker"})
        translation = from_kafka(without_process_roles(properties, "klamm.broker"), roles, told)
        properties = translation.properties
        values = BROKER_DEFINITION.resolve(properties, told)
        log_dir = told.result(lambda: _one_folder(values[LOG_DIRS]))
        topic_defaults = _topic_defaults(properties, told)
        groups = told.result(lambda: GroupConfig.from_values(values))
        transactions = told.result(lambda: TransactionConfig.from_values(values))
        connections = told.result(lambda: _connections(values, properties))
        told.check()
        network, listeners = connections
        grpc, nodes = listeners.pop(GRPC_LISTENER), listeners.pop(NODES_LISTENER, None)
        check_grpc_listener(grpc, network)
        advertised = values[ADVERTISED_LISTENERS]
        check_workers(values[NUM_WORKERS], values[NODE_ID], network, advertised or {})
        config = cls(
            node_id=BrokerId(values[NODE_ID]),
            log_dir=log_dir,
            listen=grpc.listen,
            advertised=grpc.advertised,
            grpc_security=grpc.security,
            grpc_limits=_grpc_limits(values, is_for_nodes=nodes is None and network.socket_dir is None),
            listen_for_nodes=None if nodes is None else nodes.listen,
            advertised_for_nodes=None if nodes is None else nodes.advertised,
            kafka=_kafka(values, tuple(listeners.values())),
            controllers=values[BOOTSTRAP],
            network=network,
            rack=values[RACK],
            heartbeat_interval_ms=values[HEARTBEAT_MS],
            stall_grace_ms=values[STALL_GRACE_MS],
            replica_lag_time_max_ms=values[REPLICA_LAG_MS],
            controlled_shutdown_timeout_ms=values[CONTROLLED_SHUTDOWN_MS],
            retention_check_interval_ms=values[RETENTION_CHECK_MS],
            reserved_bytes=values[RESERVED_BYTES],
            auto_create_topics=values[AUTO_CREATE],
            validates_records=values[VALIDATE_RECORDS],
            fetch_bytes_max=values[FETCH_BYTES_MAX],
            fetch_sessions_max=values[FETCH_SESSIONS_MAX],
            rack_aware_fetch=values[REPLICA_SELECTOR] == RACK_AWARE_SELECTOR,
            groups=groups,
            transactions=transactions,
            log_cleaner=build(LogCleanerConfig, values),
            authorization=authorization(values),
            monitoring=MonitoringConfig.from_values(values),
            topic_defaults=topic_defaults,
            properties=properties,
            remarks=(
                *translation.remarks,
                *open_network_remarks(network, ((nodes or grpc).listen,)),
                *open_listener_remarks(grpc, listeners.values(), values[PROTOCOLS]),
                *client_auth_remarks(properties, (grpc, *listeners.values())),
            ),
            worker_ids=worker_ids(values[NODE_ID], values[NUM_WORKERS]),
        )
        check_ports(values[NUM_WORKERS], config.ports)
        return config


def _connections(values: ConfigValues, properties: Mapping[str, str]) -> tuple[NodeNetwork, dict[str, ListenerConfig]]:
    """Returns the way to the other nodes, and the listeners by name."""
    network = node_network(values, NodeRole.BROKER, BrokerId(values[NODE_ID]))
    check_nodes_listener(values[LISTENERS], network)
    advertised = values[ADVERTISED_LISTENERS] or {}
    return network, read_listeners(values[LISTENERS], advertised, values[BOOTSTRAP], values, properties)


def _topic_defaults(properties: Mapping[str, str], complaints: ConfigErrors) -> Mapping[str, str]:
    defaults = {name: value for name, value in properties.items() if name in STATIC_TOPIC_DEFAULTS}
    for name, value in defaults.items():
        with complaints.about(name):
            _check_topic_default(name, value)
    return defaults


def _check_topic_default(name: str, value: str) -> None:
    if name in CLUSTER_ONLY_KEYS:
        # With another minimum than the controllers', a leader would acknowledge records that an election may lose
        # (rule 6).
        raise KafkaConfigurationError(
            f"{name}={value}: this setting applies to the whole cluster, because the controllers use it too. Remove it "
            "from this file, and set it on a topic or as the cluster-wide default (klamm configs alter SETTING=VALUE)"
        )
    complaint = validate_cluster(name, value)
    if complaint:
        raise KafkaConfigurationError(complaint)


def _one_folder(text: str) -> Path:
    if "," in text:
        raise KafkaConfigurationError(f"log.dirs={text}: must be a single directory; several are not supported")
    return Path(text)


def _grpc_limits(values: ConfigValues, *, is_for_nodes: bool) -> GrpcLimits:
    """A limit for clients must not keep followers out."""
    per_ip_max = values[CONNECTIONS_PER_IP_MAX]
    return GrpcLimits(
        None if is_for_nodes or per_ip_max == _INT_MAX else per_ip_max, values[UNAUTHENTICATED_PER_IP_MAX]
    )


def _kafka(values: ConfigValues, listeners: tuple[ListenerConfig, ...]) -> KafkaConfig | None:
    if not listeners:
        return None
    return KafkaConfig(
        listeners,
        request_bytes_max=values[REQUEST_BYTES_MAX],
        queued_request_bytes_max=values[QUEUED_REQUEST_BYTES_MAX],
        connections_idle_ms_max=values[CONNECTIONS_IDLE_MS],
        connections_max=values[CONNECTIONS_MAX],
        connections_per_ip_max=values[CONNECTIONS_PER_IP_MAX],
        connection_rate_max=values[CONNECTION_RATE_MAX],
        unauthenticated_per_ip_max=values[UNAUTHENTICATED_PER_IP_MAX],
    )
