"""The state machine of a share partition, one rule at a time. `test_share_partition_model.py` mixes them."""

from typing import Any

import pytest
from klamm.broker.shares.delivery import (
    Acknowledgement,
    AcknowledgeType,
    AcquiredRange,
    DeadLetterRange,
    Demand,
    LogSlice,
    Progress,
)
from klamm.broker.shares.delivery_rules import DeliveryRules, backoff_ms
from klamm.broker.shares.share_partition import REJECTED, UNFINISHED_MAX, SharePartition
from klamm.broker.shares.state_updates import updated
from klamm.broker.shares.stored_state import RecordState, Snapshot, StateRange
from klamm.proto.errors import ErrorCode

GAP, ACCEPT, RELEASE, REJECT, RENEW, RETURN = AcknowledgeType
LOCK_MS = DeliveryRules().lock_duration_ms
HUNDREDS = tuple((first, first + 99) for first in range(0, 30_000, 100))


class Queue:
    """A state machine over a log with these batches. Each write succeeds at once, unless `stores` is false."""

    def __init__(
        self, batches: tuple[tuple[int, int], ...] = HUNDREDS, snapshot: Snapshot | None = None, **rules: Any
    ) -> None:
        self.batches = batches
        self.end_offset = batches[-1][1] + 1
        self.snapshot = snapshot or Snapshot(0)
        self.machine = SharePartition(self.snapshot, DeliveryRules(**rules))
        self.now_ms = 0
        self.stores = True
        self.written_ranges = 0

    def store(self) -> Snapshot:
        if self.stores and (write := self.machine.next_write()) is not None:
            self.machine.stored(write[0])
            self.snapshot = updated(self.snapshot, [write[1]]) if write[2] else write[1]
            self.written_ranges += len(write[1].ranges)
        return self.snapshot

    def take(self, member_id: str = "a", max_records: int = 100, **more: Any) -> list[AcquiredRange]:
        self.store()
        demand = Demand(member_id, max_records, False, *self.machine.holding(member_id))._replace(**more)
        offset = self.machine.next_offset(demand, self.end_offset, self.now_ms)
        if offset is None:
            return []
        log = LogSlice(offset, self.end_offset, [batch for batch in self.batches if batch[1] >= offset])
        return self.machine.acquire(demand, log, self.now_ms)

    def say(self, kind: AcknowledgeType, first: int, last: int, member_id: str = "a", reason: str = "") -> ErrorCode:
        return self.machine.acknowledge(member_id, [Acknowledgement(first, last, kind, reason)], self.now_ms)

    def wait(self, duration_ms: int) -> None:
        self.now_ms += duration_ms
        self.machine.expire(self.now_ms, {})

    def crash(self, member_id: str = "a") -> None:
        self.machine.release(member_id, self.now_ms, self.machine.holding(member_id)[0])

    def drain(self) -> list[tuple[int, int]]:
        """Accepts everything. Returns the size and the delivery count of each response."""
        responses = []
        while acquired := self.take(max_records=500):
            responses.append((sum(last - first + 1 for first, last, _ in acquired), acquired[0].delivery_count))
            for first, last, _ in acquired:
                self.say(ACCEPT, first, last)
        return responses


def test_max_records_is_rounded_up_to_whole_batches_unless_it_is_strict() -> None:
    queue = Queue()
    assert queue.take("a", 110) == [(0, 199, 1)]
    assert queue.take("b", 10, is_strict=True) == [(200, 209, 1)]
    assert queue.take("c", 10) == [(210, 299, 1)]


@pytest.mark.rules("S4")
def test_locks_never_pass_their_limit_and_one_slow_record_stops_nothing() -> None:
    queue = Queue(max_record_locks=150)
    assert queue.take("slow", 1, is_strict=True) == [(0, 0, 1)]
    for first in range(1, 20_000, 149):
        assert queue.take(max_records=1_000) == [(first, first + 148, 1)]
        assert queue.take("b") == []
        queue.say(ACCEPT, first, first + 148)
    assert len(queue.store().ranges) == 1


def test_no_new_record_is_delivered_while_too_many_are_unfinished() -> None:
    queue = Queue(has_dead_letters=True)
    while acquired := queue.take(max_records=1_000):
        queue.say(REJECT, *acquired[0][:2])
    assert queue.machine.dead_letter_ranges()[-1].last_offset == UNFINISHED_MAX - 1
    queue.machine.archived(0, 4)
    assert queue.take() == [(UNFINISHED_MAX, UNFINISHED_MAX + 4, 1)]


