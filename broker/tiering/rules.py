"""Decides when a partition's records are uploaded, and what retention deletes from a tiered partition. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from ...cluster.topic_config import TopicConfig
from ...proto.bucket_pb2 import RemoteObject
from ...proto.identifiers import Offset
from ..bucket.objects import OBJECT_BYTES, end_of, records_bytes_of
from ..log.retention import SegmentAge, deletable_segments

WAIT_MS_MAX: Final = 3_600_000
"""The longest time that an upload is put off in order to collect more records for its object."""


class Backlog(NamedTuple):
    """The records of a partition that are in none of its objects yet."""

    size_bytes: int
    waited_ms: int
    ends_segment: bool


def is_upload_due(config: TopicConfig, backlog: Backlog) -> bool:
    """Returns True if the backlog should become an object now."""
    wait_ms = WAIT_MS_MAX
    if config.tiered:
        if _is_within_copy_lag(config, backlog):
            return False
        wait_ms = min(wait_ms, config.segment_ms)
        if config.kept_on_disk_ms >= 0:
            wait_ms = min(wait_ms, config.kept_on_disk_ms)
    return backlog.ends_segment or backlog.size_bytes >= OBJECT_BYTES or backlog.waited_ms >= wait_ms


def _is_within_copy_lag(config: TopicConfig, backlog: Backlog) -> bool:
    """Returns True while remote.copy.lag.* delay the upload.

    The delay ends as soon as either the limit of time or the limit of size is reached (KIP-1241).
    """
    lag_ms = config.kept_on_disk_ms if config.remote_copy_lag_ms < 0 else config.remote_copy_lag_ms
    lag_bytes = config.kept_on_disk_bytes if config.remote_copy_lag_bytes < 0 else config.remote_copy_lag_bytes
    if lag_ms < 0 and lag_bytes < 0:
        return False
    is_old_enough = 0 <= lag_ms <= backlog.waited_ms
    is_large_enough = 0 <= lag_bytes <= backlog.size_bytes
    return not (is_old_enough or is_large_enough)


def retained_from(
    config: TopicConfig,
    objects: Sequence[RemoteObject],
    rest_on_disk: Sequence[SegmentAge],
    *,
    now_ms: int | None,
    high_watermark: Offset,
) -> int:
    """Returns the offset below which retention.ms and retention.bytes delete a tiered partition's records, or 0.

    `rest_on_disk` begins where the objects end, so each byte counts once. See `deletable_segments` for `now_ms`.
    """
    parts = [*ages_of(objects), *rest_on_disk]
    count = deletable_segments(
        parts,
        now_ms=now_ms,
        log_start_offset=Offset(0),
        high_watermark=high_watermark,
        retention_ms=config.retention_ms if config.has_retention and config.retention_ms >= 0 else None,
        retention_bytes=config.retention_bytes if config.has_retention and config.retention_bytes >= 0 else None,
    )
    return parts[count - 1].end_offset if count else 0


def ages_of(objects: Sequence[RemoteObject]) -> list[SegmentAge]:
    """Describes objects as segments, so that the same rules of retention apply."""
    return [
        SegmentAge(
            end_offset=Offset(end_of(entry)),
            size_bytes=records_bytes_of(entry),
            max_timestamp_ms=max(block.max_timestamp for block in entry.blocks),
            modified_ms=entry.created_ms,
        )
        for entry in objects
    ]
