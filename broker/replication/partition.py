"""One replica of one partition on this broker: its log, its high watermark, and its role as leader or follower.

    from        to          when
    (none)      leader      metadata names this broker; the epoch is stored before the first append (rule 13)
    (none)      follower    metadata names another broker, or none
    leader      follower    a newer leader epoch; every waiting request is answered
    follower    leader      a newer leader epoch
    leader      suspended   the log failed: nothing is served or acknowledged until the controllers move the
                                leadership, or say that no other replica can lead (then this one resumes). A full disk
                                suspends nothing: the leader refuses records, and still serves the ones it has
    any         closed      the topic is deleted, the replica reassigned, or the broker stops

Each change happens without an await, so no other task sees an intermediate state.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final, Protocol

from ...cluster.image import PartitionImage
from ...cluster.invariant import invariant
from ...cluster.remote_log import NO_REMOTE_LOG
from ...cluster.topic_config import TopicConfig, is_throttled
from ...cluster.topic_names import INTERNAL_TOPICS
from ...proto.bucket_pb2 import RemoteLogRecord
from ...proto.errors import ErrorCode, KafkaStorageError
from ...proto.identifiers import BrokerId, LeaderEpoch, Offset, TopicIdPartition
from ...proto.offset_gaps import Gaps, gaps_of
from ...proto.replication_pb2 import ReplicaPartitionData
from ..log.disk_gauge import DiskGauge
from ..log.errors import DescriptorsExhaustedError, DiskFullError, LogCorruptError
from ..log.log_config import LogConfig
from ..log.log_repair import LogRepair
from ..log.partition_log import PartitionLog
from .coordinated_compaction import CoordinatedCompaction
from .guard import GuardWork, ReplicaGuard
from .leader_replica import LeaderHost, LeaderReplica, PartitionKey
from .problems import ReplicaProblems
from .purgatory import FetchQueue
from .repair.log_reads import LogReads
from .rules.follower import Action, AppendRecords, Discard, LeaderResponse, StartOverAt, TruncateTo, decide
from .rules.leader import LeaderState
from .rules.offsets import check_order, follower_high_watermark
from .traffic import TopicTraffic
from .transactions.stable_fetches import SURELY_ENOUGH_BYTES, StableFetches

if TYPE_CHECKING:
    from ..bucket.history import History
from ..bucket.objects import Block

logger = logging.getLogger(__name__)

_ALONE_MS: Final = 10_000
_OFFER_AGAIN_MS: Final = 10_000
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

    def flush_first(self, partition: Partition) -> None:
        """Flushes this follower's log before its leader learns the log end offset."""


