"""What one log owes the disk. `plan` lists the calls that pay it, `syncer.py` makes them, and `done` takes the result.

A sync covers only the files that have changed. Usually that is the active segment alone, and then one fdatasync covers
all that was appended while the previous one ran.

The recovery point advances only after the sync, and never past a truncation that happened while the sync ran. A sync
also covers a new log start, for which the answer to a deletion waits.
"""

import logging
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final

from ...base.background import report_failure
from ...node.process.file_system import is_out_of_space, sync_file
from ...proto.errors import KafkaStorageError
from ...proto.identifiers import Offset
from .errors import DescriptorsExhaustedError, lacks_descriptors
from .formats.text_files import LEADER_EPOCH_CHECKPOINT, PARTITION_METADATA
from .integrity.lost_files import LostFiles
from .log_config import LogConfig
from .log_start import LogStart
from .producers.aborted_transactions import AbortedTransactions
from .segments.segment import Segment
from .segments.segment_list import SegmentList
from .storage.disk_calls import Step
from .storage.log_state import LogState
from .storage.log_storage import LogStorage

logger = logging.getLogger(__name__)

SEGMENTS_MAX: Final = 8
"""One flush syncs at most this many segments, because their files stay open until it ends."""

_NEVER: Final = 2**63


class SyncPlan:
    """The calls of one sync, and what is on disk when they have succeeded."""

    def __init__(self, target: Offset, is_awaited: bool) -> None:
        self.target = target
        self.is_awaited: Final = is_awaited
        self.steps: Final[list[Step]] = []
        self.pinned: Final[list[Segment]] = []
        self.truncation: int | None = None
        self.epochs_written = 0
        self.starts_written = 0
        self.hidden_below = 0
        self.last_segment: Segment | None = None


