"""What `write` refuses before it contacts a cluster, and the casts that all formats share."""

from datetime import date, datetime
from decimal import Decimal
from typing import Any

import pandas as pd
import pyarrow as pa
import pytest
from klamm.client.errors import InvalidTopicError
from klamm.tables import InvalidRecordError, write
from klamm.tables.formats.casts import cast, lists_of


@pytest.mark.parametrize(
    ("name", "value", "key"),
    [("_timestamp", "noon", None), ("_headers", {"a": "b"}, None), ("_value", "text", None), ("id", 1.0, "id")],
)
def test_a_column_that_cannot_play_its_part_is_named(name: str, value: Any, key: str | None) -> None:
    with pytest.raises(ValueError, match=name):
        write("orders", pa.table({"a": [1], name: [value]}), key=key, registry_url="")


def test_no_schema_is_registered_for_a_topic_that_cannot_exist() -> None:
    with pytest.raises(InvalidTopicError):
        write("my orders", pa.table({"a": [1]}), registry_url="http://127.0.0.1:1")


def test_a_decimal_becomes_the_nearest_double() -> None:
    texts = ["0.3", "1.1", "123.456", "0.07"]
    assert cast(pa.array(map(Decimal, texts)), pa.float64(), "a").to_pylist() == list(map(float, texts))


def test_only_midnight_is_a_date() -> None:
    assert cast(pa.array([datetime(2030, 1, 1)]), pa.date32(), "a").to_pylist() == [date(2030, 1, 1)]
    with pytest.raises(InvalidRecordError):
        cast(pa.array([datetime(2030, 1, 1, 12)]), pa.date32(), "a")


def test_a_slice_of_maps_with_fields_that_are_always_null() -> None:
    maps = pa.array([[("a", None)], [("b", None)]], pa.map_(pa.string(), pa.struct({"x": pa.null()})))
    assert lists_of(maps[1:], "a", is_map=True).to_pylist() == [[{"key": "b", "value": None}]]


@pytest.mark.parametrize(
    "index",
    [
        pd.Index(["ann"]),
        pd.date_range("2030-01-01", periods=1),
        pd.Index([0.5]),
        pd.MultiIndex.from_tuples([(1, "ann")], names=["id", None]),
    ],
)
def test_an_index_without_a_name_is_refused_unless_it_has_integers(index: pd.Index) -> None:
    with pytest.raises(ValueError, match="rename_axis"):
        write("orders", pd.DataFrame({"a": [1]}, index), registry_url="")
