"""The log directories of a broker (KIP-112, KIP-113). Each has a `LogManager` of its own; this chooses among them.

    from       to        when
    -          working   the start has loaded its logs
    -          failed    the start cannot read it. Nobody knows which logs it has (`replication/absent_replicas.py`)
    working    failed    its disk fails a probe. All its logs fail (rule 27), and it gets no new ones

A directory stays failed until the next start. The only directory of a broker is not probed: its logs fail one by one.
"""

import asyncio
import logging
import os
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Final, NamedTuple
from uuid import UUID

from ....base.background import keep_running, start_task
from ....proto.controller_pb2 import BrokerDisk
from ....proto.errors import ErrorCode, KafkaStorageError
from ....proto.identifiers import BrokerEpoch, TopicId, TopicIdPartition, TopicPartition
from ....transport.cancellation import end_tasks
from ..checkpoints.high_watermarks import HighWatermarkOf
from ..errors import DiskFullError
from ..folder.manager import LogManager
from ..folder.set_aside import SetAsideReason
from ..folder.short_logs import ShortLog
from ..formats.folder_names import is_partition_folder
from ..log_config import LogConfig
from ..log_table import FinishedBelow, LimitsOf, OnEvent, PassedBelow
from ..partition_log import PartitionLog
from ..storage.disk_gauge import DiskGauge
from ..storage.log_events import LogEvent, LogFailed
from ..upkeep.compaction.cleaner_config import LogCleanerConfig
from .all_logs import AllLogs, AllSetAside
from .claims import FolderClaims
from .log_mover import LogMover
from .probe import DiskProbe

logger = logging.getLogger(__name__)

_PREFERENCES_MAX: Final = 100_000
_PROBE_SECONDS: Final = 5.0


class Directory(NamedTuple):
    """An entry of `log.dirs`. It has no manager if it has failed."""

    path: str  # absolute
    manager: LogManager | None

    def space(self) -> tuple[int, int]:
        """Returns the size of its disk, and the free space, in bytes; -1 if unknown."""
        return (-1, -1) if self.manager is None else self.manager.disk_space()


