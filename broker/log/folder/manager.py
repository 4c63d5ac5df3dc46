"""All logs in one log directory: the folder, its lock and owner, and the background work.

A start first makes sure that the folder is this broker's (claim.py). Then it reads and removes two markers: that of a
clean stop, and that of the last run. It recovers every log, and restores the marker of the run if nothing is missing. A
clean stop closes every log, writes the checkpoints, and writes its marker last. So wherever either is interrupted, the
next start finds a marker only if the data that it describes is there.
"""

import asyncio
import errno
import logging
import os
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final
from uuid import UUID, uuid4

from ....base.clock import Clock
from ....node.process.file_system import FileSystem, RealFileSystem, is_out_of_space
from ....proto.errors import KafkaStorageError
from ....proto.identifiers import BrokerEpoch, BrokerId, TopicId, TopicIdPartition, TopicPartition
from ..checkpoints.checkpointer import Checkpointer
from ..checkpoints.high_watermarks import HighWatermarkOf
from ..directory_parts import DirectoryParts
from ..errors import DirectoryFailedError, DiskFullError
from ..formats.folder_names import deleted_name, is_partition_folder, stray_name
from ..formats.text_files import (
    read_clean_shutdown,
    remove_clean_shutdown,
    write_clean_shutdown,
)
from ..log_config import UNKNOWN_CONFIG, LogConfig
from ..log_table import FinishedBelow, LimitsOf, LogTable, OnEvent, PassedBelow
from ..partition_log import PartitionLog
from ..recovery.loader import LogPlace
from ..recovery.log_files import placeholder_id
from ..recovery.open_log import create_log
from ..storage.disk_calls import DiskThreads
from ..storage.disk_gauge import DiskGauge
from ..storage.log_events import LogEvent, LogEvents, LogFailed
from ..storage.run_marker import MarkedRun, RunMarker
from ..syncer import Syncer
from ..upkeep.compaction.cleaner_config import LogCleanerConfig
from ..upkeep.compaction.log_cleaner import LogCleaner
from ..upkeep.log_repair import LogRepair
from ..upkeep.topic_id import adopt_topic_id
from .claim import FolderClaim
from .config import LogManagerConfig
from .disk_watch import DiskWatch
from .folder_scan import may_be_log
from .housekeeping import LogHousekeeping
from .log_folders import exchange_folder, relocate, rename_folder
from .other_folders import FolderView
from .scrubber import LogScrubber
from .set_aside import SetAside, SetAsideFolders, SetAsideReason
from .shared_parts import SharedParts
from .short_logs import ShortLog, take_shortage
from .startup import OnProgress, Startup

logger = logging.getLogger(__name__)


