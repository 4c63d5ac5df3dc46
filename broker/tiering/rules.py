"""Decides when a partition's records are uploaded, and which objects are merged. Pure."""

from collections.abc import Sequence
from itertools import groupby
from typing import Final, NamedTuple

from ...cluster.topic_config import TopicConfig
from ...proto.bucket_pb2 import RemoteObject
from ...proto.identifiers import Offset
from ..bucket.objects import BLOCKS_MAX, OBJECT_BYTES, end_of, records_bytes_of
from ..log.segments.segment_age import SegmentAge

WAIT_MS_MAX: Final = 3_600_000
"""The longest time that an upload is put off in order to collect more records for its object."""
MERGED_BYTES_MAX: Final = 128 << 10
"""The most bytes of records in a merged object. An upload of more than half of this is never uploaded again."""
MERGE_PERIOD_MS_MAX: Final = 7 * 86_400_000
"""Time is divided into periods of at most this length, and only objects of the current period are merged."""
_MERGED_OBJECTS_MAX: Final = 16
"""The most objects that one upload replaces. It must download each of them."""
_RETENTION_PARTS: Final = 10
"""Retention deletes whole objects, so a merged object holds at most one of this many parts of what is retained."""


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
    lag_ms = config.configured_on_disk_ms if config.remote_copy_lag_ms < 0 else config.remote_copy_lag_ms
    lag_bytes = config.kept_on_disk_bytes if config.remote_copy_lag_bytes < 0 else config.remote_copy_lag_bytes
    if lag_ms < 0 and lag_bytes < 0:
        return False
    is_old_enough = 0 <= lag_ms <= backlog.waited_ms
    is_large_enough = 0 <= lag_bytes <= backlog.size_bytes
    return not (is_old_enough or is_large_enough)


def objects_to_merge(
    config: TopicConfig, objects: Sequence[RemoteObject], new: RemoteObject, *, from_offset: int
) -> list[RemoteObject]:
    """Returns the last of `objects` that should become one object with `new`, which follows them (rule B15).

    It takes as many as possible, provided that the result is at least twice as large as each of them. That limits how
    often a byte is uploaded again. Objects that begin below `from_offset` are left alone.
    """
    bytes_max = min(MERGED_BYTES_MAX, config.segment_bytes)
    period_ms = MERGE_PERIOD_MS_MAX
    if config.has_retention and config.retention_bytes >= 0:
        bytes_max = min(bytes_max, config.retention_bytes // _RETENTION_PARTS)
    if config.has_retention and config.retention_ms >= 0:
        period_ms = min(period_ms, max(config.retention_ms // _RETENTION_PARTS, 1))

    for count in range(min(len(objects), _MERGED_OBJECTS_MAX), 0, -1):
        replaced = list(objects[-count:])
        sizes = [records_bytes_of(entry) for entry in replaced]
        merged_bytes = sum(sizes) + records_bytes_of(new)
        if not 2 * max(sizes) <= merged_bytes <= bytes_max or replaced[0].base_offset < from_offset:
            continue
        # A merged object has the time of its last upload. With fixed periods, that also tells when its first one was.
        periods = {entry.created_ms // period_ms for entry in (*replaced, new)}
        epochs = groupby(block.leader_epoch for entry in (*replaced, new) for block in entry.blocks)
        if len(periods) == 1 and len(list(epochs)) <= BLOCKS_MAX:
            return replaced
    return []


def still_mergeable(objects: Sequence[RemoteObject]) -> list[RemoteObject]:
    """Returns the last of `objects` that later uploads may replace, whatever the topic's settings are by then."""
    mergeable = []
    total_bytes = 0
    for entry in reversed(objects):
        total_bytes += records_bytes_of(entry)
        age_ms = objects[-1].created_ms - entry.created_ms
        if total_bytes > MERGED_BYTES_MAX or age_ms >= MERGE_PERIOD_MS_MAX:
            break
        mergeable.append(entry)
    return mergeable[::-1]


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
