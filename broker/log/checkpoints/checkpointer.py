"""Decides what goes into the checkpoints of a data folder, and when they are written.

That happens every few seconds, in a thread, and visits only the logs that have changed since the last time.

Some changes of a log must not begin while the old checkpoint is on disk: a truncation of records that it calls flushed,
committed or compacted, a log start that hides records for good, and a new log with the name of a removed one. The log
then writes the checkpoint at once, which holds up the event loop for several syncs. To avoid that, a replica asks
beforehand, with `prepare_truncation` and `is_name_in_use`, and waits for `checkpoint` while the others go on.
"""

import asyncio
import logging
from dataclasses import replace
from typing import Final, NamedTuple

from ....base.clock import Clock
from ....node.process.file_system import FileSystem
from ....node.process.time_slice import TimeSlice
from ....proto.identifiers import Offset, TopicPartition
from ..storage.log_events import LogEvents
from ..storage.rebuilt_files import RebuiltFiles
from .checked_checkpoint import LogFacts
from .checkpointed_log import CheckpointedLog
from .high_watermarks import HighWatermarks
from .offset_checkpoints import CheckpointedOffsets, OffsetCheckpoints

logger = logging.getLogger(__name__)

_ATTEMPTS: Final = 3
"""Each is void if a log was deleted or truncated while it was written. The next checkpoint comes within seconds."""

_TRUNCATION_WAIT_MS: Final = 5_000
"""How long the checkpoints stay low for a truncation that was prepared. It never comes if the leader has changed."""


class _Truncation(NamedTuple):
    """A truncation that a log is about to make."""

    offset: Offset
    expires_ms: int | None = None  # None until a checkpoint has been tried