class LogManager:
    """Create it with `open`. All methods must be called from one thread: the event loop's, once there is one."""

    def __init__(
        self,
        claim: FolderClaim,
        clock: Clock,
        config: LogManagerConfig,
        file_system: FileSystem,
        run_marker: RunMarker,
        previous_broker_epoch: BrokerEpoch | None,
        killed_broker_epoch: BrokerEpoch | None,
        shared: SharedParts,
    ) -> None:
        self.claim: Final = claim
        self.is_new: Final = claim.is_new
        """True if the folder had no `meta.properties` at the start."""
        self.was_wiped = False
        """True if the start has found the marker of a clean stop, and no checkpoints."""
        self.failure: str | None = None
        """Why the folder can no longer be used; see `fail`."""
        self.future_folders: dict[TopicIdPartition, str] = {}
        """What the start has found of moves into this folder."""
        self._folder = folder = claim.folder
        self.clock: Final = clock
        self._config = config
        self.file_system: Final = file_system
        self._pool = shared.pool
        self.disk_calls: Final = shared.disk_calls
        self.syncer: Final = Syncer(DiskThreads(file_system, shared.disk_calls))
        self._events = LogEvents()
        self.checkpointer: Final = Checkpointer(self._events, file_system, folder, shared.rebuilt, clock)
        self.logs: Final = LogTable(self.checkpointer.high_watermarks)
        self._undeleted: set[TopicIdPartition] = set()  # logs to delete whose folders could not be renamed
        self._outvoted_ids: dict[TopicPartition, TopicId] = {}  # what the start has found in `partition.metadata`
        self.rebuilt: Final = shared.rebuilt
        self.short_logs: dict[TopicPartition, ShortLog] = {}
        """What the start has found, until the replica of that name has been told."""
        self.disk = DiskWatch(DiskGauge(config.reserved_bytes), file_system, folder, clock)
        self.set_aside_folders = SetAsideFolders(file_system, folder, clock, self.disk, config.set_aside_bytes_max)
        self._parts = DirectoryParts(self.disk.gauge, self.syncer, self._events, self.checkpointer, run_marker)
        self._housekeeping = LogHousekeeping(
            self.logs,
            self._events,
            self.checkpointer,
            config,
            clock,
            file_system,
            self._delete_undeleted,
            self.disk.gauge,
            claim.restore,
        )
        self.cleaner = LogCleaner(
            self.logs, config.cleaner, clock, file_system, self._housekeeping.remove_later, shared.compaction
        )
        self.scrubber = LogScrubber(self.logs, config, clock, file_system, folder)
        self.run_marker = run_marker
        """Shows after a kill that no log has lost data, unless one had failed."""
        self.previous_broker_epoch = previous_broker_epoch
        """The broker epoch at the last clean stop; None if the last stop was not clean (KIP-966)."""
        self.clean_stop_epoch: Final = previous_broker_epoch
        """The same, but it stays if the start finds that logs are short."""
        self.killed_broker_epoch = killed_broker_epoch
        """The broker epoch of the last process if it did not stop cleanly, but no acknowledged record is missing: the
        machine has kept running, or the process had synced all that it acknowledged.
        """
        self.marked_broker_epoch: BrokerEpoch | None = None
        """The same, but also if that process has stopped cleanly."""
        self.may_have_lost_power = False
        """True if the last process did not stop cleanly, and nothing shows that the machine has kept running."""

    @classmethod
    def open(
        cls,
        log_dir: Path | str,
        *,
        node_id: BrokerId,
        clock: Clock,
        cluster_id: str | None = None,
        claim: FolderClaim | None = None,
        config: LogManagerConfig | None = None,
        log_config_of: Callable[[str], LogConfig] | None = None,
        file_system: FileSystem | None = None,
        on_progress: OnProgress | None = None,
        shared: SharedParts | None = None,
        others: Sequence[FolderView] = (),
    ) -> LogManager:
        """Locks the folder and recovers every log in it. Blocks until that is done.

        A caller that already has a `claim` to the folder passes it; a new folder is then marked by `set_cluster_id`.
        `log_config_of` returns the configuration of a topic by name, if it is known already. Otherwise nothing in a log
        is deleted or compacted until `create` or `update_config` provides it. `on_progress` is called every few
        seconds. `others` are the broker's other log directories.

        :raises LogDirectoryError: the folder is in use, belongs to another node or cluster, or cannot be read.
        """
        file_system = file_system or RealFileSystem()
        folder = str(log_dir)
        config = config or LogManagerConfig()
        is_claimed = claim is not None
        claim = claim or FolderClaim(file_system, folder, node_id)
        try:
            if cluster_id is not None:
                claim.check_cluster(cluster_id)
            claim.take()
            if not is_claimed:
                claim.mark(cluster_id)
            claim.repair()
            previous_broker_epoch = read_clean_shutdown(file_system, folder)
            run_marker = RunMarker(file_system, folder)
            marked = run_marker.read()
            # There is no marker while recovery truncates the logs. If it is killed, the next start must not trust them.
            run_marker.take(is_synced=previous_broker_epoch is not None or not marked.may_be_unsynced)
            remove_clean_shutdown(file_system, folder)  # this syncs the removal of both
            marked_epoch = marked.broker_epoch
            killed_broker_epoch = marked_epoch if previous_broker_epoch is None else None
            manager = cls(
                claim,
                clock,
                config,
                file_system,
                run_marker,
                previous_broker_epoch,
                killed_broker_epoch,
                shared or SharedParts.of(config),
            )
            manager._load(log_config_of or (lambda _: UNKNOWN_CONFIG), on_progress, marked, others)
            manager.may_have_lost_power = not manager.was_clean and not marked.kept_power
            if marked_epoch is not None and (manager.was_clean or manager.killed_broker_epoch is not None):
                run_marker.write(marked_epoch)
                manager.marked_broker_epoch = marked_epoch
        except BaseException as error:
            claim.release()
            if isinstance(error, OSError):
                raise DirectoryFailedError(f"cannot read the log directory {folder}: {error}") from error
            raise
        return manager

    # -- identity

    @property
    def log_dir_id(self) -> UUID:
        """Created once for the folder. A different id tells the controller that the disk was replaced."""
        return self.claim.properties.directory_id

    @property
    def cluster_id(self) -> str | None:
        """None until `set_cluster_id`."""
        return self.claim.properties.cluster_id

    @property
    def is_for_tests(self) -> bool:
        """True in a test cluster."""
        return self.claim.properties.is_for_tests

    @property
    def was_clean(self) -> bool:
        """True if the last stop was a clean one."""
        return self.previous_broker_epoch is not None

    def distrust(self) -> None:
        """Makes the last stop count as unclean, also at the next start. Call it before the broker registers."""
        self.previous_broker_epoch = self.killed_broker_epoch = self.marked_broker_epoch = None
        self.run_marker.remove()

    def set_cluster_id(self, cluster_id: str) -> None:
        """Binds the folder to its cluster at the first contact.

        :raises LogDirectoryError: it belongs to another.
        """
        self.claim.mark(cluster_id)

    async def note_registered(self, broker_epoch: BrokerEpoch) -> None:
        """Notes that this process writes under this epoch from now on. If that fails, the only consequence is that the
        logs are trusted less at the next start.
        """
        await asyncio.to_thread(self.run_marker.write, broker_epoch)

    # -- the folder

    @property
    def folder(self) -> str:
        """The absolute path of the data folder."""
        return os.path.abspath(self._folder)

    def fail(self, reason: str) -> None:
        """Stops using the folder, because its disk has failed. All its logs fail, and are only forgotten when they are
        removed: the next start sets them aside.
        """
        logger.error("log_directory_failed folder=%s error=%s", self._folder, reason)
        self.failure = reason
        self.claim.disk_failed()
        self.run_marker.revoke()
        for log in self.logs.values():
            log.storage.go_offline(reason)

    def discard_folder(self, path: str) -> None:
        """Schedules the removal of a folder that is not a log. If the disk fails, the next start finds it."""
        name = f"{self._folder}/{deleted_name(TopicPartition('move', 0), uuid4().hex)}"
        try:
            self.file_system.replace(path, name)
        except OSError as error:
            logger.warning("removal_failed path=%s error=%s", path, error)
        else:
            self._housekeeping.remove_later(name, 0)

    def disk_space(self) -> tuple[int, int]:
        """Returns the size of the disk that holds the folder, and its free space, in bytes; -1 if unknown."""
        self.disk.measure()
        return self.disk.gauge.space or (-1, -1)

    # -- the logs

    def create(self, topic: str, topic_id: TopicId, partition: int, config: LogConfig) -> PartitionLog:
        """Returns the log of this partition. Creates an empty one if there is none.

        :raises KafkaStorageError: the disk failed, or no topic can have this name.
        """
        key = TopicIdPartition(topic_id, partition)
        existing = self.logs.get(key)
        topic_partition = TopicPartition(topic, partition)
        if existing is not None and existing.topic_partition == topic_partition:
            self._undeleted.discard(key)
            existing.update_config(config)
            return existing
        if not is_partition_folder(str(topic_partition)):
            raise KafkaStorageError(f"{str(topic_partition)!r} is no name for a partition's folder")
        self.make_way(key, topic_partition)
        directory = f"{self._folder}/{topic_partition}"
        try:
            self._forget_offsets(topic_partition)
            if self.file_system.is_folder(directory) and not may_be_log(self.file_system, directory):
                raise FileExistsError(errno.EEXIST, "it has files that are not Klamm's; move it away", directory)
            place = LogPlace(topic_partition, topic_id, directory)
            log = create_log(self.file_system, self._pool, place, config, self.clock.wall_ms(), self.rebuilt)
        except OSError as error:
            what = f"{topic_partition}: cannot create {directory}: {error}"
            if is_out_of_space(error):
                raise DiskFullError(what, was_tried=True) from error
            raise KafkaStorageError(what) from error
        self._add(log)
        take_shortage(log, self.short_logs)
        self._housekeeping.created(log)
        return log

    def make_way(self, key: TopicIdPartition, name: TopicPartition) -> None:
        """Removes the logs that have the key or the name of a new one.

        :raises KafkaStorageError: the disk failed.
        """
        if key in self.logs:  # somebody has copied or renamed its folder
            self.set_aside(key)
        same_name = self.logs.key_of(name)
        if same_name in self._undeleted:
            self.delete(same_name)
        elif same_name is not None:  # from a deleted topic with the same name
            self.set_aside(same_name)

    def _forget_offsets(self, name: TopicPartition) -> None:
        if self.checkpointer.files.names(name):  # an earlier log of this name
            self.logs.high_watermarks.noted.pop(name, None)
            self.checkpointer.write()

    def take_over(self, key: TopicIdPartition, source: LogManager, copy: str) -> None:
        """Lets a log of `source` go on with the files at `copy`, which are the same as its own, and synced. Blocks.

        :raises OSError: a disk failed. The log is where it was, and has failed if the copy could not be taken back.
        """
        log = source.logs[key]
        file_system = self.file_system
        name = log.topic_partition
        high_watermark = source.logs.high_watermark(key)
        directory = f"{self._folder}/{name}"
        old = f"{source._folder}/{deleted_name(name, uuid4().hex)}"
        self._forget_offsets(name)
        exchange_folder(log, copy, directory, old)
        source._forget(key)
        relocate(log, directory)
        self._add(log)
        self.logs.high_watermarks.noted[name] = high_watermark
        self._housekeeping.created(log)
        self.disk.gauge.note_waiting()  # a follower may have waited for space on the other disk
        source._housekeeping.remove_later(old, log.config.file_delete_delay_ms)
        try:
            file_system.sync_folder(source._folder)
            self.checkpointer.files.outdate()
            self.checkpointer.write()  # before that of `source` forgets the log
        except OSError as error:
            logger.error("log_move_not_synced partition=%s error=%s", name, error)
            self.run_marker.revoke()

    def restore_topic_id(self, topic_partition: TopicPartition, topic_id: TopicId, *, epochs_fit: bool = False) -> None:
        """Gives the log of this name the id that the cluster's metadata have, if an operator has written that id into
        its `partition.metadata`, or if it has lost its own and `epochs_fit` the topic.

        :raises KafkaStorageError: the disk failed.
        """
        key = self.logs.key_of(topic_partition)
        if key is None or key.topic_id == topic_id or key._replace(topic_id=topic_id) in self.logs:
            return
        log = self.logs[key]
        was_lost = epochs_fit and key.topic_id == placeholder_id(topic_partition.topic)
        if not was_lost and self._outvoted_ids.get(topic_partition) != topic_id:
            return
        adopt_topic_id(log, topic_id, is_presumed=was_lost)
        self.logs.add(self.logs.remove(key))
        self.logs.high_watermarks.noted.pop(topic_partition, None)
        log.storage.note_change()
        self.checkpointer.files.outdate()
        if (short := self.short_logs.get(topic_partition)) is not None:
            self.short_logs[topic_partition] = short.kept(log) if was_lost else short._replace(topic_id=topic_id)
            take_shortage(log, self.short_logs)

    def _add(self, log: PartitionLog) -> None:
        self.logs.add(log)
        self.checkpointer.add(log.checkpointed)
        log.join_directory(self._parts)

    def reconfigure(self, cleaner: LogCleanerConfig, producer_id_expiration_ms: int) -> None:
        """Applies the broker's settings that can change while it runs."""
        self.cleaner.reconfigure(cleaner)
        self._housekeeping.set_producer_id_expiration(producer_id_expiration_ms)

    def allow_producer_expiry(self) -> None:
        """Call this once the cluster's settings are in force, whose expiration may be longer than this broker's own."""
        self._housekeeping.allow_producer_expiry()

    @property
    def producer_id_expiration_ms(self) -> int:
        """The value that is in force."""
        return self._housekeeping.producer_id_expiration_ms

    def update_config(self, topic_id_partition: TopicIdPartition, config: LogConfig) -> None:
        """Applies a new configuration of the topic."""
        log = self.logs[topic_id_partition]
        if log.config != config:
            log.update_config(config)
            self._housekeeping.watch(log)

    def delete(self, topic_id_partition: TopicIdPartition) -> None:
        """Deletes a log: its folder is renamed now, and removed after file.delete.delay.ms.

        :raises KafkaStorageError: the disk failed, or had no space for a longer name. The log stays as it is, and is
            deleted later unless `create` asks for it first.
        """
        log = self.logs[topic_id_partition]
        self._undeleted.add(topic_id_partition)
        path = self._rename(topic_id_partition, deleted_name(log.topic_partition, uuid4().hex), is_deleted=True)
        if path is not None:
            self._housekeeping.remove_later(path, log.config.file_delete_delay_ms)
        logger.info("log_deleted partition=%s folder=%s", log.topic_partition, path)

    def is_being_deleted(self, topic_id_partition: TopicIdPartition) -> bool:
        """Returns True if `delete` has failed for this log, and will be repeated."""
        return topic_id_partition in self._undeleted

    def _delete_undeleted(self) -> None:
        """Repeats deletions that failed."""
        for key in tuple(self._undeleted):
            try:
                self.delete(key)
            except KafkaStorageError as error:
                logger.error("log_delete_failed partition=%s error=%s", self.logs[key].topic_partition, error)

    def set_aside(
        self, topic_id_partition: TopicIdPartition, reason: SetAsideReason = SetAsideReason.STRAY
    ) -> SetAside | None:
        """Keeps a log with an unknown topic id under another name (rule 24).

        An operator may remove it. Returns None if somebody has deleted its folder; the log is then forgotten.

        :raises KafkaStorageError: the disk failed.
        """
        log = self.logs[topic_id_partition]
        unique = uuid4().hex
        path = self._rename(topic_id_partition, stray_name(log.topic_partition, unique))
        if path is None:
            return None
        logger.warning("log_set_aside partition=%s topic_id=%s folder=%s", log.topic_partition, log.topic_id, path)
        return self.set_aside_folders.renamed(log, unique, reason)

    def _rename(self, key: TopicIdPartition, name: str, *, is_deleted: bool = False) -> str | None:
        """Removes a log, and returns the new path of its folder; None if that is gone."""
        log = self.logs[key]
        path = f"{self._folder}/{name}"
        is_renamed = self.failure is None and rename_folder(log, path, is_deleted)
        log.close_files()
        self._forget(key)
        return path if is_renamed else None

    def _forget(self, key: TopicIdPartition) -> None:
        self._undeleted.discard(key)
        log = self.logs.remove(key)
        self._outvoted_ids.pop(log.topic_partition, None)
        self._housekeeping.forget(log)
        self.cleaner.forget(log)
        self.checkpointer.forget(log.checkpointed)
        self._events.forget(log.topic_partition)

    # -- start

    def _load(
        self,
        log_config_of: Callable[[str], LogConfig],
        on_progress: OnProgress | None,
        marked: MarkedRun,
        others: Sequence[FolderView],
    ) -> None:
        startup = Startup(
            self.claim,
            self.logs,
            self.checkpointer,
            self._parts,
            config=self._config,
            clock=self.clock,
            file_system=self.file_system,
            pool=self._pool,
            rebuilt=self.rebuilt,
            was_clean=self.was_clean,
        )
        startup.load(log_config_of, on_progress, marked, others)
        for path in startup.removable:
            self._housekeeping.remove_later(path, 0)
        self.future_folders = startup.future_folders
        self.short_logs = startup.short_logs
        self.was_wiped = startup.was_wiped
        self._outvoted_ids = startup.outvoted_ids
        if startup.may_lack_records:
            self.previous_broker_epoch = self.killed_broker_epoch = None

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
        """Starts the background work on the running event loop: flushes, checkpoints, file removal.

        The first four connect it to the replicas; see `HighWatermarks` and `LogTable`. `on_fatal` is called if a bug
        has ended the background work; the process must end then.
        """
        self.logs.high_watermarks.attach_replicas(high_watermark_of)
        self.logs.attach_replicas(limits_of, on_event, passed_below, finished_below)
        self._events.deliver_to(None if on_event is None else self._report)
        self.disk.measure()
        self.syncer.start()
        self._housekeeping.start(on_fatal)
        self.cleaner.start()
        self.scrubber.start()

    def _report(self, name: TopicPartition, event: LogEvent) -> None:
        for log in self.logs.named([name]):
            if log.failure is not None or not isinstance(event, LogFailed):  # it may have been emptied since
                self.logs.report(log, event)

    async def checkpoint(self) -> None:
        """Writes the checkpoints in a thread. A failure is only logged."""
        await self._housekeeping.write_checkpoints()

    def hurry_deletion(self, is_urgent: bool) -> None:
        """Deletes old files every few seconds, as on a full disk, while the disk of another broker is full."""
        self._housekeeping.hurry_deletion(is_urgent)

    def delete_segments_soon(self) -> None:
        """Has the background work call `delete_segments` now."""
        self._housekeeping.delete_segments_soon()

    async def delete_segments(self) -> int:
        """Deletes the segments below the start of every log, and returns how many."""
        return await self._housekeeping.delete_segments()

    # -- stop

    async def stop_work(self) -> None:
        """Ends the background work. May be called twice."""
        await self.scrubber.stop()
        await self.cleaner.stop()
        await self._housekeeping.stop()
        await self.syncer.stop()

    async def shutdown(self, *, clean: bool = True, broker_epoch: BrokerEpoch | None = None) -> bool:
        """Ends the background work and unlocks the folder. Returns True if the clean-shutdown marker was written.

        A clean stop flushes everything. If that fails for any log, there is no marker, and the next start recovers the
        logs.
        """
        self._events.deliver_to(None)
        await self.stop_work()
        try:
            if not clean or self.failure is not None:
                return False
            for log in tuple(self.logs.values()):
                await LogRepair(log).restore_open_files(self.clock.wall_ms())
                log.derived.producers.count_running_time(self.clock.monotonic_ms())
            return self.failure is None and await asyncio.to_thread(self._close_all, broker_epoch)
        finally:
            for log in self.logs.values():
                log.close_files()
            self.claim.release()

    def _close_all(self, broker_epoch: BrokerEpoch | None) -> bool:
        epoch = broker_epoch if broker_epoch is not None else self.previous_broker_epoch

        def close(log: PartitionLog) -> bool:
            try:
                log.close()
            except KafkaStorageError as error:
                logger.error("log_close_failed partition=%s error=%s", log.topic_partition, error)
                return False
            return True

        with ThreadPoolExecutor(self._config.recovery_threads, "log-close") as executor:
            all_closed = all(list(executor.map(close, self.logs.values())))
        self.claim.restore()
        if not all_closed:
            self.run_marker.revoke()
        try:
            self.checkpointer.files.verify()
            self.checkpointer.write()
            if all_closed:
                write_clean_shutdown(self.file_system, self._folder, BrokerEpoch(-1) if epoch is None else epoch)
        except OSError as error:
            logger.error("shutdown_not_clean folder=%s error=%s", self._folder, error)
            return False
        return all_closed
