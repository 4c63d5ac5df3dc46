"""Topic configuration: every key with its type, default, validation and description, and a topic's typed settings.
Pure.

The keys are Kafka's; those that have no effect in Klamm are in `topic_tuning.py`. Each key has a broker-level synonym
(Kafka's `log.*` names) that sets the cluster-wide default. A value comes from the first of these that has one: the
topic, the cluster-wide dynamic default, the broker's own file, the default here.

The messages for invalid names and values are part of the controllers' decisions. Changing one needs a new
metadata.version (features.py).
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from difflib import get_close_matches
from functools import lru_cache
from typing import Final

from ..proto.copies import COPY_OF
from ..proto.delays import BINDING
from ..proto.errors import ErrorCode
from ..proto.identifiers import MAX_TOPIC_NAME_LENGTH, RECORD_BATCH_BYTES_MAX, USUAL_BATCH_BYTES_MAX
from ..proto.records.compression import DECOMPRESSED_BYTES_MAX
from .config_key import (
    LONG_MAX,
    ConfigKey,
    ConfigValue,
    boolean,
    choice,
    cleanup_policy,
    number_key,
    printable,
    ratio,
    throttled_replicas,
    topic_id,
)
from .topic_tuning import TUNING_KEYS, WITHOUT_EFFECT

PARTITIONS_PER_TOPIC_MAX: Final = 10_000
PARTITIONS_TOTAL_MAX: Final = 200_000
THROTTLED_REPLICAS_LENGTH_MAX: Final = 300_000
"""Enough for three replicas of each partition: tools list every one that moves."""
NO_DECOMPRESSED_LIMIT: Final = 2**31 - 9
"""Kafka's default of max.decompressed.message.bytes: the size of Java's largest array."""
DEAD_LETTER_ENABLE: Final = "errors.deadletterqueue.group.enable"
REMOTE_STORAGE_ENABLE: Final = "remote.storage.enable"
SEGMENT_BYTES: Final = 2**30
_AS_RETENTION: Final = -2
_DEFAULT_REPLICATION_FACTOR_MAX: Final = 3

_TOPIC_NAME: Final = re.compile(r"[a-zA-Z0-9._-]+", re.ASCII)

_DEFINITIONS: Final = (
    ConfigKey(
        "cleanup.policy",
        "list",
        cleanup_policy,
        "delete",
        "What happens to old segments. `delete` removes them by retention time and size; `compact` keeps the last "
        "record of each key; `compact,delete` does both. If it is empty, everything is kept.",
        "log.cleanup.policy",
    ),
    ConfigKey(
        "compression.type",
        "string",
        choice("producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"),
        "producer",
        "How record batches are compressed on disk. `producer` keeps the compression that the producer chose; "
        "otherwise the leader compresses all batches with the given codec.",
        "compression.type",
    ),
    ConfigKey(
        BINDING,
        "string",
        topic_id,
        "",
        "Makes a topic `T.delayed` or `T.ladder` keep the delayed records of the topic T, whose id this is. "
        "`klamm queues setup` sets it. It needs Write on T, and cannot be removed.",
        "",
    ),
    number_key(
        "delete.retention.ms",
        "long",
        0,
        86_400_000,
        "log.cleaner.delete.retention.ms",
        "How long compaction keeps a record without a value (a tombstone), counted from the first time it is "
        "compacted. A consumer that reads the topic from the start must finish within this time to see every deletion.",
    ),
    ConfigKey(
        DEAD_LETTER_ENABLE,
        "boolean",
        boolean,
        "false",
        "Whether share groups may use the topic as their dead-letter topic.",
        "",
    ),
    number_key(
        "file.delete.delay.ms",
        "long",
        0,
        60_000,
        "log.segment.delete.delay.ms",
        "How long a segment file stays on disk after it was deleted from the log.",
    ),
    number_key(
        "flush.messages",
        "long",
        1,
        LONG_MAX,
        "log.flush.interval.messages",
        "Flush the log to disk (fsync) after this many new records. By default there is no limit: the operating system "
        "decides when to write, and replication protects the records.",
    ),
    number_key(
        "flush.ms",
        "long",
        0,
        LONG_MAX,
        "log.flush.interval.ms",
        "Flush the log to disk (fsync) when a record has waited for this long. By default there is no limit: the "
        "operating system decides when to write, and replication protects the records.",
    ),
    ConfigKey(
        "follower.replication.throttled.replicas",
        "list",
        throttled_replicas,
        "",
        "The replicas to which follower.replication.throttled.rate applies while they are not in sync: `*` for all, or "
        "a list of partition and broker, such as `0:1,1:2`.",
        "",
        THROTTLED_REPLICAS_LENGTH_MAX,
    ),
    number_key(
        "index.interval.bytes",
        "int",
        0,
        4096,
        "log.index.interval.bytes",
        "The number of bytes of log between two entries of the offset index.",
    ),
    ConfigKey(
        COPY_OF,
        "string",
        printable,
        "",
        "Makes the topic a read-only copy of the source that this names, without retention. `klamm migrate copy` sets "
        "it when it creates a topic, and `klamm restore` while it fills one. Otherwise it can only be removed, as "
        "`klamm migrate promote` does.",
        "",
    ),
    ConfigKey(
        "leader.replication.throttled.replicas",
        "list",
        throttled_replicas,
        "",
        "The leaders to which leader.replication.throttled.rate applies when they send to replicas that are not in "
        "sync: `*` for all, or a list of partition and broker, such as `0:1,1:2`.",
        "",
        THROTTLED_REPLICAS_LENGTH_MAX,
    ),
    number_key(
        "local.retention.bytes",
        "long",
        _AS_RETENTION,
        _AS_RETENTION,
        "log.local.retention.bytes",
        "In a tiered topic, the size of a partition above which the disks drop segments that the bucket has. -2 means "
        "the same as retention.bytes, and -1 no limit.",
    ),
    number_key(
        "local.retention.ms",
        "long",
        _AS_RETENTION,
        _AS_RETENTION,
        "log.local.retention.ms",
        "In a tiered topic, how long the disks keep records that the bucket has. -2 means the same as retention.ms, "
        "and -1 no limit.",
    ),
    number_key(
        "max.compaction.lag.ms",
        "long",
        1,
        LONG_MAX,
        "log.cleaner.max.compaction.lag.ms",
        "The longest time that a record waits for compaction, even if min.cleanable.dirty.ratio is not reached.",
    ),
    number_key(
        "max.decompressed.message.bytes",
        "int",
        1,
        NO_DECOMPRESSED_LIMIT,
        "max.decompressed.message.bytes",
        "The largest record that the topic accepts in a compressed batch, measured without the compression. Records "
        "that are stored already are not affected.",
    ),
    number_key(
        "max.message.bytes",
        "int",
        0,
        1024 * 1024 + 12,
        "message.max.bytes",
        "The largest record batch (after compression) that the topic accepts. Values above 128 MiB count as 128 MiB.",
    ),
    number_key(
        "message.timestamp.after.max.ms",
        "long",
        0,
        3_600_000,  # Kafka's since 4.0 (KIP-1030): a date from the far future would hold retention up
        "log.message.timestamp.after.max.ms",
        "How far a record's timestamp may be ahead of the broker's clock. Records beyond that are refused. It does not "
        "apply with message.timestamp.type=LogAppendTime.",
    ),
    number_key(
        "message.timestamp.before.max.ms",
        "long",
        0,
        LONG_MAX,
        "log.message.timestamp.before.max.ms",
        "How far a record's timestamp may be behind the broker's clock. Records beyond that are refused. It does not "
        "apply with message.timestamp.type=LogAppendTime.",
    ),
    ConfigKey(
        "message.timestamp.type",
        "string",
        choice("CreateTime", "LogAppendTime"),
        "CreateTime",
        "What a record's timestamp means: the time at which the producer created it (`CreateTime`), or the time at "
        "which the broker appended it (`LogAppendTime`).",
        "log.message.timestamp.type",
    ),
    ConfigKey(
        "min.cleanable.dirty.ratio",
        "double",
        ratio,
        "0.5",
        "The share of a log, from 0 to 1, that must be new since the last compaction before the log is compacted "
        "again.",
        "log.cleaner.min.cleanable.ratio",
    ),
    number_key(
        "min.compaction.lag.ms",
        "long",
        0,
        0,
        "log.cleaner.min.compaction.lag.ms",
        "The shortest time that a record stays in the log before it may be compacted.",
    ),
    number_key(
        "min.insync.replicas",
        "int",
        1,
        None,
        "min.insync.replicas",
        "How many replicas must be in sync for a write with acks=all to succeed, and for new records to become visible "
        "to consumers. Default: 2 if the replication factor is 3 or more, otherwise 1.",
    ),
    number_key(
        "remote.copy.lag.bytes",
        "long",
        -1,
        -1,
        "log.remote.copy.lag.bytes",
        "Ends the wait of remote.copy.lag.ms early, when this many bytes are waiting. -1 means the local retention.",
    ),
    number_key(
        "remote.copy.lag.ms",
        "long",
        -1,
        0,
        "log.remote.copy.lag.ms",
        "How long the records of a tiered topic wait for their upload. -1 means the local retention.",
    ),
    ConfigKey(
        "remote.log.copy.disable",
        "boolean",
        boolean,
        "false",
        "Whether new records stay out of the bucket. A tiered topic keeps the history that it has there.",
        "",
    ),
    ConfigKey(
        "remote.log.delete.on.disable",
        "boolean",
        boolean,
        "false",
        "Whether remote.storage.enable may be turned off, which deletes the records that only the bucket has.",
        "",
    ),
    ConfigKey(
        REMOTE_STORAGE_ENABLE,
        "boolean",
        boolean,
        "false",
        "Whether the topic is tiered: its disks keep only the local retention, and older records are read from the "
        "bucket. The brokers need remote.log.storage.url.",
        "",
    ),
    number_key(
        "retention.bytes",
        "long",
        -1,
        -1,
        "log.retention.bytes",
        "The size of a partition above which its oldest segments are deleted; -1 means no limit.",
    ),
    number_key(
        "retention.ms",
        "long",
        -1,
        7 * 24 * 3600 * 1000,
        "log.retention.ms",
        "How long records are kept before their segment is deleted; -1 means no limit.",
    ),
    number_key(
        "segment.bytes",
        "int",
        14,
        SEGMENT_BYTES,
        "log.segment.bytes",
        "The largest size of a segment file. Retention and compaction work on whole segments. With the default, a "
        "tiered topic has segments of 64 MiB.",
    ),
    number_key(
        "segment.index.bytes",
        "int",
        8,
        10 * 1024 * 1024,
        "log.index.size.max.bytes",
        "The largest size of a segment's offset index. When the index is full, a new segment starts.",
    ),
    number_key(
        "segment.ms",
        "long",
        1,
        7 * 24 * 3600 * 1000,
        "log.roll.ms",
        "The time after which a new segment starts even if the current one is not full, so that retention can delete "
        "or compact old records.",
    ),
    ConfigKey(
        "unclean.leader.election.enable",
        "boolean",
        boolean,
        "false",
        "Whether a replica that is not in sync may become leader when no in-sync one is left. Acknowledged records can "
        "be lost.",
        "unclean.leader.election.enable",
    ),
)

TOPIC_CONFIG_KEYS: Final[Mapping[str, ConfigKey]] = {key.name: key for key in (*_DEFINITIONS, *TUNING_KEYS)}

CLUSTER_CONFIG_KEYS: Final[Mapping[str, ConfigKey]] = {
    **{
        key.broker_synonym: ConfigKey(
            key.broker_synonym,
            key.type,
            key.parse,
            key.default,
            f"The default of {key.name} for all topics. {key.documentation}",
            "",
        )
        for key in TOPIC_CONFIG_KEYS.values()
        if key.broker_synonym
    },
    "num.partitions": number_key(
        "num.partitions",
        "int",
        1,
        1,
        "",
        "The number of partitions of a new topic that does not specify it.",
        PARTITIONS_PER_TOPIC_MAX,
    ),
    "default.replication.factor": number_key(
        "default.replication.factor",
        "int",
        1,
        None,
        "",
        "The replication factor of a new topic that does not specify it. Default: 3, or the number of brokers if there "
        "are fewer.",
        1_000,
    ),
    **{
        name: number_key(name, "long", 0, LONG_MAX, "", documentation)
        for name, documentation in (
            (
                "leader.replication.throttled.rate",
                "How many bytes per second this broker sends to replicas that are not in sync, of the partitions in "
                "leader.replication.throttled.replicas. What it sends to in-sync replicas of these partitions counts "
                "too, but is never delayed.",
            ),
            (
                "follower.replication.throttled.rate",
                "How many bytes per second this broker copies for its replicas in "
                "follower.replication.throttled.replicas that are not in sync.",
            ),
            (
                "replica.alter.log.dirs.io.max.bytes.per.second",
                "How many bytes per second this broker copies from one of its log directories to another.",
            ),
        )
    },
}

THROTTLE_KEYS: Final = frozenset(
    {
        "leader.replication.throttled.rate",
        "follower.replication.throttled.rate",
        "leader.replication.throttled.replicas",
        "follower.replication.throttled.replicas",
    }
)
"""Keys that controllers did not know before decision version 5."""

TIERING_KEYS: Final = frozenset(name for name in TOPIC_CONFIG_KEYS if name.startswith(("local.", "remote.")))

CLUSTER_ONLY_KEYS: Final = frozenset(
    {"num.partitions", "default.replication.factor", "min.insync.replicas", "unclean.leader.election.enable"}
)
"""The controllers use these too, so a single broker cannot have its own value."""


@dataclass(frozen=True, slots=True)
class TopicConfig:
    """A topic's settings, resolved and typed. In the two retention settings -1 means "no limit", as users write it."""

    cleanup_policy: str  # "compact", "delete", "compact,delete" or ""
    compression_type: str
    delay_topic_id: str  # not empty in an inbox or a ladder
    delete_retention_ms: int
    errors_deadletterqueue_group_enable: bool
    file_delete_delay_ms: int
    flush_messages: int
    flush_ms: int
    follower_replication_throttled_replicas: str
    index_interval_bytes: int
    klamm_copy_of: str  # not empty in a read-only copy
    leader_replication_throttled_replicas: str
    local_retention_bytes: int
    local_retention_ms: int
    max_compaction_lag_ms: int
    max_decompressed_message_bytes: int
    max_message_bytes: int
    message_timestamp_after_max_ms: int
    message_timestamp_before_max_ms: int
    message_timestamp_type: str
    min_cleanable_dirty_ratio: float
    min_compaction_lag_ms: int
    min_insync_replicas: int | None  # None: not set anywhere; see effective_min_insync_replicas
    remote_copy_lag_bytes: int
    remote_copy_lag_ms: int
    remote_log_copy_disable: bool
    remote_log_delete_on_disable: bool
    remote_storage_enable: bool
    retention_bytes: int
    retention_ms: int
    segment_bytes: int
    segment_index_bytes: int
    segment_ms: int
    unclean_leader_election_enable: bool
    # Derived, because each produced batch asks for them.
    compacted: bool = field(init=False)
    """Compaction keeps only the last record of each key. Every record needs a key then."""
    deleted: bool = field(init=False)
    """Old segments are deleted by age and size."""
    log_append_time: bool = field(init=False)
    """Records get the time at which the broker appends them."""

    def __post_init__(self) -> None:
        object.__setattr__(self, "compacted", "compact" in self.cleanup_policy)
        object.__setattr__(self, "deleted", "delete" in self.cleanup_policy)
        object.__setattr__(self, "log_append_time", self.message_timestamp_type == "LogAppendTime")

    @classmethod
    def resolve(
        cls, overrides: Mapping[str, str] | None = None, cluster_defaults: Mapping[str, str] | None = None
    ) -> TopicConfig:
        """Returns the settings from a topic's own keys, then the cluster-wide defaults (broker-level names), then
        Klamm's.

        A stored value that cannot be read (checked before it was stored) counts as absent.
        """
        return _resolve(tuple((overrides or {}).items()), tuple((cluster_defaults or {}).items()))

    @property
    def tiered(self) -> bool:
        """True if its history is in the bucket. A copy keeps everything on disk until it is promoted."""
        return self.remote_storage_enable and not self.klamm_copy_of

    @property
    def kept_on_disk_ms(self) -> int:
        """The local retention of a tiered topic, otherwise retention.ms."""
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
        """How much the records of a produced batch may come to. It is more if one of the two limits asks for more."""
        asks_for_more = (
            self.max_message_bytes > USUAL_BATCH_BYTES_MAX
            or DECOMPRESSED_BYTES_MAX < self.max_decompressed_message_bytes < NO_DECOMPRESSED_LIMIT
        )
        return RECORD_BATCH_BYTES_MAX if asks_for_more else DECOMPRESSED_BYTES_MAX

    def effective_min_insync_replicas(self, replication_factor: int) -> int:
        """Returns min.insync.replicas for a partition with this many replicas, and at most that many, as in Kafka."""
        if self.min_insync_replicas is None:
            return 2 if replication_factor >= 3 else 1
        return max(1, min(self.min_insync_replicas, replication_factor))


