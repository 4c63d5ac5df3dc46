"""The union of versions, on Arrow types alone."""

from decimal import Decimal
from typing import Any

import pyarrow as pa
import pytest
from klamm.tables.formats import ALIASES, NUMBER
from klamm.tables.versions import Column, Version

INT, LONG, TEXT = pa.int32(), pa.int64(), pa.string()


def numbered(name: str, number: int, of: pa.DataType = INT) -> pa.Field:
    return pa.field(name, of, metadata={NUMBER: str(number)})


def united(*versions: tuple[list[Any], Any], message: str = "") -> tuple[pa.DataType, list[Any]]:
    """Takes the fields and one row of each version. The arrays are slices, and have a null."""
    union = Column(pa.field("", pa.struct([])))
    for number, (fields, _) in enumerate(versions, 1):
        union.add(pa.field("", pa.struct(fields)), Version(number, f"v{number}", message * number, renames=True))
    of, rows = union.field().type, []
    for number, (fields, row) in enumerate(versions, 1):
        array = union.convert(pa.array([row, None, row], pa.struct(fields))[1:], number, of)
        array.validate(full=True)
        assert array.type == of
        assert not array[0].is_valid
        rows.append(array[1].as_py())
    return of, rows


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        (INT, LONG, LONG),
        (INT, pa.float32(), pa.float64()),
        (pa.uint32(), INT, LONG),
        (pa.decimal128(5, 2), pa.decimal128(4, 3), pa.decimal128(6, 3)),
        (pa.decimal128(38, 0), pa.decimal128(38, 2), None),
        (pa.timestamp("ms", "UTC"), pa.timestamp("us", "UTC"), pa.timestamp("us", "UTC")),
        (pa.time32("ms"), pa.time64("us"), pa.time64("us")),
        (pa.list_(INT), pa.list_(LONG), pa.list_(LONG)),
        (pa.timestamp("ms", "UTC"), pa.timestamp("ms"), None),
        (pa.date32(), pa.timestamp("ms"), None),
        (pa.decimal128(5, 2), pa.float64(), None),
        (pa.uint64(), LONG, None),
        (TEXT, pa.binary(), None),
        (INT, pa.list_(INT), None),
        (pa.list_(INT), pa.list_(TEXT), None),
        (pa.struct({"b": INT}), TEXT, None),
    ],
    ids=str,
)
def test_numbers_widen_and_other_types_get_a_second_column(old: Any, new: Any, expected: Any) -> None:
    of, _ = united(([("a", old)], {}), ([("a", new)], {}), ([("a", new)], {}))
    assert of == pa.struct({"a": old, "a_v2": new} if expected is None else {"a": expected})


def test_fields_are_united_inside_lists_and_maps() -> None:
    def fields(*inner: Any) -> list[Any]:
        return [("in", pa.list_(pa.map_(TEXT, pa.struct(inner))))]

    renamed = pa.field("new", pa.decimal128(4, 2), metadata={ALIASES: "older,old"})
    _, rows = united(
        (fields(("old", pa.decimal128(2, 1)), ("x", INT)), {"in": [None, [("k", {"old": Decimal("1.5"), "x": 1})]]}),
        (fields(("x", TEXT), renamed), {"in": [[("k", {"new": 2, "x": "y"}), ("l", None)]]}),
    )
    assert rows == [
        {"in": [None, [("k", {"new": Decimal("1.5"), "x": 1, "x_v2": None})]]},
        {"in": [[("k", {"new": 2, "x": None, "x_v2": "y"}), ("l", None)]]},
    ]


def test_a_number_renames_a_field_only_within_one_message() -> None:
    versions = ([numbered("a", 1)], {"a": 1}), ([numbered("b", 1)], {"b": 2})
    assert united(*versions)[1] == [{"b": 1}, {"b": 2}]
    assert united(*versions, message="M")[1] == [{"a": 1, "b": None}, {"a": None, "b": 2}]


def test_fields_that_swap_their_numbers_keep_their_values() -> None:
    first = [numbered("payer", 1), numbered("payee", 2)], {"payer": 1, "payee": 2}
    swapped = [numbered("payee", 1), numbered("payer", 2)], {"payer": 1, "payee": 2}
    assert united(first, swapped)[1] == [{"payer": 1, "payee": 2}] * 2

    renamed = [numbered("to", 1), numbered("by", 2)], {"by": 1, "to": 2}
    assert united(first, swapped, renamed)[1] == [{"by": 1, "to": 2}] * 3

    between = [numbered("x", 1), numbered("y", 2)], {"x": 1, "y": 2}
    assert united(first, between, swapped)[1][0] == {"x": 1, "y": 2, "payer": None, "payee": None}


def test_json_text_is_not_mixed_with_strings() -> None:
    text = pa.field("a", TEXT, metadata={"klamm.json": "text"})
    assert united(([("a", TEXT)], {"a": "1"}), ([text], {"a": "1"}))[0].names == ["a", "a_v2"]
