"""When a partition's records are uploaded, and where retention lets a tiered partition start. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from ...cluster.topic_config import TopicConfig
from ...proto.bucket_pb2 import RemoteObject
from ...proto.identifiers import Offset
from ..bucket.objects import OBJECT_BYTES, end_of, records_bytes_of
from ..log.retention import SegmentAge, deletable_segments

WAIT_MS_MAX: Final = 3_600_000
"""How long records wait for others to share their object."""


class Backlog(NamedTuple):
    """The records of a partition that are in none of its objects yet."""

    size_bytes: int
    waited_ms: int
    ends_segment: bool


def is_upload_due(config: TopicConfig, backlog: Backlog) -> bool:
    wait_ms = WAIT_MS_MAX
    if config.tiered:
        local_ms = config.kept_on_disk_ms
        local_bytes = config.kept_on_disk_bytes
        wait_ms = min(wait_ms, config.segment_ms, wait_ms if local_ms < 0 else local_ms)
        lag_ms = local_ms if config.remote_copy_lag_ms < 0 else config.remote_copy_lag_ms
        lag_bytes = local_bytes if config.remote_copy_lag_bytes < 0 else config.remote_copy_lag_bytes
        # KIP-1241: the first of the two limits ends the lag.
        if max(lag_ms, lag_bytes) >= 0 and not (
            0 <= lag_ms <= backlog.waited_ms or 0 <= lag_bytes <= backlog.size_bytes
        ):
            return False
    return backlog.ends_segment or backlog.size_bytes >= OBJECT_BYTES or backlog.waited_ms >= wait_ms


def retained_from(
    config: TopicConfig,
    objects: Sequence[RemoteObject],
    rest_on_disk: Sequence[SegmentAge],
    *,
    now_ms: int | None,
    high_watermark: Offset,
) -> int:
    """Returns the offset below which retention.ms and retention.bytes delete a tiered partition, or 0.

    `rest_on_disk` begins where the objects end, so each byte counts once. See `deletable_segments` for `now_ms`.
    """
    parts = [*ages_of(objects), *rest_on_disk]
    count = deletable_segments(
        parts,
        now_ms=now_ms,
        log_start_offset=Offset(0),
        high_watermark=high_watermark,
        retention_ms=config.retention_ms if config.deleted and config.retention_ms >= 0 else None,
        retention_bytes=config.retention_bytes if config.deleted and config.retention_bytes >= 0 else None,
    )
    return parts[count - 1].end_offset if count else 0


def ages_of(objects: Sequence[RemoteObject]) -> list[SegmentAge]:
    """Describes objects as segments, so that the same rules of retention apply."""
    return [
        SegmentAge(
            Offset(end_of(entry)),
            records_bytes_of(entry),
            max(block.max_timestamp for block in entry.blocks),
            entry.created_ms,
        )
        for entry in objects
    ]
