"""Keeps a follower from deleting records just because its leader lacks them (rule 36).

`rules/follower.py` makes the decisions. This module holds the guard's state, and reports conflicts:

    from        to          when
    following   stopped     following would delete records that may be committed; the controllers are told
    following   copying     the records may be deleted, but a copy must be set aside first
    following   keeping     the leader's log starts later without a valid reason; this replica keeps its older records
    stopped     following   a new leader epoch, or the controllers allow it, or the log start has been explained
    copying     following   the copy is on disk
    keeping     following   a new leader epoch, or the log start has been explained

A log start is "explained" if retention or DeleteRecords deleted the records below it.

A follower that is stopped or copying stops fetching, so it drops out of the ISR like one that lags. A follower that is
keeping continues to fetch, because it must be in the ISR before it can be elected with its longer log.
"""

import logging
from functools import partial
from typing import Final, Protocol

from ...base.clock import Clock
from ...base.suggested_command import klamm_command
from ...cluster.image import PartitionImage
from ...node.clocks.confirmed_clock import own_wall_ms
from ...proto.errors import ErrorCode, KafkaStorageError
from ...proto.identifiers import NONE_ID, BrokerId, LeaderEpoch, Offset
from ...proto.records.batch import parse_header
from ...proto.replication_pb2 import ReplicaPartitionData
from ..log.partition_log import PartitionLog
from .problems import ProblemKind, ReplicaProblems
from .rules.follower import (
    Action,
    Explanation,
    LeaderResponse,
    LogStart,
    Objection,
    SetAsideFirst,
    Standing,
    StartOverAt,
    StopFollowing,
    TruncateTo,
    guard_truncation,
    judge_log_start,
)

logger = logging.getLogger(__name__)

_NOTHING: Final = range(0)


class GuardWork(Protocol):
    """The slow work that a guard hands off. `Conflicts` implements it."""

    def tell(self, guard: ReplicaGuard) -> None: ...

    def set_aside(self, guard: ReplicaGuard) -> None: ...

    def watch(self, guard: ReplicaGuard) -> None: ...


class GuardHost(Protocol):
    """The part of the broker that a guard needs."""

    @property
    def broker_id(self) -> BrokerId: ...

    @property
    def clock(self) -> Clock: ...

    @property
    def problems(self) -> ReplicaProblems: ...

    @property
    def conflicts(self) -> GuardWork: ...


class GuardedReplica(Protocol):
    """The part of a `Partition` that its guard reads."""

    leader_id: BrokerId | None
    closed: ErrorCode | None
    in_isr: bool
    electable: bool

    @property
    def leader_epoch(self) -> LeaderEpoch | None: ...

    @property
    def host(self) -> GuardHost: ...

    @property
    def key(self) -> tuple[bytes, int]: ...

    @property
    def log(self) -> PartitionLog: ...

    @property
    def high_watermark(self) -> Offset: ...


