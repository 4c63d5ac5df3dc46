"""The verdicts and hazards for JSON Schema, as docs/reference/schema-compatibility.md lists them, and their wording."""

import enum
import json
from typing import Any

import pydantic
import pytest
from harness.repository import ROOT
from klamm.schemas import json_schema
from klamm.schemas.schema import Difference, Direction, Import, Schema, SchemaType

TEXT, INTEGER = {"type": "string"}, {"type": "integer"}
OPEN = {"type": "object", "properties": {"a": TEXT}}
CLOSED = OPEN | {"additionalProperties": False}
PARTLY_OPEN = OPEN | {"additionalProperties": INTEGER}
WITH_B = {"properties": {"a": TEXT, "b": INTEGER}}
WITH_DEFAULT = {"type": "object", "properties": {"a": TEXT | {"default": ""}}}
TUPLE = {"type": "array", "items": [TEXT], "additionalItems": False}
NULL, LETTERS = {"type": "null"}, TEXT | {"enum": ["a", "b"]}
NEWEST = {"$schema": "https://json-schema.org/draft/2020-12/schema"}

CHANGES: dict[str, list[tuple[Any, Any]]] = {
    "Add an optional property to a closed object": [(CLOSED, CLOSED | WITH_B)],
    "Add an optional property to an open object": [(OPEN, OPEN | WITH_B)],
    "Add an optional property to an open object, with `LENIENT`": [(OPEN, OPEN | WITH_B)],
    "Add a property that accepts what `additionalProperties` did": [(PARTLY_OPEN, PARTLY_OPEN | WITH_B)],
    "Remove an optional property from a closed object": [(CLOSED | WITH_B, CLOSED)],
    "Remove an optional property from an open object": [(OPEN | WITH_B, OPEN)],
    "Close an object": [(OPEN, CLOSED), (PARTLY_OPEN, CLOSED), (OPEN, PARTLY_OPEN)],
    "Make a property required": [(OPEN, OPEN | {"required": ["a"]})],
    "Make a property required that has a default": [(WITH_DEFAULT, WITH_DEFAULT | {"required": ["a"]})],
    "Add a required property that allows any value to an open object": [
        (OPEN, OPEN | {"properties": {"a": TEXT, "b": {}}, "required": ["b"]})
    ],
    "Add a dependency between properties": [(OPEN, OPEN | {"dependencies": {"a": each}}) for each in (["b"], WITH_B)],
    "Allow `null`, or add another alternative to `anyOf`": [
        (TEXT, {"type": ["string", "null"]}),
        (OPEN, {"anyOf": [INTEGER, OPEN]}),
        (LETTERS, {"type": ["string", "null"], "enum": ["a", "b", None]}),
        (NEWEST | LETTERS, NEWEST | {"anyOf": [LETTERS, NULL]}),
        ({"anyOf": [LETTERS, NULL]}, {"anyOf": [TEXT, NULL]}),
    ],
    "Make an enum that has a `type` one of several alternatives": [
        (LETTERS, {"anyOf": [LETTERS, NULL]}),
        (LETTERS, {"type": ["string", "null"]}),
        (TEXT | {"const": "a"}, {"anyOf": [TEXT, INTEGER]}),
        (NEWEST | LETTERS, NEWEST | {"oneOf": [LETTERS, NULL]}),
    ],
    "Move several alternatives into one": [
        ({"type": ["string", "integer"]}, {"anyOf": [{"type": ["string", "integer"]}, NULL]}),
        ({"anyOf": [TEXT, INTEGER, NULL]}, {"anyOf": [{}, NULL]}),
    ],
    "Add an alternative to `oneOf` that overlaps with another": [
        ({"oneOf": [TEXT, INTEGER]}, {"oneOf": [TEXT, INTEGER, {"type": "number"}]})
    ],
    "`integer` to `number`": [(INTEGER, {"type": "number"})],
    "Add a value to an enum": [
        (TEXT | {"enum": ["a"]}, LETTERS),
        ({"enum": [1]}, {"enum": [1, True]}),
    ],
    "`const` to `enum`": [(TEXT | {"const": "a"}, LETTERS), ({"const": "a"}, {"enum": ["a"]})],
    "Add or tighten a limit, such as `maximum` or `minLength`": [
        (INTEGER | {"maximum": 9}, INTEGER | {"maximum": 8}),
        (INTEGER | {"multipleOf": 2}, INTEGER | {"multipleOf": 4}),
        (TEXT, TEXT | {"minLength": 1}),
        (TEXT, TEXT | {"minLength": 0}),
        (TUPLE, TUPLE | {"uniqueItems": True}),
    ],
    "Change a `pattern`": [(TEXT | {"pattern": "^a"}, TEXT | {"pattern": "^b"})],
    "Add a `format`": [(TEXT, TEXT | {"format": "date"})],
    "Add an item to a closed tuple": [(TUPLE, TUPLE | {"items": [TEXT, INTEGER]})],
    "Turn an array into a tuple": [
        ({"type": "array", "items": TEXT}, {"type": "array", "items": [TEXT]}),
        ({"type": "array", "items": TEXT}, TUPLE),
        (NEWEST | {"type": "array", "items": TEXT}, NEWEST | {"type": "array", "prefixItems": [TEXT], "items": TEXT}),
    ],
    "Change `prefixItems` in a schema without `$schema`": [
        ({"type": "array", "prefixItems": [TEXT]}, {"type": "array", "prefixItems": [INTEGER]})
    ],
    "Add a condition with `if`, `allOf`, `anyOf` or `oneOf`": [
        (OPEN, OPEN | {"if": {"required": ["a"]}, "then": {"required": ["b"]}}),
        *((OPEN, OPEN | {each: [{"required": ["b"]}]}) for each in ("allOf", "anyOf", "oneOf")),
    ],
    "Add `propertyNames`, `contains` or `unevaluatedProperties`": [
        (OPEN, OPEN | {"propertyNames": {"maxLength": 1}}),
        (TUPLE, TUPLE | {"contains": TEXT}),
        (OPEN | NEWEST, OPEN | NEWEST | {"unevaluatedProperties": False}),
    ],
}


