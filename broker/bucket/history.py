"""Reads the part of a partition that is in the bucket.

Reads never block. A read that needs something which is not in memory starts the download and raises `Downloading`. A
block that cannot be read causes an error, and is never skipped (rule 39).
"""

import asyncio
import logging
from bisect import bisect_left, bisect_right
from collections import deque
from collections.abc import Callable, Iterator
from itertools import islice, takewhile
from typing import Final

from ...base.background import start_task
from ...base.clock import Clock
from ...proto.bucket_pb2 import RemoteLogRecord
from ...proto.identifiers import USUAL_BATCH_BYTES_MAX, LeaderEpoch, Offset, ProducerId
from ...proto.records.batch import Buffer, parse_header
from ..log.errors import LargeBatchError
from ..log.producers.open_transactions import AbortedTransaction
from ..log.segments.batch_time import FindFirst, TimedOffset
from .downloading import BROKER, Downloading, Requester
from .downloads import RETRY_MS, Batches, Downloads
from .object_list import ObjectList
from .objects import Block
from .store import BucketError, Store, UnreadableObjectError

logger = logging.getLogger(__name__)

_AHEAD_BYTES: Final = 16 << 20
_AHEAD_BLOCKS_MAX: Final = 16
_SLICES_MAX: Final = 8
_READERS_MAX: Final = 16
_DAMAGED_MAX: Final = 100


