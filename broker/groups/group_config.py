"""The settings of the group coordinator: Kafka's keys and defaults, with typed values. Pure.

Five defaults differ from Kafka's:

* `group.initial.rebalance.delay.ms` is 0, so that a test or a tutorial starts at once;
* `group.consumer.assignment.interval.ms` is 0 in small groups, for the same reason;
* `group.max.size` is 10,000, where Kafka has no limit: a generation is one record, which must fit into a batch;
* `offsets.load.buffer.size` is smaller, because all other requests wait while a part of the log is loaded;
* `offsets.topic.segment.bytes` is smaller, because a new coordinator reads the whole active segment, which is not
  compacted yet.

The keys `group.coordinator.max.*` are not Kafka settings. They limit the memory that clients can make a broker use.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from enum import StrEnum
from typing import Final

from ...cluster.config_key import parse_int
from ...cluster.deleting_settings import UNLIMITED_MINUTES
from ...cluster.group_settings import ASSIGNMENT_INTERVAL_DEFAULT
from ...node.settings.node_config import ConfigValues
from ...node.settings.setting import build, key_of, section, setting
from ...proto.errors import KafkaConfigurationError
from .group_defaults import default_of
from .share_config import BOUNDED_FIELDS, ShareGroupConfig
from .streams_config import STREAMS_BOUNDS, StreamsGroupConfig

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


def _milliseconds(minimum: int = 1) -> Callable[[str], int]:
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


def _parse_retention_minutes(text: str) -> int:
    minutes = parse_int(minimum=-1, maximum=_INT_MAX)(text)
    if minutes == 0:
        raise ValueError("must be at least 1, or -1 to keep offsets until they are deleted")
    return minutes


@dataclass(frozen=True, slots=True)
class ConsumerGroupConfig:
    """The settings of KIP-848 consumer groups (`group.consumer.*`)."""

    session_timeout_ms: int = setting(
        "group.consumer.session.timeout.ms",
        45_000,
        _milliseconds(),
        "A member of a consumer group (KIP-848) that sends no heartbeat for this long is removed from the group.",
    )
    min_session_timeout_ms: int = setting(
        "group.consumer.min.session.timeout.ms",
        45_000,
        _milliseconds(),
        "The lowest value allowed for `group.consumer.session.timeout.ms`.",
    )
    max_session_timeout_ms: int = setting(
        "group.consumer.max.session.timeout.ms",
        60_000,
        _milliseconds(),
        "The highest value allowed for `group.consumer.session.timeout.ms`.",
    )
    heartbeat_interval_ms: int = setting(
        "group.consumer.heartbeat.interval.ms",
        5_000,
        _milliseconds(),
        "The heartbeat interval for members of consumer groups (KIP-848). The coordinator sends it to them. While a "
        "group changes, and for some time afterwards, it asks for shorter intervals, so that partitions move quickly.",
    )
    min_heartbeat_interval_ms: int = setting(
        "group.consumer.min.heartbeat.interval.ms",
        5_000,
        _milliseconds(),
        "The lowest value allowed for `group.consumer.heartbeat.interval.ms`.",
    )
    max_heartbeat_interval_ms: int = setting(
        "group.consumer.max.heartbeat.interval.ms",
        15_000,
        _milliseconds(),
        "The highest value allowed for `group.consumer.heartbeat.interval.ms`.",
    )
    assignment_interval_ms: int | None = setting(
        "group.consumer.assignment.interval.ms",
        None,
        _milliseconds(0),
        "The shortest time between two assignments of a consumer group (KIP-848). Members that join or leave in "
        "between are taken into account together, which saves work in large groups. " + ASSIGNMENT_INTERVAL_DEFAULT,
    )
    min_assignment_interval_ms: int = setting(
        "group.consumer.min.assignment.interval.ms",
        0,
        _milliseconds(0),
        "The lowest value allowed for `group.consumer.assignment.interval.ms`.",
    )
    max_assignment_interval_ms: int = setting(
        "group.consumer.max.assignment.interval.ms",
        15_000,
        _milliseconds(0),
        "The highest value allowed for `group.consumer.assignment.interval.ms`.",
    )
    max_size: int = setting(
        "group.consumer.max.size",
        10_000,
        parse_int(minimum=1, maximum=_INT_MAX),
        "The largest number of members in a consumer group (KIP-848). Further consumers are refused.",
    )
    assignors: tuple[str, ...] = setting(
        "group.consumer.assignors",
        (UNIFORM_ASSIGNOR, RANGE_ASSIGNOR),
        _parse_assignors,
        "The assignors that consumer groups (KIP-848) may use, as a comma-separated list. The first one is the "
        "default.",
    )
    migration_policy: MigrationPolicy = setting(
        "group.consumer.migration.policy",
        MigrationPolicy.BIDIRECTIONAL,
        _parse_migration_policy,
        "Whether a group with members may change from the classic protocol to that of KIP-848 (`upgrade`), back "
        "(`downgrade`), both (`bidirectional`) or neither (`disabled`). With `disabled`, no classic consumer can join "
        "a group that has members and uses KIP-848.",
    )


@dataclass(frozen=True, slots=True)
class GroupConfig:
    """The settings of all groups."""

    min_session_timeout_ms: int = setting(
        "group.min.session.timeout.ms",
        6_000,
        _milliseconds(-1),
        "The shortest session timeout that a consumer of a classic group may ask for. With 0 or -1, there is none.",
    )
    max_session_timeout_ms: int = setting(
        "group.max.session.timeout.ms",
        1_800_000,
        _milliseconds(),
        "The longest session timeout that a consumer of a classic group may ask for.",
    )
    initial_rebalance_delay_ms: int = setting(
        "group.initial.rebalance.delay.ms",
        0,
        _milliseconds(-1),
        "How long the first rebalance of an empty classic group waits for more members to join.",
        convert=lambda delay_ms: max(delay_ms, 0),
    )
    new_member_join_timeout_ms: int = 300_000  # no key, as in Kafka: for a new member id (KIP-394)
    is_strict: bool = False  # no key: test clusters refuse what Kafka refuses, so that no test passes only here
    max_size: int = setting(
        "group.max.size",
        10_000,
        parse_int(minimum=1, maximum=_INT_MAX),
        "The largest number of members in a classic group. Further consumers are refused.",
    )
    max_groups: int = setting(
        "group.coordinator.max.groups",
        100_000,
        parse_int(minimum=1, maximum=_INT_MAX),
        "The largest number of groups that one broker coordinates. One user may have nine tenths of them.",
    )
    max_bytes: int = setting(
        "group.coordinator.max.bytes",
        1024 * 1024 * 1024,
        parse_int(minimum=1),
        "The estimated memory that stored groups, committed offsets and share partitions may take in one broker. One "
        "user may have nine tenths of it.",
    )
    stall_warning_ms: int = default_of("stall.warning.ms")
    member_metadata_bytes_max: int = 256 * 1024 * 1024  # no key: the sum of `Group.metadata_bytes` in a broker
    consumer: ConsumerGroupConfig = section(ConsumerGroupConfig)
    share: ShareGroupConfig = section(ShareGroupConfig)
    streams: StreamsGroupConfig = section(StreamsGroupConfig)
    offset_metadata_max_bytes: int = setting(
        "offset.metadata.max.bytes",
        4_096,
        parse_int(minimum=0, maximum=_INT_MAX),
        "The largest size of the metadata that a client may commit together with an offset.",
    )
    offsets_retention_ms: int = setting(
        "offsets.retention.minutes",
        -1,
        _parse_retention_minutes,
        "How long committed offsets are kept after their group has lost its last member, or, in a group without "
        "members, after the commit. With -1, they are kept until you delete them.",
        convert=lambda minutes: (UNLIMITED_MINUTES if minutes == -1 else minutes) * _MINUTE_MS,
    )
    offsets_retention_check_interval_ms: int = setting(
        "offsets.retention.check.interval.ms",
        600_000,
        parse_int(minimum=1),
        "How often the coordinator checks for expired offsets.",
    )
    offsets_commit_timeout_ms: int = setting(
        "offsets.commit.timeout.ms",
        5_000,
        _milliseconds(),
        "How long an offset commit waits for the in-sync replicas. After that the client gets a timeout error.",
    )
    offsets_topic_num_partitions: int = setting(
        "offsets.topic.num.partitions",
        50,
        parse_int(minimum=1, maximum=10_000),
        "The number of partitions of __consumer_offsets. It takes effect when the topic is created.",
    )
    offsets_topic_replication_factor: int | None = setting(
        "offsets.topic.replication.factor",
        None,
        parse_int(minimum=1, maximum=2**15 - 1),
        "The replication factor of __consumer_offsets. It takes effect when the topic is created. Default: 3, or the "
        "number of brokers if there are fewer, but see [nodes with both roles](#default-replication-factors).",
    )
    offsets_topic_segment_bytes: int = setting(
        "offsets.topic.segment.bytes",
        8 * 1024 * 1024,
        parse_int(minimum=14, maximum=_INT_MAX),
        "The segment size of __consumer_offsets. Smaller segments are compacted sooner, so that the log loads "
        "faster. It takes effect when the topic is created.",
    )
    offsets_load_buffer_size: int = setting(
        "offsets.load.buffer.size",
        256 * 1024,
        parse_int(minimum=1, maximum=_INT_MAX),
        "How much a coordinator reads at a time when it loads a partition of __consumer_offsets. Other requests wait "
        "during each read.",
    )

    @classmethod
    def from_values(cls, values: ConfigValues) -> GroupConfig:
        """Reads these settings of a file.

        :raises KafkaConfigurationError: they contradict one another.
        """
        for name in ("session_timeout_ms", "heartbeat_interval_ms", "assignment_interval_ms"):
            _check_between(values, ConsumerGroupConfig, name, f"min_{name}", f"max_{name}")
        _check_between(values, cls, "min_session_timeout_ms", "min_session_timeout_ms", "max_session_timeout_ms")
        for name in BOUNDED_FIELDS:
            _check_between(values, ShareGroupConfig, name, f"min_{name}", f"max_{name}")
        for names in STREAMS_BOUNDS:
            _check_between(values, StreamsGroupConfig, *names)
        for config in (ConsumerGroupConfig, ShareGroupConfig, StreamsGroupConfig):
            _check_heartbeats(values, config)
        return build(cls, values)


def _check_between(values: ConfigValues, config: type, *field_names: str) -> None:
    """Checks that the first of three settings lies between the other two. If it is not set, that must be possible."""
    key, least, most = (key_of(config, name) for name in field_names)
    if values[key] is None:
        key = least
    if not values[least] <= values[key] <= values[most]:
        raise KafkaConfigurationError(
            f"{key.name}={values[key]}: must be between {least.name}={values[least]} and {most.name}={values[most]}"
        )


def _check_heartbeats(values: ConfigValues, config: type) -> None:
    interval = key_of(config, "heartbeat_interval_ms")
    session = key_of(config, "session_timeout_ms")
    if values[interval] >= values[session]:
        raise KafkaConfigurationError(
            f"{interval.name}={values[interval]}: must be less than {session.name}={values[session]}"
        )
