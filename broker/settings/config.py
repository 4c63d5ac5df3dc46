"""The settings in a broker's configuration file: Kafka's names, with typed values.

The file may also set defaults for topics (`log.retention.ms`, `message.max.bytes` ...). They apply where neither the
topic nor the cluster-wide configuration sets a value.
"""

import os
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from itertools import permutations
from pathlib import Path
from typing import Final

from ...cluster.config_key import parse_bool, parse_int
from ...cluster.remote_log import SYSTEM_ENABLE
from ...cluster.topic_config import CLUSTER_CONFIG_KEYS, CLUSTER_ONLY_KEYS, TOPIC_CONFIG_KEYS, validate_cluster
from ...cluster.topic_tuning import WITHOUT_EFFECT
from ...node.monitoring.config import HTTP_LISTENER, MonitoringConfig
from ...node.security.authorization import Authorization, authorization_remarks
from ...node.settings.cluster_wide import OF_A_BROKER, ClusterWideConfig, given_texts
from ...node.settings.config_errors import ConfigErrors
from ...node.settings.config_file import read_properties
from ...node.settings.kafka_names import PROTOCOL_MAP
from ...node.settings.kafka_properties import from_kafka
from ...node.settings.node_config import (
    REQUIRED,
    Address,
    ConfigDefinition,
    ConfigValues,
    NodeConfigKey,
    parse_addresses,
    parse_listeners,
    parse_text,
    without_process_roles,
)
from ...node.settings.node_network_keys import (
    NodeNetworkConfig,
    check_protection,
    node_network,
    open_network_remarks,
    open_to_nodes,
)
from ...node.settings.node_protection_keys import NODE_LISTENER_PREFIX
from ...node.settings.setting import build, derived_from, key_of, keys_of, section, setting, view
from ...node.settings.unknown_keys import FileConfig, declared_only
from ...proto.delays import DEFAULT_WAITING_BYTES_MAX, WAITING_BYTES_LIMIT
from ...proto.errors import KafkaConfigurationError
from ...proto.identifiers import (
    GRPC_EXTERNAL_LISTENER,
    GRPC_LISTENER,
    GRPC_LISTENERS,
    NODES_LISTENER,
    RECORD_BATCH_BYTES_MAX,
    WORKERS_MAX,
    BrokerId,
    worker_ids,
)
from ...proto.problems_pb2 import ProblemKind
from ...transport.node_identity import NodeRole
from ...transport.node_network import NodeNetwork
from ..bucket.config import BucketConfig
from ..groups.group_config import GroupConfig
from ..listener_warnings import listener_remarks, open_to_clients
from ..listeners import (
    DEFAULT_LISTENERS,
    LISTENER_PREFIX,
    GrpcLimits,
    KafkaConfig,
    ListenerConfig,
    ListenerSecurity,
    check_grpc_listener,
    check_nodes_listener,
    read_listeners,
)
from ..log.folder.config import SET_ASIDE_BYTES_MAX
from ..log.upkeep.compaction.cleaner_config import LogCleanerConfig
from ..transactions.config import TransactionConfig
from ..workers.settings import NUM_WORKERS, check_ports, check_workers, moved, moved_listeners, worker_folder

_INT_MAX: Final = 2**31 - 1
STATIC_TOPIC_DEFAULTS: Final = frozenset(key.broker_synonym for key in TOPIC_CONFIG_KEYS.values()) - {
    "",
    *CLUSTER_ONLY_KEYS,
    *WITHOUT_EFFECT,
}
LEADER_SELECTOR: Final = "org.apache.kafka.common.replica.LeaderSelector"
RACK_AWARE_SELECTOR: Final = "org.apache.kafka.common.replica.RackAwareReplicaSelector"
"""Kafka's class names, so that its configuration files work unchanged."""


def _parse_replica_selector(text: str) -> str:
    if text not in (LEADER_SELECTOR, RACK_AWARE_SELECTOR):
        raise ValueError(f"must be {LEADER_SELECTOR} or {RACK_AWARE_SELECTOR}")
    return text


def _parse_node_id(text: str) -> BrokerId:
    return BrokerId(parse_int(minimum=0, maximum=_INT_MAX)(text))


