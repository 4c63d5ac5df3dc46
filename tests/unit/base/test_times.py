"""Times as users write them."""

import re
import time

import pytest
from klamm.base.times import parse_time_ms
from klamm.client.record_range import Position, parse_time_range

NOW = 1_800_000_000_000
HOUR = 3_600_000
MARCH_FIRST = 1_803_859_200_000
NEW_YORK = "EST5EDT,M3.2.0,M11.1.0"
LONDON = "GMT0BST,M3.5.0/1,M10.5.0"


@pytest.fixture
def set_zone():
    def set_to(zone):
        patch.setenv("TZ", zone)
        time.tzset()

    with pytest.MonkeyPatch.context() as patch:
        yield set_to
    time.tzset()


@pytest.mark.parametrize("zone", ["UTC0", NEW_YORK])
@pytest.mark.parametrize("is_utc", [False, True])
@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("now", NOW),
        ("-1h", NOW - HOUR),
        ("-9999w", 0),
        ("0", 0),
        ("1803859200", MARCH_FIRST),
        ("1803859200001", MARCH_FIRST + 1),
        ("1803859200.0019999", MARCH_FIRST + 1),
        ("1803859200001.5", MARCH_FIRST + 1),
        ("1803859200001002", MARCH_FIRST + 1),
        ("1803859200001002003", MARCH_FIRST + 1),
        ("1.803859200001E9", MARCH_FIRST + 1),
        ("2027-03-01T00:00Z", MARCH_FIRST),
        ("2027-03-01 00:00:00.250 UTC", MARCH_FIRST + 250),
        ("2027-03-01T00:00:00-05:00", MARCH_FIRST + 5 * HOUR),
        ("1969-01-01T00:00Z", 0),
    ],
)
def test_a_clear_time_is_the_same_everywhere(set_zone, zone, is_utc, text, expected):
    set_zone(zone)
    assert parse_time_ms(text, NOW, is_utc=is_utc) == expected


@pytest.mark.parametrize("text", ["20270301", "2027-03-01", "2027-03-01T00:00:00.000", "2027-03-01 00:00"])
def test_a_time_without_a_zone_is_utc_or_refused(set_zone, text):
    set_zone("UTC0")
    assert parse_time_ms(text, NOW) == MARCH_FIRST
    set_zone(NEW_YORK)
    assert parse_time_ms(text, NOW, is_utc=True) == MARCH_FIRST
    with pytest.raises(ValueError, match="has no time zone") as raised:
        parse_time_ms(text, NOW)
    spellings = re.findall(r"(\S+) for ", str(raised.value))
    assert [parse_time_ms(spelling, NOW) for spelling in spellings] == [MARCH_FIRST, MARCH_FIRST + 5 * HOUR]


def test_summer_time_counts_at_the_given_time(set_zone):
    set_zone(LONDON)
    assert parse_time_ms("2027-03-01", NOW) == MARCH_FIRST
    with pytest.raises(ValueError, match=re.escape("2027-07-01T00:00:00+01:00")):
        parse_time_ms("2027-07-01", NOW)


@pytest.mark.parametrize("text", ["5", "2027", "180385920", "180385920000", "20270301120000", "20270301.5", "1e99"])
def test_other_rows_of_digits_are_refused(text):
    with pytest.raises(ValueError, match="must have 10 digits for seconds"):
        parse_time_ms(text, NOW)


@pytest.mark.parametrize("text", ["", "1h", "-5", "20271301", "01/03/2027", "2027-03-01:12"])
def test_other_forms_are_refused(text):
    with pytest.raises(ValueError, match="must be a time such as"):
        parse_time_ms(text, NOW)


@pytest.mark.parametrize("text", ["2027-03-01T00:00:10m", "2027-02-01T00:00Z:2027-03-01T00:00", ":20270301"])
def test_a_range_names_its_ambiguous_time(set_zone, text):
    set_zone(NEW_YORK)
    with pytest.raises(ValueError, match="write 2027-03-01T00:00:00Z for UTC, or 2027-03-01T00:00:00-05:00"):
        parse_time_range(text, NOW)


@pytest.mark.parametrize(
    "text", ["20270301:20270302", "2027-03-01:2027-03-02", "1803859200:1d", "2027-03-01T00:00:00:1803945600"]
)
def test_a_range_takes_digits(set_zone, text):
    set_zone("UTC0")
    assert parse_time_range(text, NOW) == (Position(MARCH_FIRST), Position(MARCH_FIRST + 24 * HOUR))
