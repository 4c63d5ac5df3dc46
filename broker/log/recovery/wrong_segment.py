"""Notices a segment file whose batches are intact, but are not those that its summary describes (rule 40).

It has come from another partition, or it is an older version of a compacted segment: that has records which compaction
would not look at again, and would outlast their tombstones. No check of a batch can find either. The file is set
aside, and what is missing then is a damaged range like any other (rule 39).

The summary may be the old one of the two. So a file that differs stays if it can have become of the summary's segment:

    by            which shows in
    appends       the same first batch
    a truncation  another leader epoch at that offset, in the file and in the checkpoint (rule 2)
    compaction    no more records than before, and what is left of the first and the last batch; the last one only
                  goes if the segment now ends elsewhere
    a cut         batches that lie where the summary's index has them

A file with the summary's size and first batch is not read any further. An open log also remembers the first batch of
each segment, so it notices another file even where there is no summary, or an old one.
"""

from __future__ import annotations

import hashlib
import logging
from contextlib import suppress
from dataclasses import dataclass
from typing import Final, NamedTuple

from ....cluster.process.file_system import FileSystem, write_all
from ....proto.identifiers import TopicId
from ....proto.records.batch import DELETE_HORIZON_FLAG, HEADER_SIZE, MAGIC_V2, RecordBatchHeader, parse_header
from ..checkpoints import write_topic_id
from ..epoch_cache import EpochCache
from ..errors import CorruptFileError
from ..folder.names import stray_name
from ..log_storage import LogStorage
from ..offset_gaps import OffsetGaps
from ..segments.bit_flip import is_same_crc
from ..segments.offset_index import OffsetIndex
from ..segments.segment import LOG_SUFFIX, Segment, file_name
from ..segments.segment_scan import IntactBatch, SegmentScan
from ..segments.segment_summary import NOT_COUNTED, SegmentSummary

logger = logging.getLogger(__name__)

NO_CRC: Final = 0
_COPY_BYTES: Final = 1 << 20
_SIZE_MAX: Final = 2**31


class LogKnowledge(NamedTuple):
    """What the log knows of a segment, apart from its file and its summary."""

    end_offset: int | None  # where it should end
    epochs: EpochCache | None
    cleaned_by: int  # no compaction has looked past this offset
    is_last: bool = False
    is_summary_current: bool = False  # it comes from memory


@dataclass(slots=True)
class _Content:
    """What a file holds."""

    end_offset: int
    at_first: RecordBatchHeader | None = None  # a batch with offsets of the summary's first one
    at_last: RecordBatchHeader | None = None
    record_count: int = 0
    has_horizon: bool = False
    is_intact: bool = True


def first_header(segment: Segment) -> RecordBatchHeader | None:
    """Returns the unchecked header at the start of the file, if there is one. :raises OSError: the disk failed."""
    data = segment.pread_if_possible(0, HEADER_SIZE)
    header = parse_header(data) if len(data) == HEADER_SIZE else None
    return header if header is not None and header.magic == MAGIC_V2 else None


def begins_as(segment: Segment, summary: SegmentSummary) -> bool:
    """True if the file has the first batch that the summary knows. :raises OSError: the disk failed."""
    first = first_header(segment)
    return first is not None and first.crc == summary.first_crc


def outer_headers(segment: Segment) -> tuple[bytes, bytes]:
    """Returns the headers of the first and the last batch, for a new summary. What is known already is not read again,
    because the file may have been replaced since.

    :raises OSError, CorruptFileError: the file or its index cannot be read.
    """
    old = segment.summary
    if old is not None and old.size == segment.size:
        return old.first_batch, old.last_batch
    was_loaded, indexed = segment.offset_index.is_loaded, segment.offset_index.last()
    if not was_loaded:
        segment.unload_indexes()
    position = max((at for at, _ in segment.headers(0 if indexed is None else indexed[1])), default=segment.size)
    first, last = (segment.pread_if_possible(at, HEADER_SIZE).ljust(HEADER_SIZE, b"\0") for at in (0, position))
    return segment.first_batch or first, last