class Checkpointer:
    """Keeps the files in step with the logs."""

    def __init__(
        self, events: LogEvents, file_system: FileSystem, folder: str, rebuilt: RebuiltFiles, clock: Clock
    ) -> None:
        self._events = events
        self._logs: dict[TopicPartition, CheckpointedLog] = {}
        self.high_watermarks: Final = HighWatermarks()
        self._folder = folder
        self._clock = clock
        self.files = OffsetCheckpoints(file_system, folder, rebuilt)
        self._noted = _NotedOffsets()
        # Their high watermarks can rise without a change of the log, so each checkpoint visits them.
        self._uncommitted: dict[CheckpointedLog, None] = {}
        self._truncations: dict[CheckpointedLog, _Truncation] = {}
        self._removed_names: set[TopicPartition] = set()  # since the last checkpoint
        self._one_at_a_time = asyncio.Lock()
        self._rounds_begun = 0
        self._last_round: tuple[int, bool | OSError] = (0, False)  # the number of the last that has ended, and how

    def add(self, log: CheckpointedLog) -> None:
        """Begins to write the offsets of a log that was loaded, created or moved here."""
        self._logs[log.name] = log
        self._events.changed(log.name)

    def _take_changed(self) -> dict[CheckpointedLog, None]:
        return {self._logs[name]: None for name in self._events.take_uncheckpointed() if name in self._logs}

    # -- in the background

    async def checkpoint(self) -> bool:
        """Writes what has changed of recovery points, log starts and high watermarks. Returns False if logs were
        deleted or truncated all the time, so that the next attempt must do it.

        Callers that wait at the same time share one write.

        :raises OSError: the disk failed.
        """
        needed_round = self._rounds_begun + 1
        async with self._one_at_a_time:
            if self._last_round[0] < needed_round:
                self._rounds_begun += 1
                self._last_round = (self._rounds_begun, await self._run_round())
            outcome = self._last_round[1]
        if isinstance(outcome, OSError):
            raise outcome
        return outcome

    async def _run_round(self) -> bool | OSError:
        now_ms = self._clock.monotonic_ms()
        self._truncations = {
            log: truncation
            for log, truncation in self._truncations.items()
            if truncation.expires_ms is None or truncation.expires_ms > now_ms
        }
        logs = list(self._uncommitted | self._take_changed())
        time_slice = TimeSlice()
        try:
            for log in logs:
                self._note(log)
                await time_slice.pause()
            await time_slice.end()  # logs that are being truncated now would otherwise outdate the write at once
        except BaseException:
            self._uncommitted.update(dict.fromkeys(logs))  # so that the next round visits the rest
            raise
        for _ in range(_ATTEMPTS):
            # Nothing is awaited from here to the write, so no log can be truncated unnoticed.
            for log in self._take_changed():
                self._note(log)
            truncations = dict(self._truncations)
            names = set(self._removed_names)
            outcome = await self._write_noted()
            if outcome is not False:
                self._end_waits(truncations, names)
                return outcome
        logger.info("checkpoint_left_for_later folder=%s", self._folder)
        return False

    async def _write_noted(self) -> bool | OSError:
        offsets = self._noted.offsets(self.high_watermarks.noted)
        if self.files.hold(offsets):
            return True
        try:
            return await asyncio.to_thread(self.files.write, offsets, self.files.generation)
        except OSError as error:
            return error

    def _note(self, log: CheckpointedLog) -> None:
        """Notes the offsets of a log for the next write."""
        if self._logs.get(log.name) is not log:
            self._uncommitted.pop(log, None)
            return
        high_watermark = self.high_watermarks.of(log)
        self.high_watermarks.noted[log.name] = high_watermark
        recovery_point = log.recovery_point
        cleaned_to = log.compaction.cleaned_to
        if (truncation := self._truncations.get(log)) is not None:
            high_watermark = max(min(high_watermark, truncation.offset), log.start.offset)
            recovery_point = min(recovery_point, high_watermark)
            cleaned_to = min(cleaned_to, truncation.offset)
        if high_watermark < log.segments.end_offset:
            self._uncommitted[log] = None
        else:
            self._uncommitted.pop(log, None)
        self._noted.note(log, recovery_point, high_watermark, cleaned_to)

    def _end_waits(self, truncations: dict[CheckpointedLog, _Truncation], names: set[TopicPartition]) -> None:
        """Lets these go on. If the write has failed, they meet the same error when they write at once."""
        self._removed_names -= names
        expires_ms = self._clock.monotonic_ms() + _TRUNCATION_WAIT_MS
        for log, truncation in truncations.items():
            if truncation.expires_ms is None and self._truncations.get(log) is truncation:
                self._truncations[log] = truncation._replace(expires_ms=expires_ms)

    def forget(self, log: CheckpointedLog) -> None:
        """Notes that a log was removed from the folder."""
        del self._logs[log.name]
        self.high_watermarks.noted.pop(log.name, None)
        self._noted.forget(log.name)
        self._uncommitted.pop(log, None)
        self._truncations.pop(log, None)
        self._removed_names.add(log.name)
        self.files.outdate()

    # -- asking beforehand

    def prepare_truncation(self, log: CheckpointedLog, offset: Offset) -> bool:
        """Returns True if a truncation to `offset` should wait for `checkpoint`, which then writes what it needs."""
        truncation = self._truncations.pop(log, None)
        if truncation is not None and truncation.expires_ms is not None and truncation.offset <= offset:
            log.storage.note_change()
            return False
        is_committed = offset < max(self.high_watermarks.of(log), log.compaction.cleaned_to)
        is_flushed = offset < log.recovery_point and self.files.are_past(log.name, offset, log.start.offset)
        if not (is_committed or is_flushed or log.start.owes_checkpoint):
            return False
        self._truncations[log] = _Truncation(offset)
        log.storage.note_change()
        return True

    def is_name_in_use(self, name: TopicPartition) -> bool:
        """Returns True if a new log with this name should wait for `checkpoint`, which then forgets the removed one."""
        return name in self._removed_names and self.files.names(name)

    # -- at once

    def write(self) -> None:
        """Writes all checkpoints. Blocks.

        :raises OSError: the disk failed.
        """
        self.high_watermarks.note(self._logs.values())
        self.files.write(self.offsets(), self.files.generation)

    def offsets(self) -> CheckpointedOffsets:
        """Returns the offsets of all logs as they are now; the high watermarks as they were noted last."""
        logs = self._logs.values()
        return CheckpointedOffsets(
            recovery_points={log.name: log.recovery_point for log in logs},
            log_starts={log.name: log.start.offset for log in logs},
            high_watermarks=dict(self.high_watermarks.noted),
            cleaned={log.name: log.compaction.cleaned_to for log in logs if log.compaction.cleaned_to},
            facts={log.name: log.facts() for log in logs},
        )

    def write_now(self, log: CheckpointedLog) -> None:
        """Writes the checkpoints at once, unless they have this log's start and promise no more than it holds.

        This is needed after committed or compacted records were truncated, so that a restart does not take what comes
        next for such records, and after the log start moved, so that a restart does not show deleted records again.
        Blocks.

        :raises OSError: the disk failed.
        """
        versions = self.files.freeze()
        if versions is None or not all(self._fits(offsets, log) for offsets in versions):
            self.write()

    def _fits(self, offsets: CheckpointedOffsets, log: CheckpointedLog) -> bool:
        name = log.name
        facts = offsets.facts.get(name)
        return (
            facts is not None
            and facts.missing_up_to == log.missing_up_to
            and offsets.log_starts[name] == log.start.offset
            and offsets.recovery_points[name] <= log.recovery_point
            and offsets.high_watermarks.get(name, 0) <= self.high_watermarks.of(log)
            and offsets.cleaned.get(name, 0) <= log.compaction.cleaned_to
        )

    def lower(self, log: CheckpointedLog) -> None:
        """Lowers the checkpoints before flushed records are truncated, or others are written below an old log start,
        which would hide them.

        This lowers the recovery points of all logs to their high watermarks: when a broker fails, thousands of logs are
        truncated at once, and only an unclean election truncates one below its high watermark. The next checkpoint
        raises them again. Blocks.

        :raises OSError: the disk failed.
        """
        if not self.files.are_past(log.name, log.recovery_point, log.start.offset):
            return
        self.high_watermarks.note(self._logs.values())
        offsets = self.offsets()
        lowered = {
            name: min(recovery_point, offsets.high_watermarks[name])
            for name, recovery_point in offsets.recovery_points.items()
        }
        self.files.write(replace(offsets, recovery_points=lowered), self.files.generation)


