"""One partition's log, with appends, reads and truncation.

All calls come from one thread. Appends go to the page cache, and `flusher.py` syncs them. `rolling.py` and
`deferred_reads.py` say how rolls and large reads avoid waiting for the disk.

A log is a sequence of segments. It knows nothing about leaders, followers or the high watermark; `replication/` decides
who may append what. This class moves the log's start and end, and updates everything that is derived from the batches:
the epoch cache (rule 14), the producers' last sequence numbers (rule 17), and the open and aborted transactions.

    log_start_offset <= recovery_point <= log_end_offset, except that a truncation or a new log start may pass the
    recovery point

Other concerns have their own modules. A log has a `state` (`log_state.py`), a `flusher`, its `compaction` progress and
its known `damage`. `log_retention.py`, `compaction/`, `log_repair.py` and `scrub.py` work on a log from outside.
It reaches its log directory and its replica through the two listeners in `listeners.py`.
"""

from __future__ import annotations

import logging
from functools import partial
from typing import Final, NamedTuple, NoReturn

from ...cluster.process.file_system import is_out_of_space
from ...cluster.process.time_slice import TimeSlice, next_turn
from ...proto.errors import (
    CorruptRecordError,
    KafkaStorageError,
    OffsetOutOfRangeError,
    RecordListTooLargeError,
)
from ...proto.identifiers import LeaderEpoch, Offset, ProducerEpoch, ProducerId, TopicId
from ...proto.records.batch import (
    CONTROL_FLAG,
    Buffer,
    RecordBatchHeader,
    parse_header,
    set_log_append_time,
    set_offset_and_epoch,
)
from ...proto.records.transaction_marker import TransactionMarker, encode_marker, read_marker
from .errors import CorruptFileError
from .flusher import FlushEnded, Flusher
from .formats.epoch_cache import EpochEntry
from .formats.state_file import Doubt
from .formats.text_files import PARTITION_METADATA, restore_topic_id
from .integrity.damage import LogDamage
from .integrity.lost_files import LostFiles
from .integrity.summaries import Summaries
from .listeners import DirectoryListener, RoleListener
from .log_config import LogConfig
from .log_parts import AppendedBatch as AppendedBatch  # re-exported for callers that append
from .log_parts import LogParts
from .producers.open_transactions import AbortedTransaction, AbortMarker
from .producers.producer_replay import OnAbort, ProducerReplay
from .producers.producer_snapshots import ProducerSnapshots
from .producers.producer_state import ProducerStates
from .reading.deferred_reads import DeferredReads
from .reading.log_reader import LogReader
from .segments.batch_run import lacks_records
from .segments.batch_time import FindFirst, first_record_at
from .segments.segment import RELATIVE_OFFSET_MAX, Segment
from .storage.compaction_progress import NO_LIMIT, CompactionProgress
from .storage.disk_gauge import DiskGauge
from .storage.log_storage import LogStorage
from .storage.rolling import Rolling, UnpreparedAppend
from .writing.follower_run import LogEnd, checked_headers
from .writing.inactive_segments import InactiveSegments
from .writing.leader_epochs import LeaderEpochs
from .writing.segment_roller import SegmentRoller

logger = logging.getLogger(__name__)

_POSITION_MAX: Final = 2**31 - 1
"""An index cannot point to a batch that begins later in its segment."""


class LogInternals(NamedTuple):
    """The parts of an open log that only the modules in `broker/log` use."""

    reader: LogReader
    inactive_segments: InactiveSegments
    epochs: LeaderEpochs
    snapshots: ProducerSnapshots
    summaries: Summaries


class _Backlink:
    """The only way from the parts of a log to the log itself, so that all these cycles can be broken at once."""

    def __init__(self, log: PartitionLog) -> None:
        self._log: PartitionLog | None = log
        self._last_bounds = (Offset(0), Offset(0))

    def cut(self) -> None:
        """From now on the offsets stay as they are, and signals are ignored."""
        self._last_bounds = self.bounds()
        self._log = None

    def bounds(self) -> tuple[Offset, Offset]:
        log = self._log
        return self._last_bounds if log is None else (log.log_start_offset, log.log_end_offset)

    def log_start_offset(self) -> Offset:
        return self.bounds()[0]

    def log_end_offset(self) -> Offset:
        return self.bounds()[1]

    def write_checkpoints(self) -> None:
        if self._log is not None:
            self._log.write_checkpoints()

    def note_change(self) -> None:
        if self._log is not None:
            self._log.note_change()

    def damage_found(self) -> None:
        if self._log is not None:
            self._log._damage_found()

    def find_abort_markers(self, base_offset: int) -> list[AbortMarker]:
        if self._log is None:
            raise FileNotFoundError("the log has been removed")
        return self._log._find_abort_markers(base_offset)


