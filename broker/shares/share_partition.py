"""The state machine of a share partition, which is one partition as one share group reads it (KIP-932). Pure.

| from      | to        | when                                                                           |
| AVAILABLE | ACQUIRED  | a member fetches the record; its delivery count rises                          |
| AVAILABLE | ACQUIRED  | a member claims it, because an earlier leader has delivered it to that member  |
| AVAILABLE | final     | the log has no record for the group at this offset                             |
| AVAILABLE | final     | it was released with a pause, and its copy is in the ladder                    |
| ACQUIRED  | final     | the member accepts it, or reports that the offset has no record                |
| ACQUIRED  | AVAILABLE | the member releases it, its lock expires, or the member leaves                 |
| ACQUIRED  | AVAILABLE | the member returns it without working on it; its delivery count falls          |
| ACQUIRED  | ARCHIVING | the member rejects it, or its last attempt fails                               |
| ACQUIRED  | final     | the same, if the group has no dead-letter topic                                |
| ARCHIVING | final     | its dead letter is written                                                     |

A final record is never delivered again. The ladder is the topic in which delayed records wait. `isolation.py` explains
weights and suspects.

Kafka rolls a change back if its write fails. But such a write may have been stored all the same, so Klamm keeps the
change, and repeats the write until it succeeds or the whole state is dropped. A change has no effect until it is
stored: the member gets no response, a released record is not delivered again, and no dead letter is written.

After any call, the owner must do three things: store `next_write()` unless a write is in flight, schedule `expire` for
`next_deadline_ms`, and let waiting members try again.
"""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from itertools import chain, pairwise
from typing import Final

from ...proto.errors import ErrorCode
from .delivery import (
    Acknowledgement,
    AcknowledgeType,
    AcquiredRange,
    Claim,
    DeadLetterRange,
    Demand,
    LogSlice,
    Progress,
)
from .delivery_rules import DeliveryRules, backoff_ms
from .isolation import load_of, weight_after_crash, weight_of
from .record_runs import FINAL, UNDELIVERED, RecordRuns, Run, Status
from .retry_fence import NO_FENCE, RetryFence
from .state_updates import UpdateChooser
from .stored_state import RecordState, Snapshot, StateRange

_SHOWN_ATTEMPTS_MAX: Final = 100
"""`Progress` reports higher delivery counts as this one. A reset can store any count, and each needs a list entry."""
UNFINISHED_MAX: Final = 10_000
"""No new record is delivered while this many are acquired, or are waiting for another attempt or for their dead
letters.

This bounds the memory and the snapshot, which need at most one run for each such record and one for each gap between
two of them.
"""
LADDER_PAUSE_MS_MIN: Final = 1_000
"""A record with a shorter pause waits in memory, and is not copied to the ladder.

Such a pause is kept even if the leader changes, because the new leader first waits for the old one's lease to end.
"""
REASON_LENGTH_MAX: Final = 1_000
REJECTED: Final = "Offset rejected by client."
EXHAUSTED: Final = "Offset delivery count exceeded the threshold."
"""Default reasons, for when the member gave none or a later leader writes the dead letter (reasons are not stored)."""

_AVAILABLE: Final = RecordState.AVAILABLE
_ACQUIRED: Final = RecordState.ACQUIRED
_ARCHIVING: Final = RecordState.ARCHIVING


