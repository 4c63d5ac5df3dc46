"""Reads a partition for Kafka's clients, which get gaps in place of retries and empty batches (rule 53).

They do not know `RETRY_FLAG`, and kafka-go fails on empty batches: it panics at two in a row, and starts again at
offset 1 if a response has nothing else. It also asks for the same offset forever if the batch there has no record left
at or after it. So a read goes on until it has a record, on the disk or in the bucket.

A gap can have any length, but one read does a limited amount of work. The partition remembers how far that has come,
and the next read continues there. Apache Kafka sends its empty batches, but has fewer of them.
"""

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

from ...proto.identifiers import NONE_ID, Offset
from ...proto.records.batch import Buffer, RecordBatchHeader, batches, parse_header
from ...proto.records.record_ranges import record_ranges
from ...proto.records.transaction_marker import closing_marker
from ...proto.records.visibility import are_all_for_readers, is_for_readers

if TYPE_CHECKING:
    from ..log.producers.open_transactions import AbortedTransaction

type Read = tuple[Buffer, Sequence[AbortedTransaction] | None]
"""Batches, and under read_committed the aborted transactions that have records in them."""

READS_MAX: Final = 100
PASSED_BYTES_MAX: Final = 1 << 20
"""After this many reads or bytes without a record, other requests get their turn."""
_GAPS_MAX: Final = 64


class Gap(NamedTuple):
    """Committed offsets that have nothing for Kafka's clients."""

    first_offset: int
    end_offset: int
    leader_epoch: int  # of its last batch


class TurnEnded(Exception):
    """The read has passed as much as it may, and has found no record yet."""


class KnownGaps:
    """The gaps of one replica in which reads have begun recently."""

    __slots__ = ("_gaps", "_history", "extensions")

    def __init__(self) -> None:
        self._gaps: dict[int, Gap] = {}  # by first offset, the oldest first
        self._history: object = None
        self.extensions = 0  # counts the calls of `note`

    def follow(self, history: object) -> None:
        """Forgets the gaps if this value has changed, because their offsets may then belong to other records."""
        if history != self._history:
            self._history = history
            self._gaps.clear()

    def around(self, offset: int) -> Gap | None:
        """Returns the gap with this offset that reaches furthest."""
        if not self._gaps:
            return None
        around = (gap for gap in self._gaps.values() if gap.first_offset <= offset < gap.end_offset)
        return max(around, key=lambda gap: gap.end_offset, default=None)

    def note(self, gap: Gap) -> None:
        self.extensions += 1
        self._gaps.pop(gap.first_offset, None)
        self._gaps[gap.first_offset] = gap
        if len(self._gaps) > _GAPS_MAX:
            del self._gaps[next(iter(self._gaps))]


def read_past_gaps(
    read: Callable[[Offset], Read], offset: int, end_offset: int, known: KnownGaps, *, closes: bool
) -> Read:
    """Returns the first batches from `offset` on that are for Kafka's clients, if there are any.

    :param read: returns the stored batches from an offset on. If it raises, the next call continues at that offset.
    :param closes: whether a gap that reaches `end_offset` gets a closing marker (rule 51)
    :raises TurnEnded: call it again
    """
    gap = known.around(offset)
    read_count = passed_bytes = 0
    while (start := offset if gap is None else gap.end_offset) < end_offset:
        if read_count >= READS_MAX or passed_bytes >= PASSED_BYTES_MAX:
            raise TurnEnded
        stored, aborted = read(Offset(start))
        if not stored:
            return b"", None
        if records := _without_hidden(stored, start):
            return records, aborted
        *_, (_, last) = batches(stored)
        gap = Gap(offset if gap is None else gap.first_offset, last.next_offset, last.partition_leader_epoch)
        known.note(gap)
        read_count += 1
        passed_bytes += len(stored)
    if gap is None or not closes or gap.end_offset > end_offset:
        return b"", None
    return closing_marker(gap.end_offset - 1, gap.leader_epoch), None


def _without_hidden(stored: Buffer, offset: int) -> Buffer:
    """Returns the batches that a client needs from this offset on. They are copied only if some are left out."""
    first = parse_header(stored)
    if first.base_offset < offset and is_for_readers(first):
        ranges, _ = record_ranges(stored[: first.size_bytes], first)
        if not ranges or ranges[-1][1] < offset:  # compaction has removed the rest of its records
            stored = stored[first.size_bytes :]
    # client case: empty-batches
    if are_all_for_readers(stored):
        return stored
    parts: list[Buffer] = []
    copied_to = 0
    for position, header in batches(stored):
        if not is_for_readers(header) and not _ends_transaction(header):
            parts.append(stored[copied_to:position])
            copied_to = position + header.size_bytes
    return b"".join([*parts, stored[copied_to:]]) if parts else stored


def _ends_transaction(header: RecordBatchHeader) -> bool:
    """Returns True for a marker that clients need. A closing marker, which a restore has stored, has no producer."""
    return header.is_control and header.record_count > 0 and header.producer_id != NONE_ID
