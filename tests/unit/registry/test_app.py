"""The HTTP API, with the real formats."""

import hashlib
import json
import re
import uuid
from collections.abc import Collection, Iterator
from typing import Any

import pytest
from harness.registry_api import RegistryApi, record
from harness.repository import ROOT
from klamm import __version__
from klamm.registry.access import Action
from klamm.registry.app import MEDIA_TYPE, ROUTES
from klamm.registry.call import BODY_BYTES_MAX
from klamm.registry.errors import Code
from klamm.registry.lookups import IMPORT_DEPTH_MAX

V1, V2, BREAKING = record(id="int"), record(id="int", note=("string", "")), record(id="int", zip="string")
ADDRESS, USER = record("Address", zip="string"), record("User", home="Address")
TO_ADDRESS = [{"name": "Address", "subject": "address", "version": 1}]


@pytest.fixture
def api() -> Iterator[RegistryApi]:
    with RegistryApi() as started:
        yield started


def test_one_schema_has_one_id_however_it_is_spelled(api: RegistryApi) -> None:
    assert api.register("a", V1, references=None, unknown=1) == (1, 1)
    assert api.register("a", V2) == (2, 2)
    spaced = json.dumps(json.loads(V1), indent=2, sort_keys=True)
    assert api.register("a", spaced) == api.register("dir%2Fb", spaced) == (1, 1)
    assert len(api.topic.history) == 3
    assert api("POST /subjects/a?normalize=False", schema=spaced)["version"] == 1
    assert api("GET /subjects") == api("GET /schemas/ids/1/subjects") == ["a", "dir/b"]
    assert api("GET /schemas/ids/2/versions") == [{"subject": "a", "version": 2}]
    assert api("GET /subjects/a/versions/latest") == api("GET /subjects/a/versions/-1") == api("GET /schemas")[1]
    assert api.send("GET /subjects/a/versions/1/schema").text == api.send("GET /schemas/ids/1/schema").text == V1
    assert api("GET /schemas/ids/1?fetchMaxId=true")["maxId"] == 2
    assert [each["id"] for each in api("GET /schemas?latestOnly=true")] == [2, 1]
    assert api("GET /subjects?offset=1&limit=-1") == api("GET /subjects?subjectPrefix=d") == ["dir/b"]


