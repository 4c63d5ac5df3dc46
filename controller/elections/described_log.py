"""The log of one replica as its broker has described it, and how far two such logs agree.

Two logs that both have records of a leader epoch are the same up to the nearer end of that epoch (KIP-101, KIP-279).
So no record has to be read.
"""

from bisect import bisect_left, bisect_right
from typing import Final, NamedTuple

from ...proto.command_pb2 import ReplicaLog
from ...proto.identifiers import NONE_ID

_EPOCHS_MAX: Final = 100
"""Brokers send fewer. The time for a comparison grows with the square of this."""


class DescribedLog(NamedTuple):
    """The epochs and offsets of a log."""

    epochs: tuple[int, ...]  # those that have records, oldest first; of an empty log, the one that it ended with
    starts: tuple[int, ...]  # one for each epoch
    newest_epoch: int  # also one without records, which only its leader knows of; -1: none
    log_start_offset: int
    log_end_offset: int
    high_watermark: int
    gaps_end_offset: int = 0  # below it, compaction may have hidden where an epoch began
    missing_up_to: int = 0  # the high watermark that it had before it lost its end; 0: it knows of no loss
    is_presumed: bool = False  # only its folder's name and its epochs say that it is this partition's
    deleted_below: int = 0  # as much of the log start as retention or DeleteRecords explains

    @classmethod
    def from_message(cls, log: ReplicaLog) -> DescribedLog:
        """Decodes a description. Entries that lack their epoch or their offset are ignored."""
        epochs = tuple(log.epochs[-_EPOCHS_MAX:])
        starts = tuple(log.epoch_start_offsets[-_EPOCHS_MAX:])
        start, end = log.log_start_offset, log.log_end_offset
        newest = epochs[-1] if epochs else NONE_ID
        count = min(len(epochs), len(starts) if start == end else bisect_left(starts, end))
        committed = min(log.high_watermark, end)
        doubts = (log.gaps_end_offset, log.missing_up_to, log.presumed)
        return cls(epochs[:count], starts[:count], newest, start, end, committed, *doubts, log.deleted_below)

    @property
    def last_epoch(self) -> int:
        """The leader epoch of the last record; -1 if there never was one."""
        return self.epochs[-1] if self.epochs and self.log_end_offset else NONE_ID

    @property
    def tip(self) -> tuple[int, int]:
        """Logs with the same last epoch and end offset are equal."""
        return self.last_epoch, self.log_end_offset

    def start_of(self, epoch: int) -> int:
        """Returns where the records of this epoch and of later ones begin."""
        index = bisect_left(self.epochs, epoch)
        return self.starts[index] if index < len(self.starts) else self.log_end_offset

    def before_epoch(self, epoch: int) -> DescribedLog:
        """Returns this log as it was before a leader epoch began."""
        if self.newest_epoch < epoch:
            return self
        log = self.truncated(self.start_of(epoch))
        return log._replace(newest_epoch=min(log.last_epoch, epoch - 1))

    def truncated(self, end_offset: int) -> DescribedLog:
        """Returns this log without the records from an offset on."""
        if end_offset >= self.log_end_offset:
            return self
        count = bisect_left(self.starts, end_offset)
        return self._replace(
            epochs=self.epochs[:count],
            starts=self.starts[:count],
            log_end_offset=end_offset,
            high_watermark=min(self.high_watermark, end_offset),
        )

    def contains(self, other: DescribedLog) -> bool:
        """Returns True if this log has every record of the other one, or has deleted it as an old one."""
        if self.agrees_until(other) < other.log_end_offset:
            return False
        # The records that a log has deleted cannot be compared. Then only a newer one can have had them.
        return other.last_epoch <= self.last_epoch

    def agrees_until(self, other: DescribedLog) -> int:
        """Returns the offset below which the two logs are the same, as far as either has not deleted its records."""
        nearer_end = min(self.log_end_offset, other.log_end_offset)
        shared = next((epoch for epoch in reversed(self.epochs) if epoch in other.epochs), None)
        if shared is not None:
            offset = min(self.start_of(shared + 1), other.start_of(shared + 1))
        elif self.epochs and other.epochs:
            later, earlier = (self, other) if self.starts[0] > other.starts[0] else (other, self)
            offset = min(later.starts[0], earlier.start_of(later.epochs[0] + 1))
        else:
            offset = max(self.log_start_offset, other.log_start_offset)
        if offset >= nearer_end:
            return nearer_end
        # A replica that copied a compacted log takes each epoch to begin where the batch before its first one ends.
        newer = self if self._epoch_at(offset) > other._epoch_at(offset) else other
        return max(offset, min(newer.gaps_end_offset, nearer_end))

    def _epoch_at(self, offset: int) -> int:
        index = bisect_right(self.starts, offset)
        return self.epochs[index - 1] if index else NONE_ID
