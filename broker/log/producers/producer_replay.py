"""Brings the state of the producers forward through the batches on disk. Starts, truncations, repairs and uploads all
use this one replay.

It begins at a snapshot, which may lie below the log start, so it also reads batches that were deleted. Offsets without
an intact batch are treated by their cause:

    a gap from compaction or copying   the state stays: no batch that it depends on was removed
    damage past the log start          the state stays, and the caller is told, so that a repair can rebuild it
    damage below the log start         the state is dropped, as in a log that begins after the damage

No replica can send deleted batches, so the last kind is never repaired. It may hide a marker or a producer's last
batch. If the earlier state were kept, that transaction would stay open for ever (rule T18), and that producer's next
batch would be refused (rule 17). Every readable batch comes after such damage, so a transaction with readable records
is opened again by the first of them (rule T20).
"""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from typing import NamedTuple

from ....proto.identifiers import Offset
from ....proto.records.batch import RecordBatchHeader
from ....proto.records.transaction_marker import MARKER_BYTES_MAX, read_marker
from ..segments.batch_run import lacks_records
from ..segments.segment import Segment
from ..segments.segment_scan import MISSING, DamagedRange, SegmentScan
from ..segments.segment_search import anchor, position_before
from .open_transactions import AbortMarker
from .producer_state import ProducerStates

type OnAbort = Callable[[int, AbortMarker], None]
"""Takes the base offset of a segment, and an aborted transaction whose marker lies in it."""


def ignore_abort(base_offset: int, marker: AbortMarker) -> None:
    """Does nothing, for callers that need only the state."""


class CheckedPart(NamedTuple):
    """The part of a segment that is known to be intact: from the batch at this position and offset to the end."""

    position: int
    first_offset: int


@dataclass(frozen=True, slots=True)
class ProducerReplay:
    """The replay of one log, with the facts that tell damage from gaps, and deleted records from readable ones."""

    log_start_offset: int
    has_gaps: bool
    gap_end: int | None = None  # the log end, if a truncation may have left it in a gap

    def run(
        self,
        states: ProducerStates,
        segment: Segment,
        end_offset: int | None,
        on_abort: OnAbort = ignore_abort,
        *,
        checked: CheckedPart | None = None,
    ) -> Iterator[RecordBatchHeader | DamagedRange]:
        """Records the batches of a segment that `states` lacks, up to its `end_offset`, which may be unknown.

        Yields each header before it is recorded, so a caller can stop there, and each damaged range that waits for a
        repair. If all those batches lie in the `checked` part, only their headers are read.

        :raises OSError: the disk failed.
        """
        parts: Iterable[tuple[int, RecordBatchHeader] | DamagedRange]
        read: Callable[[int, int], bytes]
        if checked is not None and checked.first_offset <= states.end_offset:
            # The index may lead to an earlier batch, whose header nobody has checked.
            parts = segment.headers(max(checked.position, position_before(segment, states.end_offset)))
            read = segment.pread
        else:
            scan = SegmentScan(
                segment.pread, segment.size, base_offset=segment.base_offset, end_offset=end_offset, gaps=self.has_gaps
            )
            parts = scan.run(*anchor(segment, states.end_offset))
            read = scan.read
        for part in parts:
            if isinstance(part, DamagedRange):
                if self.drops_state(part, states.end_offset):
                    states.clear(Offset(part.end_offset))
                elif self.needs_repair(part, states.end_offset):
                    yield part
                continue
            position, header = part
            if header.base_offset >= states.end_offset:
                yield header
                if (aborted := record_batch(states, read, position, header)) is not None:
                    on_abort(segment.base_offset, aborted)
        if end_offset is not None and states.end_offset < end_offset:
            states.batch_missing()
            states.advance_to(end_offset)

    def drops_state(self, damaged: DamagedRange, after: int = 0) -> bool:
        """Returns True if this range hides batches from the offset `after` on, and all of them were deleted."""
        is_gap = damaged.reason == MISSING and damaged.end_offset == self.gap_end
        return not is_gap and max(damaged.first_offset, after) < damaged.end_offset <= self.log_start_offset

    def needs_repair(self, damaged: DamagedRange, after: int = 0) -> bool:
        """Returns True if this range hides batches from the offset `after` on that were not deleted."""
        return damaged.end_offset > max(damaged.first_offset, after, self.log_start_offset)


def record_batch(
    states: ProducerStates, pread: Callable[[int, int], bytes], position: int, header: RecordBatchHeader
) -> AbortMarker | None:
    """Brings `states` to the end of the next batch. Returns the aborted transaction that the batch ends."""
    if header.base_offset != states.end_offset or lacks_records(header):
        states.batch_missing()  # compaction may have removed it after its producer was forgotten
    states.advance_to(header.next_offset)
    if header.producer_id < 0:
        return None
    if not header.is_control:
        states.record(header, header.base_offset, header.max_timestamp)
        return None
    batch = pread(position, header.size_bytes) if header.size_bytes <= MARKER_BYTES_MAX else b""
    return states.record_marker(header, header.base_offset, read_marker(batch, header))
