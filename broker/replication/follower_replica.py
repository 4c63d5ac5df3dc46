"""The follower's side of one partition: applies what its leader sends, and holds the consumers that wait for it.

The pure core (`rules/follower.py`) decides, the replica's guard and its compaction may object, and this module carries
out the result.
"""

from typing import NamedTuple

from ...base.backoff import Backoff
from ...base.clock import Clock
from ...cluster.topic_names import INTERNAL_TOPICS
from ...proto.errors import ErrorCode, KafkaStorageError
from ...proto.identifiers import LeaderEpoch, Offset
from ...proto.replication_pb2 import ReplicaPartitionData
from ..log.errors import DiskFullError
from ..log.storage.rolling import Rolling
from ..log.upkeep.log_repair import LogRepair
from .coordinated_compaction import CoordinatedCompaction
from .guard import ReplicaGuard
from .purgatory import FetchQueue
from .replica_state import ReplicaState
from .rules.follower import Action, AppendRecords, Discard, LeaderResponse, StartOverAt, TruncateTo, decide
from .rules.offsets import check_order, follower_high_watermark
from .transactions.stable_fetches import SURELY_ENOUGH_BYTES, StableFetches


class Checks(NamedTuple):
    """What may object to a response, and the facts of the replica that can change within a leader epoch."""

    guard: ReplicaGuard
    compaction: CoordinatedCompaction
    is_electable: bool
    is_compacted: bool


