"""Decides what goes into the checkpoints of a data folder, and when they are written.

That happens every few seconds. It happens at once, while the log waits, if the old checkpoint would be wrong: before
flushed records are truncated, and after the log start or the compacted part has changed.
"""

from __future__ import annotations

import asyncio
import logging
from dataclasses import replace
from typing import Final

from ....cluster.process.file_system import FileSystem
from ..epoch_cache import EpochEntry
from ..log_table import LogTable
from ..partition_log import PartitionLog
from ..rebuilt_files import RebuiltFiles
from .checked_checkpoint import LogFacts
from .offset_checkpoints import CheckpointedOffsets, OffsetCheckpoints

logger = logging.getLogger(__name__)

_LOGS_AT_ONCE: Final = 1_000
"""Checkpoints are collected while requests wait: this many logs at a time."""

_ATTEMPTS: Final = 3
"""Each is void if a log was deleted or cut while it was written. The next checkpoint comes within seconds."""


class Checkpointer:
    """Keeps the files in step with the logs."""

    def __init__(self, logs: LogTable, file_system: FileSystem, folder: str, rebuilt: RebuiltFiles) -> None:
        self._logs = logs
        self._folder = folder
        self.files = OffsetCheckpoints(file_system, folder, rebuilt)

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
        """Writes all checkpoints. Blocks.

        :raises OSError: the disk failed.
        """
        self._logs.note_high_watermarks(self._logs)
        self.files.write(self.offsets(), self.files.generation)

    def offsets(self) -> CheckpointedOffsets:
        """Returns the offsets of all logs as they are now; the high watermarks as they were noted last."""
        logs = self._logs.values()
        return CheckpointedOffsets(
            recovery_points={log.topic_partition: log.recovery_point for log in logs},
            log_starts={log.topic_partition: log.log_start_offset for log in logs},
            high_watermarks=dict(self._logs.noted_high_watermarks),
            cleaned={log.topic_partition: log.compaction.cleaned_to for log in logs if log.compaction.cleaned_to},
            facts={
                log.topic_partition: LogFacts(
                    log.topic_id, log.missing_up_to, _latest_epoch(log), log.state.durable_version
                )
                for log in logs
            },
        )

    def write_now(self) -> None:
        """Writes the checkpoints at once.

        This is needed after compacted records were cut off, so that a restart does not take what comes next for
        compacted, and after the log start moved, so that a restart does not show deleted records again. Blocks.

        :raises OSError: the disk failed.
        """
        self.files.outdate()
        self.write()

    def lower(self, log: PartitionLog) -> None:
        """Lowers the checkpoints before flushed records are cut off, or others are written below an old log start,
        which would hide them.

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
    """Returns the log's latest epoch.

    While records are missing, this is the epoch that they had, because the next start must tell them from others too.
    """
    return (log.missing_epoch if log.missing_up_to else None) or log.epoch_cache.latest_entry
