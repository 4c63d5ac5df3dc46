"""Protobuf records become JSON and back, and errors name the field but no value."""

import base64
from typing import Any

import pytest
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from hypothesis import given, settings
from hypothesis import strategies as st
from klamm.schemas.protobuf import codec, render
from klamm.schemas.protobuf.wire import read_indexes, write_indexes
from klamm.schemas.schema import Import, InvalidRecordError, InvalidSchemaError, Schema, SchemaType

SHOP = Schema(
    SchemaType.PROTOBUF,
    """syntax = "proto3"; package shop;
    import "google/protobuf/timestamp.proto"; import "google/protobuf/any.proto"; import "old.proto";
    message Order {
        int64 order_id = 1; map<string, Line> lines = 2; Line first = 3; google.protobuf.Timestamp at = 4;
        oneof payment { string card = 5; bytes token = 6; }
        Old old = 7; repeated double rates = 8; google.protobuf.Any extra = 9; Order next = 10;
        message Line { string name = 1; int32 count = 2; }
    }
    message Refund { bool full = 1; }""",
    (Import("old.proto", "message Old { required int32 id = 1; optional string note = 2; }"),),
)


@pytest.mark.parametrize(
    ("message", "value", "data"),
    [
        ("", {"order_id": "7"}, "00 0807"),
        ("", {}, "00"),
        ("shop.Refund", {"full": True}, "0202 0801"),
        ("Order.Line", {"count": 1}, "040000 1001"),
        ("", {"at": "1970-01-01T00:00:01Z", "token": "/w=="}, "00 22020801 3201ff"),
        ("", {"lines": {"a": {"count": 1}}, "rates": ["Infinity"]}, "00 12070a016112021001 4208000000000000f07f"),
    ],
)
def test_values_and_their_bytes(message: str, value: Any, data: str) -> None:
    assert codec(SHOP, message).encode(value) == bytes.fromhex(data)
    assert codec(SHOP).decode(bytes.fromhex(data)) == value


@pytest.mark.parametrize("data", ["0807", "12070a016112021001", "22020801 3201ff", "0807" * 4])
def test_a_record_without_indexes_is_refused_with_the_likely_reason(data: str) -> None:
    with pytest.raises(InvalidRecordError, match="kafkajs"):
        codec(SHOP).decode(bytes.fromhex(data))


def test_large_indexes_take_several_bytes() -> None:
    assert write_indexes((64, 0)) == bytes.fromhex("04 8001 00")
    assert read_indexes(bytes.fromhex("04 8001 00 ff")) == ((64, 0), 4)


@pytest.mark.parametrize(
    ("data", "error"),
    [
        (
            "",
            "the record does not begin with the indexes of a message (the Protobuf encoder of kafkajs leaves them out)",
        ),
        (
            "0201",
            "the record does not begin with the indexes of a message (the Protobuf encoder of kafkajs leaves them out)",
        ),
        (
            "0204",
            "the record's indexes name no message of the schema (the Protobuf encoder of kafkajs leaves them out)",
        ),
        ("00 0807 00", "Order has bytes that are not a field"),
        ("00 0807 7801", "Order has a field 15, which is not in the schema"),
        ("00 12070a016112027801", "Order.lines has a field 15, which is not in the schema"),
        ("00 0a00", "Order.order_id is not a valid int64"),
        ("00 1a030a01ff", "Order.first.name is truncated or is not a valid string"),
        ("00 2a05 61", "Order.card is truncated or is not a valid string"),
        ("00 3a00", "Order.old.id is required and missing"),
        ("00 3a05 0801 1201ff", "Order.old.note is not a valid string"),
        ("00 220a 08ffffffffffffffff7f", "Order.at is not a valid google.protobuf.Timestamp"),
        ("00 4a03 0a0178", "Order.extra is an Any whose content is damaged or has a type that is not in the schema"),
    ],
)
def test_bytes_that_do_not_fit(data: str, error: str) -> None:
    with pytest.raises(InvalidRecordError) as raised:
        codec(SHOP).decode(bytes.fromhex(data))
    assert str(raised.value) == error


@pytest.mark.parametrize(
    ("value", "error"),
    [
        ([], "Order must be an object"),
        ({"first": []}, "Order.first must be an object"),
        ({"rates": "secret"}, "Order.rates must be a list"),
        ({"order": 1}, "Order.order is not in the schema"),
        ({"order_id": "secret"}, "Order.order_id is not a valid int64"),
        ({"lines": {"secret": {"count": 2**31}}}, "Order.lines.count is not a valid int32"),
        ({"at": "secret"}, "Order.at is not a valid google.protobuf.Timestamp"),
        ({"card": "secret", "token": ""}, "Order.token and card cannot both be set"),
        ({"token": "sec ret!?"}, "Order.token is not valid bytes; write them in Base64"),
        ({"old": {}}, "Order.old.id is required and missing"),
    ],
)
def test_values_that_do_not_fit(value: Any, error: str) -> None:
    with pytest.raises(InvalidRecordError) as raised:
        codec(SHOP).encode(value)
    assert str(raised.value) == error


@settings(max_examples=50, deadline=None)
@given(st.lists(st.sampled_from([0, 1, 2, 3, 8, 10, 11, 18, 26, 34, 42, 58, 66, 74, 82, 255]), max_size=10).map(bytes))
def test_any_bytes_are_refused_or_can_be_written_again(data: bytes) -> None:
    try:
        value = codec(SHOP).decode(b"\0" + data)
    except InvalidRecordError as error:
        assert str(error).startswith("Order")
    else:
        assert codec(SHOP).decode(codec(SHOP).encode(value)) == value


def test_an_unknown_message_is_refused_with_the_known_ones() -> None:
    with pytest.raises(InvalidSchemaError, match=r"no message Cart; it has shop\.Order, shop\.Order\.Line, shop\.Ref"):
        codec(SHOP, "Cart")


def test_records_need_only_the_imports_that_their_types_come_from() -> None:
    file = FileDescriptorProto.FromString(base64.b64decode(render(SHOP, "serialized")))
    file.dependency.append("options.proto")
    text = base64.b64encode(file.SerializeToString()).decode()
    assert codec(Schema(SHOP.type, text, SHOP.imports)).decode(b"\0\x08\x07") == {"order_id": "7"}
    with pytest.raises(InvalidSchemaError, match=r"the import old\.proto is missing"):
        codec(Schema(SHOP.type, text))
