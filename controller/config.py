"""The settings in a controller's configuration file. They have Kafka's names where Kafka has them."""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from ..cluster.config_key import parse_int
from ..node.clocks.clock_comparison import SKEW_MAX_MS
from ..node.monitoring.config import MonitoringConfig
from ..node.security.authorization import Authorization, authorization_remarks
from ..node.settings.cluster_wide import OF_A_CONTROLLER, ControllersClusterWideConfig, given_texts
from ..node.settings.compared import DATA
from ..node.settings.config_errors import ConfigErrors
from ..node.settings.config_file import read_properties
from ..node.settings.kafka_properties import CONTROLLER_LISTENER, from_kafka
from ..node.settings.node_config import (
    REQUIRED,
    Address,
    ConfigDefinition,
    ConfigValues,
    parse_addresses,
    parse_listeners,
    parse_properties,
    parse_text,
    parse_voters,
    without_process_roles,
)
from ..node.settings.node_network_keys import NodeNetworkConfig, check_protection, node_network, open_network_remarks
from ..node.settings.node_protection_keys import NODE_LISTENER_PREFIX
from ..node.settings.setting import (
    build,
    derived_from,
    key_of,
    keys_of,
    same_setting,
    section,
    setting,
    values_of,
    view,
)
from ..node.settings.unknown_keys import FileConfig, declared_only
from ..proto.errors import KafkaConfigurationError
from ..proto.identifiers import NodeId
from ..transport.node_identity import NodeRole
from ..transport.node_network import NodeNetwork
from .elections.leaderless import GRACE_MS, TIMEOUT_MS
from .metadata_log import TAIL_RECORDS_MAX
from .raft.contract import RaftConfig

LISTENER_NAME: Final = CONTROLLER_LISTENER
_WILDCARDS: Final = frozenset({"0.0.0.0", "::"})
_EVERYWHERE: Final = Address("0.0.0.0", 0)

_RAFT: Final = RaftConfig()
_QUORUM_ID: Final = re.compile(r"[A-Za-z0-9._-]{1,64}")


def _parse_quorum_id(text: str) -> str:
    if not _QUORUM_ID.fullmatch(text):
        raise ValueError("must have 1 to 64 characters: letters, digits, '.', '_' and '-'")
    return text


def _parse_node_id(text: str) -> NodeId:
    return NodeId(parse_int(minimum=0, maximum=2**31 - 1)(text))


def _parse_folder(text: str) -> Path:
    return Path(parse_text(text))


def _voters_by_id(voters: Mapping[int, Address] | None) -> Mapping[NodeId, Address]:
    return {NodeId(node_id): address for node_id, address in (voters or {}).items()}


def _addresses_or_empty(addresses: tuple[Address, ...] | None) -> tuple[Address, ...]:
    return addresses or ()


def _fallback_or_default(timeout_ms: int | None) -> int:
    return timeout_ms or _RAFT.leader_fallback_timeout_ms


@dataclass(frozen=True, slots=True)
class QuorumConfig(RaftConfig):
    """Gives keys to those settings of Raft that a file can change.

    When a leader's process dies, its connections break and the others notice at once. These timeouts are for a leader
    that hangs or is isolated from the network. Shorter ones would cost an idle quorum CPU time and gain little.
    """

    heartbeat_interval_ms: int = setting(
        "controller.quorum.heartbeat.interval.ms",
        _RAFT.heartbeat_interval_ms,
        parse_int(minimum=5, maximum=10_000),
        "The time between two heartbeats from the quorum's leader to the other controllers.",
    )
    election_timeout_ms_min: int = setting(
        "controller.quorum.election.timeout.min.ms",
        _RAFT.election_timeout_ms_min,
        parse_int(minimum=20, maximum=60_000),
        "How long a controller waits without hearing from the leader before it starts an election. Each controller "
        "picks a random time between this and the maximum. Even if they are set, the quorum's three timeouts grow "
        "with the number of partitions, like `broker.session.timeout.ms`.",
    )
    election_timeout_ms_max: int = setting(
        "controller.quorum.election.timeout.max.ms",
        _RAFT.election_timeout_ms_max,
        parse_int(minimum=20, maximum=60_000),
        "The upper limit of the random wait before an election.",
    )
    leader_fallback_timeout_ms: int = setting(
        "controller.quorum.leader.fallback.timeout.ms",
        None,
        parse_int(minimum=20, maximum=60_000),
        "A leader that gets no response from a majority of the controllers for this long steps down. Default: about "
        "85 % of `controller.quorum.election.timeout.min.ms`, which makes 1100.",
        convert=_fallback_or_default,
    )
    snapshot_entries_max: int = setting(
        "metadata.snapshot.entries.max",
        _RAFT.snapshot_entries_max,
        parse_int(minimum=10),
        "The number of commands after which a snapshot replaces the metadata log. It comes sooner if the commands "
        "have changed thousands of partitions.",
    )


