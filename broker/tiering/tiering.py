"""Runs a broker's background work on its bucket, and reports the bucket's problems.

Writes and elections never wait for this work.
"""

import asyncio
import logging
import os
from collections import Counter
from collections.abc import Callable, Coroutine, Hashable, Iterator
from contextlib import suppress
from functools import partial
from random import Random
from textwrap import shorten
from typing import Any, Final

from ...base.background import keep_running
from ...base.clock import Clock
from ...cluster.deleting_settings import BACKUP_RETENTION
from ...cluster.recovery import Recovery
from ...cluster.remote_log import starting_at
from ...node.problems import Finding
from ...proto.bucket_pb2 import RemoteLogRecord
from ...proto.command_pb2 import Command, CommitRemoteLogCommand
from ...proto.errors import ErrorCode, KafkaError, KafkaStorageError
from ...proto.forwarding_pb2 import ForwardedRequest, ForwardedResponse
from ...proto.identifiers import BrokerEpoch, Offset
from ...proto.rounds_pb2 import RoundRequest
from ...transport.cancellation import end_tasks
from ...transport.node_network import NodeNetwork
from ..bucket.bucket import Bucket
from ..bucket.config import BucketConfig
from ..bucket.downloading import Downloading
from ..bucket.downloads import Downloads
from ..bucket.history import History
from ..bucket.store import BucketError, UnreadableObjectError
from ..log.segments.segment_age import SegmentAge
from ..log.storage.disk_gauge import DiskGauge
from ..membership.metadata_follower import MetadataFollower
from ..peers.links import Links
from ..peers.service import ForwardingService
from ..replication.leader_replica import LeaderReplica
from ..replication.partition import Partition
from ..replication.problems import ProblemKind
from ..replication.replica_manager import ReplicaManager
from ..replication.streams.command_sender import Submit
from ..security.client_quotas import ClientQuotas
from ..transactions.coordinator import TransactionCoordinator
from .bucket_check import BucketCheck
from .cuts import Cuts
from .inventory import Inventory
from .older_logs import OlderLogs
from .restore_points import RestorePoints
from .rules import Backlog, is_upload_due
from .sweep import Sweeper
from .uploader import Uploader

logger = logging.getLogger(__name__)

BEHIND_MS_MAX: Final = 30_000
"""Uploads that fail for this long are reported as a problem. Uploads that are only slow get `SLOW_MS_MAX`."""
SLOW_MS_MAX: Final = 300_000
_BACKLOG_SHARE_MAX: Final = 0.1
"""The largest size of the records that wait for their upload, as a share of the disk's free space.

More is reported as a problem, because fast producers can fill a small disk before the limits of time are reached.
"""
_REVIEW_MS_MAX: Final = 30_000
_LAST_RESTORE_POINT_MS: Final = 3_000
_FIRST_CHECK_S_MAX: Final = 2
_SCRUB_MS: Final = 60_000
_METADATA_WAIT_MS: Final = 10_000
_COMMIT_ATTEMPTS: Final = 3
_SWEEP_FAILURES_MAX: Final = 3


