"""Where a gap ends, and how offsets are counted across gaps."""

from __future__ import annotations

import pytest
from klamm.cluster.topic_config import PARTITIONS_PER_TOPIC_MAX, validate
from klamm.proto.offset_gaps import (
    RESTORES,
    end_of_last_gap,
    gaps_of,
    id_floor,
    offset_after_gap,
    offset_before,
    offsets_between,
    past_last_gap,
    shifted,
    with_gap,
)

NOW_MS = 1_800_000_000_000
YEAR_MS = 365 * 86_400_000


@pytest.mark.rules("51")
def test_a_later_restore_passes_all_that_an_earlier_one_can_have_used() -> None:
    first = offset_after_gap(100, NOW_MS)
    second = offset_after_gap(100, NOW_MS + 60_000)
    assert second > first + 60 * 2_000_000
    assert id_floor(second) == id_floor(first) + 60
    assert offset_after_gap(second, NOW_MS - YEAR_MS) > second + 10**9


def test_the_numbers_fit_their_types_for_decades() -> None:
    offset = offset_after_gap(0, NOW_MS + 50 * YEAR_MS)
    assert offset < 2**53
    assert id_floor(offset) < 2**31 - 2**24


def test_gaps_do_not_count() -> None:
    gaps = (range(3, 8), range(8, 10), range(12, 20))
    used = [offset for offset in range(25) if not any(offset in gap for gap in gaps)]
    for end in range(24):
        below = [offset for offset in used if offset < end]
        for start in range(24):
            assert offsets_between(start, end, gaps) == sum(offset >= start for offset in below)
        for count in range(1, len(below) + 1):
            assert offset_before(end, count, gaps) == below[-count]
        for count in range(1, len(used) - len(below)):
            assert shifted(end, count, gaps) == used[len(below) + count]


def test_a_gap_that_was_interrupted_counts_once() -> None:
    setting = with_gap(with_gap("", [5, 7], 100), [100, 7, 0], 200)
    assert gaps_of(setting, 0) == (range(5, 100), range(100, 200))
    assert gaps_of(setting, 1) == (range(7, 200),)
    assert gaps_of(setting, 3) == ()
    assert end_of_last_gap(setting) == 200


def test_the_setting_stays_valid_for_the_largest_topic() -> None:
    setting = ""
    for number in range(1, 4):
        setting = with_gap(setting, [number * 10**15] * PARTITIONS_PER_TOPIC_MAX, (number + 1) * 10**15)
        assert validate(RESTORES, setting) is None
    assert end_of_last_gap(setting) == 4 * 10**15


@pytest.mark.parametrize("text", ["5", "5:", "5:1;", "5:-1", "x:1"])
def test_another_text_is_refused(text: str) -> None:
    assert validate(RESTORES, text)


def test_a_setting_from_another_topic_makes_no_group_skip_records() -> None:
    gaps = gaps_of(with_gap("1000:5", [50], 2000), 0)
    assert [past_last_gap(offset, gaps) for offset in (20, 50, 60, 2001)] == [20, 2000, 2000, 2001]
