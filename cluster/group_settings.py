"""The settings of single groups (resource type 32): Kafka's keys with their validation, and a group's typed settings.
Pure.

A value comes from the group, else from the broker's key of the same name with `group.` in front, else from the default
here. Brokers also set limits for groups. They refuse a value beyond theirs, and use the nearest one if it is stored all
the same: the limits may have changed since, or differ between brokers.

A kind of group reads its fields of `GroupSettings`. The broker's keys and limits count as soon as a class in
`GroupConfig` declares them.

The parsers and their messages also decide the commands of old journals, so a change must ask for the level
(features.py).
"""

import re
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, fields
from typing import Any, Final, NamedTuple, cast

from ..proto.queues import ATTEMPTS_DEFAULT, BACKOFF_MAX_MS_DEFAULT, BACKOFF_MS_DEFAULT
from .config_key import BOOLEAN, ConfigKey, ConfigValue, ValueType, choice, config_key, integer, long, text_of

GROUPS_WITH_SETTINGS_MAX: Final = 20_000
"""Settings outlive their group, and every node keeps all of them in memory."""

SMALL_GROUP_MEMBERS_MAX: Final = 50
LARGE_GROUP_ASSIGNMENT_INTERVAL_MS: Final = 1_000
"""Kafka's default for all groups. Without an interval, each member that joins would assign the whole group again."""
ASSIGNMENT_INTERVAL_DEFAULT: Final = (
    f"Unless it is set, a group of up to {SMALL_GROUP_MEMBERS_MAX} members is assigned at once, and a larger one at "
    "most once a second."
)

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
QUEUE_TOPICS: Final = "share.queue.topics"
STALL_WARNING: Final = "stall.warning.ms"
SHARE_START: Final = "share.auto.offset.reset"
SHARE_ISOLATION: Final = "share.isolation.level"
KAFKA_SHARE_DEFAULTS: Final = {
    SHARE_START: "latest",
    SHARE_ISOLATION: "read_uncommitted",
    "share.delivery.count.limit": "5",
    "share.retry.backoff.ms": "0",
}
DROPS_FAILED_JOBS: Final = "group.share.drop.failed.records"
DESCRIBE_KAFKA_DEFAULTS: Final = "group.share.describe.kafka.defaults"
AUTHOR_KEYS: Final = {
    name: f"{name}.author" for name in (DEAD_LETTER_TOPIC, DEAD_LETTER_COPY, QUEUE_TOPICS, SHARE_START)
}
"""Brokers act on these settings with the permissions of the user who has set them. The controllers store that user
under a second key, which is described only on request, and which only an administrator can set."""

type BrokerValues = Mapping[str, Any]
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


def has_author(name: str, value: str | None) -> bool:
    """Returns True if brokers work in a user's name because of this value. A start by time can need a download."""
    if not value or name not in AUTHOR_KEYS:
        return False
    return name != SHARE_START or value.strip().startswith("by_duration")


class AssignmentInterval(NamedTuple):
    """The shortest time between two assignments of a group. Both values are the same if the operator has set it."""

    small_group_ms: int
    large_group_ms: int

    def ms_for(self, member_count: int) -> int:
        return self.small_group_ms if member_count <= SMALL_GROUP_MEMBERS_MAX else self.large_group_ms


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


def queue_topics(group_id: str, listed: str) -> list[str]:
    """Returns the topics that a queue was set up for, given its value of share.queue.topics."""
    return [topic.strip() for topic in listed.split(",")] if listed.strip() else [group_id]


def _names(text: str) -> str:
    words = [word.strip() for word in text.split(",")] if text.strip() else []
    if "" in words or len(set(words)) < len(words):
        raise ValueError("must be a list of different names")
    return ",".join(words)


def _dead_letter_topic(text: str) -> str:
    if text.strip().startswith("__"):
        raise ValueError("must not begin with __")
    return text.strip()


DEAD_LETTER_TOPIC_NAME: Final = ValueType("string", _dead_letter_topic)
NAME_LIST: Final = ValueType("list", _names)
OFFSET_RESET: Final = ValueType("string", _offset_reset)


class _Declaration(NamedTuple):
    """The key of a field, with the further arguments of `_group_setting`."""

    key: ConfigKey
    lowest: Limit | None
    highest: Limit | None
    is_internal: bool
    is_klamm_only: bool


