"""The settings of the group coordinator: Kafka's keys and defaults, with typed values. Pure.

Four defaults differ from Kafka's:

* `group.initial.rebalance.delay.ms` is 0, so that a test or a tutorial starts at once;
* `group.max.size` is 10,000, where Kafka has no limit: a generation is one record, which must fit into a batch;
* `offsets.load.buffer.size` is smaller, because all other requests wait while a part of the log is loaded;
* `offsets.topic.segment.bytes` is smaller, because a new coordinator reads the whole active segment, which is not
  compacted yet.

`group.coordinator.max.groups` is not a Kafka setting. It limits the memory that clients can make a broker use.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any, Final

from ...cluster.settings.node_config import ConfigValues, NodeConfigKey, parse_int
from ...proto.errors import KafkaConfigurationError

UNIFORM_ASSIGNOR: Final = "uniform"
RANGE_ASSIGNOR: Final = "range"
_ASSIGNOR_NAMES: Final[Mapping[str, str]] = {
    UNIFORM_ASSIGNOR: UNIFORM_ASSIGNOR,
    RANGE_ASSIGNOR: RANGE_ASSIGNOR,
    "org.apache.kafka.coordinator.group.assignor.UniformAssignor": UNIFORM_ASSIGNOR,
    "org.apache.kafka.coordinator.group.assignor.RangeAssignor": RANGE_ASSIGNOR,
}
_INT_MAX: Final = 2**31 - 1
_MINUTE_MS: Final = 60_000


class MigrationPolicy(StrEnum):
    """Whether a group may change its type while it has members. The values are Kafka's words."""

    BIDIRECTIONAL = "bidirectional"
    UPGRADE = "upgrade"
    DOWNGRADE = "downgrade"
    DISABLED = "disabled"

    @property
    def allows_upgrade(self) -> bool:
        """From a classic group to a consumer group (KIP-848)."""
        return self in (MigrationPolicy.BIDIRECTIONAL, MigrationPolicy.UPGRADE)

    @property
    def allows_downgrade(self) -> bool:
        """From a consumer group to a classic group."""
        return self in (MigrationPolicy.BIDIRECTIONAL, MigrationPolicy.DOWNGRADE)


def _milliseconds(minimum: int = 1) -> Any:
    return parse_int(minimum=minimum, maximum=_INT_MAX)


def _parse_assignors(text: str) -> tuple[str, ...]:
    """Reads the names of assignors, or the class names that Kafka has for them."""
    names = [word.strip() for word in text.split(",") if word.strip()]
    unknown = [name for name in names if name not in _ASSIGNOR_NAMES]
    if unknown or not names:
        raise ValueError(
            f"unknown assignor {unknown[0]!r}; use uniform, range or both"
            if unknown
            else "must name at least one assignor"
        )
    return tuple(dict.fromkeys(_ASSIGNOR_NAMES[name] for name in names))


def _parse_migration_policy(text: str) -> MigrationPolicy:
    try:
        return MigrationPolicy(text.strip().lower())
    except ValueError:
        raise ValueError(f"must be one of {', '.join(policy.value for policy in MigrationPolicy)}") from None


