"""One replica of one partition on this broker: its log, its high watermark, and its role as leader or follower.

    from        to          when
    (none)      leader      metadata names this broker; the epoch is stored before the first append (rule 13)
    (none)      follower    metadata names another broker, or none
    leader      follower    a newer leader epoch; every waiting request is answered
    follower    leader      a newer leader epoch
    leader      suspended   the log failed; nothing is served or acknowledged
    suspended   leader      the controllers say that no other replica can lead
    any         closed      the topic is deleted, the replica is reassigned, or the broker stops

Each change happens without an await, so no other task sees an intermediate state. A full disk does not suspend a
leader: it refuses new records, and still serves the ones that it has.

Start with `lead` and `follow`. A leader's work is done by `LeaderReplica`, and a follower's by `FollowerReplica`.
"""

import logging
from typing import Final, Protocol, override

from ...base.invariant import invariant
from ...cluster.image import PartitionImage
from ...cluster.topic_config import TopicConfig, is_throttled
from ...proto.errors import ErrorCode, KafkaStorageError
from ...proto.identifiers import BrokerId, LeaderEpoch, Offset, TopicIdPartition
from ...proto.replication_pb2 import ReplicaPartitionData
from ..log.errors import DescriptorsExhaustedError, DiskFullError, LogCorruptError
from ..log.log_config import LogConfig
from ..log.log_table import ReplicaLimits
from ..log.partition_log import PartitionLog
from ..log.storage.rolling import Rolling
from .bucket_view import BucketView
from .coordinated_compaction import CoordinatedCompaction
from .epoch_state import EpochState
from .follower_replica import Checks, FollowerReplica
from .gaps import KnownGaps
from .guard import GuardWork, ReplicaGuard
from .leader_replica import LeaderHost, LeaderReplica, PartitionKey
from .problems import ReplicaProblems
from .purgatory import FetchQueue
from .repair.log_reads import LogReads
from .replica_state import ReplicaState
from .rules.follower import Action, Discard
from .rules.leader import LeaderState
from .rules.offsets import check_order
from .traffic import TopicTraffic

logger = logging.getLogger(__name__)

_IGNORE_FAILURES_MS: Final = 10_000
"""If no other replica can take over from a failed one, it keeps its role and ignores further failures for this long."""
_OFFER_INTERVAL_MS: Final = 10_000
"""While the disk is full, the controllers are asked this often to move a replica's role to another broker."""


class PartitionHost(LeaderHost, Protocol):
    """The part of the broker that a partition needs."""

    @property
    def broker_id(self) -> BrokerId: ...

    @property
    def replica_lag_time_max_ms(self) -> int: ...

    @property
    def problems(self) -> ReplicaProblems: ...

    @property
    def conflicts(self) -> GuardWork: ...

    @property
    def log_reads(self) -> LogReads: ...

    def replica_failed(self, partition: Partition, error: KafkaStorageError) -> None:
        """Asks the controllers to remove this replica from the ISR, and to end its leadership."""

    def fetch_again(self, partition: Partition) -> None:
        """Makes this follower send its position again, if it is fetching."""

    def checkpoint_first(self, partition: Partition) -> None:
        """Stops fetching until the checkpoints of this follower's log directory have been written."""


