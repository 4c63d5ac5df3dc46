"""Ranges of offsets and times, as users write them."""

import pytest
from klamm.client.record_range import END, START, Position, parse_offset_range
from klamm.client.structs import EARLIEST, LATEST

HOUR = 3_600_000
NOON = 1_769_860_800_000  # 2026-01-31T12:00:00Z
NOW = NOON + 10 * HOUR


@pytest.mark.parametrize(
    ("text", "start", "end"),
    [
        ("start", START, None),
        ("5", Position(None, 5), None),
        ("5:", Position(None, 5), None),
        ("5:7", Position(None, 5), Position(None, 7)),
        (":end", START, END),
        ("-10:-5", Position(LATEST, -10), Position(LATEST, -5)),
        ("+2:9", Position(EARLIEST, 2), Position(None, 9)),
        ("@-1h", Position(NOW - HOUR), None),
        ("@-2h:-1h", Position(NOW - 2 * HOUR), Position(NOW - HOUR)),
        ("@:now", START, Position(NOW)),
        ("@-9999w", Position(0), None),
        ("@1969-12-31T23:59:59.999Z", Position(0), None),  # -1 would be the end
        (f"@{NOON}:end", Position(NOON), END),
        ("@2026-01-31T13:00:00+01:00", Position(NOON), None),
        ("@2026-01-31T12:00:00Z:1h", Position(NOON), Position(NOON + HOUR)),
        ("@2026-01-31T13:00+01:00:2026-01-31T14:00:00+01:00", Position(NOON), Position(NOON + HOUR)),
    ],
)
def test_ranges(text: str, start: Position, end: Position | None) -> None:
    assert parse_offset_range(text, NOW) == (start, end)


def test_the_colon_between_two_dates_is_no_part_of_a_time() -> None:
    start, end = parse_offset_range("@2026-01-30T00Z:2026-01-31T00Z", NOW)
    assert start.timestamp is not None and end == Position(start.timestamp + 24 * HOUR)


@pytest.mark.parametrize("text", ["", ":", "x", "5:x", "1:2:3", "7:5", "-5:-9", "9" * 19, "@", "@1h", "@-1h:-2h"])
def test_what_is_no_range(text: str) -> None:
    with pytest.raises(ValueError, match=r"must be|ends before it starts"):
        parse_offset_range(text, NOW)
