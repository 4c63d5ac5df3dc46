"""What users of Confluent's registry rely on: rollbacks, GUIDs, imports of odd schemas, and the search of contexts."""

import hashlib
import json
import uuid
from collections.abc import Collection, Iterator
from typing import Any

import pytest
from harness.registry_api import RegistryApi, record
from klamm.registry.access import Action

V1, V2 = record(id="int"), record(id="int", note=("string", ""))
ADDRESS, USER = record("Address", zip="string"), record("User", home="Address")
TO_ADDRESS = [{"name": "Address", "subject": "address", "version": 1}]


@pytest.fixture
def api() -> Iterator[RegistryApi]:
    with RegistryApi() as started:
        yield started


def imported(api: RegistryApi, subject: str, schema: str, **body: Any) -> Any:
    api(f"PUT /mode/{subject}?force=true", mode="IMPORT")
    response = api(f"POST /subjects/{subject}/versions", schema=schema, **body)
    api(f"DELETE /mode/{subject}")
    return response


@pytest.mark.parametrize("path", ["/subjects/a", "/subjects/a/versions/1"])
def test_settings_and_mode_stay_until_the_hard_delete(api: RegistryApi, path: str) -> None:
    api.register("a", V1)
    api("PUT /config/a", compatibility="FULL")
    api("PUT /mode/a", mode="READWRITE")
    api(f"DELETE {path}")
    assert (api("GET /config/a"), api("GET /mode/a")) == ({"compatibilityLevel": "FULL"}, {"mode": "READWRITE"})
    api(f"DELETE {path}?permanent=true")
    assert (api.refusal("GET /config/a"), api.refusal("GET /mode/a")) == (40408, 40409)


def test_a_rollback_makes_an_old_schema_the_latest_once(api: RegistryApi) -> None:
    api.register("a", V1)
    api.register("a", V2)
    assert api.register("a", V2, version=-1) == (2, 2)
    assert api.register("a", V1, version=-1) == api.register("a", V1, version=-1) == (3, 3)
    assert api("GET /subjects/a/versions/latest")["metadata"] == {"properties": {"confluent:version": "3"}}
    assert api.register("a", V1) == (1, 1)
    assert api.register("a", V2, version=4) == api.register("a", V2, version=4) == (4, 4)
    numbered = {"properties": {"confluent:version": "5"}}
    assert api.register("a", V1, metadata=numbered) == api.register("a", V1, metadata=numbered) == (5, 5)
    assert api("POST /subjects/a/versions", schema=record())["metadata"] == {"properties": {"confluent:version": "6"}}
    api("PUT /config/a", compatibility="FORWARD")
    assert api.register("a", V1, version=-1) == (7, 7)
    assert api.refusal("POST /subjects/a/versions", schema=record(), version=-1) == 40901


def test_guids_are_confluents(api: RegistryApi) -> None:
    owned = api("POST /subjects/a/versions", schema='"string"', metadata={"properties": {"owner": "x"}})
    assert owned["guid"] == "78aed40f-c3de-ffc7-4e70-adae86c555e4"  # from Confluent 8.3.1
    rules = {"domainRules": [{"name": "n", "type": "CEL", "tags": ["b", "a"], "params": {"k": "v"}, "disabled": True}]}
    guid = imported(api, "b", V1, id=9, metadata={}, ruleSet=rules)["guid"]
    assert guid == str(uuid.UUID(bytes=hashlib.md5(f"{V1}\1\1nTRANSFORMWRITEREADCELabkv\1".encode()).digest()))
    given = str(uuid.UUID(int=7))
    imported(api, "c", V2, id=0, guid=given)
    assert api(f"GET /schemas/guids/{given}/ids") == [{"context": ".", "id": 0}]
    with RegistryApi(api.topic) as restarted:
        assert restarted("GET /schemas") == api("GET /schemas")
        assert restarted.register("b", V1, metadata={}) == (9, 1)


def test_an_imported_rule_set_is_found_and_inherited(api: RegistryApi) -> None:
    rules = {"domainRules": [{"name": "hide", "kind": "TRANSFORM", "type": "ENCRYPT", "disabled": False}]}
    imported(api, "a", V1, id=5, ruleSet=rules)
    respelled = {"domainRules": [{"type": "ENCRYPT", "name": "hide"}], "migrationRules": []}
    assert api.register("a", V1) == api.register("a", V1, ruleSet=respelled) == (5, 1)
    assert api("POST /subjects/a/versions", schema=V2)["ruleSet"] == rules
    assert api.refusal("POST /subjects/a/versions", schema=V2, ruleSet={"domainRules": [{"name": "x"}]}) == 42201


@pytest.mark.parametrize("name", ["my-db.shop.Order", "db.1st.Order", "Größe"])
def test_old_avro_names_need_an_import_or_no_validation(api: RegistryApi, name: str) -> None:
    old, new = record(name, id="int"), record(name, id="long")
    imported(api, "a", old, id=7)
    assert api.register("a", old) == (7, 1)
    assert api.refusal("POST /subjects/a/versions", schema=new) == 42201
    api("PUT /config/a", validateNewSchemas=False)
    assert api.register("a", new) == (8, 2)


