"""The broker's settings for streams groups (KIP-1071), with Kafka's keys. Pure.

Kafka delays the first assignment by 3 s, and later ones by up to 1 s. Here only those of large groups wait: members
send heartbeats often while their group changes, so tasks soon move on to instances that start a little later.
"""

from dataclasses import dataclass
from typing import Final

from ...cluster.config_key import parse_int
from ...node.settings.setting import setting
from .group_defaults import default_of, limit_of

STICKY_ASSIGNOR: Final = "sticky"
_ASSIGNOR_NAMES: Final = (STICKY_ASSIGNOR, "org.apache.kafka.coordinator.group.streams.assignor.StickyTaskAssignor")


def _parse_assignors(text: str) -> tuple[str, ...]:
    if text.strip() not in _ASSIGNOR_NAMES:
        raise ValueError(f"must be {STICKY_ASSIGNOR}; Klamm runs no code that settings name")
    return (STICKY_ASSIGNOR,)


@dataclass(frozen=True, slots=True)
class StreamsGroupConfig:
    """What applies to one group is in its `GroupSettings`, which are resolved from these."""

    session_timeout_ms: int = default_of("streams.session.timeout.ms")
    min_session_timeout_ms: int = limit_of("streams.session.timeout.ms", is_upper=False)
    max_session_timeout_ms: int = limit_of("streams.session.timeout.ms", is_upper=True)
    heartbeat_interval_ms: int = default_of("streams.heartbeat.interval.ms")
    min_heartbeat_interval_ms: int = limit_of("streams.heartbeat.interval.ms", is_upper=False)
    max_heartbeat_interval_ms: int = limit_of("streams.heartbeat.interval.ms", is_upper=True)
    assignment_interval_ms: int | None = default_of("streams.assignment.interval.ms", is_optional=True)
    min_assignment_interval_ms: int = limit_of("streams.assignment.interval.ms", is_upper=False)
    max_assignment_interval_ms: int = limit_of("streams.assignment.interval.ms", is_upper=True)
    initial_rebalance_delay_ms: int = default_of("streams.initial.rebalance.delay.ms")
    num_standby_replicas: int = default_of("streams.num.standby.replicas")
    max_standby_replicas: int = limit_of("streams.num.standby.replicas", is_upper=True)
    rack_aware_assignment_tags: str = default_of("streams.rack.aware.assignment.tags")
    task_offset_interval_ms: int = default_of("streams.task.offset.interval.ms")
    min_task_offset_interval_ms: int = limit_of("streams.task.offset.interval.ms", is_upper=False)
    max_size: int = setting(
        "group.streams.max.size",
        10_000,
        parse_int(minimum=1, maximum=2**31 - 1),
        "The largest number of members in a streams group; each stream thread is one. Further members are refused.",
    )
    assignors: tuple[str, ...] = setting(
        "group.streams.assignors",
        (STICKY_ASSIGNOR,),
        _parse_assignors,
        "The assignor of streams groups. There is only one.",
    )


STREAMS_BOUNDS: Final = (
    *(
        (name, f"min_{name}", f"max_{name}")
        for name in ("session_timeout_ms", "heartbeat_interval_ms", "assignment_interval_ms")
    ),
    ("num_standby_replicas", "num_standby_replicas", "max_standby_replicas"),
    ("task_offset_interval_ms", "min_task_offset_interval_ms", "task_offset_interval_ms"),
)
"""Each first field must lie between the other two."""
