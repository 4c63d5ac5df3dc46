"""The note that a restore leaves in a topic's settings."""

import pytest
from klamm.proto.restores import (
    Restore,
    check_setting,
    common_end,
    id_floor,
    last_restore_ms,
    restores_of,
    with_restore,
)

FIRST = Restore(1_800_000_000_000, (100, 7))
SECOND = Restore(1_800_000_060_000, (120,))


def test_a_setting_keeps_the_newest_restores() -> None:
    restores = [Restore(time_ms, (time_ms, 0)) for time_ms in range(150)]
    setting = ""
    for restore in restores:
        setting = with_restore(setting, restore)
    assert restores_of(check_setting(setting)) == tuple(restores[50:])
    assert last_restore_ms(setting) == 149


@pytest.mark.parametrize("text", ["1", "1:", "1:2;", "1:-2", "a:1", ";".join(["1:1"] * 101)], ids=lambda text: text[:8])
def test_a_malformed_setting_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match="TIME_MS"):
        check_setting(text)


def test_a_reader_goes_back_to_the_lowest_end_of_the_restores_that_differ() -> None:
    assert common_end([FIRST], [FIRST], 0) is None
    assert common_end([FIRST], [FIRST, SECOND], 0) == 120
    assert common_end([], [FIRST, SECOND], 0) == 100
    assert common_end([FIRST], [SECOND], 0) == 100  # the first one was undone
    assert common_end([FIRST], [FIRST, SECOND], 1) == 0  # the backup lacked this partition


def test_ids_follow_the_clock_and_fit_into_31_bits() -> None:
    assert 0 == id_floor(0) < id_floor(FIRST.time_ms) < id_floor(SECOND.time_ms) < id_floor(10**14) < 2**31 - 10**8
