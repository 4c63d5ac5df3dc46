"""Keeps tombstones and markers until every replica is compacted past them, and notices logs that missed some (rule 41).

Followers tell their leader how far they are compacted. The leader tells them the minimum of all assigned replicas, in
which one that it has not heard from in its epoch counts as 0. Nobody removes a tombstone or a marker above that. The
idea is that of Redpanda's coordinated compaction.

That cannot protect a replica that loses what it has reported, as an old copy of a folder does, or one that was assigned
a moment ago. So a follower also checks its log against what its leader has removed (`rules/removals.py`). Once in a
leader epoch is enough: from then on the leader knows how far it is. If the check fails, the follower copies the log
again:

    it copies nothing more, says so in its positions, and leaves the ISR
    the leader allows it once it has read its own log and has no damage, which it might need this log to repair
    its guard sets the log aside (rule 36), and only then it is emptied
"""

import asyncio
import logging
from enum import Enum, auto
from typing import Final, NamedTuple, Protocol

from ...base.suggested_command import klamm_command
from ...proto.errors import ErrorCode, KafkaStorageError
from ...proto.identifiers import BrokerId, Offset
from ...proto.records.batch import parse_header
from ...proto.replication_pb2 import ReplicaPartitionData
from ..log.partition_log import PartitionLog
from .leader_replica import LeaderReplica
from .problems import ProblemKind, ReplicaProblems
from .repair.log_reads import LogReads
from .rules.follower import Action, AppendRecords, AskAgain, BackOff, StartOverAt
from .rules.removals import Front, may_join

logger = logging.getLogger(__name__)

_COMPACTIONS_MAX: Final = 3
"""A replica in sync is reported if it has not moved while the leader has compacted this often."""
_BATCHES_BACK_MAX: Final = 20
"""A presumed log that ends with this many markers and empty batches is copied again without a comparison."""


class RecopyReason(Enum):
    """Why a follower must copy the whole log again."""

    MISSED_REMOVALS = auto()  # its leader cannot continue its log
    UNFIT_REPAIR = auto()  # its leader's records do not fit into its damaged range
    PRESUMED_ID = auto()  # unless its last batch is the leader's; see `Doubt` in `log/formats/state_file.py`
    STALE_SEGMENTS = auto()  # old files were copied over it


class SlowestGroup(NamedTuple):
    """The consumer group with the lowest offset in a partition, which keeps the tombstones from there on."""

    offset: int
    group_id: str
    is_share_group: bool = False


class CompactionHost(Protocol):
    """The part of the broker that this needs."""

    @property
    def problems(self) -> ReplicaProblems: ...

    @property
    def log_reads(self) -> LogReads: ...


class CompactedReplica(Protocol):
    """The part of a `Partition` that this needs."""

    leader: LeaderReplica | None
    electable: bool

    @property
    def host(self) -> CompactionHost: ...

    @property
    def log(self) -> PartitionLog: ...

    @property
    def high_watermark(self) -> Offset: ...

    def fetch_again(self) -> None: ...

    def leave_isr(self) -> None: ...


