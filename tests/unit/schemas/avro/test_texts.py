"""Which schemas are valid, and what is stored for them."""

import re

import pytest
from klamm.schemas.avro import check, codec, render
from klamm.schemas.schema import Import, InvalidSchemaError, Schema, SchemaType


def avro(text: str, *imports: Import) -> Schema:
    return Schema(SchemaType.AVRO, text, imports)


def order(fields: str) -> str:
    return '{"type":"record","name":"Order","namespace":"shop","fields":[' + fields + "]}"


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("{", "the schema is not JSON"),
        ('"int" /*', "the schema is not JSON"),
        ('"\\ud800"', "half of a surrogate pair"),
        ("[" * 100_000, "nested too deeply"),
        (order('{"name":"a-b","type":"int"}'), "Order has the name 'a-b'"),
        (order('{"name":"a","type":"int"},{"name":"a","type":"int"}'), "Order has the field a twice"),
        (order('{"name":"a","type":["long",{"type":"long","logicalType":"x"}]}'), "Order.a has long twice"),
        (order('{"name":"a","type":"Item"}'), "Order.a has the unknown type 'shop.Item'"),
        (order('{"name":"a","type":{"type":"fixed","name":"Order","size":1}}'), "defines shop.Order a second time"),
        (order('{"name":"a"}'), 'Order.a needs "type"'),
    ],
    ids=lambda text: text[-30:],
)
def test_invalid_schemas(text: str, message: str) -> None:
    with pytest.raises(InvalidSchemaError, match=re.escape(message)):
        check(avro(text))


def test_spelling_makes_no_difference_to_the_stored_text() -> None:
    text = """{"fields": [{"default": 1e7, "type": {"type": "double"}, "doc": "a//b\\u001f", "name": "a"}], // note
               "name": "shop.Order", /* another */ "type": "record"}"""
    assert check(avro(text)).stored == order('{"name":"a","type":"double","doc":"a//b\\u001F","default":1.0E7}')


def test_only_normalizing_sorts_properties() -> None:
    forms = check(avro('{"z":{"b":1,"a":2},"type":"int","y":0}'))
    assert forms.stored == '{"type":"int","z":{"b":1,"a":2},"y":0}'
    assert forms.normalized == '{"type":"int","y":0,"z":{"a":2,"b":1}}'


def test_references_stay_names_unless_they_are_resolved() -> None:
    state = Import("shop.State", '{"type":"enum","name":"shop.State","symbols":["A"]}')
    schema = avro(order('{"name":"a","type":{"type":"shop.State"}}'), state)
    assert check(schema).stored == order('{"name":"a","type":"State"}')
    assert render(schema, "resolved") == order('{"name":"a","type":{"type":"enum","name":"State","symbols":["A"]}}')
    assert render(schema, "serialized") == schema.text
    assert codec(schema).decode(b"\0") == {"a": "A"}


def test_all_defaults_of_the_wrong_type_are_named_also_those_of_references() -> None:
    item = Import("shop.Item", order('{"name":"note","type":"string","default":null}').replace("Order", "Item"))
    assert check(avro(order('{"name":"item","type":"Item"}'), item)).hazard.startswith("shop.Item.note has a default")
    fields = ",".join(f'{{"name":"a{number}","type":"int","default":null}}' for number in range(12))
    hazard = check(avro(order(fields))).hazard
    assert re.findall(r"Order\.a(\d+)", hazard) == list("0123456789")
    assert hazard.endswith("There are 2 more.")


def test_records_of_a_schema_that_only_an_older_registry_took_are_readable() -> None:
    assert codec(avro(order('{"name":"a-b","type":"int","default":"x"}'))).decode(b"\2") == {"a-b": 1}