@lru_cache(maxsize=1_000)
def _resolve(overrides: tuple[tuple[str, str], ...], cluster_defaults: tuple[tuple[str, str], ...]) -> TopicConfig:
    """Resolves a topic's settings.

    The result is cached: every decision about a partition asks for it, and topics have few different settings.
    """
    topic = dict(overrides)
    cluster = dict(cluster_defaults)
    values = {key.name.replace(".", "_"): _resolved(key, topic, cluster) for key in _DEFINITIONS}
    if values["remote_storage_enable"] and "cleanup.policy" not in topic:  # a new default must not compact its history
        values["cleanup_policy"] = str(values["cleanup_policy"]).removeprefix("compact").lstrip(",")
    return TopicConfig(**values)  # type: ignore[arg-type]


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


def conflict(overrides: Mapping[str, str]) -> str | None:
    """Returns a message for the user if a topic's own settings contradict one another, otherwise None."""
    config = TopicConfig.resolve(overrides)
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
    near = get_close_matches(shown, names, n=1, cutoff=0.6)
    usual = [name for name in names if name not in TIERING_KEYS]
    help_text = f"did you mean {near[0]}?" if near else f"known keys are {', '.join(usual)}"
    return f"Unknown {scope} configuration {shown!r}: {help_text}"


def topic_name_error(name: str) -> str | None:
    """Returns a message for the user if a topic cannot have this name (Kafka's rules), otherwise None."""
    shown = name if len(name) <= MAX_TOPIC_NAME_LENGTH else name[:40] + "..."
    if not name:
        return "Topic name is illegal, it can't be empty"
    if name in (".", ".."):
        return "Topic name cannot be '.' or '..'"
    if len(name) > MAX_TOPIC_NAME_LENGTH:
        return f"Topic name {shown!r} is {len(name)} characters long; at most {MAX_TOPIC_NAME_LENGTH} are allowed"
    if not _TOPIC_NAME.fullmatch(name):
        return f"Topic name {shown!r} is illegal, only ASCII letters, digits, '.', '_' and '-' are allowed"
    return None


def missing_topic_error(name: str) -> ErrorCode:
    """Returns the error for a missing topic.

    An invalid name has its own error, so that no client waits for such a topic.
    """
    valid = topic_name_error(name) is None
    return ErrorCode.UNKNOWN_TOPIC_OR_PARTITION if valid else ErrorCode.INVALID_TOPIC_EXCEPTION


def collision_key(name: str) -> str:
    """Returns a key that is equal for colliding names: metric names do not tell '.' from '_' (Kafka's rule)."""
    return name.replace(".", "_")


INTERNAL_TOPICS: Final = frozenset({"__consumer_offsets", "__transaction_state"})
"""Topics for the brokers' own use. Metadata marks them as internal, and first use does not create them."""

CLUSTER_METADATA_TOPIC: Final = "__cluster_metadata"
"""Kafka's name for the controllers' log. No topic may have this name."""


def is_internal_topic(name: str) -> bool:
    """Returns True for Kafka's internal topics, and for no other name that begins with two underscores."""
    return name in INTERNAL_TOPICS
