"""Protobuf sources that Confluent's registry accepts and protoc does not: undefined options, and wrong imports."""

import base64
import re
from dataclasses import replace

import pytest
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from klamm.schemas import protobuf
from klamm.schemas.schema import Direction, Forms, Import, InvalidSchemaError, Schema, SchemaType


def schema(body: str, **references: str) -> Schema:
    imports = tuple(Import(f"{name}.proto", schema(text).text) for name, text in references.items())
    return Schema(SchemaType.PROTOBUF, f'syntax = "proto3";\n{body}\n', imports)


@pytest.mark.parametrize(
    "body",
    [
        'option (a.b) = "x;]"; message M { int32 id = 1; }',
        "message M { option (a).b = { c: [1, 2], d { e: 1; } }; int32 id = 1; }",
        "message M { int32 id = 1 [(a) = 1]; }",
        "message M { int32 id = 1 [(a) = 1, (a) = 2, (b) = -3]; }",
        "message M { int32 id = 1 [(a) = 1, /* , */ deprecated = true,\n\t( .b ) = X]; }",
        "message M { int32 id = 1; } service S { rpc option (M) returns (M) { option (a) = 1; } }",
    ],
)
def test_the_text_is_kept_and_can_be_compared(body: str) -> None:
    given = schema(body)
    assert protobuf.check(given) == Forms(given.text, given.text)
    assert protobuf.compare(given, schema("message M { int32 id = 1; }"), Direction.BACKWARD) == []
    assert protobuf.compare(given, schema("message M { string id = 1; }"), Direction.BACKWARD)[0].is_incompatible


@pytest.mark.parametrize("field", ["Missing id = 1 [(a) = 1]", "int32 id = 1 [(a) = 1, deprecated = 7]"])
def test_other_mistakes_are_still_refused(field: str) -> None:
    with pytest.raises(InvalidSchemaError, match=r"Missing|deprecated"):
        protobuf.check(schema(f"message M {{ {field}; }}"))


A, USES_A = "message A { int32 id = 1; }", "message M { A a = 1; } // the end"


@pytest.mark.parametrize(
    ("given", "dependencies", "hazard"),
    [
        (
            schema(f'import "validate/validate.proto"; message M {{ A a = 1 [(validate.rules).x = 1]; }} {A}'),
            [],
            "the import validate/validate.proto is missing.*[Aa]dd a reference",
        ),
        (schema(f'import public "b.proto"; import "a.proto"; {USES_A}', a=A, unused=USES_A), ["a.proto"], "b.proto"),
        (schema(f'import "misnamed.proto"; {USES_A}', a=A), ["a.proto"], "misnamed.proto is missing.*a.proto"),
        (schema(USES_A, a=A), ["a.proto"], "does not import.*a.proto"),
        (schema(f'import "b.proto"; {USES_A}', a=A, b='import "a.proto";'), ["b.proto", "a.proto"], "a.proto"),
    ],
)
def test_wrong_imports_are_a_hazard_and_the_schema_works(given: Schema, dependencies: list[str], hazard: str) -> None:
    forms = protobuf.check(given)
    assert forms.stored == forms.normalized == given.text and re.search(hazard, forms.hazard)
    assert protobuf.compare(schema(f"{USES_A}\n{A}"), given, Direction.BACKWARD) == []
    changed = schema(f"{USES_A}\n{A.replace('int32', 'string')}")
    assert protobuf.compare(changed, given, Direction.BACKWARD)[0].path == "A.id"
    serialized = replace(given, text=protobuf.render(given, "serialized"))
    assert FileDescriptorProto.FromString(base64.b64decode(serialized.text)).dependency == dependencies
    assert not protobuf.check(serialized).hazard
    assert protobuf.codec(serialized).decode(protobuf.codec(given).encode({"a": {"id": 7}})) == {"a": {"id": 7}}


def test_a_file_with_wrong_imports_can_be_imported() -> None:
    given = schema('import "m.proto"; message Top { M m = 1; }', a=A, m=f'import "misnamed.proto"; {USES_A}')
    assert not protobuf.check(given).hazard
    codec, value = protobuf.codec(given), {"m": {"a": {"id": 7}}}
    assert codec.decode(codec.encode(value)) == value


@pytest.mark.parametrize(
    ("given", "error"),
    [
        (schema(f'import "b.proto"; {USES_A}', c="message C {}"), 'the import b.proto is missing.*"A" is not defined'),
        (schema("message M { google.type.Date at = 1; }", a=A), '"google.type.Date" is not defined'),
        (schema(USES_A, broken="message {"), '"A" is not defined'),
    ],
)
def test_a_type_that_nothing_defines_is_refused(given: Schema, error: str) -> None:
    with pytest.raises(InvalidSchemaError, match=error):
        protobuf.check(given)


@pytest.mark.parametrize(
    ("body", "value"),
    [
        ("package my-db.2024.x; // it's\nmessage M { int32 id = 1; .my-db.2024.x.M m = 2; }", {"m": {"id": 1}}),
        ("message M { int32 id = 1; int32 user_id = 2; int32 userId = 3; }", {"user_id": 1, "userId": 2}),
        ("message M { int32 id = 1; optional int32 _id = 2; map<string, int32> Id = 3; }", {"_id": 1, "Id": {"a": 2}}),
        ("message M { int32 id = 1; E e = 2; enum E { on = 0; ON = 1; E_ON = 2; } }", {"e": "ON"}),
        ("message M { int32 id = 1; E e = 2; } enum E { NONE = 0; A = 1; } enum F { NONE = 0; }", {"e": "A"}),
        ("message M { int32 id = 1; E e = 2; enum E { A = 1; B = -1; } }", {"e": "B"}),
        ("message M { int32 id = 1; E e = 2; enum E { A = 1; B = 0; C = 1; } }", {"e": "A"}),
        ('message M { int32 id = 1; string s = 2 [default = "a-b"]; float f = 3 [default = 1e-5]; }', {"s": "x"}),
        ("option unknown = 1; message M { int32 id = 1; int32 a-b = 2; }", {"a_b": 1}),
    ],
)
def test_what_connectors_write_is_a_hazard_and_works(body: str, value: dict[str, object]) -> None:
    given = schema(body)
    forms = protobuf.check(given)
    assert forms.stored == given.text and "protoc refuses" in forms.hazard and not forms.is_invalid_if_new
    serialized = replace(given, text=protobuf.render(given, "serialized"))
    assert protobuf.codec(serialized).decode(protobuf.codec(given).encode(value)) == value
    for field, is_incompatible in (("int32 id = 1; int32 more = 9;", False), ("string id = 1;", True)):
        found = protobuf.compare(schema(body.replace("int32 id = 1;", field)), given, Direction.BACKWARD)
        assert [each.is_incompatible for each in found] == [True] * is_incompatible
    assert not protobuf.check(schema('import "m.proto"; message Top {}', m=body)).hazard
