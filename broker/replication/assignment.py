"""Applies the metadata to this broker's replicas: creates them, lets them lead or follow, and removes them.

Start with `on_metadata`.
"""

import asyncio
import logging
from collections.abc import Iterable
from functools import partial
from typing import Final, NamedTuple

from ...base.background import start_task
from ...cluster.config_key import LONG_MAX
from ...cluster.delta import BrokerDelta, LocalPartition, MetadataDelta, changed_remote_logs
from ...cluster.image import MetadataImage, PartitionImage
from ...cluster.topic_config import TopicConfig
from ...node.process.time_slice import one_by_one
from ...proto.errors import ErrorCode, KafkaStorageError
from ...proto.identifiers import TopicId, TopicIdPartition
from ...transport.cancellation import end_tasks
from ..log.disks.log_dirs import LogDirs
from ..log.errors import DiskFullError
from ..log.log_config import LogConfig
from .missing_records import MissingRecords
from .partition import Partition
from .partitions import Partitions
from .problems import ProblemKind
from .repair.move_checks import MoveChecks
from .repair.repairs import Repairs
from .replica_host import ReplicaHost
from .replica_logs import ReplicaLogs
from .rules.replication_quota import ReplicationQuota
from .streams.failed_replicas import MissingReplica
from .streams.service import ReplicationStreams
from .topic_id_conflicts import WrongTopicIdError

logger = logging.getLogger(__name__)

_ROLES_LOGGED_MAX: Final = 100
"""If more replicas change at once, their roles and ISRs are logged at DEBUG, because logging would double the time."""
_RETRY_MS: Final = 5_000
"""How long to wait before retrying a replica whose log could not be created or emptied."""
_NAME_WAIT_SECONDS: Final = 0.5
"""How long new metadata waits for replicas whose names are in use. On a slower disk, they are created later."""


class Quotas(NamedTuple):
    """The limits on replication (KIP-73)."""

    leader: ReplicationQuota
    follower: ReplicationQuota