class ReplicaGuard:
    """Checks each deletion that a leader asks of one follower, and remembers the follower's objections."""

    def __init__(self, replica: GuardedReplica) -> None:
        self.replica: Final = replica
        self.waits_for: StopFollowing | SetAsideFirst | None = None
        self.keeps: LogStart | None = None  # why this log starts before the leader's, if it does
        # The leader's log start while `keeps` is set. The follower reports it as its own, so that the leader does not
        # send it again and again.
        self.heard_log_start = Offset(0)
        self.leader_high_watermark = Offset(0)  # from the response that the follower objected to
        self.diverging_offset: Offset | None = None  # the first offset that this response would have deleted
        self.has_matched = False  # True once the leader of this epoch has found that the logs agree
        self._is_disputed = False  # True after a refusal to delete records, even in later leader epochs
        self._leader_epoch = NONE_ID
        self._matched_epoch = NONE_ID
        self._unclean_epoch = NONE_ID
        self._must_keep = self._was_in_isr = False
        # True if the metadata list this replica as conflicting, which may date from an earlier leader or process.
        self._stands = False
        self._is_reported = False
        self._set_aside = _NOTHING

    @property
    def is_in_conflict(self) -> bool:
        """True if the follower has a conflict to report to the controllers in this leader epoch."""
        return self._is_reported

    @property
    def has_lost_start(self) -> bool:
        """True if this replica's own log start is unexplained. It then copies the older records from its leader."""
        return self.replica.log.has_lost_start

    @property
    def may_be_last_copy(self) -> bool:
        """True if the log may hold committed records that no leader has."""
        is_unchecked = self._is_overruled or (self._must_keep and not self.has_matched)
        return (self._is_disputed or is_unchecked) and self.replica.log.size_bytes > 0

    @property
    def _is_overruled(self) -> bool:
        """True if this replica has not matched a leader's log since the last unclean election.

        An unclean election leaves only the new leader electable, so any electable replica has matched since then.
        """
        last_epoch = self.replica.log.latest_epoch
        known_epoch = max(self._matched_epoch, NONE_ID if last_epoch is None else last_epoch)
        return known_epoch < self._unclean_epoch and not self.replica.electable

    def take(self, image: PartitionImage) -> bool:
        """Applies new metadata, after the replica has done so. Returns True if a stopped follower must fetch again."""
        broker_id = self.replica.host.broker_id
        must_keep = image.must_keep_log(broker_id)
        is_new = image.leader_epoch != self._leader_epoch
        resumes = self.waits_for is not None and (is_new or (self._must_keep and not must_keep))
        self._leader_epoch = image.leader_epoch
        self._unclean_epoch = image.unclean_leader_epoch
        self._must_keep = must_keep
        self._stands = broker_id in image.conflicting_replicas
        if is_new or resumes:
            self.has_matched = False
            self._end_objection()
        has_joined = self.replica.in_isr and not self._was_in_isr
        self._was_in_isr = self.replica.in_isr
        # Joining the ISR also shows that the logs agree. If the partition is idle, the leader sends no response that
        # would say so.
        if image.leader == broker_id or (has_joined and not is_new and self.keeps is None):
            self._settle()
        elif self.keeps is LogStart.UNEXPLAINED and self.replica.in_isr:
            self._tell()
        elif isinstance(self.waits_for, StopFollowing) and self._stands:
            self._report_stop(self.waits_for)
        return resumes

    def _settle(self) -> None:
        self._matched_epoch = self._leader_epoch
        self._is_disputed = False
        self._set_aside = _NOTHING

    def _end_objection(self) -> None:
        if self.waits_for is not None or self.keeps is not None or self._is_reported:
            replica = self.replica
            for kind in (ProblemKind.CONFLICT, ProblemKind.RECORDS_KEPT):
                replica.host.problems.clear(kind, *replica.log.topic_partition)
        self.waits_for = self.keeps = self.diverging_offset = None
        self.heard_log_start = Offset(0)
        self._is_reported = False

    # --- what the leader answers -----------------------------------------------------------------------------

    def check_truncation(
        self,
        action: TruncateTo | StartOverAt,
        response: LeaderResponse,
        data: ReplicaPartitionData,
        *,
        keeps_copy: bool = False,
    ) -> Action:
        """Returns `action` if it may be carried out now, and otherwise `StopFollowing` or `SetAsideFirst`.

        :param keeps_copy: see `Standing.keeps_copy`
        """
        replica = self.replica
        log = self.replica.log
        standing = Standing(
            high_watermark=replica.high_watermark,
            now_ms=own_wall_ms(replica.host.clock),
            accepted_due_ms=log.deletion_due_ms,
            first_batch_offset=partial(first_batch_offset, log),
            starts_over=not (replica.electable or action.offset >= log.compaction_marks.compacted_below),
            is_overruled=self._is_overruled,
            must_keep=self._must_keep,
            was_disputed=self._is_disputed or log.is_in_doubt,
            keeps_copy=data.answers_recopy and keeps_copy,
            set_aside=self._set_aside,
        )
        explanation = _explanation_of(data)
        verdict = guard_truncation(action, log, response, explanation, standing)
        if isinstance(verdict, StopFollowing):
            self._stop(verdict, response)
        elif isinstance(verdict, SetAsideFirst):
            self.waits_for = verdict
            self._is_disputed = True
            replica.host.conflicts.set_aside(self)
        else:
            self._end_objection()
            if isinstance(action, StartOverAt) or standing.starts_over or action.offset == response.log_start_offset:
                self._accept(explanation)
        return verdict

    def high_watermark_fell(self) -> None:
        """Writes the lowered high watermark to the checkpoint at once.

        If the process were killed, the old value would make the records that are copied next look committed.
        """
        try:
            self.replica.log.write_checkpoints()
        except OSError as error:  # the next periodic checkpoint writes it
            logger.warning("checkpoint_failed partition=%s error=%s", self.replica, error)

    def allows_log_start(self, response: LeaderResponse, data: ReplicaPartitionData) -> bool:
        """Returns True if the follower may adopt the leader's log start.

        Call this when the leader has found that the logs agree.

        While this returns False, the replica keeps its older records.
        """
        verdict = self._judge(data)
        if verdict is not self.keeps or not self.has_matched:
            self._end_objection()
        self.has_matched = True
        self._settle()
        if verdict is LogStart.EXPLAINED:
            return True
        replica = self.replica
        first, end = replica.log.log_start_offset, response.log_start_offset
        self.heard_log_start = end
        self.leader_high_watermark = response.high_watermark
        if self.keeps is None:
            logger.warning("log_start_refused partition=%s kept=%d..%d why=%s", replica, first, end, verdict.name)
        self.keeps = verdict
        replica.host.conflicts.watch(self)
        if verdict is LogStart.NOT_DUE:
            self._report(ProblemKind.RECORDS_KEPT, _NOT_DUE, first, end)
        else:
            self._is_disputed = True
            self._report(ProblemKind.CONFLICT, _KEEPS, first, end)
            if replica.in_isr:
                self._tell()
        return False

    def explains_log_start(self, data: ReplicaPartitionData) -> bool:
        """Judges the leader's log start like `allows_log_start`, but does not object to it.

        This is for a follower whose disk is full, and whose log the leader has not compared with its own.
        """
        return self._judge(data) is LogStart.EXPLAINED

    def _judge(self, data: ReplicaPartitionData) -> LogStart:
        log = self.replica.log
        explanation = _explanation_of(data)
        now_ms = own_wall_ms(self.replica.host.clock)
        verdict = judge_log_start(log, Offset(data.log_start_offset), explanation, now_ms, log.deletion_due_ms)
        if verdict is LogStart.EXPLAINED:
            self._accept(explanation)
        return verdict

    def _accept(self, explanation: Explanation) -> None:
        self.replica.log.accept_explanation(explanation.explained_to, explanation.due_ms)

    def _stop(self, stop: StopFollowing, response: LeaderResponse) -> None:
        replica = self.replica
        if not self._is_reported:
            logger.log(
                logging.INFO if stop.objection is Objection.UNCOMPARED else logging.ERROR,
                "replica_conflict partition=%s epoch=%s leader=%s kept=%d..%d why=%s",
                replica,
                replica.leader_epoch,
                replica.leader_id,
                stop.first_offset,
                stop.end_offset,
                stop.objection.name,
            )
        self.waits_for = stop
        self.leader_high_watermark = response.high_watermark
        self.diverging_offset = None if stop.objection is Objection.LOG_START else stop.first_offset
        self._is_disputed = True
        # An uncompared log is not reported as a problem until the controllers have recorded a conflict.
        if stop.objection is not Objection.UNCOMPARED or self._stands:
            self._report_stop(stop)
        if stop.objection is Objection.LOG_START:
            replica.host.conflicts.watch(self)
        self._tell()

    def _tell(self) -> None:
        if not self._is_reported:
            self.replica.host.conflicts.tell(self)
        self._is_reported = True

    def _report_stop(self, stop: StopFollowing) -> None:
        message = _LOG_START if stop.objection is Objection.LOG_START else _DIVERGED
        self._report(ProblemKind.CONFLICT, message, stop.first_offset, stop.end_offset)

    def _report(self, kind: ProblemKind.ValueType, message: str, first: int, end: int) -> None:
        replica = self.replica
        topic, number = replica.log.topic_partition
        options = ["--election-type", "unclean", "--leader", "BROKER"]
        elect = klamm_command("partitions elect-leaders", f"{topic}:{number}", options=options)
        text = message.format(
            first=first, last=end - 1, end=end, leader=replica.leader_id, topic=topic, n=number, elect=elect
        )
        replica.host.problems.report(kind, text, topic, number, first_offset=first, end_offset=end)

    # --- what `Conflicts` calls ------------------------------------------------------------------------------

    def look_again(self) -> bool:
        """Arranges for the leader's log start to be judged again. Returns False if the objection has ended."""
        stop = self.waits_for
        if isinstance(stop, StopFollowing) and stop.objection is Objection.LOG_START:
            self.waits_for = None  # fetching again is safe, because its position cannot get it into the ISR
            return True
        self.heard_log_start = Offset(0)
        return self.keeps is not None

    def was_set_aside(self, wanted: SetAsideFirst) -> None:
        """Lets the replica fetch again, now that the records have been set aside on disk."""
        replica = self.replica
        first = wanted.first_offset
        if wanted.is_overruled and first < replica.high_watermark:
            logger.warning(
                "committed_records_set_aside partition=%s from=%d to=%d", replica, first, replica.high_watermark
            )
        self._set_aside = range(first, wanted.end_offset)
        replica.host.problems.clear(ProblemKind.CONFLICT, *replica.log.topic_partition)
        self.waits_for = None