@pytest.mark.parametrize(
    ("request_line", "body", "code"),
    [
        ("GET /subjects/b/versions", {}, 40401),
        ("POST /subjects/b", {"schema": V1}, 40401),
        ("GET /subjects/a/versions/2", {}, 40402),
        ("POST /compatibility/subjects/b/versions/1", {"schema": V1}, 40402),
        ("GET /schemas/ids/2", {}, 40403),
        ("GET /schemas/guids/0", {}, 40403),
        ("POST /subjects/a", {"schema": V2}, 40403),
        ("POST /subjects/a", {"schemaType": "AVRO"}, 40403),
        ("POST /subjects/b", {"schema": ""}, 40401),
        ("DELETE /subjects/a?permanent=true", {}, 40405),
        ("DELETE /subjects/a/versions/1?permanent=true", {}, 40407),
        ("GET /config/a", {}, 40408),
        ("GET /mode/a", {}, 40409),
        ("POST /subjects/a/versions", {"schema": BREAKING}, 40901),
        ("POST /subjects/a/versions", {"schema": "{}", "schemaType": "JSON"}, 40901),
        ("POST /subjects/a/versions", {"schema": "{"}, 42201),
        ("POST /subjects/a/versions", {"schema": 7}, 42201),
        ("POST /subjects/a/versions", {"schema": {"type": "int"}}, 400),
        ("POST /subjects/a/versions", {"schema": V2, "references": 7}, 400),
        ("POST /subjects/a/versions", {"schema": V2, "schemaType": "XML"}, 42201),
        ("POST /subjects/a/versions", {"schema": V2, "version": 7}, 42201),
        ("POST /subjects/a/versions", {"schema": V2, "ruleSet": {"domainRules": [{}]}}, 42201),
        ("POST /subjects/a/versions", {"schema": V2, "metadata": {"tags": {"a": "b"}}}, 400),
        ("POST /subjects/u/versions", {"schema": USER, "references": TO_ADDRESS}, 42201),
        ("POST /subjects/u/versions", {"schema": USER, "references": [7]}, 400),
        ("POST /subjects/u/versions", {"schema": USER, "references": [{}]}, 42201),
        ("GET /subjects/a/versions/0", {}, 42202),
        ("PUT /config", {"compatibility": "SOME"}, 42203),
        ("PUT /config", {"compatability": "FULL"}, 42203),
        ("PUT /config", {"normalise": False}, 42203),
        ("PUT /config", {"validateFields": True}, 42203),
        ("PUT /config", {"aliasForDeks": "b"}, 42203),
        ("PUT /config", {"defaultRuleSet": {"domainRules": [{"name": "x"}]}}, 42203),
        ("POST /subjects/a/versions", {"schema": V2, "ruleSet": {"domainRules": [7]}}, 400),
        ("POST /subjects/a/versions", {"schema": V2, "schemaTagsToAdd": [{"tags": ["PII"]}]}, 42201),
        ("POST /subjects/a/versions", {"schema": V2, "propagateSchemaTags": True}, 42201),
        ("POST /subjects/b/versions", {"schema": record(größe="int")}, 42201),
        ("GET /subjects/a/versions/1?findTags=PII", {}, 400),
        ("GET /schemas?aliases=true", {}, 400),
        ("GET /schemas?ruleType=ENCRYPT", {}, 400),
        ("PUT /mode", {"mode": "SOME"}, 42204),
        ("PUT /mode", {"mode": "IMPORT"}, 42205),
        ("POST /subjects/a/versions", {"schema": V2, "id": 9}, 42205),
        ("POST /subjects/a%0Ab/versions", {"schema": V1}, 42208),
        ("POST /subjects/:.context:/versions", {"schema": V1}, 42208),
        ("POST /subjects/a/versions", {"schema": " " * 1_000_001}, 42209),
        ("POST /subjects/a/versions", {"schema": " " * BODY_BYTES_MAX}, 413),
        ("POST /subjects/a/versions", {}, 415),
        ("GET /subjects?limit=x", {}, 400),
        ("GET /subjects/%FF/versions", {}, 400),
        ("GET /subjects/dir/b/versions", {}, 404),
        ("PUT /subjects", {}, 405),
    ],
    ids=lambda value: "" if isinstance(value, dict) else None,
)
def test_refusals_have_confluents_codes_and_store_nothing(
    api: RegistryApi, request_line: str, body: dict[str, Any], code: int
) -> None:
    api.register("a", V1)
    assert api.refusal(request_line, **body) == code
    assert len(api.topic.history) == 1


@pytest.mark.parametrize(
    ("request_line", "body", "phrase"),
    [
        ("GET /subjects/b/versions", {}, "Subject .*not found"),
        ("GET /subjects/a/versions/2", {}, "Version .*not found"),
        ("GET /schemas/ids/2", {}, "Schema .*not found"),
        ("POST /subjects/a", {"schema": V2}, "Schema .*not found"),
        ("POST /subjects/a/versions", {"schema": "{"}, "Invalid schema"),
        ("GET /subjects/a/versions/x", {}, "A version is a number .*'latest'"),
        ("PUT /config", {"compatibility": "SOME"}, "'compatibility': it must be one of .*BACKWARD"),
    ],
    ids=lambda value: "" if isinstance(value, dict) else None,
)
def test_messages_say_what_is_wrong(api: RegistryApi, request_line: str, body: dict[str, Any], phrase: str) -> None:
    api.register("a", V1)
    assert re.search(phrase, api.send(request_line, json=body or None).json()["message"])


@pytest.mark.parametrize("request_line", ["GET /subjects", "GET /subjects/b/versions"])
def test_a_response_has_the_type_that_was_asked_for(api: RegistryApi, request_line: str) -> None:
    for accepted, expected in [
        ("application/json", "application/json"),
        (f"application/json;q=0.5, {MEDIA_TYPE}", MEDIA_TYPE),
        ("*/*", MEDIA_TYPE),
        ("application/*", MEDIA_TYPE),
        ("text/html, image/gif, *; q=.2", MEDIA_TYPE),
    ]:
        assert api.send(request_line, headers={"accept": accepted}).headers["content-type"] == expected


@pytest.mark.parametrize("body", [b"", b"[]", b"[" * 100_000, b'{"schema": "\\ud800"}', b"\xff"], ids=range(5))
def test_a_body_that_is_no_json_object_is_a_bad_request(api: RegistryApi, body: bytes) -> None:
    response = api.send("POST /subjects/a/versions", content=body, headers={"content-type": "application/json"})
    assert response.status_code == 400


