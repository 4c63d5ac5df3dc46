"""Which JSON values a filter selects."""

import re
import time

import pytest
from klamm.base.exact_json import JsonNumber
from klamm.operations.field_filter import parse_filter

NOW_MS = 1_803_859_200_000  # 2027-03-01
ORDER = {
    "id": 2**63 - 1,
    "total": JsonNumber("120.5"),
    "amount": JsonNumber("90071992547409.93"),
    "ratio": JsonNumber("NaN"),
    "price": "12.30",
    "Größe": "東京 Straße Mu\u0308ller",
    "city": "東京",
    "owner": "O'Brien",
    "zip": "01234",
    "paid": True,
    "note": None,
    "day": "2026-01-31",
    "Customer": {"city": "New York and Boston"},
    "items": [{"name": "lamp"}, {"name": "desk", "tags": ["oak"]}],
    "gifts": [],
    "trace.id": "a=b",
    "ship to": {"first name": "Ann", "a=b[0]": 1},
}


def selects(text: str, data: object = ORDER) -> bool:
    return all(condition.test([data]).fitting for condition in parse_filter(text, NOW_MS))


def verdict(text: str, value: object, *, is_utc: bool = True) -> bool | str:
    """Returns whether the field `a` with this value fits, or why it cannot be compared."""
    (condition,) = parse_filter(text, NOW_MS, is_utc=is_utc)
    outcome = condition.test([{"a": value}])
    return outcome.mismatches.get(0, bool(outcome.fitting))


@pytest.mark.parametrize(
    ("fits", "does_not"),
    [
        (f"id = {2**63 - 1}", f"id = {2**63 - 2}"),
        ("total>100 and total <= 120.5", "total > 100 and total < 120.5"),
        ("zip == 01234", "zip = 1234"),
        ("paid = true", "paid = 1"),
        ("note = null", "missing = null"),
        ("day >= 2026-01-01", "day > 5"),
        ('customer.city = "new york and boston"', "city ~ york"),
        ("customer.city ~ YORK", "customer ~ york"),
        ("items.name = desk", "items.name != desk"),
        ("items.tags != pine", "missing != pine"),
        ("gifts", "gifts.name"),
        ("trace.id = a=b", "trace"),
        ('"ship to"."First Name" = ann', "'ship to'.name"),
        ("'ship to.first name' and 'ship to'.'a=b[0]'>0", '"ship to".first'),
        ("amount = 90071992547409.93", "amount = 90071992547409.94"),
        ("total < 1e3 AND total = 120.50", "total > 1e3"),
        ("ratio = nan", "ratio > 0"),
        ("price > 9", "price > 100"),
        ("price = 12.3 and price = 12.300", "price != 12.3"),
        ("price = 12.30", "price = '12.3'"),
        ("city = '東京'", "city = '京'"),
        ("customer.city ~ 'york and'", "customer.city = 'york'"),
        ("owner = o'brien", "owner = 'o'"),
        ("GRÖSSE ~ STRASSE", "größe ~ muller"),
        (r'größe ~ "M\u00dcLLER"', r'größe ~ "\n"'),
    ],
)
def test_conditions(fits: str, does_not: str) -> None:
    assert selects(fits) and not selects(does_not)


@pytest.mark.parametrize(
    ("text", "places"),
    [("a.b = 1", {0, 2, 3, 4}), ("a.b != 1", {1, 7}), ("a.b > 1", {1, 3}), ("a.b", {0, 1, 2, 3, 4, 7})],
)
def test_documents_of_different_shapes_are_filtered_together(text, places):
    documents = [{"a": {"b": 1}}, {"A": {"b": 2}}, {"a.b": "1"}, {"a": [{"b": [2, [1]]}, {}]}, [{"a": {"b": 1}}]]
    documents += [None, {"a": 1}, {"a": {"b": []}}]
    (condition,) = parse_filter(text, NOW_MS)
    assert condition.test(documents).fitting == places
    assert {place for place, document in enumerate(documents) if condition.test([document]).fitting} == places


def test_what_is_no_object_has_no_fields() -> None:
    assert not any(selects("a", data) for data in ("a", None, ["a"], []))


@pytest.mark.parametrize(
    "text",
    [
        "a =",
        "= 1",
        "a = 1 or b = 2",
        "a = 1 and",
        'a = "x',
        "a <> 1",
        "a = 'x",
        "a = “x”",
        "first name = 1",
        '"" = 1',
        ".a = 1",
        "a[0].b = 1",
        "a" * 301,
        "a and " * 5 + "a",
    ],
)
def test_a_mistake_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match="filter"):
        parse_filter(text, NOW_MS)


@pytest.mark.parametrize(
    "shown", ["2026-12-26T00:30:00Z", "2026-12-25T19:30:00.000-05:00", "2026-12-26 09:30:00+09:00"]
)
@pytest.mark.parametrize(
    ("text", "is_selected"),
    [
        ("at < 2026-12-25T20:00:00-05:00", True),
        ("at < 2026-12-26T01:00:00Z", True),
        ("at > 2026-12-26T01:00:00+01:00", True),
        ("at < 2026-12-26T01:00:00+01:00", False),
        ("at = 2026-12-26T01:30:00+01:00", True),
        ("at != '2026-12-26T00:30Z'", False),
    ],
)
def test_times_with_a_zone_are_compared_as_times(shown, text, is_selected):
    assert selects(text, {"at": shown}) is is_selected


