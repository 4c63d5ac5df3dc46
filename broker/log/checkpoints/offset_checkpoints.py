"""The checkpoint files of a data folder. They hold the recovery point, log start, high watermark and compaction
progress of every log.

Kafka's four files have no checksum, so a fifth holds the same with one (`checked_checkpoint.py`), and is written last.
Either kind stands in for the other (rule 40). Where they differ, the checked log start counts, and the lower of any
other two offsets; but records below the checked high watermark are known to have been committed. If both are lost, no
data is: recovery begins at offset 0, a log at its first segment, and the high watermark and compaction at the log
start. The files are written every few seconds if anything changed, and at a clean stop.

As in Kafka, the files identify logs by name only. A new log must not inherit the offsets of a deleted one with the same
name: an old log start would drop its records. `names` tells whether a file still mentions a name.
"""

import logging
import threading
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

from crc32c import crc32c

from ....node.process.file_system import FileSystem, remove_if_present, write_file_atomically
from ....proto.identifiers import Offset, TopicId, TopicPartition
from ..errors import CorruptFileError
from ..formats.checked_file import read_small_file
from ..formats.text_files import (
    CLEANER_CHECKPOINT,
    HIGH_WATERMARK_CHECKPOINT,
    LOG_START_CHECKPOINT,
    RECOVERY_POINT_CHECKPOINT,
    encode_offsets,
    read_offsets,
)
from ..storage.rebuilt_files import RebuiltFiles
from .checked_checkpoint import (
    CHECKED_CHECKPOINT,
    CheckedLog,
    LogFacts,
    encode_checked_checkpoint,
    read_checked_checkpoint,
)
from .last_run import LastRun

logger = logging.getLogger(__name__)

type Offsets = Mapping[TopicPartition, Offset]

_KAFKAS_FILES: Final = (LOG_START_CHECKPOINT, RECOVERY_POINT_CHECKPOINT, HIGH_WATERMARK_CHECKPOINT, CLEANER_CHECKPOINT)
"""Log starts come before recovery points, so that recovery after a crash in between reads no deleted segment."""


@dataclass(frozen=True, slots=True)
class CheckpointedOffsets:
    """The content of the files, by partition."""

    recovery_points: Offsets
    log_starts: Offsets
    high_watermarks: Offsets
    cleaned: Offsets  # compacted logs only: everything below was compacted
    facts: Mapping[TopicPartition, LogFacts] = field(default_factory=dict)
    deleted_below: Offsets = field(default_factory=dict)  # the log starts in Kafka's file, which may be damaged
    checked_high_watermarks: Offsets = field(default_factory=dict)  # higher than Kafka's, if that file is old

    def is_about(self, name: TopicPartition, topic_id: TopicId) -> bool:
        """Returns False if the offsets under this name are known to be those of another topic."""
        facts = self.facts.get(name)
        return facts is None or facts.topic_id == topic_id

    def committed(self, name: TopicPartition) -> Offset:
        """Returns the end of the records that are known to have been committed."""
        facts = self.facts.get(name)
        high_watermark = max(self.high_watermarks.get(name, 0), self.checked_high_watermarks.get(name, 0))
        return Offset(max(high_watermark, 0 if facts is None else facts.missing_up_to))

    def last_run(self, name: TopicPartition, topic_id: TopicId, of_all: LastRun) -> LastRun:
        """Returns what the files say about one log. `of_all` is what applies to every log of the directory."""
        if not self.is_about(name, topic_id):
            return of_all._replace(committed=Offset(0))
        facts = self.facts.get(name)
        return of_all._replace(
            recovery_point=self.recovery_points.get(name, Offset(0)),
            log_start_offset=None if facts is None else self.log_starts[name],
            deleted_below=self.deleted_below.get(name, 0),
            latest_epoch=None if facts is None else facts.latest_epoch,
            committed=self.committed(name) if name in self.high_watermarks else of_all.committed,
            state_version=None if facts is None else facts.state_version,
        )


