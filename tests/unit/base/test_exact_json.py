"""The reader and the writer of the JSON in records."""

import copy
import json
from decimal import Decimal

import pytest
from klamm.base.exact_json import RepeatedNameError, dump_json, parse_json


@pytest.mark.parametrize(
    "number",
    ["90071992547409.93", "1.10", "0.00000001", "1e5", "1E+400", "-0.0", "9007199254740993", "NaN", "-Infinity"],
)
def test_a_number_is_written_as_it_was_read(number):
    text = f'{{"city": "東京", "amounts": [{number}, null, true, {{}}]}}'
    assert dump_json(parse_json(text.encode())) == text
    assert dump_json(copy.deepcopy(parse_json(text)), compact=True) == text.replace(" ", "")


def test_numbers_compare_by_their_exact_value():
    assert parse_json("90071992547409.93") == Decimal("90071992547409.93") != parse_json("90071992547409.94")
    assert parse_json("1.0") == parse_json("1") == 1


def test_a_byte_order_mark_is_dropped():
    assert parse_json(b"\xef\xbb\xbf[1]\r\n") == [1]


@pytest.mark.parametrize("data", [b"{", b'"\xff"', "[1]".encode("utf-16"), b"[" * 200_000, b"1e" + b"9" * 30], ids=len)
def test_anything_else_is_a_value_error(data):
    with pytest.raises(ValueError):
        parse_json(data)


def test_a_repeated_name_can_be_refused():
    assert parse_json('{"a": 1, "a": 2}') == {"a": 2}
    with pytest.raises(RepeatedNameError):
        parse_json('{"a": 1, "a": 2}', unique_names=True)


def test_nan_can_be_refused():
    with pytest.raises(ValueError, match="NaN is not a number in JSON"):
        parse_json("[NaN]", allow_nan=False)
    with pytest.raises(ValueError, match="not JSON compliant"):
        dump_json(parse_json("[NaN]"), allow_nan=False)


def test_other_values_are_written_as_the_standard_library_does():
    value = {1: (2.5, "a\n"), None: []}
    assert dump_json([value, Decimal("1.50")]) == f"[{json.dumps(value)}, 1.50]"
    with pytest.raises(TypeError):
        dump_json([b"bytes"])


def test_half_of_a_surrogate_pair_stays_an_escape():
    assert dump_json(parse_json('"ü\\ud83d"')) == '"ü\\ud83d"'
