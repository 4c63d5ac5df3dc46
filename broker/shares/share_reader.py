"""Reads a partition for one share group: about as much as a member asks for, and only what it may receive.

It reads as consumers do, so a damaged batch is an error and never a gap. Unlike consumers, members are sent neither
markers nor, under read_committed, aborted batches. Offsets that compaction has removed are not handed out either,
because a member that does not report them as gaps would use up their attempts.
"""

import asyncio
from bisect import bisect_left
from collections.abc import Callable, Collection, Iterator, Sequence
from functools import partial
from operator import itemgetter
from typing import TYPE_CHECKING, Final, NamedTuple

from ...proto.errors import ErrorCode, InvalidRecordError, KafkaError, OffsetNotAvailableError
from ...proto.identifiers import Offset
from ...proto.records.aborted_batches import AbortedBatches
from ...proto.records.batch import Buffer, RecordBatchHeader, batches
from ...proto.records.record_ranges import RECORDS_BYTES_MAX, record_ranges
from ...proto.records.visibility import is_for_readers
from ...proto.records_pb2 import ReadRequest, Record
from ..bucket.downloading import Requester
from ..delays.retry_copy import copies_in
from ..log.errors import LargeBatchError
from ..log.reading.deferred_reads import DeferredReads, ReadDeferred
from ..replication.partition_request import Fetch, FetchOutcome, PartitionFetch, end_of
from .batch_excerpt import BatchExcerpts
from .delivery import AcquiredRange, LogSlice
from .originals import Originals
from .retry_fence import NO_FENCE
from .share_partition import SharePartition

if TYPE_CHECKING:
    from ..peers.forwarder import Forwarder
    from ..replication.fetch import Reader
    from ..replication.partition import Partition
    from .sliced_batches import SlicedBatches

READ_BYTES_MAX: Final = 1024 * 1024
"""For one read; the first batch is read even if it is larger."""
_SLICE_BYTES_MIN: Final = 4096
"""A smaller batch is sent whole."""
_COPIED_BYTES: Final = 128 * 1024
_COPIED_RECORDS_MAX: Final = 500
_DELETED: Final = "the record was deleted before its dead letter was written"


class Read(NamedTuple):
    """The batches that may be delivered, and their offsets."""

    offsets: LogSlice
    batches: Sequence[tuple[RecordBatchHeader, Buffer]]


class Jobs(NamedTuple):
    """Records that a queue copies into its ladder or its dead-letter topic."""

    records: dict[int, Record | str]  # by offset; for each that is missing, the reason
    retry_offsets: Collection[int] = ()


def with_copies(core: SharePartition, read: Read, group_id: str, partition: Partition) -> LogSlice:
    """Tells the state of the copies from the ladder. The result ends before those for which it has no room."""
    for header, batch in read.batches:
        if header.has_retries:
            attempts = partial(_attempts_in, batch, header, group_id, core, partition)
            if not core.adopt(header.base_offset, header.last_offset, attempts):
                earlier = [offsets for offsets in read.offsets.batches if offsets[0] < header.base_offset]
                return LogSlice(read.offsets.start_offset, header.base_offset, earlier)
    return read.offsets


def _attempts_in(
    batch: Buffer, header: RecordBatchHeader, group_id: str, core: SharePartition, partition: Partition
) -> list[tuple[int, int | None]]:
    """Returns the offset of each copy with its attempts, or with None if it is outdated or for another group."""
    copies = copies_in(batch, header, group_id)
    fence = core.retry_fence or NO_FENCE
    originals = Originals(partition, finished_below=0 if core.deleted else core.start_offset)
    outdated = fence.outdated(header, copies, partition.topic_id_partition.partition, originals.is_delivered)
    return [(offset, None if offset in outdated else attempts) for offset, attempts, _ in copies]