class CoordinatedCompaction:
    """One per replica."""

    __slots__ = (
        "_checked_below",
        "_clean_below",
        "_held_at",
        "_held_count",
        "_kept_below",
        "_partition",
        "_reads",
        "_removable_below",
        "_withheld_below",
        "copied_by",
        "recopy_reason",
        "slowest_group",
    )

    def __init__(self, partition: CompactedReplica) -> None:
        self._partition = partition
        self.recopy_reason: RecopyReason | None = None
        self.copied_by: Final[set[BrokerId]] = set()  # as the leader: the followers that take all records from it
        self._removable_below = 0  # as a follower: by the leader's last word
        self._checked_below = 0  # as a follower: the leader's `removed_below` that this log has been checked against
        self._clean_below: dict[BrokerId, int] = {}  # as the leader: by the followers' last words
        self._reads: dict[BrokerId, asyncio.Task[None]] = {}  # as the leader: for each follower that is recopying
        self._withheld_below = 0  # as the leader: by its last compaction
        self._kept_below = 0  # the same, but also while no replica is the reason
        self.slowest_group: SlowestGroup | None = None  # as the leader: kept only while it may hold tombstones
        self._held_at = self._held_count = 0  # where its last compactions were held back, and how many of them

    def begin_epoch(self, *, leads: bool) -> None:
        """Forgets all that was said under the last leader."""
        self._removable_below = self._checked_below = 0
        self._clean_below.clear()
        self.copied_by.clear()
        while self._reads:
            self._reads.popitem()[1].cancel()
        if self._withheld_below or self._kept_below:
            self._kept_below = 0
            self._end_waiting()
        self.slowest_group = None
        if self.recopy_reason is RecopyReason.MISSED_REMOVALS or (leads and self.recopy_reason is not None):
            self.stop_recopying()

    def removable_below(self) -> int:
        """Returns the offset up to which all replicas are known to be compacted."""
        leader = self._partition.leader
        if leader is None:
            return self._removable_below
        followers = [self._clean_below.get(broker_id, 0) for broker_id in leader.state.followers]
        return min([self._partition.log.compaction_marks.clean_below, *followers])

    # --- the leader ------------------------------------------------------------------------------------------

    def began_to_lead(self) -> None:
        """Limits the removal marks to the end of the new leader's log.

        An unclean election may have chosen a log that was still being copied.

        :raises KafkaStorageError: the disk failed
        """
        self._partition.log.limit_removal_marks()

    def follower_reported(self, broker_id: BrokerId, clean_below: int, *, is_recopying: bool = False) -> None:
        """Notes how far a follower has compacted its log.

        The latest report counts, even if it is lower: the follower may have lost its log.
        """
        if not is_recopying and broker_id in self._reads:
            self._reads.pop(broker_id).cancel()
        if self._clean_below.get(broker_id, 0) != clean_below:
            self._clean_below[broker_id] = clean_below
            self.look_again()

    def look_again(self) -> None:
        """Ends the report of replicas that compaction waits for, if there are none any more."""
        if self._withheld_below and not self._laggards():
            self._end_waiting()

    def fill(self, data: ReplicaPartitionData) -> None:
        """Adds what a follower must know of this log's compaction."""
        marks = self._partition.log.compaction_marks
        data.removable_below = self.removable_below()
        data.removed_below = marks.removed_below
        data.clean_below = marks.clean_below

    def answer_recopy(self, data: ReplicaPartitionData, broker_id: BrokerId, end_offset: Offset) -> None:
        """Tells a follower whether it may discard its log, which ends at this offset."""
        leader = self._partition.leader
        data.answers_recopy = True
        data.must_wait = leader is None or not self._has_read_log(broker_id) or broker_id in leader.state.isr.maximal
        if (crc := _crc_before(self._partition.log, end_offset)) is not None:
            data.previous_crc = crc
        data.has_damage = self._partition.log.is_damaged

    def _has_read_log(self, follower: BrokerId) -> bool:
        """Returns True if this log was read since the follower began to ask. The first call starts that."""
        read = self._reads.get(follower)
        if read is None and (read := self._partition.host.log_reads.start(self._partition.log)) is not None:
            self._reads[follower] = read
        return read is not None and read.done() and not read.cancelled()

    def _laggards(self) -> list[BrokerId]:
        leader = self._partition.leader
        followers = [] if leader is None else sorted(leader.state.followers)
        return [broker_id for broker_id in followers if self._clean_below.get(broker_id, 0) < self._withheld_below]

    @property
    def is_held(self) -> bool:
        """True if the last compaction has kept tombstones, and the reason may still last."""
        return self._kept_below > 0

    def note_slowest_group(self, group: SlowestGroup | None) -> None:
        """Takes what the coordinators have said, during a compaction or while there is a notice."""
        if self._partition.leader is not None:
            self.slowest_group = group
            if self._kept_below and not self._withheld_below:
                self._show_slowest_group()

    def log_compacted(self, withheld_below: int) -> None:
        """Tells the leader of a follower's progress. A leader reports the replicas that hold its compaction back."""
        partition = self._partition
        leader = self._partition.leader
        if leader is None:
            if partition.high_watermark == partition.log.log_end_offset:  # otherwise a position follows anyway
                partition.fetch_again()
            return
        self._withheld_below = self._kept_below = withheld_below
        laggards = self._laggards()
        held_at = self.removable_below()
        if not laggards:
            self._end_waiting()
            return
        self._held_count = self._held_count + 1 if held_at == self._held_at else 1
        self._held_at = held_at
        if self._held_count >= _COMPACTIONS_MAX or not leader.state.isr.committed.issuperset(laggards):
            logger.warning("compaction_waits partition=%s for=%s from=%d", partition, laggards, held_at)
            message = _WAITS.format(brokers=", ".join(f"broker {broker_id}" for broker_id in laggards))
            topic, number = partition.log.topic_partition
            partition.host.problems.report(ProblemKind.COMPACTION_WAITS, message, topic, number, first_offset=held_at)

    def _end_waiting(self) -> None:
        self._withheld_below = self._held_count = 0
        self._show_slowest_group()
        if not self._kept_below:
            self.slowest_group = None

    def _show_slowest_group(self) -> None:
        """Reports the group for which the last compaction has kept tombstones, or ends the notice."""
        group, problems = self.slowest_group, self._partition.host.problems
        topic, number = self._partition.log.topic_partition
        if group is None or group.offset >= self._kept_below:
            self._kept_below = 0
            problems.clear(ProblemKind.COMPACTION_WAITS, topic, number)
            return
        delete_offsets = klamm_command("groups delete-offsets", group.group_id, options=["--topic", topic])
        message = _HELD.format(
            group=group.group_id[:100],
            delete_offsets="Admin.delete_share_group_offsets" if group.is_share_group else delete_offsets,
            delete=klamm_command("groups delete", group.group_id),
        )
        kind = ProblemKind.COMPACTION_WAITS
        problems.report(kind, message, topic, number, group_id=group.group_id, first_offset=group.offset)

    # --- the follower ----------------------------------------------------------------------------------------

    @property
    def keeps_copy(self) -> bool:
        """True if the log must be set aside before it is copied again. One that was still being copied need not."""
        log = self._partition.log
        return self.recopy_reason is not None and log.compaction_marks.copied_clean_below <= log.log_end_offset

    def is_concerned(self, data: ReplicaPartitionData) -> bool:
        """Returns True if `check` is needed although the topic is not compacted: it has been."""
        return self._partition.log.has_gaps or data.offset_gaps or self.recopy_reason is not None

    def check(self, action: AppendRecords, data: ReplicaPartitionData) -> Action:
        """Returns `action` if this log may be continued with the leader's, and else the next step of copying it again.

        The append waits until the removal marks that this writes are on the disk.

        :raises KafkaStorageError: the disk failed; nothing may be appended.
        """
        partition = self._partition
        if data.answers_recopy or self.recopy_reason is not None:
            return self._next_step(data)
        log = partition.log
        marks = log.compaction_marks
        self._removable_below = data.removable_below
        end_offset = log.log_end_offset
        is_empty = log.log_start_offset == end_offset
        if data.removed_below > self._checked_below and not is_empty:
            front = Front(end_offset, marks.clean_below, log.last_stable_offset(end_offset) < end_offset)
            if not may_join(front, data.removed_below):
                self.recopy(RecopyReason.MISSED_REMOVALS)
                return AskAgain()
        self._checked_below = data.removed_below
        if data.removed_below > end_offset or max(data.clean_below, marks.copied_clean_below) > end_offset:
            removed_below = data.removed_below if data.removed_below > end_offset else 0
            clean_below = data.clean_below if is_empty else min(marks.copied_clean_below, data.clean_below)
            log.take_removal_marks(max(marks.removed_below, removed_below), clean_below)
        return action

    def _next_step(self, data: ReplicaPartitionData) -> Action:
        partition = self._partition
        if self.recopy_reason is None or not data.answers_recopy:
            return AskAgain()
        if self.recopy_reason is RecopyReason.UNFIT_REPAIR and (data.has_damage or not partition.log.is_damaged):
            self.stop_recopying()  # a replica with a damaged range is better than none
            return AskAgain()
        is_compared = self.recopy_reason is RecopyReason.PRESUMED_ID and data.HasField("previous_crc")
        if is_compared and data.previous_crc == _crc_before(partition.log, partition.log.log_end_offset):
            self._confirm_presumed_log()
            return AskAgain()
        if partition.electable:
            partition.leave_isr()
        if partition.electable or data.has_damage or data.must_wait:
            return BackOff(ErrorCode.REPLICA_NOT_AVAILABLE, for_metadata=True)
        return StartOverAt(Offset(data.log_start_offset))

    def settle_presumed_log(self, *, is_elected: bool, leads: bool) -> None:
        """Confirms a doubtful log, or has it copied again.

        Call this when the partition has a leader. Only an election takes such a log into the ISR.

        That says nothing about stale segments. A leader keeps that mark: see `Repairs.replace_stale_segments`.
        """
        if self._partition.log.has_stale_segments:
            if not leads:
                self.recopy(RecopyReason.STALE_SEGMENTS)
        elif is_elected:
            self._confirm_presumed_log()
        else:
            self.recopy(RecopyReason.PRESUMED_ID)

    def _confirm_presumed_log(self) -> None:
        self._partition.log.clear_doubt()
        if self.recopy_reason in (RecopyReason.PRESUMED_ID, RecopyReason.STALE_SEGMENTS):
            self.stop_recopying()

    def recopy(self, reason: RecopyReason) -> None:
        """Begins the steps at the top of this file with the next position."""
        if self.recopy_reason is None:
            partition = self._partition
            log = self._partition.log
            self.recopy_reason = reason
            logger.warning("recopy_started partition=%s end=%d why=%s", partition, log.log_end_offset, reason.name)
            message = _PRESUMED if reason is RecopyReason.PRESUMED_ID else _OUTDATED
            partition.host.problems.report(ProblemKind.LOG_OUTDATED, message, *log.topic_partition)

    def stop_recopying(self) -> None:
        """Ends the recopying, because the log is empty now or must be checked again."""
        if self.recopy_reason is not None:
            self.recopy_reason = None
            self._checked_below = 0
            self._partition.host.problems.clear(ProblemKind.LOG_OUTDATED, *self._partition.log.topic_partition)


