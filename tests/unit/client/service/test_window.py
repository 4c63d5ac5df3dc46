"""Which records a window starts and commits, and what its guard does after failures."""

from collections.abc import Iterable

import pytest
from klamm.client import ConsumerRecord, TopicPartition
from klamm.client.service.outage_guard import OutageGuard
from klamm.client.service.window import Entry, Lane, Usage, Window

PLENTY = 10**9


def new_window(slots: int, records: int = PLENTY, record_bytes: int = PLENTY, result_bytes: int = PLENTY) -> Window:
    return Window(slots, Usage(records, record_bytes, result_bytes), is_paused=lambda _: False)


def add(window: Window, keys: Iterable[object], partition: int = 0, value: bytes = b"") -> Lane:
    """Adds a record for each key, from offset 0. The key "-" stands for none."""
    raw_keys = [None if key == "-" else str(key).encode() for key in keys]
    records = [
        ConsumerRecord("orders", partition, 0, offset, 0, 0, key, value, None, None, -1, -1, -1)
        for offset, key in enumerate(raw_keys)
    ]
    return window.add(TopicPartition("orders", partition), records)


def start(window: Window, now_ms: float = 0) -> list[Entry]:
    return list(iter(lambda: window.start(now_ms), None))


def offsets(entries: Iterable[Entry]) -> list[int]:
    return [entry.record.offset for entry in entries]


def test_the_oldest_record_of_a_free_key_takes_a_free_slot() -> None:
    window = new_window(slots=4)
    add(window, "aaa--bc")
    first, *others = start(window)
    assert offsets([first, *others]) == [0, 3, 4, 5]
    window.finish(others[0])
    assert offsets(start(window)) == [6]
    window.finish(first)
    assert offsets(start(window)) == [1]


def test_a_paused_record_holds_up_its_key_and_the_commit_behind_it() -> None:
    window = new_window(slots=2)
    add(window, "abbc")
    first, failing = start(window)
    window.pause(failing, 100)
    window.finish(first)
    [last] = start(window, 99)
    window.finish(last)
    assert offsets(window.committable(PLENTY, PLENTY)) == [0]
    assert start(window, 100) == [failing]


def test_a_failing_record_keeps_its_slot_until_it_is_finished() -> None:
    window = new_window(slots=1)
    add(window, "ab")
    [failing] = start(window)
    window.pause(failing, 5000)
    assert window.next_deadline_ms == 5000
    assert start(window, 4999) == []
    assert start(window, 5000) == [failing]
    window.finish(failing)
    assert offsets(start(window, 5000)) == [1]


def test_the_records_of_a_paused_partition_give_up_their_slots_and_wait_for_new_ones() -> None:
    paused: list[Lane] = []
    window = Window(1, Usage(PLENTY, PLENTY, PLENTY), is_paused=paused.__contains__)
    lane = add(window, "a", partition=0)
    add(window, "b", partition=1)
    [failing] = start(window)
    window.pause(failing, 100)
    window.end_pauses(100)
    paused.append(lane)
    window.reconsider()
    [other] = start(window, 100)
    paused.clear()
    window.reconsider()
    assert start(window, 100) == []
    window.finish(other)
    assert start(window, 100) == [failing]


def test_a_full_window_leaves_each_partition_its_share() -> None:
    for window in (new_window(2, records=10), new_window(2, record_bytes=100_000)):
        window.partition_count = 2
        stuck = add(window, "a" * 10, partition=0, value=bytes(10_000))
        other = add(window, "abcd", partition=1, value=bytes(10_000))
        assert not window.has_room(stuck)
        assert window.has_room(other)
        add(window, "e", partition=1, value=bytes(10_000))
        assert not window.has_room(other)


def test_only_the_oldest_record_starts_while_the_results_fill_the_memory() -> None:
    window = new_window(slots=2, result_bytes=100)
    add(window, "abc")
    first, second = start(window)
    window.finish(second, ["result"], 100)
    window.pause(first, 1)
    assert start(window, 1) == [first]
    window.finish(first)
    assert start(window, 1) == []
    window.remove(window.committable(PLENTY, PLENTY))
    assert offsets(start(window, 1)) == [2]
    assert window.usage.result_bytes == 0


