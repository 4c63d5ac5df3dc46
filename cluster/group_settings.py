"""The settings of single groups (resource type 32): Kafka's keys with their validation, and a group's typed settings.
Pure.

A value comes from the group, else from the broker's key of the same name with `group.` in front, else from the default
here. Brokers also set limits for groups. They refuse a value beyond theirs, and use the nearest one if it is stored all
the same: the limits may have changed since, or differ between brokers.

A kind of group reads its fields of `GroupSettings`. The broker's keys and limits count as soon as a class in
`GroupConfig` declares them.

The parsers' messages appear in the controllers' decisions. Changing one needs a new metadata.version (features.py).
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from .config_key import ConfigKey, boolean, choice, number_key, text_of

GROUPS_WITH_SETTINGS_MAX: Final = 20_000
"""Settings outlive their group, and every node keeps all of them in memory."""

_PROTOCOLS: Final = ("consumer", "share", "streams")
_DURATION: Final = re.compile(
    r"by_duration:P(?=.)([0-9]{1,9}D)?(T(?=.)([0-9]{1,9}H)?([0-9]{1,9}M)?([0-9]{1,12}([.,][0-9]{0,9})?S)?)?", re.ASCII
)
_STREAMS_ASSIGNOR: Final = "streams.assignor.name"
_STREAMS_ASSIGNORS: Final = "group.streams.assignors"
_STICKY: Final = "sticky"
_DAY_MS: Final = 86_400_000
DEAD_LETTER_TOPIC: Final = "errors.deadletterqueue.topic.name"
DEAD_LETTER_COPY: Final = "errors.deadletterqueue.copy.record.enable"
DEAD_LETTER_PREFIX: Final = "errors.deadletterqueue.topic.name.prefix"
DEAD_LETTER_AUTO_CREATE: Final = "errors.deadletterqueue.auto.create.topics.enable"
AUTHOR_KEYS: Final = {name: f"{name}.author" for name in (DEAD_LETTER_TOPIC, DEAD_LETTER_COPY)}
"""Brokers act on these settings with the rights of the user who has set them. The controllers store that user under a
second key, which clients can neither see nor change."""

BrokerValues = Mapping[str, Any]
"""The typed values of a broker's settings, by their names. Those that it does not declare are missing."""


class Author(NamedTuple):
    """The user who has set a setting, and from where. The principal is empty if no client has."""

    principal: str
    host: str

    def encode(self) -> str:
        return f"{self.host} {self.principal}"

    @classmethod
    def decode(cls, text: str) -> Author:
        host, _, principal = text.partition(" ")
        return cls(principal, host)


class Limit(NamedTuple):
    """A setting of brokers that limits a setting of groups."""

    name: str
    default: int

    def of(self, broker: BrokerValues) -> int:
        return int(broker.get(self.name, self.default))


def _offset_reset(text: str) -> str:
    word = text.strip()
    kind, colon, duration = word.partition(":")
    if word not in ("latest", "earliest") and not _DURATION.fullmatch(kind + colon + duration.upper()):
        raise ValueError("must be latest, earliest, or by_duration: and a duration such as PT1H")
    return word


def offset_reset_duration_ms(reset: str) -> int:
    """Returns how far back a valid value of share.auto.offset.reset reaches; 0 unless it has a duration."""
    match = _DURATION.fullmatch("by_duration:" + reset.partition(":")[2].upper())
    parts = () if match is None else zip(match.group(1, 3, 4, 5), (86_400_000, 3_600_000, 60_000, 1_000), strict=True)
    return round(sum(float(text[:-1].replace(",", ".")) * unit_ms for text, unit_ms in parts if text))


def _tags(text: str) -> str:
    words = [word.strip() for word in text.split(",")] if text.strip() else []
    if "" in words or len(set(words)) < len(words):
        raise ValueError("must be a list of different names")
    return ",".join(words)


def _dead_letter_topic(text: str) -> str:
    if text.strip().startswith("__"):
        raise ValueError("must not begin with __")
    return text.strip()


