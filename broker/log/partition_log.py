"""One partition's log, with appends, reads and truncation.

A log is a sequence of segments. It knows nothing about leaders, followers or the high watermark, and calls nobody above
it; `replication/` decides who may append what. All calls come from one thread. Appends go to the page cache, until
`sync` or `flush` is called.

    log_start_offset <= recovery_point <= log_end_offset, except that a truncation or a new log start may pass the
    recovery point

Only `broker/log` uses the log's parts. Other code has its methods, and the longer reads in `views/`.
"""

from contextlib import suppress
from typing import Final, override

from ...proto.errors import CorruptRecordError, KafkaStorageError, OffsetOutOfRangeError, RecordListTooLargeError
from ...proto.identifiers import LeaderEpoch, Offset, ProducerEpoch, ProducerId, TopicId
from ...proto.records.batch import CONTROL_FLAG, Buffer, RecordBatchHeader, parse_header
from ...proto.records.transaction_marker import TransactionMarker, encode_marker
from .checkpoints.checkpointed_log import CheckpointedLog
from .checkpoints.log_checkpoint import LogCheckpoint
from .directory_parts import DirectoryParts
from .errors import CorruptFileError
from .formats.epoch_cache import EpochEntry
from .integrity.damage import LogDamage
from .integrity.lost_files import LostFiles
from .integrity.summaries import Summaries
from .log_config import LogConfig
from .log_parts import AppendedBatch as AppendedBatch  # re-exported for callers that append
from .log_parts import LogParts
from .producers.open_transactions import AbortedTransaction
from .producers.producer_entry import ProducerEntry
from .reading.deferred_reads import DeferredReads
from .reading.log_reader import LogReader
from .segments.batch_run import lacks_records
from .segments.batch_time import FindFirst, first_record_at
from .segments.segment_age import SegmentAge
from .segments.segment_scan import DamagedRange
from .segments.segment_search import locate
from .storage.compaction_marks import CompactionMarks
from .storage.compaction_progress import CompactionProgress
from .storage.disk_gauge import DiskGauge
from .storage.log_storage import LogStorage
from .storage.rolling import Rolling
from .syncer import Syncer, Then
from .unsynced import Unsynced
from .writing.batch_writer import BatchWriter, Gap
from .writing.derived_state import DerivedState
from .writing.follower_run import LogEnd, checked_headers
from .writing.inactive_segments import InactiveSegments
from .writing.segment_roller import SegmentRoller
from .writing.truncation import Truncation


