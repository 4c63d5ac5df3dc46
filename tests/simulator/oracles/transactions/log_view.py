"""What the batches of one log say about transactions, read without the code under test.

`LogView` follows a log batch by batch: which transactions are open, and where its last stable offset is. `read_fates`
reads a whole log, and tells of each record whether it was committed. Pure.
"""

from collections.abc import Iterable
from enum import Enum
from typing import NamedTuple

from klamm.proto.records.batch import RecordBatchHeader
from klamm.proto.records.codec import read_batch
from klamm.proto.records.transaction_marker import TransactionMarker, read_marker


class Marked(NamedTuple):
    """The last marker of a producer."""

    epoch: int
    commits: bool
    offset: int


class Open(NamedTuple):
    """A transaction without its marker."""

    epoch: int
    first_offset: int


class LogView:
    """The transactions of one log, up to `end_offset`."""

    def __init__(self) -> None:
        self.open: dict[int, Open] = {}
        self.marked: dict[int, Marked] = {}
        self.end_offset = 0
        self._ended: list[tuple[int, int]] = []  # first offset and marker offset; not all below the high watermark

    def take(self, header: RecordBatchHeader, marker: TransactionMarker | None) -> None:
        """The next batch, with the marker that it holds."""
        self.end_offset = header.next_offset
        producer_id = header.producer_id
        if marker is not None:
            opened = self.open.pop(producer_id, None)
            if opened is not None:
                self._ended.append((opened.first_offset, header.base_offset))
            self.marked[producer_id] = Marked(marker.producer_epoch, marker.commits, header.base_offset)
        elif header.is_transactional and not header.is_control and producer_id not in self.open:
            self.open[producer_id] = Open(header.producer_epoch, header.base_offset)

    def last_stable_offset(self, high_watermark: int, log_start_offset: int, decided_below: int = 0) -> int:
        """Rule L1 of Kafka: nothing at or past an undecided record. The high watermark must not have fallen since.

        Markers below `decided_below` count even if the high watermark has not passed them.
        """
        self._ended = [each for each in self._ended if each[1] >= high_watermark]
        firsts = [first for first, marker in self._ended if marker >= decided_below]
        firsts += [each.first_offset for each in self.open.values()]
        return max(min([high_watermark, *firsts]), log_start_offset)


class Fate(Enum):
    """How the transaction of a record ended."""

    COMMITTED = "committed"  # or it belongs to no transaction
    ABORTED = "aborted"
    OPEN = "open"


class FatedRecord(NamedTuple):
    """One record of a log, and what became of it."""

    offset: int
    key: bytes | None
    value: bytes | None
    fate: Fate
    producer: tuple[int, int]  # id and epoch
    marker_offset: int | None = None


def read_fates(batches: Iterable[tuple[RecordBatchHeader, bytes]]) -> list[FatedRecord]:
    """Every record of a log, in order, without control records."""
    found: list[FatedRecord] = []
    waiting: dict[int, list[int]] = {}  # places in `found`, by producer id
    for header, data in batches:
        producer = header.producer_id, header.producer_epoch
        if header.is_control:
            marker = read_marker(data, header)
            fate = Fate.COMMITTED if marker is not None and marker.commits else Fate.ABORTED
            for place in waiting.pop(header.producer_id, ()) if marker is not None else ():
                found[place] = found[place]._replace(fate=fate, marker_offset=header.base_offset)
            continue
        for record in read_batch(data) if header.record_count else ():
            if header.is_transactional:
                waiting.setdefault(header.producer_id, []).append(len(found))
            fate = Fate.OPEN if header.is_transactional else Fate.COMMITTED
            found.append(FatedRecord(record.offset, record.key, record.value, fate, producer))
    return found