def _number(name: str, low: int, default: int, documentation: str, kind: str = "int") -> ConfigKey:
    return number_key(name, kind, low, default, f"group.{name}", documentation)


def _of_each_protocol(protocol: str) -> tuple[ConfigKey, ...]:
    return (
        _number(
            f"{protocol}.session.timeout.ms",
            1,
            45_000,
            f"A member of a {protocol} group that sends no heartbeat for this long is removed.",
        ),
        _number(
            f"{protocol}.heartbeat.interval.ms", 1, 5_000, f"How often members of a {protocol} group send heartbeats."
        ),
        _number(
            f"{protocol}.assignment.interval.ms",
            0,
            0,
            f"The shortest time between two assignments of a {protocol} group.",
        ),
        ConfigKey(
            f"{protocol}.assignor.offload.enable",
            "boolean",
            boolean,
            "true",
            "Tunes Kafka's threads, and has no effect.",
            f"group.{protocol}.assignor.offload.enable",
        ),
    )


_OF_KLAMM: Final = (
    number_key(
        "share.retry.backoff.ms",
        "int",
        0,
        0,
        "group.share.retry.backoff.ms",
        "The pause before a share group delivers a record for the second time. It doubles with each further attempt. "
        "Each pause is up to a fifth shorter, so that records that failed together do not return together.",
        7 * _DAY_MS,
    ),
    number_key(
        "share.retry.backoff.max.ms",
        "int",
        0,
        300_000,
        "group.share.retry.backoff.max.ms",
        "The longest pause before a share group delivers a record again.",
        7 * _DAY_MS,
    ),
    ConfigKey(
        "share.acquire.mode",
        "string",
        choice("batch_optimized", "record_limit"),
        "batch_optimized",
        "With `record_limit`, no member of a share group gets more records than it asks for. With `batch_optimized`, "
        "its client decides whether it takes whole batches.",
        "group.share.acquire.mode",
    ),
)
KLAMM_GROUP_KEYS: Final = frozenset(key.name for key in _OF_KLAMM)
"""Kafka lacks these, and controllers know them only from the level of share groups on."""

_DEFINITIONS: Final = (
    *_OF_KLAMM,
    *(key for protocol in _PROTOCOLS for key in _of_each_protocol(protocol)),
    _number("share.record.lock.duration.ms", 1_000, 30_000, "How long a member of a share group may hold a record."),
    _number("share.delivery.count.limit", 1, 5, "The most times that a share group delivers one record."),
    _number("share.partition.max.record.locks", 100, 2_000, "How many records of a partition a share group may hold."),
    ConfigKey(
        "share.auto.offset.reset",
        "string",
        _offset_reset,
        "latest",
        "Where a share group begins to read a partition: `latest`, `earliest`, or an age, as in `by_duration:PT1H`.",
        "",
    ),
    ConfigKey(
        "share.isolation.level",
        "string",
        choice("read_committed", "read_uncommitted"),
        "read_uncommitted",
        "Whether a share group reads only committed records of transactions (`read_committed`), or all.",
        "",
    ),
    ConfigKey(
        "share.renew.acknowledge.enable",
        "boolean",
        boolean,
        "true",
        "Whether members of a share group may extend the time for which they hold a record.",
        "",
    ),
    ConfigKey(
        DEAD_LETTER_TOPIC,
        "string",
        _dead_letter_topic,
        "",
        "The topic for records that a share group rejects or cannot deliver. If it is empty, there is none.",
        "",
    ),
    ConfigKey(
        DEAD_LETTER_COPY,
        "boolean",
        boolean,
        "false",
        "Whether dead letters have the key, value and headers of their records, and not only their offsets.",
        "",
    ),
    _number("streams.num.standby.replicas", 0, 0, "The number of standby copies of each task of a streams group."),
    _number("streams.initial.rebalance.delay.ms", 0, 0, "How long an empty streams group waits for more members."),
    _number("streams.task.offset.interval.ms", 1, 60_000, "How often members report the offsets of their tasks."),
    _number("streams.num.warmup.replicas", 0, 2, "How many tasks may restore their state at another member at once."),
    _number("streams.acceptable.recovery.lag", 0, 10_000, "A task with at most this lag counts as restored.", "long"),
    ConfigKey(
        "streams.rack.aware.assignment.tags",
        "list",
        _tags,
        "",
        "Client tags. A streams group spreads the copies of a task over clients with different values for them.",
        "group.streams.rack.aware.assignment.tags",
    ),
    ConfigKey(
        _STREAMS_ASSIGNOR,
        "string",
        str.strip,
        None,
        f"The assignor of a streams group. Default: the first one in {_STREAMS_ASSIGNORS}.",
        "",
    ),
)

