"""What an open log knows about its own damage (rule 39): the one place where a damaged range is recorded.

A damaged range lies inside the log. The log end is right, so the replica stays in sync and serves the rest, while
`replication/repair/` fetches the range from another replica. Code that meets something wrong calls `examine`, which
checks the batches there and records what it finds.

The ranges are kept with their segments, so they disappear when those are truncated or deleted. While there is damage, a
small file tells the next start where to look, and that the snapshots and the indexes of aborted transactions are
incomplete.
"""

import logging
import struct
from collections.abc import Callable, Iterable
from dataclasses import replace
from typing import Final, NamedTuple

from crc32c import crc32c

from ....node.process.file_system import read_file, remove_if_present, write_file_atomically
from ....proto.identifiers import Offset
from ....proto.records.batch import Buffer, batches
from ..errors import CorruptFileError, LogCorruptError, UnrepairableError
from ..formats.epoch_cache import EpochCache
from ..formats.text_files import DAMAGE_FILE
from ..log_start import LogStart
from ..segments.segment import Segment
from ..segments.segment_list import SegmentList
from ..segments.segment_scan import DamagedRange as DamagedRange  # re-exported: this is where others look for it
from ..segments.segment_scan import IntactBatch, SegmentScan
from ..segments.segment_search import anchor
from ..storage.log_events import DamageFound
from ..storage.log_state import LogState
from ..storage.log_storage import LogStorage
from .segment_facts import compare, confirmed_bytes, has_other_first_batch, set_file_aside
from .start_table import SegmentFacts, Summary, Verdict, decide

logger = logging.getLogger(__name__)

_NONE: Final = -1
_ANYWHERE: Final = 2**63 - 1
_REMEMBERED_MAX: Final = 100


class FoundDamage(NamedTuple):
    """What the loader hands over to the log.

    Each range must name a segment of the log. If the first segment is missing, the loader creates an empty one at the
    log start. What it could not rebuild because of the ranges is rebuilt after their repair; until then, nothing that
    depends on it is served.
    """

    ranges: tuple[DamagedRange, ...] = ()
    producers_unknown_from: int | None = None  # the producers' state lacks batches from this offset on
    aborts_unknown: tuple[int, int] | None = None  # (first, end offset): abort markers there may lack index entries
    has_file: bool = True  # False: the last process has left no file about damage


