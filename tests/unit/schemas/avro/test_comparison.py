"""The table of changes in the documentation is true, and errors name the field."""

from typing import Any
from unittest.mock import Mock

import pytest
from harness.avro_schemas import schema_of
from harness.repository import ROOT
from klamm.schemas.avro import compare, resolution
from klamm.schemas.schema import Difference, Direction

PAGE = (ROOT / "docs" / "reference" / "schema-compatibility.md").read_text(encoding="utf-8")


def record(*fields: dict[str, Any], name: str = "Order", **more: Any) -> dict[str, Any]:
    return {"type": "record", "name": name, "fields": list(fields), **more}


def field(kind: Any, name: str = "a", **more: Any) -> dict[str, Any]:
    return {"name": name, "type": kind, **more}


def enum(symbols: str, **more: Any) -> dict[str, Any]:
    return {"type": "enum", "name": "State", "symbols": list(symbols), **more}


def fixed(size: int) -> dict[str, Any]:
    return {"type": "fixed", "name": "Hash", "size": size}


def decimal(precision: int, scale: int) -> dict[str, Any]:
    return {"type": "bytes", "logicalType": "decimal", "precision": precision, "scale": scale}


def long(logical_type: str) -> dict[str, Any]:
    return {"type": "long", "logicalType": logical_type}


NONE, PLAIN, OPTIONAL = record(), record(field("int")), record(field("int", default=0))
TWINS = [record(name="a.Order"), record(name="b.Order")]
CHANGES: dict[str, list[tuple[Any, Any]]] = {
    "Add a field with a default": [(NONE, OPTIONAL)],
    "Add a field without a default": [(NONE, PLAIN), (NONE, record(field(["null", "int"])))],
    "Remove a field with a default": [(OPTIONAL, NONE)],
    "Remove a field without a default": [(PLAIN, NONE)],
    "Rename a field that has no default, with an alias": [(PLAIN, record(field("int", "b", aliases=["a"])))],
    "Rename a field that has a default, with an alias": [
        (OPTIONAL, record(field("int", "b", aliases=["a"], default=0)))
    ],
    "Rename a field that has a default, without an alias": [(OPTIONAL, record(field("int", "b", default=0)))],
    "Rename a type, with an alias": [(TWINS[0], record(name="a.Sale", aliases=["Order"]))],
    "Rename a type without an alias": [(NONE, record(name="Sale")), (["null", NONE], ["null", record(name="Sale")])],
    "Change a namespace without an alias": [(TWINS[0], TWINS[1])],
    "Make a field nullable, or add another branch to a union": [("int", ["null", "int"]), (["int"], ["int", NONE])],
    "Add a symbol to an enum": [(record(field(enum("A"), default="A")), record(field(enum("AB"), default="A")))],
    "Add a symbol to an enum that has a default": [(enum("A", default="A"), enum("AB", default="A"))],
    "Change the size of a `fixed`": [(fixed(1), fixed(2))],
    "`int` to `long` or `double`, `float` to `double`": [("int", "long"), ("int", "double"), ("float", "double")],
    "`int` to `float`, `long` to `float` or `double`": [("int", "float"), ("long", "float"), ("long", "double")],
    "`string` to `bytes`": [("string", "bytes")],
    "Raise a decimal's precision": [(decimal(6, 2), decimal(9, 2))],
    "Change a decimal's scale": [(decimal(9, 2), decimal(9, 4)), (["null", decimal(9, 2)], [decimal(9, 4), "null"])],
    "Change the unit of a time": [(long("timestamp-millis"), long("timestamp-micros"))],
    "Add, remove or replace a logical type": [("long", long("time-micros")), (long("time-micros"), long("other"))],
    "Add a field whose default is not a symbol of its enum, or does not fit its `fixed`": [
        (NONE, record(field(enum("A"), default="B"))),
        (NONE, record(field(fixed(2), default="B"))),
    ],
    "Add a field whose default does not fit the first branch of its union": [
        (NONE, record(field(["int", "null"], default=None)))
    ],
    "Add a union field with the default `[]`": [(NONE, record(field([{"type": "array", "items": "int"}], default=[])))],
    "Give a new field the name of another field as an alias": [
        (PLAIN, record(field("int"), field("int", "b", aliases=["a"])))
    ],
    "Keep `float` before `int` or `long`, `double` before `long`, or `string` before `bytes` in a union": [
        (union, union) for union in (["float", "int"], ["float", "long"], ["double", "long"], ["string", "bytes"])
    ],
    "Keep two types with the same short name in a union": [(TWINS, TWINS)],
}


