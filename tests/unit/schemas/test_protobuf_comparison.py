"""The Protobuf table in docs/reference/schema-compatibility.md is true, and differences name the field and the fix."""

import re
from pathlib import Path

import pytest
from klamm.schemas.protobuf import compare
from klamm.schemas.schema import Direction, Import, Schema, SchemaType

PAGE = Path(__file__).parents[3] / "docs/reference/schema-compatibility.md"
SECTION = PAGE.read_text().split("\n## Protobuf\n")[1].split("\n#")[0]
TABLE = {row[0]: row[1:] for row in re.findall(r"^\| (.+?) \| (yes|no|hazard) \| (yes|no|hazard) \|", SECTION, re.M)}


def file(text: str, syntax: int = 3, imported: str = "") -> Schema:
    head = f'syntax = "proto{syntax}"; '
    imports = (Import("i.proto", head + imported),) if imported else ()
    return Schema(SchemaType.PROTOBUF, head + 'import "i.proto"; ' * bool(imported) + text, imports)


def bodies(old: str, new: str, syntax: int = 3) -> tuple[Schema, Schema]:
    others = "message N {} message O {} enum E { E0 = 0; }"
    return file(f"message M {{ {old} }} {others}", syntax), file(f"message M {{ {new} }} {others}", syntax)


def types(*changes: str) -> list[tuple[Schema, Schema]]:
    return [bodies(*(f"{kind} a = 1;" for kind in change.split(" -> "))) for change in changes]


def enums(old: str, new: str, syntax: int = 3) -> tuple[Schema, Schema]:
    return bodies(f"optional K k = 1; enum K {{ {old} }}", f"optional K k = 1; enum K {{ {new} }}", syntax)


def imports(old: str, new: str) -> tuple[Schema, Schema]:
    text = "message M { map<string, I> i = 1; }"
    return file(text, 3, f"message I {{ {old} }}"), file(text, 3, f"message I {{ {new} }}")


