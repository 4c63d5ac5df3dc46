"""The settings in a node's file that apply to the whole cluster.

Leaders and controllers must agree on them: with another `min.insync.replicas` than the controllers', a leader would
acknowledge records that an election may lose (rule 6). So no node acts on its own file. Each publishes these lines in
the metadata, where `combined` makes one value of them (controller/decisions/file_settings.py). As in Kafka, a topic's
own setting and the dynamic default of the cluster take precedence over it.

A node publishes these settings only if its file has them. Brokers also publish those of deleting.py and compared.py.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Final

from ...cluster.config_key import parse_bool, parse_int, text_of
from ...cluster.remote_log import SYSTEM_ENABLE
from ...cluster.topic_config import CLUSTER_CONFIG_KEYS, PARTITIONS_PER_TOPIC_MAX
from .node_config import ConfigDefinition, ConfigValues
from .setting import key_of, keys_of, setting

DELETE_TOPIC_ENABLE: Final = "delete.topic.enable"
MIN_INSYNC_REPLICAS: Final = "min.insync.replicas"
UNCLEAN_ELECTION_ENABLE: Final = "unclean.leader.election.enable"
_SEE: Final = "It applies to [the whole cluster](#settings-of-the-whole-cluster)."


def _documentation(name: str) -> str:
    return f"{CLUSTER_CONFIG_KEYS[name].documentation} {_SEE}"


@dataclass(frozen=True, slots=True)
class ClusterWideConfig:
    """The cluster-wide settings that any node's file may have."""

    num_partitions: int | None = setting(
        "num.partitions",
        None,
        parse_int(minimum=1, maximum=PARTITIONS_PER_TOPIC_MAX),
        _documentation("num.partitions"),
    )
    default_replication_factor: int | None = setting(
        "default.replication.factor",
        None,
        parse_int(minimum=1, maximum=1_000),
        _documentation("default.replication.factor"),
    )
    min_insync_replicas: int | None = setting(
        MIN_INSYNC_REPLICAS, None, parse_int(minimum=1, maximum=2**31 - 1), _documentation(MIN_INSYNC_REPLICAS)
    )
    deletes_topics: bool = setting(DELETE_TOPIC_ENABLE, True, parse_bool, f"Whether topics can be deleted. {_SEE}")
    has_bucket: bool = setting(
        SYSTEM_ENABLE, False, parse_bool, f"Whether topics can be tiered. remote.log.storage.url turns it on. {_SEE}"
    )


@dataclass(frozen=True, slots=True)
class ControllersClusterWideConfig(ClusterWideConfig):
    """The cluster-wide settings of a controller's file. In Kafka, too, no broker's file can allow unclean elections."""

    unclean_leader_election: bool = setting(
        UNCLEAN_ELECTION_ENABLE, False, parse_bool, _documentation(UNCLEAN_ELECTION_ENABLE)
    )
    # Only the active controller acts on these two. It publishes them so that brokers can describe them.
    auto_leader_rebalance: bool = setting(
        "auto.leader.rebalance.enable",
        True,
        parse_bool,
        "Whether the active controller moves leadership back to the preferred leaders, as when a broker has restarted.",
    )
    leader_imbalance_check_s: int = setting(
        "leader.imbalance.check.interval.seconds",
        300,
        parse_int(minimum=1),
        "How often, in seconds, the active controller checks for partitions that are not led by their preferred "
        "leader.",
    )


OF_A_BROKER: Final = ConfigDefinition(keys_of(ClusterWideConfig))
OF_A_CONTROLLER: Final = ConfigDefinition(keys_of(ControllersClusterWideConfig))
LEADER_BALANCE_KEYS: Final = (
    key_of(ControllersClusterWideConfig, "auto_leader_rebalance"),
    key_of(ControllersClusterWideConfig, "leader_imbalance_check_s"),
)


def given_texts(definition: ConfigDefinition, values: ConfigValues) -> dict[str, str]:
    """Returns the settings of `definition` that a file has, each in its usual spelling."""
    return {name: text_of(values[key]) for name, key in definition.keys.items() if values.is_given(key)}


def combined(files: Iterable[Mapping[str, str]]) -> dict[str, str]:
    """Returns one value for each of these settings that a file has: the largest number, or `false`."""
    texts: dict[str, list[str]] = {}
    for file in files:
        for name, text in file.items():
            if name in OF_A_CONTROLLER.keys:
                texts.setdefault(name, []).append(text)
    return {name: max(values, key=int) if values[0].isdecimal() else min(values) for name, values in texts.items()}
