"""The folder of one log, and whether the files in it can still be trusted.

Everything that writes files of a log shares this object. Once a log has failed, nobody knows how much of it is on disk.
Then nothing may be appended until the log is emptied, or opened again and thereby recovered.
"""

from __future__ import annotations

import logging
from typing import Protocol

from ....cluster.process.file_system import FileSystem, is_out_of_space
from ....proto.errors import KafkaStorageError
from ....proto.identifiers import TopicPartition
from ..errors import DescriptorsExhaustedError, DiskFullError, lacks_descriptors
from ..segments.descriptor_pool import DescriptorPool
from .disk_calls import DiskThreads
from .rebuilt_files import RebuiltFiles

logger = logging.getLogger(__name__)


class StorageListener(Protocol):
    """The open log. While a log is loaded, its storage has no listener."""

    def storage_failed(self) -> None:
        """Signals that `failure` was set."""

    def file_not_found(self) -> None:
        """Signals that a file of the log was not found."""

    def note_change(self) -> None:
        """Signals a change that the checkpoints or the housekeeping must see."""

    def note_flushed(self) -> None:
        """Signals that a flush has ended, and may have moved the recovery point."""


class LogStorage:
    """One per log. `failure` says why the log cannot be used; None while it can."""

    __slots__ = (
        "_listener",
        "closed",
        "directory",
        "failure",
        "file_system",
        "is_offline",
        "pool",
        "rebuilt",
        "threads",
        "topic_partition",
    )

    def __init__(
        self,
        topic_partition: TopicPartition,
        directory: str,
        file_system: FileSystem,
        pool: DescriptorPool,
        rebuilt: RebuiltFiles | None = None,
    ) -> None:
        self.topic_partition = topic_partition
        self.directory = directory
        self.file_system = file_system
        self.pool = pool
        self.threads = DiskThreads(file_system)
        self.rebuilt = rebuilt or RebuiltFiles()
        self.failure: str | None = None
        self.is_offline = False  # its whole log directory has failed, so not even emptying it ends the failure
        self.closed = False
        self._listener: StorageListener | None = None

    def attach(self, listener: StorageListener) -> None:
        """Reports to this log from now on, which has just been opened."""
        self._listener = listener

    def detach(self) -> None:
        """Stops reporting, because the log was removed."""
        self._listener = None

    def use_threads(self, threads: DiskThreads) -> None:
        """Syncs in the threads of the log's directory from now on."""
        self.threads = threads

    def relocate(self, directory: str) -> None:
        """Goes on with a copy of the log's folder."""
        self.directory = directory

    def close(self) -> None:
        """Notes that the log's files are closed for good."""
        self.closed = True

    def has_lost_folder(self) -> bool:
        """Returns True if somebody has deleted the log's folder.

        False if the data folder is gone too, because that may be a disk that is no longer mounted.
        """
        file_system = self.file_system
        is_gone = not self.is_offline and not file_system.is_folder(self.directory)
        return is_gone and file_system.is_folder(self.directory.rpartition("/")[0])

    def fail(self, reason: str) -> None:
        """Marks the log as unusable."""
        logger.error("log_failed partition=%s directory=%s reason=%s", self.topic_partition, self.directory, reason)
        self.failure = reason
        if self._listener is not None:
            self._listener.storage_failed()

    def go_offline(self, reason: str) -> None:
        """Marks the log as unusable for good, because its log directory has failed."""
        self.is_offline = True
        if self.failure is None:
            self.fail(f"its log directory has failed: {reason}")

    def clear_failure(self) -> None:
        """Makes the log usable again, after it was emptied."""
        self.failure = None

    def file_not_found(self) -> None:
        """Reports that a file of the log was not found; see `LostFiles.notice`. Call this on the event loop."""
        if self._listener is not None:
            self._listener.file_not_found()

    def note_change(self) -> None:
        """Reports a change to the open log; see `PartitionLog.note_change`."""
        if self._listener is not None:
            self._listener.note_change()

    def note_flushed(self) -> None:
        """Reports the end of a flush to the open log."""
        if self._listener is not None:
            self._listener.note_flushed()

    def note_rebuilt(self, damage: object, source: str = "the batches") -> None:
        """Reports that a small file of this log is being rebuilt; see `RebuiltFiles.note`."""
        self.rebuilt.note(self.topic_partition, damage, source)

    def failed(self) -> KafkaStorageError:
        """Returns the error for callers of a log that has failed."""
        return KafkaStorageError(f"{self.topic_partition}: {self.failure}")

    def error(self, what: str, error: Exception) -> KafkaStorageError:
        """Returns `error` as callers of the log expect it.

        For the next attempt, it frees descriptors if they ran out, and has lost files repaired.
        """
        if isinstance(error, FileNotFoundError):
            self.file_not_found()
        if lacks_descriptors(error):
            self.pool.free_descriptors()
            return DescriptorsExhaustedError(self.topic_partition, error)
        if isinstance(error, OSError) and is_out_of_space(error) and self.failure is None:
            return DiskFullError(f"{self.topic_partition}: {what}: the disk is full ({error})", was_tried=True)
        return KafkaStorageError(f"{self.topic_partition}: {what}: {error}")

    def check_descriptors(self, path: str) -> None:
        """Checks that descriptors are left for a change of several files, which must not stop half-way.

        `path` is any file of the log.

        :raises DescriptorsExhaustedError: too few descriptors are left.
        """
        try:
            self.pool.check_descriptors(self.file_system, path)
        except OSError as error:
            if lacks_descriptors(error):
                raise self.error("", error) from error
