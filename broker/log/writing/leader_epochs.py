"""The leader epochs of one log, in memory and on disk: every change of the cache writes its checkpoint (rule 14).

If the disk fails, `assign` raises OSError. Methods that truncate the cache do not: a log must be truncated even if the
disk is full, since that may be what frees space. The next append writes the checkpoint first. A restart before that
finds epochs beyond either end of the log, and removes them again.
"""

import logging
from collections.abc import Sequence

from ....proto.identifiers import LeaderEpoch, Offset
from ..errors import CorruptFileError
from ..formats.epoch_cache import EpochCache, EpochEntry
from ..formats.text_files import LEADER_EPOCH_CHECKPOINT, overwrite_epochs, read_epochs, write_epochs
from ..storage.log_storage import LogStorage
from ..unsynced import Unsynced

logger = logging.getLogger(__name__)


class LeaderEpochs:
    """`latest` repeats the cache's latest epoch as a plain attribute, because every append reads it."""

    def __init__(self, cache: EpochCache, storage: LogStorage, unsynced: Unsynced, *, is_owed: bool) -> None:
        self._cache = cache
        self._storage = storage
        self._path = f"{storage.directory}/{LEADER_EPOCH_CHECKPOINT}"
        self._unsynced = unsynced
        # True if the checkpoint on disk differs from the cache. Then `latest` is None, so that the next append calls
        # `assign`.
        self._is_owed = is_owed
        self.latest: LeaderEpoch | None = None if is_owed else cache.latest_epoch

    def relocate(self, directory: str) -> None:
        """Goes on with a copy of the log's folder."""
        self._path = f"{directory}/{LEADER_EPOCH_CHECKPOINT}"

    def assign(self, epoch: LeaderEpoch, start_offset: Offset) -> None:
        """Notes that `epoch` begins at `start_offset`."""
        before = self._cache.entries
        if self._cache.assign(epoch, start_offset) or self._is_owed:
            try:
                # Thousands of partitions may get a leader at once, so this does not wait for the disk. The checkpoint
                # is synced before the recovery point passes batches of this epoch. After a power failure before that,
                # recovery truncates the log where the batches contradict the checkpoint, and trusts the batches if the
                # checkpoint is torn. That is wrong only while a truncated tail may still be on disk; then it is synced.
                sync = self._unsynced.truncation_pending
                if sync or not self._overwrite():
                    self._write(sync=sync)
            except OSError:
                # The batch must never be on disk before its epoch. Forget the epoch; the next append tries again.
                self._cache.clear()
                for entry in before:
                    self._cache.assign(*entry)
                raise
        self.latest = self._cache.latest_epoch

    def replace(self, entries: Sequence[EpochEntry]) -> None:
        """Takes these entries, which repaired batches have shown.

        :raises OSError: the disk failed.
        """
        self._cache.clear()
        for entry in entries:
            self._cache.assign(*entry)
        self._is_owed = True
        self.latest = None
        self._write(sync=True)
        self.latest = self._cache.latest_epoch

    def truncate_from_end(self, end_offset: Offset) -> None:
        """Removes every epoch that begins at or after `end_offset`."""
        if self._cache.truncate_from_end(end_offset):
            self.latest = self._cache.latest_epoch
            self._write_truncated()

    def truncate_from_start(self, start_offset: Offset) -> None:
        """Removes every epoch that ended before `start_offset`. It does not wait for the disk, like `assign`."""
        if self._cache.truncate_from_start(start_offset):
            self._write_truncated(sync=self._unsynced.truncation_pending)

    def clear(self) -> None:
        """Removes all epochs."""
        if self._cache.clear():
            self._write_truncated()
        self.latest = None

    def verify(self) -> None:
        """Reads the checkpoint again, and replaces it if it is damaged (rule 40).

        :raises OSError: the disk failed.
        """
        if self._is_owed:
            return
        try:
            if tuple(read_epochs(self._storage.file_system, self._path) or ()) != self._cache.entries:
                raise CorruptFileError(f"{self._path} is not what was written")
        except CorruptFileError as error:
            self._write(sync=True)
            self._storage.note_rebuilt(error, "memory")

    def _write_truncated(self, *, sync: bool = True) -> None:
        try:
            self._write(sync=sync)
        except OSError as error:
            logger.warning("epoch_checkpoint_left_for_later path=%s error=%s", self._path, error)
            self._is_owed = True
            self.latest = None

    def _overwrite(self) -> bool:
        """Adds an epoch quickly, by overwriting the checkpoint.

        Returns False if the checkpoint must be replaced instead.
        """
        try:
            if not overwrite_epochs(self._storage.file_system, self._path, self._cache.entries):
                return False
        except OSError as error:
            logger.info("epoch_checkpoint_not_overwritten path=%s error=%s", self._path, error)
            self._is_owed = True  # it may be torn
            self.latest = None
            return False
        self._unsynced.epochs_written(synced=False)
        self._is_owed = False
        return True

    def _write(self, *, sync: bool) -> None:
        entries = self._cache.entries
        storage = self._storage
        storage.note_change()  # the cache has changed, even if the write fails
        storage.pool.with_descriptor_retry(lambda: write_epochs(storage.file_system, self._path, entries, sync=sync))
        self._unsynced.epochs_written(synced=sync)
        self._is_owed = False