class ShareReader:
    """One per share partition."""

    def __init__(
        self, reader: Reader, partition: Partition, sliced: SlicedBatches, on_read: Callable[[], None]
    ) -> None:
        """`on_read` is called when a thread has read records for which `read` has returned None."""
        self._on_read = on_read
        self._reads = DeferredReads()
        self._reading: asyncio.Future[None] | None = None
        self._reader = reader
        self._partition = partition
        self._sliced = sliced
        self._is_committed_only = False
        self._record_bytes = 256  # the average of the last read
        self._batch_bytes = 0  # the size of its last batch
        self.lacks_memory = False  # the last read found a large batch that does not fit now

    @property
    def is_committed_only(self) -> bool:
        """True under read_committed."""
        return self._is_committed_only

    @is_committed_only.setter
    def is_committed_only(self, value: bool) -> None:
        self._is_committed_only = value
        self.forget()

    @property
    def end_offset(self) -> int:
        """The end of what may be delivered."""
        return self._partition.last_stable_offset if self._is_committed_only else self._partition.high_watermark

    def close(self) -> None:
        """Frees what was read, and ends the calls of `on_read`, whose owner refers to this object."""
        self._on_read = lambda: None
        self._reads.end_pass()

    def forget(self) -> None:
        """Frees the batch that is kept for further excerpts."""
        self._sliced.discard(self)

    def read(
        self,
        offset: int,
        record_count: int,
        max_bytes: int,
        requester: Requester,
        *,
        min_one_batch: bool,
        may_wait: bool = True,
    ) -> Read | ErrorCode | None:
        """Reads batches with about this many records from `offset` on.

        Returns None if there is nothing now, or nothing that fits. Unless `may_wait` is False, it also returns None
        while a thread reads old records.
        """
        kept = self._sliced.get(self)
        if kept is not None and kept.header.base_offset <= offset <= kept.header.last_offset:
            fits = min_one_batch or len(kept.batch) <= max_bytes
            return _read_of_kept(offset, kept) if fits else None
        wanted_bytes = min((record_count - 1) * self._record_bytes + self._batch_bytes, READ_BYTES_MAX, max_bytes)
        if may_wait and self._reading is not None and not self._reading.done():
            return None
        outcome = self._fetch(offset, wanted_bytes, requester, may_wait=may_wait)
        self.lacks_memory = outcome.lacks_memory
        if outcome.error:
            return outcome.error
        if not outcome.records or (len(outcome.records) > max_bytes and not min_one_batch):
            return None
        located_batches = list(batches(outcome.records))
        last = located_batches[-1][1]
        self._batch_bytes = last.size_bytes
        self._record_bytes = -(-len(outcome.records) // (last.next_offset - located_batches[0][1].base_offset))
        return _read_of(offset, last.next_offset, list(_deliverable(outcome, located_batches)))

    def _fetch(self, offset: int, max_bytes: int, requester: Requester, *, may_wait: bool) -> FetchOutcome:
        partition = self._partition
        topic_id, number = partition.topic_id_partition
        request = PartitionFetch(partition.topic, topic_id, number, None, Offset(offset), max_bytes)
        reads = self._reads if may_wait else DeferredReads()
        if not may_wait:
            reads.disable()
        fetch = Fetch((request,), 0, 0, max_bytes, self._is_committed_only, reads=reads)
        (outcome,) = self._reader.read(fetch, requester=requester)
        if outcome.deferred_bytes and (reading := self._reader.wait_for_disk(fetch, [outcome])) is not None:
            self._reading = reading
            reading.add_done_callback(lambda _: self._on_read())
        partition.traffic.not_sent(len(outcome.records))  # only what is sent counts
        return outcome

    def ready_bytes(self, offset: int, enough_bytes: int) -> int:
        """Returns how many bytes there are from `offset` on; `enough_bytes` if waiting for more would not help."""
        end_offset = Offset(self.end_offset)
        try:
            data = self._partition.log.view(
                Offset(offset),
                max_bytes=min(enough_bytes, READ_BYTES_MAX),
                end_offset=end_offset,
                large_bytes_max=0,
                reads=DeferredReads(),
            )
        except KafkaError, LargeBatchError, ReadDeferred:
            return enough_bytes  # `read` deals with it
        return enough_bytes if data and end_of(data) < end_offset else len(data)

    def batches_for(self, read: Read, ranges: Sequence[AcquiredRange]) -> list[Buffer]:
        """Returns what to send for these ascending ranges, which were acquired from `read`."""
        result: list[Buffer] = []
        index = 0
        for header, batch in read.batches:
            while index < len(ranges) and ranges[index].last_offset < header.base_offset:
                index += 1
            if index == len(ranges):
                break
            if ranges[index].first_offset <= header.last_offset:
                first = max(ranges[index].first_offset, header.base_offset)
                result.append(self._part_of(header, batch, first, min(ranges[-1].last_offset, header.last_offset)))
        self._partition.traffic.sent(sum(map(len, result)))
        return result

    def _part_of(self, header: RecordBatchHeader, batch: Buffer, first_offset: int, last_offset: int) -> Buffer:
        is_most = 2 * (last_offset - first_offset) >= header.last_offset_delta
        if not is_most and _SLICE_BYTES_MIN <= header.size_bytes <= RECORDS_BYTES_MAX:
            kept = self._sliced.get(self)
            if kept is None or kept.header != header:
                kept = BatchExcerpts(batch, header)
                self._sliced.put(self, kept)
            batch = kept.excerpt(first_offset, last_offset)
        if last_offset == header.last_offset:
            self.forget()
        return batch


async def read_copies(
    forwarder: Forwarder,
    partition: Partition,
    offset: int,
    last_offset: int,
    timeout_ms: int,
    requester: Requester,
) -> Jobs:
    """Returns the decoded records from this offset on, at least that one."""
    if offset < partition.start_offset:
        return Jobs({offset: _DELETED})
    count = min(last_offset - offset + 1, _COPIED_RECORDS_MAX)
    number = partition.topic_id_partition.partition
    request = ReadRequest(topic=partition.topic, partition=number, offset=offset, max_records=count)
    try:
        read, retry_offsets = await forwarder.read_jobs(request, _COPIED_BYTES, timeout_ms, requester)
    except InvalidRecordError as error:
        return Jobs({offset: str(error)})
    if read.next_offset <= offset:
        raise OffsetNotAvailableError(f"offset {offset} of {partition} cannot be read yet")
    copies: dict[int, Record | str] = dict.fromkeys(range(offset, min(read.next_offset, offset + count)), _DELETED)
    return Jobs(copies | {record.offset: record for record in read.records}, retry_offsets)


def _read_of(start_offset: int, end_offset: int, deliverable: Sequence[tuple[RecordBatchHeader, Buffer]]) -> Read:
    """Finds the offsets that have records. It ends early if scanning more batches would block the event loop."""
    offsets: list[tuple[int, int]] = []
    scanned_bytes = 0
    for index, (header, batch) in enumerate(deliverable):
        if scanned_bytes >= READ_BYTES_MAX:
            return Read(LogSlice(start_offset, header.base_offset, offsets), deliverable[:index])
        ranges, size_bytes = record_ranges(batch, header)
        offsets += ranges
        scanned_bytes += size_bytes
    return Read(LogSlice(start_offset, end_offset, offsets), deliverable)


def _read_of_kept(start_offset: int, kept: BatchExcerpts) -> Read:
    passed_count = bisect_left(kept.ranges, start_offset, key=itemgetter(1))
    offsets = LogSlice(start_offset, kept.header.next_offset, kept.ranges[passed_count:])
    return Read(offsets, [(kept.header, kept.batch)])


def _deliverable(
    outcome: FetchOutcome, located_batches: Sequence[tuple[int, RecordBatchHeader]]
) -> Iterator[tuple[RecordBatchHeader, Buffer]]:
    transactions = [
        (transaction.first_offset, transaction.producer_id) for transaction in outcome.aborted_transactions or ()
    ]
    aborted, data = (AbortedBatches(transactions), bytes(outcome.records)) if transactions else (None, b"")
    view = memoryview(outcome.records)
    for position, header in located_batches:
        is_aborted = aborted is not None and aborted.include(data, position, header)
        if is_for_readers(header, is_aborted=is_aborted, with_retries=True):
            yield header, view[position : position + header.size_bytes]