def _parse_log_dirs(text: str) -> tuple[Path, ...]:
    folders = tuple(Path(part.strip()) for part in parse_text(text).split(",") if part.strip())
    if not folders:
        raise ValueError("must name a directory")
    for folder, other in permutations(folders, 2):
        if Path(os.path.abspath(folder)).is_relative_to(os.path.abspath(other)):
            raise ValueError(f"{folder} is the same as {other}, or is inside it; each must be a directory of its own")
    return folders


@dataclass(frozen=True, kw_only=True)
class BrokerConfig:
    """One broker's settings."""

    node_id: BrokerId = setting(
        "node.id", REQUIRED, _parse_node_id, "The id of this broker. It must be unique in the cluster."
    )
    log_dirs: tuple[Path, ...] = setting(
        "log.dirs",
        REQUIRED,
        _parse_log_dirs,
        "The directories that hold the partitions, separated by commas: one for each disk.",
    )
    listeners: Mapping[str, Address] = setting(
        "listeners",
        DEFAULT_LISTENERS,
        parse_listeners,
        "The addresses the broker listens on: GRPC://host:port for Klamm clients (required), KAFKA://host:port for "
        "Kafka clients, and NODES://host:port for other brokers. Without NODES, other brokers use GRPC. There may be "
        "several listeners for Kafka clients, with other names: see `listener.security.protocol.map`. "
        "GRPC_EXTERNAL is [a second listener for Klamm clients](../operations/containers.md#the-sdk-from-outside).",
    )
    advertised_listeners: Mapping[str, Address] | None = setting(
        "advertised.listeners",
        None,
        parse_listeners,
        "The addresses that clients and other brokers are told to connect to, if they differ from `listeners`.",
    )
    controllers: tuple[Address, ...] = setting(
        "controller.quorum.bootstrap.servers",
        REQUIRED,
        parse_addresses,
        "The addresses of the controllers, as a comma-separated list of host:port.",
    )
    rack: str | None = setting(
        "broker.rack",
        None,
        parse_text,
        "The rack of this broker. The replicas of a partition are spread over as many racks as possible.",
    )
    num_workers: int = setting(
        NUM_WORKERS,
        1,
        parse_int(minimum=1, maximum=WORKERS_MAX),
        "The number of processes of this broker. Each uses one core, owns partitions, and listens on the ports that "
        "follow those of the one before. Clients see each as a broker. See "
        "[operations/scaling.md](../operations/scaling.md).",
    )
    heartbeat_interval_ms: int = setting(
        "broker.heartbeat.interval.ms",
        500,
        parse_int(minimum=10, maximum=60_000),
        "The time between two heartbeats to the active controller. The broker sends them more often if "
        "`broker.session.timeout.ms` of the controllers requires it.",
    )
    stall_grace_ms: int = setting(
        "broker.stall.grace.ms",
        7_000,
        parse_int(minimum=0, maximum=3_600_000),
        "If the broker's work is held up, for example by a busy disk, it still tells the controllers for this long "
        "that it is alive. After that, `broker.session.timeout.ms` runs. Until then, writes with `acks=all` wait on "
        "every partition that has this broker in its ISR. 0 turns this off.",
    )
    replica_lag_time_max_ms: int = setting(
        "replica.lag.time.max.ms",
        10_000,
        parse_int(minimum=100),
        "A follower that has not caught up with the leader for this long is removed from the in-sync replicas (ISR). "
        "Unless you set this, a follower behind a [broken link](../internals/failure-detection.md) can leave sooner.",
    )
    replica_receive_buffer_bytes: int = setting(
        "replica.socket.receive.buffer.bytes",
        1024 * 1024,
        parse_int(minimum=-1),
        "About how much a follower can receive from each leader per round trip. Raise it to fill a "
        "[long link](../operations/network-faults.md#tune-for-a-slow-network). "
        "Values below the default have no effect, and "
        "all leaders share a [limit](../security/memory.md#all-limits) of 128 MiB.",
    )
    receive_buffer_bytes: int = setting(
        "socket.receive.buffer.bytes",
        1024 * 1024,
        parse_int(minimum=-1),
        "About how much a producer can send to the gRPC port per round trip. Raise it to fill a "
        "[long link](../operations/network-faults.md#tune-for-a-slow-network). "
        "Values below the default have no effect, and "
        "those above 16 MiB count as 16 MiB. A [memory limit](../security/memory.md#all-limits) reduces the result. "
        "For Kafka clients, the kernel chooses the size.",
    )
    controlled_shutdown_timeout_ms: int = setting(
        "controlled.shutdown.timeout.ms",
        30_000,
        parse_int(minimum=0),
        "How long a broker that shuts down waits for other brokers to take over its partitions. After that it stops "
        "anyway.",
    )
    retention_check_interval_ms: int = setting(
        "log.retention.check.interval.ms",
        300_000,
        parse_int(minimum=1),
        "How often the broker checks for segments that retention has to delete.",
    )
    producer_id_expiration_ms: int = setting(
        "producer.id.expiration.ms",
        86_400_000,
        parse_int(minimum=1),
        "A partition forgets an idempotent producer that has not written to it while the broker ran for this long, "
        "and no longer recognizes its repeated batches. "
        "It should be longer than the producers' `delivery.timeout.ms`.",
    )
    producer_id_check_interval_ms: int = setting(
        "producer.id.expiration.check.interval.ms",
        600_000,
        parse_int(minimum=1),
        "How often the broker looks for such producers.",
    )
    scrub_bytes_per_second: int = setting(
        "log.scrub.bytes.per.second",
        4 << 20,
        parse_int(minimum=0),
        "How fast the broker reads its logs in the background to find damage, at most. Small batches and small files "
        "are read more slowly. 0 turns that off.",
    )
    scrub_interval_ms: int = setting(
        "log.scrub.interval.ms",
        86_400_000,
        parse_int(minimum=1),
        "The longest pause between two rounds of that check. Below this limit, the pause is nine times as long as the "
        "last round, and at least 20 seconds.",
    )
    reserved_bytes: int | None = setting(
        "log.min.free.bytes",
        None,
        parse_int(minimum=0),
        "Clients can no longer write to a disk of `log.dirs` that has less free space than this. The rest is reserved "
        "for metadata, committed offsets, compaction and retention. Default: a twentieth of the disk, at most 1 GiB.",
    )
    set_aside_bytes_max: int = setting(
        "log.set.aside.bytes",
        SET_ASIDE_BYTES_MAX,
        parse_int(minimum=0),
        "How much each log directory keeps of [records that its replicas had to give up](../internals/"
        "durability.md#records-that-"
        "were-set-aside). At the limit, copies that were only a precaution give way; if there are none, the replica "
        "waits.",
    )
    auto_create_topics: bool = setting(
        "auto.create.topics.enable", True, parse_bool, "Whether a missing topic is created when a client first uses it."
    )
    waiting_bytes_max: int = setting(
        WAITING_BYTES_LIMIT,
        DEFAULT_WAITING_BYTES_MAX,
        parse_int(minimum=1, maximum=2**63 - 1),
        "How many bytes of delayed records may wait for one topic before its inbox refuses more.",
    )
    validates_records: bool = setting(
        "record.validation.enable",
        True,
        parse_bool,
        "Whether the broker reads every record that a producer sends, as Apache Kafka does, and refuses batches that "
        "consumers could not read. `false` saves processor time, above all with small or compressed records. But "
        "then one faulty producer can stop all consumers of a partition, and lookups by time and retention go by the "
        "times that producers put into their batches. Compacted topics are always checked.",
    )
    kafka: KafkaConfig | None = derived_from(KafkaConfig)  # None: no listener for Kafka clients
    fetch_bytes_max: int = setting(
        "fetch.max.bytes",
        16 * 1024 * 1024,  # not Apache Kafka's 55 MiB: a response is built in memory before it is sent
        parse_int(minimum=1024, maximum=_INT_MAX),
        "The most data that the broker returns for one Kafka fetch request, whatever the consumer asks for. A single "
        "record batch may exceed it.",
    )
    fetch_sessions_max: int = setting(
        "max.incremental.fetch.session.cache.slots",
        1000,
        parse_int(minimum=0, maximum=_INT_MAX),
        "The number of incremental fetch sessions (KIP-227) that the broker keeps. With 0, every fetch request names "
        "all of its partitions.",
    )
    rack_aware_fetch: bool = setting(
        "replica.selector.class",
        LEADER_SELECTOR,
        _parse_replica_selector,
        f"Which replica consumers read from (KIP-392): the leader ({LEADER_SELECTOR}), or an in-sync one in the "
        f"consumer's rack ({RACK_AWARE_SELECTOR}).",
        convert=lambda selector: selector == RACK_AWARE_SELECTOR,
    )
    cluster_wide: Mapping[str, str] = derived_from(ClusterWideConfig, default_factory=dict)
    groups: GroupConfig = section(GroupConfig)
    transactions: TransactionConfig = section(TransactionConfig)
    bucket: BucketConfig = section(BucketConfig)
    log_cleaner: LogCleanerConfig = section(LogCleanerConfig)
    network: NodeNetwork = derived_from(NodeNetworkConfig)  # the way to the other nodes
    authorization: Authorization = section(Authorization)
    protocol_map: str = setting(
        PROTOCOL_MAP,
        "",
        str,  # the form was checked when names were translated (kafka_properties.py)
        "How each listener is protected, as a comma-separated list of NAME:PROTOCOL. The protocols are PLAINTEXT, "
        "SSL (TLS), SASL_PLAINTEXT (clients log in) and SASL_SSL (both). A listener that is not in the list has the "
        "protocol that it is named after; KAFKA and GRPC have PLAINTEXT.",
    )
    grpc_security: ListenerSecurity = derived_from(ListenerSecurity)
    grpc_limits: GrpcLimits = section(GrpcLimits)
    monitoring: MonitoringConfig = section(MonitoringConfig)
    file: FileConfig = section(FileConfig)

    # The fields below have no keys of their own.
    listen: Address  # of the listener GRPC
    advertised: Address | None  # None: the listen address, with the port that was bound
    listen_for_nodes: Address | None  # None: other brokers connect to the port for clients, or to a socket
    advertised_for_nodes: Address | None
    topic_defaults: Mapping[str, str]  # by the broker's names for them
    # The lines of the file, under Klamm's names and without process.roles. They may have passwords.
    properties: Mapping[str, str] = field(repr=False)
    written: Mapping[str, str] = field(default_factory=dict, compare=False)  # see `Translation.written`
    has_default_lag_time: bool = True  # an operator who sets replica.lag.time.max.ms gets what Kafka promises for it
    remarks: tuple[str, ...] = ()  # what the log should say about a file of Apache Kafka
    worker_of: BrokerId | None = None  # the broker that has started this one
    external_grpc: ListenerConfig | None = None
    is_testing: bool = False  # it was started with --testing

    @property
    def disk_hang_ms(self) -> int:
        """After this long, a call to the disk holds back the heartbeats, as it would if it blocked the event loop."""
        return max(self.stall_grace_ms, self.heartbeat_interval_ms)

    @property
    def grpc_listeners(self) -> tuple[ListenerConfig, ...]:
        """The listeners for Klamm's clients. GRPC is the first."""
        grpc = ListenerConfig(self.listen, self.advertised, GRPC_LISTENER, self.grpc_security)
        return (grpc,) if self.external_grpc is None else (grpc, self.external_grpc)

    @property
    def client_listeners(self) -> tuple[ListenerConfig, ...]:
        """The listeners for Klamm's clients, and those for Kafka clients."""
        return self.grpc_listeners if self.kafka is None else (*self.grpc_listeners, *self.kafka.listeners)

    @property
    def listen_addresses(self) -> tuple[Address, ...]:
        """Where it listens for clients and other nodes."""
        return (self.listen_for_nodes or self.listen, *(listener.listen for listener in self.client_listeners))

    @property
    def worker_ids(self) -> tuple[BrokerId, ...]:
        """The ids of the processes that this broker starts."""
        return worker_ids(self.node_id, self.num_workers)

    @property
    def ports(self) -> dict[str, int]:
        """The ports that it listens on, by the names of their listeners."""
        kafka = () if self.kafka is None else self.kafka.listeners
        addresses = {
            **{listener.name: listener.listen for listener in self.grpc_listeners},
            NODES_LISTENER: self.listen_for_nodes,
            **{listener.name: listener.listen for listener in kafka},
            HTTP_LISTENER.name: self.monitoring.listen,
        }
        return {name: address.port for name, address in addresses.items() if address is not None}

    def of_worker(self, worker_id: BrokerId) -> BrokerConfig:
        """Returns the settings of one of its workers, which has an id, a folder and ports of its own."""
        number = self.worker_ids.index(worker_id) + 1
        properties = {name: value for name, value in self.properties.items() if name != NUM_WORKERS}
        properties["node.id"] = str(worker_id)
        properties["log.dirs"] = ",".join(str(worker_folder(folder, number)) for folder in self.log_dirs)
        properties["listeners"] = moved_listeners(self.listeners, number)
        if self.advertised_listeners:
            properties["advertised.listeners"] = moved_listeners(self.advertised_listeners, number)
        http = None if self.monitoring.listen is None else moved(self.monitoring.listen, number)
        if http is not None and self.monitoring.must_listen:
            properties[HTTP_LISTENER.name] = str(http)
        own = BrokerConfig.from_properties(properties)
        return replace(
            own,
            monitoring=replace(own.monitoring, listen=http),
            worker_of=self.node_id,
            written=self.written,
            remarks=(),
            cluster_wide={},
        )

    @property
    def listeners_with_logins(self) -> tuple[str, ...]:
        """The names of those that use SASL."""
        return tuple(listener.name for listener in self.client_listeners if listener.security.sasl is not None)

    @property
    def openings(self) -> dict[ProblemKind.ValueType, str]:
        """What the status says if this broker is open to its network."""
        listeners = self.client_listeners
        notes = {
            ProblemKind.OPEN_TO_CLIENTS: open_to_clients(listeners, has_authorizer=self.authorization.enabled),
            ProblemKind.OPEN_TO_NODES: open_to_nodes(
                self.network, NodeRole.BROKER, self.listen_for_nodes or self.listen
            ),
        }
        return {kind: note for kind, note in notes.items() if note is not None}

    @classmethod
    def load(cls, path: Path, errors: ConfigErrors | None = None) -> BrokerConfig:
        """Reads the file.

        :raises KafkaConfigurationError: the file cannot be read, or a setting is invalid.
        """
        errors = errors or ConfigErrors()
        return cls.from_properties(read_properties(path, errors), errors)

    @classmethod
    def from_properties(cls, properties: Mapping[str, str], errors: ConfigErrors | None = None) -> BrokerConfig:
        """Reads the settings in a file. `errors` has those that were found in other parts of it.

        :raises KafkaConfigurationError: settings are invalid; names all of them
        """
        errors = errors or ConfigErrors()
        translation = from_kafka(without_process_roles(properties, "klamm.broker"), frozenset({"broker"}), errors)
        properties = declared_only(translation.properties, BROKER_DEFINITION, errors)
        values = BROKER_DEFINITION.resolve(properties, errors)
        topic_defaults = _topic_defaults(properties, errors)
        groups = errors.result(lambda: GroupConfig.from_values(values))
        transactions = errors.result(lambda: TransactionConfig.from_values(values))
        of_listeners: list[str] = []
        connections = errors.result(lambda: _connections(values, properties, of_listeners, errors))
        monitoring = errors.result(lambda: MonitoringConfig.from_values(values))
        errors.result(lambda: _check_bucket(values))
        errors.check()
        network, listeners = connections
        login = {"login_seconds_max": 2 * network.setup_timeout_ms / 1000}
        kafka = {**login, "timeout_factor": network.timeout_factor}
        grpc = listeners.pop(GRPC_LISTENER)
        nodes = listeners.pop(NODES_LISTENER, None)
        for_clients = (grpc, *listeners.values())
        external_grpc = listeners.pop(GRPC_EXTERNAL_LISTENER, None)
        config = build(
            cls,
            values,
            kafka=build(KafkaConfig, values, listeners=tuple(listeners.values()), **kafka) if listeners else None,
            groups=groups,
            transactions=transactions,
            network=network,
            grpc_security=grpc.security,
            external_grpc=external_grpc,
            grpc_limits=GrpcLimits.from_values(
                values, is_for_nodes=nodes is None and network.socket_dir is None, **login
            ),
            monitoring=monitoring,
            listen=grpc.listen,
            advertised=grpc.advertised,
            listen_for_nodes=None if nodes is None else nodes.listen,
            advertised_for_nodes=None if nodes is None else nodes.advertised,
            topic_defaults=topic_defaults,
            cluster_wide=given_texts(OF_A_BROKER, values),
            authorization=Authorization.from_values(values),
            properties=properties,
            written=translation.written,
            has_default_lag_time=not values.is_given(key_of(cls, "replica_lag_time_max_ms")),
            remarks=(
                *translation.remarks,
                *errors.take_remarks(),
                *authorization_remarks(values),
                *of_listeners,
                *_batch_size_remarks(topic_defaults),
                *open_network_remarks(network, NodeRole.BROKER, (nodes or grpc).listen),
                *listener_remarks(for_clients, properties),
            ),
        )
        check_ports(config.num_workers, config.ports)
        if config.bucket.url is not None:
            return replace(config, cluster_wide={**config.cluster_wide, SYSTEM_ENABLE: "true"})
        return config


