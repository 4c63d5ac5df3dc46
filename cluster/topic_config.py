"""Topic configuration: every key with its type, default, validation and description, and a topic's typed settings.
Pure.

The keys are Kafka's; those that have no effect in Klamm are in `topic_tuning.py`. Each key has a broker-level synonym
(Kafka's `log.*` names) that sets the cluster-wide default. A value comes from the first of these that has one: the
topic, the cluster-wide dynamic default, the broker's own file, the default here.

The checks and their messages also decide the commands of old journals, so a change must ask for the level
(features.py).
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, fields, replace
from difflib import get_close_matches
from functools import lru_cache
from textwrap import shorten
from typing import Final, cast

from ..proto.copies import COPY_OF, TOPIC_IDS
from ..proto.delays import BINDING, PAUSED
from ..proto.queues import KEEPS_JOBS
from ..proto.records.compression import NO_DECOMPRESSED_LIMIT, decompressed_batch_limit
from ..proto.restores import RESTORES, SETTING_LENGTH_MAX, check_setting
from . import frozen_settings
from .config_key import (
    BOOLEAN,
    CLEANUP_POLICY,
    LONG_MAX,
    PRINTABLE_TEXT,
    RATIO,
    THROTTLED_REPLICAS,
    TOPIC_ID,
    ConfigKey,
    ConfigValue,
    ValueType,
    choice,
    config_key,
    integer,
    long,
)
from .features import METADATA_VERSION, RECORDED_DECISIONS_VERSION
from .topic_tuning import TUNING_KEYS, WITHOUT_EFFECT

PARTITIONS_PER_TOPIC_MAX: Final = 10_000
PARTITIONS_TOTAL_MAX: Final = 200_000
DEAD_LETTER_ENABLE: Final = "errors.deadletterqueue.group.enable"
REMOTE_STORAGE_ENABLE: Final = "remote.storage.enable"
TOPIC_MARKS: Final = frozenset({COPY_OF, TOPIC_IDS, RESTORES, PAUSED, BINDING, KEEPS_JOBS})
"""The settings in which Klamm keeps its own state about a topic. The topic's owner has not declared them."""
SEGMENT_BYTES: Final = 2**30
_TIERED_SEGMENT_BYTES: Final = 64 << 20
_TIERED_ON_DISK_MS: Final = 7 * 24 * 3600 * 1000
_AS_RETENTION: Final = -2
_DEFAULT_REPLICATION_FACTOR_MAX: Final = 3


def _topic_setting[Value: ConfigValue](
    name: str, value_type: ValueType[Value], *, default: Value | None, broker_name: str = "", doc: str
) -> Value:
    """Declares a field of `TopicConfig` together with its key. The arguments are those of `config_key`."""
    key = config_key(name, value_type, default=default, broker_name=broker_name, doc=doc)
    return cast(Value, field(metadata={"key": key}))


