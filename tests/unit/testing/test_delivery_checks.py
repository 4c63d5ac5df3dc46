"""Lost, doubled and misordered results are found, and named in the user's words."""

from typing import Any

import pytest
from klamm.testing.delivery_checks import DeliveryError, Item, Side, check_counts, check_order


def rows(name: str, *identities: Any) -> Side:
    return Side(name, [Item(identity) for identity in identities])


@pytest.mark.parametrize(
    ("results", "may_repeat", "first_line", "only_lost"),
    [
        ((7,), False, "order 8 has no invoice", True),
        ((7,), True, "order 8 has no invoice", True),
        ((7, 7, 8), False, "order 7 has 2 invoices", False),
        ((7, 8, "8"), True, "invoice '8' has no order", False),
        ((7, 7), False, "order 8 has no invoice", False),
    ],
)
def test_a_wrong_count_is_named(results: tuple[Any, ...], may_repeat: bool, first_line: str, only_lost: bool) -> None:
    with pytest.raises(DeliveryError) as raised:
        check_counts(rows("orders", 7, 8), rows("invoices", *results), may_repeat=may_repeat)
    assert (str(raised.value).splitlines()[0], raised.value.kinds == {"lost"}) == (first_line, only_lost)


def test_right_counts_pass() -> None:
    check_counts(rows("orders", 7, 8, 7), rows("invoices", 8, 7), may_repeat=False)
    check_counts(rows("orders", 7, 8), rows("invoices", 8, 7, 8), may_repeat=True)
    check_counts(rows("orders", {"a": [1, 2], "b": 3}), rows("rows", {"b": 3, "a": (1, 2)}), may_repeat=False)


def test_a_check_of_nothing_fails() -> None:
    with pytest.raises(DeliveryError, match="there are no orders"):
        check_counts(rows("orders"), rows("invoices"), may_repeat=False)


def test_sources_without_an_identity_do_not_hide_a_loss() -> None:
    with pytest.raises(DeliveryError, match="check `source`"):
        check_counts(rows("orders", None, None), rows("invoices", None), may_repeat=True)


def test_doubles_are_located_and_long_lists_are_truncated() -> None:
    results = Side("out.v2", [Item(0, 1, 4), Item(0, 1, 5), Item(0, 2, 0)])
    with pytest.raises(DeliveryError) as raised:
        check_counts(rows("entries", *range(100)), results, may_repeat=False)
    assert str(raised.value).splitlines()[3:] == [
        "entry 4 has no out.v2 record",
        "entry 0 has 3 out.v2 records (partition 1 at offsets 4, 5; partition 2 at offset 0)",
        "entries: 100, out.v2 records: 3; 99 lost, 1 doubled",
    ]


@pytest.mark.parametrize(
    ("sources", "results"),
    [
        (None, [Item(1), Item(2), Item(3), Item(2), Item(3), Item(4)]),
        (None, [Item(2, partition=0), Item(1, partition=1)]),
        (None, [Item(2, group="ada"), Item(1, group="bob"), Item(3, group="ada")]),
        ([Item(2), Item(1)], [Item(2), Item(1)]),
        ([Item(1, partition=0), Item(2, partition=1)], [Item(2), Item(1)]),
    ],
)
def test_only_what_kafka_orders_must_be_in_order(sources: list[Item] | None, results: list[Item]) -> None:
    check_order(Side("orders", sources) if sources else None, Side("invoices", results))


@pytest.mark.parametrize(
    ("sources", "results", "message"),
    [
        (None, [Item(2, group="ada"), Item(1, group="ada")], "invoice 1 came after invoice 2 for 'ada'"),
        ([Item(2), Item(1)], [Item(1), Item(2)], "invoice 2 came after invoice 1"),
        (None, [Item(2, group=2), Item(1, group=1)], "no two invoices were compared"),
        ([Item(1)], [Item("1")], "none of the invoices has a source"),
    ],
)
def test_a_wrong_order_is_named(sources: list[Item] | None, results: list[Item], message: str) -> None:
    with pytest.raises(DeliveryError, match=message):
        check_order(Side("orders", sources) if sources else None, Side("invoices", results))
