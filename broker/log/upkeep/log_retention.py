"""Applies retention to a log. `retention.py` decides which segments have expired.

There are two steps, with a checkpoint between them: `pass_expired_segments` moves the log start, and
`delete_expired_segments` removes the files. After a power failure, a deleted segment may reappear while later ones stay
deleted. Recovery would treat the gap as damage, unless the checkpoint shows that it is below the log start.

Nothing is deleted before the topic's settings are known. If the log start has moved, the caller tells the replica.
"""

import logging
from bisect import bisect_right
from itertools import islice

from ....proto.identifiers import Offset
from ..errors import CorruptFileError
from ..log_table import ReplicaLimits
from ..partition_log import PartitionLog
from .retention import SegmentAge, deletable_segments

logger = logging.getLogger(__name__)


def has_expired_segments(log: PartitionLog, now_ms: int | None, high_watermark: Offset, limits: ReplicaLimits) -> bool:
    """Returns True if retention would delete a segment, provided that it has no unfinished job."""
    return _count_deletable(log, now_ms, high_watermark, limits, finished_below=high_watermark) > 0


def pass_expired_segments(
    log: PartitionLog,
    now_ms: int | None,
    high_watermark: Offset,
    limits: ReplicaLimits,
    finished_below: int = 0,
    *,
    is_urgent: bool = False,
) -> bool:
    """Moves the log start past the expired segments, and returns True if there are any.

    If `now_ms` is None, no segment expires because of its age. In a log that keeps jobs, only those below
    `finished_below` do.

    :param is_urgent: a disk is full, so the high watermark may never move. An expired segment that reaches past it is
        passed up to there.
    """
    count = _count_deletable(log, now_ms, log.log_end_offset if is_urgent else high_watermark, limits, finished_below)
    if count:
        _pass_segments(log, count, now_ms, high_watermark)
    return count > 0


def delete_expired_segments(log: PartitionLog, now_ms: int, high_watermark: Offset, limits: ReplicaLimits) -> int:
    """Deletes the expired segments, and returns how many there were.

    Their files are only renamed here; see `InactiveSegments.take_deleted_files`.

    :raises KafkaStorageError: the disk failed.
    """
    try:
        count = _count_deletable(log, now_ms, high_watermark, limits)
        if not count:
            return 0
        log.storage.check_descriptors(log.segments.active.path)
        if count == len(log.segments):
            log.roller.begin_segment(log.log_end_offset, log.config, now_ms, to_delete=True)
            log.sync()
        _pass_segments(log, count, now_ms, high_watermark)
        log.state.store_log_start(log.log_start_offset)
        if log.config.is_tiered and not (count := _keep_producers(log, count)):
            return 0
        log.inactive_segments.drop(count)
    except (OSError, CorruptFileError) as error:
        raise log.lost_files.error("deleting expired segments failed", error) from error
    logger.info(
        "log_segments_deleted partition=%s count=%d log_start_offset=%d",
        *(log.topic_partition, count, log.log_start_offset),
    )
    return count


def _keep_producers(log: PartitionLog, count: int) -> int:
    """Makes the producers' state durable before the first `count` segments of a tiered log are deleted.

    It syncs the latest intact producer snapshot at the end of one of these segments, and returns how many segments that
    snapshot covers. Only those may be deleted.

    Clients can still read the deleted records from the bucket, so retries of them must still be recognized (rule 17).
    If a power failure has damaged a segment's snapshot, the segment stays until the next one expires.
    """
    snapshots = log.snapshots
    ends = log.segments.ends(log.log_end_offset)
    while count and not snapshots.verify(ends[count - 1]):
        count -= 1
    if count:
        snapshots.sync(ends[count - 1])
    return count


def _count_deletable(
    log: PartitionLog, now_ms: int | None, high_watermark: Offset, limits: ReplicaLimits, finished_below: int = 0
) -> int:
    """Returns how many of the oldest segments have expired. That may be all of them."""
    if not log.config.is_known:
        return 0
    segments = log.segments
    ends = log.segments.ends(log.log_end_offset)
    # Followers, inboxes and ladders delete only segments below the log start. That includes the active segment, because
    # an inbox or a ladder has no retention that would delete it later.
    if not limits.is_leader or log.config.holds_delayed_records:
        count = bisect_right(ends, min(log.log_start_offset, high_watermark))
        return count - (count == len(segments) and not segments.active.size)
    ages = [
        SegmentAge(end, segment.size, segment.largest[0], segment.modified_ms)
        for segment, end in zip(segments, ends, strict=True)
    ]
    if log.config.is_tiered:
        high_watermark = min(high_watermark, max(limits.uploaded_below, log.log_start_offset))
    return deletable_segments(
        ages,
        now_ms=now_ms,
        log_start_offset=log.log_start_offset,
        # Stop before damaged records. Their age is unknown, and the other replicas would adopt this log start and
        # delete their intact copies.
        high_watermark=Offset(min(high_watermark, log.damage.repairable_from())),
        retention_ms=log.config.retention_ms,
        retention_bytes=log.config.retention_bytes,
        finished_below=max(finished_below, log.log_start_offset) if log.config.keeps_jobs else None,
    )


def _pass_segments(log: PartitionLog, count: int, now_ms: int | None, high_watermark: Offset) -> None:
    end = min(log.segments.ends(log.log_end_offset)[count - 1], high_watermark)
    bytes_max = log.config.retention_bytes
    if end > log.log_start_offset:
        is_for_size = (
            bytes_max is not None and sum(segment.size for segment in islice(log.segments, count, None)) >= bytes_max
        )
        if is_for_size or now_ms is None:
            log.state.deleted_regardless_of_age()
        else:
            log.state.deleted_by_age(now_ms)
        log.advance_log_start_to(end)
    log.state.write_log_start(log.log_start_offset)
