"""The kit's schema registry: its start, seeding and decoding, faults, cleaning, and docs/testing/schemas.md."""

import asyncio
import json
import os
import sys
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from google.rpc.error_details_pb2 import ErrorInfo, RequestInfo
from harness.samples import sample
from harness.waiting import WAIT_S
from klamm.schemas.registry_client import (
    RegistryClient,
    RegistryError,
    RegistrySettings,
    RegistryUnavailableError,
)
from klamm.testing import Kit

pytest_plugins = ["pytester"]

ORDER = {"type": "record", "name": "Order", "fields": [{"name": "id", "type": "int"}]}


def client_of(klamm: Kit) -> RegistryClient:
    return RegistryClient(RegistrySettings(url=klamm.registry_url, timeout_s=WAIT_S))


def register(registry: RegistryClient, subject: str, schema: object = ORDER, **more: object) -> int:
    return int(registry.request("POST", f"/subjects/{subject}/versions", {"schema": json.dumps(schema), **more})["id"])


def test_the_samples_of_the_page_pass(klamm: Kit) -> None:
    for text in (sample("kit-schemas-first"), sample("kit-schemas-client"), sample("kit-schemas-fault")):
        names: dict[str, Any] = {}
        exec(text, names)
        [test] = [each for name, each in names.items() if name.startswith("test_")]
        test(klamm)
        klamm.reset()


SESSION = """
import json, os, urllib.request

import pytest

URL = os.environ["REGISTRY"]


def ask(path, body=None):
    request = urllib.request.Request(URL + path, body, {"Content-Type": "application/json"})
    with urllib.request.urlopen(request) as response:
        return json.load(response)


ask("/subjects/at-import/versions", json.dumps({"schema": '"int"'}).encode())


class TestWithData:
    @pytest.fixture(scope="class")
    @classmethod
    def countries(cls, klamm_session):
        klamm_session.topic("countries").seed(["at"], schema='"string"')

    @pytest.mark.parametrize("time", [1, 2])
    def test_has_them(self, klamm, countries, time):
        assert klamm.registry_url == URL and ask("/subjects") == ["at-import", "countries-value"]
        klamm.topic("orders").seed([1], schema='"long"')


def test_afterwards(klamm):
    assert ask("/subjects") == ["at-import"]
"""


def test_the_url_is_known_at_import_and_fixtures_keep_their_schemas(pytester: pytest.Pytester) -> None:
    pytester.makepyprojecttoml('[tool.pytest.ini_options]\nklamm_env = ["REGISTRY={registry_url}"]')
    pytester.makepyfile(SESSION)
    pytester.runpytest_subprocess("-p", "no:randomly", "--klamm-brokers=1").assert_outcomes(passed=3)


def test_the_first_connection_of_a_program_starts_the_registry() -> None:
    program = "import os, urllib.request as r; print(r.urlopen(os.environ['SCHEMA_REGISTRY_URL'] + '/subjects').read())"
    with Kit(brokers=1, spare=False) as klamm:
        assert klamm.environment()["SCHEMA_REGISTRY_URL"] and not klamm.cluster.registry_urls
        ran = klamm.run([sys.executable, "-c", program], restart=False)
        assert ran.wait() == 0 and "b'[]'" in ran.last_output()
        assert [(each.api, each.broker) for each in klamm.requests()] == [("ListSubjects", -1)]


def test_records_are_seeded_and_decoded_in_all_formats(klamm: Kit) -> None:
    schemas = {
        "avro": ORDER,
        "json": {"type": "object", "properties": {"id": {"type": "integer"}}},
        "protobuf": 'syntax = "proto3"; message Order { int32 id = 1; }',
    }
    for name, schema in schemas.items():
        topic = klamm.topic(name)
        topic.seed([{"id": 1}, None], schema=schema, key="k", key_schema='"string"')
        [second] = topic.seed([{"id": 2}], schema="latest")
        found = [(record.decoded_key, record.decoded) for record in topic.records()]
        assert found == [("k", {"id": 1}), ("k", None), (None, second.decoded)] and second.decoded == {"id": 2}
        with pytest.raises(ValueError, match="id"):
            topic.seed([{"id": "one"}], schema="latest")
    with pytest.raises(ValueError, match="names no schema"):
        _ = klamm.topic("avro").seed([b"raw"], schema=ORDER)[0].decoded
    assert klamm.requests() == [] and klamm.warnings() == []  # neither the kit's nor the registry's
    assert klamm.environment()["SCHEMA_REGISTRY_URL"] == klamm.registry_url
    by_variable = RegistryClient(RegistrySettings(url=os.environ["SCHEMA_REGISTRY_URL"], timeout_s=WAIT_S))
    assert "avro-value" in by_variable.get("/subjects")  # the variable may be from before the registry's start


def test_a_protobuf_class_is_a_schema(klamm: Kit) -> None:
    topic = klamm.topic("details")
    topic.seed([ErrorInfo(reason="late"), {"reason": "lost"}], schema=ErrorInfo)
    topic.seed([RequestInfo(request_id="7")], schema="latest")
    assert [each.decoded for each in topic.records()] == [{"reason": "late"}, {"reason": "lost"}, {"request_id": "7"}]


