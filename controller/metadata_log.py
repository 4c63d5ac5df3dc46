"""The committed metadata records, numbered, as far back as memory allows. Followers stream them from here.

The Raft log holds commands. This log holds the records that they produced, which have the same numbers on every
controller. It keeps only the tail. A reader that asks for an earlier offset first gets a snapshot: the records of the
image. Readers keep their own offset and read when they are ready, so a slow one uses no memory here. If the tail has
moved past its offset, it gets a snapshot.
"""

import asyncio
from collections.abc import Iterator, Sequence
from typing import Final

from ..base.invariant import invariant
from ..cluster.image import MetadataImage
from ..proto.metadata_pb2 import MetadataBatch, MetadataRecord

TAIL_RECORDS_MAX: Final = 20_000
TAIL_BYTES_MAX: Final = 8 * 1024 * 1024
BATCH_BYTES_MAX: Final = 64 * 1024
"""Enough for well over a thousand partitions. A broker replays a batch without a pause, and serves no requests then."""
_COMMANDS: Final = 4


class OffsetNotInLogError(Exception):
    """The requested offset is before the tail, so the reader needs a snapshot."""


class MetadataLog:
    """The tail of the metadata log. Lives on one event loop.

    It always keeps the records of several commands as large as the largest so far. A command that fences a broker may
    have a record for each partition of the cluster. If the tail were no larger, every broker would need a snapshot to
    learn about it.
    """

    def __init__(self, *, records_max: int = TAIL_RECORDS_MAX, bytes_max: int = TAIL_BYTES_MAX) -> None:
        self._records_max = records_max
        self._bytes_max = bytes_max
        self._start_offset = 0
        # _records[n] has offset _start_offset + n. They are encoded, because a message takes several times the memory.
        self._records: list[bytes] = []
        self._ends: list[bool] = []  # whether the record is the last of its command
        self._bytes = 0
        self._changed = asyncio.Event()

    @property
    def start_offset(self) -> int:
        """The first offset in the tail."""
        return self._start_offset

    @property
    def end_offset(self) -> int:
        """The offset of the next record."""
        return self._start_offset + len(self._records)

    def append(self, records: Sequence[MetadataRecord]) -> None:
        """Appends the records of one committed command, and wakes the readers."""
        before_bytes = self._bytes
        for record in records:
            self._records.append(record.SerializeToString())
            self._ends.append(False)
            self._bytes += len(self._records[-1])
        if records:
            self._ends[-1] = True
        self._records_max = max(self._records_max, _COMMANDS * len(records))
        self._bytes_max = max(self._bytes_max, _COMMANDS * (self._bytes - before_bytes))
        self._trim()
        self.wake()

    def reset(self, end_offset: int) -> None:
        """Drops the tail, because the state came from a snapshot that ends at `end_offset`."""
        self._start_offset = end_offset
        self._records.clear()
        self._ends.clear()
        self._bytes = 0
        self.wake()

    def read(self, offset: int, *, bytes_max: int = BATCH_BYTES_MAX) -> MetadataBatch | None:
        """Returns the records from `offset` on, as many as fit but at least one; None if there are none yet.

        A batch that ends within a command is marked as such. Brokers apply a command as a whole, so that nobody sees
        half of a new topic.

        :raises OffsetNotInLogError: the tail begins after `offset`
        """
        if offset < self._start_offset:
            raise OffsetNotInLogError(f"offset {offset} is before the tail, which begins at {self._start_offset}")
        first = offset - self._start_offset
        if first >= len(self._records):
            return None
        last = first
        taken = 0
        while last < len(self._records) and (last == first or taken + len(self._records[last]) <= bytes_max):
            taken += len(self._records[last])
            last += 1
        return MetadataBatch(
            base_offset=offset,
            end_offset=self._start_offset + last,
            records=map(MetadataRecord.FromString, self._records[first:last]),
            mid_command=not self._ends[last - 1],
        )

    async def wait_for_change(self) -> None:
        """Returns when the next records were committed, or `wake` was called."""
        await self._changed.wait()

    def wake(self) -> None:
        """Wakes everybody who waits for a change."""
        # Setting and clearing it at once wakes present readers only; later ones wait for the next change.
        self._changed.set()
        self._changed.clear()

    def _trim(self) -> None:
        if len(self._records) <= self._records_max and self._bytes <= self._bytes_max:
            return
        # Drop half of it, so that the cost of moving the list is spread over many appends.
        drop = 0
        left = self._bytes
        while drop < len(self._records) and (
            len(self._records) - drop > self._records_max // 2 or left > self._bytes_max // 2
        ):
            left -= len(self._records[drop])
            drop += 1
        del self._records[:drop]
        del self._ends[:drop]
        self._start_offset += drop
        self._bytes = left


def snapshot_batches(image: MetadataImage, *, bytes_max: int = BATCH_BYTES_MAX) -> Iterator[MetadataBatch]:
    """Yields the whole image in batches of limited size. An empty image yields one batch without records."""
    invariant(image.end_offset >= 0, "an image ends at an offset")
    batch = MetadataBatch(is_snapshot=True, end_offset=image.end_offset)
    size = 0
    for record in image.to_records():
        record_size = record.ByteSize()
        if batch.records and size + record_size > bytes_max:
            yield batch
            batch = MetadataBatch(is_snapshot=True, end_offset=image.end_offset)
            size = 0
        batch.records.append(record)
        size += record_size
    batch.last_of_snapshot = True
    yield batch