def test_references_are_pinned_served_hashed_and_protected(api: RegistryApi) -> None:
    api.register("address", ADDRESS)
    user = api("POST /subjects/user/versions", schema=USER, references=[TO_ADDRESS[0] | {"version": -1}])
    assert user["guid"] == str(uuid.UUID(bytes=hashlib.md5(USER.encode() + b"Addressaddress\0\0\0\1").digest()))
    assert api(f"GET /schemas/guids/{user['guid']}")["references"] == TO_ADDRESS
    assert "zip" in api("GET /schemas/ids/2?format=resolved")["schema"]
    assert api("GET /subjects/address/versions/1/referencedby") == [2]
    assert api.refusal("DELETE /subjects/address") == 42206
    assert api("DELETE /subjects/user") == api("DELETE /subjects/address") == [1]
    assert api.refusal("DELETE /subjects/address/versions/1?permanent=true") == 42206
    assert api("DELETE /subjects/user?permanent=true") == api("DELETE /subjects/address?permanent=true") == [1]


def test_a_soft_deleted_version_with_referrers_outlives_its_repetition(api: RegistryApi) -> None:
    api.register("address", ADDRESS)
    api.register("user", USER, references=TO_ADDRESS)
    assert api("DELETE /subjects/user") == api("DELETE /subjects/address") == [1]
    assert api.register("address", ADDRESS) == (1, 2)
    assert "zip" in api("GET /schemas/ids/2?format=resolved")["schema"]


def test_an_id_comes_with_a_version_and_on_request_with_the_readable_subjects(api: RegistryApi) -> None:
    for subject in ("z", "mine", "a", "gone"):
        api.register(subject, V1)
    api("DELETE /subjects/gone")
    for subject in ("z", "mine", "gone"):
        version = api(f"GET /subjects/{subject}/versions/1?deleted=true")
        assert api(f"GET /schemas/ids/1?subject={subject}") | {"id": 1} == version
    assert api("GET /schemas/ids/1")["deleted"] is False
    assert api("GET /schemas/ids/1?includeSubjects=True")["subjects"] == ["z", "mine", "a"]
    with RegistryApi(api.topic, OnlyMine()) as limited:
        found = limited("GET /schemas/ids/1?includeSubjects=true&subject=z")
        assert (found["subject"], found["subjects"]) == ("mine", ["mine"])


def test_a_chain_of_references_has_a_limit(api: RegistryApi) -> None:
    for number in range(IMPORT_DEPTH_MAX + 1):
        key = {"keytype": "SCHEMA", "subject": f"s{number}", "version": 1, "magic": 1}
        below = [{"name": f"n{number}", "subject": f"s{number - 1}", "version": 1}] if number else []
        api.topic.append(json.dumps(key).encode(), json.dumps({"id": 1, "schema": V1, "references": below}).encode())
    references = [{"name": "top", "subject": f"s{IMPORT_DEPTH_MAX}", "version": 1}]
    assert "levels deep" in api.send("POST /subjects/a/versions", json={"schema": V1, "references": references}).text


def test_a_soft_delete_hides_and_a_hard_one_never_frees_the_id(api: RegistryApi) -> None:
    api.register("a", V1)
    api.register("a", V2)
    assert api("DELETE /subjects/a/versions/latest") == 2
    assert api.refusal("DELETE /subjects/a/versions/2") == 40406
    assert api.refusal("POST /subjects/a", schema=V2) == 40403
    found = api("POST /subjects/a?deleted=true", schema=V2)
    assert found["version"] == 2 and found.keys() == {"subject", "version", "id", "guid", "schemaType", "schema"}
    assert [api(f"GET /subjects/a/versions?{each}=true") for each in ("x", "deleted", "deletedOnly")] == [
        [1],
        [1, 2],
        [2],
    ]
    assert api("GET /schemas/ids/2")["schema"] == V2
    assert api.register("a", V2) == (2, 3)
    assert api("GET /subjects/a/versions?deleted=true") == [1, 3]
    api("PUT /config/a", compatibility="NONE")
    assert api("DELETE /subjects/a") == [1, 3]
    assert (api.refusal("DELETE /subjects/a"), api("GET /config/a")) == (40404, {"compatibilityLevel": "NONE"})
    assert (api("GET /subjects"), api("GET /subjects?deletedOnly=true")) == ([], ["a"])
    assert api("DELETE /subjects/a?permanent=true") == [1, 3]
    assert api.refusal("GET /schemas/ids/2") == 40403
    api.settle()
    assert [json.loads(each.key)["keytype"] for each in api.topic.records] == ["DELETED_IDS"]
    with RegistryApi(api.topic) as restarted:
        assert restarted.register("a", BREAKING) == (3, 1)


