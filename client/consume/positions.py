"""The position of a consumer in a partition, and the data that was fetched but not yet returned. Pure.

There are two offsets: `position` is the next record to return to the user, `fetch_offset` is the next one to fetch. The
records between them are buffered. Each change of position other than reading (seek, reset, truncation) starts a new
`generation`, so that the response to an older request is recognized and dropped. No record is lost or duplicated.

Three kinds of batches are skipped: control batches, which have no records for users, the retries of queues, which are
not new events, and with isolation level read_committed those of aborted transactions.
"""

import math
from collections import deque
from collections.abc import Sequence
from typing import Any, Final, NamedTuple, Protocol
from uuid import UUID

from ...proto.errors import CorruptRecordError, KafkaError, OffsetOutOfRangeError
from ...proto.identifiers import TopicPartition
from ...proto.records.aborted_batches import AbortedBatches
from ...proto.records.batch import RecordBatchHeader, batches
from ...proto.records.visibility import is_for_readers
from ..consumer_record import RetryRecord
from ..structs import EARLIEST, ConsumerRecord
from .origin import Origin

_CHUNKS_MAX: Final = 2
"""One chunk to read, and the next one."""


class OpenBatch(NamedTuple):
    """The batch that is being read. `records` is what the reader's `open` has returned."""

    topic_partition: TopicPartition
    header: RecordBatchHeader
    leader_epoch: int | None
    records: Any


class BatchReader(Protocol):
    """Reads batches. The codec is external code, so it is not part of this module."""

    errors: tuple[type[Exception], ...]
    """What `open` and `read` can raise if the data does not match its header."""
    is_full: bool
    """True if it should get no further batch."""

    def crc_is_right(self, buffer: bytes, position: int, header: RecordBatchHeader) -> bool: ...

    def open(self, buffer: bytes, position: int, header: RecordBatchHeader) -> Any: ...

    def read(self, batch: OpenBatch, first: int, taken: list[Any], records_max: int) -> bool:
        """Adds records from offset `first` on, until `taken` has `records_max`. Returns True if the batch has ended."""


class Checkpoint(NamedTuple):
    """An offset to go back to, and the leader epoch of the record before it, if known."""

    offset: int
    epoch: int | None


class Chunk:
    """The data of one fetch for one partition."""

    __slots__ = ("aborted", "batches", "data", "opened_at", "size_bytes", "start_offset")

    def __init__(self, data: bytes, start_offset: int, aborted: Sequence[tuple[int, int]]) -> None:
        self.data = data
        self.aborted = AbortedBatches(aborted) if aborted else None
        self.size_bytes = len(data)
        self.start_offset = start_offset
        self.batches = batches(data)
        self.opened_at = 0  # where in `data` the last batch that was opened begins


