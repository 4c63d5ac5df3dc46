"""Checks the batches of a segment one by one, and goes on after damage with the next intact batch. Pure.

The CRC covers a batch from its attributes on, and indirectly its length. The base offset is checked against the
neighbours, the ends of the segment and the index, and the leader epoch against the epoch cache.

In a compacted log, a batch may follow a gap. Then only the next batch shows whether its base offset is too high, and
if the two overlap, both count as damaged: nobody can tell which of them is wrong.

The value of a record may hold bytes that look like a batch. So a batch after damage counts only if a neighbour confirms
it: the header of the damaged batch leads to it, or it leads to the next header or to the end of the segment.
The end of the segment does not confirm its base offset, so there the damaged headers must not contradict that.
"""

import errno
import re
import struct
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from crc32c import crc32c

from ....proto.identifiers import RECORD_BATCH_BYTES_MAX
from ....proto.records.batch import (
    HEADER_SIZE,
    LENGTH_OVERHEAD,
    MAGIC_V2,
    TRANSACTIONAL_FLAG,
    RecordBatchHeader,
    parse_header,
)
from ..errors import SECTOR_BYTES, is_damage
from ..formats.epoch_cache import EpochCache

RELATIVE_OFFSET_MAX: Final = 2**31 - 1
UNREADABLE: Final = "the disk cannot read it"
"""The reason of a range with a sector that gives an error."""
MISSING: Final = "a segment is missing or too short"
_WINDOW_BYTES: Final = 256 << 10
_BAD_SECTORS_MAX: Final = 256
"""After this many, the rest of the file counts as unreadable. A disk may take seconds to give up on each."""
_CRC_START: Final = 21
_MAGIC_AT: Final = 16
_PLAIN_HEADER: Final = struct.Struct(">qiibIhi8xqq6xi")
"""A header without its base timestamp, its producer's epoch and its sequence."""


@dataclass(frozen=True, slots=True)
class DamagedRange:
    """Offsets that a log should hold and cannot serve, and the bytes that stand in their place.

    Records that are missing after the last batch of a segment belong to that segment, even if they once were in the
    next ones. Then both positions are its size.
    """

    first_offset: int  # where the last intact batch before it ends
    end_offset: int  # where the next intact batch begins, or the segment should end
    segment: int  # its base offset
    position: int
    end_position: int
    reason: str  # a clause, such as "its CRC is wrong"


class IntactBatch(NamedTuple):
    """A batch that has passed every check."""

    position: int
    header: RecordBatchHeader


class PlainBatches(NamedTuple):
    """Consecutive batches that `SegmentScan.skim` has found intact."""

    batch_count: int
    end_position: int
    end_offset: int
    has_producers: bool = False