@pytest.mark.parametrize(
    ("level", "accepted"),
    [
        ("NONE", "drop add old"),
        ("backward", "drop old"),
        ("BACKWARD_TRANSITIVE", "drop"),
        ("FORWARD", "add old"),
        ("FORWARD_TRANSITIVE", "add old"),
        ("FULL", "old"),
        ("FULL_TRANSITIVE", ""),
    ],
)
def test_a_level_says_which_versions_must_read_which(api: RegistryApi, level: str, accepted: str) -> None:
    api.register("a", V1)
    api.register("a", V2)
    assert api("PUT /config/a", compatibility=level) == {"compatibility": level.upper()}
    schemas = {"drop": record(), "add": BREAKING, "old": record(id="int", note="string")}
    verdicts = {name: api("POST /compatibility/subjects/a/versions", schema=text) for name, text in schemas.items()}
    assert [name for name, verdict in verdicts.items() if verdict["is_compatible"]] == accepted.split()


def test_a_hazard_is_a_warning_unless_the_level_is_strict(api: RegistryApi) -> None:
    old, new = (record(at={"type": "long", "logicalType": f"timestamp-{unit}"}) for unit in ("millis", "micros"))
    assert api("POST /compatibility/subjects/a/versions/latest", schema=old) == {"is_compatible": True}
    api.register("a", old)
    api("PUT /config", strict=True)
    verdict = api("POST /compatibility/subjects/a/versions/1?verbose=true", schema=new)
    assert not verdict["is_compatible"] and verdict["messages"][0].startswith("Order.at ")
    assert api.refusal("POST /subjects/a/versions", schema=new) == 40901
    api("PUT /config/a", strict=False)
    assert api("POST /subjects/a/versions?verbose=true", schema=new)["warnings"] == verdict["messages"]
    assert api.store.counters["warnings"] == 1


def test_a_default_of_the_wrong_type_is_refused_only_in_a_new_version(api: RegistryApi) -> None:
    field = {"name": "note", "type": "string", "default": None}
    schema = json.dumps({"type": "record", "name": "Order", "fields": [field]})
    for path in ("/subjects/a/versions", "/compatibility/subjects/a/versions"):
        assert api.refusal(f"POST {path}", schema=schema) == 42201
    api("PUT /mode/old", mode="IMPORT")
    api.register("old", schema, id=1)
    api("DELETE /mode/old")
    assert api.register("old", schema) == (api("POST /subjects/old", schema=schema)["id"], 1)
    api("PUT /config", validateNewSchemas=False)
    [warning] = api("POST /subjects/a/versions?verbose=true", schema=schema)["warnings"]
    assert warning.startswith("Order.note has a default that is not of its type, string")
    api("PUT /config", strict=True)
    assert api("POST /compatibility/subjects/b/versions?verbose=true", schema=schema)["messages"] == [warning]
    assert api.refusal("POST /subjects/b/versions", schema=schema) == 40901


def test_warnings_are_always_logged_and_counted_but_sent_only_if_verbose(
    api: RegistryApi, caplog: pytest.LogCaptureFixture
) -> None:
    old, new = (record(at={"type": "long", "logicalType": f"timestamp-{unit}"}) for unit in ("millis", "micros"))
    api.register("a", old)
    assert api("POST /compatibility/subjects/a/versions", schema=new) == {"is_compatible": True}
    assert api("POST /compatibility/subjects/a/versions?verbose=true", schema=new)["warnings"]
    assert "warnings" not in api("POST /subjects/a/versions", schema=new)
    assert api.store.counters["warnings"] == 1 and "schema_hazard" in caplog.text


@pytest.mark.parametrize("accepted", ["text/*", "application/xml", "*/x", "application/vnd.schemaregistry.v2+json"])
def test_a_request_for_another_type_is_refused_before_it_changes_anything(api: RegistryApi, accepted: str) -> None:
    response = api.send("POST /subjects/a/versions", json={"schema": V1}, headers={"accept": accepted})
    assert (response.status_code, response.json()["error_code"], len(api.topic.history)) == (406, 406, 0)