class LogDamage:
    """The damage of one log. It is true if there is any."""

    def __init__(
        self,
        storage: LogStorage,
        segments: SegmentList,
        epochs: EpochCache,
        state: LogState,
        start: LogStart,
    ) -> None:
        self._storage = storage
        self._segments = segments
        self._epochs = epochs
        self._state = state
        self._start = start
        self.any = False  # checked at each read: if it is false, there is nothing
        self.producers_unknown_from: int | None = None
        self.aborts_unknown: tuple[int, int] | None = None
        self.unrepairable: frozenset[DamagedRange] = frozenset()  # every other replica has said that it lacks these
        self._differing: list[Segment] = []
        self._saved = b""

    def __bool__(self) -> bool:
        return self.any and (bool(self.ranges) or self.lacks_state or bool(self.differing))

    @property
    def lacks_state(self) -> bool:
        """True if the state of the producers, or the aborted transactions, must be rebuilt."""
        return self.producers_unknown_from is not None or self.aborts_unknown is not None

    @property
    def ranges(self) -> tuple[DamagedRange, ...]:
        """The ranges that reach past the log start, in order."""
        if not self.any:
            return ()
        start = self._start.offset
        ranges = (damaged for segment in self._segments for damaged in segment.damage)
        return tuple(damaged for damaged in ranges if _is_visible(damaged, start))

    @property
    def differing(self) -> list[Segment]:
        """The segments whose files were deleted or replaced, and which the log can still read through a descriptor."""
        self._differing = [segment for segment in self._differing if not segment.removed]
        return self._differing

    def at(self, offset: int) -> DamagedRange | None:
        """Returns the range that holds `offset`."""
        ranges = self._segments.containing(offset).damage
        return next((damaged for damaged in ranges if damaged.first_offset <= offset < damaged.end_offset), None)

    def hides_timestamps(self, damaged: DamagedRange) -> bool:
        """Returns True if no time index knows the batches of this range."""
        return damaged.position == damaged.end_position or self._segments.containing(damaged.segment).lacks_timestamps

    def repairable_from(self) -> int:
        """Returns the first offset that waits for a repair; a very large one if there is none."""
        waiting = (damaged.first_offset for damaged in self.ranges if damaged not in self.unrepairable)
        return max(next(waiting, _ANYWHERE), self._start.offset)

    # -- what cannot be served

    def error(self, damaged: DamagedRange, offset: int) -> LogCorruptError:
        """Returns the error for a reader that needs `offset`."""
        kind = UnrepairableError if damaged in self.unrepairable else LogCorruptError
        path = self._segments.containing(damaged.segment).path
        return kind(self._storage.topic_partition, path, Offset(offset), damaged.reason)

    def state_error(self, *, is_read: bool = False) -> LogCorruptError:
        """Returns the error for a request that depends on state that must be rebuilt first.

        A producer may always try again.
        """
        reason = "what is known of producers and transactions depends on the records there"
        offset = next((damaged.first_offset for damaged in self.ranges), self._start.offset)
        kind = UnrepairableError if is_read and self.unrepairable.intersection(self.ranges) else LogCorruptError
        return kind(self._storage.topic_partition, self._storage.directory, Offset(offset), reason)

    def check_outcomes(self, records: Buffer) -> None:
        """Checks that these records can be served to a read_committed consumer.

        :raises LogCorruptError: it is unknown whether a transaction in `records` was aborted.
        """
        end = _ANYWHERE if self.producers_unknown_from is not None else (self.aborts_unknown or (0, 0))[1]
        if end and any(header.is_transactional and header.base_offset < end for _, header in batches(records)):
            raise self.state_error(is_read=True)

    # -- finding

    def examine(self, offset: int, span_bytes: int = 0) -> IntactBatch | None:
        """Checks the batches that lead to `offset` and those in `span_bytes` after it, and records their damage.

        Returns the first intact batch of that segment which does not end before `offset`, if there is one. A range that
        proves intact is forgotten.

        :raises OSError: the file cannot be read for another reason than damage.
        """
        segment = self._segments.containing(offset)
        self.check_identity(segment)
        begin, first_offset = anchor(segment, offset)
        scan = self.scan(segment)
        intact_batch: IntactBatch | None = None
        ranges: list[DamagedRange] = []
        end = _ANYWHERE
        for item in scan.run(begin, first_offset):
            if isinstance(item, DamagedRange):
                ranges.append(item)
            elif item.header.last_offset >= offset:
                intact_batch = intact_batch or item
                if item.position >= intact_batch.position + span_bytes:
                    end = item.position + item.header.size_bytes
                    break
        if ranges or segment.damage:
            # A range without bytes lies between two batches, so its offsets must decide.
            before = [
                damaged
                for damaged in segment.damage
                if damaged.end_position <= begin and damaged.end_offset <= first_offset
            ]
            self.record(
                segment, [*before, *ranges, *(damaged for damaged in segment.damage if damaged.position >= end)]
            )
        return intact_batch

    def check_identity(self, segment: Segment) -> None:
        """Notices a file that was copied over that of the segment, and sets it aside; and one that has taken the name
        of the open file (rule 40). Reads one header, unless something is wrong.

        :raises OSError: the disk failed.
        """
        if segment.has_lost_name():
            if not _begins_as_another(segment):
                # A repair writes the file again in any case. Until then, the name may hold a copy that was put back.
                if not any(damaged.segment == segment.base_offset for damaged in self.ranges):
                    self.file_differs(segment)
                return
            segment.drop_file()
        status = self._storage.file_system.status(segment.path)
        if status is not None and (kept := self._valid_bytes(segment, status.size)) < status.size:
            set_file_aside(self._storage, segment, self._state.topic_id, kept)
            self.record(segment, [scanned for scanned in self.scan(segment).run() if isinstance(scanned, DamagedRange)])

    def _valid_bytes(self, segment: Segment, size: int) -> int:
        """Returns how much of the file, which has `size` bytes now, may stay in the log."""
        summary = segment.summary
        is_explained = segment in self._differing or (bool(segment.damage) and size <= segment.size)
        # The summary of the last stop stays when the segment grows, and a roll cannot always write a new one.
        if summary is None or summary.size != segment.size or segment is self._segments.active or is_explained:
            return 0 if _begins_as_another(segment) else size
        content = compare(segment, size, summary, is_compacted=self._state.cleaned_by > segment.base_offset)
        verdict = decide(SegmentFacts(summary=Summary.CURRENT, content=content))
        if verdict is Verdict.TRUNCATE:
            return confirmed_bytes(self._storage, segment, size, summary)
        return 0 if verdict is Verdict.SET_ASIDE else size

    def check_file(self, segment: Segment) -> bool:
        """Notices a file that was deleted, shortened or replaced, and then returns False. Reads nothing otherwise.

        :raises OSError: the disk failed.
        """
        status = self._storage.file_system.status(segment.path)
        if status is not None and status.size == segment.size and not segment.has_lost_name():
            return True
        if not segment.damage and segment.size:
            self.examine(self.end_of(segment) - 1)
        if not segment.damage or (status is None and segment.is_open):
            self.file_differs(segment)
        return False

    def is_in_doubt(self, segment: Segment) -> bool:
        """Returns True if what was just read may have come from another file. `examine` decides.

        :raises OSError: the disk failed.
        """
        if _begins_as_another(segment):
            return True
        # An older version of a compacted segment may begin with the same batch.
        return self._state.has_gaps and segment is not self._segments.active and not self.check_file(segment)

    def scan(self, segment: Segment) -> SegmentScan:
        """Returns a scan of this segment as it is now. It records nothing."""
        return SegmentScan(
            segment.pread,
            segment.size,
            base_offset=segment.base_offset,
            end_offset=self.end_of(segment),
            gaps=self._state.has_gaps,
            epochs=self._epochs,
            indexed=_IndexedOffsets(segment).at,
        )

    def end_of(self, segment: Segment) -> int:
        """Returns the offset where this segment should end."""
        return self._segments.end_offset if segment is self._segments.active else self._segments.end_of(segment)

    def record(self, segment: Segment, ranges: Iterable[DamagedRange]) -> None:
        """Sets the ranges of a segment."""
        known = set(segment.damage)
        start = self._start.offset
        segment.set_damage(ranges)
        self.any = self.any or bool(segment.damage)
        changed = (damaged for damaged in segment.damage if damaged not in known and _is_visible(damaged, start))
        new = [damaged for damaged in changed if not any(_covers(old, damaged) for old in known)]
        for damaged in new:
            logger.error(
                "log_damaged partition=%s path=%s first_offset=%d end_offset=%d position=%d reason=%s",
                self._storage.topic_partition,
                segment.path,
                damaged.first_offset,
                damaged.end_offset,
                damaged.position,
                damaged.reason,
            )
        self.save_if_possible()
        if new:
            self._announce()

    def _announce(self) -> None:
        self._storage.events.post(self._storage.topic_partition, DamageFound())

    def repair_attempted(self, unrepairable: Iterable[DamagedRange]) -> None:
        """Notes the ranges that every other replica has said it lacks, in place of those of the last attempt."""
        self.unrepairable = frozenset(unrepairable)

    def file_differs(self, segment: Segment) -> None:
        """Notes that the file under the segment's name is not the one that the log uses."""
        if segment not in self._differing:
            logger.error("log_file_replaced partition=%s path=%s", self._storage.topic_partition, segment.path)
            self._differing.append(segment)
            self.any = True
            self._announce()

    def lose_state(self, producers_from: int | None = None, aborts: tuple[int, int] | None = None) -> None:
        """Notes what must be rebuilt once no range is left; see `FoundDamage`. Call `save` before any file depends on
        it.
        """
        if producers_from is not None:
            known = self.producers_unknown_from
            self.producers_unknown_from = producers_from if known is None else min(known, producers_from)
        if aborts is not None:
            first, end = self.aborts_unknown or aborts
            self.aborts_unknown = min(first, aborts[0]), max(end, aborts[1])
        if self.lacks_state:
            self.any = True
            self._announce()

    def truncated_to(self, end_offset: int) -> None:
        """Shortens the damaged ranges after the log was truncated."""
        if self.any:
            segment = self._segments.active
            segment.set_damage(
                replace(damaged, end_offset=min(damaged.end_offset, end_offset)) for damaged in segment.damage
            )
            self.save_if_possible()

    def missed_by_replay(self, suspect: DamagedRange, begin: int) -> None:
        """Notes that the producers' state, which is replayed from `begin` on, lacks these batches.

        :raises OSError: the disk failed.
        """
        self.lose_state(producers_from=begin)
        self.save()
        self.examine(max(suspect.first_offset, begin), suspect.end_position - suspect.position)

    def check_rebuilt_aborts(self, snapshot_before: Callable[[int], int], base_offset: int) -> LogCorruptError | None:
        """Checks the source of a rebuilt index.

        An index of aborted transactions is rebuilt from the headers since the last snapshot. This checks those batches,
        and returns an error if any is damaged.
        """
        first = snapshot_before(base_offset)
        for segment in self._segments.from_offset(first):
            if segment.base_offset <= base_offset:
                self.examine(segment.base_offset, segment.size)
        end = self.end_of(self._segments.containing(base_offset))
        if not any(first < damaged.end_offset and damaged.first_offset < end for damaged in self.ranges):
            return None
        self.lose_state(aborts=(base_offset, end))
        self.save_if_possible()
        return self.state_error(is_read=True)

    def state_was_rebuilt(self) -> None:
        """Notes that the state was rebuilt and is on disk, or that the log was emptied."""
        self.producers_unknown_from = self.aborts_unknown = None
        self.save_if_possible()

    # -- the file

    def load(self, findings: FoundDamage) -> None:
        """Takes over what the loader has found, and what the last process knew.

        :raises OSError: the disk failed.
        """
        if findings.has_file and self._storage.file_system.status(self._path) is not None:
            self._read()
        self.lose_state(findings.producers_unknown_from, findings.aborts_unknown)
        for damaged in findings.ranges:
            segment = self._segments.containing(damaged.segment)
            segment.indexed_with_damage()
            others = [old for old in segment.damage if not _overlap(old, damaged)]
            self.record(segment, sorted([*others, damaged], key=lambda damaged: damaged.first_offset))
        self.save_if_possible()

    @property
    def _path(self) -> str:
        return f"{self._storage.directory}/{DAMAGE_FILE}"

    def _read(self) -> None:
        try:
            data = read_file(self._storage.file_system, self._path)
        except OSError:
            data = b""
        count = len(data) // 8
        numbers = struct.unpack_from(f">{count}q", data)
        self._saved = data or b"unreadable"
        if count < 4 or numbers[0] != crc32c(data[8:]):
            self.lose_state(producers_from=self._segments.base_offset)
            return
        self.lose_state(
            None if numbers[1] == _NONE else numbers[1], None if numbers[2] == _NONE else (numbers[2], numbers[3])
        )
        for number in numbers[4:]:
            offset = max(number, ~number)
            if self._start.offset <= offset < self._segments.end_offset:
                if number < 0:
                    self._segments.containing(offset).indexed_with_damage()
                self.examine(offset)

    def save(self) -> None:
        """Writes or removes the file, if it has changed. Blocks.

        :raises OSError: the disk failed.
        """
        self.any = self.any and (
            self.lacks_state or bool(self.differing) or any(segment.damage for segment in self._segments)
        )
        data = b""
        if self.ranges or self.lacks_state:
            producers = _NONE if self.producers_unknown_from is None else self.producers_unknown_from
            numbers = [producers, *(self.aborts_unknown or (_NONE, _NONE))]
            ranges = self.ranges[:_REMEMBERED_MAX]
            numbers += [
                ~(damaged.end_offset - 1) if self.hides_timestamps(damaged) else damaged.end_offset - 1
                for damaged in ranges
            ]
            data = struct.pack(f">{len(numbers)}q", *numbers)
            data = struct.pack(">q", crc32c(data)) + data
        if data == self._saved or self._storage.closed:
            return
        file_system = self._storage.file_system
        if data:
            write_file_atomically(file_system, self._path, data)
            file_system.sync_folder(self._storage.directory)
        else:
            remove_if_present(file_system, self._path)
        self._saved = data

    def save_if_possible(self) -> None:
        """Saves like `save`, but only logs a failure; the next change tries again."""
        try:
            self.save()
        except OSError as error:
            logger.warning("damage_file_not_written path=%s error=%s", self._path, error)


class _IndexedOffsets:
    """The offset index of a segment, for one scan. A damaged file is read only once, and not again for each batch."""

    def __init__(self, segment: Segment) -> None:
        self._segment = segment
        self._is_unreadable = False

    def at(self, position: int) -> int | None:
        """Returns the last offset that the index has for the batch at `position`, if it has one."""
        index = self._segment.offset_index
        if self._is_unreadable and not index.holds_position(position):
            return None
        try:
            return index.between(position, position + 1).get(position)
        except CorruptFileError, OSError:
            self._is_unreadable = True
            return None


def _begins_as_another(segment: Segment) -> bool:
    return segment.size > 0 and has_other_first_batch(segment, segment.first_batch)


def _is_visible(damaged: DamagedRange, log_start_offset: int) -> bool:
    return damaged.end_offset > max(damaged.first_offset, log_start_offset)


def _covers(outer: DamagedRange, other: DamagedRange) -> bool:
    return outer.first_offset <= other.first_offset and other.end_offset <= outer.end_offset


def _overlap(damaged: DamagedRange, other: DamagedRange) -> bool:
    return damaged.first_offset < other.end_offset and other.first_offset < damaged.end_offset
