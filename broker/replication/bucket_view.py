"""What one replica knows about its partition's records in the bucket, and how they relate to its own log.

In a tiered topic, the bucket counts as a replica: an offset that it has must never be given to another record. This
module only answers questions. `tiering/` uploads the records, and `bucket/history.py` reads them.
"""

from typing import TYPE_CHECKING, Final

from ...cluster.remote_log import NO_REMOTE_LOG
from ...proto.bucket_pb2 import RemoteLogRecord
from ...proto.identifiers import LeaderEpoch, Offset
from ..bucket.objects import Block
from ..log.partition_log import PartitionLog

if TYPE_CHECKING:
    from ..bucket.history import History


class BucketView:
    """Every `Partition` has one. If the broker has no bucket, it describes an empty one."""

    def __init__(self, log: PartitionLog) -> None:
        self._log: Final = log
        self.record: RemoteLogRecord = NO_REMOTE_LOG
        """What the bucket has, according to the metadata."""
        self.tiered_start: Offset | None = None
        """The first offset that clients can read, or None if the partition is not tiered."""
        self.uploaded_below = Offset(0)
        """The end of the records that the bucket has, or 0 if the partition is not tiered."""
        self.history: History | None = None
        """Reads records from the bucket. None if this broker has no bucket."""
        self.write_refusal = ""
        """Why clients may not append: the bucket has records that this leader lacks. Otherwise it is empty."""

    def refuse_writes(self, reason: str) -> None:
        """Refuses the appends of clients with this reason; "" accepts them again."""
        self.write_refusal = reason

    def attach(self, history: History) -> None:
        """Lets this replica read from the bucket."""
        self.history = history

    def update(self, record: RemoteLogRecord) -> None:
        """Applies new metadata. Call it before `Partition.lead` gets the same metadata."""
        self.record = record
        self.tiered_start = Offset(record.start_offset) if record.is_tiered else None
        self.uploaded_below = Offset(record.end_offset if record.is_tiered else 0)

    @property
    def follower_start(self) -> Offset:
        """The offset at which a new replica begins to copy.

        That is where the bucket ends, unless this log starts later: recovered metadata may lack the latest uploads.
        """
        uploaded_below = self.uploaded_below if self.record.newest else 0
        return Offset(max(uploaded_below, self._log.log_start_offset))

    def end_of_forgotten_epoch(self, epoch: LeaderEpoch) -> tuple[LeaderEpoch | None, Offset] | None:
        """Looks up the end of an epoch that is older than the log. Returns None if the log must answer instead."""
        earliest = self._log.earliest_epoch
        if self.history is None or self.tiered_start is None or earliest is None or epoch >= earliest:
            return None
        return self.history.end_offset_for_epoch(epoch)

    # --- whether the log continues the bucket ----------------------------------------------------------------

    @property
    def is_continued(self) -> bool:
        """True unless the log has lost records that the bucket has, as after a power failure or an unclean election."""
        last_epoch = self._last_epoch()
        if last_epoch is None:
            return self.record.end_offset <= self._log.log_end_offset
        return self.log_continues(self.record.end_offset, last_epoch)

    def log_continues(self, end_offset: int, leader_epoch: int) -> bool:
        """Returns True unless the log is known to lack the batch of this epoch that ends at `end_offset`."""
        if self._has_older_epoch_at(end_offset, leader_epoch):
            return False
        epoch_in_log = self._log.epoch_for_offset(end_offset - 1)
        return end_offset <= self._log.log_end_offset and epoch_in_log in (None, leader_epoch)

    def overrules_log(self) -> bool:
        """Returns True if a new leader must empty its log, and start again where the bucket ends."""
        if self.tiered_start is None or self.is_continued:
            return False
        log = self._log
        end_offset = self.record.end_offset
        if end_offset > log.log_end_offset:
            return True
        # Only the epochs differ. That proves nothing if the batch is damaged, because its epoch is then a guess.
        if log.damage_at(end_offset - 1):
            return False
        if end_offset > log.compaction_marks.compacted_below:
            return True
        # The gaps that compaction leaves can make an epoch seem newer than it was, but never older.
        last_epoch = self._last_epoch()
        return last_epoch is not None and self._has_older_epoch_at(end_offset, last_epoch)

    def _last_epoch(self) -> int | None:
        """Returns the leader epoch of the last batch in the bucket, or None if it has no batches."""
        newest = self.record.newest
        return newest[-1].blocks[-1].leader_epoch if newest else None

    def _has_older_epoch_at(self, offset: int, leader_epoch: int) -> bool:
        """Returns True if the log is known to have an older epoch at `offset`, or at its start if that is later.

        Epochs never fall within one history, so that shows a fork even if the log has dropped the records before it.
        """
        offset = max(offset, self._log.log_start_offset)
        epoch = self._log.epoch_for_offset(offset)
        return epoch is not None and epoch < leader_epoch and not self._log.damage_at(offset)

    # --- damage on the disk or in the bucket -----------------------------------------------------------------

    @property
    def covers_damage_below(self) -> int:
        """The end of the last damaged range that no replica can repair, but that the bucket has. 0 if there is none."""
        ends = [damaged.end_offset for damaged in self._log.unrepairable_ranges]
        return max((end for end in ends if end <= self.uploaded_below), default=0)

    @property
    def blocks_only_on_disk(self) -> list[Block]:
        """The blocks that are damaged in the bucket, and of which this disk still has records."""
        damaged = () if self.history is None else self.history.damaged
        return [block for block in damaged if block.end_offset > self._log.log_start_offset]

    def must_serve(self, offset: int) -> bool:
        """Returns True if `offset` must be read from the bucket because the log is damaged."""
        if offset >= self.covers_damage_below:
            return False
        return not any(block.base_offset <= offset < block.end_offset for block in self.blocks_only_on_disk)
