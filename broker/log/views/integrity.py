"""Whether a log is intact (rule 39), and whether it is the log that its folder should hold (rule 40)."""

from ....proto.identifiers import Offset
from ....proto.records.batch import Buffer
from ..partition_log import PartitionLog
from ..segments.segment_scan import DamagedRange
from ..upkeep.scrub import check_identities


def is_damaged(log: PartitionLog) -> bool:
    """Returns True if a repair has anything to do."""
    return bool(log.damage)


def may_be_damaged(log: PartitionLog) -> bool:
    """Returns False if the log has no damage, not even below its start. This is cheaper than `is_damaged`."""
    return log.damage.any


def damaged_ranges(log: PartitionLog) -> tuple[DamagedRange, ...]:
    """Returns the ranges that reach past the log start, in order."""
    return log.damage.ranges


def unrepairable_ranges(log: PartitionLog) -> frozenset[DamagedRange]:
    """Returns the ranges that every other replica has said it lacks."""
    return log.damage.unrepairable


def damage_at(log: PartitionLog, offset: int) -> DamagedRange | None:
    """Returns the range that holds `offset`."""
    return log.damage.at(offset)


def repairable_from(log: PartitionLog) -> int:
    """Returns the first offset that waits for a repair; a very large one if there is none."""
    return log.damage.repairable_from()


def lacks_producer_state(log: PartitionLog) -> bool:
    """Returns True if a repair must rebuild the state of the producers, or the aborted transactions."""
    return log.damage.lacks_state


def check_outcomes(log: PartitionLog, records: Buffer) -> None:
    """Checks that these records of the log can be served to a read_committed consumer.

    :raises LogCorruptError: it is unknown whether a transaction in `records` was aborted.
    """
    if log.damage.any:
        log.damage.check_outcomes(records)


def look_for_wrong_files(log: PartitionLog) -> None:
    """Notes files as damage that were deleted or replaced after the log wrote or read them.

    :raises OSError: the disk failed.
    """
    log.lost_files.check()
    check_identities(log, log.segments.from_offset(log.log_start_offset))


def is_offline(log: PartitionLog) -> bool:
    """Returns True if the log's directory has failed (rule 46)."""
    return log.storage.is_offline


def is_in_doubt(log: PartitionLog) -> bool:
    """Returns True if this log may lead only if no other can, and must be compared with its leader's as a follower."""
    return log.state.is_in_doubt


def has_stale_segments(log: PartitionLog) -> bool:
    """Returns True if the reason for the doubt is that old files were copied over the log."""
    return log.state.has_stale_segments


def clear_doubt(log: PartitionLog) -> None:
    """Clears the doubt about a log that was elected, or found to match its leader's."""
    log.state.clear_doubt()


def missing_up_to(log: PartitionLog) -> Offset:
    """Returns the end of the committed records that the start has found the log to lack, or 0."""
    return log.checkpointed.missing_up_to


def stop_missing_records(log: PartitionLog) -> None:
    """Notes that those records are back, or are lost for good."""
    log.checkpointed.records_missing(Offset(0), None)