@dataclass(frozen=True, kw_only=True)
class ControllerConfig:
    """One controller's settings."""

    node_id: NodeId = setting(
        "node.id", REQUIRED, _parse_node_id, "The id of this controller. It must be one of `controller.quorum.voters`."
    )
    voters: Mapping[NodeId, Address] = setting(
        "controller.quorum.voters",
        None,
        parse_voters,
        "All controllers of the quorum, including this one, as a comma-separated list of id@host:port. Once "
        "controllers were added or removed, the list is only used to find the quorum.",
        convert=_voters_by_id,
    )
    bootstrap: tuple[Address, ...] = setting(
        "controller.quorum.bootstrap.servers",
        None,
        parse_addresses,
        "For a controller that joins a running quorum, in place of `controller.quorum.voters`: the addresses of some "
        "controllers, as a comma-separated list of host:port. Its own address is then that in `listeners`.",
        convert=_addresses_or_empty,
    )
    quorum_id: str = setting(
        "controller.quorum.id",
        "klamm",
        _parse_quorum_id,
        "The name of the quorum. It must be the same on all of its controllers. They reject messages from other "
        "quorums.",
    )
    listeners: Mapping[str, Address] | None = setting(
        "listeners",
        None,
        parse_listeners,
        "The address the controller listens on: CONTROLLER://host:port. Default: its own address in "
        "`controller.quorum.voters`.",
    )
    metadata_log_dir: Path = setting(
        "metadata.log.dir", REQUIRED, _parse_folder, "The directory that holds the cluster's metadata log."
    )
    session_timeout_ms: int = setting(
        "broker.session.timeout.ms",
        2_000,
        parse_int(minimum=100, maximum=3_600_000),
        "A broker that sends no heartbeat for this long is fenced: it loses its leaderships until it is back. If its "
        "process runs and is only held up, its `broker.stall.grace.ms` comes first. Unless it is set, it grows by "
        "1 ms for each partition beyond 1,000, by at most 5 s, or 1 s per 10,000 partitions if that is more.",
    )
    crash_grace_ms: int = setting(
        "broker.crash.grace.ms",
        250,
        parse_int(minimum=0, maximum=3_600_000),
        "How long after its connection broke a broker is fenced, unless it reconnects first. If its port for other "
        "nodes refuses connections, it is fenced at once. If that port accepts one in time, the broker has the rest of "
        "`broker.session.timeout.ms`.",
    )
    clock_skew_max_ms: int = setting(
        "clock.skew.max.ms",
        SKEW_MAX_MS,
        parse_int(minimum=1_000),
        "How far a node's clock may be from those of most nodes. Beyond that, the status warns, and the broker deletes "
        "nothing by time.",
    )
    recovery_grace_ms: int = setting(
        "unclean.recovery.grace.ms",
        GRACE_MS,
        parse_int(minimum=0, maximum=3_600_000),
        "If a partition has no leader and an eligible replica has restarted, how long its election waits for the other "
        "replicas, so that their logs can be compared. Twice as long for a broker that is starting.",
    )
    recovery_timeout_ms: int = setting(
        "unclean.recovery.timeout.ms",
        TIMEOUT_MS,
        parse_int(minimum=0),
        "If no replica of a partition is known to be complete, as after a power failure with syncs off, how long its "
        "election waits for replicas that are missing. Then the best log among the others leads.",
    )
    raft: RaftConfig = section(QuorumConfig)
    metadata_tail_records_max: int = setting(
        "metadata.tail.records.max",
        TAIL_RECORDS_MAX,
        parse_int(minimum=100),
        "The number of recent metadata records kept in memory for brokers that catch up. A broker that is further "
        "behind gets a snapshot.",
    )
    cluster_wide: Mapping[str, str] = derived_from(ControllersClusterWideConfig, default_factory=dict)
    auto_leader_rebalance: bool = same_setting(ControllersClusterWideConfig, "auto_leader_rebalance")
    leader_imbalance_check_s: int = same_setting(ControllersClusterWideConfig, "leader_imbalance_check_s")
    network: NodeNetwork = derived_from(NodeNetworkConfig)  # the way to the other nodes
    authorization: Authorization = section(Authorization)
    monitoring: MonitoringConfig = section(MonitoringConfig)
    file: FileConfig = section(FileConfig)

    # The fields below have no keys of their own.
    listen: Address
    has_default_session_timeout: bool = True  # only the default grows with the cluster (size_allowance.py)
    remarks: tuple[str, ...] = ()  # what the log should say about a file of Apache Kafka

    @property
    def published_settings(self) -> dict[str, str]:
        """What this controller puts into the metadata about its file when it becomes active."""
        values = values_of(self)
        names = ("unclean.recovery.timeout.ms", "unclean.recovery.grace.ms", "clock.skew.max.ms")
        return {**self.cluster_wide, **{DATA + name: str(values[name]) for name in names}}

    @property
    def listen_addresses(self) -> tuple[Address, ...]:
        """Where it listens for other nodes."""
        return (self.listen,)

    @classmethod
    def load(cls, path: Path, errors: ConfigErrors | None = None) -> ControllerConfig:
        """Reads the file.

        :raises KafkaConfigurationError: it cannot be read, or something in it is not valid.
        """
        errors = errors or ConfigErrors()
        return cls.from_properties(read_properties(path, errors), errors)

    @classmethod
    def parse(cls, text: str) -> ControllerConfig:
        """Reads the text of a file.

        :raises KafkaConfigurationError: something in it is not valid.
        """
        return cls.from_properties(parse_properties(text))

    @classmethod
    def from_properties(cls, properties: Mapping[str, str], errors: ConfigErrors | None = None) -> ControllerConfig:
        """Reads the lines of a file. `errors` has those that were found in other parts of it.

        :raises KafkaConfigurationError: something in them is not valid; names all of it
        """
        errors = errors or ConfigErrors()
        roles = frozenset({"controller"})
        translation = from_kafka(without_process_roles(properties, "klamm.controller"), roles, errors)
        properties = declared_only(translation.properties, CONTROLLER_DEFINITION, errors)
        remarks = (*translation.remarks, *errors.take_remarks())
        values = CONTROLLER_DEFINITION.resolve(properties, errors)
        config = errors.result(lambda: cls._from_values(values, translation.properties, remarks, errors))
        errors.check()
        return config

    @classmethod
    def _from_values(
        cls, values: ConfigValues, properties: Mapping[str, str], remarks: tuple[str, ...], errors: ConfigErrors
    ) -> ControllerConfig:
        given = view(cls, values)
        listen = errors.result(lambda: _place_in_quorum(given))
        network = errors.result(lambda: node_network(values, NodeRole.CONTROLLER, given.node_id, properties))
        if listen is not None and network is not None:
            with errors.about():
                check_protection(values, network, NodeRole.CONTROLLER, listen)
        raft = errors.result(lambda: _raft_config(values))
        monitoring = errors.result(lambda: MonitoringConfig.from_values(values))
        errors.check()
        return build(
            cls,
            values,
            raft=raft,
            authorization=Authorization.from_values(values),
            cluster_wide=given_texts(OF_A_CONTROLLER, values),
            network=network,
            monitoring=monitoring,
            listen=listen,
            has_default_session_timeout=not values.is_given(key_of(cls, "session_timeout_ms")),
            remarks=(
                *remarks,
                *_even_quorum_remarks(len(given.voters)),
                *authorization_remarks(values),
                *open_network_remarks(network, NodeRole.CONTROLLER, listen),
            ),
        )


