"""Deletes the segments below the start of a log, on leaders and followers alike. It never moves the start.

There are two steps, with a checkpoint between them: `prepare_deletion` writes the log start, and `delete_segments`
removes the files. After a power failure, a deleted segment may reappear while later ones stay deleted. Recovery would
treat the gap as damage, unless the checkpoint shows that it is below the log start.

Nothing is deleted before the topic's settings are known.
"""

import logging
from bisect import bisect_right

from ....proto.identifiers import Offset
from ..errors import CorruptFileError
from ..partition_log import PartitionLog

logger = logging.getLogger(__name__)


def prepare_deletion(log: PartitionLog) -> bool:
    """Returns True if there are segments below the log start. It then writes the start, without waiting for the disk.

    :raises OSError: the disk failed.
    """
    if not _count_below(log, log.log_start_offset):
        return False
    log.start.write()
    return True


def delete_segments(log: PartitionLog, checkpointed_start: Offset, now_ms: int) -> int:
    """Deletes the segments below a log start that the checkpoints have, and returns how many there were.

    Their files are only renamed here; see `InactiveSegments.take_deleted_files`.

    :raises KafkaStorageError: the disk failed.
    """
    try:
        count = _count_below(log, min(checkpointed_start, log.log_start_offset))
        if not count:
            return 0
        log.storage.check_descriptors(log.segments.active.path)
        if count == len(log.segments):
            log.roller.begin_segment(log.log_end_offset, log.config, now_ms, to_delete=True)
            log.sync()
        log.start.store()
        if log.config.keeps_old_producers and not (count := _keep_producers(log, count)):
            return 0
        log.inactive_segments.drop(count)
    except (OSError, CorruptFileError) as error:
        raise log.lost_files.error("deleting segments failed", error) from error
    logger.info(
        "log_segments_deleted partition=%s count=%d log_start_offset=%d",
        *(log.topic_partition, count, log.log_start_offset),
    )
    return count


def _count_below(log: PartitionLog, offset: Offset) -> int:
    """Returns how many segments end at or below `offset`. That includes the active one, unless it is empty."""
    if not log.config.is_known:
        return 0
    segments = log.segments
    count = bisect_right(segments.ends(log.log_end_offset), offset)
    return count - (count == len(segments) and not segments.active.size)


def _keep_producers(log: PartitionLog, count: int) -> int:
    """Makes the producers' state durable before the first `count` segments are deleted.

    It syncs the latest intact producer snapshot at the end of one of these segments, and returns how many segments that
    snapshot covers. Only those may be deleted.

    If a power failure has damaged a segment's snapshot, the segment stays until the next one is deleted.
    """
    snapshots = log.derived.snapshots
    ends = log.segments.ends(log.log_end_offset)
    while count and not snapshots.verify(ends[count - 1]):
        count -= 1
    if count:
        snapshots.sync(ends[count - 1])
    return count