def differences(old: Any, new: Any, direction: Direction = Direction.BACKWARD) -> list[Difference]:
    return compare(schema_of(new), schema_of(old), direction)


def verdict(found: list[Difference]) -> str:
    return "no" if any(each.is_refused for each in found) else "hazard" if found else "yes"


def test_the_table_of_changes() -> None:
    table = PAGE.partition("\n## Avro\n")[2].partition("\n#")[0]
    rows = [[cell.strip() for cell in line.split("|")[1:4]] for line in table.splitlines() if line.startswith("|")][2:]
    assert [row[0] for row in rows] == list(CHANGES)
    for change, *verdicts in rows:
        for old, new in CHANGES[change]:
            assert [verdict(differences(old, new, each)) for each in Direction] == verdicts, change


def test_a_field_inside_a_union_is_named() -> None:
    old, new = (record(field(["null", record(*own, name="Address")], "address")) for own in ([], [field("int", "zip")]))
    [found] = differences(old, new)
    assert str(found).startswith("Order.address.zip is new and has no default (")
    [found] = differences(new, old, Direction.FORWARD)
    assert str(found).startswith("Order.address.zip was removed, and has no default in the old version (")


def test_the_message_on_the_page() -> None:
    old, new = (record(field(record(*own, name="Address"), "address")) for own in ([], [field("int", "zip")]))
    [found] = differences(old, new)
    assert f"text {found} ```" in " ".join(PAGE.split())


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ("long", "int", "Order.a changes from long to int (TYPE_MISMATCH)."),
        (["null", "int"], "int", "Order.a can no longer be null (TYPE_MISMATCH)."),
        ({"type": "array", "items": enum("AB")}, {"type": "array", "items": enum("A")}, "Order.a[] no longer has B ("),
        (decimal(9, 2), decimal(9, 4), "Order.a changes from bytes (decimal 9,2) to bytes (decimal 9,4), so Java"),
    ],
)
def test_messages(old: Any, new: Any, message: str) -> None:
    [found] = differences(record(field(old)), record(field(new)))
    assert str(found).startswith(message)


@pytest.mark.parametrize(
    ("writer", "reader", "kinds"),
    [
        (NONE, record(name="Sale"), "NAME_MISMATCH"),
        (fixed(1), fixed(2), "FIXED_SIZE_MISMATCH"),
        (enum("AB"), enum("A"), "MISSING_ENUM_SYMBOLS"),
        (NONE, PLAIN, "READER_FIELD_MISSING_DEFAULT_VALUE"),
        ("long", "int", "TYPE_MISMATCH"),
        (["null", "int"], "int", "TYPE_MISMATCH"),
        ("string", ["null", "int"], "MISSING_UNION_BRANCH"),
        (["null", "int"], ["int"], "MISSING_UNION_BRANCH"),
        (["null", NONE], ["null", PLAIN], "READER_FIELD_MISSING_DEFAULT_VALUE, MISSING_UNION_BRANCH"),
    ],
)
def test_a_message_has_avros_constant_in_both_directions(writer: Any, reader: Any, kinds: str) -> None:
    [backward] = differences(writer, reader)
    [forward] = differences(reader, writer, Direction.FORWARD)
    assert f" ({kinds}). " in str(backward)
    assert f" ({kinds}). " in str(forward)


def test_a_default_that_looks_generated_is_only_a_remark() -> None:
    old, new = (record(field(long("timestamp-millis"), default=now)) for now in (1798500000000, 1798500000001))
    [found] = differences(old, new)
    assert (found.path, found.is_incompatible, found.is_remark) == ("Order.a", False, True)
    assert differences(old, new | {"doc": "Changed by hand"}) == []
    assert differences(OPTIONAL, record(field("int", default=1))) == []


def test_each_branch_of_a_large_union_is_compared_with_its_partner_alone(monkeypatch: pytest.MonkeyPatch) -> None:
    names_match = Mock(wraps=resolution.names_match)
    monkeypatch.setattr(resolution, "names_match", names_match)
    events = [record(field("int"), name=f"Event{number}") for number in range(201)]
    assert compare(schema_of(events[::-1]), schema_of(events[:200]), Direction.BACKWARD) == []
    assert names_match.call_count <= 4 * len(events)
