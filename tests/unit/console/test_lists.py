"""The order, the filter and the addresses of the console's tables."""

import pytest
from klamm.console.lists import Column, Table, numeric, searched
from klamm.console.site import ROWS_MAX
from starlette.requests import Request

LAGS = {"b-10": 5, "B-9": None, "a": 70, "Straße": 0}
NAME, LAG = searched("Name", str), numeric("Total lag", LAGS.get)


def table(query, items=LAGS, prefix=""):
    scope = {"type": "http", "query_string": query.encode(), "path": "/", "headers": [], "server": ("x", 80)}
    return Table(Request(scope), items, [NAME, LAG, Column("")], prefix)


@pytest.mark.parametrize(
    ("query", "names"),
    [
        ("", list(LAGS)),
        ("sort=nothing", list(LAGS)),
        ("sort=name", ["a", "B-9", "b-10", "Straße"]),
        ("sort=total-lag", ["Straße", "b-10", "a", "B-9"]),
        ("sort=-total-lag", ["a", "b-10", "Straße", "B-9"]),
        ("name=+b-&sort=name", ["B-9", "b-10"]),
        ("name=strasse", ["Straße"]),
        ("name=70", []),
    ],
)
def test_rows(query, names):
    assert table(query).rows.items == names


def test_a_heading_leads_to_the_first_page_and_keeps_the_state_of_other_tables():
    assert table("page=3&name=a").sort_address(LAG) == "?name=a&sort=-total-lag"
    assert table("sort=-total-lag").sort_address(LAG) == "?sort=total-lag"
    assert table("page=3&users-page=2", prefix="users-").sort_address(NAME) == "?page=3&users-sort=name"


def test_values_are_needed_for_all_pages_only_to_sort_by_them():
    names = list(map(str, range(3 * ROWS_MAX)))
    assert len(table("sort=name", names).needing("Total lag")) == ROWS_MAX
    assert table("sort=total-lag", names).needing("Total lag") == names