def learn_first_batch(segment: Segment) -> None:
    """Call this when the loader has checked the file and recorded its damage. :raises OSError: the disk failed."""
    if segment.summary is not None:
        segment.first_batch = segment.summary.first_batch
    elif segment.size and segment.intact_until(-1):
        segment.first_batch = segment.pread_if_possible(0, HEADER_SIZE)


def begins_as_another(segment: Segment, gaps: OffsetGaps) -> bool:
    """True if the file begins with an intact batch that is not the segment's first one, and no stray write explains it.

    :raises OSError: the disk failed.
    """
    if not segment.size or len(segment.first_batch) < HEADER_SIZE:
        return False
    other = _other_first_batch(segment, segment.first_batch, _SIZE_MAX)
    return other is not None and (gaps.fit(other.base_offset, segment.base_offset) or _contradicts_index(segment))


def _contradicts_index(segment: Segment) -> bool:
    """True if the index has entries, and the file has none of the batches that a search from its end tries."""
    try:
        last = segment.offset_index.last()
    except CorruptFileError:
        return False
    return last is not None and not segment.anchor(last[0] + 1)[0]


def believable_bytes(
    file_system: FileSystem, segment: Segment, size: int, summary: SegmentSummary, known: LogKnowledge
) -> int:
    """Returns how much of a file of `size` bytes may stay in the log. :raises OSError: the disk failed."""
    other = _other_first_batch(segment, summary.first_batch, size)
    if other is not None:
        return size if _may_be_later(segment, size, other, summary, known) else 0
    is_compacted = known.cleaned_by > segment.base_offset and not known.is_last
    if size in (0, summary.size) or not is_compacted or _ends_differently(summary, known):
        return size
    found = _read(segment, size, summary)
    if not found.is_intact or segment.pread_if_possible(size, 1):  # damage; or somebody is still writing the file
        return size
    if found.end_offset < summary.end_offset:
        return _confirmed_bytes(file_system, segment, size, summary)
    return size if _is_compacted_further(found, size, summary, known) else 0


def is_outdated(segment: Segment, summary: SegmentSummary, epochs: EpochCache | None, gaps: OffsetGaps) -> bool:
    """True if a truncation or compaction has changed the segment since, although it has the summary's size again.

    :raises OSError: the disk failed.
    """
    noted = None if epochs is None else epochs.epoch_for_offset(summary.end_offset - 1)
    if noted is not None and summary.epochs and noted != summary.epochs[-1].epoch:  # either may be the old one
        position = max(segment.size - parse_header(summary.last_batch).size_bytes, 0)
        return segment.pread_if_possible(position, HEADER_SIZE) != summary.last_batch
    return gaps.allowed and _other_first_batch(segment, summary.first_batch, segment.size) is not None


def _other_first_batch(segment: Segment, noted: bytes, size: int) -> RecordBatchHeader | None:
    """Returns the first batch of the file, if it is intact and not the one with the header `noted`."""
    header = first_header(segment)
    if header is None or _has_same_crc(header, parse_header(noted)):
        return None
    scan = SegmentScan(segment.pread, size, base_offset=header.base_offset, end_offset=None, gaps=False)
    return header if scan.is_intact(0, header.base_offset) else None


def _has_same_crc(found: RecordBatchHeader, noted: RecordBatchHeader) -> bool:
    return noted.crc == NO_CRC or is_same_crc(found.crc, noted.crc)


