"""Decides what goes into the checkpoints of a data folder, and when they are written.

That happens every few seconds. It happens at once, while the log waits, if the old checkpoint would be wrong: before
flushed records are truncated, and after the log start or the compacted part has changed.
"""

from __future__ import annotations

import asyncio
import logging
from contextlib import suppress
from dataclasses import replace
from typing import Final, NamedTuple

from ....cluster.process.file_system import FileSystem
from ....proto.identifiers import TopicPartition
from ..epoch_cache import EpochEntry
from ..log_table import LogTable
from ..partition_log import PartitionLog
from ..rebuilt_files import RebuiltFiles
from ..recovery.wrong_segment import NO_CRC, first_header
from ..segments.segment import Segment
from .checked_checkpoint import LogFacts
from .offset_checkpoints import CheckpointedOffsets, OffsetCheckpoints

logger = logging.getLogger(__name__)

_LOGS_AT_ONCE: Final = 1_000
"""Checkpoints are collected while requests wait: this many logs at a time."""

_ATTEMPTS: Final = 3
"""Each is void if a log was deleted or cut while it was written. The next checkpoint comes within seconds."""

_HEADERS_AT_ONCE: Final = 200
"""One checkpoint reads the first batches of this many logs at most, because requests wait for that too."""


class _FirstBatch(NamedTuple):
    segment: Segment
    truncations: int
    crc: int


class Checkpointer:
    """Keeps the files in step with the logs."""

    def __init__(self, logs: LogTable, file_system: FileSystem, folder: str, rebuilt: RebuiltFiles) -> None:
        self._logs = logs
        self._folder = folder
        self._first_batches: dict[TopicPartition, _FirstBatch] = {}
        self.files = OffsetCheckpoints(file_system, folder, rebuilt)

    def watch(self, log: PartitionLog) -> None:
        """From now on the log has its checkpoints written when it cannot wait for the next round."""
        log.checkpoint_now = self._write_now
        log.lower_checkpoints = self._lower

    async def checkpoint(self) -> bool:
        """Writes what has changed of recovery points, log starts and high watermarks. Returns False if logs were
        deleted or cut all the time, so that the next attempt must do it.

        :raises OSError: the disk failed.
        """
        keys = tuple(self._logs)
        for first in range(0, len(keys), _LOGS_AT_ONCE):
            self._logs.note_high_watermarks(keys[first : first + _LOGS_AT_ONCE])
            await asyncio.sleep(0)
        for _ in range(_ATTEMPTS):
            if await asyncio.to_thread(self.files.write, self.offsets(), self.files.generation):
                return True
        logger.info("checkpoint_left_for_later folder=%s", self._folder)
        return False

    def write(self) -> None:
        """Writes all checkpoints. Blocks. :raises OSError: the disk failed."""
        self._logs.note_high_watermarks(self._logs)
        self.files.write(self.offsets(), self.files.generation)

    def offsets(self) -> CheckpointedOffsets:
        """The offsets of all logs as they are now; the high watermarks as they were noted last."""
        logs, crcs = self._logs.values(), self._first_crcs()
        return CheckpointedOffsets(
            recovery_points={log.topic_partition: log.recovery_point for log in logs},
            log_starts={log.topic_partition: log.log_start_offset for log in logs},
            high_watermarks=dict(self._logs.noted_high_watermarks),
            cleaned={log.topic_partition: log.cleaned_to for log in logs if log.cleaned_to},
            facts={
                log.topic_partition: LogFacts(
                    log.topic_id, log.missing_up_to, _latest_epoch(log), crcs.get(log.topic_partition, NO_CRC)
                )
                for log in logs
            },
        )

    def _first_crcs(self) -> dict[TopicPartition, int]:
        """After a crash, a log with one segment may have no summary that says whose it is (`foreign_folders.py`)."""
        known, found, reads = self._first_batches, {}, 0
        for log in self._logs.values():
            name, segment = log.topic_partition, log.segments.active
            if len(log.segments) > 1 or self._logs.noted_high_watermarks.get(name, 0) <= segment.base_offset:
                continue
            first = known.get(name)
            if first is not None and first.segment is segment and first.truncations == log.truncations:
                found[name] = first
            elif segment.summary is not None:
                found[name] = _FirstBatch(segment, log.truncations, segment.summary.first_crc)
            elif reads < _HEADERS_AT_ONCE and segment.size and not (log.closed or log.failure or segment.damage):
                reads += 1
                with suppress(OSError):  # the next checkpoint tries again
                    header = first_header(segment)
                    found[name] = _FirstBatch(segment, log.truncations, NO_CRC if header is None else header.crc)
        self._first_batches = found
        return {name: first.crc for name, first in found.items()}

    def _write_now(self, log: PartitionLog) -> None:
        """After compacted records were cut off, so that a restart does not take what comes next for compacted; or after
        the log start moved, so that a restart does not show deleted records again. Blocks.

        :raises OSError: the disk failed.
        """
        self.files.outdate()
        self.write()

    def _lower(self, log: PartitionLog) -> None:
        """Before flushed records are cut off, or others are written below an old log start, which would hide them.

        This lowers the recovery points of all logs to their high watermarks: when a broker fails, thousands of logs are
        cut at once, and only an unclean election cuts one below its high watermark. The next checkpoint raises them
        again. Blocks.

        :raises OSError: the disk failed.
        """
        if not self.files.are_past(log.topic_partition, log.recovery_point, log.log_start_offset):
            return
        self._logs.note_high_watermarks(self._logs)
        offsets = self.offsets()
        lowered = {
            name: min(recovery_point, offsets.high_watermarks[name])
            for name, recovery_point in offsets.recovery_points.items()
        }
        self.files.write(replace(offsets, recovery_points=lowered), self.files.generation)


def _latest_epoch(log: PartitionLog) -> EpochEntry | None:
    """While records are missing, the epoch that they had: the next start must tell them from others too."""
    return (log.missing_epoch if log.missing_up_to else None) or log.epoch_cache.latest_entry
