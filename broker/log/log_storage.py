"""The folder of one log, and whether the files in it can still be trusted.

Everything that writes files of a log shares this object. Once a log has failed, nobody knows how much of it is on disk.
Then nothing may be appended until the log is emptied, or opened again and thereby recovered.
"""

from __future__ import annotations

import logging
from collections.abc import Callable

from ...cluster.process.file_system import FileSystem, is_out_of_space
from ...proto.errors import KafkaStorageError
from ...proto.identifiers import TopicPartition
from .errors import DescriptorsExhaustedError, DiskFullError, lacks_descriptors
from .rebuilt_files import RebuiltFiles
from .segments.descriptor_pool import DescriptorPool

logger = logging.getLogger(__name__)


class LogStorage:
    """One per log. `failure` says why the log cannot be used; None while it can."""

    __slots__ = (
        "closed",
        "directory",
        "failure",
        "file_system",
        "is_offline",
        "on_failure",
        "on_not_found",
        "pool",
        "rebuilt",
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
        self.rebuilt = rebuilt or RebuiltFiles()
        self.failure: str | None = None
        self.is_offline = False  # its whole log directory has failed, so not even emptying it ends the failure
        self.closed = False
        self.on_failure: Callable[[TopicPartition], None] | None = None
        self.on_not_found: Callable[[], None] = lambda: None
        """Call this on the event loop when a file of the log was not found; see `LostFiles.notice`."""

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
        if self.on_failure is not None:
            self.on_failure(self.topic_partition)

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
            self.on_not_found()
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
