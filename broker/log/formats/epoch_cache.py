"""Which leader epoch began at which offset (KIP-101, KIP-279, KIP-320). Pure; `PartitionLog` writes it to disk.

Invariant: epochs and start offsets both increase strictly from entry to entry. Batches carry their epochs too, so the
cache can be rebuilt from the log. It exists so that nobody has to scan the log to answer "where does epoch e end?".
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable
from typing import NamedTuple

from ....proto.identifiers import LeaderEpoch, Offset


class EpochEntry(NamedTuple):
    """An epoch and its first offset."""

    epoch: LeaderEpoch
    start_offset: Offset


class EpochCache:
    """The epochs of a log in order, with the look-ups that replication needs."""

    def __init__(self, entries: Iterable[EpochEntry] = ()) -> None:
        self._epochs: list[LeaderEpoch] = []
        self._starts: list[Offset] = []
        for entry in entries:
            self.assign(entry.epoch, entry.start_offset)

    @property
    def entries(self) -> tuple[EpochEntry, ...]:
        return tuple(map(EpochEntry, self._epochs, self._starts, strict=True))

    @property
    def latest_epoch(self) -> LeaderEpoch | None:
        """The newest known epoch, with or without batches; None if the log never had one."""
        return LeaderEpoch(self._epochs[-1]) if self._epochs else None

    @property
    def earliest_epoch(self) -> LeaderEpoch | None:
        """The oldest known epoch. Records of earlier ones were deleted."""
        return LeaderEpoch(self._epochs[0]) if self._epochs else None

    @property
    def latest_entry(self) -> EpochEntry | None:
        """The newest known epoch with its first offset."""
        return EpochEntry(self._epochs[-1], self._starts[-1]) if self._epochs else None

    def assign(self, epoch: LeaderEpoch, start_offset: Offset) -> bool:
        """Notes that `epoch` begins at `start_offset`. Returns True if that changed anything, which must be written.

        Entries that contradict it (a later epoch, or a start at or after this one) describe batches that no longer
        exist, and are removed. An epoch keeps its first start: a later offset for the same epoch changes nothing.
        """
        if epoch < 0 or start_offset < 0:
            raise ValueError(f"epoch {epoch} cannot start at offset {start_offset}")
        before = len(self._epochs)
        while self._epochs and self._epochs[-1] > epoch:
            self._pop()
        if self._epochs and self._epochs[-1] == epoch and self._starts[-1] <= start_offset:
            return before != len(self._epochs)
        while self._epochs and (self._epochs[-1] >= epoch or self._starts[-1] >= start_offset):
            self._pop()
        self._epochs.append(epoch)
        self._starts.append(start_offset)
        return True

    def _pop(self) -> None:
        self._epochs.pop()
        self._starts.pop()

    def end_offset_for(self, epoch: LeaderEpoch, log_end_offset: Offset) -> tuple[LeaderEpoch | None, Offset]:
        """Returns the largest known epoch up to `epoch`, and its end offset (KIP-279).

        The newest epoch ends at the log end. For an epoch older than all known ones, returns that epoch and the first
        known offset, as Kafka does: earlier records were deleted, and replication continues from there. Returns (None,
        log end) if no epoch is known, because the log never held a batch.
        """
        if not self._epochs or epoch < 0:
            return None, log_end_offset
        index = bisect_right(self._epochs, epoch)
        if index == 0:
            return epoch, Offset(self._starts[0])
        end = log_end_offset if index == len(self._epochs) else Offset(self._starts[index])
        return LeaderEpoch(self._epochs[index - 1]), end

    def epoch_for_offset(self, offset: int) -> LeaderEpoch | None:
        """Returns the epoch at `offset`, which may be the log end; None before the first entry."""
        index = bisect_right(self._starts, offset)
        return LeaderEpoch(self._epochs[index - 1]) if index else None

    def span_at(self, offset: int) -> tuple[int | None, int | None]:
        """Returns the epoch at `offset`, and the start of the next epoch or None."""
        index = bisect_right(self._starts, offset)
        following = self._starts[index] if index < len(self._starts) else None
        return (self._epochs[index - 1] if index else None), following

    def between(self, start_offset: int, end_offset: int) -> tuple[EpochEntry, ...]:
        """Returns the epochs of these offsets. The first entry begins at `start_offset` at the earliest."""
        first = max(bisect_right(self._starts, start_offset) - 1, 0)
        last = bisect_left(self._starts, end_offset)
        if start_offset >= end_offset:
            return ()
        return tuple(
            EpochEntry(self._epochs[index], Offset(max(self._starts[index], start_offset)))
            for index in range(first, last)
        )

    def truncate_from_end(self, end_offset: Offset) -> bool:
        """Removes every epoch that begins at or after `end_offset`. Returns True if there was one.

        Call it for every truncation of the log, even if no batch is removed: a leader that was deposed before its first
        append has left an entry at its log end (KAFKA-10706, rule 14).
        """
        keep = bisect_left(self._starts, end_offset)
        changed = keep < len(self._starts)
        del self._epochs[keep:], self._starts[keep:]
        return changed

    def truncate_from_start(self, start_offset: Offset) -> bool:
        """Removes epochs that ended before `start_offset`, and lets the next one begin there. True if changed."""
        index = bisect_right(self._starts, start_offset)
        if index == 0 or (index == 1 and self._starts[0] == start_offset):
            return False
        del self._epochs[: index - 1], self._starts[: index - 1]
        self._starts[0] = start_offset
        return True

    def clear(self) -> bool:
        """Removes all epochs. Returns True if there was one."""
        changed = bool(self._epochs)
        self._epochs.clear()
        self._starts.clear()
        return changed
