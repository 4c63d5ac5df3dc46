"""Notices files and folders of an open log that somebody has deleted, so that they count as damage (rule 40).

The disk has not failed then, and neither does the log: the operation that meets such a file continues or is retried,
and `replication/repair/` writes the segment again from its open descriptor or from another replica.
"""

import logging

from ....proto.errors import KafkaStorageError
from ....proto.records.batch import HEADER_SIZE
from ..formats.text_files import restore_topic_id
from ..log_start import LogStart
from ..segments.segment import Segment
from ..segments.segment_list import SegmentList
from ..segments.segment_scan import IntactBatch, SegmentScan
from ..storage.log_state import LogState
from ..storage.log_storage import LogStorage
from .damage import LogDamage

logger = logging.getLogger(__name__)


class LostFiles:
    """One per log. Lives on the event loop."""

    def __init__(
        self,
        storage: LogStorage,
        segments: SegmentList,
        damage: LogDamage,
        start: LogStart,
        state: LogState,
    ) -> None:
        self._storage = storage
        self._segments = segments
        self._damage = damage
        self._start = start
        self._state = state

    def check(self) -> None:
        """Notices files that were deleted, shortened or replaced. Reads nothing but their sizes, unless one is wrong.

        :raises OSError: the disk failed.
        """
        for segment in tuple(self._segments):
            if segment is self._segments.active or self._damage.end_of(segment) > self._start.offset:
                self._damage.check_file(segment)

    def restore_folder(self) -> bool:
        """Makes the log's folder again if it is lost, and notes its segments as damage. Returns True if it was lost.

        :raises OSError: the disk failed.
        """
        storage = self._storage
        if storage.closed or not storage.has_lost_folder():  # a new log may have the folder of a closed one
            return False
        file_system = storage.file_system
        file_system.make_folder(storage.directory)
        restore_topic_id(file_system, storage.directory, self._state.topic_id)
        self._state.store(self._state.stored)
        file_system.sync_folder(storage.directory.rpartition("/")[0])
        storage.note_rebuilt(f"{storage.directory} is missing", "memory")
        self.check()
        return True

    def is_put_back(self, segment: Segment, *, gaps: bool) -> bool:
        """Returns True if the open file of this segment is damaged, and an intact copy has taken its name.

        `gaps`: the log was compacted. Reads the copy; while nothing changes the log, it may be called in a thread.

        :raises OSError: the disk failed.
        """
        file_system = self._storage.file_system
        if not segment.damage or (status := file_system.status(segment.path)) is None:
            return False
        descriptor = file_system.open(segment.path, read_only=True)
        try:
            scan = SegmentScan(
                lambda position, size: file_system.pread(descriptor, size, position),
                status.size,
                base_offset=segment.base_offset,
                end_offset=self._damage.end_of(segment),
                gaps=gaps,
            )
            begins_alike = not segment.first_batch or scan.read(0, HEADER_SIZE) == segment.first_batch
            return begins_alike and all(isinstance(scanned, IntactBatch) for scanned in scan.run())
        finally:
            file_system.close(descriptor)

    def notice(self) -> None:
        """Checks the log's folder and files after a file was not found.

        A failure is only logged, because the scrub looks again.
        """
        try:
            if not self._storage.closed and not self.restore_folder():
                self.check()
        except OSError as error:
            logger.warning("log_files_not_checked partition=%s error=%s", self._storage.topic_partition, error)

    def error(self, what: str, error: Exception) -> KafkaStorageError:
        """Returns `error` as callers of the log expect it. If a file was not found, it has that repaired."""
        if isinstance(error, FileNotFoundError):
            self.notice()
        return self._storage.error(what, error)
