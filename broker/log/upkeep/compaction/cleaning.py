"""One compaction of one log: the part that reads and writes files, in a thread beside the event loop.

It touches nothing that the event loop changes. It opens the files of inactive segments itself, reads them as they were
when the compaction began, and writes new files under names that the log ignores. The event loop then checks whether the
result still fits (`log_cleaner.py`).

It works in slices of a few milliseconds and pauses between them while the broker has other work. So the event loop
never waits long for the interpreter.
"""

import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from threading import Event
from typing import Final, NamedTuple

from .....node.process.file_system import FileSystem, sync_file
from .....proto.errors import CorruptRecordError
from .....proto.records.batch import (
    TRANSACTIONAL_FLAG,
    RecordBatchHeader,
    check_stored_batch,
    empty_batch,
    parse_header,
)
from .....proto.records.visibility import is_for_readers
from ...errors import CorruptFileError
from ...formats.epoch_cache import EpochCache
from ...formats.file_names import CLEANED_SUFFIX
from ...log_config import LogConfig
from ...producers.aborted_transactions import IndexSource
from ...producers.open_transactions import AbortMarker
from ...producers.transaction_index import scan_index
from ...segments.descriptor_pool import DescriptorPool
from ...segments.segment import Segment
from ...segments.segment_scan import DamagedRange, SegmentScan
from ...storage.compaction_progress import NO_LIMIT
from .batch_filter import CleaningRules, filter_batch, map_batch
from .offset_map import OffsetMap
from .transaction_filter import AbortedRecords, TransactionFilter

_SLICE_S: Final = 0.002
_WRITE_BYTES: Final = 1 << 20
_PAUSE_MIN_S: Final = 0.0001
_PAUSE_MAX_S: Final = 0.1
_PAUSE_PER_OTHER_WORK: Final = 8
"""A pause is this many times as long as other threads have worked, because clients also need time between requests."""


class CleaningAborted(Exception):
    """The log was closed or changed, so the compaction is useless."""


class OutOfRoom(Exception):
    """The records that remain need more space than the compaction may use."""

    def __init__(self, needed_bytes: int) -> None:
        super().__init__(needed_bytes)
        self.needed_bytes = needed_bytes


class DamageMet(Exception):
    """The compaction has met a damaged range, or a file that was truncated or removed while it was read."""

    def __init__(self, damaged: DamagedRange) -> None:
        super().__init__(damaged.reason)
        self.damaged = damaged


class SourceFile(NamedTuple):
    """The file of a segment as it was when the compaction began."""

    path: str
    size: int
    base_offset: int
    end_offset: int | None = None
    gaps: bool = True
    epochs: EpochCache | None = None
    log_start_offset: int = 0  # damage below it does not count


class ProducerNeeds(NamedTuple):
    """What the state of the producers needs of the log; see `CleaningRules`."""

    batches: frozenset[int]
    marker_epochs: dict[int, int]


class CleanedBytes(NamedTuple):
    """The result of compacting a group of segments."""

    segment: Segment | None  # None: nothing can be removed
    bytes_read: int
    bytes_written: int
    records_read: int
    records_kept: int
    records_invalid: int
    removed_below: int = 0  # the end of the last tombstone or marker that has gone because its time was over
    withheld_below: int = 0  # that of the last one whose time is over, and that stays for replicas or groups


def _other_threads_s() -> float:
    """Returns the processor time that the other threads of this process have used."""
    return time.process_time() - time.thread_time()


@dataclass
class Pace:
    """Pauses between slices of work: not at all in an idle broker, and half of the time in a busy one.

    The pauses are longer if a rate is set. Any thread may change that, even during a pause.
    """

    bytes_per_second_max: float = float("inf")
    sleep: Callable[[float], object] = field(default_factory=lambda: Event().wait)  # libfaketime breaks time.sleep
    other_work_s: Callable[[], float] = _other_threads_s
    # Looked up at each call, because simulations replace the clock.
    _began_s: float = field(default_factory=lambda: time.monotonic())
    _bytes: int = 0
    _earlier_work_s: float = 0.0

    def set_rate(self, bytes_per_second_max: float) -> None:
        """Applies a new rate, also to a pause that has begun."""
        self.bytes_per_second_max = bytes_per_second_max

    def worked(self, size_bytes: int, is_over: Callable[[], bool]) -> None:
        """Counts bytes that were read or written, and pauses if it is time to.

        A long pause ends early if `is_over` returns True.
        """
        self._bytes += size_bytes
        spent_s = time.monotonic() - self._began_s
        if spent_s < _SLICE_S and self._owed_s(spent_s) <= _SLICE_S:
            return
        for_others_s = min(spent_s, 5 * _SLICE_S, self._wanted_by_others_s())
        paused_s = 0.0
        while (left_s := max(for_others_s, self._owed_s(spent_s)) - paused_s) > 0 and not is_over():
            self.sleep(min(left_s, _PAUSE_MAX_S))
            paused_s += _PAUSE_MAX_S
        self._bytes = 0
        self._began_s = time.monotonic()

    def _owed_s(self, spent_s: float) -> float:
        """Returns the pause that the rate demands."""
        return self._bytes / self.bytes_per_second_max - spent_s

    def _wanted_by_others_s(self) -> float:
        """Returns the pause that the other threads have earned with their work since the last call."""
        earlier_s = self._earlier_work_s
        self._earlier_work_s = self.other_work_s()
        wanted_s = _PAUSE_PER_OTHER_WORK * (self._earlier_work_s - earlier_s)
        return wanted_s if wanted_s >= _PAUSE_MIN_S else 0.0