@pytest.mark.parametrize(
    ("kind", "unusable", "malformed"),
    [
        ("JSON", '{"$ref":"https://example.com/a.json"}', "{"),
        ("PROTOBUF", 'syntax = "proto3"; message A { Unknown a = 1; }', "message {"),
        ("AVRO", record(id=("int", None)), record(**{"a-b": "int"})),
    ],
)
def test_an_import_takes_all_that_is_well_formed(api: RegistryApi, kind: str, unusable: str, malformed: str) -> None:
    assert api.refusal("POST /subjects/a/versions", schema=unusable, schemaType=kind) == 42201
    imported(api, "a", unusable, id=7, schemaType=kind)
    assert api.register("a", unusable, schemaType=kind) == (7, 1)
    api("PUT /mode/b", mode="IMPORT")
    assert api.refusal("POST /subjects/b/versions", schema=malformed, schemaType=kind, id=8) == 42201


def test_an_import_replaces_a_soft_deleted_version_and_retires_its_id(api: RegistryApi) -> None:
    api.register("a", V1)
    api.register("a", V2)
    api("DELETE /subjects/a")
    assert imported(api, "a", ADDRESS, id=0, version=2)["version"] == 2
    api.settle()
    with RegistryApi(api.topic) as restarted:
        assert restarted("GET /subjects/a/versions?deletedAsNegative=true") == [-1, 2]
        assert restarted.refusal("GET /schemas/ids/2") == 40403
        assert restarted.register("b", record()) == (3, 1)


def test_a_reference_to_a_deleted_subject_needs_an_import_or_no_validation(api: RegistryApi) -> None:
    api.register("address", ADDRESS)
    api("DELETE /subjects/address")
    imported(api, "a", USER, id=7, references=TO_ADDRESS)
    assert api.register("a", USER, references=TO_ADDRESS) == (7, 1)
    assert api.refusal("POST /subjects/b/versions", schema=USER, references=TO_ADDRESS) == 42201
    api("PUT /config", validateNewSchemas=False)
    assert api.register("b", USER, references=TO_ADDRESS) == (7, 1)


class NoSecrets:
    async def allowed(self, scope: Any, action: Action, subjects: Collection[str | None]) -> Collection[str | None]:
        return [each for each in subjects if not str(each).startswith(":.secret:")]


def test_a_plain_name_is_looked_for_in_the_contexts_that_the_caller_may_read(api: RegistryApi) -> None:
    api.register(":.secret:a", V1)
    requests = ["GET /subjects/a/versions/1", "GET /subjects/a/versions/latest/referencedby", "POST /subjects/a"]
    with RegistryApi(api.topic, NoSecrets()) as limited, RegistryApi() as empty:
        for request in requests:
            api(request, schema=V1)
            assert limited.send(request, json={"schema": V1}).text == empty.send(request, json={"schema": V1}).text
    api.register("a", V2)
    assert [api("POST /subjects/a", schema=each)["subject"] for each in (V1, V2)] == [":.secret:a", "a"]
    for path in ("/subjects/:.other:a", "/subjects/:.:a", "/contexts/:.:/subjects/a"):
        assert api.refusal(f"POST {path}", schema=V1) in (40401, 40403)


def test_a_verbose_check_of_an_invalid_schema_is_a_verdict(api: RegistryApi) -> None:
    for body in ({"schema": "{"}, {"schema": USER, "references": TO_ADDRESS}):
        assert api.refusal("POST /compatibility/subjects/a/versions", **body) == 42201
        verdict = api("POST /compatibility/subjects/a/versions/latest?verbose=true", **body)
        assert not verdict["is_compatible"] and "Invalid schema" in verdict["messages"][0]


def test_formats_apply_to_references_and_to_a_registration(api: RegistryApi) -> None:
    api.register(":.x:address", ADDRESS)
    latest = [TO_ADDRESS[0] | {"version": -1}]
    assert "zip" in api("POST /subjects/:.x:a/versions?format=resolved", schema=USER, references=latest)["schema"]
    found = api("GET /subjects/:.x:a/versions/1?referenceFormat=qualified")
    assert found["references"][0]["subject"] == ":.x:address" and json.loads(found["schema"]) == json.loads(USER)


def test_null_removes_a_setting_and_the_global_context_is_the_last_resort(api: RegistryApi) -> None:
    api("PUT /config/:.__GLOBAL:", compatibility="FULL")
    api("PUT /config/a", compatibility="NONE", normalize=True, validateFields=False, defaultRuleSet=None)
    api("PUT /config/a", compatibility=None, validateFields=None)
    assert api("GET /config/a?defaultToGlobal=true") == {"compatibilityLevel": "FULL", "normalize": True}
    api("PUT /config/a", normalize=None)
    assert api.refusal("GET /config/a") == 40408


def test_modes_are_deleted_recursively_within_one_context(api: RegistryApi) -> None:
    for scope in (":.x:a", ":.x:b", "a"):
        api(f"PUT /mode/{scope}", mode="READONLY")
    api("DELETE /mode/:.x:?recursive=true")
    assert api.refusal("GET /mode/:.x:a") == api.refusal("GET /mode/:.x:b") == 40409
    assert api("GET /mode/a") == {"mode": "READONLY"}