def first_batch_offset(log: PartitionLog, offset: Offset) -> Offset:
    """Returns the first offset at or after `offset` that is not in a gap left by compaction."""
    if not log.has_gaps or not log.log_start_offset <= offset < log.log_end_offset:
        return offset
    try:
        batch = log.view(offset, max_bytes=1, end_offset=log.log_end_offset)
    except KafkaStorageError:
        return offset
    return Offset(max(offset, parse_header(batch).base_offset)) if batch else offset


def _explanation_of(data: ReplicaPartitionData) -> Explanation:
    return Explanation(Offset(data.explained_to), data.due_ms, Offset(data.gap_end_offset))


_DIVERGED: Final = (
    "It has stopped following, because its leader, broker {leader}, lacks its records {first} to {last}, of which some "
    "are or may be committed. The controllers elect the better log if that loses nothing. If this lasts, choose the "
    "log that shall go on; the other one's records are set aside: {elect}"
)
_LOG_START: Final = (
    "It has stopped following, because its leader, broker {leader}, lacks its records {first} to {last}, and neither "
    "retention nor DeleteRecords has deleted them. The controllers elect the better log if that loses nothing. If this "
    "lasts, choose the log that shall go on; the other one's records are set aside: {elect}"
)
_KEEPS: Final = (
    "It keeps the records {first} to {last}. Its leader, broker {leader}, lacks them, though neither retention nor "
    "DeleteRecords has deleted them. It takes over as soon as it is in sync. To give the records up instead, delete "
    "those before offset {end} with DeleteRecords."
)
_NOT_DUE: Final = (
    "It keeps the records {first} to {last}. A leader has deleted them for their age, at a time that is still to come "
    "by this broker's clock. Check the clocks. If the leader's was wrong, make this broker the leader to serve the "
    "records again."
)