class Unsynced:
    """Owns the recovery point of one log, and decides when a sync is due."""

    def __init__(
        self,
        storage: LogStorage,
        start: LogStart,
        segments: SegmentList,
        aborted: AbortedTransactions,
        state: LogState,
        lost_files: LostFiles,
        recovery_point: Offset,
    ) -> None:
        self.storage: Final = storage
        self._file_system = storage.file_system
        self._start = start
        self._segments = segments
        self._aborted = aborted
        self._state = state
        self._lost_files = lost_files
        self.recovery_point = recovery_point
        self._flush_messages: int | None = None
        self._syncs_markers = False
        self._marker_end: int = segments.end_offset  # the last process may have left a marker unsynced
        self.flush_at = _NEVER  # the log end at which records must be synced before they are acknowledged or served
        self._is_all_wanted = False
        self._epochs_written = 0  # counts writes of the epoch checkpoint
        self._epochs_synced = 0  # the value of the counter that was synced last
        self._own_name_synced = False
        # The last segment, and the value of the counter, whose names a flush has synced. A new checkpoint is renamed.
        self._segment_named: Segment | None = None
        self._epochs_named = 0
        # The lowest truncation since the last sync. The old tail may still be on disk.
        self._truncation: int | None = None
        # The first segment for which `sync_first_name` has ended, and the error that it has met, if any.
        self._named: Segment | None = None
        self._name_error: OSError | None = None

    @property
    def synced_below(self) -> Offset:
        """The recovery point, but not past the log end."""
        return min(self.recovery_point, self._segments.end_offset)

    # -- what is due

    def configure(self, config: LogConfig) -> None:
        """Applies flush.messages. If the directory cannot note that syncs are off, they stay on. Blocks."""
        limit = config.flush_messages
        if limit != 1 and config.is_known and not self.storage.allow_unsynced_acks():
            limit = 1
        self._flush_messages = limit
        self._syncs_markers = config.syncs_markers
        self.find_flush_offset()

    def find_flush_offset(self) -> None:
        """Sets `flush_at`. Call it after a truncation.

        The coordinator sends a marker only once. If a power failure took it away, the transaction would stay open, or
        count as part of its producer's next one.
        """
        offset = _NEVER if self._flush_messages is None else self.recovery_point + self._flush_messages
        marker_end = min(self._marker_end, self._segments.end_offset)  # a truncation may have left an earlier marker
        self.flush_at = min(offset, marker_end) if marker_end > self.recovery_point and self._syncs_markers else offset

    def marker_appended(self, offset: int) -> None:
        """Notes the marker of a transaction."""
        self._marker_end = offset + 1
        if self._syncs_markers:
            self.flush_at = min(self.flush_at, self._marker_end)

    def want_all(self) -> None:
        """Makes a sync of all records due: for flush.ms, or because a roll waits for the name of the first segment."""
        self._is_all_wanted = True

    @property
    def owes_start(self) -> bool:
        """True if the log start needs a sync before a deletion is acknowledged."""
        return self._start.synced is not None and self._flush_messages is not None

    @property
    def is_due(self) -> bool:
        """True if flush.messages, a rolled segment, a new start or `want_all` calls for a sync."""
        if self._segments.end_offset >= self.flush_at or self._is_all_wanted:
            return True
        return self._segments.active.base_offset > self.recovery_point or self.owes_start

    @property
    def is_awaited(self) -> bool:
        """True if clients wait for the syncs that are due."""
        return self._flush_messages is not None or self._segments.end_offset >= self.flush_at

    def take_due_target(self) -> Offset:
        """Returns how far the sync that is due must reach. After a roll, that may leave out the new segment."""
        is_all_wanted, self._is_all_wanted = self._is_all_wanted, False
        end = self._segments.end_offset
        return end if is_all_wanted or end >= self.flush_at else Offset(self._segments.active.base_offset)

    def lacks(self, target: Offset) -> bool:
        """Returns True unless everything below `target` is on disk."""
        return self._truncation is not None or self.recovery_point < min(target, self._segments.end_offset)

    # -- changes of other files

    @property
    def truncation_pending(self) -> bool:
        """True if a truncated tail may still be on disk."""
        return self._truncation is not None

    @property
    def epochs_unsynced(self) -> bool:
        """True if the last version of the epoch checkpoint may not be on disk."""
        return self._epochs_synced < self._epochs_written

    def epochs_written(self, *, synced: bool) -> None:
        """Notes that the epoch checkpoint was written. If it was not synced, the next flush does that."""
        self._epochs_written += 1
        self.storage.note_change()
        if synced:
            self._epochs_synced = self._epochs_written

    def sync_epochs(self) -> None:
        """Returns once the epoch checkpoint is on the disk; may be called in a thread.

        :raises KafkaStorageError: the disk failed.
        """
        written = self._epochs_written
        try:
            self._sync_epoch_checkpoint()
        except OSError as error:
            if not self.storage.closed:
                raise KafkaStorageError(
                    f"{self.storage.topic_partition}: epoch checkpoint not synced: {error}"
                ) from error
        else:
            self._epochs_synced = max(self._epochs_synced, written)

    def _sync_epoch_checkpoint(self) -> None:
        self._sync_if_present(LEADER_EPOCH_CHECKPOINT)

    def _sync_if_present(self, name: str) -> None:
        """Syncs a file, unless it is missing.

        The scrub or the next start rebuilds a small file that somebody has deleted (rule 40).
        """
        with suppress(FileNotFoundError):
            sync_file(self._file_system, f"{self.storage.directory}/{name}")

    # After a power failure, recovery notices a missing segment by the gap that it leaves. A missing first segment
    # leaves no gap, so its name must be on disk before a second segment exists.

    @property
    def needs_first_name(self) -> bool:
        """True if a roll would have to wait for a sync of the folder."""
        segments = self._segments
        return len(segments) == 1 and self.recovery_point <= segments.base_offset and self._named is not segments.active

    async def sync_first_name(self) -> None:
        """Syncs the folder in a thread, if a roll needs that. If the disk fails, `require_first_name` reports it."""
        if not self.needs_first_name or self.storage.closed:
            return
        segment = self._segments.active
        try:
            await self.storage.threads.call(partial(self._file_system.sync_folder, self.storage.directory))
        except FileNotFoundError:
            self._lost_files.notice()  # makes the folder again
            return
        except OSError as error:
            if lacks_descriptors(error):
                self.storage.pool.free_descriptors()
                return
            self._name_error = error.with_traceback(None)  # another sync would succeed: the kernel reports it once
        self._named = segment

    def require_first_name(self) -> None:
        """Returns once a roll may create its segment. Blocks, unless `sync_first_name` has done the work.

        :raises OSError: the disk failed, now or in `sync_first_name`.
        """
        error, self._name_error = self._name_error, None
        try:
            if error is not None:
                raise error
            if self.needs_first_name:
                self.storage.pool.with_descriptor_retry(lambda: self._file_system.sync_folder(self.storage.directory))
        finally:
            self._named = None

    def truncated_to(self, offset: int) -> Callable[[], None]:
        """Notes that everything from `offset` on is about to be truncated. Returns a function that undoes this if the
        truncation fails; call it at once.
        """
        before = self.recovery_point, self._truncation

        def take_back() -> None:
            self.recovery_point, self._truncation = before

        self._state.set_truncation_pending(True)
        self.storage.note_change()
        self.recovery_point = min(self.recovery_point, Offset(offset))
        if self._truncation is None or offset < self._truncation:
            self._truncation = offset
        return take_back

    def _unsynced(self) -> list[Segment]:
        """Returns the segments from the recovery point on, and a truncated one that ends right there."""
        first = self.recovery_point - 1 if self.truncation_pending else self.recovery_point
        return self._segments.from_offset(first)

    # -- one sync

    def plan(self, target: Offset, is_awaited: bool) -> SyncPlan | None:
        """Lists the calls that bring everything below `target` to the disk, or its first few segments.

        Returns None if there is nothing to do. A plan must end with `done`, `failed` or `missed_folder`.

        :raises KafkaStorageError: see `failed`.
        """
        storage = self.storage
        if storage.closed or (self._start.synced is None and not self.lacks(target)):
            return None
        if storage.failure is not None:  # another sync would succeed: the kernel reports an error once
            raise storage.failed()
        plan = SyncPlan(min(target, self._segments.end_offset), is_awaited)
        try:
            self._fill(plan)
        except Exception as error:  # noqa: BLE001 - `failed` sorts it out
            raise self.failed(plan, error)  # noqa: B904 - it may be the same error
        return plan

    def _fill(self, plan: SyncPlan) -> None:
        target = plan.target
        self._state.store_owed()
        segments = self._segments.from_offset(self.recovery_point - 1)
        self._write_indexes(segments, plan.is_awaited)
        # If the log rolled right where the last flush ended, the indexes of that segment were written after the flush.
        # An index without its end looks complete, and would hide the newest records from look-ups by time.
        if len(segments) > 1 and segments[1].base_offset == self.recovery_point and self._truncation is None:
            self._plan_indexes(plan, segments[0])
            segments = segments[1:]
        segments = [segment for segment in segments if segment.base_offset <= target]
        if len(segments) > SEGMENTS_MAX:
            target = Offset(segments[SEGMENTS_MAX].base_offset)
        if len(segments) <= SEGMENTS_MAX or (self._truncation is not None and self._truncation < target):
            plan.truncation, self._truncation = self._truncation, None
        plan.target = target
        plan.epochs_written = self._epochs_written
        plan.starts_written = self._start.writes
        plan.hidden_below = self._state.stored.hidden_below
        for segment in segments[:SEGMENTS_MAX]:
            self._plan_segment(plan, segment)
        for index in self._aborted.unsynced:
            plan.steps.append(index.sync)
        has_only_grown = (
            len(plan.steps) == 1
            and plan.last_segment is self._segment_named
            and plan.truncation is None
            and self._epochs_named == self._epochs_written
            and self._state.is_synced
        )
        if not has_only_grown:
            plan.steps.extend(self._name_steps())

    def _write_indexes(self, segments: list[Segment], is_awaited: bool) -> None:
        """Skips the active segment. Its indexes are rebuilt after a crash, and a full disk must not prevent the sync of
        its records. The other indexes were written when the log rolled, except those that were damaged since.

        The aborted transactions are needed up to the recovery point, because they cannot be rebuilt without reading
        what lies below it. Appends write them, so there is something to do only if the disk has failed to take one.
        """
        try:
            self._aborted.write_out()
            for segment in segments:
                if segment is not self._segments.active:
                    segment.write_indexes(final=False)
        except OSError as error:  # no sync has failed, so the log is intact
            if isinstance(error, FileNotFoundError):
                self._lost_files.notice()
            elif lacks_descriptors(error):
                raise DescriptorsExhaustedError(self.storage.topic_partition, error) from error
            elif is_awaited and not is_out_of_space(error):
                raise  # the log fails, because all its writes would wait, and no other replica would take over
            raise KafkaStorageError(f"{self.storage.topic_partition}: an index cannot be written: {error}") from error

    def _plan_segment(self, plan: SyncPlan, segment: Segment) -> None:
        plan.last_segment = segment
        try:
            descriptor = segment.pin()
        except FileNotFoundError:  # there is nothing left to sync, and the repair syncs what it writes
            self._lost_files.notice()
        else:
            plan.pinned.append(segment)
            plan.steps.append(partial(self._file_system.sync, descriptor))
        self._plan_indexes(plan, segment)

    def _plan_indexes(self, plan: SyncPlan, segment: Segment) -> None:
        if segment is not self._segments.active and not segment.indexes_synced:
            plan.steps.append(segment.offset_index.sync)
            plan.steps.append(segment.time_index.sync)

    def _name_steps(self) -> list[Step]:
        """Returns the calls that sync the epoch checkpoint, the state file and the names of all files. The first flush
        also syncs the name of the log's folder and the file with its topic id.
        """
        directory = self.storage.directory
        steps: list[Step] = [self._sync_epoch_checkpoint] if self.epochs_unsynced else []
        steps.append(self._sync_state)
        steps.append(partial(self._file_system.sync_folder, directory))
        if not self._own_name_synced:
            steps.append(partial(self._sync_if_present, PARTITION_METADATA))
            steps.append(partial(self._file_system.sync_folder, directory.rpartition("/")[0]))
        return steps

    def _sync_state(self) -> None:
        with suppress(FileNotFoundError):
            self._state.sync(with_name=False)

    def done(self, plan: SyncPlan) -> None:
        """Advances the recovery point, because all calls of the plan have succeeded."""
        _unpin(plan)
        if self.storage.closed:  # deleted while the sync ran
            return
        self._epochs_synced = max(self._epochs_synced, plan.epochs_written)
        self._epochs_named = plan.epochs_written
        self._segment_named = plan.last_segment
        self._own_name_synced = True
        if self._start.synced is not None:
            self._start.sync_ended(plan.starts_written, plan.hidden_below, was_truncated=self.truncation_pending)
        target = plan.target
        if self._truncation is None:
            self._state.set_truncation_pending(False)
        else:
            target = min(target, Offset(self._truncation))
        self.recovery_point = max(self.recovery_point, target)
        self.find_flush_offset()
        self.storage.note_change()

    def failed(self, plan: SyncPlan, error: Exception) -> KafkaStorageError:
        """Returns the error for the caller, and fails the log unless it is known to be intact."""
        storage = self.storage
        _unpin(plan)
        self._keep_truncation(plan)
        if isinstance(error, KafkaStorageError):
            return error
        if lacks_descriptors(error):  # no sync has failed
            return DescriptorsExhaustedError(storage.topic_partition, error)
        if not isinstance(error, OSError):
            report_failure(error, name="flush", subject=storage.topic_partition)
        # After a failed sync the kernel may have dropped the pages. Only recovery can tell what is on disk.
        storage.fail(f"flush failed: {error}")
        return storage.failed()

    def missed_folder(self, plan: SyncPlan) -> None:
        """Makes the log's folder again, which a call of the plan has not found. Another plan may then succeed."""
        _unpin(plan)
        self._keep_truncation(plan)
        self._lost_files.notice()

    def _keep_truncation(self, plan: SyncPlan) -> None:
        """Leaves the truncation that this flush should have covered to the next one."""
        if plan.truncation is not None and (self._truncation is None or plan.truncation < self._truncation):
            self._truncation = plan.truncation

    def flush_now(self, target: Offset) -> None:
        """Syncs without a thread, and writes all indexes that the disk has space for. For closing the log.

        :raises OSError: the disk failed.
        """
        unsynced = self._unsynced()
        self._state.store_owed()
        self._aborted.write_out()
        for index in self._aborted.unsynced:
            index.sync()
        for segment in self._segments:
            segment.maybe_write_indexes(final=segment is self._segments.active)
            segment.sync_indexes()
        if not self.lacks(target) and not self.epochs_unsynced:
            return
        for segment in unsynced:
            try:
                descriptor = segment.pin()
            except FileNotFoundError:
                continue  # the next start notices that, as if it had been deleted after the stop
            try:
                self._file_system.sync(descriptor)
            finally:
                segment.unpin()
        for step in self._name_steps():
            step()
        self._epochs_synced = self._epochs_written
        self._truncation = None
        self._state.set_truncation_pending(False)
        self.recovery_point = target
        self.storage.note_change()


def _unpin(plan: SyncPlan) -> None:
    while plan.pinned:
        plan.pinned.pop().unpin()
