"""The values that a test seeds become bytes, and a record gives them back."""

from datetime import UTC, datetime
from typing import Any

import pytest
from klamm.testing.record import Record, Seed, seeds, to_bytes

NOTHING: dict[str, Any] = {"key": None, "headers": None, "partition": None, "timestamp": None}


def record(value: bytes | None) -> Record:
    return Record(topic="orders", partition=1, offset=7, key=None, value=value)


@pytest.mark.parametrize(
    ("content", "expected"),
    [(None, None), (b"", b""), (bytearray(b"a"), b"a"), ("ä", b"\xc3\xa4"), (0, b"0"), ({"a": [1]}, b'{"a": [1]}')],
)
def test_contents_become_bytes(content: object, expected: bytes | None) -> None:
    assert to_bytes(content) == expected


def test_arguments_hold_for_all_records_or_are_functions_of_the_value() -> None:
    when, headers = datetime(1970, 1, 1, 0, 0, 2, tzinfo=UTC), (pair for pair in [("h", 1), ("h", None)])
    assert seeds(range(2), key=lambda n: n + 5, headers=headers, partition=lambda n: 1 - n, timestamp=when) == [
        Seed(b"0", b"5", [("h", b"1"), ("h", None)], 1, 2000),
        Seed(b"1", b"6", [("h", b"1"), ("h", None)], 0, 2000),
    ]


@pytest.mark.parametrize(
    ("values", "options", "message"),
    [
        ("text", {}, r"write seed\(\['text'\]\)"),
        ({"id": 1}, {}, "takes a list"),
        (None, {}, "takes a list"),
        ([object()], {}, "serialize it first"),
        ([1], {"timestamp": 1.5}, "whole milliseconds"),
        ([1], {"key": ["a"]}, "key is one for all records, or a function"),
    ],
)
def test_mistakes_are_named(values: Any, options: dict[str, Any], message: str) -> None:
    with pytest.raises(TypeError, match=message):
        seeds(values, **{**NOTHING, **options})


def test_a_value_that_cannot_be_decoded_names_its_record() -> None:
    assert (record(b"[1]").json, record(b"[1]").text, record(None).json) == ([1], "[1]", None)
    for value, form in ((b"{", "json"), (b"\xff", "json"), (b"\xff", "text"), (None, "text")):
        with pytest.raises(ValueError, match="<Record orders-1@7"):
            getattr(record(value), form)
