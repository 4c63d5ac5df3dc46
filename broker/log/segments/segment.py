"""One file of a log and its two indexes: Kafka's `<base offset>.log`, `.index` and `.timeindex`."""

import logging
from collections.abc import Iterable, Iterator
from functools import partial
from typing import Final

from ....node.process.file_system import FileSystem, is_out_of_space, remove_if_present, write_all
from ....proto.records.batch import HEADER_SIZE, Buffer, RecordBatchHeader, parse_header
from ..errors import CorruptFileError, is_damage
from ..formats.file_names import DELETED_SUFFIX, INDEX_SUFFIX, LOG_SUFFIX, SUMMARY_SUFFIX, TIME_INDEX_SUFFIX, file_name
from ..log_config import LogConfig
from .descriptor_pool import DescriptorPool
from .header_scan import scan_headers
from .offset_index import OffsetIndex
from .segment_scan import RELATIVE_OFFSET_MAX as RELATIVE_OFFSET_MAX  # re-exported for code that appends
from .segment_scan import DamagedRange, IntactBatch, SegmentScan
from .segment_summary import SegmentSummary
from .time_index import TimeIndex

logger = logging.getLogger(__name__)

_LARGE_BYTES: Final = 16 << 20


class Segment:
    """Batches from `base_offset` on. The last segment of a log is the active one; the others never grow."""

    __slots__ = (
        "_bytes_since_index_entry",
        "_close_wanted",
        "_created_ms",
        "_descriptor",
        "_dropped",
        "_file_system",
        "_first_timestamp",
        "_folder",
        "_interval",
        "_largest",
        "_pins",
        "_pool",
        "base_offset",
        "damage",
        "first_batch",
        "indexes_unloaded",
        "lacks_timestamps",
        "offset_index",
        "path",
        "recently_used",
        "removed",
        "size",
        "summary",
        "time_index",
    )

    def __init__(
        self,
        file_system: FileSystem,
        pool: DescriptorPool,
        folder: str,
        base_offset: int,
        config: LogConfig,
        now_ms: int,
        *,
        suffix: str = "",
    ) -> None:
        """Creates the object for a segment.

        `suffix` is added to the names of the three files while they are not part of the log.
        """
        self._file_system = file_system
        self._pool = pool
        self.base_offset = base_offset
        self._folder = folder
        self.path = self._path(LOG_SUFFIX + suffix)
        index_path = self._path(INDEX_SUFFIX + suffix)
        time_index_path = self._path(TIME_INDEX_SUFFIX + suffix)
        self.offset_index = OffsetIndex(file_system, index_path, base_offset, config.segment_index_bytes)
        self.time_index = TimeIndex(file_system, time_index_path, base_offset, config.segment_index_bytes)
        self.size = 0
        self._interval = config.index_interval_bytes
        self._bytes_since_index_entry = 0
        self._largest: tuple[int, int] | None = None  # (timestamp, last offset of its batch); None: not read yet
        self._first_timestamp: int | None = None
        self._created_ms = now_ms
        self._descriptor = -1
        self._dropped: tuple[int, ...] = ()  # old descriptors that are still pinned
        self._pins = 0
        self._close_wanted = False
        self.recently_used = False
        self.removed = False  # no longer part of the log
        self.damage: tuple[DamagedRange, ...] = ()  # in order
        self.lacks_timestamps = False  # the time index was made when the damage was there already
        self.summary: SegmentSummary | None = None  # as in its file, so it is old if the segment has grown since
        self.first_batch = b""  # its header, by which the log knows its own file (rule 40); empty if unknown
        self.indexes_unloaded = False  # an append must load them first

    def relocate(self, directory: str) -> None:
        """Goes on with a copy of the log's folder."""
        self.drop_file()
        self._folder = directory
        self.path = self._path(LOG_SUFFIX)
        self.offset_index.relocate(self._path(INDEX_SUFFIX))
        self.time_index.relocate(self._path(TIME_INDEX_SUFFIX))

    def _path(self, suffix: str) -> str:
        return f"{self._folder}/{file_name(self.base_offset, suffix)}"

    @property
    def summary_path(self) -> str:
        """Where its summary is, once it is part of the log."""
        return self._path(SUMMARY_SUFFIX)

    def remove_summary(self, *, even_if_unknown: bool = False) -> None:
        """Removes the segment's summary. Call this before its batches change.

        :raises OSError: the disk failed.
        """
        if self.summary is not None or even_if_unknown:
            remove_if_present(self._file_system, self.summary_path)
            self.summary = None

    def summary_read(self, summary: SegmentSummary) -> None:
        """Notes the summary that a start has found."""
        self.summary = summary

    def summary_written(self, summary: SegmentSummary) -> None:
        """Notes that the summary's file exists, and is being given this content."""
        self.summary = summary
        self.first_batch = summary.first_batch

    def learn_first_batch(self) -> None:
        """Takes `first_batch` from the summary, or else from the file unless that begins with damage."""
        if self.summary is not None:
            self.first_batch = self.summary.first_batch
        elif self.size and self.intact_until(-1):
            self.first_batch = self.pread_if_possible(0, HEADER_SIZE)

    def first_batch_written(self, data: bytes) -> None:
        """Notes the bytes that a repair has put at the start of the file."""
        self.first_batch = data[:HEADER_SIZE]

    def forget_first_batch(self) -> None:
        """Makes `first_batch` unknown."""
        self.first_batch = b""

    # -- damage

    def set_damage(self, ranges: Iterable[DamagedRange]) -> None:
        """Replaces the damaged ranges. `LogDamage.record` also reports and stores them."""
        self.damage = tuple(ranges)

    def indexed_with_damage(self) -> None:
        """Notes that the time index lacks the batches of the damaged ranges."""
        self.lacks_timestamps = True

    # -- the file

    def create(self) -> None:
        """Creates an empty segment, and replaces files that a crash left under its names."""
        descriptor = self._file_system.open(self.path, create=True)
        try:
            self._file_system.truncate(descriptor, 0)
        finally:
            self._file_system.close(descriptor)
        self.start_indexes()

    def measure(self) -> None:
        """Takes its size and its age from the file. The size is 0 if there is none."""
        status = self._file_system.status(self.path)
        self.size = 0 if status is None else status.size
        if status is not None:
            self._created_ms = min(self._created_ms, status.modified_ms)

    def file_ends_at(self, size: int) -> None:
        """Notes the size of a file that was truncated or copied, or has damage after the last batch that was noted."""
        self.size = size

    def descriptor(self) -> int:
        """Returns the open file. It stays valid until the next call to any segment."""
        if self._descriptor < 0:
            self._descriptor = self._pool.with_descriptor_retry(partial(self._file_system.open, self.path))
            self._close_wanted = False
            self._pool.opened(self)
        self.recently_used = True
        return self._descriptor

    @property
    def is_open(self) -> bool:
        """Whether it has a descriptor."""
        return self._descriptor >= 0

    def has_lost_name(self) -> bool:
        """Returns True if its open file was deleted or replaced, so that a restart would not find what is read now."""
        return self._descriptor >= 0 and not self._file_system.is_same_file(self._descriptor, self.path)

    def drop_file(self) -> None:
        """Closes the file like `close_file`, but the next call reopens the path even while the old file is pinned."""
        if self._pins and self._descriptor >= 0:
            self._pool.closed(self)
            self._dropped += (self._descriptor,)
            self._descriptor = -1
        self.close_file()

    def pin(self) -> int:
        """Returns the open file for a thread that syncs or reads it. It stays valid until `unpin`."""
        with self._pool.lock:  # another thread may be closing this file to open one of its own
            self._pins += 1
        try:
            return self.descriptor()
        except OSError:
            self._pins -= 1
            raise

    def unpin(self) -> None:
        """Ends what `pin` began."""
        self._pins -= 1
        if self._dropped and not self._pins:
            dropped, self._dropped = self._dropped, ()
            for descriptor in dropped:
                self._file_system.close(descriptor)
        if self._close_wanted and not self._pins:
            self.close_file()

    def mark_unused(self) -> None:
        """Clears `recently_used`; the pool calls this."""
        self.recently_used = False

    def release_descriptor(self) -> bool:
        """Closes the file unless it is in use; the pool calls this."""
        if self._pins:
            return False
        if self._descriptor >= 0:
            self._file_system.close(self._descriptor)
            self._descriptor = -1
        return True

    def close_file(self) -> None:
        """Closes the file now, or with the last `unpin`."""
        if self._pins:
            self._close_wanted = True
        elif self._descriptor >= 0:
            self._pool.closed(self)
            self.release_descriptor()

    # -- writing

    def must_roll(
        self, size: int, max_timestamp: int, last_offset: int, now_ms: int, config: LogConfig, *, pending: int = 0
    ) -> bool:
        """Returns True if a batch needs a new segment, because this one is full, too old, or too far below its offsets.

        `pending` is the number of bytes that will be appended before it.
        """
        filled = self.size + pending
        if last_offset - self.base_offset > RELATIVE_OFFSET_MAX or (filled and filled + size > config.segment_bytes):
            return True
        if not self.size:
            return False
        # Kafka measures the age from the timestamp of the first batch to that of the next one. Without timestamps, the
        # clock counts.
        first = self._first_timestamp
        if first is None:
            first = self.first_timestamp
        age_ms = max_timestamp - first if first >= 0 else now_ms - self._created_ms
        return age_ms > config.segment_ms or self.offset_index.is_full or self.time_index.is_full

    def age_ms(self, now_ms: int) -> int:
        """Returns how long ago this segment was created, at least. The records' timestamps do not count.

        No file has the time of creation, so a segment that was found at a start is as old as its last write.
        """
        if not 0 < self._created_ms <= now_ms:  # a truncation has no clock, or the clock was set back
            self._created_ms = now_ms
        return now_ms - self._created_ms

    @property
    def first_timestamp(self) -> int:
        """The largest timestamp of the first batch; -1 if it has none, or there is no batch."""
        if self._first_timestamp is None:
            if self.size < HEADER_SIZE:
                return -1
            if self.damage and not self.damage[0].position:
                return -1
            data = self.pread_if_possible(0, HEADER_SIZE)
            if len(data) < HEADER_SIZE:
                return -1
            self._first_timestamp = parse_header(data).max_timestamp
        return self._first_timestamp

    def forget_first_timestamp(self) -> None:
        """Forgets the cached first timestamp, after batches were written over damaged ones."""
        self._first_timestamp = None

    def append(self, data: Buffer, size: int) -> None:
        """Writes at the end. The caller must then call `note` for each batch in it.

        :raises OSError: the disk failed; the caller removes the partly written data with `discard_partial_write`.
        :raises CorruptFileError: an index cannot be read; nothing was written.
        """
        if not self.size:  # otherwise `must_roll` has loaded them
            self.load_indexes()  # now, because `note` must not fail after the data is written
            self.first_batch = bytes(data[:HEADER_SIZE])
        written = self._file_system.pwrite(self.descriptor(), data, self.size)
        if written != size:
            write_all(self._file_system, self._descriptor, memoryview(data)[written:], self.size + written)

    def discard_partial_write(self) -> None:
        """Removes the data of a failed append.

        :raises OSError: that failed too.
        """
        self._file_system.truncate(self.descriptor(), self.size)

    def release_preallocation(self) -> None:
        """Frees the blocks that the file system has reserved past the end of the open file.

        :raises OSError: the disk failed.
        """
        status = self._file_system.status(self.path)
        if status is not None and status.size == self.size and not self.has_lost_name():
            self._file_system.truncate(self.descriptor(), self.size)
            self._file_system.set_modified(self.path, status.modified_ms)

    def note(self, position: int, size: int, last_offset: int, max_timestamp: int) -> None:
        """Adds a written batch at `position` to the indexes; the segment now ends after it."""
        if not position:
            self._first_timestamp = max_timestamp
        largest = self._largest or self.largest  # each append comes here, and a property costs a call
        if max_timestamp > largest[0]:
            largest = self._largest = (max_timestamp, last_offset)
        if self._bytes_since_index_entry > self._interval:
            self.offset_index.append(last_offset, position)
            self.time_index.maybe_append(largest[0], largest[1])
            self._bytes_since_index_entry = 0
        self._bytes_since_index_entry += size
        self.size = position + size

    def index_next_batch(self) -> None:
        """Gives the next batch that is noted an entry, so that look-ups get past damage before it."""
        self._bytes_since_index_entry = self._interval + 1

    def set_largest(self, timestamp_ms: int, offset: int) -> None:
        """Takes `largest` from the summary."""
        self._largest = (timestamp_ms, offset)

    @property
    def largest(self) -> tuple[int, int]:
        """(largest timestamp, last offset of its batch); (-1, base offset) if no record has one."""
        if self._largest is None:
            self._largest = self.time_index.last()
        return self._largest

    def write_indexes(self, *, final: bool) -> None:
        """Writes the index files. `final` adds the largest timestamp first, for a segment that no longer grows."""
        if final and self.size:
            self.time_index.maybe_append(*self.largest)
        self.offset_index.write_out()
        self.time_index.write_out()

    def maybe_write_indexes(self, *, final: bool) -> None:
        """Writes the indexes like `write_indexes`, but a full disk is no error.

        An index without space stays in memory, and the next start rebuilds it. The same goes for an index whose file
        was damaged.
        """
        try:
            self.write_indexes(final=final)
        except CorruptFileError as error:
            logger.warning("log_index_not_written path=%s error=%s", self.path, error)
        except OSError as error:
            if not is_out_of_space(error):
                raise
            logger.warning("log_index_not_written path=%s error=%s", self.path, error)
            self.offset_index.discard_half_written()
            self.time_index.discard_half_written()

    @property
    def indexes_synced(self) -> bool:
        """True if the last version of both index files is on disk."""
        return self.offset_index.synced and self.time_index.synced

    def sync_indexes(self) -> None:
        """Returns once the index files are on the disk.

        :raises OSError: the disk failed.
        """
        self.offset_index.sync()
        self.time_index.sync()

    def load_indexes(self) -> None:
        """Loads both indexes into memory.

        :raises CorruptFileError: a file is missing or is not an index.
        """
        self.offset_index.load()
        self.time_index.load()
        self.indexes_unloaded = False

    def unload_indexes(self) -> None:
        """Frees the memory of indexes that are completely in their files."""
        self.offset_index.unload()
        self.time_index.unload()
        self.indexes_unloaded = True

    def unload_index_fronts(self) -> None:
        """Frees the memory of the written entries that neither an append nor a reader near the end needs."""
        self.offset_index.unload_front()
        self.time_index.unload_front()

    # -- reading

    def pread(self, position: int, size: int) -> bytes:
        """Reads `size` bytes at `position`, or fewer at the end of the file."""
        return self._file_system.pread(self.descriptor(), size, position)

    def pread_if_possible(self, position: int, size: int) -> bytes:
        """Reads like `pread`, but returns nothing if the data is gone."""
        try:
            return self.pread(position, size)
        except OSError as error:
            if not is_damage(error):
                raise
            return b""

    def intact_until(self, position: int) -> int:
        """Returns the position of the next known damage after `position`, or the size."""
        for damaged in self.damage:
            if damaged.position > position:
                return damaged.position
        return self.size

    def headers(self, position: int = 0) -> Iterator[tuple[int, RecordBatchHeader]]:
        """Yields (position, header) of the batches from `position` on, without known damage. Only lengths are checked.
        Stops at the end, or where there cannot be a batch.
        """
        size = self.size
        for damaged in self.damage:
            if damaged.end_position > position:
                yield from scan_headers(self.pread, position, damaged.position)
                position = damaged.end_position
        yield from scan_headers(self.pread, position, size)

    def indexed(self, position: int, span_bytes: int) -> dict[int, int]:
        """Returns the last offsets by position that the index has for about `span_bytes` from `position` on."""
        try:
            return self.offset_index.between(position, position + span_bytes + 4 * self._interval + HEADER_SIZE)
        except CorruptFileError, OSError:
            return {}

    # -- truncating and deleting

    def truncate_at(self, position: int, end_offset: int) -> None:
        """Truncates the file at `position`. The remaining batches end at `end_offset`."""
        self.remove_summary()
        if not self.is_open and self._file_system.status(self.path) is None:
            # Somebody has deleted it. Zeros stand for what is left of its damaged range.
            self._file_system.close(self._file_system.open(self.path, create=True))
        self._file_system.truncate(self.descriptor(), position)
        self.size = position
        self.damage = tuple(damaged for damaged in self.damage if damaged.first_offset < end_offset)
        self.offset_index.truncate_to(end_offset)
        self.time_index.truncate_to(end_offset)
        self._bytes_since_index_entry = 0
        if not position:
            self._first_timestamp = None
        self._largest = self.time_index.last()
        indexed = self.offset_index.last()  # the time index has the largest timestamp up to there
        for _, header in self.headers(0 if indexed is None else indexed[1]):
            if header.newest_timestamp > self._largest[0]:
                self._largest = (header.newest_timestamp, header.last_offset)

    def rebuild_indexes(self, has_gaps: bool) -> None:
        """Rebuilds both indexes from the batches that are intact.

        :raises OSError: the old indexes are kept.
        """
        old = self.offset_index, self.time_index, self._largest, self._bytes_since_index_entry
        self.offset_index, self.time_index = self.offset_index.successor(), self.time_index.successor()
        self._forget_indexed()
        size = self.size
        scan = SegmentScan(self.pread, size, base_offset=self.base_offset, end_offset=None, gaps=has_gaps)
        try:
            for item in scan.run():
                if isinstance(item, IntactBatch):
                    header = item.header
                    self.note(item.position, header.size_bytes, header.last_offset, header.newest_timestamp)
                else:
                    self.lacks_timestamps = True
        except OSError:
            self.offset_index, self.time_index, self._largest, self._bytes_since_index_entry = old
            raise
        finally:
            self.size = size  # `note` moves it
        self.time_index.maybe_append(*self.largest)  # as when the log rolls, because this segment may not grow any more

    def start_indexes(self) -> None:
        """Empties both indexes."""
        self.offset_index.start_empty()
        self.time_index.start_empty()
        self._forget_indexed()

    def resume_indexes(self, summary: SegmentSummary) -> None:
        """Loads both indexes as they were when this summary was written. The later batches must be noted again.

        :raises CorruptFileError: a file does not begin as the summary says.
        :raises OSError: the disk failed.
        """
        self.offset_index.load_front(summary.index_size, summary.index_checksum)
        self.time_index.load_front(summary.time_index_size, summary.time_index_checksum)
        self.set_largest(summary.largest_timestamp, summary.largest_offset)
        indexed = self.offset_index.last()
        self._bytes_since_index_entry = summary.size - (0 if indexed is None else indexed[1])

    def _forget_indexed(self) -> None:
        self._largest = (-1, self.base_offset)
        self._bytes_since_index_entry = 0

    def rename_deleted(self) -> list[str]:
        """Removes the files from the log. The log file is only renamed; its new name is returned, to be removed later.
        The indexes are removed at once.

        :raises OSError: the disk failed, or had no space for a longer name; nothing has changed.
        """
        renamed = []
        if self._file_system.status(self.path) is not None:
            self._file_system.replace(self.path, self.path + DELETED_SUFFIX)
            renamed.append(self.path + DELETED_SUFFIX)
        self.remove()
        return renamed

    def rename_or_remove(self) -> list[str]:
        """Renames the files like `rename_deleted`, or removes them at once if a full disk has no space for a longer
        name.

        :raises OSError: the disk failed.
        """
        try:
            return self.rename_deleted()
        except OSError as error:
            if not is_out_of_space(error):
                raise
            logger.warning("log_file_removed_at_once path=%s error=%s", self.path, error)
        self.remove()
        return []

    def discard(self) -> list[str]:
        """Removes the files from the log, and returns those to be removed later. That is a large log file, because the
        system needs longer to remove it than the event loop may wait. The others are removed now: on a full disk that
        frees the space for new checkpoints.
        """
        if self.size >= _LARGE_BYTES:
            return self.rename_or_remove()
        self.remove()
        return []

    def rename_files(self, suffix: str) -> None:
        """Changes the suffix of the files, the log file last; files of the log have "". Open files stay open."""
        for index, kind in ((self.offset_index, INDEX_SUFFIX), (self.time_index, TIME_INDEX_SUFFIX)):
            path = self._path(kind + suffix)
            try:
                self._file_system.replace(index.path, path)
            except FileNotFoundError:  # it is rebuilt when it is needed, and an older one must not pass for it
                remove_if_present(self._file_system, path)
            index.relocate(path)
        path = self._path(LOG_SUFFIX + suffix)
        self._file_system.replace(self.path, path)
        self.path = path

    def adopt(self, pool: DescriptorPool) -> None:
        """Moves a segment that another thread made into the pool of its log."""
        self.close_file()
        self._pool = pool

    def retire(self) -> None:
        """Closes a segment that is no longer part of the log. Its files stay, because another may have their names."""
        self.removed = True
        self.close_file()

    def remove(self) -> None:
        """Removes the files at once."""
        self.retire()
        self.remove_summary()
        for path in (self.path, self.offset_index.path, self.time_index.path):
            remove_if_present(self._file_system, path)

    @property
    def modified_ms(self) -> int:
        """When the file was last written to."""
        status = self._file_system.status(self.path)
        return status.modified_ms if status is not None else self._created_ms