class PartitionLog:
    """The log of one replica on this broker."""

    def __init__(self, storage: LogStorage, config: LogConfig, parts: LogParts) -> None:
        self.topic_partition: Final = storage.topic_partition
        self.config = config
        self.shortening: Final = parts.shortening  # what recovery found when the log was opened

        self.storage: Final = storage
        self.start: Final = parts.start
        self.segments: Final = parts.segments
        self.state: Final = parts.state
        self._build_parts(parts)

        # Until `join_directory`, the log has these to itself.
        self.disk = DiskGauge()
        self._syncer = Syncer(storage.threads)
        self.unsynced.configure(config)

    def _build_parts(self, parts: LogParts) -> None:
        """Creates the other parts. Each one knows only those before it."""
        storage, segments, state = self.storage, self.segments, self.state
        start, epoch_cache, aborted = parts.start, parts.epoch_cache, parts.aborted
        self.compaction = CompactionProgress(storage, state, epoch_cache)
        self.damage = LogDamage(storage, segments, epoch_cache, state, start)
        self.lost_files = LostFiles(storage, segments, self.damage, start, state)
        self.summaries = Summaries(storage, segments, epoch_cache, aborted, parts.snapshots, state, self.damage)
        self.reader = LogReader(storage, segments, epoch_cache, state, self.damage)
        self.unsynced = Unsynced(storage, start, segments, aborted, state, self.lost_files, parts.recovery_point)
        self.derived = DerivedState(parts, storage, self.damage, self.summaries, self.unsynced)
        start.log_opened(segments.base_offset)
        self.checkpointed = CheckpointedLog(start, segments, self.unsynced, state, epoch_cache, self.compaction)
        self.checkpoint = LogCheckpoint(self.checkpointed)
        self.inactive_segments = InactiveSegments(storage, segments, self.reader, self.derived, state)
        self.roller = SegmentRoller(storage, segments, self.derived, self.summaries, self.unsynced, self.lost_files)
        self._writer = BatchWriter(
            storage=storage,
            segments=segments,
            roller=self.roller,
            reader=self.reader,
            state=state,
            derived=self.derived,
            compaction=self.compaction,
            lost_files=self.lost_files,
            unsynced=self.unsynced,
        )
        self._truncation = Truncation(
            storage=storage,
            start=start,
            segments=segments,
            inactive_segments=self.inactive_segments,
            roller=self.roller,
            reader=self.reader,
            state=state,
            derived=self.derived,
            summaries=self.summaries,
            compaction=self.compaction,
            damage=self.damage,
            lost_files=self.lost_files,
            unsynced=self.unsynced,
            checkpoint=self.checkpoint,
        )

    @override
    def __repr__(self) -> str:
        return f"PartitionLog({self.topic_partition}, {self.start.offset}..{self.segments.end_offset})"

    @property
    def topic_id(self) -> TopicId:
        return self.state.topic_id

    @property
    def log_start_offset(self) -> Offset:
        return self.start.offset

    @property
    def log_end_offset(self) -> Offset:
        return self.segments.end_offset

    @property
    def recovery_point(self) -> Offset:
        """The offset below which everything is known to be on disk."""
        return self.unsynced.synced_below

    @property
    def truncations(self) -> int:
        """Changes whenever batches are removed from the end or replaced."""
        return self.segments.truncations

    @property
    def has_gaps(self) -> bool:
        """True if compaction may have removed records."""
        return self.state.has_gaps

    @property
    def directory(self) -> str:
        """The directory that holds the log's files."""
        return self.storage.directory

    @property
    def failure(self) -> str | None:
        """The reason why appends fail until the log is reopened, or None if the log has not failed."""
        return self.storage.failure

    @property
    def closed(self) -> bool:
        """True if the log's files are closed permanently."""
        return self.storage.closed

    @property
    def size_bytes(self) -> int:
        """The total size of all segments."""
        return self.segments.size_bytes

    @property
    def segment_count(self) -> int:
        return len(self.segments)

    # -- segments

    @property
    def has_batches(self) -> bool:
        """True if any segment has a batch, even one below the log start."""
        return not self.segments.is_empty

    @property
    def first_stored_offset(self) -> Offset:
        """Where the first segment begins, which may be below the log start."""
        return self.segments.base_offset

    @property
    def active_base_offset(self) -> int:
        """Where the segment begins that takes the appends."""
        return self.segments.active.base_offset

    def segment_end(self, offset: int) -> int | None:
        """Returns where the segment with this offset ends, or None if that is the active one."""
        segment = self.segments.containing(offset)
        return None if segment is self.segments.active else self.segments.end_of(segment)

    def segment_sizes(self, offset: int) -> list[int]:
        """Returns the sizes of the segment with this offset, and of all later ones."""
        return [segment.size for segment in self.segments.from_offset(offset)]

    def newest_timestamp_near(self, offset: int) -> int:
        """Returns the largest timestamp in the segment with this offset; -1 if it has none."""
        return self.segments.containing(offset).largest[0]

    def segment_ages(self, offset: int = 0) -> list[SegmentAge]:
        """Describes the segment with this offset, and all later ones, as retention sees them."""
        segments = self.segments.from_offset(offset)
        ends = self.segments.ends(self.log_end_offset)[-len(segments) :]
        pairs = zip(segments, ends, strict=True)
        return [SegmentAge(end, segment.size, segment.largest[0], segment.modified_ms) for segment, end in pairs]

    def estimated_bytes_from(self, offset: int) -> int:
        """Returns the size of the batch with this offset and of all later ones. On failure, its segment counts."""
        segments = self.segments.from_offset(offset)
        size_bytes = sum(segment.size for segment in segments)
        if offset >= self.segments.base_offset:
            with suppress(CorruptFileError, OSError):
                located = locate(segments[0], offset, self.has_gaps)
                size_bytes -= segments[0].size if located is None else located[0]
        return size_bytes

    # -- append

    def append_as_leader(
        self,
        batch: bytearray | memoryview,
        *,
        leader_epoch: LeaderEpoch,
        now_ms: int,
        is_first_leader: bool | None = None,
        log_append_time: bool = False,
        header: RecordBatchHeader | None = None,
        is_own_state: bool = False,
        rolling: Rolling = Rolling.AT_ONCE,
    ) -> AppendedBatch:
        """Appends one batch that `check_produced_batch` has accepted. `batch` is modified in place.

        :param is_first_leader: True in the partition's first leader epoch, which by default is 0
        :param header: the batch's header, if the caller has already parsed it
        :param is_own_state: True if a coordinator writes the batch for a producer, so that its sequence number is
            meaningless
        :raises OutOfOrderSequenceNumberError, InvalidProducerEpochError, InvalidRecordError, InvalidTxnStateError: see
            `ProducerStates.check`.
        :raises UnpreparedAppend: see `Rolling`; the batch is unchanged.
        :raises RecordListTooLargeError: the batch is larger than a segment.
        :raises KafkaStorageError: the disk failed; nothing was appended.
        """
        if header is None:
            header = parse_header(batch)
        has_producer = header.producer_id >= 0
        is_marker = has_producer and header.attributes & CONTROL_FLAG != 0
        if has_producer and self.damage.producers_unknown_from is not None:
            raise self.damage.state_error()
        if has_producer and not is_marker:
            duplicate = None
            if is_own_state:
                self.derived.producers.check_own_state(header)
            else:
                duplicate = self.derived.producers.check(
                    header, not leader_epoch if is_first_leader is None else is_first_leader
                )
            if duplicate is not None:
                append_time = duplicate.timestamp_ms if log_append_time else None
                first = Offset(duplicate.first_offset)
                last = Offset(duplicate.last_offset)
                return AppendedBatch(first, last, True, append_time)
        size = len(batch)
        if size > self.config.segment_bytes and not is_marker:  # without its marker, a transaction never ends
            raise RecordListTooLargeError(
                f"the record batch has {size} bytes, but segment.bytes is {self.config.segment_bytes}"
            )
        base_offset, config = self.segments.end_offset, self.config
        rolled = True  # perhaps, if the write fails
        try:
            rolled = self._writer.write_batch(batch, header, leader_epoch, config, now_ms, log_append_time, rolling)
        finally:
            if rolled:
                self._sync_if_due()
        self.disk.note_written(size)
        return AppendedBatch(
            base_offset, Offset(self.segments.end_offset - 1), False, now_ms if log_append_time else None
        )

    def append_marker(
        self,
        marker: TransactionMarker,
        transaction_version: int,
        *,
        leader_epoch: LeaderEpoch,
        now_ms: int,
        rolling: Rolling = Rolling.AT_ONCE,
    ) -> AppendedBatch:
        """Appends the marker that ends a transaction.

        A repeated marker is a duplicate, and changes nothing. It gets the offset of the log's last record, so a caller
        that waits for that offset also waits for the original marker.

        :raises InvalidProducerEpochError, TransactionCoordinatorFencedError: see `ProducerStates.check_marker`.
        :raises KafkaStorageError: the disk failed; nothing was appended.
        """
        if self.damage.producers_unknown_from is not None:
            raise self.damage.state_error()
        if self.derived.producers.check_marker(marker, transaction_version):
            last_offset = Offset(self.segments.end_offset - 1)
            return AppendedBatch(last_offset, last_offset, True, None)
        appended = self.append_as_leader(
            encode_marker(marker, now_ms), leader_epoch=leader_epoch, now_ms=now_ms, rolling=rolling
        )
        self.derived.producers.marked(marker)
        return appended

    def append_as_follower(
        self,
        records: bytes | memoryview,
        *,
        now_ms: int = 0,
        gaps: bool = False,
        cleaned_by: int = 0,
        cleaned_by_epoch: LeaderEpoch | None = None,
        rolling: Rolling = Rolling.AT_ONCE,
    ) -> None:
        """Appends batches as the leader wrote them. All are checked before the first byte is written.

        `gaps` is True if the leader's log was compacted, so that offsets may be missing. The records that replaced the
        missing ones lie below `cleaned_by`. The last of them has the epoch `cleaned_by_epoch`; None stands for the
        epoch of the last batch in `records`.

        A new epoch is recorded as beginning at the end of the previous batch, although after a gap it may really have
        begun later. Otherwise a replica that asks where the previous epoch ends could be told to keep its own records
        in the gap.

        :raises UnpreparedAppend: see `Rolling`; nothing was appended.
        :raises CorruptRecordError: a batch fails its checks, or does not begin where the log ends; nothing was
            appended.
        :raises KafkaStorageError: the disk failed. Some of the batches may have been appended, but none in part.
        """
        if self.storage.failure is not None:
            raise self.storage.failed()
        epoch = self.derived.epoch_cache.epoch_for_offset(self.segments.end_offset - 1) or 0
        try:
            is_empty = self.segments.is_empty or self.start.offset == self.segments.end_offset
            end_of_log = LogEnd(self.segments.end_offset, epoch, is_empty)
            headers, has_gap = checked_headers(records, end_of_log, gaps=gaps)
        except CorruptRecordError as error:
            raise CorruptRecordError(f"{self.topic_partition}: {error}") from error
        if not headers:
            return
        log_start_offset = self.start.offset
        restarts = headers[0].base_offset < self.segments.end_offset
        if restarts:
            # The log is still empty and begins in the middle of this batch, because the leader's log start is there.
            self.truncate_fully_and_start_at(Offset(headers[0].base_offset))
        gap = None
        if has_gap or (gaps and any(map(lacks_records, headers))):
            last = headers[-1]
            if cleaned_by <= last.next_offset or cleaned_by_epoch is None:
                cleaned_by_epoch = LeaderEpoch(last.partition_leader_epoch)
            gap = Gap(Offset(max(cleaned_by, last.next_offset)), cleaned_by_epoch)
        may_wait = rolling is Rolling.WHEN_PREPARED and not restarts  # a restart has changed the log already
        rolled = True
        try:
            rolled = self._writer.write_run(records, headers, gap, self.config, now_ms, rolling, may_wait=may_wait)
            self.disk.note_written(len(records))
        finally:
            if rolled:
                self._sync_if_due()
            # Restore the log start, which may lie inside the first batch. If the append failed, it must not pass the
            # log end.
            self.start.move_to(min(log_start_offset, self.segments.end_offset))
            if headers[0].base_offset < log_start_offset:
                self.derived.start_advanced()
        if restarts:
            self._write_start(self.start.offset)

    def roll(self, now_ms: int) -> None:
        """Begins a new segment now, unless the active one is empty.

        :raises KafkaStorageError: the disk failed.
        """
        if self.segments.active.size:
            try:
                self.reader.load_index_tails(self.segments.active)
                self.roller.begin_segment(self.segments.end_offset, self.config, now_ms)
            except (OSError, CorruptFileError) as error:
                raise self.lost_files.error("cannot begin a new segment", error) from error
            self.sync()

    # -- producers and their transactions (rule 17)

    def producer_entry(self, producer_id: int) -> ProducerEntry | None:
        """Returns the state of a producer, or None if the log does not know it."""
        return self.derived.producers.get(producer_id)

    def producer_entries(self) -> list[tuple[int, ProducerEntry]]:
        """Returns all producers that the log knows, with their ids."""
        states = self.derived.producers
        return [(producer_id, entry) for producer_id in states if (entry := states.get(producer_id)) is not None]

    @property
    def producer_count(self) -> int:
        """How many producers the log knows."""
        return len(self.derived.producers)

    def is_retry(self, header: RecordBatchHeader, is_first_leader: bool, transaction_version: int = 1) -> bool:
        """Checks the epoch and the sequence number of a batch, and returns True if the log has it already.

        :raises KafkaError: see `ProducerStates.check`.
        """
        return self.derived.producers.check(header, is_first_leader, transaction_version) is not None

    def check_own_state(self, header: RecordBatchHeader) -> None:
        """Checks the epoch of a batch that a coordinator writes for a producer."""
        self.derived.producers.check_own_state(header)

    def take_any_sequence(self, producer_id: int) -> None:
        """Lets the next batch of an unknown producer have any sequence number."""
        self.derived.producers.take_any_sequence_of(producer_id)

    def forget_producer(self, producer_id: int) -> None:
        """Forgets a producer, as if it had expired."""
        self.derived.producers.forget(producer_id)

    def open_transaction(self, producer_id: ProducerId) -> ProducerEpoch | None:
        """Returns the epoch of the transaction that this producer has open here; None if there is none."""
        return self.derived.producers.open_transaction(producer_id)

    @property
    def first_open_offset(self) -> int | None:
        """Where the oldest open transaction begins, or None if there is none."""
        return self.derived.producers.transactions.first_offset

    @property
    def open_transaction_count(self) -> int:
        """How many transactions are open."""
        return len(self.derived.producers.transactions)

    def forget_stable_transactions(self, high_watermark: Offset) -> None:
        """Forgets the transactions whose markers are committed. Call this when the high watermark has advanced."""
        transactions = self.derived.producers.transactions
        if transactions.any:
            transactions.drop_stable(high_watermark)

    @property
    def has_aborted_transactions(self) -> bool:
        """True if the log has records of any aborted transaction."""
        return bool(self.derived.aborted)

    def last_stable_offset(self, high_watermark: Offset) -> Offset:
        """Returns the end of what a consumer with isolation.level=read_committed may read."""
        transactions = self.derived.producers.transactions
        stable_offset = transactions.last_stable_offset(high_watermark) if transactions.any else high_watermark
        return max(stable_offset, self.start.offset)

    def aborted_transactions(self, start: Offset, end: Offset) -> list[AbortedTransaction]:
        """Returns the aborted transactions with records from `start` to `end`, in the order of their first offsets.

        :raises KafkaStorageError: the disk failed.
        """
        try:
            return self.derived.aborted.find(start, end)
        except (OSError, CorruptFileError) as error:
            raise self.lost_files.error("cannot read the aborted transactions", error) from error

    def take_producers(self, snapshot: bytes) -> None:
        """Loads a producer snapshot into an empty log, so that it recognizes retries of earlier batches (rule 17).

        :raises KafkaStorageError: the disk failed, or the snapshot is damaged.
        """
        try:
            self.derived.take_producers(snapshot)
        except (OSError, CorruptFileError) as error:
            raise self.lost_files.error("cannot store the state of the producers", error) from error

    # -- leader epochs

    @property
    def epoch_entries(self) -> tuple[EpochEntry, ...]:
        """Where each leader epoch begins."""
        return self.derived.epoch_cache.entries

    @property
    def earliest_epoch(self) -> LeaderEpoch | None:
        """The oldest leader epoch that the log knows."""
        return self.derived.epoch_cache.earliest_epoch

    @property
    def latest_epoch(self) -> LeaderEpoch | None:
        return self.derived.epoch_cache.latest_epoch

    def epoch_for_offset(self, offset: int) -> LeaderEpoch | None:
        """Returns the leader epoch in which this offset was written, if that is known."""
        return self.derived.epoch_cache.epoch_for_offset(offset)

    def assign_epoch(self, epoch: LeaderEpoch, start_offset: Offset) -> None:
        """Notes where the epoch of a new leader begins, before its first append (rule 13).

        :raises KafkaStorageError: the disk failed.
        """
        try:
            self.derived.epochs.assign(epoch, start_offset)
        except OSError as error:
            raise self.lost_files.error("cannot write the epoch checkpoint", error) from error

    def end_offset_for_epoch(self, epoch: LeaderEpoch) -> tuple[LeaderEpoch | None, Offset]:
        """Returns the largest known epoch up to `epoch`, and its end offset; see `EpochCache.end_offset_for`."""
        return self.derived.epoch_cache.end_offset_for(epoch, self.segments.end_offset)

    # -- read

    def read(self, offset: Offset, *, max_bytes: int, end_offset: Offset, min_one_batch: bool = True) -> bytes:
        """Returns a copy of what `view` returns, with the same errors."""
        records = self.view(offset, max_bytes=max_bytes, end_offset=end_offset, min_one_batch=min_one_batch)
        return records if type(records) is bytes else bytes(records)

    def view(
        self,
        offset: Offset,
        *,
        max_bytes: int,
        end_offset: Offset,
        min_one_batch: bool = True,
        large_bytes_max: int | None = None,
        reads: DeferredReads | None = None,
    ) -> Buffer:
        """Returns about `max_bytes` of complete batches, from the one that holds `offset` up to `end_offset`.

        Every batch is checked, so a flipped bit on disk is never served. The first batch is returned even if it is
        larger than `max_bytes`, unless `min_one_batch` is false. Returns b"" if `offset` is at or past `end_offset`.

        The result may be a slice of a buffer up to twice its size, which it keeps in memory.

        :raises ReadDeferred: `reads` was given, and has noted what a thread must read first.
        :raises LargeBatchError: the first batch is a large one, and exceeds both `max_bytes` and `large_bytes_max`.
        :raises OffsetOutOfRangeError: `offset` is below the log start or past the log end.
        :raises LogCorruptError: `offset` is in a damaged range. (Intact batches before one are returned.)
        :raises KafkaStorageError: the disk failed.
        """
        if not self.start.offset <= offset <= self.segments.end_offset:
            raise OffsetOutOfRangeError(
                f"{self.topic_partition}: offset {offset} is not in {self.start.offset}..{self.segments.end_offset}"
            )
        if offset >= end_offset or offset == self.segments.end_offset:
            return b""
        try:
            return self.reader.read(
                offset,
                max_bytes,
                end_offset,
                min_one_batch,
                log_end_offset=self.segments.end_offset,
                large_bytes_max=large_bytes_max,
                reads=reads,
            )
        except OSError as error:
            raise self.lost_files.error(f"read at offset {offset} failed", error) from error

    def offset_for_timestamp(
        self, timestamp_ms: int, find_first: FindFirst = first_record_at, start: int = 0
    ) -> tuple[int, Offset] | None:
        """Returns (timestamp, offset) of the first record from `start` on that is not before `timestamp_ms`, or None.

        :raises LogCorruptError, KafkaStorageError: as `view`.
        """
        try:
            return self.reader.offset_for_timestamp(
                timestamp_ms, max(Offset(start), self.start.offset), self.segments.end_offset, find_first
            )
        except OSError as error:
            raise self.lost_files.error("look-up by timestamp failed", error) from error

    def max_timestamp(self, find_first: FindFirst = first_record_at, start: int = 0) -> tuple[int, Offset] | None:
        """Returns (timestamp, offset) of the newest record from `start` on, or None if none has one (KIP-734).

        :raises LogCorruptError, KafkaStorageError: as `view`.
        """
        try:
            return self.reader.newest_record(
                max(Offset(start), self.start.offset), self.segments.end_offset, find_first
            )
        except OSError as error:
            raise self.lost_files.error("look-up by timestamp failed", error) from error

    # -- damage (rule 39), and doubts whether this is the log that its folder should hold (rule 40)

    @property
    def is_damaged(self) -> bool:
        """True if a repair has anything to do."""
        return bool(self.damage)

    @property
    def may_be_damaged(self) -> bool:
        """False if the log has no damage, not even below its start. This is cheaper than `is_damaged`."""
        return self.damage.any

    @property
    def damaged_ranges(self) -> tuple[DamagedRange, ...]:
        """The ranges that reach past the log start, in order."""
        return self.damage.ranges

    @property
    def unrepairable_ranges(self) -> frozenset[DamagedRange]:
        """The ranges that every other replica has said it lacks."""
        return self.damage.unrepairable

    def damage_at(self, offset: int) -> DamagedRange | None:
        """Returns the range that holds `offset`."""
        return self.damage.at(offset)

    @property
    def repairable_from(self) -> int:
        """The first offset that waits for a repair; a very large one if there is none."""
        return self.damage.repairable_from()

    @property
    def lacks_producer_state(self) -> bool:
        """True if a repair must rebuild the state of the producers, or the aborted transactions."""
        return self.damage.lacks_state

    def check_outcomes(self, records: Buffer) -> None:
        """Checks that these records of the log can be served to a read_committed consumer.

        :raises LogCorruptError: it is unknown whether a transaction in `records` was aborted.
        """
        if self.damage.any:
            self.damage.check_outcomes(records)

    @property
    def is_offline(self) -> bool:
        """True if the log's directory has failed (rule 46)."""
        return self.storage.is_offline

    @property
    def is_in_doubt(self) -> bool:
        """True if this log may lead only if no other can, and must be compared with its leader's as a follower."""
        return self.state.is_in_doubt

    @property
    def has_stale_segments(self) -> bool:
        """True if the reason for the doubt is that old files were copied over the log."""
        return self.state.has_stale_segments

    def clear_doubt(self) -> None:
        """Clears the doubt about a log that was elected, or found to match its leader's."""
        self.state.clear_doubt()

    @property
    def missing_up_to(self) -> Offset:
        """The end of the committed records that the start has found the log to lack, or 0."""
        return self.checkpointed.missing_up_to

    def stop_missing_records(self) -> None:
        """Notes that those records are back, or are lost for good."""
        self.checkpointed.records_missing(Offset(0), None)

    # -- compaction (rule 41)

    @property
    def compaction_marks(self) -> CompactionMarks:
        """What compaction has done to the log so far."""
        state = self.state
        cleaned_to = self.compaction.cleaned_to
        copied = 0 if state.has_stale_segments else min(state.copied_clean_below, state.cleaned_by)
        return CompactionMarks(
            cleaned_to,
            state.cleaned_by,
            state.cleaned_by_epoch,
            state.removed_below,
            state.copied_clean_below,
            max(cleaned_to, copied, self.log_start_offset),
            self.compaction.uncleanable is not None,
        )

    @property
    def compacted_end(self) -> tuple[Offset, int]:
        """The `cleaned_by` for a copy of this log, with its leader epoch. An unclean election may have lowered it."""
        offset = min(self.compaction_marks.compacted_below, self.log_end_offset)
        return offset, self.epoch_for_offset(offset - 1) or 0

    def take_removal_marks(self, removed_below: int, copied_clean_below: int) -> None:
        """Writes the marks that a leader has sent. The next append waits until they are on the disk.

        :raises KafkaStorageError: the disk failed.
        """
        try:
            self.state.set_removal_marks(removed_below, copied_clean_below, is_deferred=True)
        except OSError as error:
            raise self.lost_files.error("cannot write the removal marks", error) from error

    def limit_removal_marks(self) -> None:
        """Lowers the marks to the log end, because the offsets from there on will be given to new records.

        :raises KafkaStorageError: the disk failed.
        """
        try:
            self.state.limit_removal_marks(self.log_end_offset)
        except OSError as error:
            raise self.lost_files.error("cannot write the removal marks", error) from error

    # -- truncate

    def prepare_truncation(self, offset: Offset, *, hides_records: bool = False) -> bool:
        """Returns True if a truncation to `offset` should wait for the directory's next checkpoint. Then ask again.

        :param hides_records: the log start moves to `offset` now, and `advance_log_start_to` with `at_once` will follow
        :raises KafkaStorageError: the disk failed.
        """
        if hides_records and offset > self.log_start_offset:
            self.start.set_checkpoint_owed(True)
            self.advance_log_start_to(offset)
        return self.checkpoint.prepare_truncation(offset)

    def write_checkpoints(self) -> None:
        """Writes the checkpoints at once, if they promise more than the log and its high watermark do. Blocks.

        :raises OSError: the disk failed.
        """
        self.checkpoint.write()

    def truncate_to(self, offset: Offset) -> None:
        """Removes everything from `offset` on, including the whole batch that holds it.

        The epoch cache is truncated even if no batch is removed (rule 14).

        :raises KafkaStorageError: the disk failed. If the files were being changed, the log must be opened again.
        """
        self._truncation.truncate_to(offset, self.config)
        self._sync_if_due()

    def truncate_fully_and_start_at(self, offset: Offset) -> None:
        """Empties the log; the next batch gets `offset`. A log that had failed can be used again.

        :raises KafkaStorageError: the disk failed.
        """
        self._truncation.restart_at(offset, self.config)

    # -- the log start (rule 36); see `log_start.py`

    @property
    def deleted_below(self) -> Offset:
        """How much of the log start retention or DeleteRecords explains."""
        return Offset(min(self.start.explained_to, self.log_start_offset))

    @property
    def has_lost_start(self) -> bool:
        """True if the log starts later than any deletion explains."""
        return self.start.is_lost

    @property
    def deletion_due_ms(self) -> int:
        """The leader's time at the last deletion by age, or 0 if the last one did not depend on a clock."""
        return self.start.due_ms

    def accept_explanation(self, explained_to: int, due_ms: int) -> None:
        """Takes over the leader's explanation of a deletion, if it reaches further than this log's."""
        self.start.accept_explanation(explained_to, due_ms)

    def explain_restart(self, offset: int) -> None:
        """Notes that the records below `offset` are left out on purpose. Call it before the log is restarted there."""
        self.start.deletion_is_due(0)
        self.start.explain(offset)

    def delete_below(self, offset: Offset, *, due_ms: int = 0) -> bool:
        """Deletes the records below `offset` on a leader, and notes why (rule 36); see `advance_log_start_to`.

        :param due_ms: the time at which the records were too old, or 0 if the deletion does not depend on a clock
        """
        if offset >= self.start.offset:
            self.start.deletion_is_due(due_ms)
        return self.advance_log_start_to(offset)

    def advance_log_start_to(self, offset: Offset, *, at_once: bool = False) -> bool:
        """Hides all records below `offset`, and returns True if the log start has moved.

        The new start survives a kill at once. It survives a power failure when `stored_start_offset` has reached it,
        unless the topic's syncs are off. With `at_once`, the call blocks until the state file and the checkpoints have
        it.

        :raises OffsetOutOfRangeError: `offset` is past the log end.
        :raises KafkaStorageError: the log start had to be written, and the disk failed.
        """
        if offset > self.segments.end_offset:
            raise OffsetOutOfRangeError(
                f"{self.topic_partition}: log start {offset} would pass {self.segments.end_offset}"
            )
        moves = offset > self.start.offset
        if moves:
            self.start.move_to(offset)
            self.storage.note_change()
            self.derived.start_advanced()
        self.start.explain(offset)
        self._write_start(offset)
        if at_once and (moves or self.start.owes_checkpoint):
            self.start.set_checkpoint_owed(True)  # if the write fails, a later call repeats it
            try:
                self.checkpoint.write()
                self.start.store()
            except OSError as error:
                raise self.lost_files.error("cannot write a checkpoint", error) from error
            self.start.set_checkpoint_owed(False)
        return moves

    def _write_start(self, offset: Offset) -> None:
        """Notes in the state file that the records below `offset` are deleted, and has a thread sync that."""
        try:
            self.start.hide_below(offset, self.segments.base_offset)
        except OSError as error:
            raise self.lost_files.error("cannot write the log start", error) from error
        if self.unsynced.owes_start:
            self.sync()

    @property
    def stored_start_offset(self) -> Offset:
        """The log start that may be acknowledged. It is behind `log_start_offset` while a sync is owed."""
        synced = self.start.synced
        start = self.start.offset
        return min(synced, start) if synced is not None and self.unsynced.owes_start else start

    # -- sync

    @property
    def owes_flush(self) -> bool:
        """True if flush.messages requires a sync before the newest records are acknowledged or served."""
        return self.segments.end_offset >= self.unsynced.flush_at

    @property
    def owes_sync(self) -> bool:
        """True if the newest records or a new log start must be synced before they are acknowledged."""
        return self.segments.end_offset >= self.unsynced.flush_at or self.unsynced.owes_start

    def sync(self, then: Then | None = None) -> None:
        """Has what is due synced in the background; see `Syncer.sync`. An append does not do this by itself."""
        self._syncer.sync(self.unsynced, then)

    def _sync_if_due(self) -> None:
        if self.unsynced.is_due:
            self.sync()

    async def flush(self, *, is_awaited: bool = False) -> None:
        """Returns once the log's current content is on disk, whether or not a sync is due.

        :param is_awaited: True if a client waits for it, even if the topic does not sync its records.
        :raises KafkaStorageError: the disk failed, and so has the log. If only an index could not be written, and the
            disk is full or no client waits, the log has not failed.
        :raises DescriptorsExhaustedError: not everything could be synced; try again.
        """
        target = self.segments.end_offset
        while self.unsynced.lacks(target) and not self.closed:
            await self._syncer.sync_once(self.unsynced, target, is_awaited=is_awaited or self.unsynced.is_awaited)

    # -- configure and close

    def join_directory(self, directory: DirectoryParts) -> None:
        """Makes the log part of a log directory: after it was loaded or created, and again after each move."""
        then = self._syncer.forget(self.unsynced)
        self._syncer = directory.syncer
        self.disk = directory.gauge
        self.storage.join_directory(directory.syncer.threads, directory.events, directory.run_marker)
        self.checkpoint.join_directory(directory.checkpointer)
        self.update_config(self.config)
        if then is not None or self.unsynced.is_due:
            self.sync(then)

    def update_config(self, config: LogConfig) -> None:
        """Applies a new configuration, beginning with the next append."""
        self.config = config
        self.unsynced.configure(config)
        self.storage.events.configured(self.topic_partition, flushes_by_time=config.flush_ms is not None)
        self.storage.note_change()
        if self.owes_sync:
            self.sync()

    def close(self) -> None:
        """Flushes everything, writes indexes and a producer snapshot if there is space, and closes the files. Blocks.

        :raises KafkaStorageError: the disk failed; the stop was not a clean one.
        """
        try:
            if self.failure is None:
                self.derived.write_last()
                self.inactive_segments.sync_names()
                self.unsynced.flush_now(self.segments.end_offset)
                for segment in self.segments:
                    self.summaries.write(segment)
        except OSError as error:
            raise KafkaStorageError(f"{self.topic_partition}: closing failed: {error}") from error
        finally:
            self.close_files()
        if self.storage.failure is not None:
            raise self.storage.failed()

    def close_files(self) -> None:
        """Closes the files without writing anything: the log is being deleted, or the process is ending uncleanly."""
        self.storage.close()
        self._syncer.forget(self.unsynced)
        self.inactive_segments.abandon()
        for segment in self.segments:
            segment.close_file()
