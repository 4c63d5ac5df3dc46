"""A saved table has no number that a float has rounded."""

import pytest
from klamm.proto.exact_json import RoundedNumberError
from klamm.tables.raw import from_lists
from klamm.tables.rounding import refuse_rounding


def records(value):
    return from_lists([0, 0, 3], [0, 1, 7], [0] * 3, [None] * 3, [[]] * 3, [b'{"total": 1.5}', None, value])


@pytest.mark.parametrize("number", ["90071992547409.93", "-3.14159265358979323846", "1.00000000000000001e5"])
@pytest.mark.parametrize("record", ['{"total": %s}', '{"items": [{"price":%s}]}', '\0\0\0\0\7{"total": %s}'])
def test_a_number_that_a_float_cannot_hold_is_refused(number, record):
    with pytest.raises(RoundedNumberError, match=f"partition 3, offset 7.* {number}"):
        refuse_rounding(records((record % number).encode()))


@pytest.mark.parametrize(
    "value",
    [
        b'{"as_python_prints": 0.30000000000000004, "as_c_prints": 0.10000000000000001}',
        b'{"padded": 12.50000000000000000000, "small": 0.00000000000000000001, "odd": NaN}',
        b'{"text": "90071992547409.93", "id": 12345678901234567890}',
        b"\xff90071992547409.93",
    ],
)
def test_other_records_pass_unchanged(value):
    assert refuse_rounding(records(value)) == records(value)