def _may_be_later(
    segment: Segment, size: int, other: RecordBatchHeader, summary: SegmentSummary, known: LogKnowledge
) -> bool:
    """True if the segment can have changed into a file that begins with `other`."""
    first, last = parse_header(summary.first_batch), parse_header(summary.last_batch)
    if other.base_offset < segment.base_offset:  # a stray write, if the rest is right
        at_last = _read(segment, size, summary).at_last
        return at_last is not None and _has_same_crc(at_last, last)
    if known.is_summary_current:
        return False
    if other.partition_leader_epoch != first.partition_leader_epoch and not _is_in_history(first, summary, known):
        return True
    if known.cleaned_by <= first.base_offset and not _is_filler(other):
        return False
    found = _read(segment, size, summary)
    if _ends_differently(summary, known):  # the summary is old, and a repair may even have brought records back
        at_first = found.at_first
        return at_first is None or _is_rest_of(at_first, first) or _is_rest_of(first, at_first)
    begins_well = other.base_offset > first.last_offset or _is_rest_of(other, first)
    return begins_well and _is_compacted_further(found, size, summary, known)


def _ends_differently(summary: SegmentSummary, known: LogKnowledge) -> bool:
    """True if the segment has grown, or its end was replaced, since the summary was written."""
    if known.end_offset not in (None, summary.end_offset):
        return True
    noted = None if known.epochs is None else known.epochs.epoch_for_offset(summary.end_offset - 1)
    return noted is not None and bool(summary.epochs) and noted > summary.epochs[-1].epoch


def _is_in_history(batch: RecordBatchHeader, summary: SegmentSummary, known: LogKnowledge) -> bool:
    """True if the log's epochs show that no truncation has removed this batch, or if it no longer matters. They begin
    at the log start, but logs that agree at one offset agree before it.
    """
    epochs = known.epochs
    if epochs is None or not epochs.entries:
        return False
    start = epochs.entries[0].start_offset
    if known.end_offset == summary.end_offset <= start:
        return True
    points = [(batch.partition_leader_epoch, batch.base_offset), *summary.epochs]
    return any(epochs.epoch_for_offset(max(offset, start)) == epoch for epoch, offset in points)


def _is_compacted_further(found: _Content, size: int, summary: SegmentSummary, known: LogKnowledge) -> bool:
    if found.at_last is None or not _is_rest_of(found.at_last, parse_header(summary.last_batch)):
        return False
    if known.is_last and found.end_offset > summary.end_offset:
        return True
    if summary.record_count != NOT_COUNTED:
        return found.record_count <= summary.record_count and not known.is_summary_current
    return (size <= summary.size or found.has_horizon) and not known.is_summary_current  # a horizon takes space


def _is_rest_of(found: RecordBatchHeader, noted: RecordBatchHeader) -> bool:
    """True if `found` is that batch, or what compaction can leave of it (`compaction/batch_filter.py`)."""
    if _has_same_crc(found, noted) or _is_filler(found):
        return True
    lost = noted.record_count - found.record_count
    got_horizon = bool(found.attributes & ~noted.attributes & DELETE_HORIZON_FLAG)
    may_be_earlier = lost > 0 and noted.record_count > 1
    has_its_time = found.max_timestamp == noted.max_timestamp or (
        may_be_earlier and found.max_timestamp < noted.max_timestamp
    )
    return _origin(found) == _origin(noted) and (lost > 0 or (lost == 0 and got_horizon)) and has_its_time


def _origin(header: RecordBatchHeader) -> tuple[int, ...]:
    return header.base_offset, header.last_offset, header.producer_id, header.producer_epoch, header.base_sequence


def _is_filler(header: RecordBatchHeader) -> bool:
    """A repair writes these for offsets without records."""
    return not header.record_count and header.producer_id < 0 and header.max_timestamp < 0


def _read(segment: Segment, size: int, summary: SegmentSummary) -> _Content:
    first, last = parse_header(summary.first_batch), parse_header(summary.last_batch)
    found = _Content(segment.base_offset)
    for item in SegmentScan(segment.pread, size, base_offset=segment.base_offset, end_offset=None, gaps=True).run():
        if not isinstance(item, IntactBatch):
            found.is_intact = False
            continue
        header = item.header
        if header.base_offset <= first.last_offset and first.base_offset <= header.last_offset:
            found.at_first = header
        if header.base_offset < summary.end_offset and last.base_offset <= header.last_offset:
            found.at_last = header
        found.end_offset = header.next_offset
        found.record_count += header.record_count
        found.has_horizon |= bool(header.attributes & DELETE_HORIZON_FLAG)
    return found