class OffsetCheckpoints:
    """The files of one data folder."""

    def __init__(self, file_system: FileSystem, folder: str, rebuilt: RebuiltFiles) -> None:
        self._file_system = file_system
        self._rebuilt = rebuilt
        self._folder = folder
        self._written: dict[str, Offsets] = {}
        self._replaced_count = 0
        self._checksums: dict[str, int] = {}  # of the files that this process has written
        self.is_checked_lost = False  # at the start, the file with the checksum was missing or damaged
        self.has_any_file = False
        self._on_disk: set[TopicPartition] = set()  # names that are in any of the files
        self._lock = threading.Lock()  # held while a thread uses the files, which can take seconds
        # The event loop takes only this lock, which is never held while the disk works. It guards the next three.
        self._versions_lock = threading.Lock()
        self._settled: CheckpointedOffsets | None = None  # as of the last complete write; None if unknown
        self._writing: CheckpointedOffsets | None = None
        self.generation = 0

    def outdate(self) -> None:
        """Notes that the offsets have changed, for example because a log was removed.

        Offsets that were collected before will not be written any more.
        """
        with self._versions_lock:
            self.generation += 1

    def names(self, topic_partition: TopicPartition) -> bool:
        """Returns True if a file on disk mentions a log with this name, or will when a running write has ended."""
        with self._versions_lock:
            columns = () if self._writing is None else _columns(self._writing)
            return topic_partition in self._on_disk or any(topic_partition in column for column in columns)

    def hold(self, offsets: CheckpointedOffsets) -> bool:
        """Returns True if this very object was written last, and no other is being written."""
        with self._versions_lock:
            return self._settled is offsets and self._writing is None

    def freeze(self) -> list[CheckpointedOffsets] | None:
        """Returns all that the files may hold from now on: the last complete write, and a running one.

        Returns None if that is unknown. Offsets that were collected before this call will not be written any more.
        """
        with self._versions_lock:
            self.generation += 1
            if self._settled is None:
                return None
            return [self._settled] if self._writing is None else [self._settled, self._writing]

    def are_past(self, topic_partition: TopicPartition, recovery_point: Offset, log_start_offset: Offset) -> bool:
        """Returns True if the recovery point or the log start on disk may be larger than these.

        Offsets that were collected before this call will not be written any more. A running write counts as done.
        """
        versions = self.freeze()
        return versions is None or any(
            offsets.recovery_points.get(topic_partition, 0) > recovery_point
            or offsets.log_starts.get(topic_partition, 0) > log_start_offset
            for offsets in versions
        )

    def read(self, *, clean: bool) -> CheckpointedOffsets:
        """Reads the files. After a `clean` stop they must agree.

        :raises OSError: the disk failed.
        """
        checked = self._read_checked()
        starts, recovery_points, high_watermarks, cleaned = files = [self._read(name) for name in _KAFKAS_FILES]
        has_kafkas = self._file_system.status(f"{self._folder}/{RECOVERY_POINT_CHECKPOINT}") is not None
        self.has_any_file = self.has_any_file or has_kafkas
        self._on_disk = {*starts, *recovery_points, *high_watermarks, *cleaned, *checked}
        if self._file_system.status(f"{self._folder}/{CLEANER_CHECKPOINT}") is None:
            self._written[CLEANER_CHECKPOINT] = {}  # most brokers have no compacted logs
        for column, (name, offsets) in enumerate(zip(_KAFKAS_FILES[:3], files, strict=False)):
            is_older = clean and any(offsets.get(partition) != log[column] for partition, log in checked.items())
            if checked and (is_older or not offsets):
                self._rebuilt.note(None, f"{self._folder}/{name} is damaged, old or missing", CHECKED_CHECKPOINT)
        deleted_below = dict(starts)
        for partition, log in checked.items():
            starts[partition] = log.log_start_offset
            recovery_points[partition] = min(log.recovery_point, recovery_points.get(partition, log.recovery_point))
            high_watermarks[partition] = min(log.high_watermark, high_watermarks.get(partition, log.high_watermark))
            if partition in cleaned:  # `forget_cleaned` removes only Kafka's file
                cleaned[partition] = min(log.cleaned_to, cleaned[partition])
        facts = {partition: log.facts for partition, log in checked.items()}
        committed = {partition: log.high_watermark for partition, log in checked.items()}
        return CheckpointedOffsets(recovery_points, starts, high_watermarks, cleaned, facts, deleted_below, committed)

    def _read_checked(self) -> dict[TopicPartition, CheckedLog]:
        self.has_any_file = True
        try:
            return read_checked_checkpoint(self._file_system, self._folder)
        except FileNotFoundError:
            self.has_any_file = False
        except CorruptFileError as error:
            self._rebuilt.note(None, error, "the other checkpoints")
        self.is_checked_lost = True
        return {}

    def _read(self, name: str) -> dict[TopicPartition, Offset]:
        try:
            return read_offsets(self._file_system, f"{self._folder}/{name}")
        except CorruptFileError as error:
            logger.warning("checkpoint_torn folder=%s name=%s error=%s", self._folder, name, error)
            return {}

    def verify(self) -> None:
        """Reads the files again, and makes the next `write` replace those that were damaged since the last one.

        :raises OSError: the disk failed.
        """
        with self._lock:
            for name, checksum in tuple(self._checksums.items()):
                path = f"{self._folder}/{name}"
                with suppress(FileNotFoundError, CorruptFileError):
                    if crc32c(read_small_file(self._file_system, path)) == checksum:
                        continue
                self._rebuilt.note(None, f"{path} is damaged or missing", "memory")
                del self._checksums[name]
                self._written.pop(name, None)
                with self._versions_lock:
                    self._settled = None

    def forget_cleaned(self) -> None:
        """Removes the compaction checkpoint, which needs no disk space.

        :raises OSError: the disk failed.
        """
        with self._lock:
            remove_if_present(self._file_system, f"{self._folder}/{CLEANER_CHECKPOINT}")
            self._file_system.sync_folder(self._folder)

    def write(self, offsets: CheckpointedOffsets, generation: int) -> bool:
        """Writes the files that have changed since the last call. `generation` is that of the time when the offsets
        were collected; if it is outdated, nothing is written, and the result is False.

        :raises OSError: the disk failed.
        """
        with self._lock:
            with self._versions_lock:
                if generation != self.generation:
                    return False
                self._writing = offsets
            settled = None
            try:
                self._write(offsets)
                settled = offsets
            finally:
                with self._versions_lock:
                    self._settled = settled
                    self._writing = None
            return True

    def _write(self, offsets: CheckpointedOffsets) -> None:
        changed: dict[str, Offsets] = {}
        files = _columns(offsets)
        self._on_disk.update(*files)
        is_checked = self._settled == offsets
        for name, values in zip(_KAFKAS_FILES, files, strict=True):
            if self._written.get(name) != values:
                self._written.pop(name, None)
                self._replace(name, encode_offsets(values))
                changed[name] = dict(values)
        if not is_checked:
            starts, recovery_points, high_watermarks, cleaned = files
            logs = (
                (name, starts[name], recovery_points[name], high_watermarks.get(name, 0), cleaned.get(name, 0), facts)
                for name, facts in offsets.facts.items()
            )
            self._replace(CHECKED_CHECKPOINT, encode_checked_checkpoint(logs))
        if changed or not is_checked:
            self._file_system.sync_folder(self._folder)
            self._written.update(changed)
        self._on_disk = {name for values in files for name in values}

    def _replace(self, name: str, content: bytes) -> None:
        self._checksums.pop(name, None)
        write_file_atomically(self._file_system, f"{self._folder}/{name}", content)
        self._checksums[name] = crc32c(content)
        self._replaced_count += 1

    def replaced_count(self) -> int:
        """Returns how many files have been written so far. It does not wait for a running write."""
        return self._replaced_count


def _columns(offsets: CheckpointedOffsets) -> tuple[Offsets, Offsets, Offsets, Offsets]:
    """Returns the content of Kafka's files, in their order."""
    return offsets.log_starts, offsets.recovery_points, offsets.high_watermarks, offsets.cleaned
