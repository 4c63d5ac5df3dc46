"""The settings of a broker's bucket."""

from __future__ import annotations

from dataclasses import dataclass

from ...cluster.settings.node_config import parse_int, parse_text
from ...cluster.settings.setting import setting


@dataclass(frozen=True, slots=True)
class BucketConfig:
    """A broker has a bucket if `url` is set."""

    url: str | None = setting(
        "remote.log.storage.url", None, parse_text, "The bucket that keeps a copy of all topics: `file:///path`."
    )
    task_interval_ms: int = setting(
        "remote.log.manager.task.interval.ms",
        1_000,
        parse_int(minimum=1),
        "How often the broker looks for records that it must upload.",
    )
    backup_interval_ms: int = setting(
        "remote.log.backup.interval.ms",
        10_000,
        parse_int(minimum=100),
        "How often the cluster puts its newest records and metadata into the bucket. A restore loses about this much.",
    )
    backup_retention_ms: int = setting(
        "remote.log.backup.retention.ms",
        86_400_000,
        parse_int(minimum=0),
        "How far `klamm restore --at` can go back. Deleted records stay in the bucket for this long.",
    )