@pytest.mark.parametrize(
    ("first", "last", "error"),
    [
        (0, 9, ErrorCode.NONE),  # below the start offset
        (5, 20, ErrorCode.NONE),
        (90, 110, ErrorCode.INVALID_RECORD_STATE),  # another member holds some
        (200, 200, ErrorCode.INVALID_REQUEST),  # never delivered
        (20, 19, ErrorCode.INVALID_REQUEST),
    ],
)
def test_an_acknowledgement_fails_as_in_kafka(first: int, last: int, error: ErrorCode) -> None:
    queue = Queue()
    queue.take("a")
    queue.take("b")
    queue.say(ACCEPT, 0, 9)
    assert queue.say(ACCEPT, first, last) is error
    assert queue.machine.start_offset == (21 if (first, last) == (5, 20) else 10)


def test_a_record_may_be_renewed_and_decided_in_one_call_but_not_decided_twice() -> None:
    queue = Queue()
    queue.take()
    twice = [Acknowledgement(0, 5, ACCEPT), Acknowledgement(5, 6, RELEASE)]
    assert queue.machine.acknowledge("a", twice, 0) is ErrorCode.INVALID_REQUEST
    renewed = [Acknowledgement(3, 5, ACCEPT), Acknowledgement(0, 2, ACCEPT), Acknowledgement(0, 9, RENEW)]
    assert queue.machine.acknowledge("a", renewed, 0) is ErrorCode.NONE
    assert queue.store() == Snapshot(6)


def test_a_renewed_lock_begins_again_and_needs_no_write() -> None:
    queue = Queue()
    queue.take()
    queue.wait(LOCK_MS - 1)
    queue.say(RENEW, 0, 0)
    assert queue.machine.next_write() is None
    queue.wait(LOCK_MS - 1)
    assert queue.say(ACCEPT, 1, 1) is ErrorCode.INVALID_RECORD_STATE
    assert queue.say(ACCEPT, 0, 0) is ErrorCode.NONE


def test_a_returned_record_is_available_at_once_and_its_delivery_does_not_count() -> None:
    queue = Queue(retry_backoff_ms=1_000)
    queue.stores = False
    queue.take()
    queue.say(RETURN, 0, 99)
    assert queue.take("b") == [(0, 99, 1)]


@pytest.mark.rules("S4")
def test_nothing_follows_from_a_change_before_it_is_stored() -> None:
    queue = Queue(((0, 1),), has_dead_letters=True)
    queue.take()
    queue.stores = False
    queue.say(RELEASE, 0, 0)
    queue.say(REJECT, 1, 1, reason="no such user")
    assert (queue.take(), queue.machine.dead_letter_ranges()) == ([], [])
    queue.stores = True
    assert (queue.take(), queue.machine.dead_letter_ranges()) == (
        [(0, 0, 2)],
        [DeadLetterRange(1, 1, 1, "no such user")],
    )


@pytest.mark.parametrize("waiting", [10, 1_000])
def test_the_size_of_writes_does_not_grow_with_the_records_that_wait(waiting: int) -> None:
    queue = Queue(retry_backoff_ms=1_000)
    for offset in range(2 * waiting + 1_000):
        assert queue.take(max_records=1, is_strict=True) == [(offset, offset, 1)]
        queue.say(RELEASE if offset % 2 and offset < 2 * waiting else ACCEPT, offset, offset)
    assert queue.written_ranges < 10 * (2 * waiting + 1_000)
    assert queue.store() == queue.machine._records.snapshot()


def test_an_update_follows_only_a_confirmed_write() -> None:
    queue = Queue()
    queue.take()
    for offset in range(1, 100, 2):
        queue.say(ACCEPT, offset, offset)
    queue.store()
    queue.say(ACCEPT, 50, 50)
    assert queue.machine.next_write() == (51, Snapshot(0, (StateRange(50, 50, RecordState.ARCHIVED, 0),)), 50)
    assert queue.machine.next_write() == (51, queue.machine._records.snapshot(), 0)


def test_the_pause_doubles_up_to_its_limit() -> None:
    queue = Queue(((0, 0),), retry_backoff_ms=100, retry_backoff_max_ms=300)
    queue.take()
    for count, pause_ms in enumerate((100, 200, 300, 300), 2):
        queue.say(RELEASE, 0, 0)
        assert queue.machine.next_deadline_ms == queue.now_ms + pause_ms
        queue.wait(pause_ms - 1)
        assert queue.take() == []
        assert not queue.machine.is_idle(queue.now_ms)
        queue.wait(1)
        assert queue.take() == [(0, 0, count)]