def test_a_generated_default_is_a_warning_even_if_strict(api: RegistryApi) -> None:
    old, new = (
        json.dumps({"type": "record", "name": "Order", "fields": [{"name": "at", "type": "long", "default": now}]})
        for now in (1798500000000, 1798500000001)
    )
    api("PUT /config", strict=True)
    api.register("a", old)
    [warning] = api("POST /subjects/a/versions?verbose=true", schema=new)["warnings"]
    assert warning.startswith("Order.at differs only in a default that looks generated")


def test_each_setting_is_inherited_by_itself(api: RegistryApi) -> None:
    assert api("GET /config") == {"compatibilityLevel": "BACKWARD"}
    api("PUT /config", compatibility="FULL")
    api("PUT /config/:.x:", normalize=True)
    api("PUT /contexts/.x/config/a", compatibilityPolicy="lenient")
    api("PUT /config/:.x:a", compatibility="NONE")
    own = {"compatibilityLevel": "NONE", "compatibilityPolicy": "LENIENT"}
    assert api("GET /config/:.x:a?defaultToGlobal=true") == own | {"normalize": True}
    assert api("DELETE /config/:.x:a") == own
    assert api("GET /config/:.x:a?defaultToGlobal=true") == {"compatibilityLevel": "FULL", "normalize": True}
    assert api("DELETE /config") == {"compatibilityLevel": "FULL"}
    assert api("GET /config") == {"compatibilityLevel": "BACKWARD"}


def test_json_is_normalized_and_lenient_on_request(api: RegistryApi) -> None:
    text, reordered = '{"type":"object","properties":{}}', '{"properties":{},"type":"object"}'
    api.register("a", text, schemaType="JSON")
    assert api.refusal("POST /subjects/a", schema=reordered, schemaType="JSON") == 40403
    assert api("POST /subjects/a?normalize=true", schema=reordered, schemaType="JSON")["id"] == 1
    wider = '{"type":"object","properties":{"a":{"type":"string"}}}'
    assert api.refusal("POST /subjects/a/versions", schema=wider, schemaType="JSON") == 40901
    api("PUT /config/a", compatibilityPolicy="LENIENT")
    assert api.register("a", wider, schemaType="JSON") == (2, 2)


def test_protobuf_is_found_as_source_and_as_descriptor(api: RegistryApi) -> None:
    api.register("a", 'syntax = "proto3"; message M { N n = 2; int32 a = 1; } message N {}', schemaType="PROTOBUF")
    for form in ("", "serialized"):
        served = api(f"GET /schemas/ids/1?format={form}")["schema"]
        assert api.register("a", served, schemaType="PROTOBUF") == (1, 1)


def test_metadata_is_inherited_and_part_of_the_identity(api: RegistryApi) -> None:
    first, second = ({"properties": {"major": major}} for major in "12")
    api("PUT /config/a", compatibilityGroup="major")
    assert api.register("a", V1, metadata=first) == api.register("a", V1) == (1, 1)
    assert api("POST /subjects/a/versions", schema=V2)["metadata"] == first
    assert api.register("a", BREAKING, metadata=second) == (3, 3)
    assert api("GET /subjects/a/metadata?key=major&value=1")["version"] == 2
    assert api.register("b", V1) == (4, 1)
    api("PUT /config/c", alias="b")
    assert api("GET /subjects/c/versions/1")["id"] == 4
    api("PUT /config/d", defaultMetadata=first, overrideMetadata={"sensitive": ["major"]})
    assert api("POST /subjects/d/versions", schema=V1)["metadata"] == first | {"sensitive": ["major"]}


def test_an_import_keeps_ids_versions_and_texts(api: RegistryApi) -> None:
    spaced = json.dumps(json.loads(V1), indent=1)
    api("PUT /mode", mode="IMPORT")
    assert api.register("a", spaced, id=50, version=4) == api.register("a", spaced, id=50, version=4) == (50, 4)
    assert api.register("a", BREAKING, id=7) == (7, 5)
    for body in ({}, {"id": 50}, {"id": 8, "version": 4}, {"id": 2**31}):
        assert api.refusal("POST /subjects/a/versions", schema=V2, **body) == 42205
    assert api("DELETE /mode") == {"mode": "IMPORT"}
    assert api("GET /schemas/ids/50")["schema"] == spaced
    assert (api.register("a", V1), api.register("b", V2)) == ((50, 4), (51, 1))
    assert api("PUT /mode/a?force=true", mode="IMPORT") == api("GET /mode/a")


