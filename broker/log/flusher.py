"""Flushes a log to disk without blocking the event loop, one flush at a time.

A flush syncs only the files that have changed, in a thread. Usually that is the active segment alone, and then one
fdatasync covers all that was appended while the previous one ran.

The recovery point advances only after the sync, and never past a truncation that happened while the sync ran.
A flush also syncs a new log start, for which the answer to a deletion waits.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final

from ...cluster.process.file_system import is_out_of_space, sync_file
from ...proto.errors import KafkaStorageError
from ...proto.identifiers import Offset
from ...transport.background import report_failure
from .errors import DescriptorsExhaustedError, lacks_descriptors
from .formats.text_files import LEADER_EPOCH_CHECKPOINT, PARTITION_METADATA
from .producers.aborted_transactions import AbortedTransactions
from .segments.segment import Segment
from .segments.segment_list import SegmentList
from .storage.disk_calls import Step, set_outcome
from .storage.log_state import LogState
from .storage.log_storage import LogStorage

logger = logging.getLogger(__name__)

SEGMENTS_MAX: Final = 8
"""One flush syncs at most this many segments, because their files stay open until it ends."""

FlushEnded = Callable[[KafkaStorageError | None], None]


class _Flush:
    """What one flush does, and what is on disk when it has succeeded."""

    def __init__(self, ended: FlushEnded, is_awaited: bool, is_repeated: bool) -> None:
        self.ended: Final = ended
        self.is_awaited: Final = is_awaited
        self.is_repeated: Final = is_repeated  # the first attempt has missed the log's folder
        self.steps: Final[list[Step]] = []
        self.pinned: Final[list[Segment]] = []
        self.target = Offset(0)
        self.truncation: int | None = None
        self.epochs_written = 0
        self.starts_written = 0
        self.hidden_below = 0
        self.last_segment: Segment | None = None


class Flusher:
    """Owns the recovery point of one log."""

    def __init__(
        self,
        storage: LogStorage,
        segments: SegmentList,
        aborted: AbortedTransactions,
        state: LogState,
        recovery_point: Offset,
        log_end_offset: Callable[[], Offset],
    ) -> None:
        self._storage = storage
        self._file_system = storage.file_system
        self._segments = segments
        self._aborted = aborted
        self._state = state
        self._log_end_offset = log_end_offset
        self.recovery_point = recovery_point
        self._epochs_written = 0  # counts writes of the epoch checkpoint
        self._epochs_synced = 0  # the value of the counter that was synced last
        self._starts_written = 0  # counts the new log starts in the state file
        self.synced_start: Offset | None = None  # a log start that is on disk, while a later one waits for a flush
        self._own_name_synced = False
        # The last segment, and the value of the counter, whose names a flush has synced. A new checkpoint is renamed.
        self._segment_named: Segment | None = None
        self._epochs_named = 0
        self._is_running = False
        self._is_paused = False
        self._waiters: list[FlushEnded] = []  # called when a flush or a pause ends
        # The lowest truncation since the last sync. The old tail may still be on disk.
        self._truncation: int | None = None
        # The first segment for which `sync_first_name` has ended, and the error that it has met, if any.
        self._named: Segment | None = None
        self._name_error: OSError | None = None
        self.is_first_name_wanted = False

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
        self._storage.note_change()
        if synced:
            self._epochs_synced = self._epochs_written

    def start_written(self, previous: Offset) -> None:
        """Notes that the state file has a later log start than `previous`, which the next flush syncs."""
        self._starts_written += 1
        if self.synced_start is None or previous < self.synced_start:
            self.synced_start = previous

    def sync_epochs(self) -> None:
        """Returns once the epoch checkpoint is on the disk; may be called in a thread.

        :raises KafkaStorageError: the disk failed.
        """
        written = self._epochs_written
        try:
            self._sync_epoch_checkpoint()
        except OSError as error:
            if not self._storage.closed:
                raise KafkaStorageError(
                    f"{self._storage.topic_partition}: epoch checkpoint not synced: {error}"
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
            sync_file(self._file_system, f"{self._storage.directory}/{name}")

    # After a power cut, recovery notices a missing segment by the gap that it leaves. A missing first segment leaves no
    # gap, so its name must be on disk before a second segment exists.

    @property
    def needs_first_name(self) -> bool:
        """True if a roll would have to wait for a sync of the folder."""
        segments = self._segments
        return len(segments) == 1 and self.recovery_point <= segments.base_offset and self._named is not segments.active

    def want_first_name(self) -> None:
        """Notes that a roll was postponed, until the next flush or call of `sync_first_name`."""
        self.is_first_name_wanted = True

    async def sync_first_name(self) -> None:
        """Syncs the folder in a thread, if a roll needs that. If the disk fails, `require_first_name` reports it."""
        self.is_first_name_wanted = False
        if not self.needs_first_name or self._storage.closed:
            return
        segment = self._segments.active
        try:
            await self._storage.threads.call(partial(self._file_system.sync_folder, self._storage.directory))
        except FileNotFoundError:
            self._storage.file_not_found()  # makes the folder again
            return
        except OSError as error:
            if lacks_descriptors(error):
                self._storage.pool.free_descriptors()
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
                self._storage.pool.with_descriptor_retry(lambda: self._file_system.sync_folder(self._storage.directory))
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
        self._storage.note_change()
        self.recovery_point = min(self.recovery_point, Offset(offset))
        if self._truncation is None or offset < self._truncation:
            self._truncation = offset
        return take_back

    def _unsynced(self) -> list[Segment]:
        """Returns the segments from the recovery point on, and a truncated one that ends right there."""
        first = self.recovery_point - 1 if self.truncation_pending else self.recovery_point
        return self._segments.from_offset(first)

    async def flush(self, target: Offset, *, is_awaited: bool = False) -> None:
        """Returns once everything below `target` is on disk. `is_awaited` is True if a client waits for that.

        :raises KafkaStorageError: the disk failed, and so has the log. If only an index could not be written, and the
            disk is full or no client waits, the log has not failed.
        :raises DescriptorsExhaustedError: not everything could be synced; try again.
        """
        while self._is_needed(target) and not self._storage.closed:
            ended: asyncio.Future[None] = asyncio.get_running_loop().create_future()
            self.begin(target, partial(set_outcome, ended), is_awaited)
            await ended

    def begin(self, target: Offset, ended: FlushEnded, is_awaited: bool) -> None:
        """Begins a flush up to `target`, or waits for the running one. Then calls `ended` with the error of `flush`.

        That may happen at once. Even without an error, it may take further flushes to reach the target.
        """
        if self._is_running or self._is_paused:
            self._waiters.append(ended)
        else:
            self.is_first_name_wanted = False
            self._begin(target, _Flush(ended, is_awaited, False))

    async def pause(self) -> None:
        """Returns when no flush runs. None begins until `resume` is called."""
        self._is_paused = True
        while self._is_running:
            ended: asyncio.Future[None] = asyncio.get_running_loop().create_future()
            self._waiters.append(partial(set_outcome, ended))
            await ended

    def resume(self) -> None:
        """Ends the pause, if there is one."""
        self._is_paused = False
        self._wake_waiters()

    def _wake_waiters(self) -> None:
        waiters, self._waiters = self._waiters, []
        for waiter in waiters:
            waiter(None)

    def _is_needed(self, target: Offset) -> bool:
        return self._truncation is not None or self.recovery_point < min(target, self._log_end_offset())

    def _begin(self, target: Offset, flush: _Flush) -> None:
        storage = self._storage
        if storage.closed or (self.synced_start is None and not self._is_needed(target)):
            flush.ended(None)
            return
        if storage.failure is not None:  # another sync would succeed: the kernel reports an error once
            flush.ended(storage.failed())
            return
        try:
            self._plan(flush, min(target, self._log_end_offset()))
            storage.threads.submit(flush.steps, partial(self._end, flush), is_awaited=flush.is_awaited)
            self._is_running = True
        except Exception as error:  # noqa: BLE001 - `_end` sorts it out
            self._end(flush, error)

    def _plan(self, flush: _Flush, target: Offset) -> None:
        """Lists the calls that bring everything below `target` to the disk, or its first few segments.

        :raises OSError: the disk failed.
        :raises KafkaStorageError: an index cannot be written.
        """
        self._state.store_owed()
        segments = self._segments.from_offset(self.recovery_point - 1)
        self._write_indexes(segments, flush.is_awaited)
        # If the log rolled right where the last flush ended, the indexes of that segment were written after the flush.
        # An index without its end looks complete, and would hide the newest records from look-ups by time.
        if len(segments) > 1 and segments[1].base_offset == self.recovery_point and self._truncation is None:
            self._plan_indexes(flush, segments[0])
            segments = segments[1:]
        segments = [segment for segment in segments if segment.base_offset <= target]
        if len(segments) > SEGMENTS_MAX:
            target = Offset(segments[SEGMENTS_MAX].base_offset)
        if len(segments) <= SEGMENTS_MAX or (self._truncation is not None and self._truncation < target):
            flush.truncation, self._truncation = self._truncation, None
        flush.target = target
        flush.epochs_written = self._epochs_written
        flush.starts_written = self._starts_written
        flush.hidden_below = self._state.stored.hidden_below
        for segment in segments[:SEGMENTS_MAX]:
            self._plan_segment(flush, segment)
        for index in self._aborted.unsynced:
            flush.steps.append(index.sync)
        has_only_grown = (
            len(flush.steps) == 1
            and flush.last_segment is self._segment_named
            and flush.truncation is None
            and self._epochs_named == self._epochs_written
            and self._state.is_synced
        )
        if not has_only_grown:
            flush.steps.extend(self._name_steps())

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
                self._storage.file_not_found()
            elif lacks_descriptors(error):
                raise DescriptorsExhaustedError(self._storage.topic_partition, error) from error
            elif is_awaited and not is_out_of_space(error):
                raise  # the log fails, because all its writes would wait, and no other replica would take over
            raise KafkaStorageError(f"{self._storage.topic_partition}: an index cannot be written: {error}") from error

    def _plan_segment(self, flush: _Flush, segment: Segment) -> None:
        flush.last_segment = segment
        try:
            descriptor = segment.pin()
        except FileNotFoundError:  # there is nothing left to sync, and the repair syncs what it writes
            self._storage.file_not_found()
        else:
            flush.pinned.append(segment)
            flush.steps.append(partial(self._file_system.sync, descriptor))
        self._plan_indexes(flush, segment)

    def _plan_indexes(self, flush: _Flush, segment: Segment) -> None:
        if segment is not self._segments.active and not segment.indexes_synced:
            flush.steps.append(segment.offset_index.sync)
            flush.steps.append(segment.time_index.sync)

    def _name_steps(self) -> list[Step]:
        """Returns the calls that sync the epoch checkpoint, the state file and the names of all files. The first flush
        also syncs the name of the log's folder and the file with its topic id.
        """
        directory = self._storage.directory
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

    def _end(self, flush: _Flush, error: Exception | None) -> None:
        self._is_running = False
        failure = None
        try:
            for segment in flush.pinned:
                segment.unpin()
            if self._storage.closed:  # deleted while the sync ran
                pass
            elif error is None:
                self._advance(flush)
            elif isinstance(error, FileNotFoundError) and not flush.is_repeated and not self._is_paused:
                self._keep_truncation(flush)
                self._storage.file_not_found()  # makes the folder again
                self._begin(flush.target, _Flush(partial(self._report, flush), flush.is_awaited, True))
                return
            else:
                failure = self._failure(flush, error)
        except Exception as unexpected:  # noqa: BLE001 - the flushes of other logs end in the same call
            failure = self._failure(flush, unexpected)
        self._report(flush, failure)

    def _report(self, flush: _Flush, failure: KafkaStorageError | None) -> None:
        flush.ended(failure)
        if self._waiters:
            self._wake_waiters()

    def _advance(self, flush: _Flush) -> None:
        self._epochs_synced = max(self._epochs_synced, flush.epochs_written)
        self._epochs_named = flush.epochs_written
        self._segment_named = flush.last_segment
        self._own_name_synced = True
        if flush.starts_written == self._starts_written:
            self.synced_start = None
        elif self._truncation is None:  # a truncation may have lowered the log start
            self.synced_start = Offset(flush.hidden_below)
        target = flush.target
        if self._truncation is None:
            self._state.set_truncation_pending(False)
        else:
            target = min(target, Offset(self._truncation))
        self.recovery_point = max(self.recovery_point, target)
        self._storage.note_flushed()

    def _keep_truncation(self, flush: _Flush) -> None:
        """Leaves the truncation that this flush should have covered to the next one."""
        if flush.truncation is not None and (self._truncation is None or flush.truncation < self._truncation):
            self._truncation = flush.truncation

    def _failure(self, flush: _Flush, error: Exception) -> KafkaStorageError:
        """Returns the error for the caller, and fails the log unless it is known to be intact."""
        storage = self._storage
        self._keep_truncation(flush)
        if isinstance(error, KafkaStorageError):
            return error
        if lacks_descriptors(error):  # no sync has failed
            return DescriptorsExhaustedError(storage.topic_partition, error)
        if not isinstance(error, OSError):
            report_failure(error, name="flush", subject=storage.topic_partition)
        # After a failed sync the kernel may have dropped the pages. Only recovery can tell what is on disk.
        storage.fail(f"flush failed: {error}")
        return storage.failed()

    def flush_now(self, target: Offset) -> None:
        """Flushes like `flush`, but blocks, and writes all indexes that the disk has space for. For closing the log.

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
        if not self._is_needed(target) and not self.epochs_unsynced:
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
        self._storage.note_change()
