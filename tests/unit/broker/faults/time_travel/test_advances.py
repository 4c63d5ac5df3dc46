"""Which advances apply to what, what they do to a log, and how brokers share them."""

from pathlib import Path

import pytest
from klamm.broker.faults.time_travel.advances import (
    Advance,
    Advances,
    LogEnd,
    compacted_below,
    expired_below,
    older_segments,
)
from klamm.broker.faults.time_travel.commands import AdvanceFiles
from klamm.broker.log.log_config import LogConfig
from klamm.broker.log.segments.segment_age import SegmentAge
from klamm.broker.replication.retention.rule import Holds, Limits, new_start
from klamm.proto.identifiers import Offset

NOW = 1_000_000
MEMBER = ("billing", "one")
ADVANCES = Advances()
ADVANCES.replace(
    [
        Advance(NOW - 10, 300, frozenset(), NOW - 9, {"log": LogEnd(20, NOW - 10)}),
        Advance(NOW - 20, 500, frozenset({MEMBER}), NOW - 18, {"log": LogEnd(10, NOW - 20)}),
        Advance(NOW - 1, 7_000, frozenset({MEMBER})),  # it has ended sessions and transactions so far
    ]
)
PARTS = ADVANCES.of_log("log")


@pytest.mark.parametrize(
    ("before_ms", "member", "transaction", "stored"),
    [(20, 7_500, 7_800, 800), (19, 7_000, 7_300, 800), (9, 7_000, 7_000, 300), (8, 7_000, 7_000, 0), (0, 0, 0, 0)],
)
def test_only_later_advances_count(before_ms: int, member: int, transaction: int, stored: int) -> None:
    since_ms = NOW - before_ms
    assert ADVANCES.for_member(MEMBER, since_ms) == member
    assert ADVANCES.for_member(("billing", "healthy"), since_ms) == 0
    assert (ADVANCES.for_transaction(since_ms), ADVANCES.for_stored(since_ms)) == (transaction, stored)


@pytest.mark.parametrize("age_ms", [0, 5, 100, 305, 312, 500, 817, 819, 2_000])
def test_the_first_timestamp_of_an_age_counts_the_advances(age_ms: int) -> None:
    young = (
        time_ms for time_ms in range(NOW - 3_000, NOW + 1) if NOW - time_ms + ADVANCES.for_stored(time_ms) <= age_ms
    )
    assert ADVANCES.first_stored_since(NOW - age_ms) == min(young)


@pytest.mark.parametrize(
    ("segments", "limits", "expected"),
    [
        ([(10, NOW - 20), (20, NOW - 10), (30, NOW)], Limits(retention_ms=820), 0),
        ([(10, NOW - 20), (20, NOW - 10), (30, NOW)], Limits(retention_ms=819), 10),
        ([(10, NOW - 20), (20, NOW - 10), (30, 0)], Limits(retention_ms=0), 20),  # never what came later
        ([(30, NOW)], Limits(retention_ms=500), 10),  # a replica that was down at both advances
        ([(4, NOW - 300), (10, NOW - 20), (30, NOW)], Limits(retention_ms=1_000), 4),
        ([(10, NOW), (20, NOW), (30, NOW)], Limits(retention_ms=None, retention_bytes=200), 10),
        ([(10, NOW), (20, NOW), (30, NOW)], Limits(retention_ms=None), 0),
    ],
)
def test_retention(segments: list[tuple[int, int]], limits: Limits, expected: int) -> None:
    ages = [SegmentAge(Offset(end), 100, timestamp_ms, NOW) for end, timestamp_ms in segments]
    older = older_segments(PARTS, ages, NOW)
    assert new_start(older, limits, Holds(30, 30), start_offset=0, now_ms=NOW).offset == expected


def test_retention_reaches_a_hold_inside_a_segment() -> None:
    older = older_segments(PARTS, [SegmentAge(Offset(30), 100, NOW, NOW)], NOW, cuts=[13])
    holds = Holds(30, 30, unfinished_from=13)
    assert new_start(older, Limits(retention_ms=0), holds, start_offset=0, now_ms=NOW).offset == 13
    assert sum(segment.size_bytes for segment in older) == 100


@pytest.mark.parametrize(
    ("lag_ms", "kept_ms", "expected"),
    [
        (0, 5_000, (20, 0)),
        (0, 500, (20, 10)),
        (0, 0, (20, 20)),
        (400, 400, (10, 10)),
        (400, 500, (10, 0)),
        (900, 0, (0, 0)),
    ],
)
def test_compaction(lag_ms: int, kept_ms: int, expected: tuple[int, int]) -> None:
    config = LogConfig(min_compaction_lag_ms=lag_ms, delete_retention_ms=kept_ms)
    assert (compacted_below(PARTS, config, NOW), expired_below(PARTS, config, NOW)) == expected


def test_a_broker_finds_the_advances_of_others_and_keeps_them_when_the_cluster_stops(tmp_path: Path) -> None:
    shared, one, two, later = folders = [tmp_path / name for name in ("shared", "1", "2", "later")]
    for folder in folders:
        folder.mkdir()
    first, paused = AdvanceFiles(shared, one), AdvanceFiles(shared, two)
    first.put({"began_ms": 5, "duration_ms": 10, "silent_members": []})
    paused.put({"began_ms": 6, "duration_ms": 20, "silent_members": []})
    first.refresh()
    assert AdvanceFiles(later, one).advances.for_transaction(0) == 30
    paused.clear()
    assert not AdvanceFiles(shared, one).advances
