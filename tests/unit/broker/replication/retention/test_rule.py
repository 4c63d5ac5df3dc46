"""Which segments retention deletes."""

import pytest
from klamm.broker.log.segments.segment_age import SegmentAge
from klamm.broker.replication.retention.rule import Holds, Limits, NewStart, new_start
from klamm.cluster.topic_config import TopicConfig
from klamm.proto.identifiers import Offset

NOW = 1_000_000


def start(
    segments, *, now_ms=NOW, start_offset=0, retention_ms=None, retention_bytes=None, **holds: int | None
) -> NewStart:
    """Segments are (end offset, size, timestamp); their modification time is 500,000."""
    ages = [SegmentAge(Offset(end), size, timestamp, 500_000) for end, size, timestamp in segments]
    held = Holds(Offset(10**9), Offset(10**9))._replace(**holds)
    return new_start(ages, Limits(retention_ms, retention_bytes), held, start_offset=start_offset, now_ms=now_ms)


def count(segments: list[tuple[int, int, int]], **limits: int | None) -> int:
    """Returns how many segments with records lie below the new start."""
    offset = start(segments, **limits).offset
    return sum(end <= offset for end, size, _ in segments if size)


THREE = [(10, 100, 1000), (20, 100, 600_000), (30, 50, 900_000)]


@pytest.mark.parametrize(
    ("limits", "expected"),
    [
        ({}, 0),
        ({"retention_ms": 500_000}, 1),
        ({"retention_ms": 400_000}, 1),
        ({"retention_ms": 399_999}, 2),
        ({"retention_ms": 0}, 3),
        ({"retention_ms": 0, "high_watermark": 29}, 2),
        ({"retention_ms": 0, "high_watermark": 20}, 2),
        ({"retention_ms": 0, "high_watermark": 9}, 0),
        ({"retention_bytes": 250}, 0),
        ({"retention_bytes": 151}, 0),
        ({"retention_bytes": 150}, 1),
        ({"retention_bytes": 60}, 1),
        ({"retention_bytes": 50}, 2),
        ({"retention_bytes": 0}, 3),
        ({"start_offset": 10, "retention_bytes": 50}, 2),
        ({"retention_ms": 0, "needed_from": 29}, 2),
        ({"retention_ms": 0, "unfinished_from": 19}, 1),
        ({"retention_bytes": 50, "unfinished_from": 0}, 2),
        ({"retention_ms": 0, "now_ms": None}, 0),
    ],
)
def test_reasons(limits: dict[str, int | None], expected: int) -> None:
    assert count(THREE, **limits) == expected


def test_an_empty_active_segment_stays() -> None:
    assert count([(10, 100, 1), (10, 0, -1)], retention_ms=0) == 1
    assert start([(10, 0, -1)], retention_ms=0).offset == 0


def test_the_start_never_goes_back() -> None:
    assert start(THREE, start_offset=15) == (15, 0)
    assert start(THREE, start_offset=15, retention_ms=500_000) == (15, 0)


def test_a_young_segment_below_the_start_keeps_no_other() -> None:
    assert start([(10, 100, NOW), (20, 100, 1)], start_offset=10, retention_ms=1).offset == 20


def test_on_a_full_disk_an_expired_segment_is_deleted_up_to_the_high_watermark() -> None:
    assert start(THREE, retention_ms=0, high_watermark=25, is_urgent=True).offset == 25
    assert start(THREE, retention_ms=0, high_watermark=25, needed_from=25, is_urgent=True).offset == 20


@pytest.mark.rules("36")
def test_only_a_deletion_by_age_depends_on_the_clock() -> None:
    assert start(THREE, retention_ms=500_000) == (10, NOW)
    assert start(THREE, retention_ms=500_000, retention_bytes=50) == (20, 0)
    assert start(THREE, retention_ms=399_999, retention_bytes=150) == (20, NOW)


@pytest.mark.parametrize(
    ("settings", "of_partition", "of_disk"),
    [
        ({}, (5, None), (5, None)),
        ({"cleanup.policy": "compact"}, (None, None), (None, None)),
        ({"remote.storage.enable": "true", "local.retention.bytes": "7"}, (5, None), (5, 7)),
    ],
)
def test_the_limits_of_a_topic(settings: dict[str, str], of_partition: Limits, of_disk: Limits) -> None:
    config = TopicConfig.resolve({"retention.ms": "5", **settings})
    assert (Limits.of_partition(config), Limits.of_disk(config)) == (of_partition, of_disk)


@pytest.mark.rules("28")
def test_a_timestamp_in_the_future_does_not_keep_a_segment_for_ever() -> None:
    future = [(10, 100, NOW * 1000), (20, 100, 1)]
    assert count(future, retention_ms=499_999) == 2  # by the time of its last write
    assert count(future, retention_ms=500_000) == 0


@pytest.mark.rules("42")
def test_a_file_that_a_slow_clock_has_written_does_not_make_a_new_record_old() -> None:
    assert count([(10, 100, NOW + 5_000)], retention_ms=1_000) == 0


def test_segments_without_timestamps_age_by_their_last_write() -> None:
    assert count([(10, 100, -1), (20, 100, -1)], retention_ms=500_001) == 0
    assert count([(10, 100, -1), (20, 100, -1)], retention_ms=499_999) == 2


@pytest.mark.rules("28")
def test_a_clock_set_back_deletes_nothing() -> None:
    assert count(THREE, now_ms=500, retention_ms=100) == 0
