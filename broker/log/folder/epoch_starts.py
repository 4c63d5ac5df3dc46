"""Reads the first batch of each leader epoch from a log's folder, for `klamm recover`.

Controllers that came back from an old copy give out leader epochs a second time. Only the batches then show that two
logs with the same epochs have different records. Whatever cannot be read, or was changed by compaction, is left out.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from ....cluster.process.file_system import FileSystem, read_file
from ....proto.records.batch import DELETE_HORIZON_FLAG, HEADER_SIZE, RecordBatchHeader, parse_header
from ....proto.recovery_pb2 import EpochStart
from ..epoch_cache import EpochEntry
from ..segments.offset_index import OffsetIndex
from ..segments.segment import INDEX_SUFFIX, LOG_SUFFIX, file_name, offset_named
from ..segments.segment_scan import SegmentScan
from ..state_file import NO_GAPS, read_state

_EPOCHS_MAX: Final = 100


def epoch_starts(
    file_system: FileSystem, directory: str, files: Sequence[str], epochs: Sequence[EpochEntry]
) -> Iterator[EpochStart]:
    """Yields those of the newest epochs. `files` are the names in the folder, and `epochs` are its checkpoint."""
    names = (offset_named(name.removesuffix(LOG_SUFFIX)) for name in files if name.endswith(LOG_SUFFIX))
    segments = sorted(offset for offset in names if offset is not None)
    state = read_state(file_system, directory).stored
    has_no_gaps = state is not None and state.cleaned_by == NO_GAPS
    for entry in epochs[-_EPOCHS_MAX:]:
        if (place := bisect_right(segments, entry.start_offset)) == 0:
            continue
        try:
            previous, batch = _batch_at(file_system, directory, segments[place - 1], entry.start_offset)
        except OSError:
            continue
        if batch is not None and batch.partition_leader_epoch == entry.epoch and _is_as_written(batch):
            is_first = entry.start_offset == 0 or (has_no_gaps and _follows_older_epoch(batch, previous))
            yield EpochStart(epoch=entry.epoch, base_offset=batch.base_offset, crc=batch.crc, is_first=is_first)


def _follows_older_epoch(batch: RecordBatchHeader, previous: RecordBatchHeader | None) -> bool:
    """The checkpoint does not prove it: one that was rebuilt lets an epoch begin after a missing segment."""
    if previous is None or previous.next_offset != batch.base_offset:
        return False
    return previous.partition_leader_epoch < batch.partition_leader_epoch


def _is_as_written(batch: RecordBatchHeader) -> bool:
    return batch.record_count == batch.last_offset_delta + 1 and not batch.attributes & DELETE_HORIZON_FLAG


def _batch_at(
    file_system: FileSystem, directory: str, segment: int, offset: int
) -> tuple[RecordBatchHeader | None, RecordBatchHeader | None]:
    """Returns the batch before this offset in the segment, and the intact batch that begins there."""
    path = f"{directory}/{file_name(segment, LOG_SUFFIX)}"
    size = status.size if (status := file_system.status(path)) else 0
    position, previous = _position_before(file_system, directory, segment, offset), None
    descriptor = file_system.open(path, read_only=True)
    try:
        read = partial(_read, file_system, descriptor)
        while len(data := read(position, HEADER_SIZE)) == HEADER_SIZE:
            header = parse_header(data)
            if header.base_offset >= offset or header.size_bytes < HEADER_SIZE:
                scan = SegmentScan(read, size, base_offset=segment, end_offset=None, gaps=True)
                return previous, header if header.base_offset == offset and scan.is_intact(position, offset) else None
            position, previous = position + header.size_bytes, header
        return previous, None
    finally:
        file_system.close(descriptor)


def _read(file_system: FileSystem, descriptor: int, position: int, size: int) -> bytes:
    return file_system.pread(descriptor, size, position)


def _position_before(file_system: FileSystem, directory: str, segment: int, offset: int) -> int:
    """Where the index has the last batch that ends below this offset; 0 without one. It is not checked."""
    entry = OffsetIndex.entry
    with suppress(OSError):
        data = read_file(file_system, f"{directory}/{file_name(segment, INDEX_SUFFIX)}")
        slots = range(0, len(data) - entry.size + 1, entry.size)
        if count := bisect_left(slots, offset - segment, key=lambda at: entry.unpack_from(data, at)[0]):
            return max(0, int(entry.unpack_from(data, slots[count - 1])[1]))
    return 0