def _crc_before(log: PartitionLog, end_offset: Offset) -> int | None:
    """Returns the checksum of the last batch with data below this offset; None if it is deleted or cannot be read.

    A marker would prove nothing: a transaction writes the same one to all of its partitions.
    """
    for _ in range(_BATCHES_BACK_MAX):
        if not log.log_start_offset < end_offset <= log.log_end_offset:
            return None
        try:
            batch = log.view(Offset(end_offset - 1), max_bytes=1, end_offset=end_offset)
        except KafkaStorageError:
            return None
        if not batch:
            return None
        header = parse_header(batch)
        if header.record_count and not header.is_control:
            return header.crc
        end_offset = Offset(header.base_offset)
    return None


_WAITS: Final = (
    "Compaction keeps tombstones and transaction markers whose time is over, so the log grows. It waits for {brokers} "
    "to copy and compact them. Start such a broker, check that its log.cleaner.enable is true, or move the replica to "
    "another broker."
)
_HELD: Final = (
    "Compaction keeps tombstones whose time is over, because the group {group!r} has not read them. If it no longer "
    "reads this topic, delete its offsets with `{delete_offsets}`. If nobody uses it, delete it with `{delete}`."
)
_OUTDATED: Final = (
    "Its log may have records whose tombstones or transaction markers its leader no longer has. It sets the log aside "
    "and copies it again, as soon as it has left the in-sync replicas and its leader has read its own log and found "
    "no damage."
)
_PRESUMED: Final = (
    "Nothing but the name of its folder shows that its log is this partition's. Unless its leader has the same last "
    "batch, it sets the log aside and copies it again, as soon as the leader has read its own and found no damage."
)