@dataclass(frozen=True, slots=True)
class TopicConfig:
    """A topic's settings, resolved and typed. In the two retention settings -1 means "no limit", as users write it."""

    cleanup_policy: str = _topic_setting(
        "cleanup.policy",
        CLEANUP_POLICY,
        default="delete",
        broker_name="log.cleanup.policy",
        doc="What happens to inactive segments. `delete` removes them by retention time and size; `compact` keeps the "
        "last record of each key; `compact,delete` does both. If it is empty, everything is kept.",
    )
    """It is "compact", "delete", "compact,delete" or empty."""
    compression_type: str = _topic_setting(
        "compression.type",
        choice("producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"),
        default="producer",
        broker_name="compression.type",
        doc="How record batches are compressed on disk. `producer` keeps the compression that the producer chose; "
        "otherwise the leader compresses all batches with the given codec.",
    )
    delay_topic_id: str = _topic_setting(
        BINDING,
        TOPIC_ID,
        default="",
        doc="Makes a topic `T.delayed` or `T.ladder` keep the delayed records of the topic T, whose id this is. `klamm "
        "queues setup` sets it. It needs Write on T, and cannot be removed.",
    )
    """It is empty unless the topic is an inbox or a ladder."""
    delete_retention_ms: int = _topic_setting(
        "delete.retention.ms",
        long(minimum=0),
        default=86_400_000,
        broker_name="log.cleaner.delete.retention.ms",
        doc="How long compaction keeps a record without a value (a tombstone), counted from the first time it is "
        "compacted. A consumer that reads the topic from the start must finish within this time to see every deletion.",
    )
    errors_deadletterqueue_group_enable: bool = _topic_setting(
        DEAD_LETTER_ENABLE,
        BOOLEAN,
        default=False,
        doc="Whether share groups may use the topic as their dead-letter topic.",
    )
    file_delete_delay_ms: int = _topic_setting(
        "file.delete.delay.ms",
        long(minimum=0),
        default=60_000,
        broker_name="log.segment.delete.delay.ms",
        doc="How long a segment file stays on disk after it was deleted from the log.",
    )
    flush_messages: int = _topic_setting(
        "flush.messages",
        long(minimum=1),
        default=1,
        broker_name="log.flush.interval.messages",
        doc="Sync the log to disk after this many new records. With 1, a record is acknowledged and read only when it "
        "is on disk. Any other value turns that off. Kafka's default is no limit, written as the largest long.",
    )
    flush_ms: int = _topic_setting(
        "flush.ms",
        long(minimum=0),
        default=LONG_MAX,
        broker_name="log.flush.interval.ms",
        doc="Sync the log to disk when a record has waited for this long. It matters only if flush.messages is not 1.",
    )
    follower_replication_throttled_replicas: str = _topic_setting(
        "follower.replication.throttled.replicas",
        THROTTLED_REPLICAS,
        default="",
        doc="The replicas to which follower.replication.throttled.rate applies while they are not in sync: `*` for "
        "all, or a list of partition and broker, such as `0:1,1:2`.",
    )
    index_interval_bytes: int = _topic_setting(
        "index.interval.bytes",
        integer(minimum=0),
        default=4096,
        broker_name="log.index.interval.bytes",
        doc="The number of bytes of log between two entries of the offset index.",
    )
    klamm_copy_of: str = _topic_setting(
        COPY_OF,
        PRINTABLE_TEXT,
        default="",
        doc="Makes the topic a read-only copy of the source that this names, without retention. `klamm migrate copy` "
        "sets it when it creates a topic, and `klamm restore` while it fills one. Otherwise it can only be removed, as "
        "`klamm migrate promote` does.",
    )
    """It is empty unless the topic is a read-only copy."""
    klamm_delays_paused: bool = _topic_setting(
        PAUSED,
        BOOLEAN,
        default=False,
        doc="Whether the topic's delayed records wait even when they are due, which `klamm status` reports as a "
        "problem. `klamm migrate promote` sets it at the source, so that only the new cluster delivers them.",
    )
    klamm_keeps_jobs: bool = _topic_setting(
        KEEPS_JOBS,
        BOOLEAN,
        default=False,
        doc="Whether retention.ms stops at the oldest job that a queue has not finished. `klamm queues setup` sets it. "
        "It does not limit retention.bytes.",
    )
    klamm_topic_ids: str = _topic_setting(
        TOPIC_IDS,
        PRINTABLE_TEXT,
        default="",
        doc="The id of the topic, followed by those of the topics that it was copied from. `klamm migrate copy` and "
        "`klamm restore` set it, so that `klamm sink` can continue its table.",
    )
    klamm_restores: str = _topic_setting(
        RESTORES,
        ValueType("string", check_setting, length_max=SETTING_LENGTH_MAX),
        default="",
        doc="The time of each restore or forced promotion, and the offsets at which the partitions then ended. Those "
        "commands set it. Do not change it, or give it to another topic.",
    )
    leader_replication_throttled_replicas: str = _topic_setting(
        "leader.replication.throttled.replicas",
        THROTTLED_REPLICAS,
        default="",
        doc="The leaders to which leader.replication.throttled.rate applies when they send to replicas that are not in "
        "sync: `*` for all, or a list of partition and broker, such as `0:1,1:2`.",
    )
    local_retention_bytes: int = _topic_setting(
        "local.retention.bytes",
        long(minimum=_AS_RETENTION),
        default=_AS_RETENTION,
        broker_name="log.local.retention.bytes",
        doc="In a tiered topic, the size of a partition above which the disks drop segments that the bucket has. -2 "
        "means the same as retention.bytes, and -1 no limit.",
    )
    local_retention_ms: int = _topic_setting(
        "local.retention.ms",
        long(minimum=_AS_RETENTION),
        default=_AS_RETENTION,
        broker_name="log.local.retention.ms",
        doc="In a tiered topic, how long the disks keep records that the bucket has. -2 means the same as "
        "retention.ms, or 7 days if neither that nor local.retention.bytes is set. -1 means no limit.",
    )
    max_compaction_lag_ms: int = _topic_setting(
        "max.compaction.lag.ms",
        long(minimum=1),
        default=7 * 24 * 60 * 60 * 1000,
        broker_name="log.cleaner.max.compaction.lag.ms",
        doc="The longest time that a record waits for compaction, even if min.cleanable.dirty.ratio is not reached or "
        "the partition gets no further writes. Unless it is set, it is at least min.compaction.lag.ms.",
    )
    max_decompressed_message_bytes: int = _topic_setting(
        "max.decompressed.message.bytes",
        integer(minimum=1),
        default=NO_DECOMPRESSED_LIMIT,
        broker_name="max.decompressed.message.bytes",
        doc="The largest record that the topic accepts in a compressed batch, measured without the compression. "
        "Records that are stored already are not affected.",
    )
    max_message_bytes: int = _topic_setting(
        "max.message.bytes",
        integer(minimum=0),
        default=1024 * 1024 + 12,
        broker_name="message.max.bytes",
        doc="The largest record batch (after compression) that the topic accepts. Values above 128 MiB count as 128 "
        "MiB.",
    )
    message_timestamp_after_max_ms: int = _topic_setting(
        "message.timestamp.after.max.ms",
        long(minimum=0),
        default=3_600_000,  # Kafka's since 4.0 (KIP-1030): a date from the far future would hold retention up
        broker_name="log.message.timestamp.after.max.ms",
        doc="How far a record's timestamp may be ahead of the broker's clock. Records beyond that are refused. It does "
        "not apply with message.timestamp.type=LogAppendTime.",
    )
    message_timestamp_before_max_ms: int = _topic_setting(
        "message.timestamp.before.max.ms",
        long(minimum=0),
        default=LONG_MAX,
        broker_name="log.message.timestamp.before.max.ms",
        doc="How far a record's timestamp may be behind the broker's clock. Records beyond that are refused. It does "
        "not apply with message.timestamp.type=LogAppendTime.",
    )
    message_timestamp_type: str = _topic_setting(
        "message.timestamp.type",
        choice("CreateTime", "LogAppendTime"),
        default="CreateTime",
        broker_name="log.message.timestamp.type",
        doc="What a record's timestamp means: the time at which the producer created it (`CreateTime`), or the time at "
        "which the broker appended it (`LogAppendTime`).",
    )
    min_cleanable_dirty_ratio: float = _topic_setting(
        "min.cleanable.dirty.ratio",
        RATIO,
        default=0.5,
        broker_name="log.cleaner.min.cleanable.ratio",
        doc="The share of a log, from 0 to 1, that must be new since the last compaction before the log is compacted "
        "again.",
    )
    min_compaction_lag_ms: int = _topic_setting(
        "min.compaction.lag.ms",
        long(minimum=0),
        default=0,
        broker_name="log.cleaner.min.compaction.lag.ms",
        doc="The shortest time that a record stays in the log before it may be compacted.",
    )
    min_insync_replicas: int | None = _topic_setting(
        "min.insync.replicas",
        integer(minimum=1),
        default=None,
        broker_name="min.insync.replicas",
        doc="How many replicas must be in sync for a write with acks=all to succeed, and for new records to become "
        "visible to consumers. Default: 2 if the replication factor is 3 or more, otherwise 1.",
    )
    """It is None if it is not set anywhere. See `effective_min_insync_replicas`."""
    remote_copy_lag_bytes: int = _topic_setting(
        "remote.copy.lag.bytes",
        long(minimum=-1),
        default=-1,
        broker_name="log.remote.copy.lag.bytes",
        doc="Ends the wait of remote.copy.lag.ms early, when this many bytes are waiting. -1 means the local "
        "retention.",
    )
    remote_copy_lag_ms: int = _topic_setting(
        "remote.copy.lag.ms",
        long(minimum=-1),
        default=0,
        broker_name="log.remote.copy.lag.ms",
        doc="How long the records of a tiered topic wait for their upload. -1 means the local retention.",
    )
    remote_log_copy_disable: bool = _topic_setting(
        "remote.log.copy.disable",
        BOOLEAN,
        default=False,
        doc="Whether new records stay out of the bucket. A tiered topic keeps the history that it has there.",
    )
    remote_log_delete_on_disable: bool = _topic_setting(
        "remote.log.delete.on.disable",
        BOOLEAN,
        default=False,
        doc="Whether remote.storage.enable may be turned off, which deletes the records that only the bucket has.",
    )
    remote_storage_enable: bool = _topic_setting(
        REMOTE_STORAGE_ENABLE,
        BOOLEAN,
        default=False,
        doc="Whether the topic is tiered: its disks keep only the local retention, and older records are read from the "
        "bucket. The brokers need remote.log.storage.url.",
    )
    retention_bytes: int = _topic_setting(
        "retention.bytes",
        long(minimum=-1),
        default=-1,
        broker_name="log.retention.bytes",
        doc="The size of a partition above which its oldest segments are deleted; -1 means no limit.",
    )
    retention_ms: int = _topic_setting(
        "retention.ms",
        long(minimum=-1),
        default=-1,
        broker_name="log.retention.ms",
        doc="How long records are kept before their segment is deleted; -1 means no limit. Kafka's default is 7 days.",
    )
    segment_bytes: int = _topic_setting(
        "segment.bytes",
        integer(minimum=14),
        default=SEGMENT_BYTES,
        broker_name="log.segment.bytes",
        doc="The largest size of a segment file. Retention and compaction work on whole segments. With the default, a "
        "tiered topic has segments of 64 MiB.",
    )
    segment_index_bytes: int = _topic_setting(
        "segment.index.bytes",
        integer(minimum=4),
        default=10 * 1024 * 1024,
        broker_name="log.index.size.max.bytes",
        doc="The largest size of a segment's offset index. When the index is full, a new segment starts.",
    )
    segment_ms: int = _topic_setting(
        "segment.ms",
        long(minimum=1),
        default=7 * 24 * 3600 * 1000,
        broker_name="log.roll.ms",
        doc="The time after which a new segment starts even if the current one is not full, so that retention can "
        "delete or compact old records.",
    )
    unclean_leader_election_enable: bool = _topic_setting(
        "unclean.leader.election.enable",
        BOOLEAN,
        default=False,
        broker_name="unclean.leader.election.enable",
        doc="Whether a replica that is not in sync may become leader when no in-sync one is left. Acknowledged records "
        "can be lost.",
    )
    # Derived, because each produced batch asks for them.
    compacted: bool = field(init=False)
    """Compaction keeps only the last record of each key. Every record needs a key then."""
    deleted: bool = field(init=False)
    """Inactive segments are deleted by age and size."""
    syncs_markers: bool = True
    """The end of a transaction is synced whatever flush.messages says, because the brokers' own syncs are on."""
    log_append_time: bool = field(init=False)
    """Records get the time at which the broker appends them."""

    def __post_init__(self) -> None:
        object.__setattr__(self, "compacted", "compact" in self.cleanup_policy)
        object.__setattr__(self, "deleted", "delete" in self.cleanup_policy)
        object.__setattr__(self, "log_append_time", self.message_timestamp_type == "LogAppendTime")

    @classmethod
    def resolve(
        cls,
        overrides: Mapping[str, str] | None = None,
        cluster_defaults: Mapping[str, str] | None = None,
        level: int = METADATA_VERSION,
    ) -> TopicConfig:
        """Returns the settings from a topic's own keys, then the cluster-wide defaults (broker-level names), then
        Klamm's.

        A stored value that cannot be read (checked before it was stored) counts as absent. The controllers'
        decisions pass the `level` of metadata.version, and get its defaults and limits.
        """
        return _resolve(tuple((overrides or {}).items()), tuple((cluster_defaults or {}).items()), level)

    @property
    def tiered(self) -> bool:
        """True if its history is in the bucket."""
        return self.remote_storage_enable

    @property
    def has_retention(self) -> bool:
        """True if retention.ms and retention.bytes delete records. A copy follows the start of its source instead."""
        return self.deleted and not self.klamm_copy_of

    @property
    def segment_bytes_max(self) -> int:
        """The size of a full segment. The default is smaller in a tiered topic, whose disks drop whole segments."""
        if self.tiered and self.segment_bytes == SEGMENT_BYTES:
            return max(_TIERED_SEGMENT_BYTES, self.batch_bytes_max)
        return self.segment_bytes

    @property
    def kept_on_disk_ms(self) -> int:
        """How long the disks keep records. A tiered topic without a limit gets one, or it would free no space."""
        has_no_local_retention = self.local_retention_ms == self.local_retention_bytes == _AS_RETENTION
        if self.tiered and self.retention_ms < 0 and has_no_local_retention and not self.remote_log_copy_disable:
            return _TIERED_ON_DISK_MS
        return self.configured_on_disk_ms

    @property
    def configured_on_disk_ms(self) -> int:
        """The local retention of a tiered topic as Kafka understands it, otherwise retention.ms."""
        is_set = self.remote_storage_enable and self.local_retention_ms != _AS_RETENTION
        return self.local_retention_ms if is_set else self.retention_ms

    @property
    def kept_on_disk_bytes(self) -> int:
        """The local retention of a tiered topic, otherwise retention.bytes."""
        is_set = self.remote_storage_enable and self.local_retention_bytes != _AS_RETENTION
        return self.local_retention_bytes if is_set else self.retention_bytes

    @property
    def batch_bytes_max(self) -> int:
        """The size of the largest batch that the topic takes."""
        return min(self.max_message_bytes, self.segment_bytes)

    @property
    def decompressed_batch_bytes_max(self) -> int:
        """How much the records of a produced batch may come to."""
        return decompressed_batch_limit(self.max_message_bytes, self.max_decompressed_message_bytes)

    def effective_min_insync_replicas(self, replication_factor: int) -> int:
        """Returns min.insync.replicas for a partition with this many replicas, and at most that many, as in Kafka."""
        if self.min_insync_replicas is None:
            return 2 if replication_factor >= 3 else 1
        return max(1, min(self.min_insync_replicas, replication_factor))


