"""Looks for files of a log that somebody has deleted or replaced (rule 40)."""

from ..partition_log import PartitionLog
from ..upkeep.scrub import check_identities


def look_for_wrong_files(log: PartitionLog) -> None:
    """Notes files as damage that were deleted or replaced after the log wrote or read them.

    :raises OSError: the disk failed.
    """
    log.lost_files.check()
    check_identities(log, log.segments.from_offset(log.log_start_offset))
