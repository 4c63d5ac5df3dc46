"""Reads which logs a data folder has, and their highest leader epochs and producer ids, for `klamm recover`.

It takes no lock and changes nothing, so the broker may be running. Whatever cannot be read is skipped: the recovery
adds a wide margin to these numbers, and the controllers compare the logs themselves later.
"""

import re
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from ....node.process.file_system import FileSystem, read_file
from ....proto.errors import KafkaError
from ....proto.identifiers import NONE_ID, Offset
from ....proto.records.batch import DELETE_HORIZON_FLAG, HEADER_SIZE, RecordBatchHeader, parse_header
from ....proto.recovery_pb2 import EpochStart, LogSurvey
from ..errors import CorruptFileError
from ..formats.epoch_cache import EpochEntry
from ..formats.file_names import INDEX_SUFFIX, LOG_SUFFIX, file_name, offset_named
from ..formats.folder_names import is_partition_folder
from ..formats.state_file import NO_GAPS, read_state
from ..formats.text_files import LEADER_EPOCH_CHECKPOINT, read_epochs, read_topic_id
from ..producers.producer_snapshots import SNAPSHOT_SUFFIX
from ..producers.producer_state import ProducerStates
from ..segments.offset_index import OffsetIndex
from ..segments.segment_scan import IntactBatch, SegmentScan

_EPOCHS_MAX: Final = 100
_NUMBERED: Final = re.compile(r"(\d{20})(\.\w+)")
_UNREADABLE: Final = (OSError, CorruptFileError, KafkaError)


def survey_logs(file_system: FileSystem, folder: str) -> Iterator[LogSurvey]:
    """Yields the logs that have a topic id.

    :raises OSError: the folder cannot be listed.
    """
    for name in sorted(file_system.list_folder(folder)):
        directory = f"{folder}/{name}"
        topic, _, number = name.rpartition("-")
        if not is_partition_folder(name) or not file_system.is_folder(directory) or int(number) >= 2**31:
            continue
        try:
            topic_id = read_topic_id(file_system, directory)
            files = sorted(file_system.list_folder(directory))
        except FileNotFoundError, CorruptFileError:
            continue
        if topic_id is not None:
            checkpoint = _checkpoint(file_system, directory)
            epochs, producer_ids = _numbers(file_system, directory, files, checkpoint)
            yield LogSurvey(
                topic=topic,
                topic_id=topic_id.bytes,
                partition=int(number),
                first_leader_epoch=min(epochs, default=NONE_ID),
                last_leader_epoch=max(epochs, default=NONE_ID),
                last_producer_id=max(producer_ids, default=NONE_ID),
                epoch_starts=_epoch_starts(file_system, directory, files, checkpoint),
            )


def _checkpoint(file_system: FileSystem, directory: str) -> Sequence[EpochEntry]:
    with suppress(*_UNREADABLE):
        return read_epochs(file_system, f"{directory}/{LEADER_EPOCH_CHECKPOINT}") or ()
    return ()


def _numbers(
    file_system: FileSystem, directory: str, files: list[str], checkpoint: Sequence[EpochEntry]
) -> tuple[set[int], set[int]]:
    """Returns the leader epochs and producer ids in the small files, and in the last segment that has batches."""
    epochs: set[int] = {entry.epoch for entry in checkpoint}
    producer_ids: set[int] = set()
    has_snapshot = has_batches = False
    for match in filter(None, map(_NUMBERED.fullmatch, reversed(files))):
        path = f"{directory}/{match[0]}"
        with suppress(*_UNREADABLE):
            if match[2] == SNAPSHOT_SUFFIX and not has_snapshot:
                producer_ids.update(ProducerStates.decode(read_file(file_system, path), Offset(int(match[1]))))
                has_snapshot = True
            elif match[2] == LOG_SUFFIX and not has_batches:
                for header in _headers(file_system, path, int(match[1])):
                    epochs.add(header.partition_leader_epoch)
                    producer_ids.add(header.producer_id)
                    has_batches = True
    return {epoch for epoch in epochs if 0 <= epoch < 2**31}, producer_ids


def _headers(file_system: FileSystem, path: str, base_offset: int) -> Iterator[RecordBatchHeader]:
    """Yields the headers of all intact batches, also of those after damage."""
    descriptor = file_system.open(path, read_only=True)
    try:
        scan = SegmentScan(
            lambda position, size: file_system.pread(descriptor, size, position),
            status.size if (status := file_system.status(path)) else 0,
            base_offset=base_offset,
            end_offset=None,
            gaps=True,
        )
        yield from (scanned.header for scanned in scan.run() if isinstance(scanned, IntactBatch))
    finally:
        file_system.close(descriptor)


def _epoch_starts(
    file_system: FileSystem, directory: str, files: Sequence[str], epochs: Sequence[EpochEntry]
) -> Iterator[EpochStart]:
    """Yields the first batch of each of the newest epochs, unless it cannot be read or was changed by compaction.

    Controllers that came back from an old copy give out leader epochs a second time. Only the batches then show that
    two logs with the same epochs have different records.
    """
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
    """Returns True if the batch directly follows one of an older epoch.

    The checkpoint does not prove it: one that was rebuilt lets an epoch begin after a missing segment.
    """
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
    position = _position_before(file_system, directory, segment, offset)
    previous = None
    descriptor = file_system.open(path, read_only=True)
    try:
        read = partial(_read, file_system, descriptor)
        while len(data := read(position, HEADER_SIZE)) == HEADER_SIZE:
            header = parse_header(data)
            if header.base_offset >= offset or header.size_bytes < HEADER_SIZE:
                scan = SegmentScan(read, size, base_offset=segment, end_offset=None, gaps=True)
                return previous, header if header.base_offset == offset and scan.is_intact(position, offset) else None
            position += header.size_bytes
            previous = header
        return previous, None
    finally:
        file_system.close(descriptor)


def _read(file_system: FileSystem, descriptor: int, position: int, size: int) -> bytes:
    return file_system.pread(descriptor, size, position)


def _position_before(file_system: FileSystem, directory: str, segment: int, offset: int) -> int:
    """Returns where the index has the last batch that ends below this offset; 0 without one. It is not checked."""
    entry = OffsetIndex.entry
    with suppress(OSError):
        data = read_file(file_system, f"{directory}/{file_name(segment, INDEX_SUFFIX)}")
        slots = range(0, len(data) - entry.size + 1, entry.size)
        if count := bisect_left(slots, offset - segment, key=lambda at: entry.unpack_from(data, at)[0]):
            return max(0, int(entry.unpack_from(data, slots[count - 1])[1]))
    return 0
