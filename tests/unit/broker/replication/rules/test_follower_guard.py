"""What a follower may delete on its leader's word."""

from typing import Any, NamedTuple

import pytest
from klamm.broker.replication.rules.follower import (
    CLOCK_TOLERANCE_MS,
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
    is_earlier_topic,
    judge_log_start,
)
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import LeaderEpoch, Offset

NOW_MS = 10**9
DAY_MS = 86_400_000


class Log(NamedTuple):
    log_start_offset: Offset = Offset(10)
    log_end_offset: Offset = Offset(100)

    def end_offset_for_epoch(self, epoch: LeaderEpoch) -> tuple[LeaderEpoch | None, Offset]:
        raise AssertionError("`decide` has compared the epochs")


LOG = Log()


def truncate(offset: int, *, start: int = 10, explained: int = 10, gap_end: int = 0, **standing: Any) -> Action:
    """The leader's log diverges at `offset` from a log of 10 to 99, of which those below 80 are committed."""
    diverging = (LeaderEpoch(1), Offset(offset))
    response = LeaderResponse(LeaderEpoch(5), Offset(100), ErrorCode.NONE, Offset(0), Offset(start), diverging, False)
    action = TruncateTo(Offset(offset)) if offset >= 10 else StartOverAt(Offset(offset))
    explanation = Explanation(Offset(explained), 0, Offset(gap_end))
    return guard_truncation(action, LOG, response, explanation, Standing(high_watermark=Offset(80), **standing))


def behind(explained: int, due_ms: int = 0, log: Log = LOG, **standing: Any) -> Action:
    """The leader's log starts at 500."""
    error = ErrorCode.OFFSET_OUT_OF_RANGE
    response = LeaderResponse(LeaderEpoch(5), log.log_end_offset, error, Offset(600), Offset(500), None, False)
    known = Standing(high_watermark=log.log_end_offset, now_ms=NOW_MS, **standing)
    return guard_truncation(StartOverAt(Offset(500)), log, response, Explanation(Offset(explained), due_ms), known)


def stop(objection: Objection, first: int, end: int = 100) -> StopFollowing:
    return StopFollowing(objection, Offset(first), Offset(end))


def copy(first: int, *, is_overruled: bool) -> SetAsideFirst:
    return SetAsideFirst(Offset(first), Offset(100), is_overruled)


@pytest.mark.rules("36")
@pytest.mark.parametrize("offset", [80, 90, 100])
def test_an_ordinary_failover_truncates_what_is_not_committed_at_once(offset: int) -> None:
    assert truncate(offset) == TruncateTo(Offset(offset))


@pytest.mark.rules("36")
@pytest.mark.parametrize(("offset", "first"), [(79, 79), (10, 10), (0, 10)])
def test_nothing_below_the_high_watermark_is_truncated(offset: int, first: int) -> None:
    assert truncate(offset, start=0) == stop(Objection.COMMITTED, first)


@pytest.mark.rules("36")
def test_a_replica_that_was_not_compared_asks_first_and_then_keeps_a_copy() -> None:
    assert truncate(90, must_keep=True) == stop(Objection.UNCOMPARED, 90)
    assert truncate(100, must_keep=True) == TruncateTo(Offset(100))  # only an epoch without records
    assert truncate(90, was_disputed=True) == copy(90, is_overruled=False)
    assert truncate(90, was_disputed=True, set_aside=range(90, 100)) == TruncateTo(Offset(90))


@pytest.mark.rules("36")
@pytest.mark.parametrize("offset", [50, 90], ids=["committed", "the high watermark may be old"])
def test_an_unclean_election_overrules_once_the_records_are_set_aside(offset: int) -> None:
    assert truncate(offset, is_overruled=True, must_keep=True) == copy(offset, is_overruled=True)
    assert truncate(offset, is_overruled=True, set_aside=range(offset + 1, 100)) == copy(offset, is_overruled=True)
    assert truncate(offset, is_overruled=True, set_aside=range(offset, 99)) == copy(offset, is_overruled=True)
    assert truncate(offset, is_overruled=True, set_aside=range(offset, 100)) == TruncateTo(Offset(offset))


def test_a_log_that_is_copied_again_is_set_aside_whole() -> None:
    assert truncate(50, is_overruled=True, starts_over=True) == copy(10, is_overruled=True)
    assert truncate(90, starts_over=True) == copy(10, is_overruled=False)


@pytest.mark.rules("36")
def test_records_that_compaction_has_removed_on_the_leader_are_no_conflict() -> None:
    assert truncate(50, gap_end=80) == TruncateTo(Offset(50))
    assert truncate(50, gap_end=70) == stop(Objection.COMMITTED, 70)
    assert truncate(50, first_batch_offset=lambda _: 80) == TruncateTo(
        Offset(50)
    )  # nor are offsets without records here


@pytest.mark.rules("36")
def test_a_truncation_at_the_leaders_log_start_needs_that_explained() -> None:
    assert truncate(90, start=90, explained=90) == TruncateTo(Offset(90))
    assert truncate(90, start=90, explained=10) == stop(Objection.LOG_START, 10, 90)


@pytest.mark.rules("36")
def test_a_follower_behind_the_leaders_log_start_begins_again_only_if_that_is_explained() -> None:
    assert behind(500) == behind(100) == StartOverAt(Offset(500))
    assert behind(99) == stop(Objection.LOG_START, 10)
    assert behind(99, is_overruled=True) == copy(10, is_overruled=True)
    assert behind(500, NOW_MS + DAY_MS) == copy(10, is_overruled=False)
    assert behind(0, log=Log(Offset(0), Offset(0))) == StartOverAt(Offset(500))


@pytest.mark.rules("36")
@pytest.mark.parametrize(
    ("start", "explained", "due_ms", "accepted_ms", "expected"),
    [
        (10, 0, 0, 0, LogStart.EXPLAINED),
        (50, 50, 0, 0, LogStart.EXPLAINED),
        (50, 49, 0, 0, LogStart.UNEXPLAINED),
        (50, 50, NOW_MS - 30 * DAY_MS, 0, LogStart.EXPLAINED),
        (50, 50, NOW_MS + CLOCK_TOLERANCE_MS, 0, LogStart.EXPLAINED),
        (50, 50, NOW_MS + DAY_MS, 0, LogStart.NOT_DUE),
        (50, 50, NOW_MS + DAY_MS, NOW_MS + DAY_MS, LogStart.EXPLAINED),  # all clocks were wrong once, and are right now
        (50, 0, NOW_MS - 30 * DAY_MS, 0, LogStart.UNEXPLAINED),
    ],
)
def test_a_log_start_counts_if_it_is_explained_and_due(
    start: int, explained: int, due_ms: int, accepted_ms: int, expected: LogStart
) -> None:
    assert judge_log_start(LOG, Offset(start), Explanation(Offset(explained), due_ms), NOW_MS, accepted_ms) is expected


@pytest.mark.rules("36")
def test_a_log_with_the_epochs_of_a_partition_is_not_of_an_earlier_topic() -> None:
    assert is_earlier_topic(LeaderEpoch(3), LeaderEpoch(4))
    assert is_earlier_topic(None, LeaderEpoch(0))
    assert not is_earlier_topic(LeaderEpoch(4), LeaderEpoch(4))
