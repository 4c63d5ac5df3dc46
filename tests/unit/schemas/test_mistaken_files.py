"""JSON that would register as a schema that allows everything, and the exact text of a schema."""

import json

import pytest
from jsonschema_specifications import REGISTRY
from klamm.schemas.schema import InvalidSchemaError, SchemaType
from klamm.schemas.sources import SourceOptions, read_source, schema_of
from klamm.schemas.text_diff import readable_text

SHOWN = {"subject": "orders-value", "version": 1, "id": 1, "schema": '{"type": "record"}'}


def read(folder, document, suffix=".json"):
    file = folder / f"order{suffix}"
    file.write_text(json.dumps(document), encoding="utf-8-sig")
    return read_source(str(file), SourceOptions())


@pytest.mark.parametrize("suffix", [".json", ".avsc", ".proto"])
@pytest.mark.parametrize("document", [SHOWN, {"schema": "{}", "description": "a request"}])
def test_a_schema_inside_a_request_or_a_response_is_refused(tmp_path, document, suffix):
    with pytest.raises(InvalidSchemaError, match=r"jq -r \.schema"):
        read(tmp_path, document, suffix)
    with pytest.raises(InvalidSchemaError, match=r"jq -r \.schema"):
        schema_of(document)


@pytest.mark.parametrize(
    "document",
    [{"id": 7, "item": "tea"}, {"schema": {"type": "object"}}, {"Type": "object"}, {"title": "Dune", "price": 9}],
)
def test_an_object_without_a_keyword_is_refused(tmp_path, document):
    with pytest.raises(InvalidSchemaError, match=r"no keyword of JSON Schema.*\{\}"):
        read(tmp_path, document)


@pytest.mark.parametrize(
    ("document", "suffix"),
    [
        ({}, ".json"),
        (True, ".json"),
        ({"properties": {"schema": {"type": "string"}}}, ".json"),
        ({"$schema": "http://json-schema.org/draft-04/schema#", "id": "order"}, ".json"),
        ({"type": "record", "name": "Row", "fields": [], "schema": "public"}, ".avsc"),
    ],
)
def test_an_unusual_schema_is_accepted(tmp_path, document, suffix):
    assert json.loads(read(tmp_path, document, suffix).text) == document


def test_every_keyword_of_the_drafts_that_are_assumed_is_known():
    drafts = [REGISTRY.contents(uri) for uri in REGISTRY if "draft-07" in uri or "2020-12" in uri]
    keywords = {keyword for draft in drafts for keyword in draft["properties"]}
    assert len(keywords) > 50
    for keyword in keywords:
        assert schema_of({keyword: {}}, "json").type is SchemaType.JSON


@pytest.mark.parametrize(
    "member", ['"maximum": 90071992547409.93', '"maximum": 1e400', '"a": 1, "a": 2', r'"\ud800": 1']
)
def test_laying_out_a_schema_changes_nothing_in_it(member):
    assert member in readable_text(SchemaType.JSON, f"{{{member}}}")