_KEYS_BY_FIELD: Final[Mapping[str, ConfigKey]] = {
    declared.name: declared.metadata["key"] for declared in fields(TopicConfig) if "key" in declared.metadata
}
TOPIC_CONFIG_KEYS: Final[Mapping[str, ConfigKey]] = {key.name: key for key in (*_KEYS_BY_FIELD.values(), *TUNING_KEYS)}


def _cluster_default_key(key: ConfigKey) -> ConfigKey:
    """Returns the key that sets the default of a topic's key for all topics."""
    documentation = f"The default of {key.name} for all topics. {key.documentation}"
    return replace(key, name=key.broker_synonym, broker_synonym="", documentation=documentation)


_CLUSTER_KEYS: Final = (
    *(_cluster_default_key(key) for key in TOPIC_CONFIG_KEYS.values() if key.broker_synonym),
    config_key(
        "num.partitions",
        integer(minimum=1, maximum=PARTITIONS_PER_TOPIC_MAX),
        default=1,
        doc="The number of partitions of a new topic that does not specify it.",
    ),
    config_key(
        "default.replication.factor",
        integer(minimum=1, maximum=1_000),
        default=None,
        doc="The replication factor of a new topic that does not specify it. Default: 3, or the number of brokers if "
        "there are fewer.",
    ),
    config_key(
        "leader.replication.throttled.rate",
        long(minimum=0),
        default=LONG_MAX,
        doc="How many bytes per second this broker sends to replicas that are not in sync, of the partitions in "
        "leader.replication.throttled.replicas. What it sends to in-sync replicas of these partitions counts too, but "
        "is never delayed.",
    ),
    config_key(
        "follower.replication.throttled.rate",
        long(minimum=0),
        default=LONG_MAX,
        doc="How many bytes per second this broker copies for its replicas in follower.replication.throttled.replicas "
        "that are not in sync.",
    ),
    config_key(
        "replica.alter.log.dirs.io.max.bytes.per.second",
        long(minimum=0),
        default=LONG_MAX,
        doc="How many bytes per second this broker copies from one of its log directories to another.",
    ),
)
CLUSTER_CONFIG_KEYS: Final[Mapping[str, ConfigKey]] = {key.name: key for key in _CLUSTER_KEYS}

