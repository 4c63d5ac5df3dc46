"""Clusters with thousands of partitions: the console shows a part of them, and says so."""

import pytest
from klamm.console.site import ROWS_MAX, rows_of
from klamm.console.watch.view import PartitionView
from klamm.console.watch.watcher import most_urgent
from starlette.requests import Request


@pytest.mark.parametrize(
    ("query", "first", "previous", "following"),
    [
        (b"", 1, None, "?page=2"),
        (b"name=x&page=2", ROWS_MAX + 1, "?name=x&page=1", "?name=x&page=3"),
        (b"page=99", 2 * ROWS_MAX + 1, "?page=2", None),
        (b"page=-1", 1, None, "?page=2"),
        (b"page=" + b"9" * 5000, 1, None, "?page=2"),
    ],
)
def test_pages(query: bytes, first: int, previous: str | None, following: str | None) -> None:
    request = Request({"type": "http", "query_string": query, "path": "/topics", "headers": [], "server": ("x", 80)})
    rows = rows_of(request, range(2 * ROWS_MAX + 5))
    assert (rows.first, rows.previous, rows.next) == (first, previous, following)
    assert rows.items[0] == first - 1 and rows.last <= rows.total == 2 * ROWS_MAX + 5


def test_an_empty_list_has_one_page() -> None:
    request = Request({"type": "http", "query_string": b"", "path": "/", "headers": [], "server": ("x", 80)})
    assert rows_of(request, []).previous is rows_of(request, []).next is None


def test_partitions_with_problems_are_shown_first_and_in_order() -> None:
    partitions = tuple(
        PartitionView("t", n, None if n == 7 else 1, 0, (1, 2), (1,) if n == 9 else (1, 2)) for n in range(12)
    )
    assert [each.partition for each in most_urgent(partitions, 4)] == [0, 1, 7, 9]
    assert most_urgent(partitions, 12) is partitions
