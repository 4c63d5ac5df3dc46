"""Retention for a log without a replica: what the loop and the housekeeping do, without their tasks."""

from harness.log_builder import NOW_MS
from klamm.broker.log.partition_log import PartitionLog
from klamm.broker.log.upkeep.deleted_segments import delete_segments
from klamm.broker.replication.retention.holds import holds_of_log
from klamm.broker.replication.retention.rule import Limits, new_start
from klamm.proto.identifiers import Offset

A_WEEK = Limits(retention_ms=7 * 86_400_000)


def expire(log: PartitionLog, now_ms: int, high_watermark: int, limits: Limits = A_WEEK) -> bool:
    """Moves the log start past the expired segments. Returns True if it has moved."""
    holds = holds_of_log(log, Offset(high_watermark))
    start = new_start(log.segment_ages(), limits, holds, start_offset=log.log_start_offset, now_ms=now_ms)
    return start.offset > log.log_start_offset and log.delete_below(start.offset, due_ms=start.due_ms)


def delete_below_start(log: PartitionLog, now_ms: int = NOW_MS) -> int:
    """Deletes the segments below the log start, and returns how many."""
    return delete_segments(log, log.log_start_offset, now_ms)


def apply_retention(log: PartitionLog, now_ms: int, high_watermark: int, limits: Limits = A_WEEK) -> int:
    """Does both, and returns how many segments were deleted."""
    expire(log, now_ms, high_watermark, limits)
    return delete_below_start(log, now_ms)