class Partition:
    """One replica. It has no role until `lead` or `follow` is called."""

    def __init__(
        self,
        host: PartitionHost,
        *,
        topic: str,
        topic_id_partition: TopicIdPartition,
        log: PartitionLog,
        high_watermark: Offset,
        config: TopicConfig,
        traffic: TopicTraffic | None = None,
    ) -> None:
        self.host: Final = host
        self.topic: Final = topic
        self.topic_id_partition: Final = topic_id_partition
        self.key: Final[PartitionKey] = (topic_id_partition.topic_id.bytes, topic_id_partition.partition)
        self.log: Final = log
        self.config = config
        self.traffic: Final = traffic or TopicTraffic()
        self.state: Final = ReplicaState(log, high_watermark)

        # The role.
        self.leader: LeaderReplica | None = None  # None unless this broker leads
        self.follower = FollowerReplica(self.state, host.clock)  # it does nothing while this broker leads
        self.leader_id: BrokerId | None = None
        self.closed: ErrorCode | None = None  # the error that requests get after `close`

        # The assignment, as the metadata has it.
        self.in_isr = False
        self.electable = False  # in the ISR, or an eligible leader replica (KIP-966)
        self.last_electable_epoch = -1  # the newest leader epoch in which it was electable
        self.replication_factor = 1  # without replicas that are still being added
        self.preferred_leader: BrokerId | None = None

        self.bucket: Final = BucketView(log)
        self.gaps: Final = KnownGaps()
        self._guard: ReplicaGuard | None = ReplicaGuard(self)  # these two are None after `release`
        self._compaction: CoordinatedCompaction | None = CoordinatedCompaction(self)

    @override
    def __str__(self) -> str:
        return f"{self.topic}-{self.topic_id_partition.partition}"

    @property
    def leader_epoch(self) -> LeaderEpoch | None:
        return self.state.leader_epoch

    @property
    def epoch_state(self) -> EpochState:
        return self.state.epoch_state

    @property
    def failure(self) -> KafkaStorageError | None:
        """Why a leader is suspended, or a follower could not append."""
        return self.state.failure

    @property
    def is_led(self) -> bool:
        """True if this broker leads, and the log can still be changed."""
        return self.leader is not None and self.log.failure is None and not self.log.closed

    @property
    def is_half_emptied(self) -> bool:
        return self.state.is_half_emptied

    @property
    def guard(self) -> ReplicaGuard:
        return self._guard or ReplicaGuard(self)

    @property
    def compaction(self) -> CoordinatedCompaction:
        return self._compaction or CoordinatedCompaction(self)

    # --- roles -----------------------------------------------------------------------------------------------

    def lead(self, image: PartitionImage, now_ms: int, log_level: int = logging.INFO) -> None:
        """Applies metadata that makes this broker the leader.

        :raises KafkaStorageError: the new epoch could not be stored; the partition is suspended.
        """
        if self._is_older(image):
            return
        self._apply_assignment(image)
        if self.leader is not None and self.leader_epoch == image.leader_epoch:
            self._update_leadership(self.leader, image, now_ms, log_level)
        else:
            self._begin_leadership(image, now_ms, log_level)

    def follow(self, image: PartitionImage, log_level: int = logging.INFO) -> bool:
        """Applies metadata that makes another broker the leader, or none. Returns True if the fetchers must be updated.

        :raises KafkaStorageError: a half emptied log could not be emptied. Call this again before anything is fetched.
        """
        if self._is_older(image):
            return False
        self._apply_assignment(image)
        if self.leader_epoch != image.leader_epoch or self.leader_id != image.leader:
            self._begin_following(image, log_level)
        if self.is_half_emptied:
            self._finish_emptying()
        guard_stopped_waiting = self.guard.take(image)
        if self.epoch_state.may_fetch:
            return guard_stopped_waiting
        self.epoch_state.start_fetching()
        self._suspend_if_log_failed()
        return True

    def reconfigure(self, config: TopicConfig, image: PartitionImage, now_ms: int) -> None:
        """Applies changed settings of the topic. `image` is the partition in the same metadata.

        If that metadata replaces this leader or starts a new leader epoch, the new min.insync.replicas is left to
        `lead` or `follow`, which are called next. Applying it now could advance the high watermark past records that
        will never be committed (rule 4).
        """
        self.config = config
        self.log.update_config(LogConfig.from_topic_config(config))
        if self.leader is not None:
            self.leader.log_starts.reconfigure(config)
            self.leader.flushed()  # flush.messages may have changed
        if self.leader is not None and self.leader_epoch == image.leader_epoch:
            self.leader.carry_out(self.leader.state.min_isr_changed(self._min_isr(), now_ms))

    def close(self, error: ErrorCode) -> None:
        """Ends the replica's role on this broker. Every waiting request gets `error`."""
        self.closed = error
        self._resign(error)

    def release(self) -> None:
        """Breaks the reference cycles of a replica that was closed and removed.

        Work that is still under way gets parts without any state from now on.
        """
        self._guard = None
        self._compaction = None
        if self.bucket.history is not None:
            self.bucket.history.detach()

    def _begin_leadership(self, image: PartitionImage, now_ms: int, log_level: int) -> None:
        produces = None
        if self.leader is not None and self.leader_epoch == image.leader_epoch - 1:
            # No other broker has led in between, so these requests may continue to wait.
            produces = self.leader.hand_over_produces()
        self._resign(ErrorCode.NOT_LEADER_OR_FOLLOWER)
        if self.bucket.overrules_log():
            self._start_where_bucket_ends()
        check_order(self.log.log_start_offset, self.high_watermark, self.log.log_end_offset)
        self._begin_epoch(image, leads=True)
        state = LeaderState(
            broker_id=self.host.broker_id,
            leader_epoch=image.leader_epoch,
            partition_epoch=image.partition_epoch,
            replicas=image.replicas,
            isr=image.isr,
            min_isr=self._min_isr(),
            log_end_offset=self.log.log_end_offset,
            high_watermark=self.high_watermark,
            active_brokers=self.host.active_brokers,
            lag_time_max_ms=self.host.replica_lag_time_max_ms,
            now_ms=now_ms,
            workers=self._workers_among(image),
        )
        self.leader = LeaderReplica(
            self.host,
            state,
            topic=self.topic,
            topic_id_partition=self.topic_id_partition,
            log=self.log,
            config=self.config,
            is_first=image.leader_epoch == image.first_leader_epoch,
            produces=produces,
        )
        self.guard.take(image)
        try:
            self.compaction.began_to_lead()
            self.log.assign_epoch(image.leader_epoch, self.log.log_end_offset)
        except KafkaStorageError as error:
            self._suspend(error)
            raise
        logger.log(
            log_level,
            "became_leader partition=%s epoch=%d start_offset=%d high_watermark=%d isr=%s",
            self,
            image.leader_epoch,
            self.log.log_end_offset,
            self.high_watermark,
            list(image.isr),
        )
        self.leader.carry_out(state.started(now_ms))
        self.host.unsettled(self.leader)
        self._suspend_if_log_failed()

    def _update_leadership(self, leader: LeaderReplica, image: PartitionImage, now_ms: int, log_level: int) -> None:
        """Applies a change of the replicas or the ISR within the same leader epoch."""
        effects = leader.state.metadata_changed(
            replicas=image.replicas,
            isr=image.isr,
            partition_epoch=image.partition_epoch,
            min_isr=self._min_isr(),
            now_ms=now_ms,
            workers=self._workers_among(image),
        )
        leader.carry_out(effects, log_level)
        self.host.unsettled(leader)
        self.compaction.look_again()

    def _begin_following(self, image: PartitionImage, log_level: int) -> None:
        is_first_role = self.leader_epoch is None
        self._resign(ErrorCode.NOT_LEADER_OR_FOLLOWER)
        self._begin_epoch(image, leads=False)
        logger.log(
            logging.DEBUG if is_first_role and image.leader is None else log_level,
            "became_follower partition=%s epoch=%d leader=%s log_end_offset=%d high_watermark=%d",
            self,
            image.leader_epoch,
            image.leader,
            self.log.log_end_offset,
            self.high_watermark,
        )

    def _begin_epoch(self, image: PartitionImage, *, leads: bool) -> None:
        self.leader_id = image.leader
        self.state.begin_epoch(image.leader_epoch)
        self.compaction.begin_epoch(leads=leads)

    def _resign(self, error: ErrorCode) -> None:
        """Ends the current role, and answers the requests that were waiting for it."""
        leader = self.leader
        self.leader = None
        if leader is not None:
            self.state.set_high_watermark(leader.state.high_watermark)
            leader.resign(error)
            leader.end()
        self.follower.resign()
        self.follower = FollowerReplica(self.state, self.host.clock)

    def _is_older(self, image: PartitionImage) -> bool:
        return self.leader_epoch is not None and image.leader_epoch < self.leader_epoch

    def _apply_assignment(self, image: PartitionImage) -> None:
        # Replicas that are still being added do not count. The controllers use the same rule.
        self.replication_factor = len(image.replicas) - len(image.adding_replicas)
        self.preferred_leader = next(iter(image.replicas), None)
        was_in_isr = self.in_isr
        self.in_isr = self.host.broker_id in image.isr
        self.electable = self.in_isr or self.host.broker_id in image.eligible_leader_replicas
        if self.electable:
            self.last_electable_epoch = image.leader_epoch
        if self.log.is_in_doubt and image.leader is not None:
            self.compaction.settle_presumed_log(is_elected=self.in_isr, leads=image.leader == self.host.broker_id)
        if self.in_isr and not was_in_isr:
            # The high watermark waits for this replica again, so a full disk must be reported at once.
            self.epoch_state.allow_offer()
            if self.epoch_state.waits_for_space and self.leader is None:
                self._offer_role(DiskFullError("the broker's disk is full"))

    def _workers_among(self, image: PartitionImage) -> dict[BrokerId, BrokerId] | None:
        """Returns the workers among the replicas, or None unless the partition is being reassigned.

        The result is a copy, because a worker may be unregistered before the leader learns that it has left the ISR.
        """
        if not image.reassigning:
            return None
        workers = self.host.workers
        return {replica: workers[replica] for replica in image.replicas if replica in workers}

    def _min_isr(self) -> int:
        return self.config.effective_min_insync_replicas(self.replication_factor)

    # --- offsets and readers ---------------------------------------------------------------------------------

    @property
    def high_watermark(self) -> Offset:
        """The end of the committed records, as far as this replica knows."""
        return self.state.high_watermark if self.leader is None else self.leader.state.high_watermark

    @property
    def last_stable_offset(self) -> Offset:
        """The end of what consumers may read under read_committed."""
        return self.log.last_stable_offset(self.high_watermark)

    @property
    def start_offset(self) -> Offset:
        """The first offset that clients can read. `log.log_start_offset` is the first one on this disk."""
        tiered_start = self.bucket.tiered_start
        return self.log.log_start_offset if tiered_start is None else tiered_start

    def end_offset_for_epoch(self, epoch: LeaderEpoch) -> tuple[LeaderEpoch | None, Offset]:
        """Returns the end of an epoch for clients, even if only the bucket still has its records."""
        in_bucket = self.bucket.end_of_forgotten_epoch(epoch)
        return self.log.end_offset_for_epoch(epoch) if in_bucket is None else in_bucket

    @property
    def fetches(self) -> FetchQueue:
        """The fetches that wait for more records to be committed."""
        return (self.leader or self.follower).fetches

    @property
    def stable_fetches(self) -> FetchQueue:
        """The fetches that wait for more stable records, under read_committed."""
        return (self.leader or self.follower).stable_fetches

    def limits(self, *, is_being_repaired: bool = False) -> ReplicaLimits:
        """Returns what this replica allows the upkeep of its log."""
        return ReplicaLimits(self.compaction.removable_below(), is_being_repaired)

    def wake_fetches(self) -> None:
        """Makes the waiting fetches read again."""
        self.fetches.finish_all()
        self.stable_fetches.finish_all()

    @property
    def throttled_as_leader(self) -> bool:
        """True if the leader's replication quota applies to what this replica sends."""
        replicas = self.config.leader_replication_throttled_replicas
        return is_throttled(replicas, self.topic_id_partition.partition, self.host.broker_id)

    @property
    def throttled_as_follower(self) -> bool:
        """True if the follower's replication quota applies to what this replica copies."""
        replicas = self.config.follower_replication_throttled_replicas
        return is_throttled(replicas, self.topic_id_partition.partition, self.host.broker_id)

    # --- copying from the leader -----------------------------------------------------------------------------

    def apply_leader_response(
        self, data: ReplicaPartitionData, records: bytes | None = None, rolling: Rolling = Rolling.AT_ONCE
    ) -> Action:
        """Applies a response of the leader as `rules/follower.py` decides, and returns the action that was taken.

        A caller that has already read `data.records` passes them as `records`, because protobuf copies them each time.

        :raises UnpreparedAppend: see `Rolling`. The response can be applied again.
        :raises CorruptRecordError: the records are incomplete, or do not continue this log.
        :raises KafkaStorageError: the disk failed.
        """
        invariant(self.leader is None, "a leader was handed another leader's records")
        checks = Checks(self.guard, self.compaction, self.electable, self.config.compacted)
        action = self.follower.apply(data, data.records if records is None else records, rolling, checks)
        if action is None:
            self.host.checkpoint_first(self)
            return Discard()
        return action

    def holds_position_back(self) -> bool:
        """Returns True if this follower must sync its log before it sends its position, which it then does.

        The leader counts every record below a position as replicated, so flush.messages applies to them (rule 3).
        It also takes the position's log start as stored, and acknowledges a deletion with it.
        """
        if not self.log.owes_sync:
            return False
        self.log.sync(then=self.fetch_again)
        return True

    @property
    def may_fetch(self) -> bool:
        """True if this replica is a follower that has begun to fetch, and is not closed."""
        return self.closed is None and self.leader is None and self.epoch_state.may_fetch

    def fetch_again(self) -> None:
        """Sends this follower's position again, because something in it has changed."""
        self.host.fetch_again(self)

    def leave_isr(self) -> None:
        """Asks the controllers to stop counting this follower as electable, because it must copy its log again."""
        self.host.replica_failed(self, KafkaStorageError(f"{self}: the log must be copied again"))

    def _start_where_bucket_ends(self) -> None:
        end_offset = Offset(self.bucket.record.end_offset)
        self.log.explain_restart(end_offset)
        self._start_over(end_offset)

    def _start_over(self, offset: Offset) -> None:
        self.state.start_over(offset)
        self.compaction.stop_recopying()

    def _finish_emptying(self) -> None:
        """Empties a half emptied log as soon as nothing depends on it.

        This must wait for the start of a leader epoch in which the replica cannot be elected. Until then, the leader
        remembers the old log end offset, and would take the empty replica back into the ISR. It must also wait for a
        leader to copy from, because an unclean election may need the remaining records.
        """
        is_needed = self.leader_id is None and self.log.log_end_offset > self.log.log_start_offset
        if self.electable:
            self.suspend(KafkaStorageError(f"{self}: the log is half emptied, and this replica may still be elected"))
        elif not self.epoch_state.may_fetch and not is_needed:
            self._start_over(Offset(0))  # its log start offset may come from a log that diverged from the leader's
            self.state.stop_emptying()

    # --- failures of the log ---------------------------------------------------------------------------------

    def suspend(self, error: KafkaStorageError) -> None:
        """Handles a failure of the log (rule 27).

        A leader stops serving, and asks the controllers for another leader. A follower keeps trying, but leaves the
        ISR, because the high watermark would wait for it. Three kinds of errors suspend nothing:

        * If the disk is full, the role is offered to replicas on other disks.
        * If file descriptors ran out, the client retries.
        * If a range of the log is damaged, it is repaired while the rest is served (rule 39).
        """
        if isinstance(error, DiskFullError):
            self._offer_role(error)
        elif not isinstance(error, (DescriptorsExhaustedError, LogCorruptError)):
            self._suspend(error)

    def resume(self) -> bool:
        """Resumes work after a failure of the log, because no other replica can lead.

        Returns False if the leader epoch still cannot be stored. The leader then stays suspended (rule 13).
        """
        now_ms = self.host.clock.monotonic_ms()
        leader = self.leader
        if leader is not None and self.log.latest_epoch != leader.leader_epoch:
            try:
                self.log.assign_epoch(leader.leader_epoch, self.log.log_end_offset)
            except KafkaStorageError as error:
                self.state.set_failure(error)
                return False
            self.state.set_failure(None)
            leader.carry_out(leader.state.started(now_ms))
        self.state.set_failure(None)
        self.state.stop_emptying()
        self.epoch_state.ignore_failures_until(now_ms + _IGNORE_FAILURES_MS)
        if leader is not None:
            self.host.unsettled(leader)
        return True

    def go_offline(self) -> None:
        """Handles a failure of the log directory. The controllers are told even if the log had failed before."""
        self.state.set_failure(None)
        self.epoch_state.ignore_failures_until(0)
        self._suspend_if_log_failed()

    @property
    def is_offline(self) -> bool:
        """True if the log directory has failed (rule 46)."""
        return self.log.is_offline

    @property
    def failing(self) -> bool:
        """True if the log failed and the controllers may not know that yet."""
        must_leave = self.is_half_emptied or self.compaction.recopy_reason is not None
        is_failing = self.failure is not None or (must_leave and self.electable)
        return is_failing and self.leader_epoch is not None and self.closed is None

    def _suspend(self, error: KafkaStorageError) -> None:
        if self.host.clock.monotonic_ms() < self.epoch_state.ignore_failures_until_ms:
            return
        was_suspended = self.failure is not None and self.leader is not None
        self.state.set_failure(error)
        if was_suspended:
            return
        level = logging.DEBUG if isinstance(error, DiskFullError) else logging.ERROR  # a full disk is logged once
        logger.log(level, "replica_failed partition=%s epoch=%s error=%s", self, self.leader_epoch, error)
        if self.leader is not None:
            self.leader.resign(ErrorCode.NOT_LEADER_OR_FOLLOWER)
        if self.in_isr or (self.is_half_emptied and self.electable):
            self.host.replica_failed(self, error)

    def _suspend_if_log_failed(self) -> None:
        """Suspends the partition if its log failed in an earlier leader epoch: the controllers may not know that."""
        if self.log.failure is not None and self.failure is None:
            self.suspend(KafkaStorageError(f"{self}: {self.log.failure}"))

    # --- a full disk -----------------------------------------------------------------------------------------

    @property
    def only_lacks_space(self) -> bool:
        """True if the log is intact, and only the disk is full."""
        if self.is_half_emptied:
            return False
        if self.failure is not None:
            return isinstance(self.failure, DiskFullError)
        return self.epoch_state.offers_role

    def stop_offering_role(self) -> None:
        """Stops asking the controllers to move this replica's role. A disk that stays full causes a new offer later."""
        self.epoch_state.stop_offering_role()

    def stop_waiting_for_space(self) -> None:
        """Lets this follower copy again. If the disk is still full, its next append finds that out."""
        self.epoch_state.stop_waiting_for_space()
        self.fetch_again()

    def _offer_role(self, error: DiskFullError) -> None:
        """Asks the controllers to let a replica with free space take over from this one."""
        now_ms = self.host.clock.monotonic_ms()
        if error.was_tried:
            self.log.disk.ran_out(now_ms)
            self.epoch_state.disk_filled(is_follower=self.leader is None)
            self.log.disk.note_waiting()
        if self.in_isr and self.closed is None and now_ms >= self.epoch_state.next_offer_ms:
            self.epoch_state.offer_role(next_offer_ms=now_ms + _OFFER_INTERVAL_MS)
            self.host.replica_failed(self, error)
