"""Records as lines of JSON."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st
from klamm.client.structs import ConsumerRecord
from klamm.operations.record_json import json_line, parse_json_line

CONTENT = st.none() | st.binary(max_size=8) | st.text(max_size=8).map(str.encode)


@pytest.mark.job("slow")
@given(CONTENT, CONTENT, st.lists(st.tuples(st.text(max_size=2), CONTENT), max_size=3), st.integers(-1, 2**63 - 1))
def test_a_line_loses_nothing(
    key: bytes | None, value: bytes | None, headers: list[tuple[str, bytes | None]], timestamp: int
) -> None:
    line = json_line(ConsumerRecord("t", 3, 0, 9, timestamp, 0, key, value, headers, None, -1, -1, -1))
    assert len(line.splitlines()) == 1
    assert parse_json_line(line).record == (key, value, tuple(headers), timestamp, 3)


@pytest.mark.parametrize(
    ("line", "message"),
    [
        (b"", "not JSON"),
        (b"\xff", "not UTF-8"),
        (b"[1]", "must be an object"),
        pytest.param(b"[" * 100_000, "nested too deeply", id="nested"),
        (b'{"key": "a"}', "for a tombstone"),
        (b'{"value": "a", "header": []}', "did you mean 'headers'"),
        (b'{"value": "a", "value": "b"}', "twice"),
        (b'{"value": "a", "value_base64": "YQ=="}', "both"),
        (b'{"value": {"a": 1}}', "string or null"),
        (b'{"value": "\\ud800"}', "surrogate"),
        (b'{"value_base64": "a b"}', "base64"),
        (b'{"value_base64": null}', "base64"),
        (b'{"value": "a", "headers": {"a": "b"}}', "list of pairs"),
        (b'{"value": "a", "headers": [["a", 1]]}', "string or null"),
        (b'{"value": "a", "timestamp": 1.5}', "whole number"),
        (b'{"value": "a", "partition": true}', "whole number"),
    ],
)
def test_a_bad_line_is_explained(line: bytes, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        parse_json_line(line)


def test_a_line_is_what_the_json_module_writes() -> None:
    headers = [('a"\n', "é\0".encode()), ("binary", b"\xff"), ("none", None)]
    record = ConsumerRecord("t", 3, None, 9, 5, -1, b"\xfe", '\\"\t€'.encode(), headers, None, -1, -1, -1)
    expected = {
        "topic": "t",
        "partition": 3,
        "offset": 9,
        "leader_epoch": None,
        "timestamp": 5,
        "timestamp_type": None,
        "headers": [['a"\n', "é\0"], ["binary", {"base64": "/w=="}], ["none", None]],
        "key_base64": "/g==",
        "value": '\\"\t€',
        "value_decoded": [1],
    }
    assert json_line(record, {"value_decoded": "[1]"}).decode() == json.dumps(expected, ensure_ascii=False) + "\n"
