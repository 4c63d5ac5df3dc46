"""Compares the logs that a start has loaded with what the checkpoints say of them (rules 19 and 40)."""

import logging
from collections.abc import Mapping
from typing import NamedTuple

from ....proto.identifiers import Offset, TopicId, TopicPartition
from ..checkpoints.offset_checkpoints import CheckpointedOffsets
from ..formats.epoch_cache import EpochEntry
from ..log_table import LogTable
from ..partition_log import PartitionLog
from ..recovery.log_files import placeholder_id

logger = logging.getLogger(__name__)


class ShortLog(NamedTuple):
    """A log that may lack records which it had before the start."""

    reason: str  # a clause about the log
    topic_id: TopicId | None  # None: unknown
    missing_up_to: Offset = Offset(0)  # see `PartitionLog.missing_up_to`
    drops_records: bool = False  # records are gone that may have been committed, whatever the checkpoint says
    is_end_unknown: bool = False  # records are gone, and no checkpoint tells how many of them were committed
    latest_epoch: EpochEntry | None = None  # as the folder's checkpoint knew it

    def kept(self, log: PartitionLog) -> ShortLog:
        """Returns what is left of this if the log stays, because it has got its lost topic id back."""
        missing_up_to = self.missing_up_to if self.missing_up_to > log.log_end_offset else Offset(0)
        if log.shortening is None:
            return ShortLog(self.reason, log.topic_id, missing_up_to, latest_epoch=self.latest_epoch)
        drops_records = log.shortening.drops_records
        is_end_unknown = drops_records and self.is_end_unknown
        return ShortLog(
            log.shortening.reason, log.topic_id, missing_up_to, drops_records, is_end_unknown, self.latest_epoch
        )


def find_short_logs(
    logs: LogTable, known: CheckpointedOffsets, set_aside: Mapping[TopicPartition, str], *, clean: bool
) -> dict[TopicPartition, ShortLog]:
    """Finds the logs that hold less than the checkpoints promise.

    If this finds any, the last stop counts as unclean. Then the controller elects this broker only after it has
    compared the logs. `set_aside` has the logs whose folders the start has set aside, and why.
    """
    short_logs = {}
    unusable = dict(set_aside)
    for log in logs.values():
        if log.topic_id == placeholder_id(log.topic_partition.topic):  # lost, until `ShortLog.kept`
            unusable[log.topic_partition] = "its folder had lost its topic id"
        elif (short := _compare(log, known, clean=clean)) is not None:
            short_logs[log.topic_partition] = short
    for name, recovery_point in known.recovery_points.items():
        key = logs.key_of(name)
        facts = known.facts.get(name)
        if key is not None and (facts is None or facts.topic_id == key.topic_id):
            continue
        committed = known.committed(name)
        if recovery_point or committed or not clean:  # closing syncs no empty log, so a power failure may take it
            short_logs[name] = ShortLog("its folder is missing", None if facts is None else facts.topic_id, committed)
    for name, reason in unusable.items():
        is_end_unknown = name not in known.high_watermarks
        short_logs[name] = ShortLog(
            reason, None, known.committed(name), drops_records=True, is_end_unknown=is_end_unknown
        )
    for name, short in short_logs.items():
        logger.warning("log_may_be_short partition=%s reason=%s", name, short.reason)
        if (facts := known.facts.get(name)) is not None:
            short_logs[name] = short._replace(latest_epoch=facts.latest_epoch)
    return short_logs


def dropped_offsets(log: PartitionLog) -> range:
    """Returns the offsets that this start has truncated, and reports as a loss."""
    return range(0) if log.shortening is None else log.shortening.dropped


def certain_end_offset(log: PartitionLog, known: CheckpointedOffsets) -> Offset:
    """Returns up to where the checkpoint's high watermark applies to this log. A leader must confirm what follows."""
    uncertain_from = None if log.shortening is None else log.shortening.uncertain_from
    limits = (log.log_end_offset, uncertain_from, _diverging_offset(log, known))
    return Offset(min(limit for limit in limits if limit is not None))


def _diverging_offset(log: PartitionLog, known: CheckpointedOffsets) -> Offset | None:
    """Returns from where the log has older records than the checkpoint knows as committed, or None.

    This shows an old copy of the log's folder, whose end was truncated and replaced after the copy was made.
    """
    name = log.topic_partition
    facts = known.facts.get(name)
    own_epoch = log.derived.epoch_cache.latest_epoch
    if facts is None or facts.latest_epoch is None or own_epoch is None:
        return None
    epoch, start_offset = facts.latest_epoch
    if own_epoch < epoch and start_offset < min(log.log_end_offset, known.committed(name)):
        return start_offset
    return None


def _compare(log: PartitionLog, known: CheckpointedOffsets, *, clean: bool) -> ShortLog | None:
    name = log.topic_partition
    end = log.log_end_offset
    shortening = log.shortening
    if not known.is_about(name, log.topic_id):
        return (
            None
            if shortening is None
            else ShortLog(shortening.reason, log.topic_id, Offset(0), shortening.drops_records)
        )
    committed = known.committed(name)
    missing_up_to = committed if committed > end else Offset(0)
    if shortening is not None:
        return ShortLog(shortening.reason, log.topic_id, missing_up_to, shortening.drops_records)
    recovery_point = known.recovery_points.get(name)
    was = max(committed, recovery_point or 0)
    if end < was or (clean and recovery_point is not None and end != recovery_point):
        return ShortLog(f"it ends at offset {end}, and its checkpoint says {was}", log.topic_id, missing_up_to)
    if (offset := _diverging_offset(log, known)) is not None:
        return ShortLog(f"its records from offset {offset} on are older than its checkpoint says", log.topic_id)
    if log.state.has_stale_segments:
        return ShortLog("it has segments from before a compaction", log.topic_id)
    if log.state.is_in_doubt:
        return ShortLog("only its segments were left", log.topic_id)
    return None


def take_shortage(log: PartitionLog, short_logs: Mapping[TopicPartition, ShortLog]) -> None:
    """Tells a log of the records that it lacks, or that the log whose place it takes had."""
    short = short_logs.get(log.topic_partition)
    if short is not None and short.topic_id in (None, log.topic_id):
        log.checkpointed.records_missing(short.missing_up_to, short.latest_epoch)