def test_a_commit_is_limited_in_bytes_and_takes_the_oldest_records() -> None:
    window = new_window(slots=9)
    add(window, "ab", partition=1)
    add(window, "ab", partition=0)
    entries = start(window)
    for entry in reversed(entries):
        window.finish(entry, ["result"], 40)
    assert window.committable(PLENTY, 100) == entries[:3]
    assert window.committable(PLENTY, 1) == window.committable(1, PLENTY) == entries[:1]


def test_a_drain_starts_only_the_records_before_a_finished_one() -> None:
    window = new_window(slots=2)
    add(window, "aabc")
    first, third = start(window)
    window.close_gaps(True)
    window.finish(first)
    assert start(window) == []
    window.finish(third)
    [gap] = start(window)
    window.pause(gap, 30_000)
    assert window.has_gap_to_close(30_001)
    assert not window.has_gap_to_close(20_000)


def test_a_record_whose_results_are_refused_does_not_release_its_key_again() -> None:
    window = new_window(slots=9)
    add(window, "aaa")
    [refused] = start(window)
    window.finish(refused)
    assert offsets(start(window)) == [1]
    window.pause(refused, 0)
    assert not window.has_committable
    assert start(window) == [refused]
    window.finish(refused)
    assert start(window) == []


def test_a_dropped_partition_leaves_nothing_behind() -> None:
    window = new_window(slots=2)
    lane = add(window, "abc")
    first, second = start(window)
    window.pause(first, 1)
    window.finish(second, ["result"], 10)
    window.drop(lane)
    assert start(window, 1) == []
    assert window.usage == Usage()
    add(window, "ab")
    assert len(start(window, 1)) == 2


def guard_after(outcomes: str) -> tuple[Window, OutageGuard, list[Entry]]:
    """Calls one record after the other, with a limit of three. An "x" fails until the time 100, and a "." succeeds."""
    window = new_window(slots=len(outcomes))
    guard = OutageGuard(window, 3)
    add(window, range(len(outcomes)))
    failing = []
    for outcome in outcomes:
        entry = window.start(0)
        assert entry is not None
        guard.started(entry)
        if outcome == "x":
            entry.is_failing = True
            guard.failed(entry)
            window.pause(entry, 100)
            failing.append(entry)
        else:
            guard.succeeded()
            window.finish(entry)
    return window, guard, failing


@pytest.mark.parametrize(("outcomes", "retried"), [("xx", [0, 1]), ("xx.xx", [0, 1, 3, 4]), ("x.xxx", [0])])
def test_only_the_oldest_record_is_tried_again_when_enough_have_failed_since_the_last_success(
    outcomes: str, retried: list[int]
) -> None:
    window, _, _ = guard_after(outcomes)
    assert offsets(start(window, 100)) == retried


def test_a_success_lets_the_waiting_records_start_at_once() -> None:
    window, guard, failing = guard_after("xxx")
    assert start(window, 100) == failing[:1]
    guard.succeeded()
    assert start(window, 100) == failing[1:]


def test_no_record_waits_for_an_older_one_that_may_not_start() -> None:
    window, guard, [oldest, *_] = guard_after("xxx")
    window.suspend(oldest.lane, True)
    other = add(window, "a", partition=1).entries[0]
    window.halt(oldest)  # this frees a slot
    assert start(window) == [other]
    other.is_failing = True
    guard.failed(other)
    window.pause(other, 100)
    assert start(window, 100) == [other]


@pytest.mark.parametrize(("outcomes", "counts"), [("xxx", [0, 1, 2]), ("xxx.", [0, 0, 0]), ("xx.xxx", [0, 0, 0, 1, 2])])
def test_dead_letters_are_in_a_row_if_their_records_started_after_the_last_success(
    outcomes: str, counts: list[int]
) -> None:
    _, guard, failing = guard_after(outcomes)
    assert [guard.gave_up(entry) for entry in failing] == counts