def test_acquiring_does_not_walk_through_the_records_that_pause() -> None:
    """After an outage there are thousands, and the broker would do nothing else."""

    class NotWalked(list[Any]):
        def __iter__(self) -> Any:
            raise AssertionError("all runs were looked at")

    queue = Queue(retry_backoff_ms=1_000)
    queue.take()
    for offset in reversed(range(100)):
        queue.say(RELEASE, offset, offset)
        queue.wait(1)
    queue.store()
    queue.stores = False
    queue.machine._records.runs = NotWalked(queue.machine._records.runs)
    assert queue.take() == [(100, 199, 1)]
    queue.wait(901)
    assert queue.take(max_records=1) == [(98, 99, 2)]
    assert queue.machine.next_deadline_ms == 1_002


@pytest.mark.parametrize(
    ("limit", "sizes"),
    [(1, [500]), (2, [500, 1]), (3, [500, 32, 1]), (5, [500, 500, 128, 32, 1]), (20, [500] * 17 + [128, 32, 1])],
)
def test_released_records_come_back_together_until_their_last_three_attempts(limit: int, sizes: list[int]) -> None:
    queue = Queue(((0, 499),), delivery_count_limit=limit)
    for size in sizes:
        assert queue.take()[0][:2] == (0, size - 1)
        queue.say(RELEASE, 0, size - 1)
    assert queue.machine.start_offset == sizes[-1]