A, B = "int32 a = 1;", "int32 b = 2;"
ENTRY = "message MEntry { option map_entry = true; bool key = 1; P value = 2; }"
EXAMPLES = {
    "Add, remove or rename a field": [
        bodies(A, A + B),
        bodies(A + B, A + "reserved 2;"),
        bodies(A, "int32 c = 1;"),
        bodies(A + B, B + A),
        bodies(A, A + "map<string, N> m = 2;"),
        bodies("map<string, N> m = 2;", "map<string, N> n = 2;"),
    ],
    "Add or remove `optional`": [*types("int32 -> optional int32"), bodies(A + B, f"optional {A} optional {B}")],
    "Add or remove a required field": [bodies("", f"required {A}", 2), bodies(f"required {A}", "", 2)],
    "Change between `optional`, `required` and `repeated`, for a number, `bool` or enum": [
        bodies(f"optional {A}", f"required {A}", 2),
        bodies("optional E a = 1;", "repeated E a = 1;", 2),
        *types("optional int32 -> repeated int32", "repeated bool -> optional bool"),
    ],
    "Make a string, `bytes` or a message `required`": [
        bodies(f"optional {kind} a = 1;", f"required {kind} a = 1;", 2) for kind in ("string", "bytes", "N")
    ],
    "Move a field to an unused number": [bodies(A, "int32 a = 2;")],
    "Swap or shift the numbers of fields or of an enum's values": [
        bodies(A + B, "int32 a = 2; int32 b = 1;"),
        bodies(A + B, "int32 b = 1;"),
        enums("X = 0; Y = 1; Z = 2;", "X = 0; Z = 1; Y = 2;"),
    ],
    "Use a reserved number": [bodies("reserved 1 to 5;", B), enums("X = 0; reserved 1;", "X = 0; Y = 1;")],
    "Change a default": [
        bodies(f"optional {A}", "optional int32 a = 1 [default = 1];", 2),
        enums("X = 0; Y = 1;", "Y = 1; X = 0;", 2),
    ],
    "`int32` to `int64`, `uint32` to `uint64` or `int64`, `sint32` to `sint64`": types(
        "int32 -> int64", "uint32 -> uint64", "uint32 -> int64", "sint32 -> sint64", "map<int32, N> -> map<int64, N>"
    ),
    "`bool` or an enum to `int32` or `int64`": types("bool -> int32", "bool -> int64", "E -> int32", "E -> int64"),
    "Signed to unsigned, such as `int32` to `uint32` or `sfixed64` to `fixed64`": types(
        "int32 -> uint32", "int32 -> uint64", "int64 -> uint64", "sfixed32 -> fixed32", "sfixed64 -> fixed64"
    ),
    "`string` to `bytes`": types("string -> bytes"),
    "Change to a type with another encoding, or to another message": types(
        "int32 -> sint32", "float -> double", "N -> O", "N -> bytes", "map<bool, N> -> map<bool, O>", "fixed32 -> float"
    ),
    "Make an `optional` string or a message field `repeated`": types(
        "optional string -> repeated string", "N -> repeated N"
    ),
    "Make a plain proto3 field `repeated`": types("int32 -> repeated int32", "string -> repeated string"),
    "Move one field into a new oneof": [bodies(A, f"oneof o {{ {A} {B} }}")],
    "Move one field into a new oneof, and change its type": [bodies(A, "oneof o { string a = 1; }")],
    "Move a required field into a new oneof": [bodies("required N a = 1;", "oneof o { N a = 1; }", 2)],
    "Move several fields into a new oneof": [
        bodies(A + B, f"oneof o {{ {A} {B} }}"),
        bodies(f"oneof p {{ {A} }} {B}", f"oneof o {{ {A} {B} }}"),
    ],
    "Move a field into an existing oneof": [bodies(f"oneof o {{ {A} }} {B}", f"oneof o {{ {A} {B} }}")],
    "Add a field to a oneof": [bodies(f"oneof o {{ {A} }}", f"oneof o {{ {A} {B} }}")],
    "Remove a field from a oneof": [bodies(f"oneof o {{ {A} {B} }}", f"oneof o {{ {A} }}")],
    "Merge two oneofs under a new name": [bodies(f"oneof o {{ {A} }} oneof p {{ {B} }}", f"oneof q {{ {A} {B} }}")],
    "Merge a oneof into another": [bodies(f"oneof o {{ {A} }} oneof p {{ {B} }}", f"oneof o {{ {A} {B} }}")],
    "Add a value to an open enum (proto3)": [enums("X = 0;", "X = 0; Y = 1;")],
    "Add a value to a closed enum (proto2)": [enums("X = 0;", "X = 0; Y = 1;", 2)],
    "Move an enum's value to an unused number": [enums("X = 0; Y = 1;", "X = 0; Y = 2;")],
    "Add a message after the others": [(file("message M {}"), file("message M {} message N {}"))],
    "Remove the last message": [bodies("message P {}", "")],
    "Change the order of messages": [
        (file("message M {} message N {}"), file("message N {} message M {}")),
        bodies("message P {}", f"repeated MEntry m = 1; {ENTRY} message P {{}}"),
    ],
    "Change the package": [(file("package a; message M {}"), file("package b; message M {}"))],
    "Make a refused change in an imported message": [imports(A, "string a = 1;")],
    "Make a refused change in an extension": [
        bodies(*(f"extensions 1; extend M {{ optional {kind} x = 1; }}" for kind in ("int32", "string")), 2),
    ],
}


def verdict(old: Schema, new: Schema, direction: Direction) -> str:
    found = compare(new, old, direction)
    return "no" if any(each.is_refused for each in found) else "hazard" if found else "yes"


@pytest.mark.parametrize("change", sorted({*TABLE, *EXAMPLES}))
def test_the_table_is_true(change: str) -> None:
    for old, new in EXAMPLES[change]:
        assert (verdict(old, new, Direction.BACKWARD), verdict(old, new, Direction.FORWARD)) == TABLE[change], new.text


@pytest.mark.parametrize(
    ("versions", "direction", "text"),
    [
        (
            imports("int32 a = 1;", "int64 a = 1;"),
            Direction.FORWARD,
            "I.a changed from int32 to int64, so the old version misreads some values. "
            "Leave the field as it was, and add another with a new number.",
        ),
        (
            bodies(f"oneof o {{ {A} {B} }}", f"oneof o {{ {A} }}"),
            Direction.BACKWARD,
            "M.b of the oneof o was removed. Keep the field.",
        ),
        (bodies("", f"required {A}", 2), Direction.FORWARD, "M.a is new and required. Make it optional."),
        (
            bodies("", "message P {}"),
            Direction.FORWARD,
            "M.P is new, so the old version cannot read its records. Put it in an imported file.",
        ),
    ],
)
def test_a_difference_names_the_field_and_the_way_out(
    versions: tuple[Schema, Schema], direction: Direction, text: str
) -> None:
    old, new = versions
    assert [str(each) for each in compare(new, old, direction)] == [text]