class History:
    """Reads a partition's objects for one replica. Its methods raise `Downloading` and `BucketError`."""

    def __init__(
        self,
        record: Callable[[], RemoteLogRecord],
        store: Store,
        downloads: Downloads,
        clock: Clock,
        wake: Callable[[], None],
        recovery_offset: Callable[[], int] = lambda: 0,
    ) -> None:
        """Creates a reader for a partition's records in the bucket.

        `record` returns the partition's current entry in the metadata. `wake` is called when a download that a read is
        waiting for has ended.
        """
        self._record = record
        self._recovery_offset = recovery_offset
        self._store = store
        self._downloads = downloads
        self._clock = clock
        self._wake = wake
        self._list: ObjectList | None = None
        self._continued_at: deque[int] = deque(maxlen=_READERS_MAX)  # where the last reads have ended
        self._awaited: tuple[int, Requester] | None = None  # the latest read that is waiting for the object list
        self._retry_ms = 0
        self.loading: asyncio.Task[None] | None = None
        self.list_error: BucketError | None = None  # why the last attempt to load the object list failed
        self.damaged: Final[dict[Block, str]] = {}

    def detach(self) -> None:
        """Stops referring to the replica, which was removed. Reads that are under way see its last metadata."""
        last_record = self._record()
        self._record = lambda: last_record
        self._wake = lambda: None

    @property
    def is_adopted(self) -> bool:
        """False after `klamm recover`, until a leader has looked for objects that the recovered metadata lack.

        Those may have replaced the listed ones, so a missing object does not count as damage before that.
        """
        return self._record().recovery_offset == self._recovery_offset()

    @property
    def may_be_tiered(self) -> bool:
        return self._record().is_tiered or not self.is_adopted

    # --- the list --------------------------------------------------------------------------------------------

    @property
    def known_list(self) -> ObjectList | None:
        """The current list of the partition's objects, or None if it must be downloaded first."""
        record = self._record()
        if self._list is None or self._list.record is not record:
            if (listed := ObjectList.without_reading(record, self._list)) is None:
                return None
            self._take(listed)
        return self._list

    def object_list(self) -> ObjectList:
        """Returns the current list, or begins to load it and raises `Downloading`."""
        if (listed := self.known_list) is not None:
            return listed
        if self.loading is None:
            if self.list_error is not None and self._clock.monotonic_ms() < self._retry_ms:
                raise self.list_error.with_traceback(None)
            self.loading = start_task(self._load(), name="object-list", on_failure=self._load_failed)
        raise Downloading(self.loading)

    def _load_failed(self, error: Exception) -> None:
        self.list_error = error if isinstance(error, BucketError) else BucketError("the list of objects cannot be read")
        self._retry_ms = self._clock.monotonic_ms() + RETRY_MS

    async def _load(self) -> None:
        is_adopted = self.is_adopted
        try:
            self._take(await ObjectList.load(self._store, self._record(), self._list))
        except BucketError as error:
            self._load_failed(error if is_adopted else BucketError(str(error)))  # which is no damage
        finally:
            self.loading = None
        if self._awaited is not None:
            offset, requester = self._awaited
            self._awaited = None
            # Start to download the block that the waiting read needs. If its fetch were woken now, it would get no
            # records.
            try:
                self.read(offset, requester, max_bytes=0, end_offset=0, min_one_batch=False, large_bytes_max=0)
            except Downloading:
                return
            except BucketError:
                pass  # the fetch gets the same error when it reads again
            self._wake()

    def _take(self, listed: ObjectList) -> None:
        self._list = listed
        self.list_error = None
        for block in [block for block in self.damaged if not listed.has(block)]:
            del self.damaged[block]

    # --- records ---------------------------------------------------------------------------------------------

    def read(
        self,
        offset: int,
        requester: Requester = BROKER,
        *,
        max_bytes: int,
        end_offset: int,
        min_one_batch: bool,
        large_bytes_max: int,
    ) -> tuple[Buffer, list[AbortedTransaction]]:
        """Reads batches from the bucket, like `PartitionLog.view`.

        It also returns the aborted transactions, which come from the same block.

        :raises LargeBatchError: as `PartitionLog.view`.
        """
        try:
            blocks = self.object_list().blocks_from(offset)
        except Downloading:
            self._awaited = offset, requester
            raise
        if (block := next(blocks, None)) is None:
            raise BucketError(f"offset {offset} is neither on the disk nor in the bucket; see klamm status")
        try:
            downloaded = self._batches(block, requester)
        finally:
            # Read ahead only for a client that continues an earlier read. Any other may only want a sample.
            if offset in self._continued_at:
                self._read_ahead(blocks, requester)

        positions = downloaded.positions
        first = bisect_right(downloaded.next_offsets, offset)
        last = bisect_right(positions, positions[first] + max_bytes) - 1
        if min_one_batch:
            last = max(last, first + 1)
        last = min(last, bisect_right(downloaded.next_offsets, end_offset))
        if last <= first:
            return b"", []
        if positions[last] - positions[first] > max(max_bytes, large_bytes_max, USUAL_BATCH_BYTES_MAX):
            raise LargeBatchError

        next_offset = downloaded.next_offsets[last - 1]
        aborts = downloaded.aborts
        downloaded.is_drained = next_offset == block.end_offset
        self._continued_at.append(next_offset)
        begun = bisect_left(aborts.first_offsets, next_offset)
        aborted = [
            AbortedTransaction(ProducerId(aborts.producer_ids[index]), Offset(aborts.first_offsets[index]))
            for index in range(begun)
            if aborts.marker_offsets[index] >= offset
        ]
        records = downloaded.data[positions[first] : positions[last]]
        # A slice keeps its whole block in memory until the client has received it, so a small slice is copied.
        if len(records) * _SLICES_MAX < len(downloaded.data):
            return bytes(records), aborted
        return records, aborted

    def _read_ahead(self, blocks: Iterator[Block], requester: Requester) -> None:
        ahead_bytes = 0
        for block in islice(blocks, _AHEAD_BLOCKS_MAX):
            ahead_bytes += block.records_bytes
            if not self._downloads.begin_if_free(block, requester, self.note) or ahead_bytes >= _AHEAD_BYTES:
                break

    def _batches(self, block: Block, requester: Requester) -> Batches:
        try:
            return self._downloads.get(block, requester, self.note)
        except Downloading as downloading:
            downloading.task.remove_done_callback(self._arrived)
            downloading.task.add_done_callback(self._arrived)
            raise

    def _arrived(self, _: object) -> None:
        self._wake()

    def note(self, block: Block, error: BucketError | None) -> None:
        """Records whether a block is damaged, after its download has ended."""
        if error is None:
            self.damaged.pop(block, None)
        elif isinstance(error, UnreadableObjectError) and block not in self.damaged and self.is_adopted:
            listed = self.known_list
            if len(self.damaged) < _DAMAGED_MAX and (listed is None or listed.has(block)):
                logger.error("object_unreadable error=%s", error)
                self.damaged[block] = str(error)

    # --- look-ups --------------------------------------------------------------------------------------------

    def offset_for_timestamp(
        self, timestamp_ms: int, below: int, find_first: FindFirst, requester: Requester = BROKER
    ) -> TimedOffset | None:
        """Searches like `PartitionLog.offset_for_timestamp`, in the blocks that begin below an offset."""
        start = self._record().start_offset
        for block in self._blocks(below):
            if block.max_timestamp >= timestamp_ms:
                downloaded = self._batches(block, requester)
                for index in range(bisect_right(downloaded.next_offsets, start), len(downloaded.timestamps)):
                    if downloaded.timestamps[index] >= timestamp_ms:
                        batch = downloaded.data[downloaded.positions[index] : downloaded.positions[index + 1]]
                        if record := find_first(parse_header(batch), batch.tobytes, timestamp_ms, start):
                            return record
        return None

    def max_timestamp(self, below: int, find_first: FindFirst, requester: Requester = BROKER) -> TimedOffset | None:
        """Searches like `PartitionLog.max_timestamp`, in the blocks that begin below an offset."""
        start = self._record().start_offset
        newest = 0
        for block in self._blocks(below):
            if block.base_offset > start:
                newest = max(newest, block.max_timestamp)
            else:
                # The block's newest record may be deleted, so its `max_timestamp` cannot be used. That is also true if
                # the block begins at the start offset, which can lie within a batch.
                downloaded = self._batches(block, requester)
                first = bisect_right(downloaded.next_offsets, start)
                newest = max(downloaded.timestamps[first + 1 :], default=0)
        record = None
        # `newest` omits the first batch, because the start offset may lie within it. So search until no newer record is
        # found.
        while newer := self.offset_for_timestamp(max(newest, 0), below, find_first, requester):
            record = newer
            timestamp_ms, _ = newer
            newest = timestamp_ms + 1
        return record

    def _blocks(self, below: int) -> Iterator[Block]:
        listed = self.object_list()
        if listed.record.end_offset < below:
            raise BucketError("some records are neither on the disk nor in the bucket; see klamm status")
        return takewhile(lambda block: block.base_offset < below, listed.blocks_from(listed.record.start_offset))

    def epoch_for_offset(self, offset: int) -> LeaderEpoch | None:
        """Returns the leader epoch of an offset, or None if that would need a download."""
        listed = self.known_list
        if listed is None:
            return None
        block = next(listed.blocks_from(offset), None)
        return None if block is None else LeaderEpoch(block.leader_epoch)

    def end_offset_for_epoch(self, epoch: LeaderEpoch) -> tuple[LeaderEpoch, Offset] | None:
        """Returns where an epoch ends, like `EpochCache.end_offset_for`.

        Returns None if that would need a download, or the epoch ends on disk.
        """
        if (listed := self.known_list) is None or not listed.objects:
            return None
        index = bisect_right(listed.objects, int(epoch), key=lambda entry: entry.blocks[0].leader_epoch)
        start = listed.record.start_offset
        floor_epoch = epoch
        for block in listed.blocks_from(max(start, listed.objects[max(index - 1, 0)].base_offset)):
            if block.leader_epoch > epoch:
                return floor_epoch, Offset(max(block.base_offset, start))
            floor_epoch = LeaderEpoch(block.leader_epoch)
        return None