class SharePartition:
    """Tracks the delivery of one partition's records to one share group. Times are monotonic milliseconds."""

    def __init__(self, snapshot: Snapshot, rules: DeliveryRules, retry_fence: RetryFence | None = NO_FENCE) -> None:
        self.retry_fence: Final = retry_fence  # None if the coordinator has not said whether there is one
        self.sequence = 0  # counts the changes that must be stored
        self.stored_sequence = 0
        self.next_deadline_ms: int | None = None  # no lock or pause ends before this; None if none is running
        # The number of records that were archived without a dead letter. The caller reports it and resets it.
        self.dropped = 0
        self.deleted = snapshot.deleted
        self._records = RecordRuns(snapshot)
        self._updates = UpdateChooser()
        self._log_start_offset = 0
        self._was_weighted = False  # whether the most recently acquired records had a weight
        self.rules = DeliveryRules(delivery_count_limit=0)
        self.configure(rules)

    @property
    def start_offset(self) -> int:
        """The offset below which every record is final. That may not be stored yet."""
        return self._records.start_offset

    @property
    def end_offset(self) -> int:
        """The first offset that the state does not track yet."""
        return self._records.end_offset

    @property
    def end_offset_max(self) -> int:
        """The highest end offset that `UNFINISHED_MAX` allows now."""
        return self._records.end_offset + max(self._room(), 0)

    @property
    def postponed(self) -> Sequence[Run]:
        """The released records that must be copied to the ladder. Each is listed until `end_postponing`."""
        return self._records.postponed

    def configure(self, rules: DeliveryRules) -> None:
        """Applies changed settings. Locks and pauses that are already running keep their length."""
        limit = rules.delivery_count_limit
        old_limit = self.rules.delivery_count_limit
        self.rules = rules
        for run in self._records.where(_AVAILABLE) if limit != old_limit else ():
            if run.status.delivery_count >= limit:
                self._archive(run, "")
            elif (weight := weight_of(run.status.delivery_count, limit)) != run.status.weight:
                self._records.set(run.first_offset, run.last_offset, run.status._replace(weight=weight))
        if not rules.has_dead_letters:
            for run in self._records.where(_ARCHIVING):
                self._drop(run)

    # --- acquiring -------------------------------------------------------------------------------------------

    def has_acquired_all(self, end_offset: int) -> bool:
        """Returns True if no record below this offset is available.

        This must be fast, because a fetch calls it for each of its partitions.
        """
        return self._records.end_offset >= end_offset and not self._records.counts[_AVAILABLE]

    def next_offset(self, demand: Demand, end_offset: int, now_ms: int) -> int | None:
        """Returns the offset from which to read the log for this member, or None if it can get no record now.

        `end_offset` is the end of the part of the log that members may read.
        """
        records = self._records
        if records.counts[_ACQUIRED] >= self.rules.max_record_locks:
            return None
        turns = (not self._was_weighted, self._was_weighted) if demand.is_weighted is None else (demand.is_weighted,)
        for is_weighted in turns:
            run = next(self._ready(is_weighted, 0, end_offset, now_ms), None)
            if run is not None and self._fits(run.status, demand, now_ms):
                return run.first_offset
        return None

    def acquire(self, demand: Demand, log: LogSlice, now_ms: int) -> list[AcquiredRange]:
        """Acquires records from a read that began at `next_offset`. If none is acquired, call `next_offset` again."""
        self._skip_gaps(log)
        offset = self.next_offset(demand, log.end_offset, now_ms)
        if offset is None or offset < log.start_offset or demand.max_records < 1:
            return []
        self._was_weighted = self._records.between(offset, offset)[0].status.weight > 0
        due_ms = now_ms + self.rules.lock_duration_ms
        ranges: list[AcquiredRange] = []
        for first_offset, last_offset, status in self._choose(demand, log, offset, now_ms):
            count = status.delivery_count + 1
            acquired = Status(_ACQUIRED, count, demand.member_id, due_ms, status.is_suspect, weight=status.weight)
            self._records.set(first_offset, last_offset, acquired)
            if ranges and ranges[-1][1:] == (first_offset - 1, count):
                first_offset = ranges.pop().first_offset
            ranges.append(AcquiredRange(first_offset, last_offset, count))
        self._skip_gaps(log)  # the gaps between the acquired records, and right after them
        self._wake_at(due_ms)
        return ranges

    def adopt(self, first_offset: int, last_offset: int, read: Callable[[], Sequence[tuple[int, int | None]]]) -> bool:
        """Starts to track a batch of retry copies that came back from the ladder, unless it is tracked already.

        Returns False if the batch must wait, because `UNFINISHED_MAX` is reached.

        `read` returns the offset of each copy with its attempts so far, or with None if the group does not get it.
        """
        known_offset = self._records.end_offset
        limit = self.rules.delivery_count_limit
        if last_offset < known_offset:
            return True
        if first_offset >= known_offset + self._room():
            return False
        self._records.set(max(first_offset, known_offset), last_offset, UNDELIVERED)
        for offset, attempts in read():
            count = min(attempts or 0, limit - 1)  # the limit may have been lowered since
            if offset >= max(known_offset, self.start_offset) and (count or attempts is None):
                status = Status(_AVAILABLE, count, weight=weight_of(count, limit)) if count else FINAL
                self._change(Run(offset, offset, UNDELIVERED), status)
        return True

    def take_in(self, log: LogSlice, end_offset: int) -> None:
        """Starts to track the records of a read, up to `end_offset`, so that members can claim them."""
        end_offset = min(end_offset, log.end_offset, self.end_offset_max)
        if end_offset > self._records.end_offset:
            self._records.set(self._records.end_offset, end_offset - 1, UNDELIVERED)
        self._skip_gaps(log)

    def claim(self, member_id: str, claim: Claim, now_ms: int) -> bool:
        """Locks a record for the member that got it from an earlier leader. Returns False if the claim is refused.

        The stored delivery count includes only attempts that have failed. So a valid claim names the attempt after that
        count, and any other claim is stale.
        """
        records = self._records
        offset = claim.offset
        if not records.start_offset <= offset < records.end_offset:
            return False
        status = records.between(offset, offset)[0].status
        is_paused = status.due_ms > now_ms or status.is_postponed or status.sequence > self.stored_sequence
        if status.state is not _AVAILABLE or is_paused or records.counts[_ACQUIRED] >= self.rules.max_record_locks:
            return False
        count = status.delivery_count + 1
        if claim.delivery_count != count:
            return False
        due_ms = now_ms + self.rules.lock_duration_ms
        acquired = Status(_ACQUIRED, count, member_id, due_ms, status.is_suspect, weight=status.weight)
        records.set(offset, offset, acquired)
        self._wake_at(due_ms)
        return True

    @property
    def first_offset_in_work(self) -> int:
        """The lowest offset that a member holds, or 0 if there is none."""
        return min((run.first_offset for run in self._records.where(_ACQUIRED)), default=0)

    def is_running(self, claim: Claim, last_offset: int) -> bool:
        """Returns True if all records from the claim's to `last_offset` are locked for the attempt that it names."""
        if not self.start_offset <= claim.offset <= last_offset < self.end_offset:
            return False
        runs = self._records.between(claim.offset, last_offset)
        return all(status.state is _ACQUIRED and status.delivery_count == claim.delivery_count for _, _, status in runs)

    def _room(self) -> int:
        counts = self._records.counts
        return UNFINISHED_MAX - counts[_AVAILABLE] - counts[_ACQUIRED] - counts[_ARCHIVING]

    def remaining(self, demand: Demand, acquired: Sequence[AcquiredRange]) -> Demand:
        """Returns what is left of a demand after these newly acquired records were added to the response."""
        runs = [run for first, last, _ in acquired for run in self._records.between(first, last)]
        size = sum(run.size for run in runs)
        weight = sum(run.size * run.status.weight for run in runs)
        member_id, max_records, is_strict, held, load, _ = demand
        return Demand(member_id, max_records - size, is_strict, held + size, load + weight, weight > 0)

    def held_ranges(self, member_id: str) -> list[range]:
        return [range(run.first_offset, run.last_offset + 1) for run in self._held_by(member_id)]

    def holding(self, member_id: str) -> tuple[int, float]:
        """Returns this partition's part of `Demand.held` and `Demand.load`."""
        runs = self._held_by(member_id)
        limit = self.rules.delivery_count_limit
        return sum(run.size for run in runs), sum((run.size * load_of(run.status, limit) for run in runs), 0.0)

    def _choose(self, demand: Demand, log: LogSlice, offset: int, now_ms: int) -> list[Run]:
        records = self._records
        room = self.rules.max_record_locks - records.counts[_ACQUIRED]
        if demand.is_strict:
            room = min(room, demand.max_records)
        chosen: list[Run] = []
        count = 0
        load = demand.load
        for batch_first, batch_last in log.batches:
            for first, last, status in self._ready(
                self._was_weighted, max(batch_first, offset), batch_last + 1, now_ms
            ):
                size = min(last - first + 1, room - count, int((1 - load) / status.weight) if status.weight else room)
                if size < 1:
                    return chosen
                count += size
                load += size * status.weight
                is_sequel = chosen and chosen[-1][1:] == (first - 1, status)
                chosen.append(Run(chosen.pop().first_offset if is_sequel else first, first + size - 1, status))
            if count >= min(room, demand.max_records):
                break
        return chosen

    def _ready(self, is_weighted: bool, offset: int, end_offset: int, now_ms: int) -> Iterator[Run]:
        """Yields the records in this range that may be delivered now: those with a weight, or those without."""
        records = self._records
        room = self._room()
        new = () if is_weighted else (Run(records.end_offset, records.end_offset + room - 1, UNDELIVERED),)
        for first, last, status in chain(records.awake(now_ms, is_weighted, offset), new):
            if max(first, offset) > min(last, end_offset - 1):
                return
            if status.sequence <= self.stored_sequence:
                yield Run(max(first, offset), min(last, end_offset - 1), status)

    def _fits(self, status: Status, demand: Demand, now_ms: int) -> bool:
        """Returns True if the member may take a record with this status.

        For its last attempt, a suspect waits for a member that holds no other record. It waits for at most half of a
        lock's duration, because all members may always be busy.
        """
        is_last_chance = status.is_suspect and status.delivery_count + 1 >= self.rules.delivery_count_limit
        if is_last_chance and demand.held and now_ms < status.due_ms + self.rules.lock_duration_ms // 2:
            return False
        return demand.load + status.weight <= 1

    def _skip_gaps(self, log: LogSlice) -> None:
        """Marks offsets as final if the log has no record for the group there.

        A gap beyond the end offset is skipped only if it begins right at the end offset.
        """
        offset = log.start_offset
        for first_offset, last_offset in (*log.batches, (log.end_offset, log.end_offset)):
            if offset > self._records.end_offset:
                return
            if offset < first_offset:
                self._skip(offset, first_offset - 1)
            offset = max(offset, last_offset + 1)

    def _skip(self, first_offset: int, last_offset: int) -> None:
        for run in self._records.between(first_offset, last_offset):
            if run.status.state is _AVAILABLE:
                self.deleted += max(min(run.last_offset + 1, self._log_start_offset) - run.first_offset, 0)
                self._change(run, FINAL)

    def _held_by(self, member_id: str) -> list[Run]:
        return self._records.where(_ACQUIRED, lambda status: status.member_id == member_id)

    # --- the end of a delivery -------------------------------------------------------------------------------

    def acknowledge(self, member_id: str, acknowledgements: Sequence[Acknowledgement], now_ms: int) -> ErrorCode:
        """Applies either all of a member's acknowledgements or none of them.

        If it returns NONE, the caller responds once `stored_sequence` has reached the current `sequence`.

        It returns INVALID_RECORD_STATE if the member does not hold one of the records, and INVALID_REQUEST if a record
        was never delivered or has two outcomes. As in Kafka, offsets below the start offset are ignored.
        """
        renewals = [ack for ack in acknowledgements if ack.type is AcknowledgeType.RENEW]
        decisions = sorted(ack for ack in acknowledgements if ack.type is not AcknowledgeType.RENEW)
        if any(left.last_offset >= right.first_offset for left, right in pairwise(decisions)):
            return ErrorCode.INVALID_REQUEST
        for acknowledgement in acknowledgements:
            if (error := self._check(member_id, acknowledgement)) is not ErrorCode.NONE:
                return error
        for first_offset, last_offset, kind, reason, delay_ms in (*renewals, *decisions):
            for run in self._records.between(first_offset, last_offset):
                self._apply(run, kind, reason, delay_ms, now_ms)
        return ErrorCode.NONE

    def release(self, member_id: str, now_ms: int, crashed_with: int = 0) -> None:
        """Releases the records of a member that has left, or no longer reads this partition.

        These deliveries count as attempts.

        :param crashed_with: how many records the member held in all partitions, or 0 if it closed its session itself
        """
        for run in self._held_by(member_id):
            self._fail(run, "", now_ms, crashed_with)

    def expire(self, now_ms: int, held: Mapping[str, int]) -> int:
        """Ends the locks and pauses whose time is over, and returns how many records have lost their locks.

        :param held: for each of the `overdue_members`, how many records it holds in all partitions
        """
        if self.next_deadline_ms is None or now_ms < self.next_deadline_ms:
            return 0
        expired = self._records.where(_ACQUIRED, lambda status: status.due_ms <= now_ms)
        for run in expired:
            self._fail(run, "", now_ms, held.get(run.status.member_id, run.size))
        self._records.awake(now_ms, False)  # ends the pauses
        deadlines = [run.status.due_ms for run in (*self._records.where(_ACQUIRED), *self._records.next_paused())]
        self.next_deadline_ms = min((due_ms for due_ms in deadlines if due_ms > now_ms), default=None)
        return sum(run.size for run in expired)

    def overdue_members(self, now_ms: int) -> set[str]:
        """Returns the members whose locks `expire` would end."""
        if self.next_deadline_ms is None or now_ms < self.next_deadline_ms:
            return set()
        return {run.status.member_id for run in self._records.where(_ACQUIRED, lambda status: status.due_ms <= now_ms)}

    def age(self, duration_ms: int, now_ms: int, spared_members: Collection[str] = ()) -> None:
        """Makes locks and pauses older, and ends those whose time is then over. Only test clusters do this."""
        for first_offset, last_offset, status in [run for run in self._records.runs if run.status.due_ms]:
            if status.member_id not in spared_members:
                self._records.set(first_offset, last_offset, status._replace(due_ms=status.due_ms - duration_ms))
        self._wake_at(now_ms)
        self.expire(now_ms, {member_id: self.holding(member_id)[0] for member_id in self.overdue_members(now_ms)})

    def _check(self, member_id: str, acknowledgement: Acknowledgement) -> ErrorCode:
        first_offset, last_offset = acknowledgement[:2]
        if not 0 <= first_offset <= last_offset:
            return ErrorCode.INVALID_REQUEST
        if last_offset >= self._records.end_offset and self._records.runs:
            return ErrorCode.INVALID_REQUEST
        for run in self._records.between(first_offset, last_offset):
            if run.status.state is not _ACQUIRED or run.status.member_id != member_id:
                return ErrorCode.INVALID_RECORD_STATE
        return ErrorCode.NONE

    def _apply(self, run: Run, kind: AcknowledgeType, reason: str, delay_ms: int, now_ms: int) -> None:
        status = run.status
        if kind is AcknowledgeType.RENEW:
            due_ms = now_ms + self.rules.lock_duration_ms
            self._records.set(run.first_offset, run.last_offset, status._replace(due_ms=due_ms))
            self._wake_at(due_ms)
        elif kind is AcknowledgeType.RETURN:
            self._take_back(run)
        elif kind is AcknowledgeType.RELEASE and delay_ms:
            # Without a ladder, the worker is told that the delay was refused. The record still gets a short pause, so
            # that a worker that ignores the error does not receive it in a tight loop.
            pause_ms = delay_ms if self.rules.has_ladder else min(delay_ms, LADDER_PAUSE_MS_MIN)
            self._take_back(run, now_ms + pause_ms, self._needs_ladder(pause_ms))
            self._wake_at(now_ms + pause_ms)
        elif kind is AcknowledgeType.RELEASE:
            self._fail(run, reason, now_ms)
        elif kind is AcknowledgeType.REJECT:
            self._archive(run, reason or REJECTED)
        else:
            self._change(run, FINAL)

    def _needs_ladder(self, pause_ms: int) -> bool:
        return self.rules.has_ladder and pause_ms >= LADDER_PAUSE_MS_MIN

    def _take_back(self, run: Run, due_ms: int = 0, is_postponed: bool = False) -> None:
        """Takes a delivery back without counting it as an attempt.

        The snapshot never counted this delivery, so nothing needs to be stored.
        """
        if run.status.delivery_count > self.rules.delivery_count_limit:  # the limit was lowered during the delivery
            self._archive(run._replace(status=Status(_AVAILABLE, run.status.delivery_count - 1)), "")
            return
        count = run.status.delivery_count - 1
        weight = max(run.status.weight, weight_of(count, self.rules.delivery_count_limit))
        status = Status(_AVAILABLE, count, "", due_ms, run.status.is_suspect, weight=weight, is_postponed=is_postponed)
        self._records.set(run.first_offset, run.last_offset, status)
        self._skip_deleted(run)

    def _fail(self, run: Run, reason: str, now_ms: int, crashed_with: int = 0) -> None:
        rules = self.rules
        count = run.status.delivery_count
        if count >= rules.delivery_count_limit:
            self._archive(run, reason)
            return
        # A first crash is rarely the record's fault, so the record is delivered again without a pause.
        is_first_crash = crashed_with > 0 and not run.status.is_suspect
        pause_ms = 0 if is_first_crash else backoff_ms(rules, run.first_offset, count)
        weight = max(weight_of(count, rules.delivery_count_limit), weight_after_crash(run.status, crashed_with))
        status = Status(_AVAILABLE, count, "", now_ms + pause_ms, crashed_with > 0, self.sequence + 1, weight=weight)
        # A suspect is not moved to the ladder, because its copy would lose the weight that isolates it.
        self._change(run, status._replace(is_postponed=not crashed_with and self._needs_ladder(pause_ms)))
        self._skip_deleted(run)
        if pause_ms:
            self._wake_at(now_ms + pause_ms)

    def _archive(self, run: Run, reason: str) -> None:
        if self.rules.has_dead_letters:
            count = run.status.delivery_count
            reason = reason[:REASON_LENGTH_MAX]
            self._change(run, Status(_ARCHIVING, count, sequence=self.sequence + 1, reason=reason))
        else:
            self._drop(run)

    def _drop(self, run: Run) -> None:
        self.dropped += run.size
        self._change(run, FINAL)

    def _change(self, run: Run, status: Status) -> None:
        self._records.set(run.first_offset, run.last_offset, status)
        self._updates.add(StateRange(run.first_offset, run.last_offset, status.state, status.delivery_count))
        self.sequence += 1

    def _wake_at(self, due_ms: int) -> None:
        if self.next_deadline_ms is None or due_ms < self.next_deadline_ms:
            self.next_deadline_ms = due_ms

    # --- the log ---------------------------------------------------------------------------------------------

    def advance_log_start(self, log_start_offset: int) -> None:
        """Marks records that were deleted from the log as final.

        Records that are acquired, or are waiting for their dead letters, keep their state and finish as usual.
        """
        if log_start_offset > self._log_start_offset:
            self._log_start_offset = log_start_offset
            self._skip(self.start_offset, log_start_offset - 1)

    def truncate(self, end_offset: int) -> bool:
        """Forgets the state from this offset on, and returns True if there was any.

        An unclean election has lost those records, and the new records at the same offsets must be delivered. Call this
        before the first `acquire` and the first write.
        """
        if end_offset >= self._records.end_offset:
            return False
        self._records.truncate(end_offset)
        self.sequence += 1
        return True

    def _skip_deleted(self, run: Run) -> None:
        self._skip(run.first_offset, min(run.last_offset, self._log_start_offset - 1))

    # --- storing and dead letters ----------------------------------------------------------------------------

    def next_write(self) -> tuple[int, Snapshot, int] | None:
        """Returns a write with all changes so far, or None if all are stored.

        The result is the `sequence`, `snapshot` and `base_sequence` of a `StateWrite`.
        """
        if self.sequence == self.stored_sequence:
            return None
        return self._updates.next_write(self._records, self.sequence, self.stored_sequence)

    def store_again(self) -> None:
        """Forces a write even though no record has changed."""
        self.sequence += 1

    def stored(self, sequence: int) -> None:
        """Notes that the write with this sequence has succeeded."""
        self.stored_sequence = max(self.stored_sequence, sequence)

    def dead_letter_ranges(self) -> list[DeadLetterRange]:
        """Returns the records whose dead letters may be written now. Each is listed until it is `archived`."""
        limit = self.rules.delivery_count_limit
        return [
            DeadLetterRange(
                first,
                last,
                status.delivery_count,
                status.reason or (REJECTED if status.delivery_count < limit else EXHAUSTED),
            )
            for first, last, status in self._records.where(_ARCHIVING)
            if status.sequence <= self.stored_sequence
        ]

    def archived(self, first_offset: int, last_offset: int) -> None:
        """Makes these records final, because their dead letters are written."""
        for run in self._records.between(first_offset, last_offset):
            if run.status.state is _ARCHIVING:
                self._change(run, FINAL)

    def end_postponing(self, first_offset: int, last_offset: int, *, is_copied: bool) -> None:
        """Marks these records as final if they were copied to the ladder. Otherwise they wait in memory."""
        for run in self._records.between(first_offset, last_offset):
            if run.status.is_postponed and is_copied:
                self._change(run, FINAL)
            elif run.status.is_postponed:
                self._records.set(run.first_offset, run.last_offset, run.status._replace(is_postponed=False))
                self._wake_at(run.status.due_ms)

    def is_idle(self, now_ms: int) -> bool:
        """Returns True if the state can be dropped from memory without losing anything.

        It cannot while a write, a lock, a pause or a dead letter is pending, or while a record has extra weight from a
        crash.
        """
        counts = self._records.counts
        limit = self.rules.delivery_count_limit
        is_busy = self.sequence > self.stored_sequence or counts[_ACQUIRED] or counts[_ARCHIVING]
        return not is_busy and not self._records.where(
            _AVAILABLE, lambda status: status.due_ms > now_ms or status.weight > weight_of(status.delivery_count, limit)
        )

    def progress(self, end_offset: int, now_ms: int) -> Progress:
        """Returns how far the group has come in this partition.

        `end_offset` is the end of what members may read. Offsets that were not read yet count as records.
        """
        records = self._records
        counts = self._records.counts
        attempts: list[int] = []
        for run in records.runs:
            if count := min(run.status.delivery_count, _SHOWN_ATTEMPTS_MAX):
                attempts += [0] * (count - len(attempts))
                attempts[count - 1] += run.size
        delayed = sum(run.size for run in records.where(_AVAILABLE, lambda status: status.due_ms > now_ms))
        waiting = counts[_AVAILABLE] - delayed + max(end_offset - records.end_offset, 0)
        parts = waiting, counts[_ACQUIRED], delayed, counts[_ARCHIVING]
        end_offset = max(end_offset, records.end_offset)  # a new leader's high watermark may lag
        return Progress(records.start_offset, end_offset, sum(parts), *parts, tuple(attempts), "", self.deleted)
