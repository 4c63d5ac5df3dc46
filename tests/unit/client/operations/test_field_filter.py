"""Which JSON values a filter selects."""

from __future__ import annotations

import pytest
from klamm.client.operations.field_filter import parse_filter
from klamm.proto.exact_json import JsonNumber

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
}


def selects(text: str, data: object = ORDER) -> bool:
    return all(condition.matches([data]) for condition in parse_filter(text))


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
    (condition,) = parse_filter(text)
    assert condition.matches(documents) == places
    assert {place for place, document in enumerate(documents) if condition.matches([document])} == places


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
        "'a' = 1",
        ".a = 1",
        "a[0].b = 1",
        "a" * 301,
        "a and " * 5 + "a",
    ],
)
def test_a_mistake_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match="filter"):
        parse_filter(text)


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


def test_a_number_with_a_comma_is_refused_where_it_would_silently_find_nothing():
    with pytest.raises(ValueError, match=r"19\.5"):
        parse_filter("total > 19,5")
    assert selects("size = 19,5", {"size": "19,5"})
