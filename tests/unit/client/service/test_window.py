"""Which records a window starts and commits, and how its guard tells an outage from hopeless records."""

from __future__ import annotations

from collections.abc import Iterable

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


def test_a_paused_record_holds_up_only_its_key_and_the_commit_behind_it() -> None:
    window = new_window(slots=2)
    add(window, "abbc")
    first, failing = start(window)
    window.pause(failing, 100)
    window.finish(first)
    [last] = start(window, 99)
    window.finish(last)
    assert offsets(window.committable(PLENTY, PLENTY)) == [0]
    assert start(window, 100) == [failing]


def test_a_record_can_keep_its_slot_for_a_part_of_its_pause() -> None:
    window = new_window(slots=1)
    add(window, "ab")
    window.pause(start(window)[0], 5000, keeps_slot_until_ms=1000)
    assert window.next_deadline_ms == 1000
    assert start(window, 999) == []
    assert offsets(start(window, 1000)) == [1]


def test_a_pause_that_is_cut_short_starts_its_record_once() -> None:
    window = new_window(slots=2)
    add(window, "a")
    [entry] = start(window)
    window.pause(entry, 5000)
    window.pause(entry, 0)
    assert start(window, 6000) == [entry]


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


def guard_after(outcomes: str, limit: int = 3) -> tuple[OutageGuard, list[Entry]]:
    """Calls one record after the other. An "x" fails, and a "." succeeds."""
    window = new_window(slots=1)
    guard = OutageGuard(window, limit)
    add(window, range(len(outcomes)))
    failing = []
    for now_ms, outcome in enumerate(outcomes):
        [entry] = start(window, now_ms)
        if outcome == "x":
            guard.failed(entry, now_ms)
            window.pause(entry, PLENTY)
            failing.append(entry)
        else:
            guard.succeeded(entry)
            window.finish(entry)
    return guard, failing


def test_only_the_oldest_record_uses_up_attempts_unless_successes_far_outnumber_failures() -> None:
    guard, failing = guard_after("x." * 50)
    assert [guard.is_oldest(entry) for entry in failing] == [True] + [False] * 49
    assert not any(map(guard.fails_in_isolation, failing))
    guard, failing = guard_after("x.xx" + "." * 100)
    assert [guard.fails_in_isolation(entry) for entry in failing] == [True, True, False]


def dead_letters_in_a_row(outcomes: str) -> list[int]:
    guard, failing = guard_after(outcomes)
    counts = []
    for entry in failing:
        counts.append(guard.dead_letters_in_a_row(entry))
        guard.gave_up(entry, len(outcomes), is_bad=False)
    return counts


def test_dead_letters_are_in_a_row_in_their_partition_or_while_the_latest_records_all_fail() -> None:
    assert dead_letters_in_a_row("x.x.x.x.x") == [0, 0, 0, 0, 0]
    assert dead_letters_in_a_row("xxx.x.") == [0, 1, 2, 0]
    assert dead_letters_in_a_row("x.x.xxx")[:3] == [0, 1, 2]
