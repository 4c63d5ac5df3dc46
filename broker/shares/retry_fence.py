"""Tells a queue which of the retries in a partition are left over from before its last reset or setup (rule D6). Pure.

A job that has failed twice is three records: the original and two retries. A queue that goes back to the original must
not get the retries too. But a retry that is still unfinished may be all that is left of a job before the new start.

So the coordinator stores a fence whenever it sets a queue's start. An earlier retry is outdated if the queue had
finished it, or if the queue now gets its original again. In doubt, a retry is delivered.
"""

import struct
from collections.abc import Callable, Sequence
from itertools import starmap
from typing import Final, NamedTuple

from ...proto.records.batch import RecordBatchHeader
from ..delays.retry_copy import Copy
from .stored_state import RecordState, Snapshot

_FINISHED_MAX: Final = 200
"""Further ranges are forgotten. A reset adds several only where workers have finished jobs out of order."""
_HEAD: Final = struct.Struct(">qqq?")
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
    start_offset: int = 0  # the queue has skipped the offsets before this one, and need not have finished them
    delivers_from: int = 0  # the queue gets all records from this offset on
    is_of_setup: bool = False  # `finished` has what an earlier queue may have left, and lasts only until a reset
    finished: tuple[Finished, ...] = ()

    @classmethod
    def of_setup(cls, start: Snapshot, log_end_offset: int, wall_ms: int) -> RetryFence:
        """Returns the fence of a queue that begins. Any retries with its name are those of a queue that was deleted.

        The generation follows the clock, so that it exceeds those of that queue.
        """
        return cls(wall_ms, start.start_offset, 0, True, (Finished(0, log_end_offset, start.log_epoch),))

    def moved(self, before: Snapshot, after: Snapshot, wall_ms: int) -> RetryFence:
        """Returns the fence for a queue whose state an operator replaces."""
        epoch = max(before.leader_epoch, before.log_epoch)
        passed = range(self.start_offset, before.start_offset)
        finished = [Finished(passed.start, passed.stop, epoch)] if passed else []
        earlier = () if self.is_of_setup else self.finished
        finished += [span for span in earlier if span.first_offset < passed.start or span.end_offset > passed.stop]
        finished += [
            Finished(first, last + 1, epoch) for first, last, state, _ in before.ranges if state in _FINAL_STATES
        ]
        generation = max(self.generation + 1, wall_ms)
        return RetryFence(generation, after.start_offset, after.end_offset, False, tuple(finished[:_FINISHED_MAX]))

    def outdated(
        self, header: RecordBatchHeader, copies: Sequence[Copy], partition: int, is_delivered: Callable[[int], bool]
    ) -> set[int]:
        """Returns the offsets of the copies in a batch that the queue must not get.

        :param is_delivered: says whether the queue surely gets or has got the record at an offset of this partition
        """
        finished: set[int] = set()
        for first_offset, end_offset, leader_epoch in self.finished:
            if header.partition_leader_epoch <= leader_epoch:
                finished.update(range(max(first_offset, header.base_offset), min(end_offset, header.next_offset)))
        outdated = set()
        for offset, attempts, origin in copies:
            if attempts is None or (origin is not None and origin.generation >= self.generation):
                continue
            is_repeated = origin is not None and origin.partition == partition and origin.offset >= self.delivers_from
            if offset in finished or (origin is not None and is_repeated and is_delivered(origin.offset)):
                outdated.add(offset)
        return outdated


NO_FENCE: Final = RetryFence()


def encode_fence(fence: RetryFence) -> bytes:
    *head, finished = fence
    return _HEAD.pack(*head) + b"".join(starmap(_FINISHED.pack, finished))


def decode_fence(data: bytes) -> RetryFence | None:
    """Decodes a fence, or returns None if the bytes are none."""
    if len(data) < _HEAD.size or (len(data) - _HEAD.size) % _FINISHED.size:
        return None
    generation, start_offset, delivers_from, is_of_setup = _HEAD.unpack_from(data)
    finished = tuple(starmap(Finished, _FINISHED.iter_unpack(data[_HEAD.size :])))
    return RetryFence(generation, start_offset, delivers_from, is_of_setup, finished)