def test_a_reset_heals_and_cleans_the_registry_and_keeps_ids(klamm: Kit) -> None:
    registry = client_of(klamm)
    register(registry, "kept-value", "long")
    registry.request("PUT", "/config/kept-value", {"compatibility": "FULL"})
    release = klamm.core.keep()
    first = register(registry, "orders-value")
    outer = {"type": "record", "name": "Outer", "fields": [{"name": "order", "type": "Order"}]}
    last = register(registry, "outer", outer, references=[{"name": "Order", "subject": "orders-value", "version": 1}])
    register(registry, ":.shop:orders-value")
    for path in ("/config", "/config/unused", "/config/kept-value"):
        registry.request("PUT", path, {"compatibility": "NONE"})
    for path in ("/mode/orders-value", "/mode"):
        registry.request("PUT", path, {"mode": "READONLY"})
    klamm.cluster.kill("registry-1")
    assert klamm.cluster.describe().problems == ["registry-1 is down"]

    klamm.reset()

    assert registry.get("/subjects") == ["kept-value"] and registry.find("/config/unused") is None
    levels = [registry.get(path)["compatibilityLevel"] for path in ("/config", "/config/kept-value")]
    assert levels == ["BACKWARD", "FULL"]
    assert json.loads(registry.get(f"/schemas/ids/{first}")["schema"]) == ORDER
    assert register(registry, "orders-value", {**ORDER, "name": "Another"}) > last
    assert registry.get("/subjects/orders-value/versions") == [1]
    release()
    klamm.reset()
    assert registry.get("/subjects") == [] and registry.find("/config/kept-value") is None


def test_ids_of_schemas_with_references_stay_readable_after_a_reset(klamm: Kit) -> None:
    def register_chain(name: str, field: str, inner: str) -> int:
        schema = {"type": "record", "name": name, "fields": [{"name": field, "type": inner}]}
        return register(registry, name, schema, references=[{"name": inner, "subject": inner, "version": 1}])

    registry = client_of(klamm)
    register(registry, "Order")
    cart = register_chain("Cart", "order", "Order")
    release = klamm.core.keep()
    visit = register_chain("Visit", "cart", "Cart")
    paths = [f"/schemas/ids/{each}/schema" for each in (cart, visit)]
    before = [registry.get(path, format="resolved") for path in paths]

    klamm.reset()
    assert registry.get("/subjects") == ["Cart", "Order"]
    release()
    klamm.reset()

    assert registry.get("/subjects") == []
    register(registry, "Order", {**ORDER, "fields": []})
    assert registry.get("/subjects/Order/versions") == [1]
    assert [registry.get(path, format="resolved") for path in paths] == before


def test_a_reset_removes_a_schema_with_a_default_of_the_wrong_type(klamm: Kit) -> None:
    registry = client_of(klamm)
    schema = {**ORDER, "fields": [{"name": "note", "type": "string", "default": None}]}
    registry.request("PUT", "/config", {"validateNewSchemas": False})
    schema_id = register(registry, "orders-value", schema)
    klamm.reset()
    assert registry.get("/subjects") == [] and json.loads(registry.get(f"/schemas/ids/{schema_id}")["schema"]) == schema


def test_a_kept_version_that_a_test_has_replaced_protects_no_later_one(klamm: Kit) -> None:
    registry = client_of(klamm)
    register(registry, "replaced", "int")
    registry.request("DELETE", "/subjects/replaced")
    release = klamm.core.keep()
    left = []
    for schema in ("int", "string"):
        register(registry, "replaced", schema)
        klamm.reset()
        left += registry.get("/subjects")
    release()
    assert left == []


def test_async_code_can_await_the_url(klamm: Kit) -> None:
    assert asyncio.run(klamm.aio.registry_url()) == klamm.registry_url


def test_the_registry_survives_moved_time(klamm: Kit) -> None:
    registry = client_of(klamm)
    before = register(registry, "before", "int")
    klamm.time.advance(days=30)
    assert register(registry, "after", "float") != before
    assert registry.get("/subjects") == ["after", "before"]


def test_faults_hit_requests_to_the_registry(klamm: Kit) -> None:
    registry = client_of(klamm)
    for_brokers = klamm.on(times=None).lose_request().optional()
    klamm.on("RegisterSchema", subject="refused").error(40901)
    klamm.on("RegisterSchema", topic="lost").lose_request()
    klamm.on(subject="done").lose_response()
    with pytest.raises(RegistryError) as refusal:
        register(registry, "refused")
    assert (refusal.value.status, refusal.value.code) == (409, 40901)
    for subject in ("lost-value", "done"):
        with pytest.raises(RegistryUnavailableError):
            register(registry, subject)

    with ThreadPoolExecutor() as pool, klamm.on("RegisterSchema").hold() as held:
        waiting = pool.submit(register, registry, "held")
        assert held.wait().subject == "held" and registry.get("/subjects") == ["done"]
        held.release()
        assert waiting.result() > 0
    klamm.on("ListSubjects").no_response()
    with pytest.raises(RegistryUnavailableError, match="timed out"):
        RegistryClient(RegistrySettings(url=klamm.registry_url, timeout_s=0.2)).get("/subjects")

    outcomes = [each.outcome for each in klamm.requests("RegisterSchema")]
    assert outcomes == ["answered", "request_lost", "response_lost", "answered"] and not for_brokers.hits
    assert "RegisterSchema refused -> 40901" in klamm.timeline()
    assert "Traceback" not in klamm.cluster.layout.registries[0].log_path.read_text()
