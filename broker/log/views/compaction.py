"""What compaction has done to a log, as far as replicas and copies must know it (rule 41)."""

from typing import NamedTuple

from ....proto.identifiers import LeaderEpoch, Offset
from ..partition_log import PartitionLog


class CompactionMarks(NamedTuple):
    """`storage/log_state.py` describes the fields that are stored."""

    cleaned_to: Offset  # compaction has processed everything below it
    cleaned_by: Offset
    cleaned_by_epoch: LeaderEpoch
    removed_below: int
    copied_clean_below: int
    clean_below: int  # the log has no record that a tombstone or an abort marker below this offset deletes
    is_given_up: bool  # compaction skips the log until the next start

    @property
    def compacted_below(self) -> Offset:
        """Records may be missing because later ones below this offset have replaced them.

        That does not mean that any is missing. A follower does not know the exact offset: it takes the end of the chunk
        in which it finds a gap, and the last records of that need not be committed.
        """
        return max(self.cleaned_to, self.cleaned_by)


def compaction_marks(log: PartitionLog) -> CompactionMarks:
    """Returns the marks as they are now."""
    state = log.state
    cleaned_to = log.compaction.cleaned_to
    copied = 0 if state.has_stale_segments else min(state.copied_clean_below, state.cleaned_by)
    return CompactionMarks(
        cleaned_to,
        state.cleaned_by,
        state.cleaned_by_epoch,
        state.removed_below,
        state.copied_clean_below,
        max(cleaned_to, copied, log.log_start_offset),
        log.compaction.uncleanable is not None,
    )


def compacted_end(log: PartitionLog) -> tuple[Offset, int]:
    """Returns `cleaned_by` for a copy of this log, with its leader epoch. An unclean election may have lowered it."""
    offset = min(compaction_marks(log).compacted_below, log.log_end_offset)
    return offset, log.epoch_for_offset(offset - 1) or 0


def take_removal_marks(log: PartitionLog, removed_below: int, copied_clean_below: int) -> None:
    """Writes the marks that a leader has sent. The next append waits until they are on the disk.

    :raises KafkaStorageError: the disk failed.
    """
    try:
        log.state.set_removal_marks(removed_below, copied_clean_below, is_deferred=True)
    except OSError as error:
        raise log.lost_files.error("cannot write the removal marks", error) from error


def limit_removal_marks(log: PartitionLog) -> None:
    """Lowers the marks to the log end, because the offsets from there on will be given to new records.

    :raises KafkaStorageError: the disk failed.
    """
    try:
        log.state.limit_removal_marks(log.log_end_offset)
    except OSError as error:
        raise log.lost_files.error("cannot write the removal marks", error) from error