class Assignment:
    """One per broker."""

    def __init__(
        self,
        partitions: Partitions,
        host: ReplicaHost,
        log_dirs: LogDirs,
        *,
        logs: ReplicaLogs,
        streams: ReplicationStreams,
        quotas: Quotas,
        repairs: Repairs,
        move_checks: MoveChecks,
    ) -> None:
        self._partitions = partitions
        self._broker_id = partitions.broker_id
        self._clock = partitions.clock
        self._problems = partitions.problems
        self._host = host
        self._fetchers = host.following.fetchers
        self._log_dirs = log_dirs
        self._logs = logs
        self._streams = streams
        self._quotas = quotas
        self._repairs = repairs
        self._move_checks = move_checks
        self._missing_records = MissingRecords(log_dirs, partitions.problems, partitions.clock)
        self._is_new_history = False  # True while the first metadata after `klamm recover` is applied
        self._configs: dict[TopicId, tuple[TopicConfig, LogConfig]] = {}
        # When to retry each replica whose log could not be created or emptied.
        self._replicas_to_retry: dict[TopicIdPartition, int] = {}
        self._name_wait: asyncio.Task[None] | None = None
        self._waiting_for_names: dict[TopicIdPartition, None] = {}

    async def tick(self, now_ms: int) -> None:
        """Follows up on short logs, and retries the replicas that have no role yet."""
        self._missing_records.tick()
        if self._replicas_to_retry and not all(gauge.has_nothing_left for gauge in self._log_dirs.gauges):
            await self._retry_replicas(now_ms)

    async def shutdown(self) -> None:
        """Stops creating replicas."""
        if self._name_wait is not None:
            await end_tasks(self._name_wait)

    # --- new metadata ----------------------------------------------------------------------------------------

    async def on_metadata(self, old: MetadataImage, new: MetadataImage) -> None:
        """Applies the changes from `old` to `new`. Other tasks may run between two partitions, but not during one."""
        async with self._partitions.changes:
            delta = MetadataDelta.between(old, new)
            self._partitions.take_image(new, brokers_changed=delta.brokers_changed)
            local = delta.for_broker(self._broker_id)
            for topic in delta.topics_deleted:  # including topics without a replica here
                self._configs.pop(topic.topic_id, None)
                self._partitions.traffic.deleted(topic.name)
            # Update these first and without an await, because settings and roles depend on them.
            for key in changed_remote_logs(old, new):
                if (partition := self._partitions.by_key.get((key.topic_id.bytes, key.partition))) is not None:
                    partition.bucket.update(new.remote_log(key))
            await one_by_one(self._reconfigure, delta.configs_changed)
            if new.configs is not old.configs:
                self._take_quotas(new)
            self._is_new_history = old.end_offset < new.recovery.offset
            await one_by_one(self._remove_deleted, local.to_remove_deleted)
            await one_by_one(partial(self._remove_reassigned, old), local.to_remove_reassigned)
            if not old.end_offset or self._is_new_history:
                self._partitions.absent.find(local, new)
            self._count_isr_changes(old, local.to_lead)
            await self._take_roles(local)
            if delta.brokers_changed:
                await one_by_one(self._brokers_changed, tuple(self._partitions.by_key.values()))
            self._partitions.note_applied()
            await self._connect_replicas()
            self._partitions.lost_leaders.look_again()
            self._partitions.leaderless.flush()
        if self._name_wait is not None and local.to_lead:  # a client that has created the topic will use it at once
            await asyncio.wait([self._name_wait], timeout=_NAME_WAIT_SECONDS)

    async def _connect_replicas(self) -> None:
        """Starts fetchers for new leaders, and answers the followers that asked before this broker led."""
        await self._host.following.renew_fetchers()
        self._streams.metadata_changed()

    async def _take_roles(self, local: BrokerDelta) -> None:
        """Applies the changed partitions, beginning with those whose writes wait for that."""
        is_many = len(local.to_lead) + len(local.to_follow) > _ROLES_LOGGED_MAX
        apply = partial(self._apply, log_level=logging.DEBUG if is_many else logging.INFO)
        with_new_leader: list[LocalPartition] = []
        with_same_leader: list[LocalPartition] = []
        for followed in local.to_follow:
            (with_same_leader if self._keeps_leader(followed.partition) else with_new_leader).append(followed)
        await one_by_one(apply, local.to_lead)
        await one_by_one(apply, with_new_leader)
        if is_many:
            await self._connect_replicas()
        await one_by_one(apply, with_same_leader)
        if is_many:
            logger.info(
                "many_partitions_changed metadata_offset=%d leads=%d follows=%d",
                *(self._partitions.image.end_offset, len(local.to_lead), len(local.to_follow)),
            )

    def _keeps_leader(self, image: PartitionImage) -> bool:
        partition = self._partitions.by_key.get((image.topic_id.bytes, image.partition))
        return partition is not None and partition.leader_epoch == image.leader_epoch

    def _count_isr_changes(self, old: MetadataImage, led: Iterable[LocalPartition]) -> None:
        now_ms = self._clock.monotonic_ms()
        for topic, partition in led:
            before = old.partition(topic.topic_id, partition.partition)
            if before is not None:
                self._partitions.traffic.isr_changed(len(before.isr), len(partition.isr))
                self._partitions.unstable_followers.isr_changed(before, partition, self._partitions.image, now_ms)

    def _brokers_changed(self, partition: Partition) -> None:
        leader = partition.leader
        if leader is not None and not leader.state.settled:
            self._host.unsettled(leader)  # a missing follower may be back
            leader.carry_out(leader.state.brokers_changed(self._clock.monotonic_ms()))

    def _take_quotas(self, image: MetadataImage) -> None:
        """Applies the replication quotas (KIP-73). The throttled replicas are listed in each topic's settings."""
        config = image.broker_config(self._broker_id)
        self._quotas.leader.set_rate(int(config.get("leader.replication.throttled.rate", LONG_MAX)))
        self._quotas.follower.set_rate(int(config.get("follower.replication.throttled.rate", LONG_MAX)))
        self._log_dirs.mover.set_rate(int(config.get("replica.alter.log.dirs.io.max.bytes.per.second", LONG_MAX)))
        self._fetchers.quota_changed()  # also needed if only the list of throttled replicas has changed

    def _reconfigure(self, name: str) -> None:
        topic = self._partitions.image.topics[name]
        self._configs.pop(topic.topic_id, None)
        config, _ = self._configs_of(name, topic.topic_id)
        now_ms = self._clock.monotonic_ms()
        for number in range(len(topic.partitions)):
            partition = self._partitions.by_name.get((name, number))
            if partition is not None and partition.topic_id_partition.topic_id == topic.topic_id:
                partition.reconfigure(config, topic.partitions[number], now_ms)

    def _configs_of(self, name: str, topic_id: TopicId) -> tuple[TopicConfig, LogConfig]:
        configs = self._configs.get(topic_id)
        if configs is None:
            config = self._partitions.image.topic_config(name, self._partitions.config.topic_defaults, self._broker_id)
            configs = self._configs[topic_id] = config, LogConfig.from_topic_config(config)
        return configs

    # --- one replica -----------------------------------------------------------------------------------------

    def _apply(self, local: LocalPartition, log_level: int = logging.INFO) -> None:
        """Makes a replica lead or follow, as the metadata says."""
        if local.topic_id_partition in self._partitions.absent and self._stays_absent(local):
            return
        is_described = True
        try:
            partition = self._partition_for(local)
            if partition is None:
                is_described = False
                return
            self._move_checks.applied(partition, local.partition)
            self._missing_records.applied(partition, local.partition)
            if local.partition.leader == self._broker_id:
                self._fetchers.unfollow(partition)
                self._lead(partition, local.partition, log_level)
                if self._partitions.bucket_listener is not None:
                    self._partitions.bucket_listener.leadership_began(partition)
                self._missing_records.check(partition)
                self._repairs.replace_stale_segments(partition)
            else:
                self._follow(partition, local.partition, log_level)
        except DiskFullError:
            return  # logged for the whole disk; see `replica_failed`
        except KafkaStorageError as error:
            # A log with the wrong topic id is not described to the controllers, so it counts as absent. It is then not
            # elected, and its records are not considered lost.
            is_described = not isinstance(error, WrongTopicIdError)
            logger.error(
                "replica_role_failed partition=%s-%d epoch=%d error=%s",
                local.topic.name,
                local.partition.partition,
                local.partition.leader_epoch,
                error,
            )
        finally:
            if is_described:
                self._describe(local.partition)

    def _describe(self, image: PartitionImage) -> None:
        """Updates the description of a log for elections.

        An offline log must not win a comparison, because its replica would be elected and resign in an endless loop.
        """
        partition = self._partitions.by_key.get((image.topic_id.bytes, image.partition))
        if partition is not None and partition.is_offline:
            self._partitions.leaderless.absent(image)
        else:
            self._partitions.leaderless.applied(image)

    def _stays_absent(self, local: LocalPartition) -> bool:
        key = local.topic_id_partition
        if not self._partitions.absent.holds_back(local):
            self._partitions.leaderless.removed((key.topic_id.bytes, key.partition))
            return False
        self.try_later(key)
        self._partitions.leaderless.absent(local.partition)
        return True

    def _lead(self, partition: Partition, image: PartitionImage, log_level: int) -> None:
        try:
            partition.lead(image, self._clock.monotonic_ms(), log_level)
        except KafkaStorageError:
            if partition.leader is None:  # the log had to be emptied to start where the bucket ends, which failed
                self.try_later(partition.topic_id_partition)
                self._host.failures.sender.want(MissingReplica(str(partition), partition.key, image.leader_epoch))
            raise

    def _follow(self, partition: Partition, image: PartitionImage, log_level: int) -> None:
        """Makes a replica follow.

        :raises KafkaStorageError: the log could not be emptied; this is retried later.
        """
        try:
            if partition.follow(image, log_level):
                self._host.following.fetch(partition)
        except KafkaStorageError:
            self._fetchers.unfollow(partition)  # the leader must not learn how far the half emptied log reaches
            self.try_later(partition.topic_id_partition)
            raise

    def _partition_for(self, local: LocalPartition) -> Partition | None:
        """Returns the replica, which is created if needed. Returns None if that must wait for a checkpoint.

        :raises KafkaStorageError: its log cannot be created.
        """
        key = (local.partition.topic_id.bytes, local.partition.partition)
        partition = self._partitions.by_key.get(key)
        if partition is not None:
            return partition
        topic_id_partition = local.topic_id_partition
        config, log_config = self._configs_of(local.topic.name, topic_id_partition.topic_id)
        try:
            log = self._logs.open(local, log_config)
        except KafkaStorageError as error:
            is_reported = self._problems.has(ProblemKind.CONFLICT, local.topic.name, key[1])
            if not is_reported and not isinstance(error, DiskFullError):
                self._problems.log_not_created(local.topic.name, key[1], error)
            self.try_later(topic_id_partition)
            name = f"{local.topic.name}-{topic_id_partition.partition}"
            self._host.failures.sender.want(MissingReplica(name, key, local.partition.leader_epoch))
            raise
        if log is None:
            self._try_when_name_is_free(topic_id_partition)
            return None
        self._problems.clear(ProblemKind.LOG_FAILED, local.topic.name, key[1])
        partition = Partition(
            self._host,
            topic=local.topic.name,
            topic_id_partition=topic_id_partition,
            log=log,
            high_watermark=self._log_dirs.logs.high_watermark(topic_id_partition),
            config=config,
            traffic=self._partitions.traffic.of(local.topic.name),
        )
        partition.bucket.update(self._partitions.image.remote_log(topic_id_partition))
        if self._partitions.bucket_listener is not None:
            self._partitions.bucket_listener.replica_created(partition)
        self._partitions.add(partition)
        if log.is_damaged:
            self._repairs.damage_found(partition)
        self._missing_records.replica_created(partition)
        return partition

    def _remove(self, local: LocalPartition, error: ErrorCode, *, is_cancelled: bool = False) -> None:
        topic_id_partition = local.topic_id_partition
        self._replicas_to_retry.pop(topic_id_partition, None)
        self._partitions.absent.release(topic_id_partition)
        self._partitions.leaderless.removed((topic_id_partition.topic_id.bytes, topic_id_partition.partition))
        partition = self._partitions.remove(topic_id_partition)
        if partition is None:
            self._problems.replica_removed(local.topic.name, topic_id_partition.partition)
            return
        self._fetchers.unfollow(partition)
        partition.close(error)
        self._move_checks.removed(partition)
        self._problems.replica_removed(partition.topic, topic_id_partition.partition)
        self._host.conflicts.replica_removed(partition.log.topic_partition)
        is_moved = error is ErrorCode.NOT_LEADER_OR_FOLLOWER
        self._logs.remove(partition, is_new_history=self._is_new_history, is_moved=is_moved, is_cancelled=is_cancelled)
        partition.release()

    def _remove_deleted(self, local: LocalPartition) -> None:
        self._remove(local, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)

    def _remove_reassigned(self, old: MetadataImage, local: LocalPartition) -> None:
        before = old.partition(local.topic.topic_id, local.partition.partition)
        is_cancelled = before is not None and self._broker_id in before.adding_replicas
        self._remove(local, ErrorCode.NOT_LEADER_OR_FOLLOWER, is_cancelled=is_cancelled)

    # --- retries ---------------------------------------------------------------------------------------------

    async def _retry_replicas(self, now_ms: int) -> None:
        async with self._partitions.changes:
            due = [key for key, retry_ms in self._replicas_to_retry.items() if retry_ms <= now_ms]
            await one_by_one(self._try_role, due)
            if due:
                await self._connect_replicas()

    def _try_role(self, key: TopicIdPartition) -> None:
        del self._replicas_to_retry[key]
        topic = self._partitions.image.topic_by_id(key.topic_id)
        image = self._partitions.image.partition(key.topic_id, key.partition)
        if topic is not None and image is not None and self._broker_id in image.replicas:
            self._apply(LocalPartition(topic, image))

    def try_later(self, topic_id_partition: TopicIdPartition) -> None:
        """Applies the metadata to this replica again in a few seconds."""
        self._replicas_to_retry[topic_id_partition] = self._clock.monotonic_ms() + _RETRY_MS

    def _try_when_name_is_free(self, key: TopicIdPartition) -> None:
        self.try_later(key)
        self._waiting_for_names[key] = None
        if self._name_wait is None:
            self._name_wait = start_task(self._wait_for_names(), name="replica-name-wait")

    async def _wait_for_names(self) -> None:
        """Creates the replicas that have the names of removed logs, once the checkpoints have forgotten those."""
        try:
            while self._waiting_for_names:
                keys, self._waiting_for_names = self._waiting_for_names, {}
                await self._log_dirs.checkpoint()
                now_ms = self._clock.monotonic_ms()
                self._replicas_to_retry.update((key, now_ms) for key in keys if key in self._replicas_to_retry)
                await self._retry_replicas(now_ms)
        finally:
            self._name_wait = None
