"""Whether the offsets of a log may have gaps, and which later records replaced the missing ones.

Only compaction makes gaps: it removes a batch once none of its records are left, and the other offsets stay as they
are. In a log that was never compacted, each batch begins where the previous one ended, and anything else is damage
(rule 18). A marker file beside the segments tells the two cases apart. It is on disk before the first gap is, and it
stays when the topic's cleanup.policy changes, because the gaps stay too.

Gaps lie between the batches of a segment, or before its first batch. Each segment still ends where the next one begins.

A record is removed because a later one has the same key. The marker file holds an offset below which all of these later
records lie. If the log is truncated below that offset, as after an unclean election, it lacks records whose
replacements are gone too. The same is true of a replica that was copied only up to a point below that offset, and then
follows a leader that lost the rest. To let a later leader detect this, the file also holds the leader epoch of the last
record below the offset.
"""

from __future__ import annotations

from typing import Final

from ...cluster.process.file_system import FileSystem, read_file, write_file_atomically
from ...proto.records.batch import RecordBatchHeader

OFFSET_GAPS: Final = "offset-gaps"
_ANYWHERE: Final = 2**63 - 1
"""The value of an empty file, as earlier versions wrote it."""


class OffsetGaps:
    """One per log."""

    def __init__(self, file_system: FileSystem, directory: str) -> None:
        self._file_system = file_system
        self._path = f"{directory}/{OFFSET_GAPS}"
        self._directory = directory
        self._cleaned_by: int | None = None  # as on disk; None if there is no file
        self._epoch: int | None = None  # as on disk; None if unknown

    @property
    def allowed(self) -> bool:
        """True if there may be gaps."""
        return self._cleaned_by is not None

    @property
    def cleaned_by(self) -> int:
        """The records that replaced missing ones lie below this offset."""
        return 0 if self._cleaned_by is None else self._cleaned_by

    @property
    def cleaned_by_epoch(self) -> int | None:
        """The leader epoch of the last record below `cleaned_by`; None if unknown."""
        return self._epoch

    def load(self) -> None:
        """Reads the file, which must exist. :raises OSError: the disk failed."""
        numbers = read_file(self._file_system, self._path).split()
        # If the file cannot be read, any truncation may have removed the replacement of a missing record.
        readable = 1 <= len(numbers) <= 2 and all(map(bytes.isdigit, numbers))
        self._cleaned_by = int(numbers[0]) if readable else _ANYWHERE
        self._epoch = int(numbers[1]) if readable and len(numbers) > 1 else None

    def allow(self, cleaned_by: int, epoch: int = 0) -> None:
        """Notes on disk that there may be gaps, that the replacing records lie below `cleaned_by`, and the leader epoch
        of the last of them. Blocks, unless the file already says so.

        :raises OSError: the disk failed.
        """
        if self._cleaned_by is None or cleaned_by > self._cleaned_by:
            write_file_atomically(self._file_system, self._path, b"%d %d\n" % (cleaned_by, epoch))
            self._file_system.sync_folder(self._directory)
            self._cleaned_by, self._epoch = cleaned_by, epoch

    def log_was_emptied(self) -> None:
        """Notes that the log was emptied, so no record is missing any more. The file stays, because the next records
        may have gaps. Blocks.

        :raises OSError: the disk failed.
        """
        if self._cleaned_by:
            # Otherwise a power cut might restore the old segments without this information about them.
            self._file_system.sync_folder(self._directory)
            self._cleaned_by = 0
            write_file_atomically(self._file_system, self._path, b"0\n")

    def fit(self, base_offset: int, expected: int) -> bool:
        """True if a batch may begin at `base_offset` where `expected` would follow without a gap."""
        return base_offset == expected or (self.allowed and base_offset > expected)


def lacks_records(header: RecordBatchHeader) -> bool:
    """True if compaction removed records of this batch."""
    return header.record_count <= header.last_offset_delta