class PartitionLog:
    """The log of one replica on this broker."""

    def __init__(self, storage: LogStorage, config: LogConfig, parts: LogParts) -> None:
        self._directory_listener: DirectoryListener[PartitionLog] | None = None
        self._is_append_reported = False  # the log directory knows that the log has grown

        segments = parts.segments
        state = parts.state
        self.storage = storage
        self.topic_partition = storage.topic_partition
        self.topic_id = state.topic_id
        self.config = config
        self.log_start_offset = parts.log_start_offset
        self.log_end_offset = parts.log_end_offset
        self.truncations = 0  # a counter by which other threads notice that the log was truncated while they worked

        self.segments = segments  # other modules must not change it
        self.state = state
        self.epoch_cache = parts.epoch_cache
        self.producer_states = parts.producer_states
        self.aborted = parts.aborted
        backlink = _Backlink(self)
        self._backlink = backlink
        self.compaction = CompactionProgress(state, parts.epoch_cache, backlink.write_checkpoints, backlink.note_change)
        self.damage = LogDamage(storage, segments, parts.epoch_cache, state, backlink.bounds, backlink.damage_found)
        self.lost_files = LostFiles(storage, segments, self.damage, backlink.log_start_offset, state)
        self.flusher = Flusher(storage, segments, parts.aborted, state, parts.recovery_point, backlink.log_end_offset)
        if parts.epochs_unsynced:
            self.flusher.epochs_written(synced=False)
        if state.is_ahead_of_checkpoint:
            self.flusher.start_written(Offset(segments.base_offset))
        self._reader = LogReader(storage, segments, parts.epoch_cache, state, self.damage)
        self._epochs = LeaderEpochs(parts.epoch_cache, storage, self.flusher, is_owed=parts.epochs_owed)
        self._snapshots = parts.snapshots
        self._summaries = Summaries(storage, parts, self.damage)
        self._inactive_segments = InactiveSegments(
            storage, segments, self._reader, parts.snapshots, parts.aborted, parts.state
        )
        self._roller = SegmentRoller(storage, segments, parts.snapshots)
        self._prepared_to_roll: Segment | None = None
        storage.attach(self)
        parts.aborted.log_opened(
            backlink.find_abort_markers, partial(self.damage.check_rebuilt_aborts, parts.snapshots.latest_up_to)
        )

        # What recovery found when the log was opened. The records from the log end up to `missing_up_to` were
        # committed, but only other replicas can still have them (rule 40). `missing_up_to` is 0 if none are missing.
        self.shortening = parts.shortening
        self.missing_up_to = Offset(0)
        self.missing_epoch: EpochEntry | None = None  # the log's latest leader epoch before it lost those records

        self._role_listener: RoleListener | None = None
        self.first_leader_epoch = LeaderEpoch(0)  # the partition's first epoch, even if its records are gone
        self.uploaded_below = Offset(0)  # in a tiered topic, retention deletes only what the bucket has (rule B1)

        self.disk = DiskGauge()
        self.is_moving = False  # True during a move to another log directory, when compaction skips the log

        self._flush_messages = config.flush_messages
        self._is_full_flush_wanted = False
        self._marker_end: int = self.log_end_offset  # the last process may have left a marker unsynced
        self._flush_at = self._next_flush_offset()
        # These steps failed on disk and must be repeated, although the log in memory looks as if they were done.
        self._owes_log_start = False  # write the log start to a checkpoint
        self._owes_removal = False  # sync the folder after all segments were removed

    def __repr__(self) -> str:
        return f"PartitionLog({self.topic_partition}, {self.log_start_offset}..{self.log_end_offset})"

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
    def recovery_point(self) -> Offset:
        """The offset below which everything is known to be on disk. Recovery after an unclean stop begins here."""
        return min(self.flusher.recovery_point, self.log_end_offset)

    @property
    def clean_below(self) -> int:
        """The offset below which all tombstones and abort markers have taken effect (rule 41).

        The log no longer has any record that one of them deletes or aborts.
        """
        state = self.state
        copied = 0 if state.has_stale_segments else min(state.copied_clean_below, state.cleaned_by)
        return max(self.compaction.cleaned_to, copied, self.log_start_offset)

    @property
    def internals(self) -> LogInternals:
        return LogInternals(self._reader, self._inactive_segments, self._epochs, self._snapshots, self._summaries)

    @property
    def segment_count(self) -> int:
        return len(self.segments)

    # -- the log directory

    def join_directory(self, listener: DirectoryListener[PartitionLog], disk: DiskGauge) -> None:
        """Makes the log part of a log directory: after it was loaded or created, and again after each move."""
        self._directory_listener = listener
        self.disk = disk
        self._is_append_reported = False
        self._apply_flush_settings()

    def begin_move(self) -> None:
        """Keeps compaction away from the log while it is copied to another log directory."""
        self.is_moving = True

    def end_move(self) -> None:
        """Ends what `begin_move` began, whether or not the log has moved."""
        self.is_moving = False

    def records_missing(self, up_to: Offset, latest_epoch: EpochEntry | None) -> None:
        """Notes that a start has found the log to lack committed records, from its end up to this offset (rule 40)."""
        self.missing_up_to = up_to
        self.missing_epoch = latest_epoch
        self.note_change()

    def stop_missing_records(self) -> None:
        """Notes that the missing records are back, or are lost for good."""
        self.missing_up_to = Offset(0)
        self.note_change()

    def note_change(self) -> None:
        """Has the background work of the log directory visit this log, which it does not do for an idle one.

        Call this when anything changes that the checkpoints hold, or that the housekeeping looks at every few seconds.
        """
        if self._directory_listener is not None and not self.closed:
            self._directory_listener.log_changed(self)

    def report_next_append(self) -> None:
        """Makes the next append call `note_change`. Further ones do not, until this is called again."""
        self._is_append_reported = False

    def prepare_cut(self, offset: Offset) -> bool:
        """Returns True if `truncate_to` would hold up the event loop to write the checkpoints.

        To avoid that, wait for `checkpoint` and ask again.
        """
        return self._directory_listener is not None and self._directory_listener.prepare_cut(self, offset)

    async def checkpoint(self) -> None:
        """Returns when the log directory has tried to write its checkpoints."""
        if self._directory_listener is not None:
            await self._directory_listener.checkpoint()

    def write_checkpoints(self) -> None:
        """Has the checkpoints written at once; see `DirectoryListener`."""
        if self._directory_listener is not None:
            self._directory_listener.write_checkpoints(self)

    def lower_checkpoints(self) -> None:
        """Has the checkpoints lowered to the offsets of this log; see `DirectoryListener`."""
        if self._directory_listener is not None:
            self._directory_listener.lower_checkpoints(self)

    def want_flush(self) -> None:
        """Asks for a flush in the background."""
        if self._directory_listener is not None:
            self._directory_listener.flush_wanted(self)

    def storage_failed(self) -> None:
        """Tells the log directory that the log has failed (`StorageListener`)."""
        if self._directory_listener is not None:
            self._directory_listener.log_failed(self)

    def file_not_found(self) -> None:
        """Looks for lost files (`StorageListener`)."""
        self.lost_files.notice()

    # -- the role

    def attach_role(self, listener: RoleListener) -> None:
        """Makes the log that of a replica."""
        self._role_listener = listener

    def set_first_leader_epoch(self, epoch: LeaderEpoch) -> None:
        """Takes the partition's first leader epoch from the metadata."""
        self.first_leader_epoch = epoch

    def note_uploaded(self, end_offset: Offset) -> None:
        """Notes that the bucket has the records below this offset; 0 if the topic is not tiered."""
        self.uploaded_below = end_offset

    @property
    def applies_retention(self) -> bool:
        """False for a replica that does not lead: it deletes only segments below the log start (rule 36)."""
        return self._role_listener is None or self._role_listener.is_leader

    @property
    def is_being_repaired(self) -> bool:
        """True until a repair has done its last write."""
        return self._role_listener is not None and self._role_listener.is_being_repaired

    def removable_below(self) -> int:
        """Returns the offset below which compaction may remove tombstones and markers (rule 41)."""
        return NO_LIMIT if self._role_listener is None else self._role_listener.removable_below()

    def retention_applied(self) -> None:
        """Tells the replica that retention has moved the log start."""
        if self._role_listener is not None:
            self._role_listener.retention_applied()

    def compaction_ended(self, withheld_below: int) -> None:
        """Tells the replica of a compaction; see `RoleListener.log_compacted`."""
        if self._role_listener is not None and not self.closed:
            self._role_listener.log_compacted(withheld_below)

    def _damage_found(self) -> None:
        if self._role_listener is not None:
            self._role_listener.damage_found()

    # -- append

    def append_as_leader(
        self,
        batch: bytearray | memoryview,
        *,
        leader_epoch: LeaderEpoch,
        now_ms: int,
        log_append_time: bool = False,
        header: RecordBatchHeader | None = None,
        is_own_state: bool = False,
        rolling: Rolling = Rolling.AT_ONCE,
    ) -> AppendedBatch:
        """Appends one batch that `check_produced_batch` has accepted. `batch` is modified in place.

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
                self.producer_states.check_own_state(header)
            else:
                duplicate = self.producer_states.check(header, leader_epoch == self.first_leader_epoch)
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
        max_timestamp = now_ms if log_append_time else header.max_timestamp
        base_offset = self.log_end_offset
        last_offset = base_offset + header.last_offset_delta
        if self.storage.failure is not None:
            raise self.storage.failed()
        segment = self.segments.active
        try:
            if segment.indexes_unloaded:  # each append comes here, so it saves the call
                self._reader.load_index_tails(segment)
            if leader_epoch != self._epochs.latest:
                self._epochs.assign(leader_epoch, base_offset)
            if segment.must_roll(size, max_timestamp, last_offset, now_ms, self.config):
                if rolling is Rolling.WHEN_PREPARED and not is_marker:
                    self._require_prepared_roll()
                if self._may_roll(rolling, last_offset, is_marker=is_marker):
                    segment = self.begin_segment(base_offset, now_ms)
            if log_append_time:
                set_log_append_time(batch, now_ms)
            set_offset_and_epoch(batch, base_offset, leader_epoch)
            segment.append(batch, size)
            segment.note(segment.size, size, last_offset, max_timestamp)
        except (OSError, CorruptFileError) as error:
            self._append_failed(error)
        if has_producer:
            if is_marker:
                self._record_marker(header, base_offset, batch)
            else:
                self.producer_states.record(header, base_offset, max_timestamp)
        self._advance_to(last_offset + 1, size)
        return AppendedBatch(base_offset, Offset(last_offset), False, now_ms if log_append_time else None)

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
        if self.producer_states.check_marker(marker, transaction_version):
            last_offset = Offset(self.log_end_offset - 1)
            return AppendedBatch(last_offset, last_offset, True, None)
        appended = self.append_as_leader(
            encode_marker(marker, now_ms), leader_epoch=leader_epoch, now_ms=now_ms, rolling=rolling
        )
        self.producer_states.marked(marker)
        return appended

    def _record_marker(self, header: RecordBatchHeader, offset: int, batch: Buffer) -> None:
        self._marker_end = offset + 1
        if self.config.syncs_markers:
            self._flush_at = min(self._flush_at, self._marker_end)
        aborted = self.producer_states.record_marker(header, offset, read_marker(batch, header))
        if aborted is not None:
            self.aborted.add(self.segments.active.base_offset, aborted)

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
        epoch = self.epoch_cache.epoch_for_offset(self.log_end_offset - 1) or 0
        try:
            is_empty = self.segments.is_empty or self.log_start_offset == self.log_end_offset
            end_of_log = LogEnd(self.log_end_offset, epoch, is_empty)
            headers, has_gap = checked_headers(records, end_of_log, gaps=gaps)
        except CorruptRecordError as error:
            raise CorruptRecordError(f"{self.topic_partition}: {error}") from error
        if not headers:
            return
        log_start_offset = self.log_start_offset
        restarts = headers[0].base_offset < self.log_end_offset
        if restarts:
            # The log is still empty and begins in the middle of this batch, because the leader's log start is there.
            self.truncate_fully_and_start_at(Offset(headers[0].base_offset))
        view = memoryview(records)
        begin = end = 0
        run: list[RecordBatchHeader] = []
        try:
            if self.segments.active.indexes_unloaded:
                self._reader.load_index_tails(self.segments.active)
            may_wait = rolling is Rolling.WHEN_PREPARED and not restarts  # a restart has changed the log already
            if may_wait and self._would_roll(headers, len(records), now_ms):
                self._require_prepared_roll()
            lacks_batches = has_gap or (gaps and any(map(lacks_records, headers)))
            if lacks_batches:
                last = headers[-1]
                if cleaned_by <= last.next_offset or cleaned_by_epoch is None:
                    cleaned_by_epoch = LeaderEpoch(last.partition_leader_epoch)
                cleaned_by = max(cleaned_by, last.next_offset)
                self.compaction.will_be_cleaned_by(Offset(cleaned_by), cleaned_by_epoch, is_deferred=may_wait)
            self.state.require_synced(may_wait=may_wait)
            if lacks_batches:
                self.producer_states.batch_missing()
            for header in headers:
                size = header.size_bytes
                pending = end - begin
                segment = self.segments.active
                new_epoch = header.partition_leader_epoch != self._epochs.latest
                if new_epoch or segment.must_roll(
                    size, header.max_timestamp, header.last_offset, now_ms, self.config, pending=pending
                ):
                    self._append_run(view[begin:end], run)
                    begin = end
                    run = []
                    if new_epoch:
                        self._epochs.assign(LeaderEpoch(header.partition_leader_epoch), self.log_end_offset)
                    must_roll = segment.must_roll(size, header.max_timestamp, header.last_offset, now_ms, self.config)
                    if must_roll and self._may_roll(rolling, header.last_offset, is_marker=False):
                        # A segment normally begins where the previous one ends. After a very large gap it begins at the
                        # batch instead, because its relative offsets would overflow.
                        far = header.last_offset - self.log_end_offset > RELATIVE_OFFSET_MAX
                        self.begin_segment(header.base_offset if far else self.log_end_offset, now_ms)
                run.append(header)
                end += size
            self._append_run(view[begin:end], run)
        except (OSError, CorruptFileError) as error:
            self._append_failed(error)
        finally:
            # Restore the log start, which may lie inside the first batch. If the append failed, it must not pass the
            # log end.
            self.log_start_offset = min(log_start_offset, self.log_end_offset)
            if headers[0].base_offset < log_start_offset:
                self._epochs.truncate_from_start(self.log_start_offset)
        if restarts:
            self._write_start(self.log_start_offset)

    def _would_roll(self, headers: list[RecordBatchHeader], size: int, now_ms: int) -> bool:
        """Returns True if one of these batches, which have `size` bytes together, is likely to need a new segment."""
        segment = self.segments.active
        first = headers[0]
        last = headers[-1]
        newest = first.max_timestamp if last is first else max([header.max_timestamp for header in headers])
        if not segment.size and 0 <= first.max_timestamp < newest - self.config.segment_ms:
            return True
        pending = size - last.size_bytes
        return segment.must_roll(last.size_bytes, newest, last.last_offset, now_ms, self.config, pending=pending)

    def _append_run(self, data: memoryview, run: list[RecordBatchHeader]) -> None:
        if not run:
            return
        segment = self.segments.active
        segment.append(data, len(data))
        begin = segment.size
        for header in run:
            if header.producer_id >= 0:
                if header.attributes & CONTROL_FLAG:
                    position = segment.size - begin
                    self._record_marker(header, header.base_offset, data[position : position + header.size_bytes])
                else:
                    self.producer_states.record(header, header.base_offset, header.max_timestamp)
            segment.note(segment.size, header.size_bytes, header.last_offset, header.newest_timestamp)
        self._advance_to(run[-1].next_offset, len(data), len(run))

    def _advance_to(self, log_end_offset: int, size: int, batches: int = 1) -> None:
        """Updates the end of the log after an append of `size` bytes."""
        self.log_end_offset = Offset(log_end_offset)
        self.producer_states.advance_to(log_end_offset)
        if not self._is_append_reported:
            self._is_append_reported = True
            self.note_change()
        if self._snapshots.count_appended(size, batches):
            self._snapshots.write_within(self.producer_states, self.segments.active.base_offset)
            self._summaries.write_active(self.producer_states)
        if log_end_offset >= self._flush_at:
            self.want_flush()

    def summarize_if_due(self) -> None:
        """Summarizes the active segment if it has grown enough, so that a start after a kill need not read it."""
        if self._snapshots.is_summary_due and self.failure is None and not self.closed:
            self._summaries.write_active(self.producer_states)

    def _append_failed(self, error: OSError | CorruptFileError) -> NoReturn:
        """Removes a half-written batch (rule 27). The caller resigns as leader."""
        segment = self.segments.active
        logger.error("log_append_failed partition=%s path=%s error=%s", self.topic_partition, segment.path, error)
        if isinstance(error, CorruptFileError):
            self.storage.fail(f"an index was damaged after it had been checked: {error}")  # recovery rebuilds it
        try:
            if segment.is_open:  # if it is closed, nothing was written, and there may be no file descriptor to open it
                self.flusher.truncated_to(self.log_end_offset)
                segment.cut_back()
        except OSError as second:
            self.storage.fail(f"a failed append could not be truncated: {second}")
        raise self.storage.error(f"append to {segment.path} failed", error) from error

    def roll(self, now_ms: int) -> None:
        """Begins a new segment now, unless the active one is empty.

        :raises KafkaStorageError: the disk failed.
        """
        if self.segments.active.size:
            try:
                self._reader.load_index_tails(self.segments.active)
                self.begin_segment(self.log_end_offset, now_ms)
            except (OSError, CorruptFileError) as error:
                raise self.storage.error("cannot begin a new segment", error) from error

    async def prepare_roll(self) -> None:
        """Does the slow parts of the next roll beside other work, and returns when it is this log's turn to roll.

        The append that follows reports a failure of the disk.
        """
        segment = self.segments.active
        if self.flusher.needs_first_name:
            await next_turn()
            await self.flusher.sync_first_name()
        await next_turn()
        time_slice = TimeSlice()
        while self.producer_states.draft_snapshot():
            await time_slice.pause()
        self._prepared_to_roll = segment

    def _require_prepared_roll(self) -> None:
        if self._prepared_to_roll is not self.segments.active:
            raise UnpreparedAppend(self.prepare_roll)

    def _may_roll(self, rolling: Rolling, last_offset: int, *, is_marker: bool) -> bool:
        """Returns False if a batch that needs a new segment goes into the old one, because it cannot wait."""
        active = self.segments.active
        exceeds_index = last_offset - active.base_offset > RELATIVE_OFFSET_MAX or active.size > _POSITION_MAX
        if rolling is Rolling.AT_ONCE or exceeds_index:
            return True
        if is_marker:
            return False
        if not self.flusher.needs_first_name or self._prepared_to_roll is active:
            return True
        self.flusher.want_first_name()
        self.want_flush()
        return False

    def begin_segment(self, base_offset: int, now_ms: int, *, to_delete: bool = False) -> Segment:
        """Begins a new segment. Set `to_delete` if the old one is about to be deleted.

        :raises OSError: the disk failed; the old segment stays active.
        """
        self.lost_files.restore_folder()
        self._prepared_to_roll = None
        if not to_delete:
            self.flusher.require_first_name()
        old = self.segments.active
        segment = self._roller.roll(self.producer_states, base_offset, self.config, now_ms, to_delete=to_delete)
        if not to_delete:
            self._summaries.write(old)
        self._summaries.count_unsummarized()
        self.want_flush()
        return segment

    # -- transactions

    def open_transaction(self, producer_id: ProducerId) -> ProducerEpoch | None:
        """Returns the epoch of the transaction that this producer has open here; None if there is none."""
        return self.producer_states.open_transaction(producer_id)

    def last_stable_offset(self, high_watermark: Offset) -> Offset:
        """Returns the end of what a consumer with isolation.level=read_committed may read."""
        return max(self.producer_states.transactions.last_stable_offset(high_watermark), self.log_start_offset)

    def aborted_transactions(self, start: Offset, end: Offset) -> list[AbortedTransaction]:
        """Returns the aborted transactions with records from `start` to `end`, in the order of their first offsets.

        :raises KafkaStorageError: the disk failed.
        """
        try:
            return self.aborted.find(start, end)
        except (OSError, CorruptFileError) as error:
            raise self.storage.error("cannot read the aborted transactions", error) from error

    # -- leader epochs

    def assign_epoch(self, epoch: LeaderEpoch, start_offset: Offset) -> None:
        """Notes where the epoch of a new leader begins, before its first append (rule 13).

        :raises KafkaStorageError: the disk failed.
        """
        try:
            self._epochs.assign(epoch, start_offset)
        except OSError as error:
            raise self.storage.error("cannot write the epoch checkpoint", error) from error

    def end_offset_for_epoch(self, epoch: LeaderEpoch) -> tuple[LeaderEpoch | None, Offset]:
        """Returns the largest known epoch up to `epoch`, and its end offset; see `EpochCache.end_offset_for`."""
        return self.epoch_cache.end_offset_for(epoch, self.log_end_offset)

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
        if not self.log_start_offset <= offset <= self.log_end_offset:
            raise OffsetOutOfRangeError(
                f"{self.topic_partition}: offset {offset} is not in {self.log_start_offset}..{self.log_end_offset}"
            )
        if offset >= end_offset or offset == self.log_end_offset:
            return b""
        try:
            return self._reader.read(
                offset,
                max_bytes,
                end_offset,
                min_one_batch,
                log_end_offset=self.log_end_offset,
                large_bytes_max=large_bytes_max,
                reads=reads,
            )
        except OSError as error:
            raise self.storage.error(f"read at offset {offset} failed", error) from error

    def offset_for_timestamp(
        self, timestamp_ms: int, find_first: FindFirst = first_record_at, start: int = 0
    ) -> tuple[int, Offset] | None:
        """Returns (timestamp, offset) of the first record from `start` on that is not before `timestamp_ms`, or None.

        :raises LogCorruptError, KafkaStorageError: as `read`.
        """
        try:
            return self._reader.offset_for_timestamp(
                timestamp_ms, max(Offset(start), self.log_start_offset), self.log_end_offset, find_first
            )
        except OSError as error:
            raise self.storage.error("look-up by timestamp failed", error) from error

    def max_timestamp(self, find_first: FindFirst = first_record_at, start: int = 0) -> tuple[int, Offset] | None:
        """Returns (timestamp, offset) of the newest record from `start` on, or None if none has one (KIP-734).

        :raises LogCorruptError, KafkaStorageError: as `read`.
        """
        try:
            return self._reader.newest_record(
                max(Offset(start), self.log_start_offset), self.log_end_offset, find_first
            )
        except OSError as error:
            raise self.storage.error("look-up by timestamp failed", error) from error

    # -- truncate, and move the log start

    def truncate_to(self, offset: Offset) -> None:
        """Removes everything from `offset` on, including the whole batch that holds it.

        The epoch cache is truncated even if no batch is removed (rule 14).

        :raises KafkaStorageError: the disk failed. If the files were being changed, the log must be opened again.
        """
        self.storage.check_descriptors(self.segments.active.path)
        try:
            self.lost_files.restore_folder()
            self._inactive_segments.settle()
            if offset >= self.log_end_offset:
                self._epochs.truncate_from_end(self.log_end_offset)
            elif offset < self.segments.base_offset:
                self._restart_at(offset)
            else:
                self._truncate_to(offset)
        except (OSError, CorruptFileError) as error:
            self.storage.fail(f"truncation to {offset} failed: {error}")
            raise KafkaStorageError(f"{self.topic_partition}: truncation to {offset} failed: {error}") from error

    def _truncate_to(self, offset: int) -> None:
        self._reader.forget_positions()
        segment, position, base_offset = self._reader.locate_cut(offset)
        end_offset = Offset(base_offset)
        if self.state.has_gaps and self.damage.at(base_offset - 1) is None:
            # End the log after the last remaining batch, as a restart would, but do not let a gap pull the end below
            # the log start.
            end_offset = Offset(max(segment.end_before(position, base_offset), min(self.log_start_offset, offset)))
        synced_to = self.flusher.recovery_point
        log_start_offset = self.log_start_offset
        take_back = self.flusher.truncated_to(end_offset)
        if end_offset < max(synced_to, log_start_offset):
            # Lower the checkpoints before the files change. A power cut may interrupt the change, and recovery does not
            # examine anything below the recovery point.
            self.log_start_offset = min(log_start_offset, end_offset)
            try:
                if end_offset < self.state.stored.hidden_below:
                    self.state.store_log_start(self.log_start_offset)
                self.lower_checkpoints()
            except OSError as error:
                take_back()  # nothing was truncated yet, and the next attempt must lower the checkpoints again
                raise self.storage.error("cannot lower the checkpoints", error) from error
            finally:
                self.log_start_offset = log_start_offset
        if not position or segment is not self.segments.active or self.state.has_gaps:
            # Invalidate the old summaries. That is unnecessary if the active segment only gets shorter, because its
            # summary then differs only in size or in the last batch. Recovery reads such a segment, and keeps it.
            self._summaries.next_generation(self.segments.from_offset(segment.base_offset))
        self.segments.discard_after(segment, self._inactive_segments.deleted_files)
        segment.cut_at(position, base_offset)
        self.truncations += 1
        self.log_end_offset = end_offset
        self.log_start_offset = min(self.log_start_offset, end_offset)
        self._epochs.truncate_from_end(end_offset)
        self.damage.truncated_to(end_offset)
        self.aborted.truncate_to(end_offset)
        self.replay_producers(end_offset, self.aborted.add)
        self._summaries.count_unsummarized()
        self._flush_at = self._next_flush_offset()
        self.compaction.uncleaned_from(end_offset)
        self.state.limit_removal_marks(end_offset)
        if segment.damage and segment.damage[-1].end_offset == end_offset:
            # The log now ends in a damaged range. After a restart, only the next segment's name shows where that range
            # ends.
            self.begin_segment(end_offset, 0)
        logger.info("log_truncated partition=%s epoch=%s end=%d", self.topic_partition, self._epochs.latest, end_offset)

    def producer_replay(self) -> ProducerReplay:
        """Returns the replay for the log as it is now."""
        may_end_in_gap = self.state.has_gaps and not self.segments.active.damage
        gap_end = self.log_end_offset if may_end_in_gap else None
        return ProducerReplay(self.log_start_offset, self.state.has_gaps, gap_end)

    def _find_abort_markers(self, base_offset: int) -> list[AbortMarker]:
        return self._snapshots.aborts_in(self.producer_replay(), self.segments, base_offset)

    def replay_producers(self, trusted: Offset, on_abort: OnAbort) -> None:
        """Rebuilds the state of the producers; see `ProducerSnapshots.state_at`. Blocks.

        :raises OSError: the disk failed.
        """
        self.producer_states = self._snapshots.state_at(
            self.producer_replay(), self.segments, self.log_end_offset, trusted, on_abort, self.damage.missed_by_replay
        )

    def invalidate_reads(self) -> None:
        """Notes that batches or files are being replaced, so that positions and reads in other threads are void."""
        self.truncations += 1
        self._reader.forget_positions()

    def reveal_from(self, offset: Offset) -> None:
        """Lowers the log start in memory. `LogRepair.lower_start` prepares the segments, and stores it."""
        self._reader.forget_positions()
        self.log_start_offset = offset
        self.note_change()

    def truncate_fully_and_start_at(self, offset: Offset) -> None:
        """Empties the log; the next batch gets `offset`. A log that had failed can be used again.

        :raises KafkaStorageError: the disk failed.
        """
        if self.storage.is_offline:
            raise self.storage.failed()
        self.storage.check_descriptors(self.segments.active.path)
        try:
            self.lost_files.restore_folder()
            self._inactive_segments.settle()
            self._restart_at(offset)
            self.compaction.try_again()
            self.storage.clear_failure()  # all files that may have been damaged are gone
        except OSError as error:
            self.storage.fail(f"restarting the log at offset {offset} failed: {error}")
            raise KafkaStorageError(
                f"{self.topic_partition}: restarting the log at offset {offset} failed: {error}"
            ) from error

    def _restart_at(self, offset: Offset) -> None:
        self._reader.forget_positions()
        # An empty segment that begins after `offset` counts as data too. If it reappeared after a power cut, the
        # records below it would never be copied.
        holds_data = self.segments.size_bytes > 0 or self.segments.base_offset > offset
        self._owes_removal = self._owes_removal or holds_data or self.flusher.truncation_pending
        # Store the new log start first, or recovery would think that a segment below it is missing.
        if offset > self.segments.base_offset:
            self.state.store_log_start(offset)
        self.flusher.truncated_to(offset)
        self.truncations += 1
        self.log_start_offset = self.log_end_offset = offset
        try:
            self.lower_checkpoints()  # first, as in `_truncate_to`
        except OSError as error:
            if not is_out_of_space(error):
                raise
            logger.info("checkpoints_left_for_later partition=%s error=%s", self.topic_partition, error)
        self.segments.replace_all(
            self._roller.new_segment(offset, self.config, 0), self._inactive_segments.deleted_files
        )
        self._snapshots.remove_all()
        self.aborted.truncate_to(0)
        if self._owes_removal:  # otherwise a power cut could restore the removed segments beside the new ones
            self.storage.file_system.sync_folder(self.directory)
            self._owes_removal = False
        self.state.store_log_start(offset)
        self.lower_checkpoints()  # if the disk was full, it has space now; this must succeed before any append
        self.producer_states.clear(offset)
        self._epochs.clear()
        self.damage.state_was_rebuilt()
        self.state.log_was_emptied()
        self._flush_at = self._next_flush_offset()
        self.compaction.uncleaned_from(Offset(0))
        logger.info("log_restarted partition=%s start_offset=%d", self.topic_partition, offset)

    def take_producers(self, snapshot: bytes) -> None:
        """Loads a producer snapshot into an empty log, so that it recognizes retries of earlier batches (rule 17).

        :raises KafkaStorageError: the disk failed, or the snapshot is damaged.
        """
        try:
            states = ProducerStates.decode(snapshot, self.log_end_offset)
            self._snapshots.write(states, sync=False)
            if len(states):
                self._snapshots.sync(states.end_offset)
        except (OSError, CorruptFileError) as error:
            raise self.storage.error("cannot store the state of the producers", error) from error
        self.producer_states = states

    def advance_log_start_to(self, offset: Offset, *, at_once: bool = False) -> bool:
        """Hides all records below `offset`, and returns True if the log start has moved.

        The new start survives a kill at once, and a power cut when `owes_start_sync` is False again, unless the topic's
        syncs are off. With `at_once`, the call blocks until the state file and the checkpoints have it on disk.

        :raises OffsetOutOfRangeError: `offset` is past the log end.
        :raises KafkaStorageError: the log start had to be written, and the disk failed.
        """
        if offset > self.log_end_offset:
            raise OffsetOutOfRangeError(f"{self.topic_partition}: log start {offset} would pass {self.log_end_offset}")
        moves = offset > self.log_start_offset
        if moves:
            self.log_start_offset = offset
            self.note_change()
            self._epochs.truncate_from_start(offset)
        self.state.explain(offset, self.log_start_offset)
        self._write_start(offset)
        if at_once and (moves or self._owes_log_start) and self._directory_listener is not None:
            self._owes_log_start = True  # stays set if the write fails, so that a later call repeats it
            try:
                self.write_checkpoints()
                self.state.store_log_start(self.log_start_offset)
            except OSError as error:
                raise self.storage.error("cannot write a checkpoint", error) from error
            self._owes_log_start = False
        return moves

    def _write_start(self, offset: Offset) -> None:
        """Notes in the state file that the records below `offset` are deleted, and has a thread sync that."""
        previous = Offset(max(self.state.stored.hidden_below, self.segments.base_offset))
        if offset > previous:
            try:
                self.state.write_log_start(self.log_start_offset, hidden_below=offset)
            except OSError as error:
                raise self.storage.error("cannot write the log start", error) from error
            self.flusher.start_written(previous)
        if self.owes_start_sync:
            self.want_flush()

    @property
    def owes_start_sync(self) -> bool:
        """True if the log start needs a flush before a deletion is acknowledged."""
        return self.flusher.synced_start is not None and self._flush_messages is not None

    @property
    def stored_start_offset(self) -> Offset:
        """The log start that may be acknowledged. It is behind `log_start_offset` while a sync is owed."""
        synced = self.flusher.synced_start
        if synced is None or self._flush_messages is None:
            return self.log_start_offset
        return min(synced, self.log_start_offset)

    def begin_to_hide_below(self, offset: Offset) -> None:
        """Moves the log start, and leaves the wait for the disk to the next `advance_log_start_to` with `at_once`.

        :raises OffsetOutOfRangeError, KafkaStorageError: as `advance_log_start_to`.
        """
        if offset > self.log_start_offset:
            self._owes_log_start = True
            self.advance_log_start_to(offset)

    @property
    def owes_log_start(self) -> bool:
        """True if the log start must be written before the log is truncated."""
        return self._owes_log_start

    def take_deleted_files(self) -> list[str]:
        """Returns the files that were renamed for deletion since the last call.

        The caller removes them after file.delete.delay.ms.
        """
        return self._inactive_segments.take_deleted_files() + self._snapshots.take_deleted_files()

    def restore_topic_id(self, topic_id: TopicId, *, is_presumed: bool = False) -> None:
        """Sets the log's topic id to the one in the cluster's metadata.

        :raises KafkaStorageError: the disk failed.
        """
        storage = self.storage
        stored = self.state.stored
        doubt = max(stored.doubt, Doubt.PRESUMED_ID) if is_presumed else stored.doubt
        try:
            # The summaries have the old id, so recovery would assign their segments to another topic.
            for segment in self.segments:
                segment.remove_summary()
            storage.file_system.sync_folder(storage.directory)
            self.state.store(stored._replace(topic_id=topic_id, doubt=doubt))
            restore_topic_id(storage.file_system, storage.directory, topic_id)
        except OSError as error:
            raise storage.error("cannot write the topic id", error) from error
        self.topic_id = topic_id
        self._summaries.write_missing()
        storage.note_rebuilt(f"{storage.directory}/{PARTITION_METADATA} is damaged", "the cluster's metadata")

    def relocate(self, directory: str) -> None:
        """Switches to a synced copy of the log's folder. No flush, compaction or repair may be running."""
        self.storage.relocate(directory)
        self.invalidate_reads()  # a thread that reads may have missed a file
        self.take_deleted_files()  # they are deleted with the old folder
        for segment in self.segments:
            segment.relocate(directory)
        self.aborted.relocate(directory)
        self._epochs.relocate(directory)
        self._snapshots.relocate(directory)

    # -- flush and close

    @property
    def flush_due(self) -> bool:
        """True if flush.messages, flush.ms, a rolled segment, a postponed roll or a new start calls for a flush."""
        has_rolled = self.segments.active.base_offset > self.flusher.recovery_point
        return has_rolled or self.owes_start_sync or self._needs_full_flush()

    def _needs_full_flush(self) -> bool:
        return self.log_end_offset >= self._flush_at or self.flusher.is_first_name_wanted or self._is_full_flush_wanted

    @property
    def owes_flush(self) -> bool:
        """True if flush.messages requires a flush before the newest records are acknowledged or served."""
        return self.log_end_offset >= self._flush_at

    def _next_flush_offset(self) -> int:
        """Returns the log end at which a flush is owed.

        The coordinator sends a marker only once. If a power cut took it away, the transaction would stay open, or count
        as part of its producer's next one.
        """
        synced_to = self.flusher.recovery_point
        offset = 2**63 if self._flush_messages is None else synced_to + self._flush_messages
        marker_end = min(self._marker_end, self.log_end_offset)  # a truncation may have left an earlier marker
        return min(offset, marker_end) if marker_end > synced_to and self.config.syncs_markers else offset

    async def flush(self, *, is_awaited: bool = False) -> None:
        """Returns once the log's current content is on disk. Only then does the recovery point move.

        :param is_awaited: True if a client waits for it, even if the topic does not sync its records.
        :raises KafkaStorageError: the disk failed. The log is marked as failed, because it is unknown how much of it is
            on disk.
        :raises DescriptorsExhaustedError: nothing has changed; try again.
        """
        await self.flusher.flush(self.log_end_offset, is_awaited=is_awaited or self._flush_messages is not None)

    def want_full_flush(self) -> None:
        """Asks for a flush of all records in the background."""
        self._is_full_flush_wanted = True
        self.want_flush()

    def begin_due_flush(self, ended: FlushEnded) -> None:
        """Begins the flush that is due, as `Flusher.begin` does. After a roll, that may leave out the new segment."""
        target = self.log_end_offset if self._needs_full_flush() else Offset(self.segments.active.base_offset)
        self._is_full_flush_wanted = False
        self.flusher.begin(target, ended, self._flush_messages is not None or self.owes_flush)

    def note_flushed(self) -> None:
        """Lets the requests go on that have waited for the recovery point (`StorageListener`)."""
        self._flush_at = self._next_flush_offset()
        self.note_change()
        if self._role_listener is not None:
            self._role_listener.log_flushed()

    def update_config(self, config: LogConfig) -> None:
        """Applies a new configuration, beginning with the next append and the next retention run."""
        self.config = config
        self._apply_flush_settings()

    def _apply_flush_settings(self) -> None:
        limit = self.config.flush_messages
        directory = self._directory_listener
        if limit != 1 and self.config.is_known and directory is not None and not directory.allow_unsynced_acks():
            limit = 1
        self._flush_messages = limit
        self.note_flushed()
        if self.owes_flush or self.owes_start_sync:
            self.want_flush()

    def close(self) -> None:
        """Flushes everything, writes indexes and a producer snapshot if there is space, and closes the files. Blocks.

        :raises KafkaStorageError: the disk failed; the stop was not a clean one.
        """
        try:
            if self.failure is None:
                self._snapshots.write_last(self.producer_states, self.log_end_offset)
                self._inactive_segments.sync_names()
                self.flusher.flush_now(self.log_end_offset)
                for segment in self.segments:
                    self._summaries.write(segment)
        except OSError as error:
            raise KafkaStorageError(f"{self.topic_partition}: closing failed: {error}") from error
        finally:
            self.close_files()
        if self.storage.failure is not None:
            raise self.storage.failed()

    def release(self) -> None:
        """Breaks the reference cycles of a log that was closed and removed."""
        self._backlink.cut()
        self.storage.detach()

    def close_files(self) -> None:
        """Closes the files without writing anything: the log is being deleted, or the process is ending uncleanly."""
        self.storage.close()
        self._inactive_segments.abandon()
        for segment in self.segments:
            segment.close_file()
