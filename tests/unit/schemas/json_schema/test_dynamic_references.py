"""`$dynamicRef` and `$recursiveRef` lead to the outermost schema with their anchor, or the schema is refused."""

import json
from typing import Any

import pytest
from harness.registry_api import RegistryApi
from klamm.schemas import json_schema
from klamm.schemas.schema import Direction, Import, InvalidRecordError, Schema, SchemaType

DRAFTS = {
    "2020-12": ({"$dynamicAnchor": "node"}, {"$dynamicRef": "#node"}),
    "2019-09": ({"$recursiveAnchor": True}, {"$recursiveRef": "#"}),
}
each_draft = pytest.mark.parametrize("draft", DRAFTS)


def document(draft: str, **keywords: Any) -> dict[str, Any]:
    return {"$schema": f"https://json-schema.org/draft/{draft}/schema", **keywords}


def tree(draft: str, child: Any = None) -> dict[str, Any]:
    anchor, reference = DRAFTS[draft]
    return document(draft, properties={"child": child or reference}, **anchor) | {"$id": "urn:tree"}


def named_tree(draft: str) -> dict[str, Any]:
    return document(draft, required=["name"], **DRAFTS[draft][0]) | {"$ref": "urn:tree"}


def schema(contents: Any, imported: Any = None) -> Schema:
    return Schema(
        SchemaType.JSON, json.dumps(contents), (Import("urn:tree", json.dumps(imported)),) if imported else ()
    )


@each_draft
@pytest.mark.parametrize("identity", [{}, {"$id": "urn:named"}])
def test_an_extension_applies_at_every_level(draft: str, identity: dict[str, str]) -> None:
    extended = schema(named_tree(draft) | identity, tree(draft))
    assert not json_schema.check(extended).hazard
    codec = json_schema.codec(extended)
    assert codec.encode({"name": 1, "child": {"name": 2}})
    with pytest.raises(InvalidRecordError, match=r"child\.name is missing"):
        codec.encode({"name": 1, "child": {}})


def test_a_plain_reference_to_a_dynamic_anchor_stays_in_its_document() -> None:
    extended = schema(named_tree("2020-12") | {"$id": "urn:named"}, tree("2020-12", {"$ref": "#node"}))
    assert json_schema.codec(extended).encode({"name": 1, "child": {}})


@each_draft
def test_a_harmless_change_beside_such_a_reference_has_no_hazard(draft: str) -> None:
    old, new = (schema(tree(draft) | {"maxProperties": limit}) for limit in (3, 4))
    assert json_schema.compare(new, old, Direction.BACKWARD) == []
    assert json_schema.compare(new, old, Direction.FORWARD)[0].is_incompatible


@each_draft
def test_a_target_that_depends_on_the_path_is_refused_for_a_new_version(draft: str) -> None:
    parts = {"tree": tree(draft), "named": named_tree(draft) | {"$id": "urn:named"}}
    both = document(draft, properties={name: {"$ref": f"urn:{name}"} for name in parts}) | {"$defs": parts}
    with RegistryApi() as api:
        response = api.send("POST /subjects/trees/versions", json={"schema": json.dumps(both), "schemaType": "JSON"})
    assert response.status_code == 422 and "Use $ref" in response.text
    assert json_schema.codec(schema(both)).decode(b'{"tree": {}}') == {"tree": {}}  # a stored one can still be read