class Tiering:
    """Runs one broker's uploads, restore points and checks. Create it before the first metadata are applied."""

    def __init__(
        self,
        bucket: Bucket,
        config: BucketConfig,
        *,
        replicas: ReplicaManager,
        metadata: MetadataFollower,
        broker_epoch: Callable[[], BrokerEpoch],
        submit: Submit,
        transactions: TransactionCoordinator,
        forwarding: ForwardingService,
        network: NodeNetwork,
        clock: Clock,
        quotas: ClientQuotas,
        retention_check_interval_ms: int,
        on_fatal: Callable[[Exception], None],
    ) -> None:
        self.bucket = bucket
        self.clock = clock
        self.downloads: Final = Downloads(bucket, clock, quotas)
        self.uploaders: Final[dict[Partition, Uploader]] = {}
        # These limit the memory of uploads. Each holds its object twice: as it was sent, and as it was read back.
        self.small_uploads = asyncio.Semaphore(8)
        self.large_uploads = asyncio.Semaphore(2)
        self._config = config
        self._partitions = replicas.partitions
        self._metadata = metadata
        self._broker_epoch = broker_epoch
        self._submit = submit
        self._on_fatal = on_fatal
        self._random = Random(os.urandom(8))
        self._review_interval_ms = min(retention_check_interval_ms, _REVIEW_MS_MAX)
        self._tasks: dict[Hashable, asyncio.Task[None]] = {}
        self._review_ms = 0
        self._scrub_ms = clock.monotonic_ms() + _SCRUB_MS
        self._older_logs = OlderLogs(self._partitions, replicas.log_dirs)
        self._check = BucketCheck(bucket, self._partitions, broker_epoch, metadata, submit, self._older_logs)
        self._sweeper = Sweeper(
            bucket, lambda: self.backup_retention_ms, lambda: self._partitions.image, self._check.require_current, clock
        )
        self._sweep_failures = 0  # in a row
        self._sweep_error = ""
        self._inventory = Inventory(bucket, self._partitions, self.uploaders, config.backup_interval_ms)
        self._was_damaged = False  # whether there was damage at the last `_announce_damage`
        self.restore_points: Final = RestorePoints(
            bucket,
            config,
            cuts=Cuts(bucket, self._partitions, metadata, transactions, self.uploaders),
            inventory=self._inventory,
            # Transactions cannot commit while a cut is taken. So its requests get their own connections, where they do
            # not queue behind forwarded records.
            links=Links(self._partitions.broker_id, lambda: metadata.image, forwarding, network),
            partitions=self._partitions,
            metadata=metadata,
            broker_epoch=broker_epoch,
            submit=submit,
        )
        forwarding.add(round=self._take_part_in_restore_point)
        self._partitions.attach_bucket(self)

    @property
    def backup_retention_ms(self) -> int:
        """The longest remote.log.backup.retention.ms of any broker."""
        return self._metadata.image.duration_in_force(BACKUP_RETENTION, self._config.backup_retention_ms)

    @property
    def recovery(self) -> Recovery:
        return self._partitions.image.recovery

    @property
    def metadata_version(self) -> int:
        return self._partitions.image.metadata_version

    def replica_created(self, partition: Partition) -> None:
        """Lets a new replica read from the bucket."""
        history = History(
            lambda: partition.bucket.record,
            self.bucket,
            self.downloads,
            self.clock,
            partition.wake_fetches,
            lambda: self.recovery.offset,
        )
        partition.bucket.attach(history)
        self._older_logs.replica_created(partition)

    def leadership_began(self, partition: Partition) -> None:
        """Checks that the log has not gone back, before it takes records."""
        self._older_logs.compare(partition.key)

    async def _take_part_in_restore_point(self, request: ForwardedRequest, context: object) -> ForwardedResponse:
        if request.round.step == RoundRequest.PREPARE:
            self._check.require_compared()
        return await self.restore_points.handle(request, context)

    def _histories(self) -> list[History]:
        histories = (partition.bucket.history for partition in self._partitions.by_key.values())
        return [history for history in histories if history is not None]

    async def start(self) -> None:
        """Starts the background work.

        It waits briefly for the first check of the bucket, so that a cluster accepts no writes if a restored one has
        replaced it, or if it has started from older folders.
        """
        self._start("check", self._check.run)
        self._start("tick", self._keep_ticking)
        self._start("restore-points", self.restore_points.run)
        if self._metadata.image.bucket_marker:
            try:
                async with asyncio.timeout(_FIRST_CHECK_S_MAX):
                    await self.bucket.was_checked.wait()
            except TimeoutError:
                self._check.report_unchecked()

    async def stop(self) -> None:
        loads = [history.loading for history in self._histories()]
        await end_tasks(*self._tasks.values(), *loads)
        await self.downloads.close()
        await self.restore_points.close()

    def _start(self, key: Hashable, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Runs `work` in the background, unless a task with this key is still running."""
        if key not in self._tasks:
            self._tasks[key] = keep_running(work, name="tiering", on_fatal=self._on_fatal)
            self._tasks[key].add_done_callback(lambda _: self._tasks.pop(key))

    async def _keep_ticking(self) -> None:
        while True:
            self.tick()
            await asyncio.sleep(self._config.task_interval_ms / 1000)

    def tick(self) -> None:
        """Starts the work that is due."""
        now_ms = self.clock.monotonic_ms()
        is_review = now_ms >= self._review_ms
        if is_review:
            self._review_ms = now_ms + self._review_interval_ms
            self._start("sweep", self._sweep)
        if now_ms >= self._scrub_ms:
            self._scrub_ms = now_ms + _SCRUB_MS
            self._start("scrub", self.scrub)
        for partition, uploader in tuple(self.uploaders.items()):
            if partition.leader is not uploader.leader:
                del self.uploaders[partition]
        for partition in self._partitions.by_key.values():
            assert partition.bucket.history is not None
            self._report_damage(partition, partition.bucket.history)
            if partition.leader is not None:
                self._lead(partition, partition.leader, partition.bucket.history, is_review)
        self._watch_objects()
        self.downloads.forget_unused()

    def _watch_objects(self) -> None:
        inventory = self._inventory
        inventory.update_damage()
        if inventory.is_due:
            self._start("inventory", partial(inventory.take, self.restore_points.check_listing))
        if bool(inventory.damage) != self._was_damaged:
            self._start("damage", self._announce_damage)

    async def _announce_damage(self) -> None:
        """Asks for a restore point now, so that the broker which makes it learns that damage was found or repaired."""
        self._was_damaged = bool(self._inventory.damage)
        with suppress(KafkaError):  # the next regular restore point reports it too
            await self.restore_points.back_up(self._config.backup_interval_ms)

    def start_afresh(self) -> None:
        """Forgets what was read from the bucket, and retries what has failed. Test clusters use this for faults."""
        self.downloads.forget_unused(at_once=True)
        for history in self._histories():
            history.damaged.clear()
            history.list_error = None
        for uploader in self.uploaders.values():
            uploader.retry_now()

    def _lead(self, partition: Partition, leader: LeaderReplica, history: History, is_review: bool) -> None:
        """Starts the work that is due for a partition that this broker leads."""
        if partition not in self.uploaders:
            self.uploaders[partition] = Uploader(self, partition, leader, history)
            if partition.bucket.record.newest:
                self._inventory.hurry()
        uploader = self.uploaders[partition]
        if is_review:
            uploader.is_review_due = True
        if not partition.bucket.write_refusal and uploader.has_work():
            self._start(uploader, uploader.run)
        if leader.wants_producers:
            self._start(leader, uploader.prepare_producers)

        # If no replica has an intact copy of some records, they are read from the bucket, so the log start moves past
        # them.
        # But it must not move past records that the bucket has lost.
        log = partition.log
        bucket = partition.bucket
        start = min([bucket.covers_damage_below, *(block.base_offset for block in bucket.blocks_only_on_disk)])
        start = max(start, partition.start_offset)
        start = min(start, partition.high_watermark)
        if start > log.log_start_offset:
            try:
                leader.advance_log_start_to(Offset(start))
            except KafkaStorageError as error:
                partition.suspend(error)

    # --- the controllers -------------------------------------------------------------------------------------

    async def commit(
        self, partition: Partition, leader: LeaderReplica, old: RemoteLogRecord, new: RemoteLogRecord
    ) -> ErrorCode:
        """Asks the controllers to replace `old` by `new`, and waits until this broker's metadata show the outcome."""
        if partition.bucket.write_refusal:  # an upload may have begun before the log was compared
            return ErrorCode.POLICY_VIOLATION
        command = CommitRemoteLogCommand(
            broker_id=self._partitions.broker_id,
            broker_epoch=self._broker_epoch(),
            leader_epoch=leader.leader_epoch,
            replaces_generation=old.generation,
            record=new,
        )
        command.record.topic_id, command.record.partition = partition.key
        command.record.recovery_offset = self.recovery.offset
        response = await self._submit(Command(commit_remote_log=command))
        if not await self._metadata.wait_for(response.metadata_end_offset, _METADATA_WAIT_MS):
            return ErrorCode.REQUEST_TIMED_OUT
        return ErrorCode.of(response.error_code)

    def ages(self, partition: Partition) -> list[SegmentAge]:
        """See `Uploader.ages`."""
        uploader = self.uploaders.get(partition)
        return [] if uploader is None or uploader.leader is not partition.leader else uploader.ages()

    async def commit_start(self, partition: Partition, offset: Offset) -> ErrorCode:
        """Commits a new start offset, for retention or DeleteRecords. It works even if the bucket is unreachable."""
        for _ in range(_COMMIT_ATTEMPTS):  # an upload may replace `old` first, and then this must be repeated
            if partition.leader is None:
                return ErrorCode.NOT_LEADER_OR_FOLLOWER
            old = partition.bucket.record
            if old.recovery_offset != self.recovery.offset:
                # After `klamm recover`, the uploader must first look for objects that the recovered metadata lack.
                return ErrorCode.KAFKA_STORAGE_ERROR
            error_code = await self.commit(partition, partition.leader, old, starting_at(old, offset))
            if error_code is not ErrorCode.INVALID_UPDATE_VERSION:
                break
        if not error_code and (uploader := self.uploaders.get(partition)) is not None:
            uploader.is_review_due = True  # the record still counts the size of the deleted objects
        if error_code is ErrorCode.FENCED_LEADER_EPOCH:
            return ErrorCode.NOT_LEADER_OR_FOLLOWER
        return ErrorCode.REQUEST_TIMED_OUT if error_code else ErrorCode.NONE

    # --- the whole bucket ------------------------------------------------------------------------------------

    async def back_up_before_stop(self) -> None:
        """Asks for a last restore point before the broker stops.

        After a planned stop of the whole cluster, the bucket then has everything. The wait is short, so that a slow
        bucket does not delay the stop.
        """
        with suppress(KafkaError):
            await self.restore_points.back_up(int(_LAST_RESTORE_POINT_MS * self._partitions.config.timeout_factor))

    async def _sweep(self) -> None:
        if not self.restore_points.is_in_charge:
            self._sweep_failures = 0
            return
        try:
            last = await self.restore_points.confirmed_last()
            if last is not None and (count := await self._sweeper.sweep(last)):
                logger.info("objects_deleted count=%d", count)
            self._sweep_failures = 0
        except KafkaError as error:
            logger.info("sweep_failed error=%s", error)
            self._sweep_error = str(error)
            # The check of the bucket may have reported the cause, and an outage that is over must leave no alarm.
            is_explained = self.bucket.refusal or self._partitions.problems.has(ProblemKind.BUCKET_UNAVAILABLE)
            if is_explained:
                self._sweep_failures = 0
            elif isinstance(error, BucketError):
                self._sweep_failures += 1

    async def scrub(self) -> None:
        """Reads samples of the partitions' objects and of the last restore point."""
        await self._inventory.scrub(self._random)
        await self.restore_points.scrub(self._random)

    # --- the status ------------------------------------------------------------------------------------------

    def _report_damage(self, partition: Partition, history: History) -> None:
        name = partition.log.topic_partition
        record = partition.bucket.record
        problems = self._partitions.problems
        end_offset: int = partition.log.log_start_offset
        # Refresh the object list, because another leader may have repaired or deleted the damaged objects.
        if history.damaged or history.list_error is not None:
            with suppress(Downloading, BucketError):
                history.object_list()
        if history.known_list is None and isinstance(history.list_error, UnreadableObjectError):
            first_offset = record.start_offset
            reason = f"Its list of objects cannot be read: {history.list_error}"
        elif history.damaged:
            block = min(history.damaged, key=lambda block: block.base_offset)
            first_offset = block.base_offset
            # The disk may still have the later records of a merged block. Those need not be given up.
            lost_ends = [min(lost.end_offset, end_offset) for lost in history.damaged if lost.base_offset < end_offset]
            end_offset = max(lost_ends, default=block.end_offset)
            reason = f"The object {history.damaged[block]}"
        elif (
            record.is_tiered and record.end_offset < end_offset and partition.leader is not None and history.is_adopted
        ):
            first_offset = record.end_offset
            reason = "No object has these records"
        else:
            problems.clear(ProblemKind.BUCKET_DAMAGED, *name)
            return
        message = (
            f"{reason}. The leader uploads the records again if its disk has them. If this lasts, put the object back "
            f"from a copy of the bucket, or give up everything before offset {end_offset} with klamm topics trim."
        )
        problems.report(ProblemKind.BUCKET_DAMAGED, message, *name, first_offset=first_offset, end_offset=end_offset)

    def check_sweeps(self) -> Iterator[Finding]:
        """Finds whether the sweep keeps failing."""
        if self._sweep_failures >= _SWEEP_FAILURES_MAX:
            message = (
                f"Old objects are not deleted from the bucket ({self._sweep_error[:250]}), so it grows and keeps "
                "deleted records. Check that the keys may list and delete all objects, and that no lock holds them."
            )
            yield Finding(ProblemKind.SWEEP_FAILS, message)

    def check_pins(self) -> Iterator[Finding]:
        """Finds the restored clusters for which the bucket keeps old records."""
        if not (self._sweeper.pinned_by and self.restore_points.is_in_charge):
            return
        cluster_ids = shorten(", ".join(sorted(self._sweeper.pinned_by)), 250)
        message = (
            "The bucket keeps old records of tiered topics, even deleted ones, for clusters that were restored from "
            f"this one: {cluster_ids}. If such a cluster is gone for good, delete the objects under its id."
        )
        yield Finding(ProblemKind.HISTORY_PINNED, message)

    def _is_filling_a_disk(self) -> bool:
        """Returns True if records that wait for their upload are filling a disk.

        Partitions that this broker only follows count too, because its disks may be smaller than the leader's. The
        active segment does not count, because its upload is not due yet.
        """
        waiting: Counter[DiskGauge] = Counter()
        for partition in self._partitions.by_key.values():
            log = partition.log
            config = partition.config
            if config.tiered and not config.remote_log_copy_disable:
                size_bytes = sum(log.segment_sizes(partition.bucket.uploaded_below)[:-1])
                if size_bytes and is_upload_due(config, Backlog(size_bytes, waited_ms=0, ends_segment=True)):
                    waiting[log.disk] += size_bytes
        return any(size_bytes > _BACKLOG_SHARE_MAX * disk.free_bytes for disk, size_bytes in waiting.items())

    def check_uploads(self) -> Iterator[Finding]:
        """Finds whether uploads are behind, or records that wait for them are filling a disk."""
        now_ms = self.clock.monotonic_ms()
        behind = [
            uploader
            for uploader in self.uploaders.values()
            if uploader.behind_since_ms is not None
            and now_ms - uploader.behind_since_ms >= (BEHIND_MS_MAX if uploader.error else SLOW_MS_MAX)
        ]
        if behind:
            errors = [uploader.error for uploader in behind if uploader.error]
            reason = errors[0] if errors else "the bucket is slower than the producers"
            finding = f"The uploads of {len(behind)} partitions are behind ({reason[:250]})."
        elif self._is_filling_a_disk():
            finding = "Records that wait for their upload take more than a tenth of a disk's free space."
        else:
            return
        message = (
            f"{finding} The disks keep these records beyond their local retention, and refuse writes when they are "
            "full. Check the bucket and the network to it, or add space."
        )
        yield Finding(ProblemKind.UPLOADS_BEHIND, message)