def schema(contents: Any, **imports: Any) -> Schema:
    return Schema(SchemaType.JSON, json.dumps(contents), tuple(Import(k, json.dumps(v)) for k, v in imports.items()))


def backward(old: Any, new: Any) -> list[Difference]:
    return json_schema.compare(schema(new), schema(old), Direction.BACKWARD)


def verdict(found: list[Difference]) -> str:
    return "no" if any(each.is_incompatible for each in found) else "hazard" if found else "yes"


def test_the_table_of_the_page_is_true() -> None:
    section = (
        (ROOT / "docs/reference/schema-compatibility.md").read_text().split("\n## JSON Schema\n")[1].split("\n## ")[0]
    )
    rows = [[cell.strip() for cell in line.split("|")[1:4]] for line in section.splitlines() if line.startswith("|")][
        2:
    ]
    assert [row[0] for row in rows] == list(CHANGES)
    for change, *expected in rows:
        for old, new in CHANGES[change]:
            found = (
                json_schema.compare(schema(new), schema(old), way, lenient="LENIENT" in change) for way in Direction
            )
            assert list(map(verdict, found)) == expected, (change, new)


def order(extra: Any, **fields: Any) -> Any:
    config = pydantic.ConfigDict(extra=extra)
    address = pydantic.create_model("Address", __config__=config, city=(str, ...), **fields)
    return pydantic.create_model(
        "Order", __config__=config, id=(int, ...), address=(address | None, None)
    ).model_json_schema()


def test_a_new_field_of_a_pydantic_model_gets_both_ways_out() -> None:
    (found,) = backward(order("ignore"), order("ignore", zip=(str, "")))
    assert str(found) == (
        "Order.address.zip is new, and the old version allows a property of this name with any value. "
        'Use model_config = ConfigDict(extra="forbid") from the first version on, '
        'or set the subject\'s "compatibilityPolicy" to "LENIENT".'
    )
    assert backward(order("forbid"), order("forbid", zip=(str, ""))) == []
    (found,) = backward(order("forbid"), order("forbid", zip=(str, ...)))
    assert (found.path, found.remedy) == ("Order.address.zip", "Give the field a default.")
    assert '"additionalProperties": false' in backward(OPEN, OPEN | WITH_B)[0].remedy


def test_a_harmless_change_that_is_refused_says_so() -> None:
    state = enum.StrEnum("state", "paid sent")
    old, new = (order("forbid", state=(each, ...)) for each in (state, state | None))
    assert str(*backward(old, new)) == (
        "Order.address.state has alternatives only in the new version. That is harmless, "
        "but Confluent's rules refuse it. Keep the old form, or use the level NONE for this one version."
    )


@pytest.mark.parametrize(
    ("old", "new", "hazard"),
    [
        (LETTERS, {"oneOf": [LETTERS, TEXT]}, 'can be "a"'),
        (TEXT, TEXT | {"minLength": 0, "format": "date"}, "format"),
        ({"const": "a"}, {"enum": ["a"], "if": TEXT, "then": False}, ""),
    ],
)
def test_a_change_that_breaks_data_is_not_called_harmless(old: Any, new: Any, hazard: str) -> None:
    found = backward(old, new)
    said = " ".join(map(str, found))
    assert verdict(found) == "no" and hazard in said and "harmless" not in said and "NONE" not in said


