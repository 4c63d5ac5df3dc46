"""A scan has no fraction that a float has rounded."""

import json
import random
import re
from collections.abc import Callable
from decimal import Decimal
from typing import Any

import pyarrow as pa
import pytest
from harness.memory_source import Source
from harness.registry_api import InlineClient, RegistryApi
from klamm.schemas.wire_format import frame
from klamm.tables import InvalidRecordError, scan
from klamm.tables.connection import Connection
from klamm.tables.long_fractions import long_fractions

AMOUNT = "90071992547409.93"
type Read = Callable[..., pa.Table]


@pytest.fixture
def read(monkeypatch: pytest.MonkeyPatch) -> Read:
    """Scans values that all have the same key."""

    def rows(*values: str | bytes | None, registry: Any = None, **options: Any) -> pa.Table:
        source = Source([(b"k", value.encode() if isinstance(value, str) else value) for value in values])
        monkeypatch.setattr(Connection, "source", lambda _, **__: source)
        monkeypatch.setattr(Connection, "registry", lambda _: registry)
        return scan("t", **options).reader().read_all()

    return rows


@pytest.mark.parametrize("latest", [False, True])
@pytest.mark.parametrize("number", [AMOUNT, "-3.14159265358979323846", "1.00000000000000001e5", "9007199254740993e-2"])
@pytest.mark.parametrize("record", ['{"total": %s}', '{"items": [{"price":%s}]}'])
def test_a_number_that_a_float_cannot_hold_is_refused(read: Read, number: str, record: str, latest: bool) -> None:
    with pytest.raises(InvalidRecordError, match=f"partition 0, offset 4.* {number}.*decimal128.*round_fractions=True"):
        read(*[record % 1.5] * 3, None, record % number, latest=latest)


@pytest.mark.parametrize("is_object", [False, True])
def test_a_number_of_a_json_schema_is_refused_too(read: Read, is_object: bool) -> None:
    schema = {"type": "object", "additionalProperties": {"type": "number"}} if is_object else {"type": "number"}
    with RegistryApi() as api:
        schema_id, _ = api.register("t-value", json.dumps(schema), schemaType="JSON")
        value = frame(schema_id, (f'{{"total": {AMOUNT}}}' if is_object else AMOUNT).encode())
        with pytest.raises(InvalidRecordError, match=AMOUNT):
            read(value, registry=InlineClient(api))


@pytest.mark.parametrize("number", ["0.30000000000000004", "0.10000000000000001", "12.50000000000000000000", "1e-20"])
def test_a_float_may_be_printed_with_many_digits(read: Read, number: str) -> None:
    assert read(f'{{"total": {number}, "id": 12345678901234567890}}')["total"].to_pylist() == [float(number)]


def test_the_error_names_two_ways_that_work(read: Read) -> None:
    record = f'{{"total": {AMOUNT}, "share": 0.5}}'
    assert read(record, round_fractions=True)["total"].to_pylist() == [float(AMOUNT)]
    schema = pa.schema({"total": pa.decimal128(38, 2), "share": pa.float64()})
    assert read(record, schema=schema)["total"].to_pylist() == [Decimal(AMOUNT)]


def test_only_the_floats_of_the_result_count(read: Read) -> None:
    record = f'{{"total": {AMOUNT}, "share": 0.5}}'
    assert read(record, columns=["share"]).to_pylist() == [{"share": 0.5}]
    assert read(record, '{"total": 1.5}', latest=True)["total"].to_pylist() == [1.5]
    assert read(f'{{"text": "{AMOUNT}", "total": 90071992547409.94}}')["text"].to_pylist() == [AMOUNT]


def words_in(text):
    return long_fractions(text, [0, len(text)])[1]


def test_the_search_that_skips_bytes_finds_what_a_regular_expression_finds():
    pick = random.Random(1)
    for _ in range(2000):
        runs = (
            "".join(pick.choices("0123456789" * 4 + ".eE+-", k=pick.randrange(25))) for _ in range(pick.randrange(5))
        )
        text = pick.choice([" ", '", "é": ']).join(runs).encode()
        long = [run for run in re.findall(rb"[-+.eE\d]{17,}", text) if run.strip(b"0123456789+-")]
        assert words_in(text) == [run for run in long if words_in(run)]
        assert all(re.fullmatch(rb"-?\d*\.\d*", run) for run in long if not words_in(run))


def test_only_what_a_float_holds_is_left_out_of_the_search():
    pick = random.Random(1)
    left_out = 0
    for _ in range(20_000):
        number = pick.choice([-1, 1]) * pick.random() * 10 ** pick.randrange(-5, 17)
        text = f"{Decimal(f'{number:.{pick.randrange(14, 19)}e}'):f}"[:-1] + pick.choice("0123456789")
        if "." in text and len(text) >= 17 and not words_in(text.encode()):
            left_out += 1
            assert Decimal(float(text)).quantize(Decimal(text)) == Decimal(text)
    assert left_out > 5_000
    assert not words_in(b"[0.30000000000000004, -52.178301937461235]")
