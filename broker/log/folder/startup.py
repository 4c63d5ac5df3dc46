"""Loads and recovers the logs of one directory, and checks them against its checkpoints."""

import logging
import resource
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Executor, ThreadPoolExecutor, wait
from dataclasses import replace
from functools import partial
from typing import Final

from ....base.clock import Clock
from ....node.process.file_system import FileSystem, is_out_of_space
from ....node.process.folder_owner import META_PROPERTIES
from ....proto.identifiers import Offset, TopicId, TopicIdPartition, TopicPartition
from ..checkpoints.checkpointer import Checkpointer
from ..checkpoints.last_run import LastRun
from ..checkpoints.offset_checkpoints import CheckpointedOffsets
from ..directory_parts import DirectoryParts
from ..formats.text_files import (
    PARTITION_METADATA,
    restore_topic_id,
)
from ..log_config import LogConfig
from ..log_table import LogTable
from ..partition_log import PartitionLog
from ..recovery.loader import LogPlace
from ..recovery.log_files import placeholder_id
from ..recovery.open_log import load_log
from ..segments.descriptor_pool import DescriptorPool
from ..storage.rebuilt_files import RebuiltFiles
from ..storage.run_marker import MarkedRun
from .claim import FolderClaim
from .config import LogManagerConfig
from .copied_folders import sort_out_folders
from .folder_scan import FoundLog, partition_folders, scan_folders
from .other_folders import FolderView, follow_moved_logs
from .short_logs import ShortLog, certain_end_offset, find_short_logs, take_shortage
from .truncated_tails import set_aside_tail

logger = logging.getLogger(__name__)

_LOGS_AT_ONCE: Final = 50
"""After loading this many logs, a start decides again whether it needs threads."""
_BLOCKS_PER_PAGE: Final = 8
_SLOW_DISK_FACTOR: Final = 3
"""Threads pay off if loading takes this many times as long as the processor works for it."""

type OnProgress = Callable[[int, int], None]
"""Called with the number of loaded logs, and the number of all logs."""

PROGRESS_MS: Final = 5_000
"""A start that takes longer reports its progress at this interval."""