def _group_setting[Value: ConfigValue](
    name: str,
    value_type: ValueType[Value],
    *,
    default: Value | None,
    has_broker_default: bool = True,
    lowest: Limit | None = None,
    highest: Limit | None = None,
    is_internal: bool = False,
    is_klamm_only: bool = False,
    doc: str,
) -> Value:
    """Declares a field of `GroupSettings` together with its key. The field must be `name` with underscores for dots.

    :param has_broker_default: whether the brokers' setting `group.<name>` overrides the default
    :param lowest: the brokers' setting for the lowest value that a group may have
    :param highest: the brokers' setting for the highest value that a group may have
    :param is_internal: whether it is described only for groups that have set it
    :param is_klamm_only: whether Kafka lacks it
    """
    broker_name = f"group.{name}" if has_broker_default else ""
    key = config_key(name, value_type, default=default, broker_name=broker_name, doc=doc)
    declaration = _Declaration(key, lowest, highest, is_internal, is_klamm_only)
    return cast(Value, field(metadata={"declaration": declaration}))


def _session_timeout(protocol: str) -> int:
    return _group_setting(
        f"{protocol}.session.timeout.ms",
        integer(minimum=1),
        default=45_000,
        lowest=Limit(f"group.{protocol}.min.session.timeout.ms", 45_000),
        highest=Limit(f"group.{protocol}.max.session.timeout.ms", 60_000),
        doc=f"A member of a {protocol} group that sends no heartbeat for this long is removed.",
    )


def _heartbeat_interval(protocol: str) -> int:
    return _group_setting(
        f"{protocol}.heartbeat.interval.ms",
        integer(minimum=1),
        default=5_000,
        lowest=Limit(f"group.{protocol}.min.heartbeat.interval.ms", 5_000),
        highest=Limit(f"group.{protocol}.max.heartbeat.interval.ms", 15_000),
        doc=f"How often members of a {protocol} group send heartbeats.",
    )


def _assignment_interval(protocol: str) -> int:
    return _group_setting(
        f"{protocol}.assignment.interval.ms",
        integer(minimum=0),
        default=0,
        lowest=Limit(f"group.{protocol}.min.assignment.interval.ms", 0),
        highest=Limit(f"group.{protocol}.max.assignment.interval.ms", 15_000),
        doc=f"The shortest time between two assignments of a {protocol} group. {ASSIGNMENT_INTERVAL_DEFAULT}",
    )