class Cleaning:
    """The compaction of one log. Any thread may call `abort`; the working thread calls `is_wanted`."""

    def __init__(
        self,
        file_system: FileSystem,
        directory: str,
        config: LogConfig,
        pace: Pace,
        now_ms: int,
        is_wanted: Callable[[], bool],
        aborted: Sequence[IndexSource] = (),
        *,
        is_time_confirmed: bool = True,
        removable_below: int = NO_LIMIT,
        expired_below: int = 0,
    ) -> None:
        """Prepares the compaction of one log.

        `aborted` are the aborted transactions of the whole log. For the rest, see `CleaningRules`.
        """
        self._is_time_confirmed = is_time_confirmed
        self._removable_below = removable_below
        self._expired_below = expired_below
        self._file_system = file_system
        self._directory = directory
        self._config = config
        self.pace = pace
        self._now_ms = now_ms
        self._is_wanted = is_wanted
        self._aborted = aborted
        self._is_aborted = False

    def abort(self) -> None:
        """Makes the working thread give up soon."""
        self._is_aborted = True

    def keep_tombstones(self) -> None:
        """Keeps all tombstones and markers as they are from now on, because a segment before them was left out."""
        self._is_time_confirmed = False
        self._expired_below = 0

    def _is_over(self) -> bool:
        return self._is_aborted or not self._is_wanted()

    def _pause(self) -> None:
        self.pace.worked(0, self._is_over)

    def _batches(self, source: SourceFile) -> Iterator[tuple[bytes, RecordBatchHeader]]:
        """Yields every batch of a file, completely checked.

        :raises CleaningAborted: no more work is wanted.
        :raises DamageMet: a batch is damaged or missing.
        """
        with ExitStack() as opened:
            descriptors: list[int] = []

            def pread(position: int, size: int) -> bytes:
                if not descriptors:  # here, so that a missing file is damage like any other
                    descriptors.append(self._file_system.open(source.path))
                    opened.callback(self._file_system.close, descriptors[0])
                return self._file_system.pread(descriptors[0], size, position)

            scan = SegmentScan(
                pread,
                source.size,
                base_offset=source.base_offset,
                end_offset=source.end_offset,
                gaps=source.gaps,
                epochs=source.epochs,
            )
            for item in scan.run():
                if self._is_over():
                    raise CleaningAborted
                if isinstance(item, DamagedRange):
                    if item.end_offset <= max(item.first_offset, source.log_start_offset):
                        continue
                    raise DamageMet(item)
                batch = scan.read(item.position, item.header.size_bytes)
                yield batch, check_stored_batch(batch)  # it may have been read again after its check
                self.pace.worked(len(batch), self._is_over)

    def _aborted_from(self, first: SourceFile) -> AbortedRecords:
        return AbortedRecords(
            self._markers([source for source in self._aborted if source.base_offset >= first.base_offset])
        )

    def _markers(self, sources: Sequence[IndexSource]) -> Iterator[AbortMarker]:
        for source in sources:
            try:
                yield from scan_index(self._file_system, source.path, source.size, source.checksums)
            except CorruptFileError as error:
                raise CorruptRecordError(str(error)) from error

    def map_offsets(
        self, sources: Sequence[SourceFile], start_offset: int, end_offset: int, size_bytes: int
    ) -> OffsetMap:
        """Maps each key to its latest offset, from `start_offset` to `end_offset` or until the map is full. Only
        records for readers count.

        :raises OSError: the disk failed.
        :raises KafkaError: records cannot be read.
        """
        offsets = OffsetMap(start_offset, size_bytes, self._pause)
        aborted = self._aborted_from(sources[0])
        for source in sources:
            for batch, header in self._batches(source):
                if header.next_offset <= start_offset:
                    continue
                if header.base_offset >= end_offset:
                    break
                is_aborted = False
                if header.is_control:
                    offsets.unmarked.discard(header.producer_id)
                elif header.attributes & TRANSACTIONAL_FLAG:
                    is_aborted = aborted.marker_offset(header.producer_id, header.base_offset) is not None
                    if not is_aborted:
                        offsets.unmarked.add(header.producer_id)
                if is_for_readers(header, is_aborted=is_aborted) and not map_batch(batch, header, offsets, self._pause):
                    return offsets
        offsets.end_at(end_offset)
        return offsets

    def clean(
        self,
        sources: Sequence[SourceFile],
        offsets: OffsetMap,
        needs: ProducerNeeds,
        transactions: TransactionFilter,
        room_bytes: int = NO_LIMIT,
        passed_below: int | None = NO_LIMIT,
        finished_below: int | None = 0,
    ) -> CleanedBytes:
        """Writes the remaining records of these segments into a new, synced segment with temporary names.

        `transactions` is the same object for all segments of the log, beginning with the first.

        :raises TombstonesDue: `passed_below` is None, and is needed. `transactions` is then of no further use.
        :raises RetriesMet: the same for `finished_below`.
        :raises OutOfRoom: the new segment would be larger than `room_bytes`, and differ from the old one.
        :raises OSError: the disk failed.
        :raises KafkaError: records cannot be read.
        """
        rules = CleaningRules(
            offsets,
            self._now_ms,
            self._config.delete_retention_ms,
            *needs,
            self._pause,
            self._is_time_confirmed,
            self._removable_below,
            self._expired_below,
            passed_below,
            finished_below,
        )
        pool = DescriptorPool(1)  # the pool of the log belongs to the event loop
        base_offset = sources[0].base_offset
        segment = Segment(
            self._file_system, pool, self._directory, base_offset, self._config, self._now_ms, suffix=CLEANED_SUFFIX
        )
        try:
            segment.create()
            cleaned = self._fill(_Writer(segment, room_bytes), sources, rules, transactions)
            if len(sources) == 1 and cleaned.bytes_read == cleaned.bytes_written and not self._changed:
                segment.remove()
                return cleaned._replace(segment=None)
            if cleaned.bytes_written > room_bytes:
                raise OutOfRoom(cleaned.bytes_written)
            segment.write_indexes(final=True)
            segment.sync_indexes()
            segment.close_file()
            self._keep_time(segment, sources[-1])
            sync_file(self._file_system, segment.path)
        except BaseException:
            segment.remove()
            raise
        segment.unload_indexes()
        return cleaned

    def _keep_time(self, segment: Segment, last: SourceFile) -> None:
        """Keeps the time of the last write, which retention uses if records have no timestamps."""
        status = self._file_system.status(last.path)
        if status is not None:
            self._file_system.set_modified(segment.path, status.modified_ms)

    def _fill(
        self, writer: _Writer, sources: Sequence[SourceFile], rules: CleaningRules, transactions: TransactionFilter
    ) -> CleanedBytes:
        segment = writer.segment
        aborted = self._aborted_from(sources[0])
        bytes_read = records_read = records_kept = records_invalid = removed_below = withheld_below = 0
        self._changed = False
        last: RecordBatchHeader | None = None
        for source in sources:
            for batch, header in self._batches(source):
                if header.attributes & TRANSACTIONAL_FLAG:
                    cleaned = transactions.filter(batch, header, rules, aborted)
                else:
                    cleaned = filter_batch(batch, header, rules)
                if cleaned.data:
                    writer.write(cleaned.data)
                    self.pace.worked(len(cleaned.data), self._is_over)
                self._changed = self._changed or cleaned.data is not batch
                bytes_read += len(batch)
                records_read += cleaned.records_read
                records_kept += cleaned.records_kept
                records_invalid += cleaned.records_invalid
                if cleaned.is_expired:
                    removed_below = header.next_offset
                if cleaned.is_withheld:  # also beside expired ones, if a group is within the batch
                    withheld_below = header.next_offset
                last = header
        if last is not None and writer.next_offset != last.next_offset:
            # The new segment must end where the old ones ended: see `segment_swap.py`.
            writer.write(empty_batch(last))
        writer.flush()
        return CleanedBytes(
            segment,
            bytes_read,
            writer.size_bytes,
            records_read,
            records_kept,
            records_invalid,
            removed_below,
            withheld_below,
        )

    _changed = False


class _Writer:
    """Appends batches to a new segment, many at once. If they do not fit into the room, it only counts their bytes."""

    def __init__(self, segment: Segment, room_bytes: int) -> None:
        self.segment = segment
        self.size_bytes = 0
        self._room_bytes = room_bytes
        self._data = bytearray()
        self._headers: list[RecordBatchHeader] = []
        self.next_offset = -1

    def write(self, batch: bytes) -> None:
        header = parse_header(batch)
        self._data += batch
        self._headers.append(header)
        self.next_offset = header.next_offset
        self.size_bytes += len(batch)
        if len(self._data) >= _WRITE_BYTES:
            self.flush()

    def flush(self) -> None:
        segment = self.segment
        if self.size_bytes <= self._room_bytes:
            segment.append(self._data, len(self._data))
            for header in self._headers:
                segment.note(segment.size, header.size_bytes, header.last_offset, header.newest_timestamp)
        elif segment.size:  # the coordinators get the room back, because counting the rest can take long
            segment.create()
            segment.file_ends_at(0)
        self._data = bytearray()
        self._headers = []
