"""The folder of one log, and whether the files in it can still be trusted.

Everything that writes files of a log shares this object. Once a log has failed, nobody knows how much of it is on disk.
Then nothing may be appended until the log is emptied, or opened again and thereby recovered.
"""

import logging

from ....node.process.file_system import FileSystem, is_out_of_space
from ....proto.errors import KafkaStorageError
from ....proto.identifiers import TopicPartition
from ..errors import DescriptorsExhaustedError, DiskFullError, lacks_descriptors
from ..segments.descriptor_pool import DescriptorPool
from .disk_calls import DiskThreads
from .log_events import LogEvents, LogFailed
from .rebuilt_files import RebuiltFiles
from .run_marker import RunMarker

logger = logging.getLogger(__name__)


class LogStorage:
    """One per log. `failure` says why the log cannot be used; None while it can."""

    __slots__ = (
        "_run_marker",
        "closed",
        "directory",
        "events",
        "failure",
        "file_system",
        "is_moving",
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
        self.is_moving = False  # True during a move to another log directory, when the upkeep skips the log
        self.events = LogEvents()
        self._run_marker: RunMarker | None = None

    def join_directory(self, threads: DiskThreads, events: LogEvents, run_marker: RunMarker | None) -> None:
        """Uses these parts of a log directory from now on."""
        self.threads = threads
        self.events = events
        self._run_marker = run_marker

    def set_moving(self, is_moving: bool) -> None:
        """Keeps the upkeep away from the log while it is copied to another log directory."""
        self.is_moving = is_moving

    def note_change(self) -> None:
        """Has the background work visit this log, which it does not do for an idle one.

        Call this when anything changes that the checkpoints hold, or that the housekeeping looks at every few seconds.
        """
        if not self.closed:
            self.events.changed(self.topic_partition)

    def allow_unsynced_acks(self) -> bool:
        """Notes on disk that records may be acknowledged without a sync. Returns False if that has failed. Blocks."""
        return self._run_marker is None or self._run_marker.clear_synced()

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
        if self._run_marker is not None and not self.is_offline:
            self._run_marker.revoke()
        self.events.post(self.topic_partition, LogFailed())

    def go_offline(self, reason: str) -> None:
        """Marks the log as unusable for good, because its log directory has failed."""
        self.is_offline = True
        if self.failure is None:
            self.fail(f"its log directory has failed: {reason}")

    def clear_failure(self) -> None:
        """Makes the log usable again, after it was emptied."""
        self.failure = None

    def note_rebuilt(self, damage: object, source: str = "the batches") -> None:
        """Reports that a small file of this log is being rebuilt; see `RebuiltFiles.note`."""
        self.rebuilt.note(self.topic_partition, damage, source)

    def failed(self) -> KafkaStorageError:
        """Returns the error for callers of a log that has failed."""
        return KafkaStorageError(f"{self.topic_partition}: {self.failure}")

    def error(self, what: str, error: Exception) -> KafkaStorageError:
        """Returns `error` as callers of the log expect it.

        For the next attempt, it frees descriptors if they ran out. `LostFiles.error` also looks for missing files.
        """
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