@pytest.mark.parametrize(("limit", "size"), [(2, 1), (3, 32), (5, 128), (20, 128)])
@pytest.mark.parametrize("expires", [False, True])
def test_after_a_crash_smaller_batches_take_turns_with_new_records(limit: int, size: int, expires: bool) -> None:
    queue = Queue(HUNDREDS[:15], delivery_count_limit=limit)
    queue.take(max_records=500)
    queue.wait(LOCK_MS) if expires else queue.crash()
    queue.store()
    assert queue.machine.is_idle(queue.now_ms) == (limit < 5)  # else a load would give larger batches
    responses = queue.drain()
    assert responses[:4] == [(size, 2), (500, 1), (size, 2), (500, 1)]
    assert len(responses) == 2 + -(-500 // size)


@pytest.mark.parametrize(("count", "limit", "size"), [(1, 5, 500), (3, 5, 32), (4, 5, 1), (15, 20, 500)])
def test_a_new_leader_goes_by_the_attempts_that_are_left(count: int, limit: int, size: int) -> None:
    snapshot = Snapshot(0, (StateRange(0, 499, RecordState.AVAILABLE, count),))
    assert Queue(HUNDREDS[:10], snapshot, delivery_count_limit=limit).drain()[:2] == [(size, count + 1), (500, 1)]


@pytest.mark.parametrize("limit", [2, 3, 5, 20])
@pytest.mark.parametrize("reloads", [False, True])
def test_a_record_that_crashes_its_member_takes_no_good_one_along(limit: int, reloads: bool) -> None:
    """The member fetches as much as it can get before it works, and dies with all of it."""
    queue = Queue(HUNDREDS[:5], delivery_count_limit=limit, has_dead_letters=True)
    while held := [acquired for _ in range(3) for acquired in queue.take()]:
        if any(first <= 50 <= last for first, last, _ in held):
            queue.crash()
            if reloads:
                queue.machine = SharePartition(queue.store(), queue.machine.rules)
        else:
            assert reloads or max(count for _, _, count in held) <= 6
            assert {queue.say(ACCEPT, first, last) for first, last, _ in held} == {ErrorCode.NONE}
    assert queue.store()[:2] == (50, ((50, 50, RecordState.ARCHIVING, limit), (51, 499, RecordState.ARCHIVED, 0)))


@pytest.mark.parametrize("held", [2, 3, 4, 16, 128])
@pytest.mark.parametrize("expires", [False, True])
def test_after_a_first_crash_one_member_can_work_on_all_the_records_at_once(held: int, expires: bool) -> None:
    queue = Queue(((0, held - 1),))
    queue.take()
    queue.wait(LOCK_MS) if expires else queue.crash()
    for offset in range(held):
        assert queue.take("b", 1, is_strict=True) == [(offset, offset, 2)]
    queue.crash("b")
    [(first, last, _)] = queue.take("c")
    assert last - first + 1 <= held // 2


def test_suspects_share_their_room_with_those_of_other_partitions_and_join_no_new_records() -> None:
    queue = Queue(((0, 9),))
    queue.take()
    queue.crash()
    queue.take()
    queue.machine.release("a", 0, crashed_with=16)
    assert queue.take(is_weighted=False) == queue.take(load=1.0) == []
    assert queue.take(load=0.5, is_weighted=True) == [(0, 3, 3)]
    assert (queue.take(), queue.take(), queue.machine.holding("a")) == ([(4, 7, 3)], [], (8, 1.0))


@pytest.mark.rules("S6")
def test_a_last_attempt_waits_for_a_member_with_no_records_but_only_for_half_a_lock() -> None:
    queue = Queue(((0, 0), (1, 1)), delivery_count_limit=2)
    queue.take("crashes", 1)
    queue.take("busy", 1)
    queue.crash("crashes")
    assert queue.take("busy") == []
    queue.wait(LOCK_MS // 2)
    assert queue.take("busy") == [(0, 0, 2)]


def test_offsets_without_records_are_never_delivered_and_make_no_lag() -> None:
    queue = Queue(((1_000_000, 1_000_004), (1_000_006, 1_000_009)))
    queue.end_offset += 1  # a marker
    assert queue.take() == [(1_000_000, 1_000_004, 1), (1_000_006, 1_000_009, 1)]
    assert queue.machine.progress(queue.end_offset, 0).lag == 9
    queue.say(GAP, 1_000_000, 1_000_004)
    queue.say(ACCEPT, 1_000_006, 1_000_009)
    assert queue.store() == Snapshot(queue.end_offset)


@pytest.mark.parametrize(("attempt", "full_ms"), [(1, 5_000), (3, 20_000), (11, 3_600_000), (100, 3_600_000)])
def test_jitter_spreads_pauses_over_their_last_fifth(attempt: int, full_ms: int) -> None:
    rules = DeliveryRules(retry_backoff_ms=5_000, retry_backoff_max_ms=3_600_000, jitter_seed=7)
    pauses = [backoff_ms(rules, offset, attempt) / full_ms for offset in range(200)]
    assert {min(int(each * 50), 49) for each in pauses} == set(range(40, 50)) and max(pauses) <= 1


def test_deleted_records_are_skipped_but_those_in_work_still_make_dead_letters() -> None:
    queue = Queue(has_dead_letters=True)
    queue.take()
    queue.machine.advance_log_start(250)
    queue.say(RELEASE, 0, 98)
    queue.say(REJECT, 99, 99)
    assert queue.take() == [(250, 399, 1)]
    assert queue.machine.deleted == 249  # all but the rejected one
    assert (queue.machine.start_offset, queue.machine.dead_letter_ranges()) == (
        99,
        [DeadLetterRange(99, 99, 1, REJECTED)],
    )


@pytest.mark.rules("S3")
@pytest.mark.parametrize(("end_offset", "acquired"), [(20, (20, 99, 1)), (60, (60, 99, 1))])
def test_records_that_replace_lost_ones_are_delivered(end_offset: int, acquired: tuple[int, int, int]) -> None:
    queue = Queue(snapshot=Snapshot(50, (StateRange(51, 80, RecordState.ARCHIVED, 0),)))
    assert not queue.machine.truncate(81)
    assert queue.machine.truncate(end_offset)
    assert queue.take(max_records=1)[-1] == acquired


def test_changed_settings_apply_to_records_that_wait() -> None:
    ranges = (StateRange(0, 0, RecordState.AVAILABLE, 3), StateRange(1, 1, RecordState.AVAILABLE, 2))
    queue = Queue(snapshot=Snapshot(0, ranges), has_dead_letters=True)
    queue.machine.configure(DeliveryRules(delivery_count_limit=3, has_dead_letters=True))
    assert queue.store().ranges == ((0, 0, RecordState.ARCHIVING, 3), ranges[1])
    queue.machine.configure(DeliveryRules(delivery_count_limit=3))
    assert queue.store() == Snapshot(1, ranges[1:])


def test_progress_counts_each_record_once() -> None:
    queue = Queue(HUNDREDS[:3], retry_backoff_ms=10, has_dead_letters=True)
    queue.take()
    for kind, first, last in ((ACCEPT, 0, 9), (RELEASE, 10, 14), (REJECT, 15, 16), (ACCEPT, 90, 99)):
        queue.say(kind, first, last)
    assert queue.machine.progress(300, 0) == Progress(10, 300, 280, 200, 73, 5, 2, (80,))


def test_a_huge_delivery_count_from_a_reset_takes_no_memory_in_the_progress() -> None:
    snapshot = Snapshot(0, (StateRange(0, 2, RecordState.ARCHIVING, 2**15 - 1),))
    progress = Queue(snapshot=snapshot, has_dead_letters=True).machine.progress(3, 0)
    assert progress.attempts == (0,) * 99 + (3,)