THROTTLE_KEYS: Final = frozenset(
    {
        "leader.replication.throttled.rate",
        "follower.replication.throttled.rate",
        "leader.replication.throttled.replicas",
        "follower.replication.throttled.replicas",
    }
)
"""The keys that throttle replication (KIP-73): the rates of brokers, and the replicas to which they apply."""

THROTTLE_RATES: Final = (THROTTLE_KEYS - TOPIC_CONFIG_KEYS.keys()) | {"replica.alter.log.dirs.io.max.bytes.per.second"}
"""The limits of brokers for moving replicas. Only a running cluster has them, and no file."""

TIERING_KEYS: Final = frozenset(name for name in TOPIC_CONFIG_KEYS if name.startswith(("local.", "remote.")))

CLUSTER_ONLY_KEYS: Final = frozenset(
    {"num.partitions", "default.replication.factor", "min.insync.replicas", "unclean.leader.election.enable"}
)
"""The controllers use these too, so a single broker cannot have its own value."""


@lru_cache(maxsize=1_000)
def _resolve(
    overrides: tuple[tuple[str, str], ...], cluster_defaults: tuple[tuple[str, str], ...], level: int
) -> TopicConfig:
    """Resolves a topic's settings.

    The result is cached: every decision about a partition asks for it, and topics have few different settings.
    """
    topic = dict(overrides)
    cluster = dict(cluster_defaults)
    frozen = frozen_settings.TOPIC_KEYS if level < RECORDED_DECISIONS_VERSION else {}
    values = {name: _resolved(frozen.get(key.name, key), topic, cluster) for name, key in _KEYS_BY_FIELD.items()}
    if values["remote_storage_enable"] and "cleanup.policy" not in topic:  # a new default must not compact its history
        values["cleanup_policy"] = str(values["cleanup_policy"]).removeprefix("compact").lstrip(",")
    values["syncs_markers"] = _resolved(_KEYS_BY_FIELD["flush_messages"], {}, cluster) == 1
    config = TopicConfig(**values)  # type: ignore[arg-type]
    max_lag = TOPIC_CONFIG_KEYS["max.compaction.lag.ms"]
    is_max_lag_set = max_lag.name in topic or max_lag.broker_synonym in cluster
    if not is_max_lag_set and config.max_compaction_lag_ms < config.min_compaction_lag_ms:
        return replace(config, max_compaction_lag_ms=config.min_compaction_lag_ms)
    return config