class Startup:
    """One start of one directory. After `load`, its public attributes say what it has found."""

    def __init__(
        self,
        claim: FolderClaim,
        logs: LogTable,
        checkpointer: Checkpointer,
        parts: DirectoryParts,
        *,
        config: LogManagerConfig,
        clock: Clock,
        file_system: FileSystem,
        pool: DescriptorPool,
        rebuilt: RebuiltFiles,
        was_clean: bool,
    ) -> None:
        self._claim = claim
        self._folder = claim.folder
        self._logs = logs
        self._checkpointer = checkpointer
        self._parts = parts
        self._config = config
        self._clock = clock
        self._file_system = file_system
        self._pool = pool
        self._rebuilt = rebuilt
        self._was_clean = was_clean
        self.removable: list[str] = []  # the folders of deleted logs
        self.future_folders: dict[TopicIdPartition, str] = {}  # see `LogManager`, also for the next two
        self.short_logs: dict[TopicPartition, ShortLog] = {}
        self.was_wiped = False
        self.outvoted_ids: dict[TopicPartition, TopicId] = {}  # what `partition.metadata` had in place of the right id
        self.may_lack_records = False  # then the last stop counts as unclean

    def load(
        self,
        log_config_of: Callable[[str], LogConfig],
        on_progress: OnProgress | None,
        marked: MarkedRun,
        others: Sequence[FolderView],
    ) -> None:
        """Fills the table. Blocks.

        :raises OSError: the disk failed.
        """
        if self._claim.was_damaged:
            self._rebuilt.note(None, f"{self._folder}/{META_PROPERTIES} is damaged or missing", "its copy")
        files = self._checkpointer.files
        known = own = files.read(clean=self._was_clean)
        if others:
            known = follow_moved_logs(own, partition_folders(self._file_system, self._folder), others)
        self._logs.high_watermarks.noted.update(known.high_watermarks)
        ids = {name: facts.topic_id for name, facts in known.facts.items()}
        found_logs, self.removable, self.future_folders = scan_folders(self._file_system, self._folder, ids)
        began_ms = self._clock.monotonic_ms()
        now_ms = self._clock.wall_ms()
        of_all = LastRun(
            self._was_clean,
            kept_power=marked.kept_power,
            committed=None if files.is_checked_lost else Offset(0),
            synced_acks=marked.broker_epoch is not None and not marked.may_be_unsynced,
            sync_may_have_failed=marked.is_missing and not self._was_clean,
        )
        checkpoints = (*(other.known for other in others), known)
        topics = {facts.topic_id: name.topic for checkpoint in checkpoints for name, facts in checkpoint.facts.items()}
        found_logs, lost = sort_out_folders(self._file_system, found_logs, known, topics)
        if self._was_clean:  # a folder that the checkpoints do not know was no replica
            lost = {name: reason for name, reason in lost.items() if name in known.recovery_points}

        def load(found_log: FoundLog) -> PartitionLog:
            name = found_log.topic_partition
            log = load_log(
                self._file_system,
                self._pool,
                LogPlace(name, found_log.topic_id, found_log.directory),
                log_config_of(name.topic),
                known.last_run(name, found_log.topic_id, of_all),
                now_ms=now_ms,
                rebuilt=self._rebuilt,
                set_aside=partial(
                    set_aside_tail, self._file_system, self._folder, now_ms, self._config.set_aside_bytes_max
                ),
                files=found_log.files,
            )
            if found_log.topic_id not in (found_log.files.written_id, placeholder_id(name.topic)):
                self._replace_written_id(found_log)
            return log

        with ThreadPoolExecutor(self._config.recovery_threads, "log-recovery") as executor:
            reported_ms = began_ms
            number = 0
            for log in _loaded(load, found_logs, executor, self._clock, is_clean=self._was_clean):
                if log is not None:
                    self._logs.add(log)
                    self._checkpointer.add(log.checkpointed)
                    log.join_directory(self._parts)
                    number += 1
                if self._clock.monotonic_ms() - reported_ms >= PROGRESS_MS:
                    reported_ms = self._clock.monotonic_ms()
                    logger.info("logs_loading folder=%s logs=%d of=%d", self._folder, number, len(found_logs))
                    if on_progress is not None:
                        on_progress(number, len(found_logs))
        self._take_cleaned(known)
        self._check_nothing_is_missing(known, lost)
        if known.facts.keys() - own.facts.keys():  # before the directories that had these logs forget them
            self._checkpoint_findings(known)
        logger.info(
            "logs_loaded folder=%s logs=%d clean=%s took_ms=%d",
            self._folder,
            len(self._logs),
            self._was_clean,
            self._clock.monotonic_ms() - began_ms,
        )

    def _replace_written_id(self, found_log: FoundLog) -> None:
        if found_log.files.written_id is not None:
            self.outvoted_ids[found_log.topic_partition] = found_log.files.written_id
        try:
            restore_topic_id(self._file_system, found_log.directory, found_log.topic_id)
        except OSError as error:  # the scrub or the next start writes it
            if not is_out_of_space(error):
                raise
        damage = f"{found_log.directory}/{PARTITION_METADATA} is damaged or missing"
        self._rebuilt.note(found_log.topic_partition, damage, "the other files")

    def _take_cleaned(self, known: CheckpointedOffsets) -> None:
        """Restores the progress of compaction. It begins again if the log may be an older copy: otherwise it would
        remove tombstones, and never look at the records that they delete (rule 41).
        """
        is_void = False
        for name, cleaned_to in known.cleaned.items():
            key = self._logs.key_of(name)
            if key is None:
                continue
            log = self._logs[key]
            is_shorter = log.log_end_offset < max(cleaned_to, known.recovery_points.get(name, 0))
            may_be_older = is_shorter or log.state.cleaned_by < cleaned_to or log.state.is_in_doubt
            if not may_be_older and known.is_about(name, log.topic_id):
                log.compaction.advance_to(cleaned_to)
            is_void = is_void or not log.compaction.cleaned_to
        if is_void:  # before the log grows past that offset again, with records that were never compacted
            self._checkpointer.files.forget_cleaned()

    def _check_nothing_is_missing(self, known: CheckpointedOffsets, set_aside: dict[TopicPartition, str]) -> None:
        """Checks what a marker promises: that the logs are as the checkpoints say, and that recovery did not truncate
        them (rule 19).

        If that is not so, the last stop counts as unclean. Then the controller removes this broker from every ISR, and
        elects it only after it has compared the logs.
        """
        self.short_logs = find_short_logs(self._logs, known, set_aside, clean=self._was_clean)
        self.was_wiped = self._was_clean and not self._checkpointer.files.has_any_file  # `rm *` leaves the markers
        # A clean stop notes every log, so any other has come from a disk whose checkpoint is gone.
        has_unlisted_logs = (
            self._was_clean
            and bool(self._claim.properties.siblings)
            and any(log.size_bytes and log.topic_partition not in known.recovery_points for log in self._logs.values())
        )
        self.may_lack_records = bool(self.short_logs or self.was_wiped or has_unlisted_logs)
        noted = self._logs.high_watermarks.noted
        for log in self._logs.values():
            take_shortage(log, self.short_logs)
            name = log.topic_partition
            if not known.is_about(name, log.topic_id):
                del noted[name]
            elif name in noted:
                # Or the records that take the place of missing ones would pass for committed.
                noted[name] = min(noted[name], certain_end_offset(log, known))
        if self.short_logs or any(log.damage for log in self._logs.values()):
            self._checkpoint_findings(known)

    def _checkpoint_findings(self, known: CheckpointedOffsets) -> None:
        """Writes the checkpoints, which must not promise more than the logs hold now.

        They go on naming the logs that are gone.
        """
        offsets = self._checkpointer.offsets()
        gone = [name for name in self.short_logs if name in known.facts and self._logs.key_of(name) is None]
        nothing = dict.fromkeys(gone, Offset(0))
        offsets = replace(
            offsets,
            recovery_points={**offsets.recovery_points, **nothing},
            log_starts={**offsets.log_starts, **nothing},
            facts={**offsets.facts, **{name: known.facts[name] for name in gone}},
        )
        try:
            self._checkpointer.files.write(offsets, self._checkpointer.files.generation)
        except OSError as error:
            if not is_out_of_space(error):
                raise


