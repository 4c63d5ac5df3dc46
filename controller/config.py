"""The settings in a controller's configuration file. They have Kafka's names where Kafka has them."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from ..cluster.process.monitoring.config import MONITORING_KEYS, MonitoringConfig
from ..cluster.security.authorization import Authorization
from ..cluster.settings.config_errors import ConfigErrors
from ..cluster.settings.kafka_properties import CONTROLLER_LISTENER, from_kafka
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
    parse_voters,
    without_process_roles,
)
from ..cluster.settings.node_network_keys import NODE_NETWORK_KEYS, node_network, open_network_remarks
from ..cluster.settings.security_keys import AUTHORIZATION_KEYS, authorization
from ..cluster.topic_config import CLUSTER_CONFIG_KEYS, PARTITIONS_PER_TOPIC_MAX
from ..proto.errors import KafkaConfigurationError
from ..proto.identifiers import NodeId
from ..proto.transport.node_identity import NodeRole
from ..proto.transport.node_network import TCP, NodeNetwork
from .metadata_log import TAIL_RECORDS_MAX
from .raft.contract import RaftConfig

LISTENER_NAME: Final = CONTROLLER_LISTENER
_WILDCARDS: Final = frozenset({"0.0.0.0", "::"})
_EVERYWHERE: Final = Address("0.0.0.0", 0)

_RAFT: Final = RaftConfig()
_QUORUM_ID: Final = re.compile(r"[A-Za-z0-9._-]{1,64}")


def read_properties(path: Path) -> dict[str, str]:
    """Reads the lines of a configuration file. :raises KafkaConfigurationError: it cannot be read, or is not valid."""
    try:
        text = path.read_text(encoding="utf-8")
    except (OSError, UnicodeDecodeError) as error:
        raise KafkaConfigurationError(f"cannot read the configuration file: {error}") from error
    return parse_properties(text)


def _parse_quorum_id(text: str) -> str:
    if not _QUORUM_ID.fullmatch(text):
        raise ValueError("must have 1 to 64 characters: letters, digits, '.', '_' and '-'")
    return text


NODE_ID = NodeConfigKey(
    "node.id",
    parse_int(minimum=0, maximum=2**31 - 1),
    REQUIRED,
    "The id of this controller. It must be one of `controller.quorum.voters`.",
)
VOTERS: NodeConfigKey[Mapping[int, Address] | None] = NodeConfigKey(
    "controller.quorum.voters",
    parse_voters,
    None,
    "All controllers of the quorum, including this one, as a comma-separated list of id@host:port. Once controllers "
    "were added or removed, the list only shows the way to the quorum.",
)
BOOTSTRAP: NodeConfigKey[tuple[Address, ...] | None] = NodeConfigKey(
    "controller.quorum.bootstrap.servers",
    parse_addresses,
    None,
    "For a controller that joins a running quorum, in place of `controller.quorum.voters`: the addresses of some "
    "controllers, as a comma-separated list of host:port. Its own address is then that in `listeners`.",
)
QUORUM_ID = NodeConfigKey(
    "controller.quorum.id",
    _parse_quorum_id,
    "klamm",
    "The name of the quorum. It must be the same on all of its controllers. They reject messages from other quorums.",
)
LISTENERS: NodeConfigKey[Mapping[str, Address] | None] = NodeConfigKey(
    "listeners",
    parse_listeners,
    None,
    "The address the controller listens on: CONTROLLER://host:port. "
    "Default: its own address in `controller.quorum.voters`.",
)
METADATA_LOG_DIR = NodeConfigKey(
    "metadata.log.dir", parse_text, REQUIRED, "The directory that holds the cluster's metadata log."
)
SESSION_TIMEOUT_MS = NodeConfigKey(
    "broker.session.timeout.ms",
    parse_int(minimum=100, maximum=3_600_000),
    2_000,
    "A broker that sends no heartbeat for this long is fenced: it loses its leaderships until it is back. "
    "If its process runs and is only held up, its `broker.stall.grace.ms` comes first.",
)
CRASH_GRACE_MS = NodeConfigKey(
    "broker.crash.grace.ms",
    parse_int(minimum=0, maximum=3_600_000),
    250,
    "How long after its connection broke a broker is fenced, unless it reconnects first. If its port for other nodes "
    "refuses connections too, it is fenced at once.",
)
# When a leader's process dies, its connections break and the others notice at once. These timeouts are for a leader
# that hangs or is cut off from the network. Shorter ones would cost an idle quorum CPU time and gain little.
RAFT_HEARTBEAT_MS = NodeConfigKey(
    "controller.quorum.heartbeat.interval.ms",
    parse_int(minimum=5, maximum=10_000),
    _RAFT.heartbeat_interval_ms,
    "The time between two heartbeats from the quorum's leader to the other controllers.",
)
ELECTION_TIMEOUT_MIN_MS = NodeConfigKey(
    "controller.quorum.election.timeout.min.ms",
    parse_int(minimum=20, maximum=60_000),
    _RAFT.election_timeout_ms_min,
    "How long a controller waits without hearing from the leader before it starts an election. Each controller picks a "
    "random time between this and the maximum.",
)
ELECTION_TIMEOUT_MAX_MS = NodeConfigKey(
    "controller.quorum.election.timeout.max.ms",
    parse_int(minimum=20, maximum=60_000),
    _RAFT.election_timeout_ms_max,
    "The upper limit of the random wait before an election.",
)
LEADER_FALLBACK_TIMEOUT_MS = NodeConfigKey(
    "controller.quorum.leader.fallback.timeout.ms",
    parse_int(minimum=20, maximum=60_000),
    _RAFT.leader_fallback_timeout_ms,
    "A leader that gets no response from a majority of the controllers for this long steps down.",
)
SNAPSHOT_ENTRIES_MAX = NodeConfigKey(
    "metadata.snapshot.entries.max",
    parse_int(minimum=10),
    _RAFT.snapshot_entries_max,
    "The number of commands after which a snapshot replaces the metadata log. It comes sooner if the commands have "
    "changed thousands of partitions.",
)
TAIL_RECORDS = NodeConfigKey(
    "metadata.tail.records.max",
    parse_int(minimum=100),
    TAIL_RECORDS_MAX,
    "The number of recent metadata records kept in memory for brokers that catch up. A broker that is further behind "
    "gets a snapshot.",
)
NUM_PARTITIONS: NodeConfigKey[int | None] = NodeConfigKey(
    "num.partitions",
    parse_int(minimum=1, maximum=PARTITIONS_PER_TOPIC_MAX),
    None,
    CLUSTER_CONFIG_KEYS["num.partitions"].documentation,
)
DEFAULT_REPLICATION_FACTOR: NodeConfigKey[int | None] = NodeConfigKey(
    "default.replication.factor",
    parse_int(minimum=1, maximum=1_000),
    None,
    CLUSTER_CONFIG_KEYS["default.replication.factor"].documentation,
)
AUTO_REBALANCE = NodeConfigKey(
    "auto.leader.rebalance.enable",
    parse_bool,
    True,
    "Whether the active controller moves leadership back to the preferred leaders, as when a broker has restarted.",
)
IMBALANCE_CHECK_S = NodeConfigKey(
    "leader.imbalance.check.interval.seconds",
    parse_int(minimum=1, maximum=86_400),
    300,
    "How often, in seconds, the active controller checks for partitions that are not led by their preferred leader.",
)

CONTROLLER_DEFINITION: Final = ConfigDefinition(
    (
        NODE_ID,
        VOTERS,
        BOOTSTRAP,
        QUORUM_ID,
        LISTENERS,
        METADATA_LOG_DIR,
        SESSION_TIMEOUT_MS,
        CRASH_GRACE_MS,
        RAFT_HEARTBEAT_MS,
        ELECTION_TIMEOUT_MIN_MS,
        ELECTION_TIMEOUT_MAX_MS,
        LEADER_FALLBACK_TIMEOUT_MS,
        SNAPSHOT_ENTRIES_MAX,
        TAIL_RECORDS,
        NUM_PARTITIONS,
        DEFAULT_REPLICATION_FACTOR,
        AUTO_REBALANCE,
        IMBALANCE_CHECK_S,
        *NODE_NETWORK_KEYS,
        *AUTHORIZATION_KEYS,
        *MONITORING_KEYS,
    ),
    role="controller",
)


@dataclass(frozen=True)
class ControllerConfig:
    """One controller's settings."""

    node_id: NodeId
    voters: Mapping[NodeId, Address]  # empty for a controller that only knows `bootstrap`
    quorum_id: str
    listen: Address
    metadata_log_dir: Path
    session_timeout_ms: int
    crash_grace_ms: int
    raft: RaftConfig
    metadata_tail_records_max: int
    num_partitions: int | None  # None: the cluster-wide default decides
    default_replication_factor: int | None
    leader_imbalance_check_s: int | None  # None: leadership moves back only on request
    bootstrap: tuple[Address, ...] = ()  # some controllers of a running quorum
    network: NodeNetwork = TCP  # the way to the other nodes
    authorization: Authorization = field(default_factory=Authorization)
    monitoring: MonitoringConfig = field(default_factory=MonitoringConfig)
    remarks: tuple[str, ...] = ()  # what the log should say about a file of Apache Kafka

    @classmethod
    def load(cls, path: Path) -> ControllerConfig:
        """Reads the file. :raises KafkaConfigurationError: it cannot be read, or something in it is not valid."""
        return cls.from_properties(read_properties(path))

    @classmethod
    def parse(cls, text: str) -> ControllerConfig:
        """Reads the text of a file. :raises KafkaConfigurationError: something in it is not valid."""
        return cls.from_properties(parse_properties(text))

    @classmethod
    def from_properties(cls, properties: Mapping[str, str], complaints: ConfigErrors | None = None) -> ControllerConfig:
        """Reads the lines of a file. `complaints` has those about other parts of it.

        :raises KafkaConfigurationError: something in them is not valid; names all of it
        """
        told = complaints or ConfigErrors()
        roles = frozenset({"controller"})
        translation = from_kafka(without_process_roles(properties, "klamm.controller"), roles, told)
        values = CONTROLLER_DEFINITION.resolve(translation.properties, told)
        config = told.result(lambda: cls._from_values(values, translation.remarks))
        told.check()
        return config

    @classmethod
    def _from_values(cls, values: ConfigValues, remarks: tuple[str, ...]) -> ControllerConfig:
        voters = {NodeId(node_id): address for node_id, address in (values[VOTERS] or {}).items()}
        bootstrap = values[BOOTSTRAP] or ()
        if not voters and not bootstrap:
            raise KafkaConfigurationError(f"{VOTERS.name} is required")
        node_id = NodeId(values[NODE_ID])
        if voters and node_id not in voters:
            raise KafkaConfigurationError(f"node.id={node_id}: must be one of controller.quorum.voters")
        _check_ports(voters)
        listen = _listen_address(values, voters.get(node_id))
        network = node_network(values, NodeRole.CONTROLLER, node_id)
        return cls(
            node_id=node_id,
            voters=voters,
            bootstrap=bootstrap,
            quorum_id=values[QUORUM_ID],
            listen=listen,
            metadata_log_dir=Path(values[METADATA_LOG_DIR]),
            session_timeout_ms=values[SESSION_TIMEOUT_MS],
            crash_grace_ms=values[CRASH_GRACE_MS],
            raft=_raft_config(values),
            metadata_tail_records_max=values[TAIL_RECORDS],
            num_partitions=values[NUM_PARTITIONS],
            default_replication_factor=values[DEFAULT_REPLICATION_FACTOR],
            leader_imbalance_check_s=values[IMBALANCE_CHECK_S] if values[AUTO_REBALANCE] else None,
            authorization=authorization(values),
            monitoring=MonitoringConfig.from_values(values),
            network=network,
            remarks=(*remarks, *open_network_remarks(network, (listen,))),
        )