class PartitionPosition:
    """An assigned partition. The user's thread takes records and the event loop adds them; both hold the consumer's
    lock.
    """

    def __init__(self, topic_partition: TopicPartition, *, reset: int | None, with_retries: bool = False) -> None:
        self.topic_partition = topic_partition
        self._with_retries = with_retries
        self.position: int | None = None
        self.position_epoch: int | None = None  # the leader epoch of the record before `position`, if known
        # Where reading continues after an aborted transaction: at the last committed offset, or where it began after an
        # assignment or a seek.
        self.checkpoint: Checkpoint | None = None
        self.began_at: int | None = None  # the log's start, if reading began there and nothing was committed since
        self.committed_offset = 0  # the last commit of this consumer since its last seek
        self.has_left_uncommitted = False  # True if a seek has left records behind, and no commit has followed
        # True if the partition starts at the group's committed offset, which is not known yet
        self.awaits_committed = False
        # The offset in the transaction whose end it waits for, if known. Any other committed offset means that the
        # transaction was aborted.
        self.sent_offset: int | None = None
        self.fetch_offset: int | None = None
        self.stop_offset: float = math.inf  # with `until_end`, nothing is fetched from here on
        self.reset = reset  # EARLIEST or LATEST if the offset must be looked up before fetching
        self.last_fetched_epoch: int | None = None
        self.topic_id: UUID | None = None  # the topic that data was fetched from since the last change of position
        self.replaced_topic_id: UUID | None = None  # an error has told the program that this topic is gone
        self.origin: Origin | None = None  # the log that the offsets belong to, if known
        self._needs_seek = False  # an error has told the program that the offsets are not valid in this cluster
        self.paused = False
        self.generation = 0
        self.moves = 0  # grows with each change of position other than reading
        # Records that were read from their batches but not returned yet, in reverse order. `position` is before them.
        self.held: list[ConsumerRecord] = []
        self._after_held: Checkpoint | None = None  # where reading continues after them
        self.is_awaited = False  # True if a read waits for this very partition, so that a full buffer must not delay it
        self.is_dropped = False  # True once the partition is no longer assigned
        self.fetching: int | None = None  # the broker that is asked for records, until it sends some or an error
        self.retry_at_ms = 0
        self.turn = 0  # set to the highest value of all partitions when a fetch returns data
        self.error: KafkaError | None = None  # raised by poll() after all records before it were returned
        self.end_offset: int | None = None  # as of the last fetch: the high watermark, or the last stable offset
        self.last_stable_offset: int | None = None  # as of the last fetch
        self.log_offsets: range | None = None  # as of the last fetch: from the log's start to its high watermark
        self.fetched_at_ms: int | None = None  # the wall time of the last fetch
        self._chunks: deque[Chunk] = deque()
        self._batch: OpenBatch | None = None

    @property
    def buffered_bytes(self) -> int:
        return sum(chunk.size_bytes for chunk in self._chunks)

    @property
    def is_held(self) -> bool:
        """True if the batches have been read beyond `position`."""
        return self._after_held is not None

    @property
    def has_data(self) -> bool:
        """True if `take` may return records or raise an error."""
        return not self.paused and (bool(self._chunks) or self._after_held is not None or self.error is not None)

    @property
    def wants_data(self) -> bool:
        """True if more data should be fetched."""
        return (
            self.fetch_offset is not None
            and self.fetch_offset < self.stop_offset
            and not self.paused
            and self.fetching is None
            and self.error is None
            and len(self._chunks) < _CHUNKS_MAX
        )

    def seek(self, offset: int | None, *, reset: int | None = None, in_transaction: bool = False) -> None:
        """Moves to an offset, or to the one that `reset` will be resolved to. Drops buffered data.

        What was read before in the same transaction is still committed or read again with it.
        """
        checkpoint = None if offset is None else Checkpoint(offset, None)
        if in_transaction and self.checkpoint is not None and self.position != self.checkpoint.offset:
            checkpoint = self.checkpoint
        # The offset of a record that was read belongs to the topic of that time, which may have been replaced.
        is_retry = offset is not None and self.position is not None and 0 < offset < self.position
        topic_id = self.topic_id if is_retry and self.topic_id != self.replaced_topic_id else None
        if self._needs_seek or not offset:  # any other offset may be that of a record from a lost cluster
            self.origin = None
            self._needs_seek = False
        self.committed_offset = 0
        self.has_left_uncommitted |= self.is_uncommitted
        self.began_at = None
        self._move(offset, reset, checkpoint)
        self.topic_id = topic_id

    def _move(self, offset: int | None, reset: int | None, checkpoint: Checkpoint | None) -> None:
        nothing: deque[Chunk] = deque()  # no calls from here on, so that Ctrl-C cannot interrupt the change half-way
        self.generation += 1
        self.moves += 1
        self.held = []
        self._after_held = None
        self.position = self.fetch_offset = offset
        self.position_epoch = None
        self.checkpoint = checkpoint
        self.awaits_committed = False
        self.sent_offset = None
        self.reset = reset
        self.last_fetched_epoch = None
        self.topic_id = None
        self.fetching = None
        self.retry_at_ms = 0
        self.error = None
        self._chunks = nothing
        self._batch = None

    def drop(self) -> None:
        """Notes that the partition is no longer assigned, which ends a loop over its records."""
        self.held = []
        self.moves += 1
        self.is_dropped = True

    def hold(self, records: list[ConsumerRecord], epoch: int | None) -> None:
        """Keeps the records that `take` has just returned, and moves `position` back to the first of them.

        :param epoch: the leader epoch of the record before them, if known
        """
        assert self.position is not None
        if self._after_held is None:
            self._after_held = Checkpoint(self.position, self.position_epoch)
        self.held += records[::-1]
        self.position = records[0].offset
        self.position_epoch = epoch

    def take_held(self, records_max: int) -> list[ConsumerRecord]:
        """Returns up to `records_max` of the held records, and moves `position` past them."""
        records = self.held[-records_max:][::-1]
        del self.held[-records_max:]
        if self.held:
            self.position = records[-1].offset + 1
            self.position_epoch = records[-1].leader_epoch
        elif self._after_held is not None:
            self.position, self.position_epoch = self._after_held
            self._after_held = None
            self._follow_reset()
        return records

    def take_back(self, offset: int | None, epoch: int | None) -> None:
        """Undoes `take`, because the records could not be returned: goes back to where the position was before."""
        if offset is not None:
            self._return_to(offset, epoch)

    def continue_at(self, offset: int, epoch: int | None, topic_id: UUID | None) -> None:
        """Skips the uncommitted records that the program still has from an earlier assignment of this partition."""
        self._return_to(offset, epoch)
        self.topic_id = topic_id

    def _return_to(self, offset: int | None, epoch: int | None) -> None:
        """Moves back to an earlier place in the same log."""
        topic_id = self.topic_id
        self._move(offset, None, self.checkpoint)
        self.position_epoch = self.last_fetched_epoch = epoch
        self.topic_id = topic_id

    @property
    def is_uncommitted(self) -> bool:
        """True if the position has moved since the last commit, or since reading began."""
        return self.position is not None and self.checkpoint is not None and self.position != self.checkpoint.offset

    def undo(self) -> None:
        """Handles an aborted transaction. Reads everything again since the last commit, or since reading began."""
        if self.checkpoint is not None and (self.is_uncommitted or self.is_held):
            self._return_to(*self.checkpoint)

    def start_at(self, offset: int, epoch: int | None) -> None:
        """Starts at a committed offset. `epoch` is the leader epoch of the record before it, if known."""
        self._move(offset, None, Checkpoint(offset, epoch))
        self.position_epoch = self.last_fetched_epoch = epoch

    def await_committed(self, sent_offset: int | None = None) -> None:
        """Handles a transaction whose outcome is unknown. Reads nothing until the committed offset is known."""
        self._move(None, None, self.checkpoint)
        self.sent_offset = sent_offset
        self.awaits_committed = True

    def follow(self, successor: Origin, *, may_reset: bool) -> None:
        """Continues in the cluster that has replaced that of `origin`, or sets `error` if the program must decide.

        :param may_reset: whether the position may go back without an error
        """
        origin = self.origin
        if origin is None or origin.cluster_id == successor.cluster_id:
            return  # the program has called seek() in the meantime
        if not successor.continues(origin):
            if self.position is None:
                self.checkpoint = None
                self.origin = successor
            else:
                self._stop("has a new topic id. Restart this consumer, so that it continues at its committed offsets")
            return
        end_offset = successor.restored_end(origin, self.topic_partition.partition)
        if end_offset is None:
            self.origin = successor
            return

        if self.position is not None:
            if self.position > end_offset and not may_reset:
                self._stop(
                    f"has lost its records from offset {end_offset} on. Because auto_offset_reset is 'none', you must "
                    "seek there to read the new ones"
                )
                return
            self._move(min(self.position, end_offset), None, self.checkpoint)
        if self.checkpoint is not None:
            self.checkpoint = Checkpoint(min(self.checkpoint.offset, end_offset), None)
        self.committed_offset = 0
        self._needs_seek = False
        self.origin = successor

    def _stop(self, reason: str) -> None:
        self._move(self.position, None, self.checkpoint)
        self._needs_seek = True
        self.error = OffsetOutOfRangeError(
            f"another cluster has taken over these addresses, and {self.topic_partition} {reason}"
        )

    def is_of_recreated_topic(self, topic_id: UUID) -> bool:
        """Returns True if the next fetch would read from another topic with the same name."""
        return self.topic_id not in (None, topic_id)

    @property
    def is_drained(self) -> bool:
        """True if all fetched records have been returned, and more data should be fetched."""
        return self.wants_data and not self._chunks and not self.is_held

    @property
    def is_at_end(self) -> bool:
        """True if everything that the last fetch knew of has been returned."""
        if self.fetch_offset is None or self.end_offset is None:
            return False
        return self.fetch_offset >= self.end_offset and not self.has_data

    @property
    def is_untouched(self) -> bool:
        """True if reading began at the log's start, and nothing has been returned or committed since."""
        return self.began_at is not None and self.position == self.began_at

    def past_markers(self) -> Checkpoint:
        """Returns the offset to commit: `position`, or a later one if no record for the program lies between them.

        Otherwise a group would keep a lag, and would seem to have missed a record once the marker is deleted.
        """
        assert self.position is not None
        for record in self.held[-1:]:  # a loop may take it at any moment, without the lock
            is_same_epoch = record.offset == self.position or record.leader_epoch == self.position_epoch
            return Checkpoint(record.offset, self.position_epoch if is_same_epoch else None)
        place = self._after_held or Checkpoint(self.position, self.position_epoch)
        for chunk in self._chunks:
            for _, header in batches(chunk.data, chunk.opened_at):
                if header.next_offset <= place.offset:
                    continue
                if is_for_readers(header, with_retries=self._with_retries):
                    return place
                place = Checkpoint(header.next_offset, _known_epoch(header))
        return place

    def reset_to(self, offset: int) -> None:
        """Sets the offset that `reset` was resolved to. Buffered records are still returned first."""
        self.began_at = offset if self.reset == EARLIEST else None
        self.reset = None
        self.fetch_offset = offset
        self.last_fetched_epoch = None
        if self.checkpoint is None:
            self.checkpoint = Checkpoint(offset, None)
        if not self._chunks and not self.is_held:
            self._skip_to(offset)

    def out_of_range(self, reset: int) -> None:
        """Drops the next offset, which the broker does not have. `reset` says where to continue."""
        self.fetch_offset = None
        self.reset = reset

    def truncated_to(self, end_offset: int, epoch: int) -> None:
        """Handles a log that was truncated below the position (KIP-320). Goes back to where it still matches."""
        offset = end_offset if self.position is None else min(self.position, end_offset)
        kept = self.checkpoint
        self._move(offset, None, kept if kept is not None and kept.offset <= offset else Checkpoint(offset, None))
        self.last_fetched_epoch = epoch

    def add(self, data: bytes, aborted: Sequence[tuple[int, int]] = ()) -> None:
        """Adds the data of a fetch from `fetch_offset`. `aborted` has the first offset and the producer id of each
        transaction whose records must be left out.

        :raises CorruptRecordError: the data does not consist of batches
        """
        assert self.fetch_offset is not None
        next_offset = self.fetch_offset
        epoch = self.last_fetched_epoch
        for start, header in batches(data):
            if header.base_offset >= self.stop_offset:  # a partition always ends between two batches
                data = data[:start]
                next_offset = max(next_offset, int(self.stop_offset))
                break
            next_offset = header.next_offset
            epoch = header.partition_leader_epoch
        if next_offset > self.fetch_offset:
            self._chunks.append(Chunk(data, self.fetch_offset, aborted))
            self.is_awaited = False
            self.fetch_offset = next_offset
            self.last_fetched_epoch = epoch

    def take(self, records_max: int, reader: BatchReader, *, check_crc: bool) -> list[ConsumerRecord]:
        """Returns up to `records_max` records in order, with keys and values as bytes, and moves `position` past them.

        :raises CorruptRecordError: the next batch is damaged; the position stays before it
        :raises KafkaError: an error of fetching, after all records before it were returned; if nothing says where to
            continue, it is raised again until a seek
        """
        taken = self.take_held(records_max) if self.is_held else []
        while len(taken) < records_max and not reader.is_full:
            batch = self._batch or self._next_batch(reader, check_crc=check_crc)
            if batch is None:
                break
            assert self.position is not None
            earlier_count = len(taken)
            try:
                has_ended = reader.read(batch, self.position, taken, records_max)
            except reader.errors as error:
                if taken:
                    self.position = taken[-1].offset + 1
                self._damaged(batch.header, str(error))
                break
            finally:
                if self._with_retries and batch.header.has_retries:
                    taken[earlier_count:] = [RetryRecord(*record) for record in taken[earlier_count:]]
            self.position = batch.header.next_offset if has_ended else taken[-1].offset + 1
            self.position_epoch = batch.leader_epoch
            self._batch = None if has_ended else batch
        failure = self.error
        if not taken and failure is not None and not self._chunks:
            # If a fetch is still possible, a persistent error comes back with the next one. Otherwise the error must be
            # kept.
            if self.fetch_offset is not None or self.reset is not None or self.awaits_committed:
                self.error = None
            raise failure
        return taken

    def _next_batch(self, reader: BatchReader, *, check_crc: bool) -> OpenBatch | None:
        """Opens the next batch. Returns None if there is none, or if it is damaged, in which case `error` is set."""
        while self._chunks:
            chunk = self._chunks[0]
            if self.position is None or self.position < chunk.start_offset:
                self.position = chunk.start_offset
            for position, header in chunk.batches:
                is_new = header.next_offset > self.position
                if is_new and check_crc and not reader.crc_is_right(chunk.data, position, header):
                    self._damaged(header, "its CRC is wrong")
                    break
                is_aborted = chunk.aborted is not None and chunk.aborted.include(chunk.data, position, header)
                if not is_new:
                    continue
                if not is_for_readers(header, is_aborted=is_aborted, with_retries=self._with_retries):
                    self.position = header.next_offset
                    self.position_epoch = _known_epoch(header)
                    continue
                try:
                    records = reader.open(chunk.data, position, header)
                except reader.errors as error:
                    self._damaged(header, str(error))
                    break
                chunk.opened_at = position
                return OpenBatch(self.topic_partition, header, _known_epoch(header), records)
            else:
                self._chunks.popleft()
        self._follow_reset()
        return None

    def _follow_reset(self) -> None:
        """Moves `position` to `fetch_offset` if all records before it were returned, because there may have been a
        reset.
        """
        if not self._chunks and self.fetch_offset not in (None, self.position):
            self._skip_to(self.fetch_offset)

    def _skip_to(self, offset: int | None) -> None:
        """Continues at `offset`. The leader epoch of the record before it is unknown. A wrong epoch in a committed
        offset would look like a truncation to the next consumer.
        """
        self.position = offset
        self.position_epoch = None

    def _damaged(self, header: RecordBatchHeader, what: str) -> None:
        """Drops everything from the damaged batch on. The error is raised after the records before it were returned.

        The next poll then fetches the batch again, because it may have been damaged in transit or on one replica only.
        """
        self._move(self.position, None, self.checkpoint)
        self.error = CorruptRecordError(
            f"the record batch of {self.topic_partition} at offset {header.base_offset} is damaged: {what}; to skip "
            f"it, seek to offset {header.next_offset}"
        )


def _known_epoch(header: RecordBatchHeader) -> int | None:
    return header.partition_leader_epoch if header.partition_leader_epoch >= 0 else None