def test_an_import_gives_a_deleted_id_to_another_schema_only_by_force(api: RegistryApi) -> None:
    for subject, text in (("a", V1), ("b", V2), ("c", BREAKING)):
        api.register(subject, text)
        api(f"DELETE /subjects/{subject}")
        api(f"DELETE /subjects/{subject}?permanent=true")
    api.settle()
    with RegistryApi(api.topic) as restarted:
        restarted("PUT /mode", mode="IMPORT")
        assert restarted.refusal("POST /subjects/a/versions", schema=V2, id=1) == 42205
        assert restarted.register("a", V1, id=1) == (1, 1)
        assert restarted("POST /subjects/b/versions?force=true", schema=ADDRESS, id=2)["id"] == 2
        assert restarted.refusal("POST /subjects/b/versions?force=true", schema=V2, id=1) == 42205
        assert restarted.register("c", ADDRESS, id=2) == (2, 1)


def test_a_schema_of_another_context_is_not_served_for_an_id_that_was_just_given(api: RegistryApi) -> None:
    api.register(":.x:a", ADDRESS)
    assert api("GET /schemas/ids/1?subject=a")["schema"] == ADDRESS
    key = {"keytype": "SCHEMA", "subject": "a", "version": 1, "magic": 1}  # from another instance
    api.topic.append(json.dumps(key).encode(), json.dumps({"id": 1, "schema": V1}).encode())
    assert api("GET /schemas/ids/1?subject=a")["schema"] == V1


def test_without_a_cluster_an_id_is_still_found_in_the_context_of_its_subject(api: RegistryApi) -> None:
    api.register(":.x:a", ADDRESS)
    api("GET /subjects")
    api.topic.is_down = True
    api.settle()
    assert api("GET /schemas/ids/1?subject=a")["schema"] == ADDRESS


def test_read_only_refuses_all_that_is_new(api: RegistryApi) -> None:
    api.register("a", V1)
    api("PUT /mode", mode="READONLY")
    assert api.register("a", V1) == (1, 1)
    for request in ("POST /subjects/a/versions", "DELETE /subjects/a", "DELETE /subjects/a/versions/1"):
        assert api.refusal(request, schema=V2) == 42205
    assert api.refusal("PUT /config", compatibility="NONE") == 42205
    api("PUT /mode/a", mode="READWRITE")
    assert api.register("a", V2) == (2, 2)
    api("PUT /mode", mode="READONLY_OVERRIDE")
    assert api.refusal("DELETE /subjects/a") == 42205


def test_a_context_has_its_own_ids_and_the_subject_is_a_hint(api: RegistryApi) -> None:
    assert api.register(":.:a", V1) == api.register(":.x:address", ADDRESS) == (1, 1)
    assert api("POST /contexts/.x/subjects/user/versions", schema=USER, references=TO_ADDRESS)["id"] == 2
    assert (api("GET /contexts"), api("GET /subjects")) == ([".", ".x"], [":.x:address", ":.x:user", "a"])
    assert api("GET /contexts/.x/subjects") == api("GET /subjects?subjectPrefix=:.x:") == [":.x:address", ":.x:user"]
    hints = {"": V1, "a": V1, "unknown": V1, "address": ADDRESS, ":.x:": ADDRESS}
    assert {hint: api(f"GET /schemas/ids/1?subject={hint}")["schema"] for hint in hints} == hints
    assert api.refusal("GET /schemas/ids/2") == api.refusal("GET /schemas/ids/1?subject=:.y:a") == 40403
    assert api(f"GET /schemas/guids/{api('GET /schemas/ids/1')['guid']}/ids") == [{"context": ".", "id": 1}]


def test_contexts_are_listed_by_prefix_and_only_empty_ones_can_be_deleted(api: RegistryApi) -> None:
    assert api.register(":.staging:a", V1) == api.register(":.test:a", V1) == (1, 1)
    assert api("GET /contexts?contextPrefix=.st") == [".staging"]
    for deletion in ("", "?permanent=true"):
        assert api.refusal("DELETE /contexts/.staging") == api.refusal("DELETE /contexts/staging") == 42211
        api(f"DELETE /subjects/:.staging:a{deletion}")
    response = api.send("DELETE /contexts/.staging")
    assert (response.status_code, response.content) == (204, b"")
    assert api("GET /contexts") == [".", ".test"]
    assert api.register(":.staging:a", V2) == (2, 1)