class Partition:
    """One replica. `leader` is None unless this broker leads, and `leader_epoch` is None until metadata was applied."""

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
        self._high_watermark = high_watermark  # not used while this broker leads: see the property
        self.config = config
        self.traffic: Final = traffic or TopicTraffic()
        self.leader: LeaderReplica | None = None
        self.leader_id: BrokerId | None = None
        self.leader_epoch: LeaderEpoch | None = None
        self.failure: KafkaStorageError | None = None  # if set, a leader is suspended, or a follower could not append
        self.is_half_emptied = False  # the disk failed while a start-over emptied the log
        self.may_fetch = False  # true once fetching has begun in this leader epoch
        self.closed: ErrorCode | None = None
        self.confirmed_round = 0  # the last confirmation round that the leader of this epoch has asked about
        self.retry_ms = 0  # the follower's last back-off time, or 0 without an error
        self.in_isr = False
        self.electable = False  # in the ISR, or an eligible leader replica (KIP-966)
        self.last_electable_epoch = -1  # the newest leader epoch in which it was electable
        self.replication_factor = 1  # without replicas that are still being added
        self.preferred_leader: BrokerId | None = None
        self._follower_fetches: FetchQueue | None = None  # consumers that read from this follower (KIP-392)
        self._follower_stable_fetches: StableFetches | None = None  # the same under read_committed
        self.lacks_space = False  # the disk is full, and the controllers should give this replica's role to another
        self._offer_again_ms = 0  # not before that time again
        self.waits_for_space = False  # a follower that copies nothing until its disk has space
        self._alone_until_ms = 0  # until then, failures of the log are not reported to the controllers again
        self.remote: RemoteLogRecord = NO_REMOTE_LOG  # what the bucket has; see `take_remote`
        self.tiered_start: Offset | None = None
        self.history: History | None = None  # None: this broker has no bucket
        self.guard: Final = ReplicaGuard(self)
        log.applies_retention = False
        self.compaction: Final = CoordinatedCompaction(self)

    def __str__(self) -> str:
        return f"{self.topic}-{self.topic_id_partition.partition}"

    @property
    def high_watermark(self) -> Offset:
        """The end of the committed records, as far as this replica knows."""
        return self._high_watermark if self.leader is None else self.leader.state.high_watermark

    @property
    def gaps(self) -> Gaps:
        """The offsets that restores have left unused."""
        setting = self.config.klamm_offset_gaps
        return gaps_of(setting, self.topic_id_partition.partition) if setting else ()

    @property
    def start_offset(self) -> Offset:
        """The first offset that clients can read. `log.log_start_offset` is the first one on this disk."""
        return self.log.log_start_offset if self.tiered_start is None else self.tiered_start

    @property
    def last_stable_offset(self) -> Offset:
        """The end of what consumers may read under read_committed."""
        return self.log.last_stable_offset(self.high_watermark)

    @property
    def is_offline(self) -> bool:
        """True if the log directory has failed (rule 46)."""
        return self.log.storage.is_offline

    @property
    def failing(self) -> bool:
        """True if the log failed and the controllers may not know that yet."""
        must_leave = self.is_half_emptied or self.compaction.recopy_reason is not None
        is_failing = self.failure is not None or (must_leave and self.electable)
        return is_failing and self.leader_epoch is not None and self.closed is None

    @property
    def only_lacks_space(self) -> bool:
        """True if the log is intact, and only the disk is full."""
        return not self.is_half_emptied and (
            isinstance(self.failure, DiskFullError) if self.failure else self.lacks_space
        )

    @property
    def fetches(self) -> FetchQueue:
        """The fetches that wait for more records to be committed."""
        if self.leader is not None:
            return self.leader.fetches
        if self._follower_fetches is None:
            self._follower_fetches = FetchQueue()
        return self._follower_fetches

    @property
    def stable_fetches(self) -> FetchQueue:
        """The fetches that wait for more stable records, under read_committed."""
        if self.leader is not None:
            return self.leader.stable_fetches
        if self._follower_stable_fetches is None:
            self._follower_stable_fetches = StableFetches(self.last_stable_offset, self.high_watermark)
        return self._follower_stable_fetches.queue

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

    def wake_fetches(self) -> None:
        """Makes the waiting fetches read again."""
        self.fetches.finish_all()
        self.stable_fetches.finish_all()

    # --- the bucket ------------------------------------------------------------------------------------------

    def take_remote(self, record: RemoteLogRecord) -> None:
        """Applies what the metadata say about the bucket. Call it before `lead` with the same metadata."""
        self.remote = record
        self.tiered_start = Offset(record.start_offset) if record.is_tiered else None
        self.log.uploaded_below = Offset(record.end_offset if record.is_tiered else 0)

    @property
    def follower_start(self) -> Offset:
        """Where a new replica begins. Recovered metadata may know less of the bucket than this disk has dropped."""
        return Offset(max(self.log.uploaded_below if self.remote.newest else 0, self.log.log_start_offset))

    @property
    def intact_only_in_bucket_below(self) -> int:
        """The end of the last damage that no replica can repair, but whose records the bucket has; or else 0."""
        log = self.log
        ends = [damaged.end_offset for damaged in log.damage.unrepairable if damaged.end_offset <= log.uploaded_below]
        return max(ends, default=0)

    @property
    def last_copies(self) -> list[Block]:
        """The blocks that are damaged in the bucket, and of which this disk still has records."""
        damaged = () if self.history is None else self.history.damaged
        return [block for block in damaged if block.end_offset > self.log.log_start_offset]

    def must_read_from_bucket(self, offset: int) -> bool:
        """Returns True if `offset` is below `intact_only_in_bucket_below`, unless the disk has its last copy."""
        if offset >= self.intact_only_in_bucket_below:
            return False
        return not any(block.base_offset <= offset < block.end_offset for block in self.last_copies)

    def continues(self, end_offset: int, leader_epoch: int) -> bool:
        """Returns False if this log is known to lack the batch of that epoch which ends at `end_offset`."""
        if self._has_older_epoch_at(end_offset, leader_epoch):
            return False
        known = self.log.epoch_cache.epoch_for_offset(end_offset - 1)
        return end_offset <= self.log.log_end_offset and known in (None, leader_epoch)

    def _has_older_epoch_at(self, offset: int, leader_epoch: int) -> bool:
        """Returns True if `offset` is known to have an older epoch. That shows a fork even if the log starts there."""
        epoch = self.log.epoch_cache.epoch_for_offset(offset)
        return epoch is not None and epoch < leader_epoch and not self.log.damage.at(offset)

    @property
    def continues_bucket(self) -> bool:
        """False if the bucket has committed records that this log has lost, by a power cut or an unclean election."""
        record = self.remote
        if not record.newest:
            return record.end_offset <= self.log.log_end_offset
        return self.continues(record.end_offset, record.newest[-1].blocks[-1].leader_epoch)

    def end_offset_for_epoch(self, epoch: LeaderEpoch) -> tuple[LeaderEpoch | None, Offset]:
        """Returns the end of an epoch for clients.

        Unlike the log's method, it also asks the bucket, which knows the epochs that the disk has forgotten.
        """
        earliest = self.log.epoch_cache.earliest_epoch
        if self.history is not None and self.tiered_start is not None and earliest is not None and epoch < earliest:
            in_bucket = self.history.end_offset_for_epoch(epoch)
            if in_bucket is not None:
                return in_bucket
        return self.log.end_offset_for_epoch(epoch)

    def _start_where_bucket_ends(self) -> None:
        """Makes sure that the log continues the records in the bucket.

        In a tiered topic the bucket counts as a replica: its offsets must never be given to other records.
        """
        log = self.log
        end_offset = Offset(self.remote.end_offset)
        newest = self.remote.newest
        is_compacted = end_offset <= max(log.compaction.cleaned_to, log.state.cleaned_by)
        # The gaps that compaction leaves can make an epoch seem newer than it was, but never older.
        is_forked = bool(newest) and self._has_older_epoch_at(end_offset, newest[-1].blocks[-1].leader_epoch)
        is_guess = log.damage.at(end_offset - 1) or (is_compacted and not is_forked)
        if end_offset <= log.log_end_offset and is_guess:  # the epochs of damaged and compacted batches are not known
            return
        log.state.due_ms = 0
        log.state.explain(end_offset, log.log_start_offset)
        self._start_over(end_offset)

    # --- roles -----------------------------------------------------------------------------------------------

    def lead(self, image: PartitionImage, now_ms: int, log_level: int = logging.INFO) -> None:
        """Applies metadata that makes this broker the leader.

        :raises KafkaStorageError: the new epoch could not be stored; the partition is suspended.
        """
        if self._is_older(image):
            return
        self._take_assignment(image)
        if self.leader is not None and self.leader_epoch == image.leader_epoch:
            state = self.leader.state
            self.leader.carry_out(
                state.metadata_changed(
                    replicas=image.replicas,
                    isr=image.isr,
                    partition_epoch=image.partition_epoch,
                    min_isr=self._min_isr(),
                    now_ms=now_ms,
                    workers=self._workers_among(image),
                )
            )
            self.host.unsettled(self.leader)
            self.compaction.look_again()
            return
        self._begin_leadership(image, now_ms, log_level)

    def _begin_leadership(self, image: PartitionImage, now_ms: int, log_level: int) -> None:
        # If this is the next epoch, no other broker led in between, so requests may continue to wait for the ISR.
        goes_on = self.leader if self.leader_epoch is not None and image.leader_epoch == self.leader_epoch + 1 else None
        produces = None if goes_on is None else goes_on.hand_over_produces()
        self._resign(ErrorCode.NOT_LEADER_OR_FOLLOWER)
        if self.tiered_start is not None and not self.continues_bucket:
            self._start_where_bucket_ends()
        check_order(self.log.log_start_offset, self.high_watermark, self.log.log_end_offset)
        self.leader_id = image.leader
        self.leader_epoch = image.leader_epoch
        self.failure = None
        self.retry_ms = 0
        self._alone_until_ms = self._offer_again_ms = 0
        self.lacks_space = self.waits_for_space = False
        self.compaction.begin_epoch(leads=True)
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
            produces=produces,
        )
        self.guard.take(image)
        self.log.applies_retention = True
        self.log.on_retention = self.leader.log_start_advanced
        self.log.on_flushed = self.leader.flushed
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
        self._check_log()

    def _check_log(self) -> None:
        """Suspends the partition if its log failed in an earlier leader epoch: the controllers may not know that."""
        if self.log.failure is not None and self.failure is None:
            self.suspend(KafkaStorageError(f"{self}: {self.log.failure}"))

    def follow(self, image: PartitionImage, log_level: int = logging.INFO) -> bool:
        """Applies metadata that makes another broker the leader, or none. Returns True if the fetchers must be updated.

        :raises KafkaStorageError: a half emptied log could not be emptied. Call this again before anything is fetched.
        """
        if self._is_older(image):
            return False
        self._take_assignment(image)
        changed = self.leader_epoch != image.leader_epoch or self.leader_id != image.leader
        if changed:
            is_first = self.leader_epoch is None
            self._resign(ErrorCode.NOT_LEADER_OR_FOLLOWER)
            self.leader_id = image.leader
            self.leader_epoch = image.leader_epoch
            self.confirmed_round = 0
            self.compaction.begin_epoch(leads=False)
            self.may_fetch = False
            self.failure = None
            self.retry_ms = 0
            self._alone_until_ms = self._offer_again_ms = 0
            self.lacks_space = self.waits_for_space = False
            logger.log(
                logging.DEBUG if is_first and image.leader is None else log_level,
                "became_follower partition=%s epoch=%d leader=%s log_end_offset=%d high_watermark=%d",
                self,
                image.leader_epoch,
                image.leader,
                self.log.log_end_offset,
                self.high_watermark,
            )
        if self.is_half_emptied:
            self._finish_emptying()
        resumes = self.guard.take(image)
        if self.may_fetch:
            return resumes
        self.may_fetch = True
        self._check_log()
        return True

    def _finish_emptying(self) -> None:
        """Empties a half emptied log once nothing depends on it.

        That is at the start of a leader epoch in which this replica cannot be elected. Only then has the leader
        forgotten this log's end offset, because of which it would take the emptied replica back into the ISR. And
        while there is no leader to copy from, an unclean election may need the remaining records.
        """
        is_needed = self.leader_id is None and self.log.log_end_offset > self.log.log_start_offset
        if self.electable:
            self.suspend(KafkaStorageError(f"{self}: the log is half emptied, and this replica may still be elected"))
        elif not self.may_fetch and not is_needed:
            self._start_over(Offset(0))  # its log start offset may come from a log that diverged from the leader's
            self.is_half_emptied = False

    def close(self, error: ErrorCode) -> None:
        """Ends the replica's role on this broker. Every waiting request gets `error`."""
        self.closed = error
        self._resign(error)

    def suspend(self, error: KafkaStorageError) -> None:
        """Handles a failure of the log. A leader stops serving, and asks the controllers for another leader (rule 27).

        A follower keeps trying, but leaves the ISR, because the high watermark would wait for it. If only file
        descriptors ran out, nothing is suspended: the client retries. The same holds if the disk is full, but then a
        replica on another disk may be able to continue. A damaged range is repaired while the rest serves (rule 39).
        """
        if isinstance(error, DiskFullError):
            self._offer_role(error)
        elif not isinstance(error, (DescriptorsExhaustedError, LogCorruptError)):
            self._suspend(error)

    def go_offline(self) -> None:
        """Handles a failure of the log directory. The controllers are told even if the log had failed before."""
        self.failure = None
        self._alone_until_ms = 0
        self._check_log()

    def _offer_role(self, error: DiskFullError) -> None:
        now_ms = self.host.clock.monotonic_ms()
        if error.was_tried:
            self.log.disk.ran_out(now_ms)
            self.waits_for_space = self.leader is None
            self.log.disk.has_waiting = True
        if self.in_isr and self.closed is None and now_ms >= self._offer_again_ms:
            self._offer_again_ms = now_ms + _OFFER_AGAIN_MS
            self.lacks_space = True
            self.host.replica_failed(self, error)

    def _suspend(self, error: KafkaStorageError) -> None:
        if self.host.clock.monotonic_ms() < self._alone_until_ms:
            return
        first = self.failure is None
        self.failure = error
        if not first and self.leader is not None:
            return
        level = logging.DEBUG if isinstance(error, DiskFullError) else logging.ERROR  # a full disk is logged once
        logger.log(level, "replica_failed partition=%s epoch=%s error=%s", self, self.leader_epoch, error)
        if self.leader is not None:
            self.leader.resign(ErrorCode.NOT_LEADER_OR_FOLLOWER)
        if self.in_isr or (self.is_half_emptied and self.electable):
            self.host.replica_failed(self, error)

    def resume(self) -> bool:
        """Continues after a failure, because no other replica can lead.

        Returns False if the start of this leadership cannot be stored: then it has not begun (rule 13).
        """
        now_ms = self.host.clock.monotonic_ms()
        leader = self.leader
        if leader is not None and self.log.epoch_cache.latest_epoch != leader.leader_epoch:
            try:
                self.log.assign_epoch(leader.leader_epoch, self.log.log_end_offset)
            except KafkaStorageError as error:
                self.failure = error
                return False
            self.failure = None
            leader.carry_out(leader.state.started(now_ms))
        self.failure = None
        self.is_half_emptied = False
        self._alone_until_ms = now_ms + _ALONE_MS
        if leader is not None:
            self.host.unsettled(leader)
        return True

    def reconfigure(self, config: TopicConfig, image: PartitionImage, now_ms: int) -> None:
        """Applies changed settings of the topic. `image` is the partition in the same metadata.

        If that metadata replaces this leader, or gives it another epoch, the new min.insync.replicas must not apply
        first: records in flight may never be committed (rule 4). `lead` and `follow` are called after this.
        """
        self.config = config
        self.log.update_config(LogConfig.from_topic_config(config))
        if self.leader is not None and self.leader_epoch == image.leader_epoch:
            self.leader.carry_out(self.leader.state.min_isr_changed(self._min_isr(), now_ms))

    def _resign(self, error: ErrorCode) -> None:
        leader, self.leader = self.leader, None
        if leader is not None:
            self._high_watermark = leader.state.high_watermark
            self.log.applies_retention = False
            self.log.on_retention = None
            self.log.on_flushed = None
            leader.resign(error)
        if self._follower_fetches is not None:
            self._follower_fetches.finish_all()
            self._follower_fetches = None
        if self._follower_stable_fetches is not None:
            self._follower_stable_fetches.queue.finish_all()
            self._follower_stable_fetches = None

    def _is_older(self, image: PartitionImage) -> bool:
        return self.leader_epoch is not None and image.leader_epoch < self.leader_epoch

    def _take_assignment(self, image: PartitionImage) -> None:
        # Replicas that are still being added do not count. The controllers use the same rule.
        self.replication_factor = len(image.replicas) - len(image.adding_replicas)
        self.preferred_leader = next(iter(image.replicas), None)
        self.log.first_leader_epoch = image.first_leader_epoch
        was_in_isr, self.in_isr = self.in_isr, self.host.broker_id in image.isr
        self.electable = self.in_isr or self.host.broker_id in image.eligible_leader_replicas
        if self.electable:
            self.last_electable_epoch = image.leader_epoch
        if self.log.state.is_in_doubt and image.leader is not None:
            self.compaction.settle_presumed_log(is_elected=self.in_isr, leads=image.leader == self.host.broker_id)
        if self.in_isr and not was_in_isr:
            self._offer_again_ms = 0  # the high watermark waits for it again
            if self.waits_for_space and self.leader is None:
                self._offer_role(DiskFullError("the broker's disk is full"))

    def _workers_among(self, image: PartitionImage) -> dict[BrokerId, BrokerId] | None:
        """Returns the workers among the replicas of a partition that is being reassigned.

        It is a copy that belongs to this ISR: a worker may be unregistered before the leader hears that it has left.
        """
        if not image.reassigning:
            return None
        workers = self.host.workers
        return {replica: workers[replica] for replica in image.replicas if replica in workers}

    def _min_isr(self) -> int:
        return self.config.effective_min_insync_replicas(self.replication_factor)

    # --- the follower's side ---------------------------------------------------------------------------------

    def apply_leader_response(self, data: ReplicaPartitionData, records: bytes | None = None) -> Action:
        """Lets the follower's core decide about the leader's answer, carries out the action, and returns it.

        Callers that have read the `records` of `data` pass them, because protobuf copies them each time.

        :raises CorruptRecordError: the records are incomplete, or do not continue this log.
        :raises KafkaStorageError: the disk failed.
        """
        invariant(self.leader is None, "a leader was handed another leader's records")
        if records is None:
            records = data.records
        response = _response_of(data, has_records=bool(records))
        if data.is_log_start_only or self.guard.waits_for is not None:
            return self._take_log_start_only(data, response)
        action = decide(LeaderEpoch(-1) if self.leader_epoch is None else self.leader_epoch, self.log, response)
        if isinstance(action, AppendRecords) and (self.config.compacted or self.compaction.is_concerned(data)):
            action = self.compaction.check(action, data)
        if isinstance(action, (TruncateTo, StartOverAt)):
            action = self.guard.check_cut(action, response, data, keeps_copy=self.compaction.keeps_copy)
        high_watermark = self._high_watermark
        if isinstance(action, AppendRecords):
            self._append(data, records, response)
        elif isinstance(action, TruncateTo):
            # An electable replica holds every committed record, so it must never truncate one, and compaction here has
            # not relied on the records that are now truncated. It may be elected before it has copied the log again, so
            # it keeps the rest.
            if self.electable or self.log.compaction.is_complete_below(action.offset):
                if action.offset == response.log_start_offset:
                    self._hide_below(action.offset)
                self._truncate_to(action.offset)
                is_lost = self.log.epoch_cache.latest_epoch is None and response.log_start_offset < action.offset
                if is_lost and not self.electable:  # the deleted records may have diverged from the leader's
                    self._start_over(response.log_start_offset)
            else:  # compaction removed records, which the leader still has, in favour of some that are truncated now
                self._start_over(response.log_start_offset)
            self._note_epoch(response.leader_epoch)
        elif isinstance(action, StartOverAt):
            self._start_over(action.offset if self.electable else response.log_start_offset)
            self._take_producers(data, response.log_start_offset)
            self._note_epoch(response.leader_epoch)
        if self._high_watermark < high_watermark:
            self.guard.high_watermark_fell()
        check_order(self.log.log_start_offset, self._high_watermark, self.log.log_end_offset)
        return action

    def fetch_again(self) -> None:
        """Sends this follower's position again, because something in it has changed."""
        self.host.fetch_again(self)

    def leave_isr(self) -> None:
        """Asks the controllers to make a follower that must copy its log again neither in sync nor eligible."""
        self.host.replica_failed(self, KafkaStorageError(f"{self}: the log must be copied again"))

    def _take_log_start_only(self, data: ReplicaPartitionData, response: LeaderResponse) -> Action:
        """Takes only the log start from a response.

        A follower that has withdrawn its position takes nothing else from its leader.
        """
        is_current = data.is_log_start_only and response.leader_epoch == self.leader_epoch
        if is_current and self.guard.waits_for is None and self.guard.explains_log_start(data):
            self.log.advance_log_start_to(min(response.log_start_offset, self._high_watermark))
        return Discard()

    def _append(self, data: ReplicaPartitionData, records: bytes, response: LeaderResponse) -> None:
        log = self.log
        if log.log_start_offset == log.log_end_offset:
            self._take_producers(data, response.fetch_offset)
        if response.has_records:
            disk = self.log.disk
            if disk.free_bytes - len(records) < disk.copy_floor:
                self._check_space(disk)
            disk.free_bytes -= len(records)
            now_ms = self.host.clock.wall_ms()
            try:
                log.append_as_follower(
                    records,
                    now_ms=now_ms,
                    gaps=data.offset_gaps,
                    # The leader's own value is better than its high watermark: each change of this is written to disk.
                    cleaned_by=data.cleaned_by or response.high_watermark,
                    cleaned_by_epoch=LeaderEpoch(data.cleaned_by_epoch) if data.cleaned_by else response.leader_epoch,
                )
            except KafkaStorageError:
                self._keep_high_watermark_within()  # an empty log may have moved its start offset for the first batch
                if log.segments.is_empty:
                    self._start_over_later()
                raise
            self.failure = None
            if log.owes_flush:
                self.host.flush_first(self)
        else:
            self._note_epoch(response.leader_epoch)
        before = self._high_watermark
        self._high_watermark = follower_high_watermark(before, response.high_watermark, log.log_end_offset)
        if self._high_watermark > before:
            if self._follower_fetches is not None:
                self._follower_fetches.finish_all()
            if self._follower_stable_fetches is not None:
                committed = ((self._high_watermark, SURELY_ENOUGH_BYTES),)
                self._follower_stable_fetches.advance(self._high_watermark, self.last_stable_offset, committed)
        is_settled = response.log_start_offset == log.log_start_offset and self.guard.has_matched
        if not is_settled and self.guard.allows_log_start(response, data):
            log.advance_log_start_to(min(response.log_start_offset, self._high_watermark))
            if response.log_start_offset < log.log_start_offset and self.guard.has_lost_start:
                LogRepair(log).lower_start(response.log_start_offset, self.host.clock.wall_ms())

    def _take_producers(self, data: ReplicaPartitionData, offset: Offset) -> None:
        log = self.log
        if data.producers and log.segments.is_empty and log.log_end_offset == offset and not len(log.producer_states):
            log.take_producers(data.producers)

    def _check_space(self, disk: DiskGauge) -> None:
        try:
            disk.check(is_copy=True, is_own_state=self.topic in INTERNAL_TOPICS)
        except DiskFullError:
            self.waits_for_space = disk.has_waiting = True
            raise

    def _note_epoch(self, leader_epoch: LeaderEpoch) -> None:
        """Stores the leader epoch of an empty log that ends at the same offset as this leader's log.

        Otherwise a later leader from an unclean election, which has written other records up to that offset, could not
        detect that they are missing here, and would take this replica into the ISR (rule 12).
        """
        if self.log.epoch_cache.latest_epoch is None and self.log.log_end_offset > 0:
            self.log.assign_epoch(leader_epoch, self.log.log_end_offset)

    def _truncate_to(self, offset: Offset) -> None:
        logger.info(
            "truncated partition=%s epoch=%s log_end_offset=%d to=%d high_watermark=%d",
            self,
            self.leader_epoch,
            self.log.log_end_offset,
            offset,
            self.high_watermark,
        )
        try:
            self.log.truncate_to(offset)
        finally:
            self._keep_high_watermark_within()

    def _hide_below(self, offset: Offset) -> None:
        """Deletes the records below `offset`, where the leader's log starts.

        The logs may have diverged in records that the leader has deleted (`end_offset_for`). Then the ones here were
        never committed, and must not be served, not even after a restart (rule 2).
        """
        self._high_watermark = max(self._high_watermark, offset)
        self.log.advance_log_start_to(offset, at_once=True)

    def _start_over(self, offset: Offset) -> None:
        logger.warning(
            "started_over partition=%s epoch=%s log_start_offset=%d log_end_offset=%d at=%d",
            self,
            self.leader_epoch,
            self.log.log_start_offset,
            self.log.log_end_offset,
            offset,
        )
        try:
            self.log.truncate_fully_and_start_at(offset)
        except KafkaStorageError:
            self._start_over_later()
            raise
        finally:
            self._keep_high_watermark_within()
        self.failure = None
        self.compaction.stop_recopying()

    def _start_over_later(self) -> None:
        """Arranges for `follow` to be repeated if the log failed while it was being emptied: until then it accepts no
        records.

        This is safe in the same leader epoch, too: the log end offset that the leader knows is outdated, and does not
        make it take this replica into the ISR.
        """
        if self.log.failure is not None:
            self.is_half_emptied = True
            self.may_fetch = False

    def _keep_high_watermark_within(self) -> None:
        """Keeps the high watermark within the log, even if the disk failed after the log was truncated (rule 4)."""
        self._high_watermark = min(max(self._high_watermark, self.log.log_start_offset), self.log.log_end_offset)


def _response_of(data: ReplicaPartitionData, *, has_records: bool) -> LeaderResponse:
    diverging = None
    if data.HasField("diverging_epoch"):
        diverging = (LeaderEpoch(data.diverging_epoch.epoch), Offset(data.diverging_epoch.end_offset))
    return LeaderResponse(
        leader_epoch=LeaderEpoch(data.leader_epoch),
        fetch_offset=Offset(data.fetch_offset),
        error=ErrorCode.of(data.error_code),
        high_watermark=Offset(data.high_watermark),
        log_start_offset=Offset(data.log_start_offset),
        diverging_epoch=diverging,
        has_records=has_records,
    )