BOOTSTRAP: Final = key_of(BrokerConfig, "controllers")
BROKER_DEFINITION: Final = ConfigDefinition(
    (
        *keys_of(BrokerConfig),
        *(
            NodeConfigKey(name, str, None, CLUSTER_CONFIG_KEYS[name].documentation)
            for name in sorted(STATIC_TOPIC_DEFAULTS)
        ),
    ),
    role="broker",
    prefixes=(LISTENER_PREFIX, NODE_LISTENER_PREFIX),
)


def _connections(
    values: ConfigValues, properties: Mapping[str, str], remarks: list[str], errors: ConfigErrors
) -> tuple[NodeNetwork, dict[str, ListenerConfig]]:
    """Returns the way to the other nodes, and the listeners by name. They are complete only if `errors` has none."""
    given = view(BrokerConfig, values)
    advertised = given.advertised_listeners or {}
    controllers = errors.result(lambda: given.controllers) or ()
    listeners: dict[str, ListenerConfig] = {}
    with errors.about():
        listeners = read_listeners(
            given.listeners, advertised, controllers, given.protocol_map, properties, remarks, errors
        )
    network = node_network(values, NodeRole.BROKER, given.node_id, properties)
    with errors.about():
        check_nodes_listener(given.listeners, network)
    if for_nodes := listeners.get(NODES_LISTENER) or listeners.get(GRPC_LISTENER):
        with errors.about():
            check_protection(values, network, NodeRole.BROKER, for_nodes.listen)
    for name in GRPC_LISTENERS:
        if name in listeners:
            with errors.about():
                check_grpc_listener(listeners[name], network)
    check_workers(given.num_workers, given.node_id, network, advertised)
    return network, listeners