def _confirmed_bytes(file_system: FileSystem, segment: Segment, size: int, summary: SegmentSummary) -> int:
    """For a file that ends early, between two batches. It was cut, or it is from before compaction joined it with the
    next ones. Returns up to where it is known to be the summary's version: compaction would have moved what follows.
    """
    index = OffsetIndex(file_system, segment.offset_index.path, segment.base_offset, summary.index_size)
    indexed: dict[int, int] = {}
    with suppress(CorruptFileError):
        index.expect(summary.index_size, summary.index_checksum)
        indexed = index.between(0, size + 1)
    confirmed = 0
    for position, header in segment.headers():
        end = position + header.size_bytes
        if indexed.get(position, header.last_offset) != header.last_offset:
            break
        if position in indexed or not position:
            # The batch itself may have lost records since, unless its end or its CRC is known too.
            is_same = end in indexed or header.crc == summary.first_crc
            confirmed = end if is_same else position
    return confirmed


def set_file_aside(storage: LogStorage, segment: Segment, topic_id: TopicId, kept: int) -> None:
    """Moves the file into a folder like those of `folder/set_aside.py`, and leaves one with its first `kept` bytes.

    :raises OSError: the disk failed.
    """
    file_system, parent = storage.file_system, storage.directory.rpartition("/")[0]
    found = f"{segment.path} {file_system.file_id(segment.path)} {file_system.status(segment.path)}"
    folder = f"{parent}/{stray_name(storage.topic_partition, hashlib.sha256(found.encode()).hexdigest()[:32])}"
    if not file_system.is_folder(folder):
        file_system.make_folder(folder)
    write_topic_id(file_system, folder, topic_id)
    target = f"{folder}/{file_name(_lowest_offset(file_system, segment), LOG_SUFFIX)}"
    if kept:
        _move_tail(file_system, segment, kept, target)
    else:
        if not segment.has_lost_name():  # otherwise the open file is not the one that goes
            segment.drop_file()
        file_system.replace(segment.path, target)
        file_system.close(file_system.open(segment.path, create=True))
    segment.remove_summary(even_if_unknown=True)
    for each in (folder, parent, storage.directory):
        file_system.sync_folder(each)
    logger.error(
        "wrong_segment_set_aside partition=%s path=%s folder=%s", storage.topic_partition, segment.path, folder
    )


def _lowest_offset(file_system: FileSystem, segment: Segment) -> int:
    """The file under the segment's name may begin earlier, and an export leaves out batches below a file's name."""
    descriptor = file_system.open(segment.path, read_only=True)
    try:
        data = b""
        with suppress(OSError):  # it must go even if it cannot be read
            data = file_system.pread(descriptor, HEADER_SIZE, 0)
    finally:
        file_system.close(descriptor)
    offset = parse_header(data).base_offset if len(data) == HEADER_SIZE else -1
    return offset if 0 <= offset < segment.base_offset else segment.base_offset


def _move_tail(file_system: FileSystem, segment: Segment, position: int, target: str) -> None:
    descriptor = file_system.open(target, create=True)
    try:
        copied = 0
        while data := segment.pread(position + copied, _COPY_BYTES):
            write_all(file_system, descriptor, data, copied)
            copied += len(data)
        file_system.sync(descriptor)
    finally:
        file_system.close(descriptor)
    folder = target.rpartition("/")[0]
    for each in (folder, folder.rpartition("/")[0]):
        file_system.sync_folder(each)
    file_system.truncate(segment.descriptor(), position)
    file_system.sync(segment.descriptor())
