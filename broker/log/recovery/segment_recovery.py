"""Reads the segments that a start cannot trust: their indexes, epochs, aborted transactions and damage."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from ....proto.records.batch import TRANSACTIONAL_FLAG
from ..formats.epoch_cache import EpochCache
from ..producers.open_transactions import AbortMarker
from ..producers.producer_replay import CheckedPart, ProducerReplay, record_batch
from ..producers.producer_snapshots import ProducerSnapshots
from ..producers.producer_state import ProducerStates
from ..segments.batch_run import lacks_records
from ..segments.segment import Segment
from ..segments.segment_scan import DamagedRange, SegmentScan
from ..segments.segment_summary import SegmentSummary
from .epoch_recovery import EpochRun, runs_of

_NEVER: Final = 2**63


class TrustedFront(NamedTuple):
    """The first batches of a segment, which a start does not read because a summary describes them."""

    summary: SegmentSummary
    states: ProducerStates  # where they end


@dataclass(slots=True)
class ScannedSegment:
    """What was found in one segment."""

    end_offset: int  # of its last intact batch
    read_part: CheckedPart  # intact unless there are `ranges`
    has_trusted_front: bool = False  # its first batches were not read
    concerns_producers: bool = False  # a batch that was read has a producer, or compaction may have removed one
    runs: list[EpochRun] = field(default_factory=list)
    ranges: list[DamagedRange] = field(default_factory=list)
    damaged_runs: list[EpochRun] = field(default_factory=list)  # one for each header that is left in the ranges
    aborts: list[AbortMarker] = field(default_factory=list)
    aborts_unknown_from: int | None = None  # damage has hidden batches of transactions that may end here

    def truncate_at(self, end_offset: int) -> None:
        """Forgets the damage and the aborted transactions from `end_offset` on, where recovery truncated the log."""
        self.ranges = [damaged for damaged in self.ranges if damaged.first_offset < end_offset]
        self.aborts = [marker for marker in self.aborts if marker.offset < end_offset]


def was_compacted(segment: Segment, end_offset: int | None) -> bool:
    """Returns True if a batch has lost records, or there is a gap that no damage explains: intact batches, or the
    segment's bounds, are on both sides of the batch after it.

    An empty batch may stand for offsets that were discarded.
    """
    expected = segment.base_offset
    follows_gap = False
    for part in SegmentScan(segment.pread, segment.size, base_offset=expected, end_offset=end_offset, gaps=True).run():
        if isinstance(part, DamagedRange):
            expected = part.end_offset
            follows_gap = False
        elif follows_gap or (part.header.record_count and lacks_records(part.header)):
            return True
        else:
            follows_gap = part.header.base_offset > expected
            expected = part.header.next_offset
    return follows_gap and expected == end_offset


class SegmentRecovery:
    """One per log and start. Segments must be given in their order."""

    def __init__(
        self,
        segments: Sequence[Segment],
        snapshots: ProducerSnapshots,
        checkpoint: EpochCache | None,
        replay: ProducerReplay,
        *,
        gaps_end: int | None,
        unsynced_from: int | None,
    ) -> None:
        """Prepares the recovery of a log's segments.

        No gap reaches past `gaps_end`; None if there are none. A power failure may have hit the batches and snapshots
        from `unsynced_from` on.
        """
        self._segments = segments
        self._snapshots = snapshots
        self._checkpoint = checkpoint or EpochCache()
        self._gaps = gaps_end is not None
        self._gaps_end = gaps_end
        self._replay = replay
        self._unsynced_from = _NEVER if unsynced_from is None else unsynced_from
        # Only for aborted transactions, so other batches may be left out. None until there is a transaction.
        self._states: ProducerStates | None = None
        self._has_missed = False  # damage has kept batches from `_states`
        self._without_transactions: set[int] = set()

    def scan_of(self, segment: Segment, end_offset: int | None) -> SegmentScan:
        """Returns a scan of a segment that should end at `end_offset`."""
        return SegmentScan(
            segment.pread,
            segment.size,
            base_offset=segment.base_offset,
            end_offset=end_offset,
            gaps=self._gaps,
            gaps_end=self._gaps_end if end_offset is None else None,
        )

    def recover(self, segment: Segment, end_offset: int | None, front: TrustedFront | None) -> ScannedSegment:
        """Reads a segment, and rebuilds its indexes in memory. Its file stays as it is.

        With a `front`, whose index entries must be loaded, it reads only the batches after that.
        """
        scanned = ScannedSegment(segment.base_offset, CheckedPart(0, segment.base_offset))
        size = segment.size
        states: ProducerStates | None = None
        run = EpochRun(-1, 0, 0, 0)
        run_limit = -1
        scan = self.scan_of(segment, end_offset)
        if front is None:
            segment.start_indexes()
            parts = scan.run()
        else:
            summary = front.summary
            read_part = CheckedPart(summary.size, summary.end_offset)
            scanned = ScannedSegment(summary.end_offset, read_part, has_trusted_front=True)
            scanned.runs += runs_of(summary.epochs, summary.end_offset)
            states = self._states = front.states
            self._has_missed = False
            parts = scan.run(summary.size, summary.end_offset)
        while (part := next(parts, None)) is not None:
            if isinstance(part, DamagedRange):
                scanned.ranges.append(part)
                scanned.damaged_runs += [
                    EpochRun(left.partition_leader_epoch, left.base_offset, left.base_offset, left.next_offset)
                    for left in scan.headers_in(part)
                ]
                if self._replay.drops_state(part):
                    states = self._states = ProducerStates(part.end_offset)
                run_limit = -1
                segment.index_next_batch()
                continue
            position, header = part
            last_offset = header.last_offset
            if header.partition_leader_epoch != run.epoch or last_offset >= run_limit:
                epoch = header.partition_leader_epoch
                base_offset = header.base_offset
                run = EpochRun(epoch, scanned.end_offset, base_offset, 0, segment.base_offset, position)
                run_limit = self._next_boundary(base_offset)
                scanned.runs.append(run)
            scanned.end_offset = last_offset + 1
            run.add_batches(1, scanned.end_offset)
            segment.note(position, header.size_bytes, last_offset, header.newest_timestamp)
            scanned.concerns_producers |= header.producer_id >= 0 or self._gaps or lacks_records(header)
            if header.attributes & TRANSACTIONAL_FLAG and header.producer_id >= 0:
                states = self._states_before(segment) if states is None else states
                if (aborted := record_batch(states, scan.read, position, header)) is not None:
                    scanned.aborts.append(aborted)
                continue
            plain = scan.skim(position + header.size_bytes, scanned.end_offset, run.epoch, run_limit, segment.note)
            if plain.batch_count:
                scanned.end_offset = plain.end_offset
                scanned.concerns_producers |= plain.has_producers
                run.add_batches(plain.batch_count, plain.end_offset)
                parts = scan.run(plain.end_position, plain.end_offset)
        segment.file_ends_at(size)  # `note` moves it
        self._settle_aborts(segment, scanned, states, end_offset)
        return scanned

    def _next_boundary(self, offset: int) -> int:
        """Returns the next offset from which the batches are judged in another way."""
        following = self._checkpoint.span_at(offset)[1]
        unsynced = self._unsynced_from if self._unsynced_from > offset else _NEVER
        return min(_NEVER if following is None else following, unsynced)

    def _settle_aborts(
        self, segment: Segment, scanned: ScannedSegment, states: ProducerStates | None, end_offset: int | None
    ) -> None:
        hidden = [damaged for damaged in scanned.ranges if self._replay.needs_repair(damaged)]
        if states is not None and self._has_missed:
            scanned.aborts_unknown_from = segment.base_offset
        elif hidden:
            scanned.aborts_unknown_from = hidden[0].first_offset
        if states is not None:
            states.advance_to(scanned.end_offset if end_offset is None else end_offset)
            self._has_missed = self._has_missed or bool(hidden)
        elif not hidden:
            self._without_transactions.add(segment.base_offset)

    def _states_before(self, segment: Segment) -> ProducerStates:
        """Returns the open transactions where this segment begins."""
        first = self._segments[0].base_offset
        snapshot = self._snapshots.read_latest(first, min(segment.base_offset, self._unsynced_from))
        states = self._states
        if states is None or snapshot.end_offset >= states.end_offset:
            states = self._states = snapshot
            self._has_missed = False
        for earlier, following in zip(self._segments, self._segments[1:], strict=False):
            is_owed = states.end_offset < following.base_offset <= segment.base_offset
            if is_owed and earlier.base_offset not in self._without_transactions:
                for part in self._replay.run(states, earlier, following.base_offset):
                    self._has_missed |= isinstance(part, DamagedRange)
        return states
