"""Tells a queue which of the retries in a partition are left over from before its last reset or setup (rule D6). Pure.

A job that has failed twice is three records: the original and two retries. A queue that goes back to the original must
not get the retries too. But a retry that is still unfinished may be all that is left of a job before the new start.

So the coordinator stores a fence whenever it sets a queue's start. An earlier retry is outdated if the queue had
finished it, or if the queue now gets its original again. In doubt, a retry is delivered.
"""

import struct
from itertools import starmap
from typing import Final, NamedTuple

from ...proto.records.batch import RecordBatchHeader
from ..delays.retry_copy import Origin
from .stored_state import RecordState, Snapshot

_FINISHED_MAX: Final = 200
"""Further ranges are forgotten. There are several only where workers have finished jobs out of order."""
_HEAD: Final = struct.Struct(">qq")
_FINISHED: Final = struct.Struct(">qqi")
_FINAL_STATES: Final = (RecordState.ACKNOWLEDGED, RecordState.ARCHIVED)


class Finished(NamedTuple):
    """Offsets that a queue has finished."""

    first_offset: int
    end_offset: int
    leader_epoch: int  # after an unclean election, later leaders may have put other records at these offsets


class RetryFence(NamedTuple):
    """The default is for a queue whose start was never set in a partition with records."""

    generation: int = 0  # grows with each fence. A retry notes the one in which it was made
    delivers_from: int = 0  # the queue gets all records from this offset on
    finished: tuple[Finished, ...] = ()

    def moved(self, before: Snapshot, after: Snapshot, wall_ms: int) -> RetryFence:
        """Returns the fence for a queue whose state an operator replaces.

        The generation follows the clock, so that it also exceeds those of a deleted queue with the same name.
        """
        epoch = max(before.leader_epoch, before.log_epoch)
        finished = [Finished(0, before.start_offset, epoch)]
        finished += [earlier for earlier in self.finished if earlier.end_offset > before.start_offset]
        finished += [
            Finished(first, last + 1, epoch) for first, last, state, _ in before.ranges if state in _FINAL_STATES
        ]
        return RetryFence(max(self.generation + 1, wall_ms), after.end_offset, tuple(finished[:_FINISHED_MAX]))

    def finished_in(self, header: RecordBatchHeader) -> set[int]:
        """Returns the offsets of a batch that the queue had finished before."""
        offsets: set[int] = set()
        for first_offset, end_offset, leader_epoch in self.finished:
            if header.partition_leader_epoch <= leader_epoch:
                offsets.update(range(max(first_offset, header.base_offset), min(end_offset, header.next_offset)))
        return offsets

    def repeats(self, origin: Origin | None, partition: int, log_start_offset: int) -> bool:
        """Returns True if the queue gets the original of a retry again, in the partition of this fence."""
        if origin is None or origin.partition != partition or origin.generation >= self.generation:
            return False
        return origin.offset >= max(self.delivers_from, log_start_offset)


NO_FENCE: Final = RetryFence()


def encode_fence(fence: RetryFence) -> bytes:
    return _HEAD.pack(fence.generation, fence.delivers_from) + b"".join(starmap(_FINISHED.pack, fence.finished))


def decode_fence(data: bytes) -> RetryFence:
    """Decodes a fence. Bytes of another shape give the default, which holds no retry back."""
    if len(data) < _HEAD.size or (len(data) - _HEAD.size) % _FINISHED.size:
        return NO_FENCE
    generation, delivers_from = _HEAD.unpack_from(data)
    return RetryFence(generation, delivers_from, tuple(starmap(Finished, _FINISHED.iter_unpack(data[_HEAD.size :]))))