def _resolved(key: ConfigKey, overrides: Mapping[str, str], cluster_defaults: Mapping[str, str]) -> ConfigValue | None:
    for text in (overrides.get(key.name), cluster_defaults.get(key.broker_synonym), key.default):
        if text is not None and key.check(text) is None:
            return key.parse(text)
    return None


def default_replication_factor(broker_count: int) -> int:
    """Returns the replication factor when none is configured: 3, or the number of brokers if there are fewer."""
    return max(1, min(_DEFAULT_REPLICATION_FACTOR_MAX, broker_count))


def is_throttled(replicas: str, partition: int, broker_id: int) -> bool:
    """Returns True if a setting of throttled replicas names this one."""
    return bool(replicas) and (replicas == "*" or f"{partition}:{broker_id}" in _listed(replicas))


@lru_cache(maxsize=100)
def _listed(replicas: str) -> frozenset[str]:
    """Returns the replicas in a list. The result is cached, because each partition of a topic asks for it."""
    return frozenset(":".join(str(int(number)) for number in word.split(":")) for word in replicas.split(","))


def validate(key: str, value: str, known: Mapping[str, ConfigKey] = TOPIC_CONFIG_KEYS) -> str | None:
    """Returns a message for the user if the key or the value is not valid for a topic, otherwise None."""
    return validate_key(known, "topic", key, value)