_MIN_SESSION = NodeConfigKey(
    "group.min.session.timeout.ms",
    _milliseconds(),
    6_000,
    "The shortest session timeout that a consumer of a classic group may ask for.",
)
_MAX_SESSION = NodeConfigKey(
    "group.max.session.timeout.ms",
    _milliseconds(),
    1_800_000,
    "The longest session timeout that a consumer of a classic group may ask for.",
)
_INITIAL_DELAY = NodeConfigKey(
    "group.initial.rebalance.delay.ms",
    _milliseconds(0),
    0,
    "How long the first rebalance of an empty classic group waits for more members to join.",
)
_MAX_SIZE = NodeConfigKey(
    "group.max.size",
    parse_int(minimum=1, maximum=_INT_MAX),
    10_000,
    "The largest number of members in a classic group. Further consumers are refused.",
)
_MAX_GROUPS = NodeConfigKey(
    "group.coordinator.max.groups",
    parse_int(minimum=1, maximum=_INT_MAX),
    100_000,
    "The largest number of groups that one broker coordinates. Further groups are refused.",
)
_CONSUMER_SESSION = NodeConfigKey(
    "group.consumer.session.timeout.ms",
    _milliseconds(),
    45_000,
    "A member of a consumer group (KIP-848) that sends no heartbeat for this long is removed from the group.",
)
_CONSUMER_MIN_SESSION = NodeConfigKey(
    "group.consumer.min.session.timeout.ms",
    _milliseconds(),
    45_000,
    "The lowest value allowed for `group.consumer.session.timeout.ms`.",
)
_CONSUMER_MAX_SESSION = NodeConfigKey(
    "group.consumer.max.session.timeout.ms",
    _milliseconds(),
    60_000,
    "The highest value allowed for `group.consumer.session.timeout.ms`.",
)
_CONSUMER_HEARTBEAT = NodeConfigKey(
    "group.consumer.heartbeat.interval.ms",
    _milliseconds(),
    5_000,
    "The heartbeat interval for members of consumer groups (KIP-848). The coordinator sends it to them. While a group "
    "changes, and for some time afterwards, it asks for shorter intervals, so that partitions move quickly.",
)
_CONSUMER_MIN_HEARTBEAT = NodeConfigKey(
    "group.consumer.min.heartbeat.interval.ms",
    _milliseconds(),
    5_000,
    "The lowest value allowed for `group.consumer.heartbeat.interval.ms`.",
)
_CONSUMER_MAX_HEARTBEAT = NodeConfigKey(
    "group.consumer.max.heartbeat.interval.ms",
    _milliseconds(),
    15_000,
    "The highest value allowed for `group.consumer.heartbeat.interval.ms`.",
)
_CONSUMER_MAX_SIZE = NodeConfigKey(
    "group.consumer.max.size",
    parse_int(minimum=1, maximum=_INT_MAX),
    10_000,
    "The largest number of members in a consumer group (KIP-848). Further consumers are refused.",
)
_CONSUMER_ASSIGNORS: NodeConfigKey[tuple[str, ...]] = NodeConfigKey(
    "group.consumer.assignors",
    _parse_assignors,
    (UNIFORM_ASSIGNOR, RANGE_ASSIGNOR),
    "The assignors that consumer groups (KIP-848) may use, as a comma-separated list. The first one is the default.",
)
_CONSUMER_MIGRATION = NodeConfigKey(
    "group.consumer.migration.policy",
    _parse_migration_policy,
    MigrationPolicy.BIDIRECTIONAL,
    "Whether a group with members may change from the classic protocol to that of KIP-848 (`upgrade`), back "
    "(`downgrade`), both (`bidirectional`) or neither (`disabled`).",
)
_METADATA_MAX = NodeConfigKey(
    "offset.metadata.max.bytes",
    parse_int(minimum=0, maximum=_INT_MAX),
    4_096,
    "The largest size of the metadata that a client may commit together with an offset.",
)
_RETENTION_MINUTES = NodeConfigKey(
    "offsets.retention.minutes",
    parse_int(minimum=1, maximum=_INT_MAX),
    10_080,
    "How long committed offsets are kept after their group has lost its last member, or, in a group without members, "
    "after the commit.",
)
_CHECK_INTERVAL = NodeConfigKey(
    "offsets.retention.check.interval.ms",
    parse_int(minimum=1),
    600_000,
    "How often the coordinator checks for expired offsets.",
)
_COMMIT_TIMEOUT = NodeConfigKey(
    "offsets.commit.timeout.ms",
    _milliseconds(),
    5_000,
    "How long an offset commit waits for the in-sync replicas. After that the client gets a timeout error.",
)
_TOPIC_PARTITIONS = NodeConfigKey(
    "offsets.topic.num.partitions",
    parse_int(minimum=1, maximum=10_000),
    50,
    "The number of partitions of __consumer_offsets. It takes effect when the topic is created.",
)
_TOPIC_REPLICATION: NodeConfigKey[int | None] = NodeConfigKey(
    "offsets.topic.replication.factor",
    parse_int(minimum=1, maximum=1_000),
    None,
    "The replication factor of __consumer_offsets. It takes effect when the topic is created. Default: 3, or the "
    "number of brokers if there are fewer.",
)
_TOPIC_SEGMENT_BYTES = NodeConfigKey(
    "offsets.topic.segment.bytes",
    parse_int(minimum=14, maximum=_INT_MAX),
    8 * 1024 * 1024,
    "The segment size of __consumer_offsets. Smaller segments are compacted sooner, so that the log loads faster. It "
    "takes effect when the topic is created.",
)
_LOAD_BUFFER = NodeConfigKey(
    "offsets.load.buffer.size",
    parse_int(minimum=1, maximum=_INT_MAX),
    256 * 1024,
    "How much a coordinator reads at a time when it loads a partition of __consumer_offsets. Other requests wait "
    "during each read.",
)

GROUP_KEYS: Final[tuple[NodeConfigKey[Any], ...]] = (
    _MIN_SESSION,
    _MAX_SESSION,
    _INITIAL_DELAY,
    _MAX_SIZE,
    _MAX_GROUPS,
    _CONSUMER_SESSION,
    _CONSUMER_MIN_SESSION,
    _CONSUMER_MAX_SESSION,
    _CONSUMER_HEARTBEAT,
    _CONSUMER_MIN_HEARTBEAT,
    _CONSUMER_MAX_HEARTBEAT,
    _CONSUMER_MAX_SIZE,
    _CONSUMER_ASSIGNORS,
    _CONSUMER_MIGRATION,
    _METADATA_MAX,
    _RETENTION_MINUTES,
    _CHECK_INTERVAL,
    _COMMIT_TIMEOUT,
    _TOPIC_PARTITIONS,
    _TOPIC_REPLICATION,
    _TOPIC_SEGMENT_BYTES,
    _LOAD_BUFFER,
)
"""All of them, for the `ConfigDefinition` of the broker."""