def test_the_server_tells_its_version(api: RegistryApi) -> None:
    assert api("GET /v1/metadata/version") == {"version": __version__, "commitId": "unknown"}


class OnlyMine:
    async def allowed(self, scope: Any, action: Action, subjects: Collection[str | None]) -> Collection[str | None]:
        return [each for each in subjects if each == "mine"]


def test_no_route_shows_or_changes_a_subject_without_the_permission(api: RegistryApi) -> None:
    guid = api("POST /subjects/address/versions", schema=ADDRESS)["guid"]
    api.register(":.secret:x", V2)
    api.register("mine", V1)
    open_to_all = {"/", "/v1/metadata/id", "/v1/metadata/version", "/schemas/types"}
    open_to_all.add("/associations/resources/{namespace}/{topic}")
    lists = {"/subjects": ["mine"], "/contexts": ["."], "/schemas": [api("GET /subjects/mine/versions/1")]}
    with RegistryApi(api.topic, OnlyMine()) as limited:
        for route, handlers in ROUTES.items():
            path = route.format(subject="address", version=1, id=1, guid=guid, namespace="-", topic="t", context=".x")
            for method in handlers:
                if route in open_to_all or route in lists:
                    assert limited(f"{method} {path}") == lists.get(route, api(f"{method} {path}"))
                else:
                    assert limited.refusal(f"{method} {path}", schema=V1) == 40301, route
        assert limited.refusal("POST /subjects/mine/versions", schema=USER, references=TO_ADDRESS) == 40301
        assert limited.refusal("PUT /mode/mine?force=true", mode="IMPORT") == 40301
        api("PUT /config/mine", alias="address")
        assert limited.refusal("GET /subjects/mine/versions/1") == 40301


def test_a_parser_that_gets_no_time_gives_503(api: RegistryApi, monkeypatch: pytest.MonkeyPatch) -> None:
    async def check(_: object) -> None:
        raise TimeoutError

    monkeypatch.setattr(api.parser, "check", check)
    assert api.refusal("POST /subjects/a/versions", schema=V1) == 503


def test_without_a_cluster_known_ids_are_served_and_the_rest_times_out(api: RegistryApi) -> None:
    api.register("a", V1)
    api("GET /subjects")
    api.topic.is_down = True
    assert api.refusal("GET /subjects") == api.refusal("POST /subjects/a/versions", schema=V2) == 50002
    assert api("GET /schemas/ids/1?subject=other")["schema"] == V1
    assert not api.store.is_reachable
    api.topic.is_down = False
    assert api.register("a", V2) == (2, 2)


def test_after_the_topic_is_deleted_the_schemas_can_still_be_saved(api: RegistryApi) -> None:
    api.register("a", V1)
    before = api("GET /schemas")
    api.topic.is_deleted = True
    assert api("GET /schemas") == before
    assert api.refusal("POST /subjects/a/versions", schema=V2) == 50001
    assert api.store.problem == "the topic was deleted"


def test_the_page_has_every_route_and_error_code() -> None:
    page = (ROOT / "docs/reference/registry-api.md").read_text(encoding="utf-8")
    rows = re.findall(r"^\| `(/\S*)` \| ([A-Z, ]+) \|", page, re.MULTILINE)
    listed = {(path, method) for path, methods in rows for method in methods.split(", ")}
    assert listed == {(route, method) for route, handlers in ROUTES.items() for method in handlers}
    codes = re.findall(r"^\| (\d[\d, ]+) \|", page, re.MULTILINE)
    assert {int(code) for row in codes for code in row.split(", ")} == set(Code)


def test_a_long_list_is_sent_piece_by_piece(monkeypatch: pytest.MonkeyPatch) -> None:
    with RegistryApi() as api:
        for name in "ABC":
            api(f"POST /subjects/{name}/versions", schema=record(name, cents="long"))
        for path in ("/schemas", "/schemas?format=resolved", "/subjects"):
            whole = api.send(f"GET {path}")
            with monkeypatch.context() as patched:
                patched.setattr("klamm.registry.app._PIECE_BYTES", 5)
                in_pieces = api.send(f"GET {path}")
            assert "content-length" in whole.headers and "content-length" not in in_pieces.headers
            assert in_pieces.json() == whole.json() and len(whole.json()) == 3
