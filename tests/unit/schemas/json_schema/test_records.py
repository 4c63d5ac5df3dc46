"""Checking a JSON Schema, and the records that it describes."""

import json
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest
from klamm.schemas import json_schema
from klamm.schemas.schema import Direction, Forms, Import, InvalidRecordError, InvalidSchemaError, Schema, SchemaType

ORDER = {
    "title": "Order",
    "properties": {
        "price": {"multipleOf": 0.01},
        "tags": {"items": {"enum": ["new"]}},
        "address": {"anyOf": [{"$ref": "#/$defs/Address"}, {"type": "null"}]},
    },
    "additionalProperties": False,
    "$defs": {"Address": {"type": "object", "properties": {"zip": {"pattern": "^(\\u0061+)+$"}}, "required": ["zip"]}},
}


def schema(contents: Any, *imports: Import) -> Schema:
    return Schema(SchemaType.JSON, contents if isinstance(contents, str) else json.dumps(contents), imports)


def test_the_stored_text_keeps_the_order_and_the_normalized_one_sorts() -> None:
    forms = json_schema.check(schema('{ "type": "string",\n "title": "é" }'))
    assert forms == Forms('{"type":"string","title":"é"}', '{"title":"é","type":"string"}')


@pytest.mark.parametrize(
    ("contents", "said"),
    [
        ("{", "not valid JSON"),
        ('{"minimum": NaN}', "not finite"),
        ('{"title": "\\ud800"}', "not valid JSON"),
        ("[]", "not valid in draft 7"),
        ({"properties": {"a": {"type": "text"}}}, "at #/properties/a/type"),
        ({"$ref": "#/$defs/a", "$defs": {"a": {"required": 1}}}, "at #/required"),
        ({"$ref": "#/title", "title": "a"}, "not valid in draft 7"),
        ({"$ref": "#/title/a", "title": "a"}, "neither a part"),
        ({"$schema": "http://json-schema.org/draft-04/schema#", "$ref": 1}, "neither a part"),
        ({"$ref": "http://127.0.0.1:1/a.json"}, "Nothing is fetched"),
        ({"$ref": "#"}, "leads back to itself"),
        ({"anyOf": [{"not": {"$ref": "#"}}]}, "leads back to itself"),
        ({"$id": "http://[", "items": {"$id": "a"}}, "not a URI"),
        ({"pattern": "("}, "not a valid regular expression"),
        pytest.param('{"not":' * 200 + "{}" + "}" * 200, "levels deep", id="deep"),
    ],
)
def test_a_schema_that_cannot_be_used_is_refused(contents: Any, said: str) -> None:
    with pytest.raises(InvalidSchemaError, match=said):
        json_schema.check(schema(contents))


def test_no_file_is_read(tmp_path: Path) -> None:
    (tmp_path / "a.json").write_text("{}")
    with pytest.raises(InvalidSchemaError, match="Nothing is fetched"):
        json_schema.check(schema({"$ref": (tmp_path / "a.json").as_uri()}))


@pytest.mark.parametrize("base", ["", "https://example.com/shop/order.json", "urn:shop:order"])
def test_references_have_their_own_draft_and_references(base: str) -> None:
    old = {"$schema": "http://json-schema.org/draft-04/schema#", "minimum": 0, "exclusiveMinimum": True}
    middle = {"definitions": {"count": {"$ref": "types/positive.json"}}}
    imports = Import("types/positive.json", json.dumps(old)), Import("lib/common.json", json.dumps(middle))
    codec = json_schema.codec(schema({"$id": base, "items": {"$ref": "lib/common.json#/definitions/count"}}, *imports))
    with pytest.raises(InvalidRecordError, match=r"\$\[1\] breaks the rule exclusiveMinimum: 0"):
        codec.encode([1, 0])


def test_a_record_that_fits_comes_back() -> None:
    codec, value = json_schema.codec(schema(ORDER)), {"price": 19.99, "address": {"zip": "aa"}}
    assert codec.decode_python(codec.encode(value)) == value
    assert codec.decode(codec.encode(value)) == {**value, "price": Decimal("19.99")}


@pytest.mark.parametrize(
    ("data", "said"),
    [
        (b'{"address": {}}', "Order.address.zip is missing"),
        (b'{"address": "secret"}', "Order.address fits none of the alternatives in anyOf"),
        (b'{"tags": ["new", "secret"]}', "Order.tags[1] is not one of the values that the schema allows"),
        (b'{"card": "secret"}', "Order.card is not allowed by the schema"),
        (
            b'{"address": {"zip": "' + b"a" * 60 + b'secret"}}',
            'Order.address.zip breaks the rule pattern: "^(\\\\u0061+)+$"',
        ),
        (b"{} secret", "Order is not valid JSON, from character 4"),
    ],
)
def test_an_error_names_the_field_and_quotes_no_value(data: bytes, said: str) -> None:
    with pytest.raises(InvalidRecordError) as raised:
        json_schema.codec(schema(ORDER)).decode(data)
    assert str(raised.value) == said


def test_a_lookahead_is_accepted_but_not_run() -> None:
    assert json_schema.codec(schema({"pattern": "^(?!a)"})).encode("a") == b'"a"'


def test_validation_ends_when_each_level_doubles_the_work() -> None:
    levels: Any = {str(n): {"allOf": [{"$ref": f"#/$defs/{n + 1}"}] * 2} for n in range(40)} | {"40": {"minimum": 0}}
    with pytest.raises(InvalidRecordError, match="too many levels"):
        json_schema.codec(schema({"$ref": "#/$defs/0", "$defs": levels})).encode(1)


@pytest.mark.parametrize(
    "flaw",
    [
        {"required": ["a", "a"]},
        {"$schema": "http://json-schema.org/draft-04/schema#", "required": [], "exclusiveMinimum": True},
        {"$schema": "http://json-schema.org/draft-04/schema#", "items": {"enum": [1, 1]}},
        {"$schema": "https://json-schema.org/draft/2020-12/schema", "$id": "#/properties/a"},
        {"type": ["object", "object"], "examples": "a", "$comment": 1},
        {"items": {"minLength": -1, "multipleOf": 0, "anyOf": [], "enum": []}},
        {"definitions": {"unused": {"type": "text"}, "odd": 7}},
    ],
)
def test_a_harmless_flaw_is_a_hazard(flaw: dict[str, Any]) -> None:
    old, new = (schema(flaw | {"properties": {"a": {"type": kind}}}) for kind in ("integer", "string"))
    assert "Some validators" in json_schema.check(old).hazard
    assert json_schema.codec(old).encode({"a": 1}) == b'{"a":1}'
    assert json_schema.compare(new, old, Direction.BACKWARD)[0].is_incompatible


@pytest.mark.parametrize(
    "contents",
    [{"items": {"$ref": "#/$defs/a"}, "definitions": {"a": {}}}, {"pattern": r"^(?!\.)[\w-.]+\z"}],
)
def test_spellings_of_javas_validator_are_accepted(contents: dict[str, Any]) -> None:
    assert not json_schema.check(schema(contents)).hazard