def _assignor_offload(protocol: str) -> bool:
    return _group_setting(
        f"{protocol}.assignor.offload.enable",
        BOOLEAN,
        default=True,
        is_internal=True,
        doc="Tunes Kafka's threads, and has no effect.",
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class GroupSettings:
    """The settings that apply to one group, resolved and typed. Lists are texts with commas."""

    consumer_assignment_interval_ms: int = _assignment_interval("consumer")
    consumer_assignor_offload_enable: bool = _assignor_offload("consumer")
    consumer_heartbeat_interval_ms: int = _heartbeat_interval("consumer")
    consumer_session_timeout_ms: int = _session_timeout("consumer")
    errors_deadletterqueue_auto_create_topics_enable: bool  # the broker's: no group has its own
    errors_deadletterqueue_copy_record_enable: bool = _group_setting(
        DEAD_LETTER_COPY,
        BOOLEAN,
        default=False,
        has_broker_default=False,
        doc="Whether dead letters have the key, value and headers of their records, and not only their offsets.",
    )
    errors_deadletterqueue_copy_record_enable_author: Author
    errors_deadletterqueue_topic_name: str = _group_setting(
        DEAD_LETTER_TOPIC,
        DEAD_LETTER_TOPIC_NAME,
        default="",
        has_broker_default=False,
        doc="The topic for records that a share group rejects or cannot deliver. An empty name discards them. "
        "If the group has no such setting, they wait until it has one, which brokers without ACLs give it themselves.",
    )
    errors_deadletterqueue_topic_name_author: Author
    errors_deadletterqueue_topic_name_prefix: str  # the broker's: no group has its own
    share_acquire_mode: str = _group_setting(
        "share.acquire.mode",
        choice("batch_optimized", "record_limit"),
        default="batch_optimized",
        is_klamm_only=True,
        doc="With `record_limit`, no member of a share group gets more records than it asks for. With "
        "`batch_optimized`, its client decides whether it takes whole batches.",
    )
    share_assignment_interval_ms: int = _assignment_interval("share")
    share_assignor_offload_enable: bool = _assignor_offload("share")
    share_auto_offset_reset: str = _group_setting(
        SHARE_START,
        OFFSET_RESET,
        default="earliest",
        doc="Where a share group begins to read a partition: `earliest`, `latest`, or an age, as in "
        "`by_duration:PT1H`.",
    )
    share_auto_offset_reset_author: Author
    share_delivery_count_limit: int = _group_setting(
        "share.delivery.count.limit",
        integer(minimum=1),
        default=ATTEMPTS_DEFAULT,
        lowest=Limit("group.share.min.delivery.count.limit", 1),
        highest=Limit("group.share.max.delivery.count.limit", 100),
        doc="The most times that a share group delivers one record.",
    )
    share_heartbeat_interval_ms: int = _heartbeat_interval("share")
    share_isolation_level: str = _group_setting(
        SHARE_ISOLATION,
        choice("read_committed", "read_uncommitted"),
        default="read_committed",
        doc="Whether a share group reads only committed records of transactions (`read_committed`), or all "
        "(`read_uncommitted`).",
    )
    share_partition_max_record_locks: int = _group_setting(
        "share.partition.max.record.locks",
        integer(minimum=100),
        default=2_000,
        lowest=Limit("group.share.min.partition.max.record.locks", 100),
        highest=Limit("group.share.max.partition.max.record.locks", 4_000),
        doc="How many records of a partition a share group may hold.",
    )
    share_queue_topics: str = _group_setting(
        QUEUE_TOPICS,
        NAME_LIST,
        default="",
        has_broker_default=False,
        is_klamm_only=True,
        doc="The topics that a queue was set up for; if it is empty, the one with the group's name. With ACLs, "
        "released jobs use the ladder only in these topics, and while the user who has set this may write to them.",
    )
    share_queue_topics_author: Author
    share_record_lock_duration_ms: int = _group_setting(
        "share.record.lock.duration.ms",
        integer(minimum=1_000),
        default=30_000,
        lowest=Limit("group.share.min.record.lock.duration.ms", 5_000),
        highest=Limit("group.share.max.record.lock.duration.ms", _DAY_MS // 2),
        doc="How long a member of a share group may hold a record.",
    )
    share_renew_acknowledge_enable: bool = _group_setting(
        "share.renew.acknowledge.enable",
        BOOLEAN,
        default=True,
        has_broker_default=False,
        doc="Whether members of a share group may extend the time for which they hold a record.",
    )
    share_retry_backoff_max_ms: int = _group_setting(
        "share.retry.backoff.max.ms",
        integer(minimum=0, maximum=7 * _DAY_MS),
        default=BACKOFF_MAX_MS_DEFAULT,
        is_klamm_only=True,
        doc="The longest pause before a share group delivers a record again.",
    )
    """It is never less than the first pause."""
    share_retry_backoff_ms: int = _group_setting(
        "share.retry.backoff.ms",
        integer(minimum=0, maximum=7 * _DAY_MS),
        default=BACKOFF_MS_DEFAULT,
        is_klamm_only=True,
        doc="The pause before a share group delivers a record for the second time. It doubles with each further "
        "attempt. Each pause is up to a fifth shorter, so that records that failed together do not return together.",
    )
    share_session_timeout_ms: int = _session_timeout("share")
    stall_warning_ms: int = _group_setting(
        STALL_WARNING,
        integer(minimum=0),
        default=1_800_000,
        is_klamm_only=True,
        doc="The status names a running or hung group, or a queue, that makes no progress for this long while "
        "records wait, and a job that is in work for this long. It also names a group or a queue whose backlog has "
        "grown for this long. With 0, it never does.",
    )
    streams_acceptable_recovery_lag: int = _group_setting(
        "streams.acceptable.recovery.lag",
        long(minimum=0),
        default=10_000,
        is_internal=True,
        doc="A task with at most this lag counts as restored.",
    )
    streams_assignment_interval_ms: int = _assignment_interval("streams")
    streams_assignor_name: str = _group_setting(
        _STREAMS_ASSIGNOR,
        ValueType("string", str.strip),
        default=None,
        has_broker_default=False,
        doc=f"The assignor of a streams group. Default: the first one in {_STREAMS_ASSIGNORS}.",
    )
    streams_assignor_offload_enable: bool = _assignor_offload("streams")
    streams_heartbeat_interval_ms: int = _heartbeat_interval("streams")
    streams_initial_rebalance_delay_ms: int = _group_setting(
        "streams.initial.rebalance.delay.ms",
        integer(minimum=0),
        default=0,
        doc="How long an empty streams group waits for more members.",
    )
    streams_num_standby_replicas: int = _group_setting(
        "streams.num.standby.replicas",
        integer(minimum=0),
        default=0,
        highest=Limit("group.streams.max.standby.replicas", 2),
        doc="The number of standby copies of each task of a streams group.",
    )
    streams_num_warmup_replicas: int = _group_setting(
        "streams.num.warmup.replicas",
        integer(minimum=0),
        default=2,
        highest=Limit("group.streams.max.warmup.replicas", 20),
        is_internal=True,
        doc="How many tasks may restore their state at another member at once.",
    )
    streams_rack_aware_assignment_tags: str = _group_setting(
        "streams.rack.aware.assignment.tags",
        NAME_LIST,
        default="",
        doc="Client tags. A streams group spreads the copies of a task over clients with different values for them.",
    )
    streams_session_timeout_ms: int = _session_timeout("streams")
    streams_task_offset_interval_ms: int = _group_setting(
        "streams.task.offset.interval.ms",
        integer(minimum=1),
        default=60_000,
        lowest=Limit("group.streams.min.task.offset.interval.ms", 15_000),
        is_internal=True,
        doc="How often members report the offsets of their tasks.",
    )
    assignment_intervals: Mapping[str, AssignmentInterval]  # by protocol
    needs_dead_letter_topic: bool  # nobody has named one or chosen to discard, so failed records wait
    is_share_start_chosen: bool  # the group has its own `share.auto.offset.reset`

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
        intervals = {protocol: _assignment_interval_of(protocol, overrides, broker) for protocol in _PROTOCOLS}
        values |= {f"{protocol}.assignment.interval.ms": intervals[protocol].small_group_ms for protocol in _PROTOCOLS}
        values["assignment.intervals"] = intervals
        values["needs.dead.letter.topic"] = DEAD_LETTER_TOPIC not in overrides and not broker.get(DROPS_FAILED_JOBS)
        values["is.share.start.chosen"] = SHARE_START in overrides
        return cls(**{name.replace(".", "_"): value for name, value in values.items()})

    @property
    def rewinds_unused_partitions(self) -> bool:
        """True if a start that `latest` has given moves back, in the partitions that have delivered nothing yet.

        Only the group's own setting does that. Another default of the brokers must not give a running queue old jobs.
        """
        return self.is_share_start_chosen and self.share_auto_offset_reset != "latest"

    @property
    def retry_author(self) -> Author:
        """The user in whose name released jobs are written again."""
        if self.share_queue_topics:
            return self.share_queue_topics_author
        return self.errors_deadletterqueue_copy_record_enable_author  # every setup of a queue has set this

    def text(self, name: str) -> str:
        """Returns the value of a key, as text."""
        return text_of(getattr(self, name.replace(".", "_")))


_DECLARATIONS: Final[list[_Declaration]] = [
    declared.metadata["declaration"] for declared in fields(GroupSettings) if "declaration" in declared.metadata
]
GROUP_CONFIG_KEYS: Final[Mapping[str, ConfigKey]] = {setting.key.name: setting.key for setting in _DECLARATIONS}

KLAMM_GROUP_KEYS: Final = frozenset(setting.key.name for setting in _DECLARATIONS if setting.is_klamm_only)
"""The settings that Klamm adds to those of Kafka."""

INTERNAL_GROUP_KEYS: Final = frozenset(setting.key.name for setting in _DECLARATIONS if setting.is_internal)
"""Kafka accepts these, and describes them only where they are set."""

LIMITS: Final[Mapping[str, tuple[Limit | None, Limit | None]]] = {
    setting.key.name: (setting.lowest, setting.highest)
    for setting in _DECLARATIONS
    if setting.lowest or setting.highest
}
"""The lowest and the highest value of a setting."""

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


def _assignment_interval_of(protocol: str, overrides: Mapping[str, str], broker: BrokerValues) -> AssignmentInterval:
    name = f"{protocol}.assignment.interval.ms"
    if name in overrides or broker.get(f"group.{name}") is not None:
        chosen_ms = _within_limits(name, overrides, broker)
        return AssignmentInterval(chosen_ms, chosen_ms)
    return AssignmentInterval(
        _nearest_allowed(name, 0, broker), _nearest_allowed(name, LARGE_GROUP_ASSIGNMENT_INTERVAL_MS, broker)
    )


def _streams_assignors(broker: BrokerValues) -> tuple[str, ...]:
    return tuple(broker.get(_STREAMS_ASSIGNORS, (_STICKY,)))


def _value(name: str, overrides: Mapping[str, str], broker: BrokerValues) -> Any:
    key = GROUP_CONFIG_KEYS[name]
    if name in overrides and key.check(overrides[name]) is None:
        return key.parse(overrides[name])
    if broker.get(key.broker_synonym) is not None:
        value = broker[key.broker_synonym]
        return ",".join(value) if isinstance(value, tuple) else value
    return None if key.default is None else key.parse(key.default)


def _within_limits(name: str, overrides: Mapping[str, str], broker: BrokerValues) -> Any:
    value = _value(name, overrides, broker)
    is_of_broker = name not in overrides and broker.get(GROUP_CONFIG_KEYS[name].broker_synonym) is not None
    return value if is_of_broker else _nearest_allowed(name, value, broker)


def _nearest_allowed(name: str, value: Any, broker: BrokerValues) -> Any:
    low, high = LIMITS.get(name, (None, None))
    value = value if low is None else max(value, low.of(broker))
    return value if high is None else min(value, high.of(broker))