class FollowerReplica:
    """This broker's following of one partition, for one leader epoch."""

    def __init__(self, state: ReplicaState, clock: Clock) -> None:
        self._state = state
        self._log = state.log
        self._clock = clock
        self.confirmed_round = 0  # the last round in which the leader asked this follower to confirm its leadership
        self.backoff: Backoff | None = None  # the pauses between failed fetches; None if the last fetch succeeded
        self._leaders_log_start = Offset(0)  # as it has last heard it while it waited for space
        # Consumers that wait for records from this follower (KIP-392).
        self._fetches: FetchQueue | None = None
        self._stable_fetches: StableFetches | None = None

    def apply(self, data: ReplicaPartitionData, records: bytes, rolling: Rolling, checks: Checks) -> Action | None:
        """Applies a response of the leader; see `Partition.apply_leader_response`.

        Returns None if a truncation must wait for the next checkpoint. The leader then gives the same answer again.
        """
        response = _response_of(data, has_records=bool(records))
        if data.is_log_start_only or checks.guard.waits_for is not None:
            return self._apply_log_start_only(data, response, checks)
        action = decide(
            LeaderEpoch(-1) if self._state.leader_epoch is None else self._state.leader_epoch, self._log, response
        )
        if isinstance(action, AppendRecords) and (checks.is_compacted or checks.compaction.is_concerned(data)):
            action = checks.compaction.check(action, data)
        if isinstance(action, (TruncateTo, StartOverAt)):
            action = checks.guard.check_truncation(action, response, data, keeps_copy=checks.compaction.keeps_copy)
        if isinstance(action, TruncateTo) and self._must_wait_to_truncate(
            action.offset, response.log_start_offset, checks
        ):
            return None
        old_high_watermark = self._state.high_watermark
        if isinstance(action, AppendRecords):
            self._append(data, records, response, rolling)
            self._follow_log_start(data, response, checks.guard)
        elif isinstance(action, TruncateTo):
            self._remove_diverged_records(action.offset, response.log_start_offset, checks)
            self._note_epoch(response.leader_epoch)
        elif isinstance(action, StartOverAt):
            self._start_over(action.offset if checks.is_electable else response.log_start_offset, checks)
            self._take_producers(data, response.log_start_offset)
            self._note_epoch(response.leader_epoch)
        if self._state.high_watermark < old_high_watermark:
            checks.guard.high_watermark_fell()
        check_order(self._log.log_start_offset, self._state.high_watermark, self._log.log_end_offset)
        return action

    def _append(self, data: ReplicaPartitionData, records: bytes, response: LeaderResponse, rolling: Rolling) -> None:
        """Appends the leader's records, and then follows its high watermark."""
        log = self._log
        if log.log_start_offset == log.log_end_offset:
            self._take_producers(data, response.fetch_offset)
        if response.has_records:
            self._check_space(len(records))
            now_ms = self._clock.wall_ms()
            try:
                log.append_as_follower(
                    records,
                    now_ms=now_ms,
                    gaps=data.offset_gaps,
                    # Each change of `cleaned_by` is written to disk, so prefer the leader's, which changes less often.
                    cleaned_by=data.cleaned_by or response.high_watermark,
                    cleaned_by_epoch=LeaderEpoch(data.cleaned_by_epoch) if data.cleaned_by else response.leader_epoch,
                    rolling=rolling,
                )
            except KafkaStorageError:
                self._state.clamp_high_watermark()  # an empty log may have moved its start offset for the first batch
                if not log.has_batches:
                    self._state.start_over_later()
                raise
            self._state.set_failure(None)
        else:
            self._note_epoch(response.leader_epoch)
        old_high_watermark = self._state.high_watermark
        self._state.set_high_watermark(
            follower_high_watermark(old_high_watermark, response.high_watermark, log.log_end_offset)
        )
        if self._state.high_watermark > old_high_watermark:
            log.forget_stable_transactions(self._state.high_watermark)
            if self._fetches is not None:
                self._fetches.finish_all()
            if self._stable_fetches is not None:
                committed = ((self._state.high_watermark, SURELY_ENOUGH_BYTES),)
                self._stable_fetches.advance(
                    self._state.high_watermark, log.last_stable_offset(self._state.high_watermark), committed
                )

    def _follow_log_start(self, data: ReplicaPartitionData, response: LeaderResponse, guard: ReplicaGuard) -> None:
        log = self._log
        is_settled = response.log_start_offset == log.log_start_offset and guard.has_matched
        if not is_settled and guard.allows_log_start(response, data):
            log.advance_log_start_to(min(response.log_start_offset, self._state.high_watermark))
            if response.log_start_offset < log.log_start_offset and guard.has_lost_start:
                LogRepair(log).lower_start(response.log_start_offset, self._clock.wall_ms())

    def _apply_log_start_only(self, data: ReplicaPartitionData, response: LeaderResponse, checks: Checks) -> Action:
        """Applies only the log start offset of a response, for a follower that has withdrawn its position.

        Its own high watermark stands still, so it follows the leader's start past that, as far as its log goes.
        """
        is_current = data.is_log_start_only and response.leader_epoch == self._state.leader_epoch
        if is_current and checks.guard.waits_for is None and checks.guard.explains_log_start(data):
            start = min(response.log_start_offset, self._log.log_end_offset)
            self._state.set_high_watermark(max(self._state.high_watermark, start))
            self._log.advance_log_start_to(start)
            self._leaders_log_start = response.log_start_offset
        return Discard()

    @property
    def deleted_below(self) -> Offset:
        """The offset below which a follower without a position has no record left, even after a power failure."""
        start = self._log.stored_start_offset
        return max(start, self._leaders_log_start) if start == self._log.log_end_offset else start

    def fetch_succeeded(self, confirm_round: int) -> None:
        """Notes that a response was applied. If it asked for a confirmation, the next fetch sends that."""
        self.backoff = None
        self.confirmed_round = max(self.confirmed_round, confirm_round)

    def fetch_failed(self, first_pause_ms: int, pause_ms_max: int) -> float:
        """Notes that a fetch failed, and returns the pause before the next one. It doubles with each failure."""
        if self.backoff is None:
            self.backoff = Backoff(first_pause_ms, pause_ms_max)
        return self.backoff.next_ms()

    def _take_producers(self, data: ReplicaPartitionData, offset: Offset) -> None:
        """Gives an empty log the leader's producer states, because it has no batches to learn them from."""
        log = self._log
        if data.producers and not log.has_batches and log.log_end_offset == offset and not log.producer_count:
            log.take_producers(data.producers)

    def _note_epoch(self, leader_epoch: LeaderEpoch) -> None:
        """Stores the leader epoch of an empty log that ends at the same offset as this leader's log.

        Without an epoch, this log cannot be checked for divergence. After an unclean election, a later leader may have
        other records below that offset. It would not notice that they are missing here, and would take this replica
        into the ISR (rule 12).
        """
        if self._log.latest_epoch is None and self._log.log_end_offset > 0:
            self._log.assign_epoch(leader_epoch, self._log.log_end_offset)

    def _must_wait_to_truncate(self, offset: Offset, leader_start_offset: Offset, checks: Checks) -> bool:
        """Returns True if `_remove_diverged_records` needs a new checkpoint, which must not hold up the event loop."""
        if offset >= self._log.log_end_offset:
            # Only the log start and the epochs change. With the new log start, the leader would accept this position
            # and never repeat its answer, so both must change in one step.
            return False
        hides_records = offset == leader_start_offset and not self._must_copy_again(offset, checks)
        if hides_records:
            self._state.set_high_watermark(max(self._state.high_watermark, offset))
        return self._log.prepare_truncation(offset, hides_records=hides_records)

    def _must_copy_again(self, offset: Offset, checks: Checks) -> bool:
        return not checks.is_electable and offset < self._log.compaction_marks.compacted_below

    def _remove_diverged_records(self, offset: Offset, leader_start_offset: Offset, checks: Checks) -> None:
        """Truncates the log to `offset`, or empties it if the rest cannot be trusted.

        An electable replica always keeps the rest, because it may be elected before it has copied the log again. That
        is safe: it only truncates records that were never committed, and its compaction has not relied on those.
        """
        if self._must_copy_again(offset, checks):
            # Compaction has removed records that the leader still has, because newer ones replaced them. Those newer
            # ones would now be truncated, so the log must be copied again.
            self._start_over(leader_start_offset, checks)
            return
        if offset == leader_start_offset:
            self._state.hide_below(offset)
        self._state.truncate_to(offset)
        # Without an epoch, nobody can tell whether the records that were deleted here matched the leader's.
        may_have_diverged = self._log.latest_epoch is None and leader_start_offset < offset
        if may_have_diverged and not checks.is_electable:
            self._start_over(leader_start_offset, checks)

    def _start_over(self, offset: Offset, checks: Checks) -> None:
        self._state.start_over(offset)
        checks.compaction.stop_recopying()

    def _check_space(self, size_bytes: int) -> None:
        disk = self._log.disk
        try:
            disk.admit(size_bytes, is_copy=True, is_own_state=self._log.topic_partition.topic in INTERNAL_TOPICS)
        except DiskFullError:
            self._state.epoch_state.disk_filled(is_follower=True)
            disk.note_waiting()
            raise

    # --- consumers -------------------------------------------------------------------------------------------

    @property
    def fetches(self) -> FetchQueue:
        """The fetches that wait for more records to be committed."""
        if self._fetches is None:
            self._fetches = FetchQueue()
        return self._fetches

    @property
    def stable_fetches(self) -> FetchQueue:
        """The fetches that wait for more stable records, under read_committed."""
        if self._stable_fetches is None:
            high_watermark = self._state.high_watermark
            self._stable_fetches = StableFetches(self._log.last_stable_offset(high_watermark), high_watermark)
        return self._stable_fetches.queue

    def resign(self) -> None:
        """Answers the waiting fetches, because the role has ended."""
        if self._fetches is not None:
            self._fetches.finish_all()
        if self._stable_fetches is not None:
            self._stable_fetches.queue.finish_all()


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