class _NotedOffsets:
    """The offsets of each log as of its last visit."""

    def __init__(self) -> None:
        self._recovery_points: dict[TopicPartition, Offset] = {}
        self._log_starts: dict[TopicPartition, Offset] = {}
        self._high_watermarks: dict[TopicPartition, Offset] = {}
        self._cleaned: dict[TopicPartition, Offset] = {}
        self._facts: dict[TopicPartition, LogFacts] = {}
        self._copy: CheckpointedOffsets | None = None  # None: something has changed since it was made

    def note(self, log: CheckpointedLog, recovery_point: Offset, high_watermark: Offset, cleaned_to: Offset) -> None:
        name = log.name
        facts = log.facts()
        if (
            self._high_watermarks.get(name) == high_watermark
            and self._recovery_points[name] == recovery_point
            and self._log_starts[name] == log.start.offset
            and self._cleaned.get(name, 0) == cleaned_to
            and self._facts[name] == facts
        ):
            return
        self._copy = None
        self._recovery_points[name] = recovery_point
        self._log_starts[name] = log.start.offset
        self._high_watermarks[name] = high_watermark
        self._facts[name] = facts
        if cleaned_to:
            self._cleaned[name] = cleaned_to
        else:
            self._cleaned.pop(name, None)

    def forget(self, name: TopicPartition) -> None:
        self._copy = None
        for column in (self._recovery_points, self._log_starts, self._high_watermarks, self._cleaned):
            column.pop(name, None)
        self._facts.pop(name, None)

    def offsets(self, high_watermarks: dict[TopicPartition, Offset]) -> CheckpointedOffsets:
        """Returns a copy for another thread; the same one while nothing changes.

        `high_watermarks` has those of logs that are gone too.
        """
        if self._copy is None or len(self._copy.high_watermarks) != len(high_watermarks):
            self._copy = CheckpointedOffsets(
                recovery_points=dict(self._recovery_points),
                log_starts=dict(self._log_starts),
                high_watermarks=high_watermarks | self._high_watermarks,
                cleaned=dict(self._cleaned),
                facts=dict(self._facts),
            )
        return self._copy
