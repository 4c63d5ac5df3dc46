"""What compaction has done to a log, as far as replicas and copies must know it (rule 41)."""

from typing import NamedTuple

from ....proto.identifiers import LeaderEpoch, Offset


class CompactionMarks(NamedTuple):
    """`log_state.py` describes the fields that are stored."""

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