CONTROLLER_DEFINITION: Final = ConfigDefinition(
    keys_of(ControllerConfig), role="controller", prefixes=(NODE_LISTENER_PREFIX,)
)
NODE_ID: Final = key_of(ControllerConfig, "node_id")
VOTERS: Final = key_of(ControllerConfig, "voters")
BOOTSTRAP: Final = key_of(ControllerConfig, "bootstrap")
QUORUM_ID: Final = key_of(ControllerConfig, "quorum_id")
METADATA_LOG_DIR: Final = key_of(ControllerConfig, "metadata_log_dir")


def _place_in_quorum(given: ControllerConfig) -> Address:
    """Checks the voters, and returns the address to listen on."""
    voters = given.voters
    if not voters and not given.bootstrap:
        raise KafkaConfigurationError(f"{VOTERS.name} is required")
    if voters and given.node_id not in voters:
        raise KafkaConfigurationError(f"node.id={given.node_id}: must be one of controller.quorum.voters")
    _check_ports(voters)
    return _listen_address(given.listeners, voters.get(given.node_id))


def _check_ports(voters: Mapping[NodeId, Address]) -> None:
    for node_id, address in voters.items():
        if address.port == 0 and len(voters) > 1:
            raise KafkaConfigurationError(
                f"{VOTERS.name}: {node_id}@{address}: the port cannot be 0, because the other controllers connect to it"
            )


def _even_quorum_remarks(count: int) -> tuple[str, ...]:
    if count % 2 or not count:
        return ()
    return (f"{count} controllers survive no more failures than {count - 1} do; an odd number is better",)


def _listen_address(listeners: Mapping[str, Address] | None, voter: Address | None) -> Address:
    if listeners is None and voter is not None:
        return voter
    if listeners is None or (voter is None and listeners.get(LISTENER_NAME, _EVERYWHERE).host in _WILDCARDS):
        raise KafkaConfigurationError(
            f"listeners: without {VOTERS.name}, it must be CONTROLLER://host:port, where others reach this one"
        )
    unknown = sorted(set(listeners) - {LISTENER_NAME})
    if unknown:
        raise KafkaConfigurationError(
            f"listeners: unknown listener {unknown[0]}; use CONTROLLER://host:port for a controller"
        )
    return listeners[LISTENER_NAME]


def _raft_config(values: ConfigValues) -> RaftConfig:
    fallback_ms = values[key_of(QuorumConfig, "leader_fallback_timeout_ms")]
    if fallback_ms is None:  # a leader steps down a little before the others can begin an election
        election_ms = view(QuorumConfig, values).election_timeout_ms_min
        fallback_ms = election_ms * _RAFT.leader_fallback_timeout_ms // _RAFT.election_timeout_ms_min
    try:
        return build(QuorumConfig, values, leader_fallback_timeout_ms=fallback_ms)
    except ValueError as error:
        raise KafkaConfigurationError(f"timeouts of controller.quorum.*: {error}") from error