@pytest.mark.parametrize(("draft", "expected"), [({}, "hazard"), (NEWEST, "no")])
def test_null_is_a_default_only_in_older_drafts(draft: dict[str, str], expected: str) -> None:
    old = draft | {"type": "object", "properties": {"a": TEXT | {"default": None}}}
    assert verdict(backward(old, old | {"required": ["a"]})) == expected


def test_a_lost_value_is_named() -> None:
    old, new = ({"$ref": "#/$defs/State", "$defs": {"State": TEXT | {"enum": list(each)}}} for each in ("ab", "a"))
    assert str(*backward(old, new)).startswith('State can be "b" in the old version, but not in the new version.')


def test_a_new_alternative_with_its_own_tag_is_no_hazard() -> None:
    kinds = [{"type": "object", "properties": {"kind": {"const": name}}, "required": ["kind"]} for name in "abc"]
    assert backward({"oneOf": kinds[:2]}, {"oneOf": kinds}) == []


def test_an_error_in_a_tagged_union_is_about_the_alternative_with_the_same_tag() -> None:
    def tagged(tag: str, *names: str) -> Any:
        properties = {"kind": {"const": tag}} | dict.fromkeys(names, INTEGER)
        return {"type": "object", "properties": properties, "required": list(properties)}

    old, new = [tagged("paid"), tagged("sent")], [tagged("paid", "a", "b", "c"), tagged("sent")]
    for union in ("oneOf", "anyOf"):
        assert {each.path for each in backward({union: old}, {union: new})} == {"$.a", "$.b", "$.c"}
    (found,) = backward({"anyOf": old}, {"oneOf": old})
    assert "alternative of oneOf" in found.problem


def test_recursive_schemas_and_references_are_compared() -> None:
    tree = {
        "type": "object",
        "properties": {"children": {"type": "array", "items": {"$ref": "#"}}, "leaf": {"$ref": "leaf"}},
    }
    old, new = schema(tree, leaf=INTEGER), schema(tree, leaf={"type": "number"})
    assert json_schema.compare(new, old, Direction.BACKWARD) == []
    (found,) = json_schema.compare(new, old, Direction.FORWARD)
    assert (found.path, found.problem) == (
        "$.leaf",
        "can be of type number in the new version, but not in the old version",
    )


def test_what_was_assumed_for_a_recursion_is_forgotten_if_it_fails() -> None:
    def ring(leaf: Any, *more: Any) -> Any:
        a, b = ({"$ref": f"#/$defs/{name}"} for name in "ab")
        parts = {"a": {"properties": {"b": b, "leaf": leaf}}, "b": {"properties": {"a": a}}}
        return {"$defs": parts, "properties": {"first": {"anyOf": [a, *more]}, "second": b}}

    assert "$.second.a.leaf" in [each.path for each in backward(ring(TEXT), ring(INTEGER, {}))]


def test_too_many_alternatives_refuse_the_version() -> None:
    unions = [{"anyOf": [{"required": [f"a{n}"]}, {"required": [f"b{n}"]}]} for n in range(40)]
    (found,) = backward({"allOf": unions}, {"allOf": unions[1:]})
    assert "too many nested alternatives" in found.problem and found.is_incompatible


def _event(number: int) -> Any:
    properties = {"kind": {"const": f"kind-{number}"}, "shared": {"$ref": "#/$defs/shared"}}
    return {"type": "object", "properties": properties, "required": ["kind"]}


def _wrapper(number: int) -> Any:
    return CLOSED | {"properties": {f"p{number}": TEXT}, "required": [f"p{number}"]}


@pytest.mark.job("schemas")
@pytest.mark.parametrize("keyword", ["oneOf", "anyOf"])
@pytest.mark.parametrize("alternative", [lambda number: {"const": number}, _event, _wrapper])
def test_a_large_union_is_compared_in_any_order(keyword: str, alternative: Any) -> None:
    def order(numbers: range, total: Any) -> Any:
        shared = {"properties": {f"p{number}": TEXT for number in range(50)} | {"total": total}}
        union = {keyword: [alternative(number) for number in numbers]}
        return {"$defs": {"shared": shared}, "properties": {"event": union, "total": total}}

    old = order(range(600), INTEGER)
    assert backward(old, order(range(600, -1, -1), {"type": "number"})) == []
    differences = backward(old, order(range(1, 601), INTEGER))
    assert differences and all(change.is_incompatible and change.path.startswith("$.event") for change in differences)


def test_a_changed_type_is_found_beside_a_large_union() -> None:
    def order(zones: int, total: Any) -> Any:
        return {"properties": {"zone": {"oneOf": [{"const": f"zone-{n}"} for n in range(zones)]}, "total": total}}

    (difference,) = backward(order(430, TEXT), order(431, INTEGER))
    assert (difference.path, difference.is_incompatible) == ("$.total", True)