class LogDirs:
    """Create it with `open_log_dirs`. It lives on the event loop. Methods without a docstring are `LogManager`'s."""

    def __init__(
        self,
        managers: Sequence[LogManager],
        claims: FolderClaims | None = None,
        outdated: Iterable[TopicIdPartition] = (),
    ) -> None:
        """Combines the managers of a broker's directories.

        Without `claims`, the managers have marked their folders themselves, and none is missing.
        """
        self.managers: Final = tuple(managers)
        self._claims = claims
        self._paths = [
            os.path.abspath(folder) for folder in (claims.folders if claims else (m.folder for m in managers))
        ]
        self.has_several: Final = len(self._paths) > 1
        self.logs: Final = AllLogs(self.managers)
        self.set_aside_folders: Final = AllSetAside(self.managers)
        self.mover: Final = LogMover(self.managers, self._suspect)
        self.rebuilt: Final = managers[0].rebuilt  # all have the same
        self.disk_calls: Final = managers[0].disk_calls
        self.is_for_tests: Final = managers[0].is_for_tests
        self.outdated: Final = frozenset(outdated)
        """The logs whose successors may be in a missing directory (`replaced_logs.py`)."""
        self._failure_listeners: list[Callable[[str], None]] = []
        self._failed_at_start = {os.path.abspath(path): why for path, why in claims.failures.items()} if claims else {}
        self._preferred: dict[TopicPartition, LogManager] = {}
        self._probes = {manager: DiskProbe(manager) for manager in managers} if self.has_several else {}
        self._tasks: list[asyncio.Task[None]] = []
        # A new directory has no markers, and needs none. One that has logs all the same has lost its identity.
        used = [manager for manager in managers if len(manager.logs) or not manager.is_new] or managers
        is_known = not self.has_several or not any(manager.is_new for manager in used)
        self.previous_broker_epoch: Final = (
            _common([manager.previous_broker_epoch for manager in used]) if is_known else None
        )
        """See `LogManager`. A stop is clean only if all directories agree, because one that was away has an older
        marker (rule 19).
        """
        # A process may be killed when it has closed some of them.
        marked = _common([manager.marked_broker_epoch for manager in used]) if is_known else None
        self.killed_broker_epoch: Final = marked if self.previous_broker_epoch is None else None
        self.may_have_lost_power: Final = any(manager.may_have_lost_power for manager in used)

    # -- identity

    @property
    def log_dir_id(self) -> UUID:
        """A different id tells the controllers that all disks were replaced."""
        return self.managers[0].log_dir_id if self._claims is None else self._claims.log_dir_id

    @property
    def cluster_id(self) -> str | None:
        return self.managers[0].cluster_id if self._claims is None else self._claims.cluster_id

    def set_cluster_id(self, cluster_id: str) -> None:
        """Marks the directories.

        :raises LogDirectoryError, OSError: see `FolderClaims.mark`.
        """
        if self._claims is not None:
            self._claims.mark(cluster_id, lambda path, error: self._fail(self._manager_at(path), str(error)))

    async def note_registered(self, broker_epoch: BrokerEpoch) -> None:
        for manager in self.working:
            await manager.note_registered(broker_epoch)

    # -- the directories

    def add_failure_listener(self, on_failure: Callable[[str], None]) -> None:
        """Calls `on_failure` with the path of each directory that fails, before its logs report that."""
        self._failure_listeners.append(on_failure)

    @property
    def working(self) -> list[LogManager]:
        """The managers of the directories that have not failed."""
        return [manager for manager in self.managers if manager.failure is None]

    @property
    def directories(self) -> list[Directory]:
        """All, in the order of `log.dirs`."""
        working = {manager.folder: manager for manager in self.working}
        return [Directory(path, working.get(path)) for path in self._paths]

    @property
    def failures(self) -> dict[str, str]:
        """Why directories have failed, by their paths."""
        return self._failed_at_start | {
            manager.folder: manager.failure for manager in self.managers if manager.failure is not None
        }

    @property
    def gauges(self) -> list[DiskGauge]:
        """Those of the working directories."""
        return [manager.disk.gauge for manager in self.working]

    @property
    def missing(self) -> list[str]:
        """The paths of the directories that may have logs, and whose logs were not loaded (see `claims.py`)."""
        return sorted({*self._claims.missing.values(), *self._claims.failures}) if self._claims is not None else []

    @property
    def has_failed_at_start(self) -> bool:
        """True if the start could not read a directory, so that nobody knows which logs it has."""
        return bool(self._failed_at_start)

    def forget_missing(self) -> None:
        """Forgets the missing directories.

        Call this when no replica waits for one. Failed ones are still remembered.
        """
        claims = self._claims
        if claims is not None and claims.missing and not self._failed_at_start and claims.cluster_id is not None:
            logger.info("missing_log_directories_forgotten folders=%s", ",".join(self.missing))
            claims.missing.clear()
            try:
                self.set_cluster_id(claims.cluster_id)
            except OSError as error:  # the next start does it
                logger.warning("log_directory_not_marked error=%s", error)

    def measure(self) -> None:
        """Measures the free space of each working disk. Call this about every half second."""
        for manager in self.working:
            manager.disk.measure(manager.logs.values())

    def disk_report(self, broker_id: int) -> BrokerDisk | None:
        """Returns what the controllers are told: the state of the fullest disk."""
        gauges = sorted(self.gauges, key=lambda gauge: (-gauge.state, not gauge.is_crowded, gauge.free_bytes))
        report = gauges[0].report(broker_id) if gauges else None
        if report is not None:
            report.crowded = any(gauge.is_crowded for gauge in gauges)
        return report

    def _manager_at(self, path: str) -> LogManager:
        return next(manager for manager in self.managers if manager.folder == os.path.abspath(path))

    # -- the logs

    def create(self, topic: str, topic_id: TopicId, partition: int, config: LogConfig) -> PartitionLog:
        """Returns the log of this partition. If there is none, creates one in the directory that was asked for, or else
        in the one with the fewest logs among those that have space.

        :raises KafkaStorageError: no disk takes it, or no topic can have this name.
        """
        key = TopicIdPartition(topic_id, partition)
        name = TopicPartition(topic, partition)
        if key in self.logs and self.logs[key].topic_partition == name:
            return self.logs.manager_of(key).create(topic, topic_id, partition, config)
        if not is_partition_folder(str(name)):
            raise KafkaStorageError(f"{str(name)!r} is no name for a partition's folder")
        for manager in self.managers:
            manager.make_way(key, name)
        preferred = self._preferred.pop(name, None)
        failure = KafkaStorageError(f"{name}: all log directories have failed")
        for manager in sorted(
            self.working, key=lambda candidate: _burden(candidate, is_preferred=candidate is preferred)
        ):
            for other in self.managers:  # what the start has found missing there concerns the new log
                if other is not manager and name in other.short_logs:
                    manager.short_logs[name] = other.short_logs.pop(name)
            try:
                return manager.create(topic, topic_id, partition, config)
            except KafkaStorageError as error:
                failure = error
                if isinstance(error, DiskFullError):
                    manager.disk.gauge.ran_out(manager.clock.monotonic_ms())
                else:
                    self._suspect(manager)
        raise failure

    def is_name_in_use(self, name: TopicPartition) -> bool:
        """Returns True if `create` would hold up the event loop, until the checkpoints have forgotten a removed log
        with this name. To avoid that, wait for `checkpoint` and ask again.
        """
        is_free = self.logs.key_of(name) is None
        return is_free and any(manager.checkpointer.is_name_in_use(name) for manager in self.working)

    async def checkpoint(self) -> None:
        """Returns when each working directory has tried to write its checkpoints, which a new log waits for."""
        for manager in self.working:
            number = self.disk_calls.begin(manager.checkpointer.files.replaced_count)
            try:
                await manager.checkpoint()
            finally:
                self.disk_calls.end(number)

    async def checkpoint_of(self, log: PartitionLog) -> None:
        """Returns when the directory of this log has tried to write its checkpoints."""
        for manager in self.managers:
            if manager.disk.gauge is log.disk:
                await manager.checkpoint()
                break

    def take_short_log(self, log: PartitionLog) -> ShortLog | None:
        """Returns what the start has found wrong with this log, or with the one whose place it takes.

        Returns that once.
        """
        key = TopicIdPartition(log.topic_id, log.topic_partition.partition)
        return self.logs.manager_of(key).short_logs.pop(log.topic_partition, None)

    def restore_topic_id(self, name: TopicPartition, topic_id: TopicId, *, epochs_fit: bool = False) -> None:
        key = self.logs.key_of(name)
        if key is not None and key._replace(topic_id=topic_id) not in self.logs:
            self.logs.manager_of(key).restore_topic_id(name, topic_id, epochs_fit=epochs_fit)

    def delete(self, key: TopicIdPartition) -> None:
        self.logs.manager_of(key).delete(key)

    def is_being_deleted(self, key: TopicIdPartition) -> bool:
        return self.logs.manager_of(key).is_being_deleted(key)

    def set_aside(self, key: TopicIdPartition, reason: SetAsideReason = SetAsideReason.STRAY) -> None:
        self.logs.manager_of(key).set_aside(key, reason)

    def move(self, name: TopicPartition, path: str) -> ErrorCode:
        """Begins to move a log to the directory at `path`; its own one cancels a move. If there is no such log, the
        answer is REPLICA_NOT_AVAILABLE, and one that is created before the broker stops is created there (KIP-113).
        """
        directory = next(
            (directory for directory in self.directories if directory.path == os.path.normpath(path)), None
        )
        if directory is None:
            return ErrorCode.LOG_DIR_NOT_FOUND
        if directory.manager is None:
            return ErrorCode.KAFKA_STORAGE_ERROR
        if (key := self.logs.key_of(name)) is not None:
            return self.mover.move(key, self.logs.manager_of(key), directory.manager)
        if self.has_several and len(name.topic) < 250:
            self._preferred[name] = directory.manager
            if len(self._preferred) > _PREFERENCES_MAX:
                del self._preferred[next(iter(self._preferred))]
        return ErrorCode.REPLICA_NOT_AVAILABLE

    # -- background

    def start(
        self,
        high_watermark_of: HighWatermarkOf | None = None,
        *,
        limits_of: LimitsOf | None = None,
        on_event: OnEvent | None = None,
        passed_below: PassedBelow | None = None,
        finished_below: FinishedBelow | None = None,
        on_fatal: Callable[[Exception], None] | None = None,
    ) -> None:
        def report(key: TopicIdPartition, event: LogEvent) -> None:
            if isinstance(event, LogFailed):
                self._suspect(self.logs.manager_of(key))
            if on_event is not None:
                on_event(key, event)

        for manager in self.working:
            manager.start(
                high_watermark_of,
                limits_of=limits_of,
                on_event=report,
                passed_below=passed_below,
                finished_below=finished_below,
                on_fatal=on_fatal,
            )
        if self.has_several:
            self._tasks = [keep_running(partial(self._watch, manager), name="disk-probe") for manager in self.working]
            # If a move ends half-way, only the recovery at the next start can tell which copy of the log is valid.
            self._tasks.append(start_task(self.mover.run(), name="log-mover", on_fatal=on_fatal))

    async def _watch(self, manager: LogManager) -> None:
        while manager.failure is None:
            reason = await self._probes[manager].next_failure(_PROBE_SECONDS)
            claims = self._claims
            if reason is not None:
                self._fail(manager, reason)
            elif claims is not None and claims.cluster_id is not None and not claims.is_marked:
                self.set_cluster_id(claims.cluster_id)
        await manager.stop_work()

    def _suspect(self, manager: LogManager) -> None:
        if self.has_several:
            self._probes[manager].hurry()

    def _fail(self, manager: LogManager, reason: str) -> None:
        for other in self.managers:  # the failed disk may keep a marker that calls its logs complete
            other.run_marker.revoke()
        manager.fail(reason)
        for tell in self._failure_listeners:
            tell(manager.folder)

    def reconfigure(self, cleaner: LogCleanerConfig, producer_id_expiration_ms: int) -> None:
        for manager in self.managers:
            manager.reconfigure(cleaner, producer_id_expiration_ms)

    def allow_producer_expiry(self) -> None:
        for manager in self.managers:
            manager.allow_producer_expiry()

    @property
    def producer_id_expiration_ms(self) -> int:
        return self.managers[0].producer_id_expiration_ms

    def hurry_deletion(self, is_urgent: bool) -> None:
        for manager in self.managers:
            manager.hurry_deletion(is_urgent)

    def delete_segments_soon(self) -> None:
        for manager in self.working:
            manager.delete_segments_soon()

    async def delete_segments(self) -> int:
        return sum([await manager.delete_segments() for manager in self.working])

    # -- stop

    async def shutdown(self, *, clean: bool = True, broker_epoch: BrokerEpoch | None = None) -> bool:
        """Returns True if every directory that was loaded has got the marker of a clean stop."""
        await end_tasks(*self._tasks)
        return all([await manager.shutdown(clean=clean, broker_epoch=broker_epoch) for manager in self.managers])

    async def shutdown_unused(self) -> None:
        """Shuts down for a broker that has not registered: each directory keeps the markers that it had."""
        await end_tasks(*self._tasks)
        for manager in self.managers:
            await manager.shutdown(clean=manager.was_clean)


def _common(epochs: Sequence[BrokerEpoch | None]) -> BrokerEpoch | None:
    return epochs[0] if len(set(epochs)) == 1 else None


def _burden(manager: LogManager, *, is_preferred: bool) -> tuple[bool, bool, bool, int]:
    gauge = manager.disk.gauge
    return gauge.is_full, not is_preferred, gauge.is_crowded, len(manager.logs)
