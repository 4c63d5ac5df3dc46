"""Flushes a log to disk without blocking the event loop: fdatasync runs in a thread, one at a time per log.

The recovery point advances only after the sync, and never past a truncation that happened while the sync ran.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from contextlib import suppress

from ...cluster.process.file_system import sync_file
from ...proto.errors import KafkaStorageError
from ...proto.identifiers import Offset
from ...transport.background import start_awaited
from ...transport.shielding import shielded
from .checkpoints import LEADER_EPOCH_CHECKPOINT, PARTITION_METADATA
from .errors import DescriptorsExhaustedError, lacks_descriptors
from .log_state import LogState
from .log_storage import LogStorage
from .producers.aborted_transactions import AbortedTransactions
from .segments.segment import Segment
from .segments.segment_list import SegmentList

logger = logging.getLogger(__name__)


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
        self._own_name_synced = False
        self._running: asyncio.Future[None] | None = None
        self._pause: asyncio.Future[None] | None = None  # no flush begins until it is done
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
        """Notes that a roll was postponed, until the next call of `sync_first_name`."""
        self.is_first_name_wanted = True

    async def sync_first_name(self) -> None:
        """Syncs the folder in a thread, if a roll needs that. If the disk fails, `require_first_name` reports it."""
        self.is_first_name_wanted = False
        if not self.needs_first_name or self._storage.closed:
            return
        segment = self._segments.active
        try:
            await asyncio.to_thread(self._file_system.sync_folder, self._storage.directory)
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

    async def flush(self, target: Offset) -> None:
        """Returns once everything below `target` is on disk.

        :raises KafkaStorageError: the disk failed, and so has the log. If only an index could not be written, the log
            has not failed.
        :raises DescriptorsExhaustedError: not everything could be synced; try again.
        """
        while self._is_needed(target) and not self._storage.closed:
            if self._storage.failure is not None:  # another sync would succeed: the kernel reports an error once
                raise self._storage.failed()
            if (other := self._pause or self._running) is not None:
                await asyncio.wait([other])
                continue
            self._state.store_owed()
            self._write_indexes()
            self._running = start_awaited(self._flush_once(target))
            await shielded(self._running)

    async def pause(self) -> None:
        """Returns when no flush runs. None begins until `resume` is called."""
        self._pause = asyncio.get_running_loop().create_future()
        if self._running is not None:
            await asyncio.wait([self._running])

    def resume(self) -> None:
        """Ends the pause, if there is one."""
        pause, self._pause = self._pause, None
        if pause is not None:
            pause.set_result(None)

    def _is_needed(self, target: Offset) -> bool:
        return self._truncation is not None or self.recovery_point < min(target, self._log_end_offset())

    def _write_indexes(self) -> None:
        """Skips the active segment. Its indexes are rebuilt after a crash, and a full disk must not prevent the sync of
        its records. The other indexes were written when the log rolled, except those that were damaged since.

        The aborted transactions are needed up to the recovery point, because they cannot be rebuilt without reading
        what lies below it. Appends write them, so there is something to do only if the disk has failed to take one.
        """
        try:
            self._aborted.write_out()
            for segment in self._segments.from_offset(self.recovery_point - 1):
                if segment is not self._segments.active:
                    segment.write_indexes(final=False)
        except OSError as error:  # no sync has failed, so the log is intact
            if isinstance(error, FileNotFoundError):
                self._storage.file_not_found()
            if lacks_descriptors(error):
                raise DescriptorsExhaustedError(self._storage.topic_partition, error) from error
            raise KafkaStorageError(f"{self._storage.topic_partition}: an index cannot be written: {error}") from error

    async def _flush_once(self, target: Offset) -> None:
        target = min(target, self._log_end_offset())
        segments = [segment for segment in self._unsynced() if segment.base_offset <= target]
        aborted = self._aborted.unsynced
        truncation, self._truncation = self._truncation, None
        # If the log rolled right where the last flush ended, the indexes of that segment were written after the flush.
        # An index without its end looks complete, and would hide the newest records from look-ups by time.
        last_flushed = self._segments.containing(self.recovery_point - 1)
        try:
            await self._sync_indexes(last_flushed)
            for segment in segments:
                await self._sync(segment)
            for index in aborted:
                await asyncio.to_thread(index.sync)
            epochs_written = self._epochs_written
            await self._sync_names()
        except OSError as error:
            if self._storage.closed:  # deleted while the sync ran
                logger.info("flush_of_closed_log partition=%s error=%s", self._storage.topic_partition, error)
                return
            if lacks_descriptors(error):  # no sync has failed
                if truncation is not None:
                    self.truncated_to(truncation)
                raise DescriptorsExhaustedError(self._storage.topic_partition, error) from error
            # After a failed sync the kernel may have dropped the pages. Only recovery can tell what is on disk.
            self._storage.fail(f"flush failed: {error}")
            raise KafkaStorageError(f"{self._storage.topic_partition}: flush failed: {error}") from error
        finally:
            self._running = None
        self._epochs_synced = max(self._epochs_synced, epochs_written)
        if self._truncation is None:
            self._state.set_truncation_pending(False)
        else:
            target = min(target, Offset(self._truncation))
        self.recovery_point = max(self.recovery_point, target)
        self._storage.note_change()

    async def _sync(self, segment: Segment) -> None:
        if segment.removed:  # while another segment was being synced
            return
        try:
            descriptor = segment.pin()
            try:
                await asyncio.to_thread(self._file_system.sync, descriptor)
            finally:
                segment.unpin()
        except FileNotFoundError:
            if self._storage.closed:
                raise
            if not segment.removed:  # there is nothing left to sync, and the repair syncs what it writes
                self._storage.file_not_found()
        await self._sync_indexes(segment)

    async def _sync_names(self) -> None:
        try:
            await asyncio.to_thread(self._sync_folders, self.epochs_unsynced)
        except FileNotFoundError:
            self._storage.file_not_found()  # makes the folder again
            await asyncio.to_thread(self._sync_folders, self.epochs_unsynced)

    async def _sync_indexes(self, segment: Segment) -> None:
        if segment is self._segments.active or segment.removed or segment.indexes_synced:
            return
        try:
            await asyncio.to_thread(segment.sync_indexes)
        except FileNotFoundError:
            if not segment.removed:
                raise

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
        self._sync_folders(self.epochs_unsynced)
        self._epochs_synced = self._epochs_written
        self._truncation = None
        self._state.set_truncation_pending(False)
        self.recovery_point = target
        self._storage.note_change()

    def _sync_folders(self, epochs: bool) -> None:
        """Syncs the names of the segments, the state file and, if asked, the epoch checkpoint. The first call also
        syncs the name of the log's folder and the file with its topic id.
        """
        directory = self._storage.directory
        if epochs:
            self._sync_epoch_checkpoint()
        with suppress(FileNotFoundError):
            self._state.sync(with_name=False)
        self._file_system.sync_folder(directory)
        if not self._own_name_synced:
            self._sync_if_present(PARTITION_METADATA)
            self._file_system.sync_folder(directory.rpartition("/")[0])
            self._own_name_synced = True
