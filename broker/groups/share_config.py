"""The broker's settings for share groups (KIP-932), with Kafka's keys. Pure.

Kafka's `group.share.assignment.interval.ms` is 1 s. Here that applies only to large groups, so that a new member of a
small one has work at once. Kafka lacks the settings of the pause between attempts, and that of the acquire mode. Its
limits for attempts and locks are narrower, and its brokers have no settings for the start and the isolation level.
"""

from dataclasses import dataclass
from typing import Final

from ...cluster.config_key import parse_bool, parse_int
from ...cluster.group_settings import (
    DEAD_LETTER_AUTO_CREATE,
    DEAD_LETTER_PREFIX,
    DEAD_LETTER_TOPIC,
    DESCRIBE_KAFKA_DEFAULTS,
    DROPS_FAILED_JOBS,
)
from ...node.settings.setting import setting
from .group_defaults import default_of, limit_of

SIMPLE_ASSIGNOR: Final = "simple"
_ASSIGNOR_NAMES: Final = (SIMPLE_ASSIGNOR, "org.apache.kafka.coordinator.group.assignor.SimpleAssignor")


def _parse_assignors(text: str) -> str:
    if text.strip() not in _ASSIGNOR_NAMES:
        raise ValueError(f"must be {SIMPLE_ASSIGNOR}; Klamm runs no code that settings name")
    return SIMPLE_ASSIGNOR


@dataclass(frozen=True, slots=True)
class ShareGroupConfig:
    """What applies to one group is in its `GroupSettings`, which are resolved from these."""

    session_timeout_ms: int = default_of("share.session.timeout.ms")
    min_session_timeout_ms: int = limit_of("share.session.timeout.ms", is_upper=False)
    max_session_timeout_ms: int = limit_of("share.session.timeout.ms", is_upper=True)
    heartbeat_interval_ms: int = default_of("share.heartbeat.interval.ms")
    min_heartbeat_interval_ms: int = limit_of("share.heartbeat.interval.ms", is_upper=False)
    max_heartbeat_interval_ms: int = limit_of("share.heartbeat.interval.ms", is_upper=True)
    assignment_interval_ms: int | None = default_of("share.assignment.interval.ms", is_optional=True)
    min_assignment_interval_ms: int = limit_of("share.assignment.interval.ms", is_upper=False)
    max_assignment_interval_ms: int = limit_of("share.assignment.interval.ms", is_upper=True)
    record_lock_duration_ms: int = default_of("share.record.lock.duration.ms")
    min_record_lock_duration_ms: int = limit_of("share.record.lock.duration.ms", is_upper=False)
    max_record_lock_duration_ms: int = limit_of("share.record.lock.duration.ms", is_upper=True)
    # Optional, so that a broker with a lower limit than the default still starts.
    delivery_count_limit: int | None = default_of("share.delivery.count.limit", is_optional=True)
    min_delivery_count_limit: int = limit_of("share.delivery.count.limit", is_upper=False)
    max_delivery_count_limit: int = limit_of("share.delivery.count.limit", is_upper=True)
    partition_max_record_locks: int = default_of("share.partition.max.record.locks")
    min_partition_max_record_locks: int = limit_of("share.partition.max.record.locks", is_upper=False)
    max_partition_max_record_locks: int = limit_of("share.partition.max.record.locks", is_upper=True)
    retry_backoff_ms: int = default_of("share.retry.backoff.ms")
    retry_backoff_max_ms: int = default_of("share.retry.backoff.max.ms")
    acquire_mode: str = default_of("share.acquire.mode")
    auto_offset_reset: str = default_of("share.auto.offset.reset")
    isolation_level: str = default_of("share.isolation.level")
    describes_kafka_defaults: bool = setting(
        DESCRIBE_KAFKA_DEFAULTS,
        False,
        parse_bool,
        "For test clusters that stand in for Kafka. Where the start, the isolation level, the attempts or the first "
        "pause of share groups have Kafka's values, groups show those as built-in defaults. So the SDK's workers "
        "replace them, and behave as in production.",
    )
    drops_failed_jobs: bool = setting(
        DROPS_FAILED_JOBS,
        False,
        parse_bool,
        f"Whether a share group without the setting `{DEAD_LETTER_TOPIC}` drops a record that is rejected or out of "
        "attempts, as in Kafka. Test clusters do.",
    )
    max_size: int = setting(
        "group.share.max.size",
        200,
        parse_int(minimum=1, maximum=1_000),
        "The largest number of members in a share group. Further consumers are refused.",
    )
    max_share_sessions: int = setting(
        "group.share.max.share.sessions",
        2_000,
        parse_int(minimum=1, maximum=2**31 - 1),
        "How many members of share groups may read from one broker at the same time.",
    )
    assignors: str = setting(
        "group.share.assignors", SIMPLE_ASSIGNOR, _parse_assignors, "The assignor of share groups. There is only one."
    )
    dead_letter_prefix: str = setting(
        DEAD_LETTER_PREFIX,
        "dlq.",
        str.strip,
        "The names of dead-letter topics must begin with this. If it is empty, any name will do.",
    )
    dead_letter_auto_create: bool = setting(
        DEAD_LETTER_AUTO_CREATE,
        False,
        parse_bool,
        "Whether a missing dead-letter topic is created for its first record.",
    )


BOUNDED_FIELDS: Final = (
    "session_timeout_ms",
    "heartbeat_interval_ms",
    "assignment_interval_ms",
    "record_lock_duration_ms",
    "delivery_count_limit",
    "partition_max_record_locks",
)
"""Each must lie between the fields with `min_` and `max_` in front."""