def _loaded(
    load: Callable[[FoundLog], PartitionLog],
    found_logs: list[FoundLog],
    executor: Executor,
    clock: Clock,
    *,
    is_clean: bool,
) -> Iterator[PartitionLog | None]:
    """Loads the logs, in their order. Yields None every few seconds while one is recovered, which can take minutes.

    Threads help to wait for a disk. Without that wait they only hand Python's lock to each other at every system call,
    which takes several times as long. So after a clean stop, they are used only while the files come from a slow disk.
    """
    if not is_clean:
        try:
            for recovery in [executor.submit(load, found_log) for found_log in found_logs]:
                while wait([recovery], PROGRESS_MS / 1000).not_done:
                    yield None
                yield recovery.result()
        finally:
            executor.shutdown(cancel_futures=True)  # after a failure, the other logs are not needed
        return
    waits_for_disk = False
    for first in range(0, len(found_logs), _LOGS_AT_ONCE):
        logs = found_logs[first : first + _LOGS_AT_ONCE]
        blocks_before = _blocks_read()
        began_ms = clock.monotonic_ms()
        worked_before_s = time.thread_time()
        yield from executor.map(load, logs) if waits_for_disk else map(load, logs)
        is_slow = clock.monotonic_ms() - began_ms > _SLOW_DISK_FACTOR * 1000 * (time.thread_time() - worked_before_s)
        waits_for_disk = is_slow and _blocks_read() - blocks_before >= _BLOCKS_PER_PAGE * len(logs)


def _blocks_read() -> int:
    return resource.getrusage(resource.RUSAGE_SELF).ru_inblock