class SegmentScan:
    """One pass over the file of a segment. It raises OSError only for failures that are no damage (`is_damage`)."""

    def __init__(
        self,
        pread: Callable[[int, int], bytes],
        size: int,
        *,
        base_offset: int,
        end_offset: int | None,
        gaps: bool,
        epochs: EpochCache | None = None,
        indexed: Callable[[int], int | None] | None = None,
        gaps_end: int | None = None,
    ) -> None:
        """Prepares a scan.

        `pread` takes position and size. `end_offset` is where the segment should end; None if that is unknown, as for
        the last segment after a start. `gaps`: the log was compacted. `epochs` must be known to be right. `indexed`
        returns the last offset that the offset index has for a position. No gap reaches past `gaps_end`.
        """
        self._pread = pread
        self._size = size
        self._base_offset = base_offset
        self._end_offset = end_offset
        self._limit = base_offset + RELATIVE_OFFSET_MAX + 1 if end_offset is None else end_offset
        self._gaps = gaps
        self._epochs = epochs
        self._indexed = indexed if gaps else None  # without gaps, the neighbours leave no doubt
        self._gaps_end = gaps_end
        self._data = b""
        self._data_position = 0
        self._readable = size  # the file ends here, or nothing more can be read
        self._bad_sectors: set[int] = set()

    def run(self, position: int = 0, offset: int | None = None) -> Iterator[IntactBatch | DamagedRange]:
        """Yields intact batches and damaged ranges in order, from the batch at `position` on, which follows `offset`.

        If the end offset is unknown and no intact batch follows the damage, the last range has no offsets: its end
        offset is its first one.
        """
        expected = self._base_offset if offset is None else offset
        while position < self._size:
            header, flaw = self._check(position, expected)
            suspect = position
            if header is not None and self._gaps:
                flaw, suspect = self._doubt(position, header, expected)
            if header is not None and not flaw:
                yield IntactBatch(position, header)
                position += header.size_bytes
                expected = header.next_offset
                continue
            end_position, end_offset = self._next_intact(suspect, expected)
            if self._touches_bad_sector(position, end_position):
                flaw = UNREADABLE
            yield DamagedRange(expected, end_offset, self._base_offset, position, end_position, flaw)
            position = end_position
            expected = end_offset
        end = self._end_offset
        # A batch that is too far away for the relative offsets of one segment begins the next, after a gap.
        if end is not None and expected < end and not (self._gaps and end - expected > RELATIVE_OFFSET_MAX // 2):
            yield DamagedRange(expected, end, self._base_offset, self._size, self._size, MISSING)

    def skim(
        self, position: int, offset: int, epoch: int, offset_limit: int, note: Callable[[int, int, int, int], None]
    ) -> PlainBatches:
        """Checks ordinary batches as `run` does, but several times as fast, from the one at `position` on.

        They must begin at `offset`, follow each other without a gap, end by `offset_limit`, have this leader epoch,
        have all their records, belong to no transaction, and lie in the part of the file that was read last. It stops
        before the first batch that is different in any way, and leaves that to `run`. `note` is called with the
        position, the size, the last offset and the largest timestamp of each batch.
        """
        data = self._data
        data_position = self._data_position
        at = position - data_position
        if at < 0 or self._bad_sectors or self._epochs is not None or self._indexed is not None:
            return PlainBatches(0, position, offset)
        offset_limit = min(offset_limit, self._limit)
        data_size = len(data)
        unpack = _PLAIN_HEADER.unpack_from
        count = 0
        has_producers = False
        while at + HEADER_SIZE <= data_size:
            base, length, batch_epoch, magic, crc, attributes, delta, timestamp, producer_id, records = unpack(data, at)
            size = length + LENGTH_OVERHEAD
            end = at + size
            last_offset = base + delta
            if base != offset or batch_epoch != epoch or not offset <= last_offset < offset_limit:
                break
            if magic != MAGIC_V2 or attributes & TRANSACTIONAL_FLAG or records != delta + 1:
                break
            if size < HEADER_SIZE or end > data_size or crc32c(data[at + _CRC_START : end]) != crc:
                break
            note(data_position + at, size, last_offset, timestamp)
            at = end
            offset = last_offset + 1
            count += 1
            if producer_id >= 0:
                has_producers = True
        return PlainBatches(count, data_position + at, offset, has_producers)

    def read(self, position: int, size: int) -> bytes:
        """Returns bytes of the file, with zeros for unreadable sectors; fewer if it ends early."""
        at = position - self._data_position
        if at < 0 or at + size > len(self._data):
            self._data = self._load(position, max(size, _WINDOW_BYTES))
            self._data_position = position
            at = 0
        return self._data[at : at + size]

    def is_intact(self, position: int, base_offset: int) -> bool:
        """Returns True if there is an intact batch with this base offset at `position`."""
        return base_offset >= self._base_offset and self._check(position, base_offset)[0] is not None

    def headers_in(self, damaged: DamagedRange) -> Iterator[RecordBatchHeader]:
        """Yields the headers that are left at the front of a range: each fits to what comes before and after it."""
        position = damaged.position
        expected = damaged.first_offset
        while position < damaged.end_position and (header := self._header(position)) is not None:
            is_header = header.magic == MAGIC_V2 and header.size_bytes >= HEADER_SIZE and header.last_offset_delta >= 0
            if not is_header or header.base_offset != expected or not self._leads_on(position, header):
                return
            yield header
            position += header.size_bytes
            expected = header.next_offset

    def count_offsets(self, position: int, offset: int) -> tuple[int, bool]:
        """Returns how far the batches from `position` on reach by their headers, and whether those lead to the end of
        the file. `offset` is where the first one begins.

        A header counts if two of its fields confirm each other. Of two numbers of records, the lower one does.
        """
        while (header := self._header(position)) is not None:
            counts = {header.last_offset_delta + 1, header.record_count}
            if header.base_offset != offset and (len(counts) > 1 or header.magic != MAGIC_V2):
                return offset, False
            offset += min((count for count in counts if count > 0), default=1)
            if not HEADER_SIZE <= header.size_bytes <= self._size - position:
                return offset, False
            position += header.size_bytes
        return offset, position == self._size

    def has_read_errors_outside(self, ranges: Sequence[DamagedRange]) -> bool:
        """Returns True if `read` has met an unreadable sector outside of these ranges, or has given up early."""
        spans = [(damaged.position // SECTOR_BYTES, (damaged.end_position - 1) // SECTOR_BYTES) for damaged in ranges]
        if len(self._bad_sectors) >= _BAD_SECTORS_MAX and not any(
            damaged.end_position == self._size for damaged in ranges
        ):
            return True
        return not all(any(first <= sector <= last for first, last in spans) for sector in self._bad_sectors)

    # -- one batch

    def _header(self, position: int) -> RecordBatchHeader | None:
        data = self.read(position, HEADER_SIZE)
        return parse_header(data) if len(data) == HEADER_SIZE else None

    def _check(self, position: int, expected: int) -> tuple[RecordBatchHeader | None, str]:
        """Returns the header of a batch that is intact and may follow `expected`; or None and the reason."""
        header = self._header(position)
        if header is None:
            return None, "the file ends too early"
        flaw = self._flaw_in_bytes(position, header)
        if flaw:
            return None, flaw
        base_offset = header.base_offset
        epoch = header.partition_leader_epoch
        if base_offset != expected and not (self._gaps and base_offset > expected):
            return None, f"its base offset is {base_offset}, not {expected}"
        if header.next_offset > self._limit:
            return None, f"its base offset is {base_offset}, and the segment ends at {self._limit}"
        known = None if self._epochs is None else self._epochs.epoch_for_offset(base_offset)
        if known is not None and epoch != known:
            return None, f"its leader epoch is {epoch}, not {known}"
        return (header, "") if epoch >= 0 else (None, f"its leader epoch is {epoch}")

    def _flaw_in_bytes(self, position: int, header: RecordBatchHeader) -> str:
        size = header.size_bytes
        end = position + size
        if header.magic != MAGIC_V2 or size < HEADER_SIZE or end > self._size or header.last_offset_delta < 0:
            return "it is not a record batch"
        if size > RECORD_BATCH_BYTES_MAX and not self._leads_on(position, header):
            return f"its length is {size}"
        crc = 0
        for at in range(position + _CRC_START, end, _WINDOW_BYTES):
            crc = crc32c(self.read(at, min(_WINDOW_BYTES, end - at)), crc)
        if self._touches_bad_sector(position, end):
            return UNREADABLE
        if end > self._readable:
            return "the file ends too early"
        return "" if crc == header.crc else "its CRC is wrong"

    def _doubt(self, position: int, header: RecordBatchHeader, expected: int) -> tuple[str, int]:
        """Returns why the base offset of an intact batch in a compacted log may be wrong, or "", and the position of
        the last batch in doubt.
        """
        base_offset = header.base_offset
        end = position + header.size_bytes
        indexed = None if self._indexed is None else self._indexed(position)
        if base_offset == expected and indexed in (None, header.last_offset):
            return "", position
        following = self._header(end)
        if following is None and self._gaps_end is not None and base_offset > max(expected, self._gaps_end):
            return f"its base offset is {base_offset}, and compaction has only reached {self._gaps_end}", position
        if end == self._size and self._end_offset is not None:
            # The segment may also have lost its end. But it is unlikely that just one bit makes the difference then.
            fitting = self._end_offset - header.last_offset_delta - 1
            could_fit = self._end_offset - 1 - self._base_offset <= RELATIVE_OFFSET_MAX  # otherwise a far gap follows
            if could_fit and (fitting ^ base_offset).bit_count() == 1:
                return f"its base offset is {base_offset}, not {fitting}", position
            return "", position
        overlaps = following is not None and following.base_offset < header.next_offset
        if following is not None and overlaps and base_offset > expected and not self._flaw_in_bytes(end, following):
            return f"its offsets overlap those of the next batch, which begins at {following.base_offset}", end
        if indexed is not None and indexed != header.last_offset:
            limit = self._limit if following is None or overlaps else following.base_offset
            if expected + header.last_offset_delta <= indexed < limit:
                return f"it ends with offset {header.last_offset}, and the index says {indexed}", position
        return "", position

    # -- after damage

    def _next_intact(self, damaged: int, expected: int) -> tuple[int, int]:
        """Returns (position, base offset) of the first intact batch after position `damaged`, or the segment's end."""
        header = self._header(damaged)
        if header is not None and header.size_bytes >= HEADER_SIZE:
            position = damaged + header.size_bytes
            follows = None if self._gaps else expected + header.last_offset_delta + 1
            confirmed = self._confirmed(position, expected, follows)
            # Otherwise a wrong length may have led past intact batches by chance.
            if confirmed is not None and follows in (None, confirmed):
                return position, confirmed
        for position in self._candidates(damaged + HEADER_SIZE):
            confirmed = self._confirmed(position, expected, None)
            if confirmed is not None and not self._is_contradicted(position, damaged, expected):
                return position, confirmed
        return self._size, expected if self._end_offset is None else self._end_offset

    def _confirmed(self, position: int, after: int, follows: int | None) -> int | None:
        """Returns the base offset of the batch at `position`, if it is intact, lies past `after`, and either begins at
        `follows` or leads on.
        """
        header = self._header(position)
        if header is None or header.base_offset <= after or header.size_bytes < HEADER_SIZE:
            return None
        if header.base_offset != follows and not self._leads_on(position, header):
            return None
        return header.base_offset if self._check(position, header.base_offset)[0] is not None else None

    def _is_contradicted(self, position: int, damaged: int, expected: int) -> bool:
        """Returns True if this is the last batch, and sound headers lead to it from `damaged` with another offset."""
        last = self._header(position)
        if self._gaps or last is None or self._header(position + last.size_bytes) is not None:
            return False
        while damaged < position and (header := self._header(damaged)) is not None:
            has_its_count = header.record_count == header.last_offset_delta + 1
            if header.base_offset != expected or header.size_bytes < HEADER_SIZE or not has_its_count:
                return False
            damaged += header.size_bytes
            expected = header.next_offset
        return damaged == position and expected != last.base_offset

    def _leads_on(self, position: int, header: RecordBatchHeader) -> bool:
        """Returns True if the next header, or the end of the segment, is where this header says."""
        end = position + header.size_bytes
        following = self._header(end)
        if following is None:  # the rest may be a half-written batch, or the file may have lost its end
            return end <= self._size
        if self._gaps:
            return following.magic == MAGIC_V2 and header.next_offset <= following.base_offset < self._limit
        return following.base_offset == header.next_offset

    def _candidates(self, position: int) -> Iterator[int]:
        """Yields the positions from this one on that have the magic byte and the upper half of a possible offset."""
        halves = {(offset >> 32).to_bytes(4, "big") for offset in (self._base_offset, self._limit - 1)}
        pattern = re.compile(b"\x02(?<=(?:%b).{13})" % b"|".join(map(re.escape, sorted(halves))), re.DOTALL)
        while position + HEADER_SIZE <= self._readable:
            for match in pattern.finditer(self.read(position, _WINDOW_BYTES), _MAGIC_AT):
                yield position + match.start() - _MAGIC_AT
            position += _WINDOW_BYTES - _MAGIC_AT

    # -- the file

    def _load(self, position: int, size: int) -> bytes:
        size = min(size, self._readable - position)
        if size <= 0:
            return b""
        try:
            data = self._pread(position, size)
        except OSError as error:
            if not is_damage(error):
                raise
            data = b"" if error.errno == errno.ENOENT else self._load_by_sector(position, position + size)
        if len(data) < size:
            self._readable = position + len(data)
        return data

    def _load_by_sector(self, position: int, end: int) -> bytes:
        data = bytearray()
        while position < end and len(self._bad_sectors) < _BAD_SECTORS_MAX:
            sector = position // SECTOR_BYTES
            size = min(SECTOR_BYTES - position % SECTOR_BYTES, end - position)
            try:
                part = bytes(size) if sector in self._bad_sectors else self._pread(position, size)
            except OSError as error:
                if not is_damage(error):
                    raise
                self._bad_sectors.add(sector)
                part = bytes(size)
            data += part
            if len(part) < size:
                break
            position += size
        return bytes(data)

    def _touches_bad_sector(self, position: int, end: int) -> bool:
        if not self._bad_sectors:
            return False
        first, last = position // SECTOR_BYTES, (end - 1) // SECTOR_BYTES
        return any(first <= sector <= last for sector in self._bad_sectors)