GROUP_CONFIG_KEYS: Final[Mapping[str, ConfigKey]] = {
    key.name: key for key in sorted(_DEFINITIONS, key=lambda key: key.name)
}

INTERNAL_GROUP_KEYS: Final = frozenset(
    {
        *(f"{protocol}.assignor.offload.enable" for protocol in _PROTOCOLS),
        "streams.acceptable.recovery.lag",
        "streams.num.warmup.replicas",
        "streams.task.offset.interval.ms",
    }
)
"""Kafka accepts these, and describes them only where they are set."""


def _between(name: str, low: int, high: int) -> dict[str, tuple[Limit | None, Limit | None]]:
    protocol, _, rest = name.partition(".")
    return {name: (Limit(f"group.{protocol}.min.{rest}", low), Limit(f"group.{protocol}.max.{rest}", high))}


LIMITS: Final[Mapping[str, tuple[Limit | None, Limit | None]]] = {
    **{
        name: limits
        for protocol in _PROTOCOLS
        for name, limits in (
            _between(f"{protocol}.session.timeout.ms", 45_000, 60_000)
            | _between(f"{protocol}.heartbeat.interval.ms", 5_000, 15_000)
            | _between(f"{protocol}.assignment.interval.ms", 0, 15_000)
        ).items()
    },
    **_between("share.record.lock.duration.ms", 5_000, _DAY_MS // 2),
    **_between("share.delivery.count.limit", 1, 100),
    **_between("share.partition.max.record.locks", 100, 4_000),
    "streams.num.standby.replicas": (None, Limit("group.streams.max.standby.replicas", 2)),
    "streams.num.warmup.replicas": (None, Limit("group.streams.max.warmup.replicas", 20)),
    "streams.task.offset.interval.ms": (Limit("group.streams.min.task.offset.interval.ms", 15_000), None),
}
"""The lowest and the highest value of a setting."""


@dataclass(frozen=True, slots=True)
class GroupSettings:
    """The settings that apply to one group, resolved and typed. Lists are texts with commas."""

    consumer_assignment_interval_ms: int
    consumer_assignor_offload_enable: bool
    consumer_heartbeat_interval_ms: int
    consumer_session_timeout_ms: int
    errors_deadletterqueue_auto_create_topics_enable: bool  # the broker's: no group has its own
    errors_deadletterqueue_copy_record_enable: bool
    errors_deadletterqueue_copy_record_enable_author: Author
    errors_deadletterqueue_topic_name: str
    errors_deadletterqueue_topic_name_author: Author
    errors_deadletterqueue_topic_name_prefix: str  # the broker's, too
    share_acquire_mode: str
    share_assignment_interval_ms: int
    share_assignor_offload_enable: bool
    share_auto_offset_reset: str
    share_delivery_count_limit: int
    share_heartbeat_interval_ms: int
    share_isolation_level: str
    share_partition_max_record_locks: int
    share_record_lock_duration_ms: int
    share_renew_acknowledge_enable: bool
    share_retry_backoff_max_ms: int  # never less than the first pause
    share_retry_backoff_ms: int
    share_session_timeout_ms: int
    streams_acceptable_recovery_lag: int
    streams_assignment_interval_ms: int
    streams_assignor_name: str
    streams_assignor_offload_enable: bool
    streams_heartbeat_interval_ms: int
    streams_initial_rebalance_delay_ms: int
    streams_num_standby_replicas: int
    streams_num_warmup_replicas: int
    streams_rack_aware_assignment_tags: str
    streams_session_timeout_ms: int
    streams_task_offset_interval_ms: int

    @classmethod
    def resolve(cls, overrides: Mapping[str, str], broker: BrokerValues) -> GroupSettings:
        """Returns the settings of a group with these overrides. Heartbeats are always due before the session ends."""
        values = {name: _within_limits(name, overrides, broker) for name in GROUP_CONFIG_KEYS}
        for session, heartbeat in _SESSIONS_AND_HEARTBEATS:
            if values[heartbeat] >= values[session]:
                values[heartbeat] = max(1, values[session] // 3)
        if values[_STREAMS_ASSIGNOR] not in _streams_assignors(broker):
            values[_STREAMS_ASSIGNOR] = _streams_assignors(broker)[0]
        first_pause_ms = values["share.retry.backoff.ms"]
        values["share.retry.backoff.max.ms"] = max(first_pause_ms, values["share.retry.backoff.max.ms"])
        values |= {key: Author.decode(overrides.get(key, "")) for key in AUTHOR_KEYS.values()}
        values[DEAD_LETTER_PREFIX] = broker.get(DEAD_LETTER_PREFIX, "dlq.")
        values[DEAD_LETTER_AUTO_CREATE] = broker.get(DEAD_LETTER_AUTO_CREATE, False)
        return cls(**{name.replace(".", "_"): value for name, value in values.items()})

    def text(self, name: str) -> str:
        """Returns the value of a key, as text."""
        return text_of(getattr(self, name.replace(".", "_")))


_SESSIONS_AND_HEARTBEATS: Final = tuple(
    (f"{protocol}.session.timeout.ms", f"{protocol}.heartbeat.interval.ms") for protocol in _PROTOCOLS
)


def limit_error(overrides: Mapping[str, str], changed: Collection[str], broker: BrokerValues) -> str | None:
    """Returns a message for the user if this broker does not allow a group these own settings, otherwise None.

    Only the `changed` keys are checked. Values that cannot be read are left to the controllers.
    """
    for name in sorted(LIMITS.keys() & overrides.keys() & set(changed)):
        value = _value(name, overrides, broker)
        low, high = LIMITS[name]
        if low is not None and value < low.of(broker):
            return f"{name} must be at least {low.of(broker)}, which is the brokers' {low.name}"
        if high is not None and value > high.of(broker):
            return f"{name} must be at most {high.of(broker)}, which is the brokers' {high.name}"
    for session, heartbeat in _SESSIONS_AND_HEARTBEATS:
        is_changed = session in changed or heartbeat in changed
        if is_changed and _value(session, overrides, broker) <= _value(heartbeat, overrides, broker):
            return f"{session} must be greater than {heartbeat}"
    assignors = _streams_assignors(broker)
    if _STREAMS_ASSIGNOR in changed and _value(_STREAMS_ASSIGNOR, overrides, broker) not in (None, *assignors):
        return f"{_STREAMS_ASSIGNOR} must be one of the brokers' {_STREAMS_ASSIGNORS}: {', '.join(assignors)}"
    return None


def _streams_assignors(broker: BrokerValues) -> tuple[str, ...]:
    return tuple(broker.get(_STREAMS_ASSIGNORS, (_STICKY,)))


def _value(name: str, overrides: Mapping[str, str], broker: BrokerValues) -> Any:
    key = GROUP_CONFIG_KEYS[name]
    if name in overrides and key.check(overrides[name]) is None:
        return key.parse(overrides[name])
    if key.broker_synonym in broker:
        value = broker[key.broker_synonym]
        return ",".join(value) if isinstance(value, tuple) else value
    return None if key.default is None else key.parse(key.default)


def _within_limits(name: str, overrides: Mapping[str, str], broker: BrokerValues) -> Any:
    value = _value(name, overrides, broker)
    low, high = LIMITS.get(name, (None, None)) if name in overrides else (None, None)
    value = value if low is None else max(value, low.of(broker))
    return value if high is None else min(value, high.of(broker))
