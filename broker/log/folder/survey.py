"""Reads which logs a data folder has, and their highest leader epochs and producer ids, for `klamm recover`.

It takes no lock and changes nothing, so the broker may be running. Whatever cannot be read is skipped: the recovery
adds a wide margin to these numbers, and the controllers compare the logs themselves later.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Final

from ....cluster.process.file_system import FileSystem, read_file
from ....proto.errors import KafkaError
from ....proto.identifiers import NONE_ID, Offset
from ....proto.records.batch import RecordBatchHeader
from ....proto.recovery_pb2 import LogSurvey
from ..checkpoints import LEADER_EPOCH_CHECKPOINT, read_epochs, read_topic_id
from ..epoch_cache import EpochEntry
from ..errors import CorruptFileError
from ..producers.producer_snapshots import SNAPSHOT_SUFFIX
from ..producers.producer_state import ProducerStates
from ..segments.segment import LOG_SUFFIX
from ..segments.segment_scan import IntactBatch, SegmentScan
from .epoch_starts import epoch_starts
from .names import is_partition_folder

_NUMBERED: Final = re.compile(r"(\d{20})(\.\w+)")
_UNREADABLE: Final = (OSError, CorruptFileError, KafkaError)


def survey_logs(file_system: FileSystem, folder: str) -> Iterator[LogSurvey]:
    """Yields the logs that have a topic id. :raises OSError: the folder cannot be listed."""
    for name in sorted(file_system.list_folder(folder)):
        directory, (topic, _, number) = f"{folder}/{name}", name.rpartition("-")
        if not is_partition_folder(name) or not file_system.is_folder(directory) or int(number) >= 2**31:
            continue
        try:
            topic_id, files = read_topic_id(file_system, directory), sorted(file_system.list_folder(directory))
        except (FileNotFoundError, CorruptFileError):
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
                epoch_starts=epoch_starts(file_system, directory, files, checkpoint),
            )


def _checkpoint(file_system: FileSystem, directory: str) -> Sequence[EpochEntry]:
    with suppress(*_UNREADABLE):
        return read_epochs(file_system, f"{directory}/{LEADER_EPOCH_CHECKPOINT}") or ()
    return ()


def _numbers(
    file_system: FileSystem, directory: str, files: list[str], checkpoint: Sequence[EpochEntry]
) -> tuple[set[int], set[int]]:
    """The leader epochs and producer ids in the small files, and in the last segment that has batches."""
    epochs: set[int] = {each.epoch for each in checkpoint}
    producer_ids: set[int] = set()
    has_snapshot = has_batches = False
    for found in filter(None, map(_NUMBERED.fullmatch, reversed(files))):
        path = f"{directory}/{found[0]}"
        with suppress(*_UNREADABLE):
            if found[2] == SNAPSHOT_SUFFIX and not has_snapshot:
                producer_ids.update(ProducerStates.decode(read_file(file_system, path), Offset(int(found[1]))))
                has_snapshot = True
            elif found[2] == LOG_SUFFIX and not has_batches:
                for header in _headers(file_system, path, int(found[1])):
                    epochs.add(header.partition_leader_epoch)
                    producer_ids.add(header.producer_id)
                    has_batches = True
    return {epoch for epoch in epochs if 0 <= epoch < 2**31}, producer_ids


def _headers(file_system: FileSystem, path: str, base_offset: int) -> Iterator[RecordBatchHeader]:
    """Those of all intact batches, also after damage."""
    descriptor = file_system.open(path, read_only=True)
    try:
        scan = SegmentScan(
            lambda position, size: file_system.pread(descriptor, size, position),
            status.size if (status := file_system.status(path)) else 0,
            base_offset=base_offset,
            end_offset=None,
            gaps=True,
        )
        yield from (each.header for each in scan.run() if isinstance(each, IntactBatch))
    finally:
        file_system.close(descriptor)