def _check_bounds(values: ConfigValues) -> None:
    for key, least, most in (
        (_CONSUMER_SESSION, _CONSUMER_MIN_SESSION, _CONSUMER_MAX_SESSION),
        (_CONSUMER_HEARTBEAT, _CONSUMER_MIN_HEARTBEAT, _CONSUMER_MAX_HEARTBEAT),
        (_MIN_SESSION, _MIN_SESSION, _MAX_SESSION),
    ):
        if not values[least] <= values[key] <= values[most]:
            raise KafkaConfigurationError(
                f"{key.name}={values[key]}: must be between {least.name}={values[least]} and {most.name}={values[most]}"
            )
    if values[_CONSUMER_HEARTBEAT] >= values[_CONSUMER_SESSION]:
        raise KafkaConfigurationError(
            f"{_CONSUMER_HEARTBEAT.name}={values[_CONSUMER_HEARTBEAT]}: must be less than "
            f"{_CONSUMER_SESSION.name}={values[_CONSUMER_SESSION]}"
        )


@dataclass(frozen=True, slots=True)
class ConsumerGroupConfig:
    """The settings of KIP-848 consumer groups (`group.consumer.*`)."""

    session_timeout_ms: int = 45_000
    min_session_timeout_ms: int = 45_000
    max_session_timeout_ms: int = 60_000
    heartbeat_interval_ms: int = 5_000
    min_heartbeat_interval_ms: int = 5_000
    max_heartbeat_interval_ms: int = 15_000
    max_size: int = 10_000
    assignors: tuple[str, ...] = (UNIFORM_ASSIGNOR, RANGE_ASSIGNOR)
    migration_policy: MigrationPolicy = MigrationPolicy.BIDIRECTIONAL


@dataclass(frozen=True, slots=True)
class GroupConfig:
    """The settings of all groups. The keys above describe them."""

    min_session_timeout_ms: int = 6_000
    max_session_timeout_ms: int = 1_800_000
    initial_rebalance_delay_ms: int = 0
    new_member_join_timeout_ms: int = 300_000  # no key, as in Kafka: for a new member id (KIP-394)
    max_size: int = 10_000
    max_groups: int = 100_000
    member_metadata_bytes_max: int = 256 * 1024 * 1024  # no key: of all classic members of a broker
    consumer: ConsumerGroupConfig = field(default_factory=ConsumerGroupConfig)
    offset_metadata_max_bytes: int = 4_096
    offsets_retention_ms: int = 10_080 * _MINUTE_MS
    offsets_retention_check_interval_ms: int = 600_000
    offsets_commit_timeout_ms: int = 5_000
    offsets_topic_num_partitions: int = 50
    offsets_topic_replication_factor: int | None = None  # None: 3, or as many as there are brokers
    offsets_topic_segment_bytes: int = 8 * 1024 * 1024
    offsets_load_buffer_size: int = 256 * 1024

    @classmethod
    def from_values(cls, values: ConfigValues) -> GroupConfig:
        """Reads values of `GROUP_KEYS`. :raises KafkaConfigurationError: they contradict one another."""
        _check_bounds(values)
        return cls(
            min_session_timeout_ms=values[_MIN_SESSION],
            max_session_timeout_ms=values[_MAX_SESSION],
            initial_rebalance_delay_ms=values[_INITIAL_DELAY],
            max_size=values[_MAX_SIZE],
            max_groups=values[_MAX_GROUPS],
            consumer=ConsumerGroupConfig(
                session_timeout_ms=values[_CONSUMER_SESSION],
                min_session_timeout_ms=values[_CONSUMER_MIN_SESSION],
                max_session_timeout_ms=values[_CONSUMER_MAX_SESSION],
                heartbeat_interval_ms=values[_CONSUMER_HEARTBEAT],
                min_heartbeat_interval_ms=values[_CONSUMER_MIN_HEARTBEAT],
                max_heartbeat_interval_ms=values[_CONSUMER_MAX_HEARTBEAT],
                max_size=values[_CONSUMER_MAX_SIZE],
                assignors=values[_CONSUMER_ASSIGNORS],
                migration_policy=values[_CONSUMER_MIGRATION],
            ),
            offset_metadata_max_bytes=values[_METADATA_MAX],
            offsets_retention_ms=values[_RETENTION_MINUTES] * _MINUTE_MS,
            offsets_retention_check_interval_ms=values[_CHECK_INTERVAL],
            offsets_commit_timeout_ms=values[_COMMIT_TIMEOUT],
            offsets_topic_num_partitions=values[_TOPIC_PARTITIONS],
            offsets_topic_replication_factor=values[_TOPIC_REPLICATION],
            offsets_topic_segment_bytes=values[_TOPIC_SEGMENT_BYTES],
            offsets_load_buffer_size=values[_LOAD_BUFFER],
        )
