"""Numbers keep their digits between the JSON that users see and the bytes of a record."""

import json

import pytest
from klamm.schemas.sandbox import BlockingSandbox
from klamm.schemas.schema import Schema, SchemaType

AMOUNT = "90071992547409.93"
DECIMAL = {"type": "bytes", "logicalType": "decimal", "precision": 18, "scale": 2}
ANY_JSON = Schema(SchemaType.JSON, "{}")


def avro(field_type):
    return Schema(
        SchemaType.AVRO, json.dumps({"type": "record", "name": "R", "fields": [{"name": "a", "type": field_type}]})
    )


def protobuf(field_type):
    text = f'syntax = "proto3"; import "google/protobuf/struct.proto"; message R {{ {field_type} a = 1; }}'
    return Schema(SchemaType.PROTOBUF, text)


@pytest.fixture(scope="module")
def sandbox():
    with BlockingSandbox() as started:
        yield started


@pytest.mark.parametrize(
    ("schema", "written", "shown"),
    [
        (ANY_JSON, f"[{AMOUNT}, 1.10, 0.00000001]", f"[{AMOUNT}, 1.10, 0.00000001]"),
        (Schema(SchemaType.JSON, '{"properties": {"a": {"minimum": 0.1, "enum": [0.1]}}}'), "0.10", "0.10"),
        (avro(DECIMAL), AMOUNT, f'"{AMOUNT}"'),
        (avro(["null", "double", DECIMAL]), AMOUNT, f'"{AMOUNT}"'),
        (avro(["null", "double", DECIMAL]), "1.5", "1.5"),
        (avro("float"), "0.1", "0.1"),
        (avro("double"), "NaN", '"NaN"'),
        (protobuf("int64"), "9007199254740993.0", '"9007199254740993"'),
        (protobuf("double"), "0.1", "0.1"),
        (protobuf("google.protobuf.Struct"), '{"b": [0.1]}', '{"b": [0.1]}'),
    ],
)
def test_a_number_is_shown_with_the_digits_that_were_written(sandbox, schema, written, shown):
    [encoded] = sandbox.encode([(schema, f'{{"a": {written}}}'.encode())])
    assert not encoded.problem
    [decoded] = sandbox.decode([(schema, encoded.data)])
    assert decoded.text == f'{{"a": {shown}}}'


@pytest.mark.parametrize(
    ("schema", "written", "problem"),
    [
        (avro(DECIMAL), "1.000000000000000001", "2 of them after the point"),
        (avro("double"), "1e400", "must be a double"),
        (avro("long"), "1.5", "must be a long"),
        (ANY_JSON, "NaN", "JSON cannot express"),
        (ANY_JSON, '1, "a": 2', "has a field twice"),
    ],
)
def test_a_value_that_would_be_changed_is_refused(sandbox, schema, written, problem):
    [encoded] = sandbox.encode([(schema, f'{{"a": {written}}}'.encode())])
    assert problem in encoded.problem