def _batch_size_remarks(topic_defaults: Mapping[str, str]) -> tuple[str, ...]:
    if int(topic_defaults.get("message.max.bytes", 0)) <= RECORD_BATCH_BYTES_MAX:
        return ()
    return (f"message.max.bytes counts as {RECORD_BATCH_BYTES_MAX}: Klamm takes no larger record batches",)


def _check_bucket(values: ConfigValues) -> None:
    """Checks the settings of the bucket. Kafka's switch need not be set, and must not contradict the URL."""
    switch = key_of(ClusterWideConfig, "has_bucket")
    has_url = values[key_of(BucketConfig, "url")] is not None
    if values.is_given(switch) and values[switch] != has_url:
        raise KafkaConfigurationError(
            f"{SYSTEM_ENABLE}=false contradicts remote.log.storage.url; remove one of them"
            if has_url
            else f"{SYSTEM_ENABLE}=true needs a bucket; set remote.log.storage.url, such as s3://name/prefix"
        )


def _topic_defaults(properties: Mapping[str, str], errors: ConfigErrors) -> Mapping[str, str]:
    defaults = {name: value for name, value in properties.items() if name in STATIC_TOPIC_DEFAULTS}
    for name, value in defaults.items():
        message = validate_cluster(name, value)
        if message:
            errors.add(message, name)
    return defaults
