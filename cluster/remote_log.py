"""The rules of tiered topics that controllers and brokers share (KIP-405). Pure.

With a bucket, every partition is copied there. Its `RemoteLogRecord` says which offsets the bucket has. In a tiered
topic, the record also decides where the partition starts for clients, and the disks may drop what the bucket has.

The settings follow Kafka's rules, and its messages where tools look for them.
"""

from collections.abc import Iterable, Mapping
from typing import Final

from ..proto.bucket_pb2 import RemoteLogRecord
from .features import METADATA_VERSION
from .topic_config import REMOTE_STORAGE_ENABLE, TopicConfig
from .topic_names import is_internal_topic

SYSTEM_ENABLE: Final = "remote.log.storage.system.enable"
NO_REMOTE_LOG: Final = RemoteLogRecord()
"""Stands for a partition that has no record yet. Like every record in an image, it must not be changed."""


def following(record: RemoteLogRecord) -> RemoteLogRecord:
    """Returns a copy with the next generation."""
    copy = RemoteLogRecord()
    copy.CopyFrom(record)
    copy.generation += 1
    return copy


def starting_at(record: RemoteLogRecord, start_offset: int) -> RemoteLogRecord:
    """Returns the next record, in which the offsets below `start_offset` are deleted."""
    after = following(record)
    after.start_offset = max(record.start_offset, start_offset)
    after.end_offset = max(record.end_offset, start_offset)
    del after.newest[: sum(segment.blocks[-1].end_offset <= start_offset for segment in record.newest)]
    if not after.newest:
        after.size_bytes = 0
    return after


def needs_bucket(configs: Iterable[Mapping[str, str]]) -> bool:
    """Returns True if these settings say that a topic is tiered or a node has a bucket. Every broker then needs it."""
    keys = SYSTEM_ENABLE, REMOTE_STORAGE_ENABLE
    return any(config.get(key, "").strip().lower() == "true" for config in configs for key in keys)


def tiering_error(
    name: str,
    before: Mapping[str, str],
    after: Mapping[str, str],
    defaults: Mapping[str, str],
    level: int = METADATA_VERSION,
) -> str | None:
    """Returns a message for the user if a topic's own settings must not change like this, otherwise None."""
    config = TopicConfig.resolve(after, defaults, level)
    was_on = TopicConfig.resolve(before, level=level).remote_storage_enable
    if not config.remote_storage_enable:
        if was_on and not config.remote_log_delete_on_disable:
            return (
                "It is invalid to disable remote storage without deleting remote data. To keep the data and stop "
                f"copying, set `{REMOTE_STORAGE_ENABLE}=true,remote.log.copy.disable=true`. To delete it, set "
                f"`{REMOTE_STORAGE_ENABLE}=false,remote.log.delete.on.disable=true`."
            )
        return None
    if not was_on and defaults.get(SYSTEM_ENABLE) != "true":
        return (
            "Tiered Storage functionality is disabled in the broker. Give the brokers a bucket with "
            "remote.log.storage.url, or start a local cluster with `klamm up --bucket`."
        )
    if is_internal_topic(name) or config.delay_topic_id:
        return f"{name!r} holds the brokers' own state, so it cannot have {REMOTE_STORAGE_ENABLE}=true"
    untiered = {**after, REMOTE_STORAGE_ENABLE: "false"}
    if (config if was_on else TopicConfig.resolve(untiered, defaults, level)).compacted:
        return "Remote log storage only supports topics with cleanup.policy=delete or an empty cleanup.policy."
    for unit, whole, local, lag in (
        ("ms", config.retention_ms, config.configured_on_disk_ms, config.remote_copy_lag_ms),
        ("bytes", config.retention_bytes, config.kept_on_disk_bytes, config.remote_copy_lag_bytes),
    ):
        if whole >= 0 and not 0 <= local <= whole:
            return f"local.retention.{unit} ({local}) must not be more than retention.{unit} ({whole}), nor -1"
        if config.remote_log_copy_disable and local != whole:
            return f"With remote.log.copy.disable=true, local.retention.{unit} must be -2 or equal retention.{unit}"
        if 0 <= local < lag:
            return f"remote.copy.lag.{unit} ({lag}) must not be more than the local retention ({local})"
    return None