@pytest.mark.parametrize(
    "value",
    [
        "2027-02-28T23:30:00Z",
        "2027-02-28 23:30:00",
        "2027-03-01t00:30:00+01:00",
        1803857400,
        JsonNumber("1803857400.0"),
        1803857400_000,
        "1803857400000",
        1803857400_000_000,
        1803857400_000_000_000,
    ],
)
def test_a_time_is_compared_with_iso_text_and_with_numbers_since_1970(value):
    fitting = ["a > -1h", "a < now", "a < -10m", "a > '-1h'", "a >= 2027-02-28", "a = 2027-02-28T23:30Z"]
    others = ["a > -10m", "a >= 2027-03-01", "a < 1960-01-01", "a != 2027-02-28T23:30Z", "a = now"]
    assert [verdict(text, value) for text in fitting + others] == [True] * len(fitting) + [False] * len(others)


@pytest.mark.parametrize(
    ("text", "value", "expected"),
    [
        ("a < 1960-01-01", "1955-05-05", True),
        ("a < 1950-01-01", "1955-05-05", False),
        ('a > "100"', 2500, True),
        ('a > "100"', "5.00", False),
        ("a >= 2026-01", "2026-03", True),
        ("a > m", "Nora", True),
        ("a > 5", None, False),
        ("a > 5", [], False),
        ("a > 5", ["x", 6], True),
        ("a != error", 200, True),
        ("a = now", "Now", True),
        ("a = 19,5", "19,5", True),
        ("a > '19,5'", "19,6", True),
        ("a > 5", ["x", 4], "'a' has text, but '5' is a number"),
        ("a >= 2026", "2027-01-01T00:00Z", "'a' has a time, but '2026' is a number; write a time such as"),
        ("a > 1803857400", "2027-01-01T00:00Z", "'a' has a time, but '1803857400' is a number"),
        ("a > yesterday", "2027-01-01T00:00Z", "'a' has a time, but 'yesterday' is text; write a time such as"),
        ("a > 10k", "5.00", "'a' has a number, but '10k' is text"),
        ("a = -1h", "2027-01-01T00:00Z", "'a' has a time, and '-1h' is a single moment; write > or <"),
        ("a != -5m", 1803857400, "'a' has a time, and '-5m' is a single moment; write > or <"),
        ("a = -1h", "-1H", True),
        ("a > -1h", 2500, "'a' has a number, but '-1h' is a time"),
        ("a > -1h", "31.01.2027", "'a' has text, but '-1h' is a time"),
        ("a > 0", True, "'a' has true or false"),
        ("a = 1", True, "'a' has true or false"),
        ("a > 0", JsonNumber("NaN"), "'a' has NaN"),
        ("a ~ york", {"city": "York"}, "'a' has an object"),
        ("a != 1,000", 1000, "'a' has a number, but '1,000' is text"),
        ("a = 1,000.50", "1000.50", "'a' has a number, but '1,000.50' is text"),
        ("a = 2027-01-01", "2027-01-01T12:00Z", "write >= and <"),
    ],
)
def test_only_values_of_one_kind_are_compared(text, value, expected):
    result = verdict(text, value)
    assert result is expected if isinstance(expected, bool) else expected in result


def test_a_missing_zone_matters_only_beside_a_time_that_has_one():
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "EST5")
        time.tzset()
        verdicts = [
            verdict(text, value, is_utc=False)
            for text, value in [
                ("a > 2027-01-01", "2027-01-31"),
                ("a > 2027-01-01", "2027-01-31T00:00Z"),
                ("a > -1h", "2027-01-31T00:00"),
            ]
        ]
    time.tzset()
    assert verdicts[0] is True
    assert "write 2027-01-01T00:00:00Z for UTC, or 2027-01-01T00:00:00-05:00" in verdicts[1]
    assert "'a' has a time without a zone" in verdicts[2]


@pytest.mark.parametrize(
    ("value", "spelling"),
    [
        ("19,5", "19.5"),
        ("1,000.50", "1000.50"),
        ("1.000,50", "1000.50"),
        ("1,000", "1000 or 1.000"),
        ("1,000,000", "1000000"),
        ("1_000", "1000"),
        ("$5", "5"),
        (".5", "0.5"),
        ("31.01.2027", "2026-01-31T12:00:00Z"),
        ("1/31/2027", "2026-01-31T12:00:00Z"),
        ("2027-02-30", "2026-01-31T12:00:00Z"),
        ("-1y", "-1h"),
    ],
)
def test_a_number_or_a_time_in_another_notation_is_refused(value, spelling):
    with pytest.raises(ValueError, match=f" {re.escape(spelling)}[ .]"):
        parse_filter(f"a > {value}", NOW_MS)