def _check_ports(voters: Mapping[NodeId, Address]) -> None:
    for node_id, address in voters.items():
        if address.port == 0 and len(voters) > 1:
            raise KafkaConfigurationError(
                f"{VOTERS.name}: {node_id}@{address}: the port cannot be 0, because the other controllers connect to it"
            )


def _listen_address(values: ConfigValues, voter: Address | None) -> Address:
    listeners = values[LISTENERS]
    if listeners is None and voter is not None:
        return voter
    if listeners is None or (voter is None and listeners.get(LISTENER_NAME, _EVERYWHERE).host in _WILDCARDS):
        raise KafkaConfigurationError(
            f"{LISTENERS.name}: without {VOTERS.name}, it must be CONTROLLER://host:port, where others reach this one"
        )
    unknown = sorted(set(listeners) - {LISTENER_NAME})
    if unknown:
        raise KafkaConfigurationError(
            f"{LISTENERS.name}: unknown listener {unknown[0]}; use CONTROLLER://host:port for a controller"
        )
    return listeners[LISTENER_NAME]


def _raft_config(values: ConfigValues) -> RaftConfig:
    try:
        return RaftConfig(
            heartbeat_interval_ms=values[RAFT_HEARTBEAT_MS],
            election_timeout_ms_min=values[ELECTION_TIMEOUT_MIN_MS],
            election_timeout_ms_max=values[ELECTION_TIMEOUT_MAX_MS],
            leader_fallback_timeout_ms=values[LEADER_FALLBACK_TIMEOUT_MS],
            snapshot_entries_max=values[SNAPSHOT_ENTRIES_MAX],
        )
    except ValueError as error:
        raise KafkaConfigurationError(f"timeouts of controller.quorum.*: {error}") from error