def conflict(overrides: Mapping[str, str], level: int = METADATA_VERSION) -> str | None:
    """Returns a message for the user if a topic's own settings contradict one another, otherwise None."""
    config = TopicConfig.resolve(overrides, level=level)
    if config.min_compaction_lag_ms > config.max_compaction_lag_ms:
        return (
            f"conflict of the topic's configuration min.compaction.lag.ms ({config.min_compaction_lag_ms}) > "
            f"max.compaction.lag.ms ({config.max_compaction_lag_ms})"
        )
    return None


def validate_cluster(key: str, value: str, known: Mapping[str, ConfigKey] = CLUSTER_CONFIG_KEYS) -> str | None:
    """Checks a cluster-wide default (a broker resource without a name), like `validate`."""
    return validate_key(known, "cluster-wide", key, value)


def validate_key(keys: Mapping[str, ConfigKey], scope: str, key: str, value: str) -> str | None:
    """Checks a setting against any table of keys, like `validate`.

    `scope` is the word by which the message calls their owner.
    """
    if key not in keys:
        return unknown_key_message(key, keys, scope)
    if len(value) > keys[key].length_max:
        return f"The value for configuration {key} is longer than {keys[key].length_max} characters"
    return keys[key].check(value)


def unknown_key_message(key: str, known: Iterable[str], scope: str) -> str:
    """Returns the message for an unknown key, which suggests the most similar known one."""
    shown = key if len(key) <= 80 else key[:80] + "..."
    names = sorted(set(known) - WITHOUT_EFFECT.keys())
    if near := get_close_matches(shown, names, n=1, cutoff=0.6):
        help_text = f"did you mean {near[0]}?"
    else:
        # Not `TOPIC_MARKS`: this message is part of a decision, and those of old journals must not change.
        unusual = {*TIERING_KEYS, PAUSED, TOPIC_IDS, RESTORES, KEEPS_JOBS}
        usual = [name for name in names if name not in unusual]
        # Without a limit, the message would grow with each new setting.
        help_text = shorten(f"known keys are {', '.join(usual)}", width=600, placeholder=" and others")
    return f"Unknown {scope} configuration {shown!r}: {help_text}"
